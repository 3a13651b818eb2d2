// A small line chart, in the style of the report's.
import { count, h, svg } from "./dom.js";

const [WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM] = [520, 210, 42, 14, 10, 24];
const MAX_DOTS = 40; // a line with more points gets none

// Round values from 0 to at least `largest`.
const listTicks = (largest, smallestStep = 0) => {
  const rough = (largest || 1) / 4;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = Math.max(smallestStep, power * [1, 2, 5, 10].find((factor) => factor * power >= rough));
  return Array.from({ length: Math.ceil((largest || 1) / step) + 1 }, (_, i) => Number((i * step).toPrecision(6)));
};

// Draw `points`, [step, value] each, over `steps` steps; `colour` is a class of report.css.
export const createChart = (title, points, steps, colour, placeholder) => {
  const values = listTicks(Math.max(0, ...points.map(([, value]) => value)));
  const toX = (step) => (LEFT + (step / steps) * (WIDTH - LEFT - RIGHT)).toFixed(1);
  const toY = (value) => (HEIGHT - BOTTOM - (value / values.at(-1)) * (HEIGHT - TOP - BOTTOM)).toFixed(1);
  const latest = points.length ? points.at(-1)[1].toFixed(3) : placeholder;
  return h("figure", { class: `chart ${colour}` },
    h("figcaption", { class: "line" }, title, h("span", { class: points.length ? "latest" : "note" }, latest)),
    svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": `${title} by step: ${latest}` },
      values.map((value) => [
        svg("line", { class: "grid", x1: LEFT, x2: WIDTH - RIGHT, y1: toY(value), y2: toY(value) }),
        svg("text", { x: LEFT - 6, y: toY(value), dy: 4, "text-anchor": "end" }, value)]),
      listTicks(steps, 1).filter((step) => step <= steps).map((step) =>
        svg("text", { x: toX(step), y: HEIGHT - 6, "text-anchor": "middle" }, step ? count(step) : "step 0")),
      svg("polyline", { class: "curve", points: points.map(([step, value]) => `${toX(step)},${toY(value)}`).join(" ") }),
      points.length <= MAX_DOTS && points.map(([step, value]) => svg("circle", { class: "dot", cx: toX(step), cy: toY(value), r: 3 }))));
};
