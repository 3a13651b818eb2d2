// Removing an uploaded video, its masks or an export from its dataset, after a question that says what goes with it.
import { ask, counted } from "./dom.js";
import { listJobs, noteJob, refresh, state } from "./state.js";

export const REMOVAL_TITLE = "Remove from the store";

// The job that takes a video out of a dataset's store, unless the store was packed since.
export const findRemoval = (dataset) => {
  const store = `${dataset}.zarr`;
  const job = listJobs().find(({ kind, arguments: values }) => kind === "pack" && (values.name === `./${store}` || values.out === store));
  return job?.arguments.remove ? job : undefined;
};

const describeLoss = ({ name, emptied, is_deleted: isDeleted }) => {
  if (isDeleted) return `${name} has no other video, and is deleted.`;
  return emptied.length ? `${name} loses all of ${emptied.join(" and ")}. Prepare or save it again for a new split.` : `${name} loses this video.`;
};

const writeQuestion = (dataset, video, plan) => [
  `Remove ${video} from ${dataset}?\n`,
  `This deletes the upload${plan.masks ? ` and its ${counted(plan.masks, "mask")}` : ""}, and cannot be undone.`,
  plan.is_stored && (plan.is_last ? "The store has no other video, and is deleted." : "Its frames and flow leave the store."),
  ...plan.manifests.map(describeLoss),
  ...plan.losses,
].filter(Boolean).join("\n");

const writeMaskQuestion = (dataset, title, plan) => [
  `Remove ${title} from ${dataset}?\n`,
  plan.masks && `This deletes ${counted(plan.masks, "uploaded file")}, and cannot be undone.`,
  ...plan.losses,
  plan.is_stored && (plan.is_last ? "The store has nothing else, and is deleted until you prepare again." : "What loses its masks leaves the store until you prepare again."),
  "All videos and manifests stay.",
].filter(Boolean).join("\n");

const removeUpload = async (dataset, path, write) => {
  const url = `/api/sources/${dataset}/${path}`;
  if (!confirm(write(await ask(url)))) return;
  const { job } = await ask(url, { method: "POST" });
  if (job && !state.jobs.has(job.id)) noteJob(job);
  await refresh();
};

export const removeVideo = (dataset, video) =>
  removeUpload(dataset, `videos/${encodeURIComponent(video)}/removal`, (plan) => writeQuestion(dataset, video, plan));
export const removeMasks = (dataset, video) =>
  removeUpload(dataset, `videos/${encodeURIComponent(video)}/removal?only_masks=true`, (plan) => writeMaskQuestion(dataset, `the masks of ${video}`, plan));
export const removeExport = (dataset, file) =>
  removeUpload(dataset, `exports/${file.split("/").map(encodeURIComponent).join("/")}/removal`, (plan) => writeMaskQuestion(dataset, file, plan));
