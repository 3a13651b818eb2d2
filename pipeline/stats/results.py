"""The measures of videos, computed once and kept.

Each video has two files in `vsodpipe/stats` of the user's cache folder: its thumbnails, and its
measures. A file is named by a hash of its provenance, which it also holds. So it is found for the
same content under any name and in any manifest, and an interrupted run loses one batch at most.
"""

import hashlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import cv2
import safetensors.numpy
from safetensors import SafetensorError

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError
from vsodpipe.io import derived
from vsodpipe.io.files import write_bytes
from vsodpipe.io.fingerprints import locate_cache
from vsodpipe.manifest.schema import Video
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime import cluster as clusters
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.opencv import use_one_thread
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import measure
from vsodpipe.stats.inputs import (
    FlowChoice,
    choose_flow,
    fingerprint_inputs,
    list_arrays,
    restore_native_sizes,
)
from vsodpipe.stats.measure import Arrays

BATCH_FRAMES = 128
"""Short videos are joined to tasks of at least this many frames."""
THREAD_BYTES = 2**27
"""Memory of a thread that measures, with the frames that it reads ahead."""
_FRAME_INPUTS = ("img", "size", "location")
"""The inputs that thumbnails depend on."""


@dataclass(frozen=True)
class _Batch:
    """Videos of one dataset to measure in one task."""

    dataset: Dataset
    numbers: list[int]
    """Their positions among the videos of all datasets."""
    arrays: list[str]
    """The arrays that are read."""
    frames_only: bool


