// Drop a video, watch its job, play the result, share its link, download or delete it.
// The address #job-N shows the result of that job and nothing else.
import { ask, at, attempt, createCopyButton, h, locate, SERVER, setChoices, when } from "./dom.js";
import { createCancelButton, createWarnings, describeProgress } from "./jobs.js";
import { complain, noteJob, on, readAddress, state, submitJobs } from "./state.js";
import { sendFile } from "./upload.js";

const PAGE_SIZE = 6; // results that are loaded at once
const WEIGHTS_KEY = "vsodpipe-weights";
const MOTION = "/motion"; // the network that needs no download; no run can have this name
const WRITE = "overlay,tint,cutout,webm";
// What a browser can play; the tinted video first, as it has the full size, also on a phone.
const PLAYED = { tint: "Tinted", webm: "Cut-out", overlay: "Side by side", matte: "Mask" };
const DOWNLOADS = ["tint", "webm", "prores", "overlay", "matte", "maps", "cutout", "boxes"];
const cards = new Map(); // number of a job -> its card in the list
let olderResults = null; // where the next page of results starts
let linkedCard = null; // the card of the job in the address, with its number as `id`

const linkedId = () => readAddress().job;
const titleOf = (job) => job.arguments.names.map((name) => name.split(/[/\\]/).pop()).join(", ");

const chooseWeights = () => {
  const { value } = at("predict-run");
  return value ? [value === MOTION ? "motion" : `runs/${value}`] : undefined;
};

