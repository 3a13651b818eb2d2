// Step 1: upload videos and masks, and see which belong together.
import { ask, at, bytes, count, counted, createButton, createFault, h, name, redraw, table } from "./dom.js";
import { complain, emit, findProject, linkStep, readAddress, refresh, state } from "./state.js";
import { createArchive, listChosenFiles, sendFile } from "./upload.js";

const IMAGE = /\.(png|jpe?g|jfif|bmp|webp|p[pg]m|tiff?)$/i;
const HIDDEN = /(^|\/)(\.|__MACOSX\/)/;
let uploads = Promise.resolve(); // files are sent one after the other
const unsent = []; // the dataset of each file that waits or is being sent
const faults = new Map(); // by dataset: why files of the latest drop were not taken

export const countUnsent = (dataset) => unsent.filter((each) => each === dataset).length;
export const listUploadFaults = (dataset) => faults.get(dataset) ?? [];

const proposeName = () => {
  const names = [...state.datasets, ...state.sources].map((each) => each.name);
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
    await sendFile(file, { sources: dataset }, bar, bar.nextSibling);
  } catch (fault) {
    faults.get(dataset).push(fault.message);
  }
  await refresh().catch(complain); // first, so that Prepare knows of this file
  unsent.shift();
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
    at("new-name").value = "";
  }
  location.hash = linkStep("videos", dataset);
  const visible = files.filter(({ path }) => !HIDDEN.test(path));
  const masks = visible.filter(({ path }) => IMAGE.test(path));
  const queue = visible.filter(({ path }) => !IMAGE.test(path)).map(({ file }) => file);
  if (masks.length) queue.push(createArchive("masks.tar", masks));
  if (!countUnsent(dataset)) faults.set(dataset, []);
  unsent.push(...queue.map(() => dataset));
  emit("change");
  for (const file of queue) uploads = uploads.then(() => sendSource(file, dataset));
};

const createRemoveButton = (dataset, kind, entries, label) => {
  const remove = async () => {
    for (const entry of entries) await ask(`/api/sources/${dataset}/${kind}/${encodeURIComponent(entry)}`, { method: "DELETE" });
    await refresh();
  };
  return createButton("Remove", `${kind}-${label}`, () => remove().catch(complain), { class: "link", "aria-label": `remove ${label}` });
};

const listSources = ({ name: dataset, videos, masks }) => {
  const strays = Object.keys(masks).filter((entry) => !videos.some((video) => video.stem === entry));
  // the masks of an only video need no folder
  const isLoose = videos.length === 1 && strays.length === Object.keys(masks).length && strays.every((entry) => IMAGE.test(entry));
  const countMasks = (video) => (isLoose ? strays.length : Object.hasOwn(masks, video.stem) ? masks[video.stem] : 0);
  const columns = [
    ["video", (video) => name(video.name)],
    ["size", (video) => bytes(video.bytes)],
    ["masks", (video) => (countMasks(video) ? count(countMasks(video)) : "none")],
    ["", (video) => createRemoveButton(dataset, "videos", [video.name], video.name)],
  ];
  const listed = `${strays.slice(0, 3).join(", ")}${strays.length > 3 ? ` and ${strays.length - 3} more` : ""}`;
  return [
    videos.length && table("Uploaded videos", columns, videos),
    strays.length && !isLoose && h("p", { class: "warning" }, "These masks are in no folder with the name of a video: ", name(listed),
      ". Add their videos, or rename the folders. ", createRemoveButton(dataset, "masks", strays, "these masks")),
  ];
};

export const drawVideos = (project) => {
  const { dataset, sources } = project;
  at("naming").hidden = Boolean(project.name);
  if (!project.name && document.activeElement !== at("new-name")) at("new-name").value ||= proposeName();
  const remark = !dataset ? "No videos yet."
    : acceptsVideos(project) ? `Its store has ${counted(dataset.videos, "video")}. Those that you drop are added to it.`
      : "This dataset is on the server as image files. Videos that you drop make a new dataset.";
  const canGoOn = (sources?.videos.length || dataset) && !countUnsent(project.name);
  redraw(at("source-faults"), ...listUploadFaults(project.name).map(createFault));
  redraw(at("sources"),
    ...(sources ? listSources(sources) : [h("p", { class: "soft" }, remark)]),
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
