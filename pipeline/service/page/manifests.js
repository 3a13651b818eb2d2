// The manifests of the dataset in the address, and the one that the steps Dataset and Train show.
import { ask, counted, setChoices } from "./dom.js";
import { findRemoval } from "./removal.js";
import { complain, emit, isOpen, listJobs } from "./state.js";

const SHARES = [["0.1", "10 %"], ["0.2", "20 %"], ["0.3", "30 %"], ["", "None"]];
const DEFAULT_SHARE = "0.2";
const HELD_OUT = /_(val|test)$/i;

let known = { dataset: null, version: null, list: [], chosen: null, isLoading: false };

export const listManifestJobs = (dataset) =>
  listJobs().filter(({ kind, arguments: values }) => kind === "manifest" && (values.names?.includes(dataset) ?? true));

const identify = (manifest) => `${manifest?.name} ${manifest?.modified}`;

const loadManifests = async (mine) => {
  const { version } = mine;
  const { manifests } = await ask(`/api/data/${encodeURIComponent(mine.dataset)}/manifests`);
  if (mine !== known || version !== mine.version) return;
  // one that was just written takes over, and one that has become outdated gives way
  const isSameHead = identify(manifests[0]) === identify(mine.list[0]);
  const wasOutdated = mine.list.find(({ name }) => name === mine.chosen)?.is_outdated;
  const kept = isSameHead && manifests.find((each) => each.name === mine.chosen && each.is_outdated === wasOutdated);
  const chosen = kept || manifests.find((each) => !each.is_outdated) || manifests[0];
  Object.assign(mine, { list: manifests, chosen: chosen?.name, isLoading: false });
  emit("change");
};

// Return the manifests of a dataset, newest first, the chosen one, and whether that may still change.
export const findManifests = (dataset) => {
  if (dataset.name !== known.dataset) known = { dataset: dataset.name, version: null, list: [], chosen: null };
  const jobs = listManifestJobs(dataset.name);
  const removal = findRemoval(dataset.name);
  const work = JSON.stringify([dataset.stores, removal?.id, removal?.state, jobs.filter((job) => job.state === "done").map((job) => job.id)]);
  const version = JSON.stringify([dataset.manifests, work]);
  // The listing learns of a job's manifest seconds after it was loaded here. What is shown then stays.
  const isLoading = known.isLoading || work !== known.work;
  if (version !== known.version) loadManifests(Object.assign(known, { version, work, isLoading })).catch(complain);
  const manifest = known.list.find(({ name }) => name === known.chosen);
  return { list: known.list, manifest, identity: identify(manifest), isPending: known.isLoading || jobs.some(isOpen) };
};

export const chooseManifest = (name) => {
  known.chosen = name;
  emit("change");
};

// The expression with which a manifest selects from a dataset; empty unless there is exactly one.
export const findExpression = (manifest, dataset) => {
  const where = manifest?.splits.find(({ origin }) => origin === dataset)?.where ?? [];
  return where.length === 1 ? where[0] : "";
};

export const describeManifest = ({ splits }) => splits.map(({ dataset, split, videos, frames }) =>
  `${dataset}: ${counted(videos.length, "video")}, ${counted(frames, "frame")}${split === "val" ? ", held out" : ""}`).join(". ");

// Offer the shares for validation, or say why a dataset with so many videos cannot be split.
// The `saved` share of an existing split is chosen until the user takes another.
export const offerShares = (select, dataset, { videos, labelled, saved }) => {
  const reason = HELD_OUT.test(dataset) ? "held out" : videos < 2 ? "one video" : labelled === 1 ? "one video with masks" : "";
  if (select.options.length && !select.disabled) select.dataset.share = select.value;
  const preset = typeof saved === "number" ? `${dataset} ${saved}` : "";
  if (preset && preset !== select.dataset.preset) select.dataset.share = saved;
  select.dataset.preset = preset;
  const shares = preset ? [...new Map([...SHARES, [String(saved), `${Math.round(100 * saved)} %`]])] : SHARES;
  setChoices(select, reason ? [["", `None: ${reason}`]] : shares, select.dataset.share ?? DEFAULT_SHARE);
  select.disabled = Boolean(reason);
};