// The result says which network was the default.
const describeWeights = (job) => {
  const [used] = Object.keys(job.summary?.videos?.[0]?.maps ?? {});
  return job.arguments.checkpoint?.map((path) => path.replace(/^runs\//, "")).join(", ") ?? `the default network${used ? `, ${used}` : ""}`;
};

const createCard = (title) => {
  const parts = {
    origin: h("p", { class: "note origin" }),
    warnings: h("div", {}),
    words: h("span", { class: "soft status", role: "status" }),
    bar: h("progress", { max: 1, value: 0, "aria-label": `progress of ${title}` }),
    fault: h("p", { class: "fault", role: "alert" }),
    videos: h("div", { class: "videos" }),
    actions: h("span", { class: "buttons" }),
  };
  const head = h("div", { class: "line" }, h("h3", {}, h("bdi", {}, title)), parts.actions);
  const whole = h("article", { class: "card result" }, head, parts.origin, parts.bar, parts.words, parts.fault, parts.warnings, parts.videos);
  return { ...parts, whole, state: null };
};

const createShareButton = (job) => createCopyButton("Copy link", `${SERVER}/#job-${job.id}`);

const createRepeatButton = (job, card) => {
  const onclick = () => attempt(card.fault, async () => {
    const { id } = await submitJobs(["predict", { ...job.arguments, checkpoint: chooseWeights(), out: undefined }]);
    cards.get(id)?.whole.scrollIntoView({ block: "nearest" });
  });
  return h("button", { type: "button", title: "Predict this video again, with the weights that are chosen above", onclick }, "Repeat");
};

const createDeleteButton = (job, card) => {
  const onclick = async () => {
    if (!confirm(`Delete the result of ${titleOf(job)} for everyone? Its link will stop working.`)) return;
    await attempt(card.fault, async () => {
      await ask(`/api/jobs/${job.id}`, { method: "DELETE" });
      removePrediction(job.id);
    });
  };
  return h("button", { type: "button", onclick }, "Delete");
};

// The files of some forms, in their order. Those of several networks also get their file names.
const pickFiles = (files, forms, labelOf) => forms.flatMap((form) => {
  const same = files.filter((file) => file.form === form);
  return same.map((file) => ({ ...file, label: same.length > 1 ? `${labelOf(file)}: ${file.name}` : labelOf(file) }));
});

const createPlayer = (video, sources, autoplay) => {
  const player = h("video", { controls: true, loop: true, autoplay, playsinline: true, preload: "metadata", "aria-label": `result of ${video}` });
  player.muted = true; // the attribute is not enough for autoplay
  const buttons = sources.map((source) => h("button", { type: "button", onclick: () => select(source) }, source.label));
  const select = (chosen) => {
    const time = player.currentTime;
    player.src = locate(chosen.url);
    player.currentTime = time;
    player.classList.toggle("transparent", chosen.form === "webm");
    sources.forEach((source, i) => buttons[i].setAttribute("aria-pressed", source === chosen));
  };
  select(sources[0]);
  return [player, sources.length > 1 && h("div", { class: "views", role: "group", "aria-label": "video to play" }, buttons)];
};

const showFiles = async (job, card) => {
  const videos = (await ask(`/api/jobs/${job.id}/results`)).videos.filter(({ files }) => files.length);
  const isLatest = card === linkedCard || job.id === Math.max(...cards.keys()); // each playing video holds a connection
  card.videos.replaceChildren(...videos.map(({ video, files }) => {
    const sources = pickFiles(files, Object.keys(PLAYED), (file) => PLAYED[file.form]);
    const links = pickFiles(files, [...DOWNLOADS, ""], (file) => file.label).map(({ name, url, label }) =>
      h("a", { class: "take", href: url, download: name, "aria-label": label.includes(name) ? label : `${label}: ${name}` }, label));
    return h("div", {},
      videos.length > 1 && h("h4", {}, h("bdi", {}, video)),
      sources.length > 0 && createPlayer(video, sources, isLatest),
      h("div", { class: "downloads" }, links));
  }));
  if (!videos.length) card.words.textContent = "Its files are gone.";
};

const updateCard = (job, card) => {
  const isOpen = job.ended === null;
  if (isOpen && card.hasEnded) return; // a slow answer, which an event has overtaken
  card.hasEnded = !isOpen;
  card.bar.hidden = !isOpen;
  if (job.progress?.total) [card.bar.max, card.bar.value] = [job.progress.total, job.progress.done];
  else card.bar.removeAttribute("value");
  if (isOpen) card.words.textContent = describeProgress(job);
  if (job.state === card.state) return;
  card.state = job.state;
  if (!isOpen) card.words.textContent = job.state === "cancelled" ? "Cancelled." : "";
  card.fault.textContent = job.state === "failed" ? job.page_message : "";
  card.origin.textContent = `Job ${job.id}, ${when(job.created)}. Weights: ${describeWeights(job)}.`;
  card.warnings.replaceChildren(...createWarnings(job));
  card.actions.replaceChildren(...[
    (isOpen || job.state === "done") && createShareButton(job),
    !isOpen && card !== linkedCard && createRepeatButton(job, card),
    isOpen ? createCancelButton(job) : createDeleteButton(job, card),
  ].filter(Boolean));
  if (job.state === "done") showFiles(job, card).catch((fault) => (card.fault.textContent = fault.message));
};

// Show a prediction, or its progress.
const showPrediction = (job) => {
  if (job.kind !== "predict") return;
  if (!cards.has(job.id)) {
    const newer = cards.get(Math.min(...[...cards.keys()].filter((id) => id > job.id)));
    cards.set(job.id, createCard(titleOf(job)));
    if (newer) newer.whole.after(cards.get(job.id).whole);
    else at("results").prepend(cards.get(job.id).whole);
  }
  const card = cards.get(job.id);
  if (!card.job?.ended) card.job = job;
  if (readAddress().view === "predict") updateCard(card.job, card); // else the list is hidden, and loads nothing
};

const loadResults = async (before = null) => {
  const page = await ask(`/api/jobs?kind=predict&limit=${PAGE_SIZE}${before ? `&before=${before}` : ""}`);
  if (before || olderResults === null) olderResults = page.next ?? 0;
  at("older-results").hidden = !olderResults;
  page.jobs.forEach(showPrediction);
};

// Results before the loaded ones wait for the button.
const followJob = (job) => {
  if (job.id === linkedCard?.id) updateCard(job, linkedCard);
  if (olderResults !== null && job.id >= olderResults) showPrediction(job);
};

const removeCard = (id) => {
  cards.get(id)?.whole.remove();
  cards.delete(id);
};

const showNotice = (title, text) => {
  linkedCard = null;
  at("shared").replaceChildren(h("div", { class: "card", role: "alert" }, h("h2", {}, title), h("p", { class: "soft" }, text)));
};

const removePrediction = (id) => {
  removeCard(id);
  if (linkedCard?.id === id) showNotice("This result was deleted", "Its files are no longer on the server.");
};

const predict = async (file) => {
  const card = createCard(file.name);
  at("results").prepend(card.whole);
  try {
    const { job: id } = await sendFile(file, { predict: { write: WRITE, checkpoint: chooseWeights() } }, card.bar, card.words);
    removeCard(id); // if its first event was faster
    cards.set(id, card);
    noteJob(await ask(`/api/jobs/${id}`));
  } catch (fault) {
    card.bar.hidden = true;
    card.words.textContent = "";
    card.fault.textContent = fault.message;
  }
};

// One after another, so that the first result is there early.
export const predictVideos = async (files) => {
  if (files.length && linkedId() !== undefined) location.hash = "#predict";
  for (const file of files) await predict(file);
};

const showLinked = async (id) => {
  const job = /^\d+$/.test(id) ? await ask(`/api/jobs/${id}`).catch((fault) => fault) : { status: 404 };
  if (id !== linkedId()) return; // the address has changed meanwhile
  if (job.status === 404) return showNotice("No such result", "It was deleted, or the link is incomplete or from another server.");
  if (job instanceof Error) return showNotice("This result cannot be loaded", job.message);
  if (job.kind !== "predict") return showNotice("No such result", `Job ${job.id} is not a prediction: ${job.command}`);
  linkedCard = { ...createCard(titleOf(job)), id: job.id };
  at("shared").replaceChildren(linkedCard.whole);
  const latest = state.jobs.get(job.id); // an event may have overtaken the answer
  updateCard(latest?.ended ? latest : job, linkedCard);
};

// Only the players of the current view exist, so that hidden ones load nothing.
const followAddress = () => {
  const { view, job: id } = readAddress();
  linkedCard = null;
  at("shared").replaceChildren();
  for (const card of cards.values()) {
    card.videos.replaceChildren();
    card.state = null;
    if (view === "predict" && card.job) updateCard(card.job, card);
  }
  if (view === "result") showLinked(id);
};

const offerRuns = () => {
  const runs = state.runs.filter((run) => run.checkpoints.length).map((run) => [run.name, `${run.name} (${run.model}${run.state === "finished" ? "" : `, ${run.state}`})`]);
  setChoices(at("predict-run"), [["", "The default network"], [MOTION, "motion (weaker, needs no download)"], ...runs], localStorage.getItem(WEIGHTS_KEY) ?? "");
  at("predict-weights").textContent = at("predict-run").value.replace(MOTION, "motion") || "the default network";
};

export const startPredictions = () => {
  offerRuns();
  on("change", offerRuns);
  on("job", followJob);
  on("reload", () => loadResults().catch(complain));
  at("older-results").addEventListener("click", () => loadResults(olderResults).catch(complain));
  at("predict-run").addEventListener("change", ({ target }) => {
    localStorage.setItem(WEIGHTS_KEY, target.value);
    offerRuns();
  });
  on("deleted", removePrediction);
  at("predict-files").addEventListener("change", (event) => {
    predictVideos([...event.target.files]);
    event.target.value = "";
  });
  addEventListener("hashchange", followAddress);
  followAddress();
};
