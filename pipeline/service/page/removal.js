// Removing an uploaded video or its masks from its dataset, after a question that says what goes with it.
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
].filter(Boolean).join("\n");

const writeMaskQuestion = (dataset, video, plan) => [
  `Remove the masks of ${video} from ${dataset}?\n`,
  plan.masks && `This deletes ${counted(plan.masks, "uploaded file")}, and cannot be undone.`,
  plan.others.length && `The same labels are those of ${plan.others.join(", ")}, which lose their masks too.`,
  plan.is_stored && (plan.is_last ? "The store has nothing else, and is deleted until you prepare again." : "What loses its masks leaves the store until you prepare again."),
  "All videos and manifests stay.",
].filter(Boolean).join("\n");

export const removeVideo = async (dataset, video, onlyMasks = false) => {
  const url = `/api/sources/${dataset}/videos/${encodeURIComponent(video)}/removal?only_masks=${onlyMasks}`;
  if (!confirm((onlyMasks ? writeMaskQuestion : writeQuestion)(dataset, video, await ask(url)))) return;
  const { job } = await ask(url, { method: "POST" });
  if (job && !state.jobs.has(job.id)) noteJob(job);
  await refresh();
};
