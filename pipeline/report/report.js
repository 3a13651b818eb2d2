"use strict";
// Everything on the page comes from the JSON blocks and is shown as text, never as markup.
(() => {
  const data = JSON.parse(document.getElementById("data").textContent);
  const NAMESPACE = document.getElementById("svg").namespaceURI;
  const COLOURS = 6;
  const main = document.getElementById("main");
  const contents = document.getElementById("contents");

  const fill = (element, attributes, children) => {
    for (const [key, value] of Object.entries(attributes)) {
      if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
      else if (value === true) element.setAttribute(key, "");
      else if (value !== false && value != null) element.setAttribute(key, value);
    }
    element.append(...children.flat(9).filter((child) => child != null && child !== false));
    return element;
  };
  const h = (name, attributes = {}, ...children) =>
    fill(document.createElement(name), attributes, children);
  const s = (name, attributes = {}, ...children) =>
    fill(document.createElementNS(NAMESPACE, name), attributes, children);
  const name = (text) => h("bdi", {}, text);
  const number = (value, digits = 3) => (value == null ? "-" : value.toFixed(digits).replace(/^-(?=[0.]+$)/, ""));
  const colour = (place) => `m${place % COLOURS}${place >= COLOURS ? " dash" : ""}`;
  const place = (method) => data.methods.indexOf(method);
  const swatch = (at) => h("span", { class: `swatch ${colour(at)}`, "aria-hidden": "true" });

  const section = (id, title, ...children) => {
    contents.append(h("a", { href: `#${id}` }, title));
    main.append(h("section", { "aria-labelledby": id }, h("h2", { id }, title), ...children));
  };

  // ---- tables -------------------------------------------------------------------------------

  // columns: {title, less, text, value(row), cell(row)}; the first one names the row
  const table = (caption, columns, rows, { tall = false, bars = false } = {}) => {
    const body = h("tbody");
    const draw = (sorted) =>
      body.replaceChildren(
        ...sorted.map((row) =>
          h("tr", {}, columns.map((column, i) =>
            i ? h("td", {}, column.cell(row)) : h("th", { scope: "row", title: column.value(row) }, column.cell(row)))),
        ),
      );
    const heads = columns.map((column) => {
      const sort = () => {
        const now = head.getAttribute("aria-sort");
        const first = column.text || column.less ? "ascending" : "descending";
        const other = first === "ascending" ? "descending" : "ascending";
        const way = now === first ? other : first;
        for (const each of heads) each.removeAttribute("aria-sort");
        head.setAttribute("aria-sort", way);
        const sign = way === "ascending" ? 1 : -1;
        draw([...rows].sort((a, b) => {
          const [x, y] = [column.value(a), column.value(b)];
          if (x == null || y == null) return (x == null) - (y == null); // nothing comes last
          return sign * (column.text ? x.localeCompare(y, "en", { numeric: true }) : x - y);
        }));
      };
      const hint = column.text ? null : column.less ? "less is better" : "more is better";
      const head = h("th", { scope: "col", title: column.title ? hint : null },
        h("button", { type: "button", onclick: sort }, column.title));
      return head;
    });
    draw(rows);
    return h("div", { class: `scroll${tall ? " tall" : ""}${bars ? " bars" : ""}`, tabindex: "0", role: "region", "aria-label": caption },
      h("table", {}, h("thead", {}, h("tr", {}, heads)), body));
  };

  const bestOf = (values, less) => {
    const known = values.filter((value) => value != null).map((value) => Number(number(value)));
    if (known.length < 2) return null;
    return number(less ? Math.min(...known) : Math.max(...known));
  };

  const metricColumn = (key, rows) => {
    const { heading, less } = data.metrics[key];
    const best = bestOf(rows.map((row) => row.values[key]), less);
    return {
      title: heading, less, value: (row) => row.values[key],
      cell: (row) => {
        const text = number(row.values[key]);
        return h("span", { class: best !== null && text === best ? "best" : null, title: row.values[key] }, text);
      },
    };
  };

  const gauge = (value, largest, method, shown) => {
    const bar = h("i", { class: colour(method) });
    bar.style.setProperty("--w", `${Math.max(0, Math.min(1, value / largest || 0)) * 100}%`);
    return h("span", { class: "cell" }, h("span", { class: "gauge", "aria-hidden": "true" }, value == null ? null : bar), shown);
  };
  const largestOf = (values) => {
    const known = values.filter((value) => value != null);
    // most scores are at most 1; errors are small
    const most = Math.max(0, ...known);
    return most > 1 ? most : most > 0.25 ? 1 : most || 1;
  };

  const facts = (rows) => h("dl", {}, rows.flatMap(([what, value]) => [h("dt", {}, what), h("dd", {}, value)]));

  const protocolFacts = (dataset) => {
    const { protocol } = dataset;
    const rows = [
      ["protocol", `${protocol.name}: ${protocol.used_by}`],
      ["frames", { trim: "without the first and last mask of a video", inner: "all with a mask, except the first and last frame of a video", all: "all with a mask", "non-empty": "those whose mask is not empty" }[protocol.frames]],
      ["average", { frame: "over all frames", video: "per video, then over videos", class: "per video, then over the videos of a class, then over classes" }[protocol.average]],
      ["saliency", protocol.saliency], ["J and boundary F", protocol.threshold], ["curves", protocol.curves],
      ["maps of another size", protocol.sizes === "refused" ? "refused" : "resized, bilinear"],
    ];
    for (const method of dataset.methods) {
      const said = [];
      if (method.skipped.length) said.push(`${method.skipped.length} videos without foreground skipped (${method.skipped.slice(0, 5).join(", ")})`);
      if (method.empty_masks) said.push(`${method.empty_masks} empty masks`);
      if (method.resized_maps) said.push(`${method.resized_maps} maps resized`);
      if (costNote(method)) said.push(costNote(method));
      if (said.length) rows.push([method.name, said.join(", ")]);
    }
    if (dataset.methods.some((method) => method.flops)) {
      rows.push(["FLOPs", "A multiply-add counts as two FLOPs. Attention is counted, but not computing the flow."]);
    }
    return h("details", {}, h("summary", {}, "How these scores are computed"), facts(rows));
  };

  const withPrefix = (value) => {
    const power = Math.max(0, Math.min(4, Math.floor(Math.log10(value) / 3)));
    return `${Number((value / 1000 ** power).toPrecision(3))}${["", " k", " M", " G", " T"][power]}`;
  };

  // what a network costs, where that is known
  const costColumns = (rows) => [
    { title: "parameters", less: true, value: (row) => row.parameters, form: withPrefix },
    { title: "FLOPs", less: true, value: (row) => row.flops, form: withPrefix },
    { title: "FPS", value: (row) => row.fps, form: (value) => Number(value.toPrecision(3)) },
  ].filter(({ value }) => rows.some((row) => value(row) != null)).map((column) => ({
    ...column, cell: (row) => h("span", { title: column.value(row) }, column.value(row) == null ? "-" : column.form(column.value(row))),
  }));

  const costNote = (method) =>
    [method.fps && `frames per second of the network alone, on ${method.device}`, method.flops_note].filter(Boolean).join("; ");

  const totals = (dataset) => {
    const rows = [...dataset.methods, ...(dataset.quoted ?? [])]
      .map((method) => ({ ...method, method: method.name, values: method.total }));
    const every = Object.keys(data.metrics).filter((key) => rows.some((row) => row.values[key] != null));
    const holder = h("div");
    const draw = (keys) => holder.replaceChildren(table(`${dataset.name}: scores of every method`, [
      { title: "method", text: true, value: (row) => row.method, cell: (row) => (row.source
        ? [name(row.method), h("span", { class: "tag", title: row.source }, "quoted")]
        : [swatch(place(row.method)), name(row.method), row.variant ? ` (${row.variant})` : ""]) },
      ...keys.map((key) => metricColumn(key, rows)),
      ...costColumns(rows),
    ], rows));
    // a paper may report none of the protocol's metrics: its first one gets a column, too
    const quotedOnly = (dataset.quoted ?? []).map((row) => Object.keys(row.total))
      .filter((keys) => !keys.some((key) => dataset.headline.includes(key))).flatMap((keys) => keys.slice(0, 1));
    const main = [...new Set([...dataset.headline, ...quotedOnly])];
    const all = h("input", { type: "checkbox", onchange: () => draw(all.checked ? every : main) });
    draw(main);
    const { videos, frames } = rows[0].values;
    const of = dataset.of_videos ? ` of ${dataset.of_videos}` : "";
    const count = dataset.still ? `${frames}${of} images` : `${videos}${of} videos, ${frames} frames`;
    const usual = dataset.card_protocol ? ` instead of ${dataset.card_protocol}` : "";
    return [
      h("h3", {}, name(dataset.name)),
      h("p", { class: "note" }, `protocol ${dataset.protocol.name}${usual}, ${count}`),
      holder,
      (dataset.quoted ?? []).map((method) => h("p", { class: "note" }, name(method.name), `: quoted from ${method.source}${method.remarks ? `; ${method.remarks}` : ""}`)),
      dataset.methods.filter((method) => method.notes.length).map((method) =>
        h("p", { class: "note" }, name(method.name), `: ${method.notes.join(", ")}`)),
      every.length > main.length && h("div", { class: "tools" }, h("label", {}, all, "show all scores")),
      dataset.methods.some((method) => Object.keys(method.classes).length) && classes(dataset),
      protocolFacts(dataset),
    ];
  };

  const classes = (dataset) => h("details", {}, h("summary", {}, "By class"),
    byRow(dataset, "class", (method) => method.classes, dataset.headline[0]));

  // one metric, with one column per method
  const byRow = (dataset, what, rowsOf, key) => {
    const { heading, less } = data.metrics[key];
    const titles = [...new Set(dataset.methods.flatMap((method) => Object.keys(rowsOf(method))))];
    const valueOf = (method, title) => rowsOf(method)[title]?.[key];
    const most = largestOf(titles.flatMap((title) => dataset.methods.map((method) => valueOf(method, title))));
    const rows = titles.map((title) => ({ title, best: bestOf(dataset.methods.map((method) => valueOf(method, title)), less) }));
    return table(`${dataset.name}: ${heading} per ${what}`, [
      { title: what, text: true, value: (row) => row.title, cell: (row) => name(row.title) },
      ...dataset.methods.map((method) => ({
        title: method.name, less, value: (row) => valueOf(method, row.title),
        cell: (row) => {
          const value = valueOf(method, row.title);
          const text = number(value);
          const shown = h("span", { class: row.best !== null && text === row.best ? "best" : null, title: value }, text);
          return gauge(value, most, place(method.name), shown);
        },
      })),
    ], rows, { tall: true, bars: true });
  };

  const allOfOne = (dataset) => {
    const [method] = dataset.methods;
    const rows = Object.entries(method.videos).filter(([, values]) => values).map(([title, values]) => ({ title, values }));
    return table(`${dataset.name}: scores per video`, [
      { title: "video", text: true, value: (row) => row.title, cell: (row) => name(row.title) },
      ...dataset.headline.map((key) => {
        const { heading, less } = data.metrics[key];
        const values = rows.map((row) => row.values[key]);
        const most = largestOf(values);
        const signed = values.some((value) => value < 0); // decay cannot be shown as a bar
        return {
          title: heading, less, value: (row) => row.values[key],
          cell: (row) => {
            const shown = h("span", { title: row.values[key] }, number(row.values[key]));
            return signed ? shown : gauge(row.values[key], most, 0, shown);
          },
        };
      }),
      { title: "frames", value: (row) => row.values.frames, cell: (row) => String(row.values.frames) },
    ], rows, { tall: true });
  };

  const videos = (dataset) => {
    const holder = h("div");
    const parts = [h("h3", {}, name(dataset.name))];
    if (dataset.methods.length === 1) holder.append(allOfOne(dataset));
    else {
      const keys = Object.keys(data.metrics).filter((key) => dataset.methods.some((method) => method.total[key] != null));
      const select = h("select", { "aria-label": "Score", onchange: () => draw(select.value) },
        keys.map((key) => h("option", { value: key, selected: key === dataset.headline[0] }, data.metrics[key].heading)));
      const draw = (key) => holder.replaceChildren(byRow(dataset, "video", (method) => method.videos, key));
      draw(dataset.headline[0]);
      parts.push(h("div", { class: "tools" }, h("label", {}, "Score", select)));
    }
    return [...parts, holder];
  };

  const differences = (pair) => [
    h("h3", {}, name(pair.first), " vs ", name(pair.other)),
    pair.rows.length
      ? h("div", { class: "scroll left tall short", tabindex: "0", role: "region", "aria-label": `what differs between ${pair.first} and ${pair.other}` },
        h("table", {},
          h("thead", {}, h("tr", {}, ["kind", "name", pair.first, pair.other].map((title) => h("th", { scope: "col" }, name(title))))),
          h("tbody", {}, pair.rows.map((row) => h("tr", {}, [row.kind, row.name, row.first, row.other].map((text) => h("td", {}, name(text))))))))
      : h("p", { class: "note" }, "These runs have the same data, flow, code and recipe."),
  ];

  // ---- charts -------------------------------------------------------------------------------

  const ticks = (low, high) => {
    const rough = (high - low) / 5 || 1;
    const power = 10 ** Math.floor(Math.log10(rough));
    const step = [1, 2, 5, 10].map((n) => n * power).find((n) => n >= rough * 0.999);
    const found = [];
    for (let i = Math.ceil(low / step - 1e-9); i * step <= high + step * 1e-9; i += 1) found.push(i * step);
    return found;
  };
  const tick = (value) => (value !== 0 && Math.abs(value) < 0.001 ? value.toExponential(0) : String(Number(value.toPrecision(4))));

  // lines: {name, colour, points: [[x, y], ...]}
  const chart = (title, x, y, lines, { hasLegend = false } = {}) => {
    const [width, height, left, right, top, bottom] = [420, 270, 46, 14, 8, 38];
    const across = (v) => left + ((v - x.low) / (x.high - x.low || 1)) * (width - left - right);
    const down = (v) => height - bottom - ((v - y.low) / (y.high - y.low || 1)) * (height - top - bottom);
    const round = (v) => Math.round(v * 100) / 100;
    const path = (points) => points.map(([a, b], i) => `${i ? "L" : "M"}${round(across(a))} ${round(down(b))}`).join("");
    const label = `${title}: ${y.label} over ${x.label}, ${lines.map((line) => line.name).join(", ")}`;
    return h("figure", { class: "chart" }, h("figcaption", {}, title),
      s("svg", { viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": label },
        ticks(x.low, x.high).map((v) => [
          s("line", { class: "grid", x1: across(v), x2: across(v), y1: top, y2: height - bottom }),
          s("text", { x: across(v), y: height - bottom + 15, "text-anchor": "middle" }, tick(v))]),
        ticks(y.low, y.high).map((v) => [
          s("line", { class: "grid", x1: left, x2: width - right, y1: down(v), y2: down(v) }),
          s("text", { x: left - 6, y: down(v) + 4, "text-anchor": "end" }, tick(v))]),
        s("text", { x: (left + width - right) / 2, y: height - 4, "text-anchor": "middle" }, x.label),
        lines.map((line) => s("path", { class: `curve ${line.colour}`, d: path(line.points) }, s("title", {}, line.name))),
        lines.map((line) => line.dots && line.points.map(([a, b]) =>
          s("circle", { class: `dot ${line.colour}`, cx: round(across(a)), cy: round(down(b)), r: 3 },
            s("title", {}, `${line.name} ${number(b)}`))))),
      hasLegend && h("ul", { class: "key" }, lines.map((line) =>
        h("li", {}, h("span", { class: `swatch ${line.colour}`, "aria-hidden": "true" }), line.name))));
  };

  const share = (label) => ({ low: 0, high: 1, label });
  const curves = (dataset) => {
    const line = (method, points) => ({ name: method.name, colour: colour(place(method.name)), points });
    const pr = dataset.methods.map((m) => line(m, m.curves.recall.map((r, i) => [r, m.curves.precision[i]])));
    const f = dataset.methods.map((m) => line(m, m.curves.f_curve.map((v, i) => [i, v])));
    return [
      h("h3", {}, name(dataset.name)),
      h("div", { class: "charts" },
        chart("Precision and recall", share("recall"), share("precision"), pr),
        chart("F-measure", { low: 0, high: 255, label: "threshold" }, share("F"), f)),
      h("ul", { class: "key" }, dataset.methods.map((m) =>
        h("li", {}, swatch(place(m.name)), name(m.name), ` (max F ${number(Math.max(...m.curves.f_curve))})`))),
    ];
  };

  const training = (run) => run.stages.map((stage) => {
    const x = { low: 0, high: stage.steps, label: "step" };
    const points = (values) => values.map((v, i) => [Math.min(stage.steps, (i + 0.5) * stage.every), v]);
    const one = (values, floor) => ({ low: floor, high: Math.max(...values) * 1.05 || 1 });
    const loss = [{ name: "loss", colour: "m0", points: points(stage.loss) }];
    const lr = [{ name: "learning rate", colour: "m1", points: points(stage.lr) }];
    const low = Math.min(0, ...stage.loss);
    const each = stage.every > 1 ? `, each point is the mean of ${stage.every}` : "";
    return [
      h("p", { class: "note" }, `stage ${stage.name}: ${stage.steps} steps${each}`),
      h("div", { class: "charts" },
        chart("Loss", x, { ...one(stage.loss, low), label: "loss" }, loss),
        chart("Learning rate", x, { ...one(stage.lr, 0), label: "rate" }, lr),
        stage.proxies && chart("Estimated scores during training", x, span(proxies(stage.proxies)), proxies(stage.proxies), { hasLegend: true })),
      stage.proxies?.step[0] === 0 && stage.proxies.j_mean && h("p", { class: "note" }, `Step 0 shows the initial weights, with J ${number(stage.proxies.j_mean[0])}.`),
      stage.proxies && h("p", { class: "note" }, "The estimated scores choose the best weights. They are means over all annotated frames of the validation videos, whatever the protocol, so they differ from those in the tables. Do not publish them."),
    ];
  });
  // 0..1, or more for a metric such as the decay
  const span = (lines) => {
    const values = lines.flatMap((line) => line.points.map(([, value]) => value));
    return { low: Math.min(0, ...values), high: Math.max(1, ...values), label: "score" };
  };
  const proxies = (found) => Object.keys(data.metrics).filter((key) => found[key]).map((key, i) => ({
    name: data.metrics[key].heading, colour: colour(i), dots: found.step.length <= 60,
    points: found.step.map((step, at) => [step, found[key][at]]),
  }));

  // ---- strips of frames ---------------------------------------------------------------------

  const strip = (about, index) => {
    const frames = h("div", { class: "frames" });
    const titles = [...about.layers, ...about.methods.flatMap(() => ["map", "errors"])];
    const images = titles.map(() => h("img", { alt: "", decoding: "async" }));
    const captions = titles.map(() => h("figcaption"));
    const figures = images.map((image, i) => h("figure", {}, image, captions[i]));
    // A group is never wrapped, so the maps of all methods stand side by side, as do their errors.
    for (const layers of [about.layers, ["map"], ["errors"]]) {
      const group = h("div", { class: "group" }, figures.filter((_, i) => layers.includes(titles[i])));
      group.style.setProperty("--count", group.childElementCount);
      frames.append(group);
    }
    let thumbnails = null; // decoded when the strip comes near the viewport
    const count = about.shown.length;
    const output = h("output", {});
    const slider = h("input", { type: "range", min: 0, max: count - 1, step: 1, value: about.opens, "aria-label": `frame of ${about.video}` });
    // the line has the same scale as the slider, with frames that are not shown in between
    const across = (judged) => {
      const next = Math.max(1, about.shown.findIndex((place) => place >= judged));
      const [low, high] = [about.shown[next - 1], about.shown[next] ?? 1];
      return (100 * (next - 1 + (judged - low) / (high - low))) / Math.max(1, count - 1);
    };
    const here = s("line", { class: "here", y1: 0, y2: 40 });
    const lines = s("svg", { class: "line", viewBox: "0 0 100 40", preserveAspectRatio: "none", "aria-hidden": "true" },
      s("rect", { class: "frame", x: 0, y: 0, width: 100, height: 40 }),
      about.methods.map((method) => s("path", {
        class: `curve ${colour(place(method.name))}`,
        d: method.j.map((j, i) => `${i ? "L" : "M"}${across(i).toFixed(2)} ${(40 * (1 - j)).toFixed(2)}`).join(""),
      })), here);

    const show = () => {
      const at = Number(slider.value);
      const judged = about.shown[at];
      const title = about.names[judged];
      const scored = about.methods.map((method) => `${method.name} ${number(method.j[judged])}`).join(", ");
      slider.setAttribute("aria-valuetext", `frame ${title}, J ${scored}`);
      output.textContent = `frame ${title} (${at + 1} of ${count} shown, ${about.frames} in all); J: ${scored}`;
      for (const end of ["x1", "x2"]) here.setAttribute(end, across(judged));
      titles.forEach((layer, i) => {
        const method = about.methods[(i - about.layers.length) >> 1];
        const parts = i < about.layers.length ? [layer]
          : [name(method.name), layer === "errors" ? `: errors, J ${number(method.j[judged])}` : ": map"];
        captions[i].replaceChildren(...parts);
        if (!thumbnails) return;
        images[i].alt = `${captions[i].textContent}, ${about.video} ${title}`;
        if (thumbnails[at][i]) images[i].src = `data:image/webp;base64,${thumbnails[at][i]}`;
        else images[i].removeAttribute("src");
      });
    };
    const load = () => {
      thumbnails = JSON.parse(document.getElementById(`strip-${index}`).textContent);
      images[0].addEventListener("load", () => {
        frames.style.setProperty("--shape", `${images[0].naturalWidth} / ${images[0].naturalHeight}`);
      }, { once: true });
      show();
    };
    const move = (by) => {
      slider.value = Number(slider.value) + by;
      show();
    };
    slider.addEventListener("input", show);
    show();
    const made = h("article", { class: "strip", "aria-label": `${about.video}, ${about.reasons.join(" and ")}` },
      h("h3", {}, name(about.video), about.reasons.map((reason) => h("span", { class: "tag" }, reason))),
      h("ul", { class: "key" }, h("li", {}, name(about.dataset)), about.methods.map((method) =>
        h("li", {}, swatch(place(method.name)), name(method.name), ` ${about.heading} ${number(method.value)}`))),
      frames,
      count > 1 && h("div", { class: "slider" },
        h("span", { class: "label" }, "J"), lines,
        h("button", { type: "button", "aria-label": "previous frame", onclick: () => move(-1) }, "\u2039"),
        slider,
        h("button", { type: "button", "aria-label": "next frame", onclick: () => move(1) }, "\u203a"),
        output));
    addEventListener("load", load); // after the first drawing, and long before anyone prints
    return made;
  };

  // ---- paper --------------------------------------------------------------------------------

  let closed = [];
  addEventListener("beforeprint", () => {
    closed = [...document.querySelectorAll("details:not([open])")];
    for (const part of closed) part.open = true;
  });
  addEventListener("afterprint", () => {
    for (const part of closed) part.open = false;
  });

  // ---- theme --------------------------------------------------------------------------------

  const THEMES = ["system", "light", "dark"];
  const button = document.getElementById("theme");
  const setTheme = (theme) => {
    if (theme === "system") delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = theme;
    button.textContent = `Theme: ${theme}`;
    button.dataset.now = theme;
  };
  const storedTheme = () => {
    let stored = null;
    try {
      stored = localStorage.getItem("vsodpipe-theme");
    } catch { /* a page opened from disk may have no storage; then the choice is not kept */ }
    setTheme(THEMES.includes(stored) ? stored : "system");
  };
  storedTheme();
  addEventListener("storage", storedTheme); // changed on another page
  button.hidden = false;
  button.addEventListener("click", () => {
    setTheme(THEMES[(THEMES.indexOf(button.dataset.now) + 1) % THEMES.length]);
    try {
      localStorage.setItem("vsodpipe-theme", button.dataset.now);
    } catch { /* as above */ }
  });

  // ---- the page -----------------------------------------------------------------------------

  document.getElementById("title").replaceChildren(name(data.title));
  if (data.differences.length) section("differences", "What differs", data.differences.map(differences));
  if (data.datasets.length) {
    section("scores", "Scores", data.datasets.map(totals));
    const moving = data.datasets.filter((dataset) => !dataset.still);
    if (moving.length) section("videos", "Videos", moving.map(videos));
    if (data.comparison.length) {
      section("comparison", "Comparison",
        h("p", { class: "note" }, "The first method compared with the others, video by video. ",
          data.comparison.some((pair) => pair.has_p)
            ? "p says how often chance alone would make a difference this large (paired permutation test)."
            : "There are too few videos for any difference to be significant."),
        data.comparison.map((pair) => h("details", { open: data.comparison.length === 1 },
          h("summary", {}, name(pair.dataset), ": ", name(pair.first), " vs ", name(pair.other)),
          table(`${pair.dataset}: ${pair.first} vs ${pair.other}`, [
            { title: "metric", text: true, value: (row) => row.heading, cell: (row) => row.heading },
            ...["first", "other", "difference"].map((key) => ({ title: key, value: (row) => row[key], cell: (row) => h("span", { title: row[key] }, number(row[key])) })),
            ...["better", "worse"].map((key) => ({ title: key, value: (row) => row[key], cell: (row) => String(row[key]) })),
            ...(pair.has_p ? [{ title: "p", less: true, value: (row) => row.p, cell: (row) => h("span", { title: row.p }, number(row.p, 4)) }] : []),
          ], pair.rows))));
    }
    const withCurves = data.datasets.filter((dataset) => dataset.methods[0].curves.f_curve);
    if (withCurves.length) section("curves", "Curves", withCurves.map(curves));
  }
  if (data.statistics) {
    const statistics = h("div");
    renderStats(statistics, data.statistics);
    section("statistics", "Data", statistics);
  }
  if (data.strips.length) {
    section("frames", "Frames",
      h("p", { class: "note" }, "The best and worst videos by the first score of the protocol, averaged over the methods without trivial baselines, and those where the methods differ most. Move the slider with the arrow keys."),
      h("ul", { class: "key" },
        h("li", {}, h("span", { class: "swatch over" }), "false foreground"),
        h("li", {}, h("span", { class: "swatch missed" }), "missed foreground")),
      data.notes.map((note) => h("p", { class: "note" }, note)),
      data.strips.map(strip));
  }
  if (data.runs.length) {
    section("training", "Training", data.runs.map((run) => [
      h("h3", {}, name(run.name)),
      training(run),
      run.recipe && h("details", {}, h("summary", {}, "Recipe"), h("pre", { tabindex: "0" }, run.recipe)),
      h("details", {}, h("summary", {}, "Record of the run"), facts(Object.entries(run.record))),
    ]));
  }
  section("reproduce", "Reproduce",
    h("p", { class: "note" }, `Made by vsodpipe ${data.version}. Run these commands in the folder where the page was created:`),
    data.commands.map(({ what, command }) => [h("p", { class: "note" }, what), h("pre", { tabindex: "0" }, command)]),
    h("div", { class: "scroll left", tabindex: "0", role: "region", "aria-label": "Fingerprints" },
      h("table", {}, h("thead", {}, h("tr", {}, ["fingerprint of", "which", "value"].map((title) => h("th", { scope: "col" }, title)))),
        h("tbody", {}, data.fingerprints.map(([what, which, value]) =>
          h("tr", {}, h("td", {}, what), h("td", {}, name(which)), h("td", { class: "mono" }, value)))))));
})();
