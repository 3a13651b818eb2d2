// Step 1: upload videos and masks, and see which belong together.
import { ask, at, bytes, count, counted, createButton, createFault, h, name, redraw, table } from "./dom.js";
import { createJobCard } from "./jobs.js";
import { REMOVAL_TITLE, findRemoval, removeExport, removeMasks, removeVideo } from "./removal.js";
import { complain, emit, findProject, isOpen, linkStep, readAddress, refresh, state } from "./state.js";
import { createArchive, listChosenFiles, sendFile } from "./upload.js";

const IMAGE = /\.(png|jpe?g|jfif|bmp|webp|p[pg]m|tiff?)$/i;
const LABELS = /\.(json|xml|txt|ya?ml|names|np[yz])$/i;
const ARCHIVE = /\.(zip|tar|t?gz|t?bz2|t?xz)$/i;
const HIDDEN = /(^|\/)(\.|__MACOSX\/)/;
let uploads = Promise.resolve(); // files are sent one after the other
const unsent = []; // the dataset of each file that waits or is being sent
const faults = new Map(); // by dataset: why files of the latest drop were not taken
const newNames = new Set(); // datasets that this page has named, and of which no file has arrived
let pairing = {}; // the `sources` for which it was asked, and the latest `answer`
let refusal = {}; // the `dataset` and `message` of the latest Remove, if it failed

export const countUnsent = (dataset) => unsent.filter((each) => each === dataset).length;
export const listUploadFaults = (dataset) => faults.get(dataset) ?? [];

const listSome = (names, most) => `${names.slice(0, most).join(", ")}${names.length > most ? ` and ${names.length - most} more` : ""}`;

const proposeName = () => {
  const names = [...state.datasets, ...state.sources].map((each) => each.name).concat(state.uploads.map((upload) => upload.sources));
  for (let number = 1; ; number++) {
    const candidate = number === 1 ? "clips" : `clips${number}`;
    if (!names.includes(candidate)) return candidate;
  }
};

// Datasets of image files grow by an import instead.
const acceptsVideos = ({ dataset, sources }) => Boolean(sources) || !dataset || dataset.form === "store";

const sendSource = async (file, dataset) => {
  const bar = at("sending").querySelector("progress");
  at("sending").hidden = false;
  try {
    const { left_out: leftOut } = await sendFile(file, { sources: dataset, is_new: newNames.has(dataset) }, bar, bar.nextSibling);
    newNames.delete(dataset);
    if (leftOut.length) faults.get(dataset).push(`${listSome(leftOut, 10)}: neither videos nor masks, so left out.`);
  } catch (fault) {
    if (fault.status === 409 && newNames.has(dataset)) { // back to the choice of a name
      faults.set("", [fault.message]);
      await refresh().catch(complain);
      at("new-name").value = "";
      location.hash = linkStep("videos");
    } else faults.get(dataset).push(fault.message);
  }
  await refresh().catch(complain); // first, so that Prepare knows of this file
  unsent.shift();
  if (!countUnsent(dataset)) newNames.delete(dataset);
  at("sending").hidden = !unsent.length;
  emit("change");
};

// Add files, {path, file} each, to the dataset in the address or to a new one.
export const addSources = (files) => {
  let dataset = readAddress().name;
  if (!dataset || !acceptsVideos(findProject(dataset))) {
    location.hash = linkStep("videos");
    at("new-name").value ||= proposeName();
    if (!at("new-name").reportValidity()) return;
    dataset = at("new-name").value;
    newNames.add(dataset);
    faults.delete("");
    at("new-name").value = "";
  }
  location.hash = linkStep("videos", dataset);
  const visible = files.filter(({ path }) => !HIDDEN.test(path));
  // Videos go one by one, which can be resumed, unless they need their folders or come with labels.
  const others = visible.filter(({ path }) => !IMAGE.test(path) && !ARCHIVE.test(path));
  const isTree = others.some(({ path }) => LABELS.test(path)) || new Set(others.map(({ path }) => path.replace(/[^/]*$/, ""))).size > 1;
  const isJoined = ({ path }) => IMAGE.test(path) || (isTree && !ARCHIVE.test(path));
  const queue = visible.filter((each) => !isJoined(each)).map(({ file }) => file);
  queue.sort((a, b) => ARCHIVE.test(a.name) - ARCHIVE.test(b.name)); // masks follow their videos
  if (visible.some(isJoined)) queue.push(createArchive(`${dataset}.tar`, visible.filter(isJoined)));
  if (!countUnsent(dataset)) faults.set(dataset, []);
  unsent.push(...queue.map(() => dataset));
  emit("change");
  for (const file of queue) uploads = uploads.then(() => sendSource(file, dataset));
};

