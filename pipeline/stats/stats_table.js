// The videos of `vsodpipe stats --json` as a sortable table, and what deserves a look.
// Used by the report and by the service's page: renderStats(element, stats).
"use strict";

globalThis.renderStats = (() => {
  const SVG = new DOMParser().parseFromString("<svg>", "text/html").body.firstChild.namespaceURI;
  const PLOT_WIDTH = 120;
  const PLOT_HEIGHT = 26;
  const MIN_PLOT_TOP = 0.5; // percent of the diagonal; below it, noise would look like motion
  const ROWS_PER_PAGE = 50;
  const MAX_FINDINGS = 25; // of one kind
  const NUMBERS = [
    { key: "frames", title: "frames", digits: 0 },
    { key: "motion", title: "motion", digits: 2 },
    { key: "camera_motion", title: "camera", digits: 2 },
    { key: "object_motion", title: "object", digits: 2 },
    { key: "warp_error", title: "warp error", digits: 1 },
    { key: "brightness", title: "brightness", digits: 0 },
    { key: "sharpness", title: "sharpness", digits: 1 },
    { key: "mask_area", title: "mask area", digits: 3 },
    { key: "max_mask_jump", title: "max mask jump", digits: 2, help: "mask_jump" },
  ];

  function make(tag, className, ...children) {
    const element = document.createElement(tag);
    if (className) element.className = className;
    element.append(...children);
    return element;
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

  function plotMotion(video) {
    const values = Object.values(video.series).flat().filter((value) => value !== null);
    if (!values.length) return "";
    const top = Math.max(MIN_PLOT_TOP, ...values);
    const label = `Motion of ${video.video} over time, from 0 to ${top.toFixed(1)} % of the diagonal`;
    const plot = makeSvg("svg", { width: PLOT_WIDTH, height: PLOT_HEIGHT, role: "img" });
    plot.append(makeSvg("title", {}));
    plot.firstChild.textContent = label;
    for (const [name, series] of Object.entries(video.series)) {
      plot.append(makeSvg("path", { class: `stats-${name}`, d: tracePath(series, top) }));
    }
    return plot;
  }

  function listColumns(stats) {
    const has = (key) => stats.videos.some((video) => video[key] !== null);
    const text = (key) => ({ key, title: key, show: (video) => video[key] });
    const columns = Object.keys(stats.flow).length > 1 ? [text("dataset")] : [];
    columns.push(text("video"));
    if (has("motion")) columns.push({ title: "over time", show: plotMotion });
    for (const number of NUMBERS.filter(({ key }) => has(key))) {
      const show = (video) => video[number.key]?.toFixed(number.digits) ?? "";
      columns.push({ ...number, show, isNumber: true });
    }
    if (has("duplicate_of")) {
      const show = ({ duplicate, duplicate_of: name }) =>
        name === null ? "" : `${name} (${Math.max(1, Math.round(100 * duplicate))} %)`;
      columns.push({ key: "duplicate_of", title: "duplicate of", show, help: "duplicate" });
    }
    return columns;
  }

  // Undefined values come last in either direction.
  function sortVideos(videos, column, sign) {
    const collator = new Intl.Collator(undefined, { numeric: true });
    return [...videos].sort((first, second) => {
      const [a, b] = [first[column.key], second[column.key]];
      if (a === null || b === null) return (a === null) - (b === null);
      return sign * (column.isNumber ? a - b : collator.compare(a, b));
    });
  }

  function renderTable(stats) {
    const columns = listColumns(stats);
    const body = make("tbody");
    const more = make("button", "stats-more");
    more.type = "button";
    let videos = stats.videos;
    let limit = ROWS_PER_PAGE;

    function fillBody() {
      const makeCell = (column, video) =>
        make("td", column.isNumber ? "stats-number" : "", column.show(video));
      const makeRow = (video) => make("tr", "", ...columns.map((c) => makeCell(c, video)));
      body.replaceChildren(...videos.slice(0, limit).map(makeRow));
      more.hidden = limit >= videos.length;
      more.textContent = `Show more of the ${videos.length} videos`;
    }

    function makeHeading(column) {
      const heading = make("th", column.isNumber ? "stats-number" : "");
      heading.scope = "col";
      heading.title = stats.columns[column.help ?? column.key] ?? "";
      if (!column.key) {
        heading.append(column.title);
        return heading;
      }
      const button = make("button", "", column.title);
      button.type = "button";
      button.onclick = () => {
        const current = heading.getAttribute("aria-sort");
        const isDescending = current ? current === "ascending" : column.isNumber;
        for (const cell of heading.parentNode.children) cell.removeAttribute("aria-sort");
        heading.setAttribute("aria-sort", isDescending ? "descending" : "ascending");
        videos = sortVideos(stats.videos, column, isDescending ? -1 : 1);
        fillBody();
      };
      heading.append(button);
      return heading;
    }

    more.onclick = () => {
      limit *= 4;
      fillBody();
    };
    fillBody();
    const head = make("thead", "", make("tr", "", ...columns.map(makeHeading)));
    return [make("div", "stats-scroll", make("table", "", head, body)), more];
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

  function renderFindings(stats) {
    const hasSeveral = Object.keys(stats.flow).length > 1;
    const titles = new Set(stats.findings.map((finding) => finding.title));
    return [...titles].map((title) => {
      const findings = stats.findings.filter((finding) => finding.title === title);
      const items = findings.slice(0, MAX_FINDINGS).map(({ dataset, video, text }) => {
        const name = hasSeveral ? `${dataset}/${video}` : video;
        return make("li", "", make("b", "", name), `: ${text}`);
      });
      const rest = findings.length - MAX_FINDINGS;
      if (rest > 0) items.push(make("li", "", `and ${rest} more`));
      const summary = make("summary", "", `${title} (${findings.length})`);
      const details = make("details", "", summary, make("ul", "", ...items));
      details.open = findings.length <= 3;
      return details;
    });
  }

  return (element, stats) => {
    element.classList.add("stats");
    element.replaceChildren(renderLegend(stats), ...renderTable(stats), ...renderFindings(stats));
  };
})();
