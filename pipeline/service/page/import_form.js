// The form that uploads an archive to be imported, and shows what becomes of the latest one.
import { ask, at, attempt, counted, h, redraw } from "./dom.js";
import { createJobCard } from "./jobs.js";
import { findProject, linkStep, listJobs, noteJob, on } from "./state.js";
import { sendFile } from "./upload.js";

let sentJob = null; // the form keeps its values until this job is done

// Put a dropped file into the form.
export const chooseArchive = ([{ file }, ...others]) => {
  at("import").scrollIntoView({ block: "nearest" });
  at("import-fault").textContent = others.length ? "An import takes one archive or video file. Drop several files in the step Videos." : "";
  if (others.length) return;
  const transfer = new DataTransfer();
  transfer.items.add(file);
  at("import-file").files = transfer.files;
  at("import-name").focus();
};

const drawImport = () => {
  const job = listJobs().find(({ kind }) => kind === "import");
  const isDone = job?.state === "done";
  if (isDone && job.id === sentJob) {
    at("import").reset();
    sentJob = null;
  }
  const dataset = isDone && findProject(job.arguments.name).dataset;
  redraw(at("import-job"), job && createJobCard(isDone ? { ...job, page_message: "" } : job),
    dataset && h("a", { class: "button", href: linkStep("dataset", dataset.name), "data-key": "imported" }, `Open ${dataset.name}: ${counted(dataset.frames, "frame")}`));
};

const importArchive = async (event) => {
  event.preventDefault();
  const bar = at("import").querySelector("progress");
  const button = at("import").querySelector("[type=submit]");
  [button.disabled, bar.parentNode.hidden] = [true, false];
  await attempt(at("import-fault"), async () => {
    ({ job: sentJob } = await sendFile(at("import-file").files[0], { dataset: at("import-name").value }, bar, bar.nextSibling));
    noteJob(await ask(`/api/jobs/${sentJob}`));
    drawImport();
  });
  [button.disabled, bar.parentNode.hidden] = [false, true];
};

export const startImport = () => {
  on("change", drawImport);
  at("import").addEventListener("submit", importArchive);
};
