"""The table with a row for each frame of some datasets."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import shots
from vsodpipe.io.video.thumbnails import compare_thumbnails
from vsodpipe.manifest.schema import Video
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import duplicates
from vsodpipe.stats.columns import EVIDENCE, MEASURES
from vsodpipe.stats.duplicates import Overlap
from vsodpipe.stats.inputs import FlowChoice
from vsodpipe.stats.measure import Arrays
from vsodpipe.stats.results import VideoResults

MAX_RANGES = 3
"""The ranges of frames that a message names; the frames of further ones are counted."""
_OF_PAIRS = (
    *("motion", "camera_motion", "object_motion", "warp_error", "mask_jump"),
    "change_beside_camera",
)
"""The measures of a frame and the next, which mean nothing across a cut."""


@dataclass(frozen=True)
class FrameTable:
    """The frames of all videos, in order. In the methods, `video` is a position in `videos`."""

    videos: Sequence[tuple[Dataset, Video]]
    offsets: NDArray[Any]
    """Video v has the rows `offsets[v]` to `offsets[v + 1] - 1`."""
    columns: dict[str, NDArray[Any]]
    """The measures, with NaN where they are undefined, and the flags."""
    originals: NDArray[Any]
    """For each row, the earlier video that has its frame; -1 if there is none."""
    overlaps: Sequence[Overlap]
    measured: int
    """Number of videos whose results were not kept from an earlier run."""
    flows: Mapping[Dataset, FlowChoice] = field(default_factory=dict)

    def __len__(self) -> int:
        return int(self.offsets[-1])

    @cached_property
    def video_of_row(self) -> NDArray[Any]:
        """The video of each row."""
        return np.repeat(np.arange(len(self.videos)), np.diff(self.offsets))

    def get_rows(self, video: int) -> slice:
        """Return the rows of a video."""
        return slice(int(self.offsets[video]), int(self.offsets[video + 1]))

    def locate_row(self, row: int) -> tuple[int, int]:
        """Return the video of a row, and the position of its frame there."""
        video = int(self.video_of_row[row])
        return video, row - int(self.offsets[video])

    def name_video(self, video: int, seen_from: int | None = None) -> str:
        """Return DATASET/VIDEO, or only VIDEO if it is in the dataset of the video `seen_from`."""
        dataset, entry = self.videos[video]
        is_local = seen_from is not None and self.videos[seen_from][0] is dataset
        return entry.name if is_local else f"{dataset.name}/{entry.name}"

    def name_row(self, row: int) -> dict[str, str]:
        """Return the `dataset`, `video` and `frame` of a row."""
        video, frame = self.locate_row(row)
        dataset, entry = self.videos[video]
        name = entry.frames[frame].name
        return {"dataset": dataset.name, "video": entry.name, "frame": name}

    def list_texts(self, column: str) -> list[str]:
        """Return a column of names; an empty one is undefined."""
        if column == "duplicate_of":
            pairs = zip(self.originals.tolist(), self.video_of_row.tolist(), strict=True)
            return ["" if first < 0 else self.name_video(first, video) for first, video in pairs]
        if column == "frame":
            return [name for _, video in self.videos for name in video.list_names()]
        names = [d.name if column == "dataset" else v.name for d, v in self.videos]
        return [names[video] for video in self.video_of_row.tolist()]

    def compute_maxima(self, column: str) -> NDArray[Any]:
        """Return the largest defined value of each video; NaN if it has none."""
        return np.asarray(np.fmax.reduceat(self.columns[column], self.offsets[:-1]))

    def compute_medians(self, column: str) -> NDArray[Any]:
        """Return the median of the defined values of each video; NaN if it has none."""
        if column not in self._medians:
            self._medians[column] = self._find_medians(column)
        return self._medians[column]

    @cached_property
    def _medians(self) -> dict[str, NDArray[Any]]:
        return {}

    def _find_medians(self, column: str) -> NDArray[Any]:
        values = self.columns[column].astype(np.float64)
        ordered = values[np.lexsort((values, self.video_of_row))]  # NaN is last in each video
        starts = self.offsets[:-1]
        counts = np.add.reduceat(~np.isnan(values), starts, dtype=np.int64)
        lower = ordered[starts + np.maximum(counts - 1, 0) // 2]
        return np.asarray((lower + ordered[starts + counts // 2]) / 2)

    def describe_flow(self) -> dict[str, str]:
        """Return which flow the statistics of each dataset use."""
        return {dataset.name: flow.description for dataset, flow in self.flows.items()}


def compute_table(
    source: Source,
    reporter: Reporter,
    *,
    cluster: str | None = None,
    force: bool = False,
    with_duplicates: bool = True,
) -> FrameTable:
    """Return the table of a manifest; only videos without kept results are read, or all if `force`.

    Only `with_duplicates` are videos compared, which takes most of the memory. Raises DataError
    for data that cannot be read.
    """
    results = VideoResults(list_datasets(source), force=force, has_thumbnails=with_duplicates)
    for dataset, flow in results.flows.items():
        if any(len(video.frames) > 1 for video in dataset.videos):
            reporter.say(f"note: {dataset.name}: motion from {flow.description}")
    return assemble_table(results, results.complete(reporter, cluster))


def list_frames(source: Source) -> FrameTable:
    """Return a table with only the names and the listed cuts, for which no frame is read."""
    videos = [(dataset, video) for dataset in list_datasets(source) for video in dataset.videos]
    offsets = np.cumsum([0, *(len(video.frames) for _, video in videos)])
    is_cut = np.zeros(offsets[-1], bool)
    for start, (_, video) in zip(offsets, videos, strict=False):
        is_cut[start + np.array(video.cuts or (), np.int64)] = True
    return FrameTable(videos, offsets, {"cut": is_cut}, np.full(offsets[-1], -1), (), 0)


def assemble_table(results: VideoResults, arrays: Sequence[Arrays]) -> FrameTable:
    """Return the table of the videos of `results`, given the `arrays` of each."""
    offsets = np.cumsum([0, *(len(video.frames) for _, video in results.videos)])
    columns = {
        name: np.concatenate([video_arrays[name] for video_arrays in arrays])
        for name in (*MEASURES, *EVIDENCE)
    }
    columns["cut"] = np.zeros(offsets[-1], bool)
    for start, (_, video), video_arrays in zip(offsets, results.videos, arrays, strict=False):
        cuts = _detect_cuts(video_arrays["thumbnails"]) if video.cuts is None else video.cuts
        columns["cut"][start + np.array(cuts, np.int64)] = True
    _end_shots(columns, offsets)
    if not results.has_thumbnails:
        originals = np.broadcast_to(-1, offsets[-1])
        return FrameTable(
            results.videos, offsets, columns, originals, (), len(results.missing), results.flows
        )
    overlaps = duplicates.find_overlaps([video_arrays["thumbnails"] for video_arrays in arrays])
    originals = _find_originals(overlaps, offsets)
    columns["duplicate"] = originals >= 0
    return FrameTable(
        results.videos, offsets, columns, originals, overlaps, len(results.missing), results.flows
    )


def _detect_cuts(thumbnails: NDArray[Any]) -> list[int]:
    return shots.find_cuts([compare_thumbnails(*pair) for pair in pairwise(thumbnails)])


def _end_shots(columns: dict[str, NDArray[Any]], offsets: NDArray[Any]) -> None:
    """Clear the measures across cuts. The neighbour of a shot's last mask is the one before."""
    last_rows = np.union1d(np.flatnonzero(columns["cut"]), offsets[1:]) - 1
    for name in _OF_PAIRS:
        columns[name][last_rows] = np.nan
    columns["mask_jump"][last_rows] = columns["mask_jump"][last_rows - 1]


