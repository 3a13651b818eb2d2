// Step 3: look at a dataset, select from it by its statistics, and stream it from elsewhere.
import { ask, at, bytes, count, counted, createButton, createFault, getFileName, h, redraw, SERVER } from "./dom.js";
import { drawFilter, hideFilter, showFilter, startFilter } from "./filter.js";
import { createJobCard } from "./jobs.js";
import { findManifests } from "./manifests.js";
import { complain, emit, isOpen, linkStep, listJobs, on, state, submitJobs } from "./state.js";
import { createStreaming } from "./streaming.js";
import { createThumbnails } from "./thumbnails.js";
import { clearViewer, enlargeVideo, openViewer, setFrameNotes, showVideo, startViewer } from "./viewer.js";

const SIDES = { train: "train", val: "held out", test: "test" };

let viewerVersion = null; // what the viewer was loaded for
// What the statistics were loaded for, and then `stats` and their `table`, or a `fault`.
let statistics = {};

const describeFlow = ({ flow, videos }) => {
  const forms = flow.map((each) => each.form);
  const isMixed = new Set(forms).size < forms.length;
  const texts = flow.map((each) => `${each.engine}${each.videos < videos ? ` (${each.videos} of ${videos} videos)` : ""}`);
  if (!isMixed) return [...new Set(texts)].join(", ") || "none";
  return h("span", { class: "fault" }, `${texts.join(", ")}: different settings. Run flow with force for all videos.`);
};

const describeStore = (store) =>
  `${store.size ? `${store.size[0]} × ${store.size[1]} (height × width)` : "several sizes"}, ${store.compression}, ${bytes(store.bytes)}`;

const createFacts = (dataset) => {
  const facts = {
    Contents: `${dataset.videos ? `${counted(dataset.videos, "video")}, ` : ""}${counted(dataset.frames, "frame")}, ${count(dataset.masks)} with a mask`,
    Flow: describeFlow(dataset),
    Store: dataset.stores.map(describeStore).join("; ") || "none",
    ...(dataset.stores.length && { "Store URL": h("code", {}, SERVER + dataset.stores[0].url) }),
    Manifest: dataset.manifests.length ? dataset.manifests.map((url) => [h("a", { href: url, target: "_blank" }, getFileName(url)), " "]) : "none",
  };
  const [step, label] = dataset.manifests.length ? ["train", "Next: train"] : ["prepare", "Prepare it for training"];
  return h("div", { class: "card facts" },
    h("dl", {}, Object.entries(facts).map(([term, value]) => [h("dt", {}, term), h("dd", {}, value)])),
    h("a", { class: "button main", href: linkStep(step, dataset.name), "data-key": "next" }, label));
};

const nameVideo = (dataset, video) => JSON.stringify([dataset, video]);

// Tell the table and the viewer which frames stay, and on which side of the split each video is.
const markVideos = () => {
  const { stats, table, selection, manifest, places } = statistics;
  const bits = atob(selection?.bits ?? "");
  const sides = new Map(manifest?.splits.flatMap(({ origin, split, videos }) => videos.map((video) => [nameVideo(origin, video), SIDES[split] ?? "train"])));
  const locate = ({ dataset, video }) => places.get(nameVideo(dataset, video));
  const marks = {
    countKept: (video) => selection?.kept[locate(video).number] ?? video.frames,
    isKept: (video, frame) => {
      const row = locate(video).firstRow + frame;
      return !selection || Boolean(bits.charCodeAt(row >> 3) & (0x80 >> (row & 7)));
    },
    getSide: manifest && (({ dataset, video }) => sides.get(nameVideo(dataset, video)) ?? "left out"),
  };
  table.mark(marks);
  setFrameNotes((place, frame) => {
    const video = stats.videos[locate(place)?.number];
    return video ? [marks.getSide?.(video) === SIDES.val && SIDES.val, !marks.isKept(video, frame) && "not selected"].filter(Boolean) : [];
  });
};

