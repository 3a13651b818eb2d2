// Jobs: their cards with progress and errors, the view of all jobs, and logs.
import { openCommandForm } from "./command_form.js";
import { startCopies } from "./copies.js";
import { ask, at, count, createButton, createFault, duration, h, name, redraw, table, when } from "./dom.js";
import { cancelJob, complain, isOpen, listJobs, loadJobs, on, state, submitJobs } from "./state.js";

const MAX_CARDS = 8; // further open jobs are folded away
const MAX_LOG_LINES = 5000;
const SENT_COPIES = "/+inputs/"; // only their sender's shell can repeat a job that reads them
const shownCommands = new Set(); // the numbers of the jobs whose command is unfolded
let isUnfolded = false;
let loggedJob = null;

const createBadge = (job) => h("span", { class: `tag ${job.state}` }, job.state);
const createCommand = (job) => h("code", { class: "command" }, job.command.split(" ").map((word, i) => [i > 0 && " ", h("span", {}, word)]));
const createTitle = (job, title = job.title) => {
  const ontoggle = ({ target }) => (target.open ? shownCommands.add(job.id) : shownCommands.delete(job.id));
  return h("details", { class: "title", open: shownCommands.has(job.id), ontoggle },
    h("summary", { title: "Show the command", "data-key": `title-${job.id}` }, h("span", { class: "soft" }, `#${job.id} `), h("b", {}, title)), createCommand(job));
};
const createLogButton = (job) => createButton("Log", `log-${job.id}`, () => showLog(job), { "aria-label": `log of job ${job.id}` });

export const createCancelButton = (job) => {
  const onCancel = () => confirm(`Cancel job ${job.id} (${job.title})? It may be someone else's.`) && cancelJob(job).catch(complain);
  return createButton("Cancel", `cancel-${job.id}`, onCancel, { "aria-label": `cancel job ${job.id}` });
};

// A job that has stopped because frames and labels may have parted runs again with --confirm.
const createConfirmButton = (job) => {
  if (!job.unconfirmed.length || JSON.stringify(job.arguments).includes(SENT_COPIES)) return false;
  const onConfirm = () => submitJobs([job.kind, { ...job.arguments, confirm: job.unconfirmed }]).catch(complain);
  return createButton("Confirm", `confirm-${job.id}`, onConfirm, { "aria-label": `confirm the videos of job ${job.id}` });
};

export const describeProgress = (job) => {
  const now = job.progress;
  if (job.state !== "running") {
    const describeJob = (id) => `job ${id}${state.jobs.has(id) ? ` (${state.jobs.get(id).title})` : ""}`;
    return `waiting for ${job.waits_for.map(describeJob).join(" and ") || "a free slot"}`;
  }
  if (!now) return job.message ?? "starting";
  const rate = now.rate > 0 ? (now.rate >= 1 ? `${now.rate.toFixed(1)} ${now.unit}/s` : `${(1 / now.rate).toFixed(1)} s/${now.unit}`) : "";
  const left = now.eta != null && now.done < now.total ? `${duration(now.eta)} left` : "";
  return [`${now.label}: ${count(now.done)} of ${count(now.total)} ${now.unit}s`, rate, left, now.note].filter(Boolean).join(", ");
};

export const createWarnings = (...jobs) => [...new Set(jobs.flatMap((job) => job.page_warnings))].map((warning) => h("p", { class: "warning words" }, `warning: ${warning}`));

// A job with its command, and its progress or last words. `title` says what it is for.
export const createJobCard = (job, title = job.title) => {
  const now = job.progress;
  return h("article", { class: "card job", "data-job": job.id },
    h("div", { class: "line" },
      h("div", { class: "what" }, createTitle(job, title), createBadge(job), job.sender && h("span", { class: "soft" }, "from ", name(job.sender))),
      h("span", { class: "buttons" }, createConfirmButton(job), createLogButton(job), isOpen(job) && createCancelButton(job))),
    // a bar without a value is animated: the job runs but has not reported progress yet
    job.state === "running" && h("progress", { max: now?.total || 1, value: now?.total ? now.done : null, "aria-label": `progress of job ${job.id}` }),
    job.state === "failed" ? createFault(job.page_message) : h("p", { class: "note status" }, isOpen(job) ? describeProgress(job) : job.page_message),
    createWarnings(job));
};

