// Step 2: compute the flow, pack a store and split it, with one button.
import { ask, at, attempt, bytes, counted, createButton, createFault, duration, getFileName, h, redraw, setChoices } from "./dom.js";
import { createJobCard } from "./jobs.js";
import { findManifests, offerShares } from "./manifests.js";
import { REMOVAL_TITLE, findRemoval } from "./removal.js";
import { cancelJob, complain, emit, findProject, isOpen, linkStep, listJobs, readAddress, refresh, state, submitJobs } from "./state.js";
import { countUnsent, findPairing, listUploadFaults } from "./step_videos.js";

const COMPRESSIONS = { raw: "None: loads fastest", lossless: "Lossless", jpeg: "JPEG", small: "JPEG, smaller", video: "Video: smallest" };
const TITLES = { update: "Read the changed sources", flow: "Compute the flow", pack: "Pack the store", manifest: "Write the manifest", stats: "Measure the videos" };
const SIZES = [
  ["384", "384 × 384"], ["256", "256 × 256"], ["512", "512 × 512"],
  ["short:384", "384 on the short side"], ["480p", "480p"], ["native", "Original size"],
];
const POLL_MS = 3000; // while another page uploads
const ESTIMATE_DELAY_MS = 300;

const estimates = new Map(); // request -> the number of its job, or why it was refused
const acceptedSides = new Map(); // dataset, engine and size -> the proposed max_side, once it is accepted
let estimateTimer = 0;
let pollTimer = 0;
let isFirstDraw = true;
let restoredJob = null; // the number of the job whose settings the form has taken

// What the dataset already has is kept, so it cannot be chosen.
const listFixedFields = ({ dataset }) => {
  const hasStore = dataset?.stores.length > 0;
  return { engine: hasStore || dataset?.flow.length > 0, size: hasStore, compression: hasStore };
};

const identifyChoices = (name) => JSON.stringify([name, at("engine").value, at("size").value]);

// The arguments of `pack`; null for a store without new videos.
const buildPackArguments = ({ name, dataset, sources }) => {
  const choices = dataset?.stores.length ? {} : { size: at("size").value, compression: at("compression").value };
  const engine = dataset ? {} : { engine: at("engine").value, max_side: acceptedSides.get(identifyChoices(name)) };
  if (sources?.videos.length) return { ...sources.pack_arguments, ...choices, ...engine };
  return dataset && dataset.form !== "store" ? { name, ...choices } : null;
};

const planJobs = async (project) => {
  const { name, dataset, sources } = project;
  const { first_packs: firstPacks = [], labelled } = sources ? await ask(`/api/sources/${name}/pairing`) : {};
  const jobs = firstPacks.map((values) => ["pack", values]);
  if (dataset && !sources && (await ask(`/api/data/${encodeURIComponent(name)}?changes=true`)).outdated.length) {
    jobs.push(["update", { path: dataset.form === "store" ? getFileName(dataset.stores[0].url) : name }]);
  }
  if (dataset && dataset.form !== "store") {
    // new flow gets the settings of the flow that the data root already has
    const proposal = (await ask(`/api/data/${encodeURIComponent(name)}`)).flow_arguments;
    const isProposed = dataset.flow.length || (proposal.engine ?? "raft_large") === at("engine").value;
    jobs.push(["flow", isProposed ? proposal : { names: [name], engine: at("engine").value }]);
  }
  const pack = buildPackArguments(project);
  if (pack) jobs.push(["pack", pack]);
  const holdOut = labelled !== 1 && Number(at("hold-out").value);
  return [...jobs, ["manifest", { names: [name], ...(holdOut ? { hold_out: holdOut } : {}) }], ["stats", { names: [name] }]];
};

// The latest job of each kind that prepares the dataset, in their order. A failed first pack stays until a later one is done.
export const findPreparation = ({ name, dataset, sources }) => {
  const isOwn = ({ kind, arguments: values }) =>
    kind in TITLES && !values.dry_run && !(kind === "manifest" && values.name) && (values.out === `${name}.zarr` || [values.name, values.path?.replace(/\.(zarr|h5|hdf5)$/, ""), ...(values.names ?? [])].includes(name));
  const own = dataset || sources ? listJobs().filter(isOwn) : [];
  const packed = own.find((job) => job.kind === "pack" && job.state === "done")?.id ?? 0;
  const firstPacks = own.filter((job) => job.arguments.masks === "none" && job.id > packed && job.state !== "cancelled");
  // Not every preparation has an update, so a failed one counts only until a later manifest is written.
  const listed = own.find((job) => job.kind === "manifest" && job.state === "done")?.id ?? 0;
  const isCurrent = (job) => job.kind !== "update" || job.state === "done" || job.id > listed;
  const latest = Object.keys(TITLES).flatMap((kind) => own.find((job) => job.kind === kind) ?? []).filter(isCurrent);
  return [...new Set([...firstPacks.reverse(), ...latest])];
};