def _find_originals(overlaps: Sequence[Overlap], offsets: NDArray[Any]) -> NDArray[Any]:
    """Return for each row the first video that has its frame, if that is an earlier one, or -1."""
    originals = np.full(offsets[-1], -1)
    for overlap in overlaps:
        inherited = np.unique(originals[offsets[overlap.earlier_video] + overlap.earlier_frames])
        is_copy_of_copy = len(inherited) == 1 and inherited[0] >= 0
        original = inherited[0] if is_copy_of_copy else overlap.earlier_video
        rows = offsets[overlap.video] + overlap.frames
        originals[rows[(originals[rows] < 0) | (originals[rows] > original)]] = original
    return originals


def format_ranges(video: Video, frames: NDArray[Any]) -> str:
    """Return some frames of a video, given by position, as `frames 00003 to 00007, 00012`."""
    runs = list(_split_runs(frames))
    shown = runs[:MAX_RANGES]
    names = [(video.frames[first].name, video.frames[last].name) for first, last in shown]
    text = ", ".join(first if first == last else f"{first} to {last}" for first, last in names)
    rest = sum(last - first + 1 for first, last in runs[MAX_RANGES:])
    noun = "frames" if len(frames) > 1 else "frame"
    return f"{noun} {text}{f' and {rest} more' if rest else ''}"


def _split_runs(frames: NDArray[Any]) -> Iterator[tuple[int, int]]:
    edges = [0, *(np.flatnonzero(np.diff(frames) > 1) + 1), len(frames)]
    for start, end in pairwise(edges):
        yield int(frames[start]), int(frames[end - 1])
