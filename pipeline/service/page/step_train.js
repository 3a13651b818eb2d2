// Step 4: train a network, watch its curves, evaluate it, and open the report.
import { createChart } from "./chart.js";
import { ask, at, attempt, bytes, createButton, createFault, getFileName, h, name, redraw, setChoices, table, when } from "./dom.js";
import { findUnsavedExpression } from "./filter.js";
import { createJobCard } from "./jobs.js";
import { chooseManifest, describeManifest, findExpression, findManifests } from "./manifests.js";
import { complain, emit, isOpen, listJobs, on, readAddress, refresh, state, submitJobs } from "./state.js";

const CURVES_MS = 1500; // between two updates of the curves of a running training
const TITLES = { train: "Train", test: "Predict saliency maps", eval: "Compute the metrics", report: "Write the report" };
const STAGES = { cpu: "cpu: minutes on a CPU", debug: "debug: a trial" };
const NETWORKS = { // in the order of the list
  dbsnet: "clips with flow; a good start",
  ianet: "one frame with flow",
  smcf: "five frames with flow",
  dpa: "frames with flow, and reference frames",
  objects: "whole moving objects",
  motion: "small, segments only what moves",
  dpa_pretrain: "pretraining of dpa on still images",
  a2s: "A2S-v2 stage 1, needs no masks",
  cornet: "A2S-v2 stage 2, for RGB",
  midnet: "A2S-v2 stage 2, with flow or depth",
};
const MINOR_METRIC = / (rec|dec)$/; // recall and decay are left to the report

let shownDataset = null;
let chosenRun = null; // the name of the run that the user picked or started
let curves = { run: null, version: null, stages: [] };
let curvesTimer = 0;
let isSubmitting = false;

export const listOwnRuns = ({ dataset }) => state.runs.filter((run) => dataset?.manifests.map(getFileName).includes(run.manifest));

// The name of the run that a job works on, if it is one of the jobs in TITLES.
const getRunName = ({ kind, arguments: values }) => {
  const path = kind in TITLES && (values.run ?? values.resume ?? values.checkpoint ?? values.folders?.[0] ?? values.places?.[0]);
  return path ? path.replace(/^runs\/|\/maps$/g, "") : null;
};

// The latest job of each kind for a run, without those from before its latest training.
const findRunJobs = (run) => {
  const jobs = listJobs().filter((job) => getRunName(job) === run);
  const latest = Object.keys(TITLES).map((kind) => jobs.find((job) => job.kind === kind));
  return latest.filter((job) => job && job.id >= (latest[0]?.id ?? 0));
};

const loadCurves = async (run) => {
  const stages = await ask(`/api/curves/${run.split("/").map(encodeURIComponent).join("/")}`).then((answer) => answer.stages, () => []);
  if (run !== curves.run) return;
  curves.stages = stages;
  if (stages.length && !state.runs.some((each) => each.name === run)) await refresh().catch(complain);
  if (at("curves")) redraw(at("curves"), ...createCharts());
};

const createCharts = () => {
  const loss = [];
  const validation = [];
  let steps = 0;
  for (const stage of curves.stages) {
    loss.push(...stage.loss.map((value, i) => [steps + Math.min(stage.steps, (i + 1) * stage.every), value]));
    validation.push(...(stage.proxies?.j_mean ?? []).map((value, i) => [steps + stage.proxies.step[i], value]));
    steps += stage.steps;
  }
  const training = findRunJobs(curves.run).find((job) => job.kind === "train" && isOpen(job));
  const progress = training?.progress?.unit === "step" ? training.progress : { total: 0, done: 0 };
  const total = Math.max(1, steps + progress.total - progress.done);
  return [
    createChart("Training loss", loss, total, "m0", training ? "after the first step" : "no steps"),
    createChart("Validation J", validation, total, "m2", training ? "after each epoch" : "not validated"),
  ];
};

