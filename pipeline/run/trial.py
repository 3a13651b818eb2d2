"""Estimate the time of training and inference from a few real steps on a few of the frames.

The trial has a data root, flow and run folders of its own, in a temporary folder.
"""

import math
import os
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.arrays import get_file_array
from vsodpipe.datasets import array_files, catalogue
from vsodpipe.datasets.card import PRIVATE_FOLDER, load_cards
from vsodpipe.datasets.catalogue import get_group_and_split
from vsodpipe.errors import DataError, Interrupted, UsageError
from vsodpipe.flows import job as flow_job
from vsodpipe.io.files import link_or_copy, read_bytes, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.models.recipe import Stage
from vsodpipe.predict import default
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.run import inference, manifests, training
from vsodpipe.run.datasets import BenchmarkSplit, Splits, find_splits, has_videos
from vsodpipe.run.failures import describe_failure
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime.progress import Counter, Reporter

STEPS = 4
"""Training steps of each stage. The first one warms up, and does not count."""
FRAMES = 16
"""Frames of each dataset; training data has one batch more."""


@dataclass(frozen=True)
class Timing:
    """What the trial of a network has found; None for what it could not measure."""

    training_seconds: float | None = None
    """All steps on the whole data, without packing, caching features and validation."""
    seconds_per_frame: float | None = None
    """Of `vsodpipe test`, with reading the frames and writing the maps."""
    failure: str = ""


class _Stopwatch(Reporter):
    """A silent reporter that adds up the time of its tasks."""

    def __init__(self) -> None:
        super().__init__(quiet=True)
        self.console.quiet = True
        self.seconds = 0.0

    @contextmanager
    def task(self, title: str, total: int, unit: str, done: int = 0) -> Iterator[Counter]:
        started = time.monotonic()
        yield Counter(title, total, unit, done)
        self.seconds += time.monotonic() - started


def time_networks(
    networks: Sequence[Network], splits: Splits, root: Path, options: RunOptions, reporter: Reporter
) -> dict[str, Timing]:
    """Return the timing of each network by its name; `root` is the data root of `splits`."""
    networks = [network for network in networks if _is_measurable(network)]
    if not networks:
        return {}
    batch = max((stage.batch for network in networks for stage in network.stages), default=0)
    timings = {}
    with tempfile.TemporaryDirectory(prefix="vsodpipe-trial-") as name:
        folder = Path(name)
        options = replace(
            options,
            name=get_group_and_split(load_cards(root), splits.own[0].name)[0],
            data=folder / "datasets",
            manifests=folder / "manifests",
            cluster=None,
        )
        for dataset in splits.datasets:
            count = FRAMES if dataset.name in splits.test_names else FRAMES + batch
            is_part = splits.held_out_of and dataset in splits.own
            origin = splits.held_out_of if is_part else dataset.name
            (member,) = (m for m in splits.members if m.dataset.name == origin)
            _link_frames(dataset, member, count, options.root / dataset.name)
        if (root / PRIVATE_FOLDER).is_dir():  # the user's own cards
            shutil.copytree(root / PRIVATE_FOLDER, options.root / PRIVATE_FOLDER)
        try:
            sample = _prepare_sample(options)
        except (DataError, UsageError) as error:  # such as no mask in these few frames
            reporter.warn(f"the networks cannot be timed on the first frames: {error}")
            return {}
        for network in networks:
            reporter.say(f"timing {network.name} on a few frames")
            try:
                timings[network.name] = _time_network(network, splits, sample, options, folder)
            except Interrupted:
                raise KeyboardInterrupt from None  # there is nothing to continue
            except Exception as error:  # also of the user's own code
                timings[network.name] = Timing(failure=describe_failure(error))
    return timings


def _is_measurable(network: Network) -> bool:
    """Return whether a trial works: a2s-v2 chooses its stages itself, and downloads must wait."""
    if network.run is None:
        return default.is_available_offline(network.model)
    return bool(network.stages) or training.is_trained(network)


