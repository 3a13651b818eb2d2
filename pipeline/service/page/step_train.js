// Step 4: train a network, watch its curves, evaluate it, and open the report.
import { createChart } from "./chart.js";
import { ask, at, attempt, bytes, createButton, createFault, getFileName, h, name, redraw, setChoices, table, when } from "./dom.js";
import { findUnsavedExpression } from "./filter.js";
import { createJobCard, createWarnings } from "./jobs.js";
import { chooseManifest, describeManifest, findExpression, findManifests } from "./manifests.js";
import { complain, emit, isOpen, on, readAddress, refresh, state, submitJobs } from "./state.js";

const CURVES_MS = 1500; // between two updates of the curves of a running training
const TITLES = { run: "Compare networks", train: "Train", test: "Predict saliency maps", eval: "Compute the metrics", report: "Write the report" };
const STAGES = { "": "suits this machine", cpu: "minutes on a CPU", debug: "a trial" };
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
let obstacles = { manifest: null, datasets: null, byNetwork: {} }; // why recipes cannot train on the chosen manifest
let isSubmitting = false;

export const listOwnRuns = ({ dataset }) => state.runs.filter((run) => dataset?.manifests.map(getFileName).includes(run.manifest));

const isTrainingJob = (job) => ["train", "run"].includes(job.kind);
const findRun = (runName) => state.runs.find((run) => run.name === runName);
const listRunJobs = (run) => run?.jobs.map((job) => state.jobs.get(job.id) ?? job) ?? []; // with their latest progress
const createStateTag = (run) => run.state !== "finished" && h("span", { class: `tag ${run.state}` }, run.state);

const loadCurves = async (run) => {
  const stages = await ask(`/api/curves/${run.split("/").map(encodeURIComponent).join("/")}`).then((answer) => answer.stages, () => []);
  if (run !== curves.run) return;
  curves.stages = stages;
  if (stages.length && !findRun(run)?.checkpoints.length) await refresh().catch(complain);
  if (at("curves")) redraw(at("curves"), ...createCharts());
};