const formatScores = (run) => run.scores.map((row) =>
  h("div", { class: "scores" }, h("span", { class: "soft" }, name(row.dataset)),
    Object.entries(row.scores).filter(([metric]) => !MINOR_METRIC.test(metric)).map(([metric, value]) => h("span", { class: "score" }, `${metric} `, h("b", {}, value.toFixed(3)))),
    row.notes.map((note) => h("span", { class: "note" }, note)),
    row.fault && h("span", { class: "fault words" }, row.fault)));

const evaluateRun = (run) => {
  const path = `runs/${run.name}`;
  return submitJobs(
    ["test", { model: run.model, checkpoint: path, manifest: run.manifest }],
    ["eval", { folders: [`${path}/maps`], manifest: [run.manifest] }],
    ["report", { places: [path] }]);
};

const drawRun = (runName) => {
  const run = state.runs.find((each) => each.name === runName);
  const jobs = findRunJobs(runName);
  const version = jobs.map((job) => job.state).join();
  if (runName !== curves.run) curves = { run: runName, stages: [] };
  if (version !== curves.version) loadCurves(runName);
  curves.version = version;
  const isBusy = jobs.some(isOpen);
  const isStopped = jobs[0]?.kind === "train" && !isBusy && jobs[0].state !== "done";
  const fault = createFault();
  const [report] = run?.reports ?? [];
  const createAction = (label, task, isMain) => createButton(label, `${label}-${runName}`, () => attempt(fault, task), { class: isMain && "main" });
  redraw(at("run"),
    h("div", { class: "line run-head" }, h("h2", {}, name(runName)),
      h("span", { class: "buttons" },
        run && isStopped && createAction("Continue training", () => submitJobs(["train", jobs[0].arguments]), true),
        run?.checkpoints.length > 0 && run.manifest && !isBusy && createAction("Evaluate", () => evaluateRun(run), !report && !isStopped),
        report && !isBusy && h("a", { class: "button main", href: report, target: "_blank" }, "Open the report"))),
    run?.weights.length > 0 && !isBusy && h("p", { class: "note weights" }, `${bytes(run.bytes)} on the server. Weights:`,
      run.weights.map((url) => [" ", h("a", { href: url, download: true }, getFileName(url))])),
    fault, ...(run ? formatScores(run) : []),
    ...jobs.filter((job) => job.state !== "done").slice(0, 1).map((job) => createJobCard(job, TITLES[job.kind])),
    h("div", { class: "charts", id: "curves" }, createCharts()));
};

const drawRuns = () => {
  const choose = (run) => {
    chosenRun = run.name;
    emit("change");
  };
  const columns = [
    ["run", (run) => createButton(name(run.name), `run-${run.name}`, () => choose(run), { class: "link" })],
    ["network", (run) => run.model],
    ["stages", (run) => run.stages.join(", ") || "-"],
    ["started", (run) => when(run.started)],
    ["size", (run) => bytes(run.bytes)],
    ["metrics", (run) => (run.scores.length ? formatScores(run) : "-")],
    ["report", (run) => run.reports.map((url) => h("div", {}, h("a", { href: url, target: "_blank" }, getFileName(url))))],
  ];
  redraw(at("runs"), ...(state.runs.length ? [h("h2", {}, "All runs"), table("Runs", columns, state.runs)] : []));
};

