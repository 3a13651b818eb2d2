// What the page knows of the server and of the address. Views draw from it whenever it changes.
import { ask, at } from "./dom.js";

const OPEN = ["queued", "waiting", "running"];
export const STEPS = ["videos", "prepare", "dataset", "train"];
const POLL_MS = 1000;
const REFRESH_DELAY_MS = 300;

export const state = {
  jobs: new Map(),
  olderJobs: null, // where the next page of jobs starts
  datasets: [],
  sources: [], // uploaded videos and masks, by dataset
  uploads: [], // those that have begun and not ended
  runs: [],
  kinds: {}, // the JSON Schema of each command
  machine: {}, // its networks, and whether it has a GPU
};

// "change": draw again; "job" and "progress": of the job in `detail`; "deleted": its number;
// "reload": changes may have been missed;
// "video": the name of the one in the viewer.
const bus = new EventTarget();
export const on = (kind, listener) => bus.addEventListener(kind, (event) => listener(event.detail));
export const emit = (kind, detail) => bus.dispatchEvent(new CustomEvent(kind, { detail }));
export const complain = (fault) => (at("state").textContent = fault.message);
export const isOpen = (job) => OPEN.includes(job.state);

// ---- the address: #STEP/DATASET, #predict, #jobs, or #job-N for the result of one prediction ----

export const readAddress = () => {
  const [first, dataset = ""] = location.hash.slice(1).split("/");
  if (first.startsWith("job-")) return { view: "result", job: first.slice(4) };
  if (first === "predict" || first === "jobs") return { view: first };
  let name = dataset;
  try {
    name = decodeURIComponent(dataset);
  } catch { /* a cut link; no dataset has this name */ }
  return { view: "pipeline", step: STEPS.includes(first) ? first : "videos", name };
};
export const linkStep = (step, name) => `#${step}${name ? `/${encodeURIComponent(name)}` : ""}`;

// All that is known of a dataset; `dataset` and `sources` are undefined while there are none.
export const findProject = (name) => ({
  name,
  dataset: state.datasets.find((dataset) => dataset.name === name),
  sources: state.sources.find((sources) => sources.name === name),
});

// ---- data ----

let latestRefresh = 0;
let latestAnswer = 0;
export const refresh = async () => {
  const request = ++latestRefresh;
  const answers = await Promise.all(["data", "sources", "uploads", "runs"].map((path) => ask(`/api/${path}`)));
  if (request < latestAnswer) return;
  latestAnswer = request;
  Object.assign(state, ...answers);
  emit("change");
};

// Many jobs may end at once, so wait a little and refresh only once.
let refreshTimer = 0;
export const refreshSoon = () => {
  clearTimeout(refreshTimer);
  refreshTimer = setTimeout(() => refresh().catch(complain), REFRESH_DELAY_MS);
};

// ---- jobs ----

export const listJobs = () => [...state.jobs.values()].sort((a, b) => b.id - a.id);

export const noteJob = (job) => {
  const before = state.jobs.get(job.id);
  if (before && !isOpen(before) && isOpen(job)) return; // a slow answer, which an event has overtaken
  const latest = { ...job, progress: job.progress ?? before?.progress };
  state.jobs.set(job.id, latest);
  emit("job", latest);
  if (before?.state === job.state && String(before.waits_for) === String(job.waits_for)) return emit("progress", latest);
  if (!job.arguments.dry_run) refreshSoon();
  emit("change");
};

// The server answers 412 if the job would overwrite something, until the user has agreed.
const submitJob = (json) => ask("/api/jobs", { method: "POST", json }).catch((fault) => {
  if (fault.status !== 412 || !confirm(`${fault.message}\n\nReplace it?`)) throw fault;
  return ask("/api/jobs", { method: "POST", json: { ...json, replace: true } });
});

// Submit jobs, [kind, arguments] each, that run one after the other, also when the page is closed.
export const submitJobs = async (...requests) => {
  let job;
  for (const [kind, values] of requests) {
    job = await submitJob({ kind, arguments: values, after: job?.id });
    if (!state.jobs.has(job.id)) noteJob(job);
  }
  return job;
};

export const cancelJob = (job) => ask(`/api/jobs/${job.id}/cancel`, { method: "POST" });

export const loadJobs = async (before = null) => {
  const page = await ask(`/api/jobs?limit=100${before ? `&before=${before}` : ""}`);
  state.olderJobs = page.next;
  if (page.next && !before) { // a training may be older than the latest hundred jobs
    const open = await Promise.all(OPEN.map((each) => ask(`/api/jobs?state=${each}&limit=500&before=${page.next}`)));
    page.jobs.push(...open.flatMap(({ jobs }) => jobs));
  }
  for (const job of page.jobs.reverse()) {
    const known = state.jobs.get(job.id);
    if (known) noteJob(job);
    else state.jobs.set(job.id, job);
    if (!known) emit("job", job);
  }
  emit("change");
};

// ---- changes ----

let cursor = "";
export const loadChanges = async () => {
  const changes = await ask(`/api/changes?after=${cursor}`);
  if (!changes.is_complete) {
    await Promise.all([loadJobs(), refresh()]);
    emit("reload");
  }
  changes.jobs.forEach(noteJob);
  for (const id of changes.deleted) {
    state.jobs.delete(id);
    emit("deleted", id);
  }
  if (changes.has_uploads || changes.deleted.length) await refresh();
  ({ cursor } = changes);
};

// Short requests, as a stream in each of six tabs would take all connections that a browser opens.
export const followChanges = async () => {
  for (let isLost = false; ;) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    if (document.hidden) continue;
    try {
      await loadChanges();
      if (isLost) at("state").textContent = "";
      isLost = false;
    } catch (fault) {
      complain([0, 502].includes(fault.status) ? new Error("connection lost, reconnecting") : fault);
      isLost = true;
    }
  }
};
