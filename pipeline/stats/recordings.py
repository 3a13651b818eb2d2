"""Finding videos that share no frame, but are pieces of one recording: by names, or by content."""

import re
from collections.abc import Iterator, Sequence

import numpy as np

from vsodpipe.datasets.naming import frame_names
from vsodpipe.manifest.schema import Video
from vsodpipe.stats.candidates import find_candidates
from vsodpipe.stats.thumbnails import MAX_DISTANCE, Thumbnails, measure_lengths, normalise

EDGE_FRAMES = 3
"""Frames at the end of a video and at the start of another that are compared."""
MIN_STEP = 1.0
"""Change between two frames in grey levels below which nothing moves, so that nothing is proven."""
MAX_SEAM_RATIO = 1.3
"""Factor by which the step from one piece to the next may exceed the steps before and after it."""
MIN_PROGRESS = 1.1
"""Factor by which the distance has to grow with each frame further from the seam."""
_PIECE_NUMBER = re.compile(
    r"(?<=.)[-_ .](shot|scene|part|piece|seg|segment|chunk)[-_ .]?\d+$"  # race_shot2, a-Scene-002
    r"|(?<=_g\d\d)_c\d+$"  # as in UCF101: v_Walk_g01_c02
    r"|(?<=^[\w-]{11})_00\d{4}_00\d{4}$",  # as in Kinetics: a YouTube ID, and seconds
    re.IGNORECASE,
)
"""The end of the name of one piece of a recording."""
_PIECE_PATTERNS = {"YouTube-Objects": re.compile(r"_\d+$")}
"""The same for published datasets, by their name."""


def name_recording(dataset: str, video: str) -> str:
    """Return the name of the recording that `video` is a piece of; its own if it is none."""
    return _PIECE_PATTERNS.get(dataset.rpartition("_")[0], _PIECE_NUMBER).sub("", video)


def are_numbered_as_one(first: Video, second: Video) -> bool:
    """Return whether the frame numbers of two videos interleave, or continue each other."""
    names = [*first.list_names(), *second.list_names()]
    if first.size != second.size or len(set(names)) < len(names):
        return False
    numbers = frame_names.parse_frame_numbers(names)
    if len(numbers) < len(names):
        return False
    first_numbers, second_numbers = (
        sorted(numbers[n] for n in video.list_names()) for video in (first, second)
    )
    if not set(first_numbers).isdisjoint(second_numbers):
        return False  # each video numbers its own frames
    step = min([*np.diff(first_numbers), *np.diff(second_numbers)], default=1)
    gap = max(first_numbers[0], second_numbers[0]) - min(first_numbers[-1], second_numbers[-1])
    return bool(gap <= step)


def find_continuations(videos: Sequence[Thumbnails]) -> Iterator[tuple[int, int]]:
    """Yield the numbers of two videos, of which the second begins where the first ends."""
    long_videos = [number for number, video in enumerate(videos) if len(video) > EDGE_FRAMES]
    if len(long_videos) < 2:
        return
    tails = [videos[number][-EDGE_FRAMES:] for number in long_videos]
    heads = [videos[number][:EDGE_FRAMES] for number in long_videos]
    owners = long_videos * 2
    pairs = {
        (owners[candidate.earlier_video], owners[candidate.video])
        for candidate in find_candidates([*tails, *heads], owners)
    }
    for first, second in sorted(pairs | {(second, first) for first, second in pairs}):
        if _is_continued(videos[first][-EDGE_FRAMES:], videos[second][:EDGE_FRAMES]):
            yield first, second


def _is_continued(tail: Thumbnails, head: Thumbnails) -> bool:
    """Return whether the motion at the end of a video goes on at the start of another."""
    frames = normalise(np.concatenate([tail, head]))
    if frames.is_flat.any():
        return False
    earlier = frames.cells[:EDGE_FRAMES][::-1]
    later = frames.cells[EDGE_FRAMES:]
    steps = [measure_lengths(np.diff(side, axis=0)).max() for side in (earlier, later)]
    forward = measure_lengths(later - earlier[0])
    backward = measure_lengths(earlier - later[0])
    seam = forward[0]
    is_moving = min(steps) * frames.contrast.mean() > MIN_STEP
    is_near = seam < min(MAX_SEAM_RATIO * max(steps), MAX_DISTANCE)
    is_progressing = min(forward[1:].min(), backward[1:].min()) > MIN_PROGRESS * seam
    return bool(is_moving and is_near and is_progressing)