// The first job of a preparation that has failed or was cancelled. The statistics are optional.
export const findUnfinished = (jobs) => jobs.find((job) => job.kind !== "stats" && !isOpen(job) && job.state !== "done");

const requestEstimate = async (key, values) => {
  estimates.set(key, null);
  for (const [other, id] of estimates) {
    const job = state.jobs.get(id);
    if (!job || !isOpen(job)) continue;
    estimates.delete(other); // nobody waits for it any longer
    cancelJob(job).catch(() => {}); // it may have ended meanwhile
  }
  estimates.set(key, await submitJobs(["pack", { ...values, dry_run: true }]).then((job) => job.id, (fault) => fault));
  emit("change");
};

// Offer the smaller flow that `pack` proposes, or the way back from it.
const describeProposal = ({ name }, proposal) => {
  const key = identifyChoices(name);
  const offer = (label, side) => createButton(label, "max-side", () => {
    acceptedSides.set(key, side);
    emit("change");
  }, { class: "link" });
  if (acceptedSides.get(key)) return [` The flow is computed at ${acceptedSides.get(key)} px. `, offer("Use the original size", undefined)];
  if (!proposal) return [];
  return [` Flow at ${proposal.max_side} px suits this store, and takes `, h("b", {}, duration(proposal.seconds)), ". ",
    offer(`Use ${proposal.max_side} px`, proposal.max_side)];
};

// Return the estimate for the current choices, and ask for it if it is new.
const describeEstimate = (project) => {
  const values = buildPackArguments(project);
  if (!values) return [project.dataset ? "The store is complete. Only its manifest is written." : "There are no videos yet."];
  if (project.dataset?.stores.length) return ["Only new videos and masks are added to the store."];
  const key = JSON.stringify([values, project.sources]);
  if (!estimates.has(key)) estimateTimer = setTimeout(() => requestEstimate(key, values), ESTIMATE_DELAY_MS);
  const answer = estimates.get(key);
  const job = state.jobs.get(answer);
  if (answer instanceof Error || job?.state === "failed") return [h("span", { class: "fault" }, job?.page_message ?? answer.message)];
  if (job?.state !== "done") return [job?.state === "cancelled" ? "No estimate." : "Estimating…"];
  const { frames, bytes: size, seconds, proposal } = job.summary;
  return ["Estimate: ", h("b", {}, counted(frames, "frame")), ", a store of ", h("b", {}, bytes(size)),
    ...(seconds >= 1 ? [", in ", h("b", {}, duration(seconds))] : []), ".", ...describeProposal(project, proposal),
    ...job.page_warnings.map((warning) => h("span", { class: "warning" }, ` ${warning}`))];
};

// Show the settings that a dataset has, in the fields that they fix.
const showSettings = ({ dataset }) => {
  const [store] = dataset?.stores ?? [];
  const label = (names, words) => names.map((each) => [each, words[each] ?? each]);
  const { engine, compression } = state.kinds.pack.properties;
  const existing = dataset?.flow[0]?.engine ?? (store && "none");
  const engines = (existing ? [existing] : engine.examples).map((name) => [name, [name, state.machine.engines[name]].filter(Boolean).join(": ")]);
  setChoices(at("engine"), engines, isFirstDraw || at("engine").disabled ? state.machine.engine : undefined);
  setChoices(at("compression"), label(compression.examples, COMPRESSIONS), store?.compression);
  const [height, width] = store?.size ?? state.machine.size;
  const stored = [["", store?.size ? `${height} × ${width}` : "Several sizes"]];
  setChoices(at("size"), store ? stored : [[`${height}x${width}`, `${height} × ${width}, as in training`], ...SIZES]);
};

// Give the form the settings of a preparation that is not finished, so that Prepare continues it.
const restoreSettings = ({ name }, jobs) => {
  const steps = jobs.filter((job) => job.kind !== "stats" && job.arguments.masks !== "none");
  const id = steps.find((job) => job.state !== "done") && steps[0].id;
  if (id === restoredJob) return;
  restoredJob = id;
  if (!id) return;
  const values = Object.assign({}, ...steps.map((job) => job.arguments));
  const choices = { engine: values.engine, size: values.size, compression: values.compression };
  if (steps.some((job) => job.kind === "manifest")) choices["hold-out"] = values.hold_out ?? "";
  for (const [field, value] of Object.entries(choices)) {
    if (value === undefined || at(field).disabled) continue;
    if (![...at(field).options].some((option) => option.value === String(value))) at(field).append(h("option", { value }, value));
    at(field).value = value;
  }
  acceptedSides.set(identifyChoices(name), values.max_side);
};

