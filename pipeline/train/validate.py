"""Validation during training, and preview images of a few fixed samples.

The loop calls `prepare_vectors` and `choose_previews` before training. After an epoch, it calls
`compute_metrics`, `is_better` and `render_preview`.

These metrics only serve to choose the best weights. Use `vsodpipe test` and `vsodpipe eval` for
results to publish.
"""

import math
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray
from torch import nn

from vsodpipe.errors import DataError, UsageError
from vsodpipe.models import outputs
from vsodpipe.models.recipe import Augment, Stage
from vsodpipe.predict.flow import stored
from vsodpipe.predict.inference.frame_predictor import FramePredictor, Saliency, eval_mode
from vsodpipe.provenance import remedies
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.background import run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.score import averages, protocols
from vsodpipe.score.frames import FrameTotals
from vsodpipe.score.metrics.frame import ALL, frame_scores
from vsodpipe.score.metrics.table import METRICS, ScoredFrame, get_metric
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.reading.readers import FileReader, Sample
from vsodpipe.train import packing, step
from vsodpipe.train.settings import Job, StageRun
from vsodpipe.train.state import TrainState

MAIN_METRICS = ("j_mean", "f_mean", "s_measure", "adaptive_f", "mae")
"""The keys of the metrics that every validation gives, besides those that the recipe chooses."""
PROTOCOL = protocols.get("fbms")
"""Validation follows this protocol on every dataset: all annotated frames, averaged by video."""
MIN_QUEUED_MAPS = 8
"""Maps that may wait to be evaluated, however few threads there are."""
PREVIEWS = 4
"""Number of samples whose predictions are logged as images every epoch."""


class _ScoredVideo(NamedTuple):
    totals: FrameTotals
    """Those of its annotated frames."""
    is_empty: bool
    """Whether none of their maps has any foreground."""


def prepare_vectors(job: Job, stage: Stage, dataset: Dataset, reporter: Reporter) -> None:
    """Pack any flow vectors that validation needs. Raises DataError if the dataset has none."""
    if stored.needs_vectors(dataset.split, stage.data):
        packing.provide_vectors(job, stage.data, dataset, reporter)
        _open_reader(stage, dataset)  # fail now, not after the first epoch


def _open_reader(stage: Stage, dataset: Dataset) -> FileReader:
    """Return a reader of a validation dataset, with flow vectors if the network takes them."""
    if not stored.needs_vectors(dataset.split, stage.data):
        return FileReader(dataset)
    if (reader := stored.open_vectors(dataset, stage.data)) is None:
        raise DataError(
            f"{dataset.name}: validation needs flow vectors for all frames, or "
            f"{spell_options(set='validate.split=none')}. {remedies.propose_vectors(dataset)}"
        )
    return reader


def compute_metrics(
    job: Job,
    state: TrainState,
    datasets: Sequence[Dataset],
    say: Callable[[str], None],
    warn: Callable[[str], None] | None = None,
) -> dict[str, float]:
    """Return the metrics by key: the mean over `datasets` of their totals under `PROTOCOL`.

    Maps are 8-bit at mask size, as from `vsodpipe test`. The ranks share the videos. `warn` is
    told if no map has any foreground. Raises UsageError if there are no masks.
    """
    # The initial weights are validated once, for all stages.
    chosen = (get_key(stage) for stage in (state.stage, *job.stages))
    keys = list(dict.fromkeys((*MAIN_METRICS, *chosen)))
    readers = [_open_reader(state.stage, dataset) for dataset in datasets]
    videos = [
        (reader, video_index) for reader in readers for video_index in range(len(reader.videos))
    ]
    skips_void = {d.name: protocols.choose_protocol(d).skips_void for d in datasets}
    local_results = []
    with eval_mode(state.eval_network, is_in_training=True) as network:
        device = str(state.device)
        stop = threading.Event()  # never set: a validation runs to its end
        # batch=0 chooses the batch size by device
        predictor = FramePredictor(
            job.model,
            network,
            state.stage,
            device,
            batch=0,
            crf=None,
            stop=stop,
            say=say,
            is_in_training=True,
        )
        for reader, video_index in videos[job.ranks.rank :: job.ranks.world]:
            video = _evaluate_video(
                predictor, reader, video_index, keys, skips_void[reader.dataset]
            )
            local_results.append((reader.dataset, video))
    by_dataset: dict[str, list[_ScoredVideo]] = {}
    for rank_results in job.ranks.gather(local_results):
        for dataset, video in rank_results:
            if video.totals.scored:
                by_dataset.setdefault(dataset, []).append(video)
    if not by_dataset:
        names = ", ".join(dataset.name for dataset in datasets)
        raise UsageError(
            f"recipe key validate.split: {names} has no masks. Choose another split, or none."
        )
    if warn and all(video.is_empty for scored in by_dataset.values() for video in scored):
        warn(
            f"stage {state.stage.name}: all predictions on the validation data are empty. Check "
            "that the training masks show the objects, or train for more steps."
        )
    totals = [
        averages.average_metrics((video.totals for video in scored), PROTOCOL)
        for scored in by_dataset.values()
    ]
    # A metric that is undefined is None, which becomes NaN.
    return {key: float(np.array([total[key] for total in totals], float).mean()) for key in keys}