const drawForm = ({ dataset }) => {
  const { networks, has_gpu: hasGpu } = state.machine;
  const { list, manifest, isPending } = dataset ? findManifests(dataset) : {};
  const manifests = list?.map((each) => each.name) ?? [...new Set(state.datasets.flatMap((each) => each.manifests))].map(getFileName);
  setChoices(at("manifest"), manifests.map((each) => [each, each]), manifest?.name);
  const where = dataset && findExpression(manifest, dataset.name);
  at("train-data").textContent = isPending ? "Waiting for the manifest…" : manifest ? `${describeManifest(manifest)}.${where ? ` Selected by: ${where}` : ""}` : "";
  const unsaved = dataset && !isPending && findUnsavedExpression(dataset.name, manifest);
  const stages = networks[at("network").value];
  setChoices(at("stage"), [["", "default for this machine"], ...stages.map((stage) => [stage, STAGES[stage] ?? stage])]);
  at("epochs").disabled = !at("stage").value; // of which stage would they be?
  at("epochs").placeholder = at("epochs").disabled ? "choose a recipe first" : "as in the recipe";
  at("epochs").title = at("epochs").disabled ? "The default may have several stages. Choose one as the recipe to set its epochs." : "";
  at("train").querySelector("button").disabled = !manifests.length || isPending;
  const isSlow = !hasGpu && !(at("stage").value ? /^(cpu|debug)/.test(at("stage").value) : stages.includes("cpu"));
  at("train-note").textContent = [
    !manifests.length && !isPending && "There is no manifest yet. Prepare a dataset first.",
    unsaved && `The selection ${unsaved} is not in this manifest. Save it in the step Dataset.`,
    dataset && !dataset.masks && "This dataset has no masks, which most networks need.",
    isSlow && "This server has no GPU, so this recipe may take days.",
  ].filter(Boolean).join(" ");
};

export const drawTrain = (project) => {
  if (project.name !== shownDataset) chosenRun = null;
  drawForm(project);
  shownDataset = project.name;
  const manifests = project.dataset?.manifests.map(getFileName) ?? [];
  const training = listJobs().find((job) => job.kind === "train" && isOpen(job) && manifests.includes(String(job.arguments.manifest)));
  chosenRun ??= (training && getRunName(training)) ?? listOwnRuns(project)[0]?.name;
  if (chosenRun) drawRun(chosenRun);
  else redraw(at("run"));
  drawRuns();
};

const startTraining = async () => {
  const [model, manifest, stage] = ["network", "manifest", "stage"].map((id) => at(id).value);
  const taken = new Set([...state.runs.map((run) => run.name), ...listJobs().map(getRunName)]);
  const stem = `${model}-${manifest.replace(/\.json$/, "")}`;
  let run = stem;
  for (let number = 2; taken.has(run); number++) run = `${stem}-${number}`;
  // Recipes name public datasets. Only the stage for a CPU takes any, and a setting would replace it.
  const isListed = (dataset) => dataset.name === shownDataset || dataset.manifests.map(getFileName).includes(manifest);
  const isOwnData = state.datasets.some((dataset) => !dataset.is_official && isListed(dataset));
  const isCpuDefault = !stage && !state.machine.has_gpu && state.machine.networks[model].includes("cpu");
  const set = [isOwnData && !isCpuDefault && "data.datasets=[]", stage && at("epochs").value && `epochs=${at("epochs").value}`].filter(Boolean);
  await submitJobs(["train", { model, manifest, run: `runs/${run}`, ...(stage && { stage: [stage] }), ...(set.length && { set }) }]);
  chosenRun = run;
  emit("change");
};

export const startTrain = () => {
  const form = at("train");
  const { networks } = state.machine;
  const names = new Set([...Object.keys(NETWORKS).filter((network) => network in networks), ...Object.keys(networks)]);
  const describeNetwork = (network) => (network in NETWORKS ? `${network}: ${NETWORKS[network]}` : network);
  setChoices(at("network"), [...names].map((network) => [network, describeNetwork(network)]), state.machine.network);
  at("manifest").addEventListener("change", ({ target }) => readAddress().name && chooseManifest(target.value));
  form.addEventListener("change", () => emit("change"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (isSubmitting) return; // a double click
    isSubmitting = true;
    attempt(form.querySelector(".fault"), startTraining).then(() => (isSubmitting = false));
  });
  on("progress", (job) => {
    if (job.kind !== "train" || getRunName(job) !== curves.run || readAddress().step !== "train") return;
    curvesTimer ||= setTimeout(() => loadCurves(curves.run).finally(() => (curvesTimer = 0)), CURVES_MS);
  });
};