class VideoResults:
    """The measures of all videos of some datasets; with `frames_only`, just their thumbnails.

    It starts with what is kept, unless `force`. `complete` computes the rest. Unless it
    `has_thumbnails`, these stay in memory only for videos whose cuts are yet to be found.
    """

    def __init__(
        self,
        datasets: Sequence[Dataset],
        *,
        frames_only: bool = False,
        force: bool = False,
        has_thumbnails: bool = True,
    ) -> None:
        self.datasets = datasets = [restore_native_sizes(dataset) for dataset in datasets]
        self.flows = {d: FlowChoice() if frames_only else choose_flow(d) for d in datasets}
        self.has_thumbnails = has_thumbnails
        self.videos = [(dataset, video) for dataset in datasets for video in dataset.videos]
        self._frames_only = frames_only
        self._inputs = [
            inputs
            for dataset in datasets
            for inputs in fingerprint_inputs(dataset, self._list_arrays(dataset))
        ]
        self._arrays = [None if force else self._load(number) for number in range(len(self.videos))]
        self.missing = [number for number, arrays in enumerate(self._arrays) if arrays is None]
        """Positions of the videos that were not kept."""

    @property
    def missing_frames(self) -> int:
        """Number of frames that `complete` has to read."""
        return sum(len(self.videos[number][1].frames) for number in self.missing)

    def compute_fingerprint(self) -> str:
        """Return a hash of the names, the cuts and the content of all videos."""
        names = [
            (dataset.name, video.name, video.cuts, video.list_names())
            for dataset, video in self.videos
        ]
        return hashlib.sha256(ascii((names, self._inputs)).encode()).hexdigest()[:16]

    def complete(self, reporter: Reporter, cluster: str | None = None) -> list[Arrays]:
        """Return the arrays of every video. Raises DataError for data that cannot be read."""
        if self.missing:
            self._measure_missing(reporter, cluster)
        return [arrays for arrays in self._arrays if arrays is not None]

    def _measure_missing(self, reporter: Reporter, cluster: str | None) -> None:
        total = sum(dataset.split.frames for dataset in self.datasets)
        title = "read thumbnails" if self._frames_only else "compute frame statistics"
        is_writable = True
        with (
            reporter.task(title, total, "frame", total - self.missing_frames) as counter,
            use_one_thread(),  # around all threads, as the setting is global
            closing(
                clusters.map_unordered(
                    _measure_batch,
                    self._form_batches(),
                    cluster,
                    advance=counter.advance,
                    say=reporter.say,
                    threads=choose_threads(THREAD_BYTES),
                )
            ) as batches,
        ):
            for batch, results in batches:
                self._check_unchanged(batch)
                for number, arrays in zip(batch.numbers, results, strict=True):
                    self._arrays[number] = self._drop_unneeded(number, arrays)
                    is_writable = is_writable and self.save(number, arrays, reporter)

    def _list_arrays(self, dataset: Dataset) -> list[str]:
        return list_arrays(dataset, self.flows[dataset], frames_only=self._frames_only)

    def _form_batches(self) -> Iterator[_Batch]:
        numbers: list[int] = []
        frames = 0
        for number, following in zip(self.missing, [*self.missing[1:], None], strict=True):
            dataset, video = self.videos[number]
            numbers.append(number)
            frames += len(video.frames)
            is_last = following is None or self.videos[following][0] is not dataset
            if is_last or frames >= BATCH_FRAMES:
                videos = [self.videos[number][1] for number in numbers]
                part = dataset.extract(videos, with_masks=not self._frames_only)
                yield _Batch(part, numbers, self._list_arrays(dataset), self._frames_only)
                numbers = []
                frames = 0

    def _check_unchanged(self, batch: _Batch) -> None:
        latest = fingerprint_inputs(batch.dataset, batch.arrays)
        for number, inputs in zip(batch.numbers, latest, strict=True):
            dataset, video = self.videos[number]
            record = derived.Record("vsodpipe stats", {}, self._inputs[number])
            derived.check_unchanged(f"{dataset.name}/{video.name}", record, inputs.copy)

    def _make_records(self, number: int) -> dict[str, derived.Record]:
        """Return the provenance of the `thumbnails` of a video, and of its `measures`."""
        inputs = self._inputs[number]
        frame_inputs = {key: value for key, value in inputs.items() if key in _FRAME_INPUTS}
        settings = {"version": measure.VERSION, "opencv": cv2.__version__}
        parts = {"thumbnails": frame_inputs, **({} if self._frames_only else {"measures": inputs})}
        return {
            part: derived.Record("vsodpipe stats", {"part": part, **settings}, part_inputs)
            for part, part_inputs in parts.items()
        }

    def _load(self, number: int) -> Arrays | None:
        """Return the kept arrays of a video; None if any are missing or damaged."""
        arrays: Arrays = {}
        try:
            for record in self._make_records(number).values():
                arrays |= safetensors.numpy.load(_locate_file(record).read_bytes())
        except OSError, SafetensorError:
            return None
        frames = len(self.videos[number][1].frames)
        is_whole = {len(values) for values in arrays.values()} == {frames}
        return self._drop_unneeded(number, arrays) if is_whole else None

    def _drop_unneeded(self, number: int, arrays: Arrays) -> Arrays:
        if self.has_thumbnails or self.videos[number][1].cuts is None:
            return arrays
        return {name: values for name, values in arrays.items() if name != "thumbnails"}

    def save(self, number: int, arrays: Arrays, reporter: Reporter) -> bool:
        """Keep the arrays of a video. Warns and returns False if that is not possible."""
        try:
            for part, record in self._make_records(number).items():
                is_thumbnails = part == "thumbnails"
                part_arrays = {
                    k: v for k, v in arrays.items() if (k == "thumbnails") == is_thumbnails
                }
                metadata = {"provenance": record.dump().decode()}
                write_bytes(_locate_file(record), safetensors.numpy.save(part_arrays, metadata))
        except VsodpipeError as error:
            reporter.warn(f"the statistics are not kept; XDG_CACHE_HOME sets the folder. {error}")
            return False
        return True


def keep_part(dataset: Dataset, video: Video, positions: Sequence[int], reporter: Reporter) -> bool:
    """Keep the thumbnails of some frames of `video` as those of a video, if all are kept.

    Warns and returns False if they cannot be written.
    """
    part = video.keep_frames(positions)
    whole_results, part_results = (
        VideoResults([dataset.select_videos([v])], frames_only=True) for v in (video, part)
    )
    if whole_results.missing or not part_results.missing:
        return True
    (arrays,) = whole_results.complete(reporter)
    return part_results.save(0, {"thumbnails": arrays["thumbnails"][positions]}, reporter)


def locate_results() -> Path:
    """Return the folder of the kept results, which may be deleted at any time."""
    return locate_cache() / record_files.STATS_CACHE


def _locate_file(record: derived.Record) -> Path:
    key = hashlib.sha256(record.dump()).hexdigest()[:24]
    return locate_results() / key[:2] / f"{key[2:]}.safetensors"


def _measure_batch(batch: _Batch, advance: Callable[[], None]) -> tuple[_Batch, list[Arrays]]:
    measure_video = partial(measure.measure_video, has_vectors="flow" in batch.arrays)
    function = measure.make_thumbnails if batch.frames_only else measure_video
    dataset = batch.dataset.read_ahead(batch.arrays)
    with use_one_thread():  # on images this small, more threads only cost time
        return batch, [function(dataset, video, advance) for video in dataset.videos]