// The server's pairing of videos and masks. It is asked for after each refresh, once all files are sent.
export const findPairing = (sources) => {
  if (pairing.sources !== sources && !countUnsent(sources.name)) {
    const asked = { sources, answer: pairing.sources?.name === sources.name ? pairing.answer : null };
    pairing = asked;
    ask(`/api/sources/${sources.name}/pairing`).catch(({ message }) => ({ problem: message })).then((answer) => {
      asked.answer = answer;
      emit("change");
    });
  }
  return { videos: [], unused: [], exports: [], overlap: [], warnings: [], ...(pairing.sources?.name === sources.name && pairing.answer) };
};

const removeUnused = async (dataset, { title, entries }) => {
  if (!confirm(`Delete the uploaded ${title}?`)) return;
  for (const entry of entries) await ask(`/api/sources/${dataset}/masks/${encodeURIComponent(entry)}`, { method: "DELETE" });
  await refresh();
};

const listSources = (sources, isRemoving) => {
  const dataset = sources.name;
  const createRemoveButton = (text, label, remove, more = {}) => {
    const onclick = async () => {
      refusal = await remove().then(() => ({}), ({ message }) => ({ dataset, message }));
      emit("change");
    };
    return createButton(text, `remove-${dataset}-${label}`, onclick, { class: "link", "aria-label": `remove ${label}`, disabled: isRemoving, ...more });
  };
  const { videos, unused, exports, overlap, problem, warnings } = findPairing(sources);
  const createKeepButton = (file, i) =>
    createRemoveButton(name(file), `other than ${file}`, () => removeExport(dataset, overlap[1 - i]), { class: null, "aria-label": `keep ${file}` });
  const rows = new Map(videos.map((video) => [video.name, video]));
  const describeMasks = ({ masks, origins, stem }) => {
    if (masks === undefined || overlap.length) return "…";
    if (masks === 0) return "none";
    const origin = origins.length ? listSome(origins, 2) : "the store";
    return [masks === null ? h("span", { class: "fault" }, "not paired") : count(masks), origin !== `${stem}/` && h("span", { class: "soft" }, " from ", name(origin))];
  };
  const columns = [
    ["video", (video) => name(video.name)],
    ["size", (video) => bytes(video.bytes)],
    ["frames", ({ frames }) => (frames === undefined ? "…" : frames === null ? h("span", { class: "fault" }, "unreadable") : count(frames))],
    ["masks", describeMasks],
    ["remove", (video) => [createRemoveButton("Video", video.name, () => removeVideo(dataset, video.name)),
      ![0, undefined].includes(video.masks) && createRemoveButton("Masks", `the masks of ${video.name}`, () => removeMasks(dataset, video.name))]],
  ];
  return [
    sources.videos.length && table("Uploaded videos", columns, sources.videos.map((video) => ({ ...video, ...rows.get(video.name) }))),
    overlap.length && h("div", { id: "overlap" },
      h("p", { class: "warning" }, "Two exports label the same frames. Which one counts? The other is removed."),
      h("span", { class: "buttons" }, overlap.map(createKeepButton))),
    exports.length && !overlap.length && table("Exports", [
      ["export", name],
      ["remove", (file) => createRemoveButton("Export", file, () => removeExport(dataset, file))],
    ], exports),
    ...[!overlap.length && problem, ...videos.map((video) => video.problem)].filter(Boolean).map(createFault),
    ...warnings.map((warning) => h("p", { class: "warning" }, warning)),
    unused.length && h("p", { class: "warning" }, "No video gets these masks. Drop their videos, or drop them again in folders with the names of their videos."),
    unused.length && table("Masks without a video", [
      ["masks", ({ title }) => name(title)],
      ["remove", (group) => createRemoveButton("Masks", group.title, () => removeUnused(dataset, group))],
    ], unused),
  ];
};

export const drawVideos = (project) => {
  const { dataset, sources } = project;
  at("naming").hidden = Boolean(project.name);
  if (!project.name && document.activeElement !== at("new-name")) at("new-name").value ||= proposeName();
  const remark = !dataset ? "No videos yet."
    : acceptsVideos(project) ? `Its store has ${counted(dataset.videos, "video")}. Those that you drop are added to it.`
      : "This dataset is on the server as image files. Videos that you drop make a new dataset.";
  const canGoOn = (sources?.videos.length || dataset) && !countUnsent(project.name) && !(sources && findPairing(sources).overlap.length);
  const removal = dataset && findRemoval(project.name);
  const isRemoving = Boolean(removal) && isOpen(removal);
  redraw(at("source-faults"), ...listUploadFaults(project.name).map(createFault), refusal.dataset === project.name && createFault(refusal.message));
  redraw(at("sources"),
    removal && createJobCard(removal, REMOVAL_TITLE),
    ...(sources ? listSources(sources, isRemoving) : [h("p", { class: "soft" }, remark)]),
    canGoOn && h("a", { class: "button main", href: linkStep("prepare", project.name), "data-key": "next" }, "Next: prepare"));
};

export const startVideos = () => {
  addEventListener("beforeunload", (event) => unsent.length && event.preventDefault());
  for (const input of [at("source-files"), at("source-folder")]) {
    input.addEventListener("change", () => {
      if (input.files.length) addSources(listChosenFiles(input.files));
      input.value = "";
    });
  }
};
