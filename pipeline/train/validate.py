"""Validation during training, and pictures of a few fixed samples.

These scores only serve to choose the best weights. Use `vsodpipe test` and `vsodpipe eval` for
results to publish.
"""

import math
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import numpy as np
import torch
from numpy.typing import NDArray
from torch import nn

from vsodpipe.errors import UsageError
from vsodpipe.manifest.schema import Split
from vsodpipe.models import outputs
from vsodpipe.models.recipe import Augment, Stage
from vsodpipe.predict.inference.frame_predictor import FramePredictor, Saliency, evaluating
from vsodpipe.runtime.background import run_behind
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.metrics.frame import FrameScores, frame_scores
from vsodpipe.stream.readers import Files, Sample
from vsodpipe.train import data as train_data
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.run_folder import Job
from vsodpipe.train.state import TrainState

SCORES = ("j", "f_boundary", "s", "f_adaptive", "mae")
"""Metrics, as fields of `FrameScores`."""
WAITING = 8
"""Maximum number of maps waiting to be scored."""
PICTURES = 4
"""Number of samples to log every epoch."""


def scores(
    job: Job, state: TrainState, splits: Sequence[Split], say: Callable[[str], None]
) -> dict[str, float]:
    """Return the mean scores on `splits`: over frames, then videos, then data sets.

    Maps are 8-bit at mask size, as from `vsodpipe test`. Processes share the videos. Raises
    UsageError if there are no masks.
    """
    videos = [(split, number) for split in splits for number in range(len(split.videos))]
    own = []
    with evaluating(state.delivered) as network:
        device, stop = str(state.device), threading.Event()
        predictor = FramePredictor(job.model, network, state.stage, device, 0, None, stop, say)
        for split, number in videos[job.ranks.rank :: job.ranks.world]:
            own.append((split.dataset, _video(predictor, Files(job.source, split), number)))
    by_dataset: dict[str, list[dict[str, float]]] = {}
    for dataset, row in (item for part in job.ranks.gather(own) for item in part):
        if row:
            by_dataset.setdefault(dataset, []).append(row)
    if not by_dataset:
        names = ", ".join(split.dataset for split in splits)
        raise UsageError(f"recipe key validate.split: {names} has no masks.")
    sets = by_dataset.values()
    return {n: float(np.mean([np.mean([row[n] for row in s]) for s in sets])) for n in SCORES}


def better(stage: Stage, found: dict[str, float], best: float | None) -> bool:
    """Return whether the scores are better than `best`, by the recipe's metric."""
    value = found[stage.validate.metric]
    if best is None or math.isnan(best):
        return True
    return value < best if stage.validate.metric == "mae" else value > best


def _video(predictor: FramePredictor, files: Files, video: int) -> dict[str, float]:
    """Return the mean scores over the annotated frames of a video; empty if there are none."""
    annotated = files.annotated(video)
    frames: list[FrameScores] = []

    def score(frame: int, saliency: Saliency) -> None:
        gt = files.read(video, frame, "gt").view(bool)
        prediction = predictor.finished(files, video, frame, saliency)
        frames.append(frame_scores(prediction, gt, frozenset(SCORES)))

    with run_behind(1, WAITING) as run:  # score in the background
        for frame, saliency in predictor.video(files, video):
            if annotated[frame]:
                run(partial(score, frame, saliency))
    return {n: float(np.mean([getattr(s, n) for s in frames])) for n in SCORES} if frames else {}


def fixed_samples(
    job: Job, stage: Stage, data: train_data.StageData, reporter: Reporter
) -> list[tuple[str, Sample]]:
    """Return name and sample of the first training clip of a few videos, without augmentation."""
    plain = replace(stage, augment=Augment(), data=replace(stage.data, features=False))
    clips = train_data.clips(plain, data, job, Distributed(), reporter)
    firsts: dict[tuple[int, int], int] = {}
    for number, (reader, video, _) in enumerate(np.asarray(clips.anchors).tolist()):
        firsts.setdefault((reader, video), number)
    samples = [clips.batch([(0, 0, number)]) for number in list(firsts.values())[:PICTURES]]
    return [("/".join(sample["key"][0][:2]), sample) for sample in samples]


def picture(model: str, state: TrainState, sample: Sample) -> NDArray[np.uint8]:
    """Return the first frame with its mask and map side by side, uint8 RGB (H, 3W, 3).

    The mask is left out if the recipe uses no labels.
    """
    data = state.stage.data
    batch = train_data.on_device(sample, state.device, model, data)
    with evaluating(state.delivered) as network, state.autocast:
        logits = network(*(batch[key] for key in data.inputs))
    shape = batch["img"].shape[-2:]
    frames = len(batch["img"].flatten(0, -4))
    first = outputs.saliency(logits, frames, state.probabilities)[:1].sigmoid().cpu()
    saliency = nn.functional.interpolate(first, shape, mode="bilinear")[0].expand(3, -1, -1)
    mean, std = (torch.tensor(values).view(3, 1, 1) for values in (data.mean, data.std))
    img = batch["img"].cpu().reshape(-1, 3, *shape)[0] * std + mean
    masks = [batch["gt"].cpu().reshape(-1, 1, *shape)[0].expand(3, -1, -1)] if data.labels else []
    row = torch.cat((img, *masks, saliency), 2).clamp(0, 1).permute(1, 2, 0)
    return np.rint(row.numpy() * 255).astype(np.uint8)
