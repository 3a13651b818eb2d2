// The filter of the step Dataset: an expression of --where, its histograms, and saving it as a manifest.
// Only the server reads expressions. It says which frames stay, and which range each term allows.
import { ask, at, attempt, count, counted, h, redraw, setChoices } from "./dom.js";
import { createHistogram } from "./histogram.js";
import { createJobCard } from "./jobs.js";
import { chooseManifest, describeManifest, findExpression, findManifests, listManifestJobs, offerShares } from "./manifests.js";
import { emit, linkStep, submitJobs } from "./state.js";

const TYPING_MS = 150; // pause after which a typed expression is evaluated
const FEW_VIDEOS = 10; // fewer give histograms of single bars, which all look alike

let shown = null; // dataset, stats, histograms, and the selection of the last valid expression
let adopted = {}; // the dataset and manifest whose expression was put into the field
let proposedName = "";
let typingTimer = 0;
let isAsking = false;

const readExpression = () => at("where").value.trim();
const isByVideo = () => at("filter").elements.scope.value === "videos";
const isInScope = (operand) => operand.startsWith("video.") === isByVideo();
const isSettled = () => shown?.selection?.text === readExpression();

// The expression on the page, if the chosen manifest of this dataset does not have it.
export const findUnsavedExpression = (dataset, manifest) => {
  const saved = findExpression(manifest, dataset);
  // a manifest does not record an expression that keeps every frame
  const keepsAll = isSettled() && shown.selection.frames === shown.stats.frames;
  return adopted.dataset === dataset && readExpression() !== saved && !(keepsAll && !saved) ? readExpression() : "";
};

const drawHistograms = () => {
  const visible = [...shown.histograms].filter(([operand]) => isInScope(operand));
  const place = at("histograms");
  if (place.firstChild !== visible[0]?.[1].figure) place.replaceChildren(...visible.map(([, { figure }]) => figure));
  const { counts, terms } = shown.selection ?? {};
  for (const [operand, { update }] of counts ? visible : []) {
    const ranges = terms.map((term) => term.range).filter((range) => range?.operand === operand);
    const findLimit = (side, choose) => ranges.map((range) => range[side]).filter((limit) => limit !== null).reduce((a, b) => (a === null ? b : choose(a, b)), null);
    update(counts[operand], ranges.length ? { low: findLimit("low", Math.max), high: findLimit("high", Math.min) } : null);
  }
};

const drawSelection = () => {
  const { stats, selection } = shown;
  const describeTerm = ({ text, removed, undefined: empty }) =>
    h("li", {}, h("code", {}, text), ` removes ${counted(removed, "frame")}${empty ? `, ${count(empty)} of them without a value` : ""}`);
  const describeShare = (kept, all, noun) => h("span", {}, h("b", {}, count(kept)), ` of ${counted(all, noun)} stay `);
  redraw(at("kept"), describeShare(selection.videos, stats.videos.length, "video"), describeShare(selection.frames, stats.frames, "frame"));
  redraw(at("terms"), ...selection.terms.map(describeTerm));
  drawHistograms();
  shown.onselect(selection);
};

// Ask what the expression keeps. One request runs at a time, and then the latest text follows.
const evaluate = async () => {
  clearTimeout(typingTimer);
  if (isAsking || !shown) return;
  isAsking = true;
  const mine = shown;
  const text = readExpression();
  const query = new URLSearchParams({ where: text, version: mine.stats.version });
  const answer = await ask(`/api/data/${encodeURIComponent(mine.dataset)}/selection?${query}`).catch((fault) => fault);
  isAsking = false;
  const isLatest = mine === shown && text === readExpression();
  if (mine === shown && !(answer instanceof Error)) {
    shown.selection = { ...answer, text };
    const operands = answer.terms.flatMap((term) => term.range?.operand ?? []);
    if (operands.length && !operands.some(isInScope)) at("filter").elements.scope.value = isByVideo() ? "frames" : "videos";
    drawSelection();
  }
  if (!isLatest) return evaluate();
  at("where-fault").textContent = answer instanceof Error ? answer.message : "";
  at("where").ariaInvalid = answer instanceof Error;
  emit("change");
};

const formatRange = (operand, { low, high }) => {
  if (low === null) return high === null ? "" : `${operand} <= ${high}`;
  return high === null ? `${operand} >= ${low}` : `${low} <= ${operand} <= ${high}`;
};

// Put a dragged range in the place of the terms on that column, and keep the others.
const dragRange = (operand, range) => {
  const terms = shown.selection?.terms ?? [];
  const isReplaced = (term) => term.range?.operand === operand;
  const texts = terms.filter((term) => !isReplaced(term)).map((term) => term.text);
  const position = terms.some(isReplaced) ? terms.findIndex(isReplaced) : texts.length;
  if (!range && !terms.some(isReplaced)) return;
  texts.splice(position, 0, range ? formatRange(operand, range) : "");
  at("where").value = texts.filter(Boolean).join(" and ");
  at("save").disabled = true;
  evaluate();
};