const showStatistics = (name, stats) => {
  const places = new Map();
  let firstRow = 0;
  for (const [number, { dataset, video, frames }] of stats.videos.entries()) {
    places.set(nameVideo(dataset, video), { number, firstRow });
    firstRow += frames;
  }
  const onpick = async ({ video }, frame) => {
    await showVideo(video, frame);
    at("viewer").scrollIntoView({ block: "nearest" });
    at("viewer").firstChild?.focus({ preventScroll: true }); // for the arrow keys
  };
  const table = renderStats(at("statistics"), stats, onpick, createThumbnails(name, stats.version, enlargeVideo));
  Object.assign(statistics, { stats, places, table, selection: null, manifest: null });
  showFilter(name, stats, (selection) => {
    statistics.selection = selection;
    markVideos();
  });
};

const hideStatistics = () => {
  Object.assign(statistics, { stats: null, table: null });
  at("statistics").replaceChildren();
  setFrameNotes(() => []);
  hideFilter();
};

const loadStatistics = async (name) => {
  const { version } = statistics;
  const answer = await ask(`/api/data/${encodeURIComponent(name)}/statistics`).catch((fault) => fault);
  if (version !== statistics.version) return;
  Object.assign(statistics, { isLoading: false, fault: answer instanceof Error && answer.message });
  if (!answer.version) hideStatistics();
  else if (answer.version !== statistics.stats?.version) showStatistics(name, answer);
  emit("change");
};

const drawStatistics = (dataset) => {
  const { name, manifests, ...contents } = dataset;
  const jobs = listJobs().filter((job) => job.kind === "stats" && String(job.arguments.names) === name);
  const version = JSON.stringify([name, contents, jobs.find((job) => job.state === "done")?.id]);
  if (name !== statistics.name) hideStatistics();
  if (version !== statistics.version) {
    Object.assign(statistics, { name, version, isLoading: true, fault: null });
    loadStatistics(name);
  }
  const { stats, isLoading, fault } = statistics;
  const [job] = jobs;
  at("videos").hidden = !stats;
  if (stats) {
    drawFilter(dataset);
    const { manifest } = findManifests(dataset);
    if (manifest !== statistics.manifest) {
      statistics.manifest = manifest;
      markVideos();
    }
    return redraw(at("measuring"), job?.page_warnings.length && createJobCard({ ...job, page_message: "" }));
  }
  const compute = () => submitJobs(["stats", { names: [name] }]).catch(complain);
  const offer = () => h("p", { class: "soft" }, "Measure motion, masks and duplicates, to select videos and frames by them. ",
    createButton("Compute statistics", `statistics-${name}`, compute));
  redraw(at("measuring"), fault && createFault(fault), job && !(isLoading && job.state === "done") && createJobCard(job),
    !(job && isOpen(job)) && (isLoading ? h("p", { class: "soft", role: "status" }, "Loading the statistics…") : offer()));
};

export const drawDataset = ({ name, dataset }) => {
  const isReadable = Boolean(dataset) && !dataset.problem;
  const version = JSON.stringify([{ ...dataset, manifests: null }, state.runs.map((run) => run.maps)]);
  if (version !== viewerVersion) isReadable ? openViewer(name) : clearViewer();
  viewerVersion = version;
  at("listing").hidden = !isReadable;
  if (!isReadable) {
    hideStatistics();
    statistics = {};
  }
  if (!dataset) {
    const hint = name ? "This dataset is not prepared yet. " : "Choose a dataset above, or ";
    return redraw(at("about"), h("p", { class: "soft" }, hint, h("a", { href: linkStep(name ? "prepare" : "videos", name) }, name ? "Prepare it" : "drop videos"), "."));
  }
  if (!isReadable) return redraw(at("about"), createFault(dataset.problem));
  drawStatistics(dataset);
  redraw(at("about"), createStreaming(dataset), createFacts(dataset));
};

export const startDataset = () => {
  startFilter();
  startViewer(() => statistics.table?.listVideos().map(({ video }) => video));
  on("video", (video) => statistics.table?.highlight(video));
};