def _link_frames(
    dataset: catalogue.DatasetFolder, member: BenchmarkSplit, count: int, target: Path
) -> None:
    """Link about `count` frames of the first videos of `dataset` into the folder `target`.

    `dataset` is `member`, or a part of it. The frames of a store or manifest are copied.
    """
    whole_videos = {video.name: video for video in member.dataset.videos}
    for video in dataset.videos:
        frames = whole_videos[video.name].frames[: max(count, FRAMES)]
        for frame in frames:
            for kind, file in frame.files().items():
                if kind == "flow":
                    continue
                folder = get_file_array(kind).folder
                if member.listed is not None:
                    copy = target / video.name / folder / f"{frame.name}{file.suffix}"
                    write_bytes(copy, _read_as_file(member.listed, kind, file.as_posix()))
                    continue
                link = target / os.path.relpath(file, member.dataset.root)
                link.parent.mkdir(parents=True, exist_ok=True)
                link_or_copy(file, link)
        count -= len(frames)
        if count <= 0:
            return


def _read_as_file(dataset: Dataset, kind: str, relative: str) -> bytes:
    if dataset.is_stored:
        return array_files.encode_array(get_file_array(kind), dataset.read_stored(relative))[1]
    return read_bytes(dataset.locate_file(relative))


def _prepare_sample(options: RunOptions) -> Source:
    """Return the manifest of the linked frames, with the cheapest flow: any takes equally long."""
    for dataset in filter(has_videos, find_splits(options, options.root).datasets):
        job = flow_job.JobOptions(
            names=[dataset.name], engine="dis", preset="ultrafast", data=options.root
        )
        flow_job.run(job, _Stopwatch())
    return manifests.write_manifest(options, find_splits(options, options.root), _Stopwatch())


def _time_network(
    network: Network, splits: Splits, sample: Source, options: RunOptions, folder: Path
) -> Timing:
    run_dir = folder / "runs" / network.name
    trial = replace(network, maps=run_dir / "maps")
    training_seconds = None
    if not training.is_trained(network):
        trial = replace(trial, run=run_dir, stages=tuple(map(_shorten_stage, network.stages)))
        training.pack_stores(trial, sample, options, _Stopwatch())
        training.train(trial, sample, options, _Stopwatch())
        step_seconds = training.read_step_seconds(run_dir)
        trained_on = training.read_metadata(run_dir)["trained_on"]
        training_seconds = sum(
            statistics.median(step_seconds[stage.name][1:])
            * _count_steps(stage, [d for d in splits.datasets if d.name in trained_on[stage.name]])
            for stage in network.stages
        )
    stopwatch = _Stopwatch()
    inference.write_maps(trial, sample, splits.test_names, options, stopwatch)
    frames = sum(sample.split(name).frames for name in splits.test_names)
    return Timing(training_seconds, stopwatch.seconds / frames)


def _shorten_stage(stage: Stage) -> Stage:
    """Return `stage` with `STEPS` epochs of one step, as the sample may fill only one batch."""
    validate = replace(stage.validate, split="none")
    shortened = replace(stage, epochs=STEPS, steps_per_epoch=1, min_steps=0, validate=validate)
    return replace(shortened, optim=replace(stage.optim, warmup_steps=0), ema_from_start=False)


def _count_steps(stage: Stage, datasets: Sequence[catalogue.DatasetFolder]) -> int:
    """Return about how many steps `stage` takes on the whole of its `datasets`."""
    samples = 0
    for dataset in datasets:
        stride = stage.data.anchor_stride.get(dataset.name, 1)
        for video in dataset.videos:
            anchors = sum(frame.gt is not None or not stage.data.labels for frame in video.frames)
            draws = stage.data.clips_per_video if anchors and len(video.frames) > 1 else 0
            samples += draws or math.ceil(anchors / stride)
    batches = max(1, samples // stage.batch, stage.min_epoch_steps)
    return stage.epochs * min(batches, stage.steps_per_epoch or batches)
