// The main view: one dataset on its way from videos to a report, one step at a time.
import { ask, at, counted, h, redraw, setChoices } from "./dom.js";
import { findManifests } from "./manifests.js";
import { STEPS, emit, findProject, isOpen, linkStep, state } from "./state.js";
import { drawDataset, startDataset } from "./step_dataset.js";
import { drawPrepare, findPreparation, findUnfinished, startPrepare } from "./step_prepare.js";
import { drawTrain, listOwnRuns, startTrain } from "./step_train.js";
import { countUnsent, drawVideos, startVideos } from "./step_videos.js";

const TITLES = { videos: "Videos", prepare: "Prepare", dataset: "Dataset", train: "Train" };
const DRAW = { videos: drawVideos, prepare: drawPrepare, dataset: drawDataset, train: drawTrain };

let comparison = { dataset: null, outdated: [] };

// Why the dataset is older than its sources. It is asked for after each refresh.
const listChanges = ({ name, dataset }) => {
  if (!dataset || dataset.problem) return [];
  if (comparison.dataset !== dataset) {
    const asked = { dataset, outdated: comparison.dataset?.name === name ? comparison.outdated : [] };
    comparison = asked;
    ask(`/api/data/${encodeURIComponent(name)}?changes=true`).then(({ outdated }) => {
      if (String(outdated) === String(asked.outdated)) return;
      asked.outdated = outdated;
      emit("change");
    }, () => {}); // the dataset is gone or being written, and the next refresh shows that
  }
  return comparison.outdated;
};

// For each step: whether it is done, and what it has made or is for.
const summariseSteps = (project, changes) => {
  const { dataset, sources } = project;
  const videos = sources?.videos.length ?? dataset?.videos ?? 0;
  const jobs = findPreparation(project);
  const isPreparing = jobs.some(isOpen);
  const isUnfinished = Boolean(findUnfinished(jobs));
  const isSplit = dataset && findManifests(dataset).list.some(({ splits, is_outdated: isOutdated }) => !isOutdated && splits.some(({ split }) => split === "val"));
  const unsent = countUnsent(project.name);
  const unpacked = dataset?.stores.length ? Math.max(0, videos - dataset.videos) : 0;
  const isPrepared = dataset?.stores.length > 0 && dataset.manifests.length > 0 && !isPreparing && !isUnfinished && !unsent && !unpacked && !changes.length;
  const toDo = !dataset?.flow.length ? "flow, store and split" : dataset.stores.length ? "has flow, needs a split" : "has flow, needs a store";
  const toPrepare = isPreparing ? "in progress" : unpacked ? `${counted(unpacked, "new video")} to add` : changes.length ? "outdated" : isUnfinished ? "not finished" : toDo;
  const runs = listOwnRuns(project);
  const engine = dataset?.flow[0]?.engine;
  return {
    videos: unsent ? [false, `sending ${counted(unsent, "file")}`] : videos || dataset ? [true, videos ? counted(videos, "video") : "still images"] : [false, "drop videos and masks"],
    prepare: [isPrepared, isPrepared ? `${engine ? `${engine} flow` : "no flow"}, store, ${isSplit ? "split" : "no split"}` : toPrepare],
    dataset: [isPrepared, dataset?.frames ? counted(dataset.frames, "frame") : "look, select, stream"],
    train: [runs.some((run) => run.reports.length && !run.is_report_outdated), runs.length ? counted(runs.length, "run") : "train, evaluate, report"],
  };
};

export const drawPipeline = ({ step, name }) => {
  const project = findProject(name);
  const names = new Set([...state.datasets, ...state.sources].map((each) => each.name).concat(name || []));
  setChoices(at("dataset"), [["", "New dataset"], ...[...names].map((each) => [each, each])], name);
  const changes = findPreparation(project).some(isOpen) ? [] : listChanges(project);
  redraw(at("outdated"), ...changes.map((change) => h("p", { class: "warning", role: "status" }, `${change}. `,
    step !== "prepare" && h("a", { href: linkStep("prepare", name) }, "Prepare again"))));
  const summaries = summariseSteps(project, changes);
  redraw(at("steps"), ...STEPS.map((each, i) => {
    const [isDone, summary] = summaries[each];
    return h("li", {}, h("a", { href: linkStep(each, name), class: isDone && "done", "aria-current": each === step && "step", "data-key": each },
      h("span", { class: "number", "aria-hidden": "true" }, isDone && each !== step ? "✓" : i + 1),
      h("b", {}, TITLES[each]), h("span", { class: "note" }, summary)));
  }));
  for (const each of STEPS) at(`step-${each}`).hidden = each !== step;
  DRAW[step](project);
};

export const startPipeline = () => {
  at("dataset").addEventListener("change", ({ target }) => {
    location.hash = linkStep(findProject(target.value).dataset ? "dataset" : "videos", target.value);
  });
  startVideos();
  startPrepare();
  startDataset();
  startTrain();
};