const describeValidation = (run) => {
  if (run?.is_validated == null) return "";
  return !run.is_validated ? "this run has no validation" : run.state === "training" ? "after the first epoch" : "not validated yet";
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
  const run = findRun(curves.run);
  const isTraining = run?.state === "training";
  const latest = run?.state !== "finished" && listRunJobs(run).find(isTrainingJob)?.progress;
  const progress = latest?.unit === "step" ? latest : { total: 0, done: 0 };
  const total = Math.max(1, steps + progress.total - progress.done);
  return [
    createChart("Training loss", loss, total, "m0", isTraining ? "after the first step" : "no steps"),
    createChart("Validation J", validation, total, "m2", describeValidation(run)),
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

const drawRun = (run) => {
  const jobs = listRunJobs(run);
  const version = [run.state, ...jobs.map((job) => job.state)].join();
  if (run.name !== curves.run) curves = { run: run.name, stages: [] };
  if (version !== curves.version) loadCurves(run.name);
  curves.version = version;
  const isBusy = run.jobs.some(isOpen);
  const fault = createFault();
  const report = !run.is_report_outdated && run.reports[0];
  const createAction = (label, task, isMain) =>
    createButton(label, `${label}-${run.name}`, () => attempt(fault, () => task().then(refresh)), { class: isMain && "main" });
  // Jobs that wait behind another one of the run, or were cancelled with it, add nothing.
  const isShown = (job, i) => job.state !== "done" && (job.started || i === 0 || jobs[i - 1].state === "done" || isTrainingJob(jobs[i - 1]));
  redraw(at("run"),
    h("div", { class: "line run-head" }, h("h2", {}, name(run.name), " ", createStateTag(run)),
      !isBusy && h("span", { class: "buttons" },
        run.continue_arguments && createAction("Continue training", () => submitJobs(["train", run.continue_arguments]), true),
        run.checkpoints.length > 0 && run.manifest && createAction("Evaluate", () => evaluateRun(run), !report && run.state === "finished"),
        report && h("a", { class: run.state === "finished" ? "button main" : "button", href: report, target: "_blank" }, "Open the report"))),
    run.weights.length > 0 && !isBusy && h("p", { class: "note weights" }, `${bytes(run.bytes)} on the server. Evaluate and Predict use the weights`,
      run.weights.map((url) => [" ", h("a", { href: url, download: true }, getFileName(url))])),
    run.obstacle && h("p", { class: "warning" }, `This run cannot continue: ${run.obstacle}.`),
    fault, ...formatScores(run),
    ...createWarnings(...jobs.filter((job) => job.state === "done")),
    ...jobs.filter(isShown).map((job) => createJobCard(job, TITLES[job.kind])),
    h("div", { class: "charts", id: "curves" }, createCharts()));
};

const drawRuns = () => {
  const choose = (run) => {
    chosenRun = run.name;
    emit("change");
  };
  const columns = [
    ["run", (run) => [createButton(name(run.name), `run-${run.name}`, () => choose(run), { class: "link" }), " ", createStateTag(run)]],
    ["network", (run) => run.model],
    ["stages", (run) => run.stages.join(", ") || "-"],
    ["started", (run) => when(run.started)],
    ["size", (run) => bytes(run.bytes)],
    ["metrics", (run) => (run.scores.length ? formatScores(run) : "-")],
    ["report", (run) => run.reports.map((url) => h("div", {}, h("a", { href: url, target: "_blank" }, getFileName(url)), run.outdated_reports.includes(url) && " (outdated)"))],
  ];
  redraw(at("runs"), ...(state.runs.length ? [h("h2", {}, "All runs"), table("Runs", columns, state.runs)] : []));
};

// Return network -> stage -> why it cannot train on the chosen manifest. It is asked for after each refresh.
const findObstacles = () => {
  const manifest = at("manifest").value;
  if (obstacles.manifest === manifest && obstacles.datasets === state.datasets) return obstacles;
  const asked = { ...(obstacles.manifest === manifest ? obstacles : { byNetwork: {} }), manifest, datasets: state.datasets };
  obstacles = asked;
  if (manifest) {
    ask(`/api/obstacles/${encodeURIComponent(manifest)}`)
      .then((answer) => Object.assign(asked, { byNetwork: answer.obstacles, fault: null }), (fault) => (asked.fault = fault.message))
      .then(() => emit("change"));
  }
  return obstacles;
};

// Offer networks and recipes; return why the chosen one cannot train, if so.
const offerRecipes = (byNetwork) => {
  const { networks } = state.machine;
  const label = (key, description, isHindered) => (isHindered ? `${key}: not on this data` : description ? `${key}: ${description}` : key);
  const names = new Set([...Object.keys(NETWORKS).filter((network) => network in networks), ...Object.keys(networks)]);
  const describeNetwork = (network) => label(network, NETWORKS[network], ["", ...networks[network]].every((stage) => byNetwork[network]?.[stage]));
  setChoices(at("network"), [...names].map((network) => [network, describeNetwork(network)]), at("network").value || state.machine.network);
  const byStage = byNetwork[at("network").value] ?? {};
  setChoices(at("stage"), ["", ...networks[at("network").value]].map((stage) => [stage, label(stage || "default", STAGES[stage], byStage[stage])]));
  return byStage[at("stage").value];
};

const drawForm = ({ dataset }) => {
  const { networks, has_gpu: hasGpu } = state.machine;
  const { list, manifest, isPending } = dataset ? findManifests(dataset) : {};
  const manifests = list?.map((each) => each.name) ?? [...new Set(state.datasets.flatMap((each) => each.manifests))].map(getFileName);
  setChoices(at("manifest"), manifests.map((each) => [each, each]), manifest?.name);
  const where = dataset && findExpression(manifest, dataset.name);
  at("train-data").textContent = isPending ? "Waiting for the manifest…" : manifest ? `${describeManifest(manifest)}.${where ? ` Selected by: ${where}` : ""}` : "";
  const unsaved = dataset && !isPending && findUnsavedExpression(dataset.name, manifest);
  const { byNetwork, fault } = findObstacles();
  const obstacle = offerRecipes(byNetwork);
  const stages = networks[at("network").value];
  at("train").querySelector("button").disabled = !manifests.length || isPending || Boolean(obstacle);
  const isSlow = !hasGpu && !(at("stage").value ? /^(cpu|debug)/.test(at("stage").value) : stages.includes("cpu"));
  at("train-note").textContent = [
    !manifests.length && !isPending && "There is no manifest yet. Prepare a dataset first.",
    unsaved && `The selection ${unsaved} is not in this manifest. Save it in the step Dataset.`,
    fault,
    obstacle && `This recipe of ${at("network").value} cannot train on this data. ${obstacle}`,
    isSlow && !obstacle && "This server has no GPU, so this recipe may take days.",
  ].filter(Boolean).join(" ");
};

export const drawTrain = (project) => {
  if (project.name !== shownDataset) chosenRun = null;
  drawForm(project);
  shownDataset = project.name;
  const runs = project.name ? listOwnRuns(project) : state.runs;
  chosenRun ??= (runs.find((run) => run.state === "training") ?? runs[0])?.name;
  if (findRun(chosenRun)) drawRun(findRun(chosenRun));
  else redraw(at("run"));
  drawRuns();
};

const startTraining = async () => {
  const [model, manifest, stage] = ["network", "manifest", "stage"].map((id) => at(id).value);
  const taken = new Set(state.runs.map((run) => run.name));
  const stem = `${model}-${manifest.replace(/\.json$/, "")}`;
  const set = at("epochs").value && [`epochs=${at("epochs").value}`];
  for (let number = 1; ; number++) {
    const run = number === 1 ? stem : `${stem}-${number}`;
    if (taken.has(run)) continue;
    try {
      await submitJobs(["train", { model, manifest, run: `runs/${run}`, ...(stage && { stage: [stage] }), ...(set && { set }) }]);
      chosenRun = run;
      break;
    } catch (fault) {
      if (fault.status !== 409) throw fault; // else someone has just taken this name
    }
  }
  await refresh();
};

export const startTrain = () => {
  const form = at("train");
  at("manifest").addEventListener("change", ({ target }) => readAddress().name && chooseManifest(target.value));
  form.addEventListener("change", () => emit("change"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (isSubmitting) return; // a double click
    isSubmitting = true;
    attempt(form.querySelector(".fault"), startTraining).then(() => (isSubmitting = false));
  });
  on("progress", (job) => {
    if (!isTrainingJob(job) || findRun(curves.run)?.jobs[0]?.id !== job.id || readAddress().step !== "train") return;
    curvesTimer ||= setTimeout(() => loadCurves(curves.run).finally(() => (curvesTimer = 0)), CURVES_MS);
  });
};
