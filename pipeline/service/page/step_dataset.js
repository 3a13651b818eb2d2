// Step 3: look at a dataset, see its statistics, and stream it from elsewhere.
import { ask, at, bytes, count, counted, createButton, createCopyButton, createFault, getFileName, h, redraw } from "./dom.js";
import { createJobCard } from "./jobs.js";
import { linkStep, listJobs, state, submitJobs } from "./state.js";
import { clearViewer, showVideo } from "./viewer.js";

let viewerVersion = null; // what the viewer was loaded for
let statisticsJob = null; // the job whose table is shown

const describeFlow = ({ flow, videos }) => {
  const forms = flow.map((each) => each.form);
  const isMixed = new Set(forms).size < forms.length;
  const texts = flow.map((each) => `${each.engine}${each.videos < videos ? ` (${each.videos} of ${videos} videos)` : ""}`);
  if (!isMixed) return [...new Set(texts)].join(", ") || "none";
  return h("span", { class: "fault" }, `${texts.join(", ")}: different settings. Run flow with force for all videos.`);
};

const describeStore = (store) =>
  `${store.size ? `${store.size[1]} × ${store.size[0]}` : "several sizes"}, ${store.compression}, ${bytes(store.bytes)}`;

const createFacts = (dataset) => {
  const facts = {
    Contents: `${dataset.videos ? `${counted(dataset.videos, "video")}, ` : ""}${counted(dataset.frames, "frame")}, ${count(dataset.masks)} with a mask`,
    Flow: describeFlow(dataset),
    Store: dataset.stores.map(describeStore).join("; ") || "none",
    Manifest: dataset.manifests.length ? dataset.manifests.map((url) => [h("a", { href: url, target: "_blank" }, getFileName(url)), " "]) : "none",
  };
  const [step, label] = dataset.manifests.length ? ["train", "Next: train"] : ["prepare", "Prepare it for training"];
  return h("div", { class: "card facts" },
    h("dl", {}, Object.entries(facts).map(([term, value]) => [h("dt", {}, term), h("dd", {}, value)])),
    h("a", { class: "button main", href: linkStep(step, dataset.name), "data-key": "next" }, label));
};

const createStreaming = (store) => {
  const url = location.origin + store.url;
  const clips = store.frames > store.videos ? ", frames_per_clip=4" : "";
  const program = [
    "import vsodpipe as vp",
    `data = vp.VideoDataset(${JSON.stringify(url)}${clips}${store.size ? "" : ", size=(384, 384)"})`,
    "batch = next(iter(vp.VideoLoader(data, batch_size=2, shuffle=True)))",
  ].join("\n");
  const address = h("code", { class: "command", id: "store-url" }, url);
  const code = h("pre", { id: "store-code" }, program);
  return h("div", { class: "card streaming" },
    h("div", { class: "line" }, h("span", { class: "what" }, h("b", {}, "Stream it"), address),
      h("span", { class: "buttons" }, createCopyButton("Copy URL", url, address), createCopyButton("Copy code", program, code))),
    code,
    state.machine.token && h("p", { class: "note" }, "First set ", h("code", {}, `VSODPIPE_SERVER=${location.origin}`), " and ", h("code", {}, "VSODPIPE_TOKEN"), "."));
};

const showStatistics = async (job) => {
  statisticsJob = job.id;
  const place = h("div");
  at("statistics").replaceChildren(h("h2", {}, "Statistics"), place);
  try {
    renderStats(place, job.summary ?? JSON.parse(await ask(`/api/jobs/${job.id}/output`))); // a job has no large summary
  } catch (fault) {
    place.replaceChildren(createFault(fault.message));
  }
};

const drawStatistics = ({ name }) => {
  const job = listJobs().find((each) => each.kind === "stats" && String(each.arguments.names) === name);
  if (job?.state === "done") return job.id === statisticsJob || showStatistics(job);
  statisticsJob = null;
  const compute = () => submitJobs(["stats", { names: [name] }]).catch((fault) => at("statistics").append(createFault(fault.message)));
  redraw(at("statistics"), h("h2", {}, "Statistics"), job && createJobCard(job),
    job?.ended !== null && h("p", { class: "soft" }, "Motion, masks and duplicates of each video. ",
      createButton("Compute statistics", `statistics-${name}`, compute)));
};

export const drawDataset = ({ name, dataset }) => {
  const isReadable = Boolean(dataset) && !dataset.problem;
  const version = JSON.stringify([dataset, state.runs.map((run) => run.maps)]);
  if (version !== viewerVersion) isReadable ? showVideo(name) : clearViewer();
  viewerVersion = version;
  at("statistics").hidden = !isReadable;
  if (!dataset) {
    const hint = name ? "This dataset is not prepared yet. " : "Choose a dataset above, or ";
    return redraw(at("about"), h("p", { class: "soft" }, hint, h("a", { href: linkStep(name ? "prepare" : "videos", name) }, name ? "Prepare it" : "drop videos"), "."));
  }
  if (!isReadable) return redraw(at("about"), createFault(dataset.problem));
  redraw(at("about"), dataset.stores.length && createStreaming(dataset.stores[0]), createFacts(dataset));
  drawStatistics(dataset);
};
