// A histogram of one column. It shows what a selection keeps, and dragging over it chooses a range.
import { h, svg } from "./dom.js";

const HEIGHT = 100;
const MIN_BAR = 4; // so that a single value can be seen
const OPEN_EDGE = 0.02; // share of the width at either end in which a range has no limit
const MIN_DRAG_PX = 4; // less is a click
const STEPS = 100; // a range has at least so many round values

// `about` is an entry of the `distributions` of stats. `ondrag` gets {low, high}, or null for a click.
export const createHistogram = (operand, about, help, ondrag) => {
  const [start, end] = about.range;
  const { counts } = about;
  const tallest = Math.max(...counts);
  const format = (value) => value.toFixed(about.decimals);
  const traceBars = (heights) => heights.map((count, i) => {
    const height = Math.max(MIN_BAR, (HEIGHT * count) / tallest);
    return count ? `M${i + 0.06} ${HEIGHT}v${-height}h0.88v${height}z` : "";
  }).join("");
  const brush = svg("rect", { class: "brush", y: 0, width: 0, height: HEIGHT });
  const kept = svg("path", { class: "kept" });
  const label = `Histogram of ${operand}, from ${format(about.p0)} to ${format(about.p100)}, median ${format(about.p50)}`;
  const plot = svg("svg", { viewBox: `0 0 ${counts.length} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
    brush, svg("path", { class: "all", d: traceBars(counts) }), kept);

  const showRange = (range) => {
    const toX = (value) => counts.length * Math.max(0, Math.min(1, (value - start) / (end - start || 1)));
    const left = toX(range?.low ?? start);
    brush.setAttribute("x", left);
    brush.setAttribute("width", range ? Math.max(0, toX(range.high ?? Infinity) - left) : 0);
  };
  const readRange = (...positions) => {
    const box = plot.getBoundingClientRect();
    const [left, right] = positions.map((x) => Math.max(0, Math.min(1, (x - box.left) / box.width))).sort((a, b) => a - b);
    const digits = Math.max(0, Math.ceil(-Math.log10((end - start) / STEPS)));
    const toValue = (share) => Number((start + share * (end - start)).toFixed(digits));
    return { low: left > OPEN_EDGE ? toValue(left) : null, high: right < 1 - OPEN_EDGE ? toValue(right) : null };
  };

  let drag = null;
  plot.addEventListener("pointerdown", (event) => {
    if (event.button !== 0 || end <= start) return;
    drag = { from: event.clientX, hasMoved: false };
    plot.setPointerCapture(event.pointerId);
  });
  plot.addEventListener("pointermove", (event) => {
    if (!drag || !(drag.hasMoved ||= Math.abs(event.clientX - drag.from) >= MIN_DRAG_PX)) return;
    const range = readRange(drag.from, event.clientX);
    showRange(range);
    ondrag(range);
  });
  plot.addEventListener("pointerup", () => {
    if (drag && !drag.hasMoved) ondrag(null);
    drag = null;
  });
  plot.addEventListener("pointercancel", () => (drag = null)); // a finger that scrolls

  const figure = h("figure", { class: "histogram", title: help, "data-operand": operand },
    h("figcaption", {}, operand), plot,
    h("div", { class: "axis" }, h("span", {}, format(start)), h("span", {}, about.unit), h("span", {}, format(end), end < about.p100 && "+")));
  const update = (keptCounts, range) => {
    kept.setAttribute("d", traceBars(keptCounts));
    if (!drag?.hasMoved) showRange(range);
  };
  return { figure, update };
};