// Only update the cards of the job that moved, to keep a page with many jobs fast.
const showProgress = (job) => {
  if (job.state !== "running") return;
  for (const card of document.querySelectorAll(`[data-job="${job.id}"]:has(progress)`)) {
    card.querySelector(".status").textContent = describeProgress(job);
    if (job.progress?.total) Object.assign(card.querySelector("progress"), { max: job.progress.total, value: job.progress.done });
  }
};

// Running jobs, then those that need only a slot, then each behind the jobs that it waits for.
const sortByTurn = (jobs) => {
  const turns = new Map();
  for (const job of jobs.sort((a, b) => a.id - b.id)) {
    turns.set(job.id, job.state === "running" ? 0 : Math.max(1, ...job.waits_for.map((id) => (turns.get(id) || 1) + 1)));
  }
  return jobs.sort((a, b) => turns.get(a.id) - turns.get(b.id));
};

export const drawJobs = () => {
  const jobs = listJobs();
  const cards = sortByTurn(jobs.filter(isOpen)).map((job) => createJobCard(job));
  const folded = cards.splice(MAX_CARDS);
  redraw(at("open"), ...cards, !cards.length && h("p", { class: "soft" }, "No open jobs."),
    folded.length && h("details", { open: isUnfolded, ontoggle: (event) => (isUnfolded = event.target.open) },
      h("summary", {}, `${folded.length} more open jobs`), folded));
  const columns = [
    ["job", createTitle],
    ["sender", (job) => name(job.sender ?? "-")],
    ["state", createBadge],
    ["ended", (job) => when(job.ended)],
    ["took", (job) => (job.started ? duration(job.ended - job.started) : "-")],
    ["message", (job) => [h("span", { class: job.state === "failed" ? "words fault" : "words" }, job.page_message ?? "-"), ...createWarnings(job)]],
    ["", (job) => [job.kind === "predict" && job.state === "done" && createButton("Result", `result-${job.id}`, () => (location.hash = `#job-${job.id}`)), createConfirmButton(job), createLogButton(job),
      !JSON.stringify(job.arguments).includes(SENT_COPIES) && createButton("Again", `again-${job.id}`, () => openCommandForm(job.kind, job.arguments), { "aria-label": `fill in the form like job ${job.id}` })]],
  ];
  const ended = jobs.filter((job) => !isOpen(job));
  redraw(at("past"), ended.length && table("Ended jobs", columns, ended),
    state.olderJobs && h("div", { class: "tools" }, createButton("Older jobs", "older", () => loadJobs(state.olderJobs).catch(complain))));
};

const loadLog = async ({ id }) => {
  if (id !== loggedJob || !at("log").open) return;
  const lines = (await ask(`/api/jobs/${id}/log`)).split("\n").slice(-MAX_LOG_LINES);
  if (id !== loggedJob) return;
  const text = at("log-text");
  const isAtEnd = text.scrollTop + text.clientHeight >= text.scrollHeight - 20;
  text.textContent = lines.join("\n") || "No output yet.";
  if (isAtEnd) text.scrollTop = text.scrollHeight;
};

const showLog = (job) => {
  loggedJob = job.id;
  at("log-text").textContent = "";
  at("log-title").textContent = job.command;
  at("log").showModal();
  loadLog(job).catch(complain);
};

export const startJobs = () => {
  on("progress", showProgress);
  on("job", (job) => loadLog(job).catch(complain));
  startCopies();
};
