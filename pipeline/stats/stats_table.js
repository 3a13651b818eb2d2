// The videos of `vsodpipe stats --json` as a sortable table, and what deserves a look.
// Used by the report and by the service's page: renderStats(element, stats, onpick, getThumbnail).
// With onpick(video, frame), rows, plots and findings can be clicked; frame is a position or a name.
// getThumbnail(video) returns an element to show before its name.
// It returns highlight(name of a video), listVideos() in the order of the rows,
// and mark({countKept, isKept, getSide}) for a selection.
"use strict";

globalThis.renderStats = (() => {
  const SVG = new DOMParser().parseFromString("<svg>", "text/html").body.firstChild.namespaceURI;
  const PLOT_WIDTH = 96;
  const PLOT_HEIGHT = 26;
  const MIN_PLOT_TOP = 0.5; // percent of the diagonal; below it, noise would look like motion
  const ROWS_PER_PAGE = 50;
  const MORE_ROWS = 200;
  const MAX_FINDINGS = 25; // of one kind

  function make(tag, className, ...children) {
    const element = document.createElement(tag);
    if (className) element.className = className;
    element.append(...children);
    return element;
  }

  function makeButton(onclick, ...children) {
    return Object.assign(make("button", "", ...children), { type: "button", onclick });
  }

  // A long name may break after its underscores.
  function breakName(name) {
    return name.split(/(?<=_)/).flatMap((part) => [part, make("wbr")]);
  }

  function makeSvg(tag, attributes) {
    const element = document.createElementNS(SVG, tag);
    for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
    return element;
  }

  // The line has gaps where the motion is undefined, as at a cut.
  function tracePath(values, top) {
    const step = PLOT_WIDTH / Math.max(1, values.length - 1);
    return values
      .map((value, i) => {
        if (value === null) return "";
        const y = PLOT_HEIGHT - 2 - ((PLOT_HEIGHT - 4) * value) / top;
        const point = `${(i * step).toFixed(1)} ${y.toFixed(1)}`;
        return i && values[i - 1] !== null ? `L${point}` : `M${point}h0`;
      })
      .join("");
  }

  // One band for each column of pixels whose frame is not selected.
  function traceRemoved(video, isKept) {
    const columns = Array.from({ length: PLOT_WIDTH }, (_, x) => x);
    const isRemoved = (x) => !isKept(video, findFrame(video, (x + 0.5) / PLOT_WIDTH));
    return columns.filter(isRemoved).map((x) => `M${x} 0h1v${PLOT_HEIGHT}h-1z`).join("");
  }

  function findFrame(video, share) {
    return Math.round(Math.max(0, Math.min(1, share)) * (video.frames - 1));
  }

  function plotMotion(video, marks) {
    const values = Object.values(video.series).flat().filter((value) => value !== null);
    if (!values.length) return "";
    const top = Math.max(MIN_PLOT_TOP, ...values);
    const label = `Motion of ${video.video} over time, from 0 to ${top.toFixed(1)} % of the diagonal`;
    const plot = makeSvg("svg", { width: PLOT_WIDTH, height: PLOT_HEIGHT, role: "img" });
    plot.append(makeSvg("title", {}));
    plot.firstChild.textContent = label;
    if (marks.countKept(video) % video.frames) {
      plot.append(makeSvg("path", { class: "stats-removed", d: traceRemoved(video, marks.isKept) }));
    }
    for (const [name, series] of Object.entries(video.series)) {
      plot.append(makeSvg("path", { class: `stats-${name}`, d: tracePath(series, top) }));
    }
    return plot;
  }

  function listColumns(stats, marks, onpick, getThumbnail) {
    const has = (key) => stats.videos.some((video) => video[key] !== null);
    const text = (key) => ({ key, title: key, show: (video) => video[key] });
    const columns = Object.keys(stats.flow).length > 1 ? [text("dataset")] : [];
    // the row takes the click
    const showName = ({ video }) => (onpick ? makeButton(null, make("bdi", "", video)) : video);
    const showBoth = (video) => make("div", "stats-video", getThumbnail(video), showName(video));
    columns.push({ ...text("video"), show: getThumbnail ? showBoth : showName });
    if (marks.getSide) {
      const show = (video) => {
        const side = marks.getSide(video);
        return make("span", `stats-side stats-${side.replace(" ", "-")}`, side);
      };
      columns.push({ key: "split", title: "split", show, read: marks.getSide });
    }
    if (has("motion")) columns.push({ title: "over time", show: (video) => plotMotion(video, marks) });
    const showFrames = (video) => {
      const kept = marks.countKept(video);
      return kept < video.frames ? `${kept} of ${video.frames}` : String(kept);
    };
    columns.push({ key: "frames", title: "frames", show: showFrames, isNumber: true });
    const number = (key, measure, title) => {
      const { unit, decimals } = stats.distributions[measure];
      const show = (video) => video[key]?.toFixed(decimals) ?? "";
      return { key, title, show, isNumber: true, help: `${stats.columns[measure]} (${unit})` };
    };
    const measures = Object.keys(stats.columns).filter((name) => name in stats.distributions);
    columns.push(...measures.map((name) => number(name, name, name)));
    if (has("max_mask_jump")) columns.push(number("max_mask_jump", "mask_jump", "largest jump"));
    if (has("duplicate_of")) {
      const show = ({ duplicate, duplicate_of: name }) =>
        name === null ? "" : `${name} (${Math.max(1, Math.round(100 * duplicate))} %)`;
      columns.push({ key: "duplicate_of", title: "duplicate_of", show, help: stats.columns.duplicate });
    }
    return columns;
  }

  // Undefined values come last in either direction.
  function sortVideos(videos, column, sign) {
    const collator = new Intl.Collator(undefined, { numeric: true });
    const read = column.read ?? ((video) => video[column.key]);
    return [...videos].sort((first, second) => {
      const [a, b] = [read(first), read(second)];
      if (a === null || b === null) return (a === null) - (b === null);
      return sign * (column.isNumber ? a - b : collator.compare(a, b));
    });
  }

  function createTable(stats, onpick, getThumbnail) {
    const head = make("thead");
    const body = make("tbody");
    const more = makeButton(() => {
      limit += MORE_ROWS;
      fillBody();
    });
    more.className = "stats-more";
    let marks = { countKept: (video) => video.frames };
    let columns = [];
    let videos = stats.videos;
    let order = {}; // the key of the sorted column, and its direction
    let limit = ROWS_PER_PAGE;
    let current = null;

    function makeRow(video) {
      const makeCell = (column) => make("td", column.isNumber ? "stats-number" : "", column.show(video));
      const row = make("tr", marks.countKept(video) ? "" : "stats-dropped", ...columns.map(makeCell));
      row.dataset.video = video.video;
      if (!onpick) return row;
      row.onclick = ({ target, clientX }) => {
        const box = target.closest("svg")?.getBoundingClientRect();
        onpick(video, box ? findFrame(video, (clientX - box.left) / box.width) : 0);
      };
      return row;
    }

    function highlight(name) {
      current = name;
      for (const row of body.rows) row.classList.toggle("stats-current", row.dataset.video === name);
    }

    // The videos that stay come first.
    function listVideos() {
      return videos.filter(marks.countKept).concat(videos.filter((video) => !marks.countKept(video)));
    }

    function fillBody() {
      body.replaceChildren(...listVideos().slice(0, limit).map(makeRow));
      highlight(current);
      more.hidden = limit >= videos.length;
      more.textContent = `Show more of the ${videos.length} videos`;
    }

    function makeHeading(column) {
      const heading = make("th", column.isNumber ? "stats-number" : "");
      heading.scope = "col";
      heading.title = column.help ?? "";
      if (column.key && column.key === order.key) heading.setAttribute("aria-sort", order.direction);
      const sort = () => {
        const isDescending = order.key === column.key ? order.direction === "ascending" : column.isNumber;
        order = { key: column.key, direction: isDescending ? "descending" : "ascending" };
        for (const cell of heading.parentNode.children) cell.removeAttribute("aria-sort");
        heading.setAttribute("aria-sort", order.direction);
        videos = sortVideos(stats.videos, column, isDescending ? -1 : 1);
        fillBody();
      };
      heading.append(column.key ? makeButton(sort, ...breakName(column.title)) : column.title);
      return heading;
    }

    function mark(newMarks) {
      marks = newMarks;
      columns = listColumns(stats, marks, onpick, getThumbnail);
      head.replaceChildren(make("tr", "", ...columns.map(makeHeading)));
      fillBody();
    }

    mark(marks);
    return { element: make("div", "stats-scroll", make("table", "", head, body), more), mark, highlight, listVideos };
  }

  function renderLegend(stats) {
    const flows = [...new Set(Object.values(stats.flow))].join("; ");
    const legend = make("p", "stats-note", "Medians of each video. ");
    if (stats.videos.some((video) => video.motion !== null)) {
      legend.append(
        make("span", "stats-key stats-motion", "Motion"),
        " and ",
        make("span", "stats-key stats-object_motion", "object motion"),
        ` are in percent of the diagonal per frame, from ${flows}. Each plot has its own scale.`,
      );
    }
    return legend;
  }

  function renderFindings(stats, onpick) {
    const hasSeveral = Object.keys(stats.flow).length > 1;
    const titles = new Set(stats.findings.map((finding) => finding.title));
    return [...titles].map((title) => {
      const findings = stats.findings.filter((finding) => finding.title === title);
      const items = findings.slice(0, MAX_FINDINGS).map((finding) => {
        const name = make("b", "", hasSeveral ? `${finding.dataset}/${finding.video}` : finding.video);
        const link = onpick ? makeButton(() => onpick(finding, finding.frame), name) : name;
        return make("li", "", link, `: ${finding.text}`);
      });
      const rest = findings.length - MAX_FINDINGS;
      if (rest > 0) items.push(make("li", "", `and ${rest} more`));
      const summary = make("summary", "", `${title} (${findings.length})`);
      const details = make("details", "", summary, make("ul", "", ...items));
      details.open = findings.length <= 3;
      return details;
    });
  }

  return (element, stats, onpick = null, getThumbnail = null) => {
    const { element: table, ...controls } = createTable(stats, onpick, getThumbnail);
    element.classList.add("stats");
    element.classList.toggle("stats-clickable", Boolean(onpick));
    element.replaceChildren(renderLegend(stats), table, ...renderFindings(stats, onpick));
    return controls;
  };
})();