// Say which files have not arrived; return whether any still may.
const drawUploads = ({ name }) => {
  const unsent = countUnsent(name);
  const unfinished = unsent ? [] : state.uploads.filter((upload) => upload.sources === name);
  const discard = (upload) => ask(`/api/uploads/${upload.id}`, { method: "DELETE" }).then(refresh).catch(complain);
  redraw(at("unsent"), unsent && h("p", { class: "warning" }, `Still sending ${counted(unsent, "file")}. Prepare is possible after the upload.`),
    ...unfinished.map((upload) => h("p", { class: "warning" },
      `The upload of ${upload.name === `${name}.tar` ? "several files" : upload.name} is at ${bytes(upload.offset)} of ${bytes(upload.bytes)}. Wait for it, drop the file again, or `,
      createButton("go on without it", `discard-${upload.id}`, () => discard(upload), { class: "link" }), ".")),
    ...listUploadFaults(name).map((fault) => createFault(`Not uploaded: ${fault}`)));
  clearTimeout(pollTimer);
  if (unfinished.length) pollTimer = setTimeout(() => refresh().catch(complain), POLL_MS);
  return unsent > 0 || unfinished.length > 0;
};

const describeResult = ({ kind, summary, page_message: message }) =>
  kind === "pack" && summary?.frames ? `${counted(summary.frames, "frame")}, ${bytes(summary.bytes)}` : message;

export const drawPrepare = (project) => {
  showSettings(project);
  isFirstDraw = false;
  for (const [id, isFixed] of Object.entries(listFixedFields(project))) at(id).disabled = isFixed;
  const removal = findRemoval(project.name);
  const isRemoving = Boolean(removal) && isOpen(removal);
  const jobs = isRemoving ? [removal] : findPreparation(project);
  const isRunning = jobs.some(isOpen);
  const { name, dataset, sources } = project;
  const split = dataset && findManifests(dataset).list.find((manifest) => manifest.name === `${name.toLowerCase()}-split.json`);
  // a still image counts as a video
  const videos = Math.max(sources?.videos.length ?? 0, dataset?.videos || dataset?.frames || 0);
  offerShares(at("hold-out"), name, { videos, labelled: sources && findPairing(sources).labelled, saved: split?.hold_out });
  restoreSettings(project, findPreparation(project));
  const isUploading = drawUploads(project);
  at("prepare").querySelector("button.main").disabled = isRunning || isUploading || !(sources?.videos.length || dataset);
  clearTimeout(estimateTimer);
  const remark = isRunning ? "The jobs go on if you close this page." : isUploading && "The estimate follows the upload.";
  redraw(at("estimate"), ...(remark ? [remark] : describeEstimate(project)));
  const isDone = project.dataset && jobs.length > 0 && jobs.every((job) => job.state === "done" || job.kind === "stats");
  redraw(at("preparation"), ...jobs.map((job) => createJobCard({ ...job, page_message: describeResult(job) }, isRemoving ? REMOVAL_TITLE : TITLES[job.kind])),
    !isRunning && findUnfinished(jobs) && h("p", { class: "warning" }, "The preparation is not finished. Press Prepare to continue it."),
    isDone && h("a", { class: "button main", href: linkStep("dataset", project.name), "data-key": "next" }, "Next: look at the dataset"),
    !jobs.length && h("dl", { class: "explanation" },
      h("dt", {}, "Flow"), h("dd", {}, "The motion of every pixel from each frame to the next. Shot boundaries are detected on the way."),
      h("dt", {}, "Store"), h("dd", {}, "Frames, flow and masks as one sharded zarr store, which streams over HTTP."),
      h("dt", {}, "Split"), h("dd", {}, "A manifest that holds out whole videos for validation. No pixel is copied.")));
};

export const startPrepare = () => {
  const form = at("prepare");
  form.addEventListener("change", () => emit("change"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    attempt(form.querySelector(":scope > .fault"), async () => {
      await refresh(); // another page may have begun an upload
      const project = findProject(readAddress().name);
      if (!drawUploads(project)) await submitJobs(...await planJobs(project));
    });
  });
};