// Show the filter of a dataset; `onselect` gets each answer of the server.
export const showFilter = (dataset, stats, onselect) => {
  const histograms = new Map(Object.entries(stats.distributions).map(([operand, about]) =>
    [operand, createHistogram(operand, about, stats.columns[operand.replace("video.", "")], (range) => dragRange(operand, range))]));
  shown = { dataset, stats, histograms, onselect, selection: null };
  if (adopted.dataset !== dataset) {
    at("where").value = at("selection-name").value = proposedName = "";
    at("save-fault").textContent = "";
    at("filter").elements.scope.value = stats.videos.length < FEW_VIDEOS ? "frames" : "videos";
  }
  for (const id of ["kept", "terms", "where-fault"]) at(id).replaceChildren();
  drawHistograms();
  at("filter").hidden = false;
  evaluate();
};

export const hideFilter = () => {
  shown = null;
  at("filter").hidden = true;
};

const proposeName = (dataset, taken) => {
  const stem = `${dataset.toLowerCase().replace(/[^a-z0-9_.-]/g, "_")}-selection`;
  let name = stem;
  for (let number = 2; taken.includes(`${name}.json`); number++) name = `${stem}-${number}`;
  return name;
};

// The expression of a manifest may select other frames than it did, as after a video was removed.
const describeDifference = (manifest, dataset) => {
  if (!readExpression() || readExpression() !== findExpression(manifest, dataset)) return "";
  const frames = manifest.splits.filter(({ origin }) => origin === dataset).reduce((sum, split) => sum + split.frames, 0);
  const differs = isSettled() ? shown.selection.frames !== frames : at("where").ariaInvalid === "true";
  return differs ? `${manifest.name} keeps the ${counted(frames, "frame")} that it has, whatever this filter selects now.` : "";
};

export const drawFilter = (dataset) => {
  if (!shown) return;
  const { list, manifest, identity, isPending } = findManifests(dataset);
  if (!isPending && (adopted.dataset !== dataset.name || adopted.identity !== identity)) {
    const isUntouched = !readExpression() || readExpression() === adopted.text || adopted.isChosen;
    adopted = { dataset: dataset.name, identity, text: findExpression(manifest, dataset.name) };
    if (isUntouched && readExpression() !== adopted.text) {
      at("where").value = adopted.text;
      evaluate();
    }
  }
  const names = list.map(({ name }) => name);
  setChoices(at("shown-manifest"), names.map((name) => [name, name]), manifest?.name);
  at("shown-manifest").closest(".field").hidden = !manifest;
  at("manifest-contents").textContent = manifest ? `${describeManifest(manifest)}.` : "";
  at("where-note").textContent = isPending ? "" : describeDifference(manifest, dataset.name);

  const input = at("selection-name");
  if (input.value === proposedName && document.activeElement !== input) input.value = proposedName = proposeName(dataset.name, names);
  offerShares(at("selection-hold-out"), dataset.name, { videos: shown.selection?.videos ?? shown.stats.videos.length });
  at("save").textContent = names.includes(`${input.value}.json`) ? "Replace this manifest" : "Save as a manifest";
  at("save").disabled = isPending || !isSettled() || !shown.selection.frames;
  const job = listManifestJobs(dataset.name).find((each) => each.arguments.name && each.arguments.names?.length === 1);
  const isSaved = job?.state === "done" && !isPending && manifest?.name === `${job.arguments.name}.json`;
  redraw(at("saved"), job && createJobCard({ ...job, page_message: job.state === "done" ? "" : job.page_message }, "Manifest"),
    isSaved && h("a", { class: "button main", href: linkStep("train", dataset.name), "data-key": "saved" }, "Train on it"));
};

const saveSelection = () => {
  const where = shown.selection.text;
  const holdOut = Number(at("selection-hold-out").value);
  const values = { names: [shown.dataset], ...(where && { where }), ...(holdOut && { hold_out: holdOut }), name: at("selection-name").value };
  return submitJobs(["manifest", values]);
};

export const startFilter = () => {
  const form = at("filter");
  at("where").addEventListener("input", () => {
    at("save").disabled = true;
    clearTimeout(typingTimer);
    typingTimer = setTimeout(evaluate, TYPING_MS);
  });
  at("where").addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault(); // an expression has one line
    evaluate();
  });
  for (const radio of form.elements.scope) radio.addEventListener("change", drawHistograms);
  at("selection-name").addEventListener("input", () => emit("change"));
  at("shown-manifest").addEventListener("change", ({ target }) => {
    adopted.isChosen = true;
    chooseManifest(target.value);
  });
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (isSettled()) attempt(at("save-fault"), saveSelection);
  });
};