def format_metrics(metrics: dict[str, float]) -> str:
    """Return `metrics` as text. They are a "proxy", as they approximate those of `eval`."""
    return "proxy " + ", ".join(f"{name} {value:.3f}" for name, value in metrics.items())


def get_key(stage: Stage) -> str:
    """Return the key of the metric that selects the best checkpoint of `stage`."""
    return get_metric(stage.validate.metric).key


def is_better(stage: Stage, value: float, best: float | None) -> bool:
    """Return whether a `value` of the recipe's metric is better than `best`."""
    if best is None or math.isnan(best):
        return True
    return value < best if get_metric(stage.validate.metric).less else value > best


def _evaluate_video(
    predictor: FramePredictor,
    reader: FileReader,
    video_index: int,
    keys: Sequence[str],
    skips_void: bool,
) -> _ScoredVideo:
    """Evaluate the annotated frames of a video for the metrics with `keys`."""
    metrics = [METRICS[key] for key in keys]
    wanted = ALL if "weighted_f" in keys else ALL - {"f_weighted"}  # which takes half the time
    has_mask = reader.annotated(video_index)
    entries = reader.split.videos[video_index].frames
    totals_by_frame: dict[int, FrameTotals] = {}
    peaks: list[int] = []

    def evaluate_frame(frame: int, saliency: Saliency) -> None:
        gt = reader.read(video_index, frame, "gt").view(bool)
        # the final map: 8-bit, at the size of the mask
        prediction = predictor.finished(reader, video_index, frame, saliency)
        void = reader.origin.read_void(entries[frame]) if skips_void else None
        if void is not None:
            if void.all():
                return
            prediction, gt = prediction * ~void, gt & ~void
        scored = ScoredFrame(prediction, gt, frame_scores(prediction, gt, wanted, void))
        totals_by_frame[frame] = FrameTotals.from_frame(scored, metrics)
        peaks.append(int(prediction.max()))

    threads = choose_threads(THREAD_BYTES_PER_PIXEL * math.prod(reader.size(video_index)))
    with run_behind(threads, max(MIN_QUEUED_MAPS, 2 * threads)) as submit:
        for frame, saliency in predictor.video(reader, video_index):
            if has_mask[frame]:
                submit(partial(evaluate_frame, frame, saliency))
    # The order of a sum changes its last bits, so it must not be that of the threads.
    totals = FrameTotals()
    for frame in sorted(totals_by_frame):
        totals.add(totals_by_frame[frame])
    return _ScoredVideo(totals, is_empty=max(peaks, default=0) < 128)


def open_plain_clips(run: StageRun) -> Clips:
    """Return the training samples of a stage one by one, and without augmentation."""
    data = replace(run.stage.data, features=False)
    unaugmented = replace(run.stage, augment=Augment(), data=data, batch=1, accumulate=1)
    return Clips(run.clips.readers, unaugmented, held_out=run.data.held_out)


def predict_sample(model: str, state: TrainState, sample: Sample) -> tuple[Sample, torch.Tensor]:
    """Return a sample as the network gets it, and the saliency map of each frame, (N, 1, H, W)."""
    data = state.stage.data
    batch = step.move_to_device(sample, state.device, model, data)
    with eval_mode(state.eval_network, is_in_training=True) as network, state.autocast:
        logits = network(*(batch[key] for key in data.inputs))
    frame_count = len(batch["img"].flatten(0, -4))
    maps = outputs.extract_logits(logits, frame_count, state.returns_probabilities).sigmoid().cpu()
    return batch, nn.functional.interpolate(maps, batch["img"].shape[-2:], mode="bilinear")


def choose_previews(run: StageRun) -> list[tuple[str, Sample]]:
    """Return name and sample of the first training clip of a few videos, without augmentation."""
    clips = open_plain_clips(run)
    videos = clips.anchors[:, :2]  # (dataset, video) of each sample
    starts_video = (videos[1:] != videos[:-1]).any(axis=1)
    first_samples = [0, *(np.flatnonzero(starts_video) + 1).tolist()]
    previews = []
    for sample_index in first_samples[:PREVIEWS]:
        sample = clips.batch([(0, 0, sample_index)])  # (epoch, position in the epoch, sample)
        dataset, video = sample["key"][0][:2]
        previews.append((f"{dataset}/{video}", sample))
    return previews


def render_preview(model: str, state: TrainState, sample: Sample) -> NDArray[np.uint8]:
    """Return the first frame, its ground truth and its saliency map, uint8 RGB (H, 3W, 3).

    The ground truth is left out if the recipe uses no labels.
    """
    data = state.stage.data
    batch, maps = predict_sample(model, state, sample)
    size = batch["img"].shape[-2:]

    # Each panel is (3, H, W) in 0..1.
    saliency = maps[0].expand(3, -1, -1)
    mean, std = (torch.tensor(values).view(3, 1, 1) for values in (data.mean, data.std))
    img = batch["img"].cpu().reshape(-1, 3, *size)[0] * std + mean  # undo the normalisation
    masks = [batch["gt"].cpu().reshape(-1, 1, *size)[0].expand(3, -1, -1)] if data.labels else []
    side_by_side = torch.cat((img, *masks, saliency), 2).clamp(0, 1).permute(1, 2, 0)
    return np.rint(side_by_side.numpy() * 255).astype(np.uint8)
