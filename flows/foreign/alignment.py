"""Find out which frames N - 1 flow files of another program belong to.

File i describes the motion between frames i and i + 1. Forward flow belongs to the first of them,
backward flow to the second. The numbers in the file names do not tell which it is: many programs
number forward flow from 1. So `align_flow_files` tests which direction fits the frames' content.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe import flows
from vsodpipe.errors import DataError, counted
from vsodpipe.flows import Flow, Image, warping
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.foreign import foreign_size
from vsodpipe.flows.foreign.vector_check import SAMPLED_PAIRS, FramePair
from vsodpipe.io import images
from vsodpipe.runtime.progress import Reporter

Direction = Literal["forward", "backward"]

MAX_PAIRS = 5
"""Frame pairs of a video to examine, at most; the first clear one decides."""
MIN_MOTION = 0.25
"""Pixels that move less (px) look the same in both directions."""
ERROR_RATIO = 0.6
"""A direction is clear if its warping error is below this share of the other's."""
ERROR_FLOOR = 0.5
"""Grey levels added to both warping errors, so that noise does not decide."""
MIN_SIMILARITY = 0.7
"""Cosine similarity from which a flow image shows the same motion as our estimate."""
SIMILARITY_MARGIN = 0.4
"""Lead over the other direction that it also needs."""
MAX_SIDE = 320
"""Longest side (px) at which flow is estimated for that comparison."""


@dataclass(frozen=True)
class VideoFlow:
    """The frames of a video in order, and its flow files, both by frame name."""

    frames: Mapping[str, Path]
    flows: Mapping[str, Path]
    read_vectors: Callable[[Path], Flow] | None = None
    """None if the files are flow images."""

    @property
    def named_direction(self) -> Direction | None:
        """The direction that the file numbers suggest.

        It is forward if only the last frame lacks a file, backward if only the first does, and
        otherwise None.
        """
        names = list(self.frames)
        missing = [name for name in names if name not in self.flows]
        if len(names) < 2 or missing not in (names[:1], names[-1:]):
            return None
        return "backward" if missing == names[:1] else "forward"

    def list_flow_files(self) -> list[Path]:
        """Return the flow files in the order of the frames."""
        return [self.flows[name] for name in self.frames if name in self.flows]


def align_flow_files(
    dataset: str, videos: Mapping[str, VideoFlow], reporter: Reporter
) -> dict[str, dict[str, Path]]:
    """Assign the flow files to the frames that they belong to, and report unusual cases.

    If a video moves too little to show its direction, it takes the direction of the videos that are
    numbered in the same way, provided that they agree. Otherwise, files that begin with the
    first frame are forward flow, and those that begin with the second raise DataError.

    Returns:
        Video name -> frame name -> flow file.
    """
    named_directions: dict[str, Direction] = {}  # what the file numbers suggest
    measured_directions: dict[str, Direction | None] = {}  # what the frames show
    for name, video in videos.items():
        if named_direction := video.named_direction:
            named_directions[name] = named_direction
            # Flow images are weak evidence, so they are only examined for unusual numbers.
            if named_direction == "backward" or video.read_vectors:
                measured_directions[name] = detect_direction(video)
    # direction by file numbers -> the directions measured in videos that are numbered so
    verdicts: dict[Direction, set[Direction]] = {"forward": set(), "backward": set()}
    for name, direction in measured_directions.items():
        if direction:
            verdicts[named_directions[name]].add(direction)

    aligned_files = {name: dict(video.flows) for name, video in videos.items()}
    outcomes: Counter[tuple[Direction, Direction]] = Counter()
    for name, direction in measured_directions.items():
        peer_directions = verdicts[named_directions[name]]
        if direction is None and len(peer_directions) == 1:
            (direction,) = peer_directions
        if direction is None:
            if named_directions[name] == "backward":
                raise DataError(
                    f"{dataset}: the first frame of {name} has no flow file, and the frames do not "
                    "show why. If the files are forward flow numbered from 1, give each the number "
                    "of the frame before. If they are backward flow, copy the first of them for "
                    "the first frame."
                )
            continue
        frames = list(videos[name].frames)
        source_frames = frames[:-1] if direction == "forward" else frames[1:]
        aligned_files[name] = dict(zip(source_frames, videos[name].list_flow_files(), strict=True))
        outcomes[named_directions[name], direction] += 1
    for outcome, count in outcomes.items():
        if outcome in _NOTES:
            reporter.say(f"note: {dataset}: in {counted(count, 'video')}, {_NOTES[outcome]}")
    return aligned_files


_NOTES: dict[tuple[Direction, Direction], str] = {
    ("backward", "forward"): (
        "the flow files are numbered from the second frame, but the frames show that they are "
        "forward flow: the first file is used for the first frame, and so on"
    ),
    ("backward", "backward"): "the frames show that the flow is backward, to the frame before",
    ("forward", "backward"): (
        "the flow files are numbered from the first frame, but the frames show that they are "
        "backward flow: the first file is used for the second frame, and so on"
    ),
}
"""By the direction that the numbers suggest, and the true one."""


def detect_direction(video: VideoFlow) -> Direction | None:
    """Return the direction of N - 1 flow files for N frames; None if the frames do not show it."""
    frames = list(video.frames.values())
    files = video.list_flow_files()
    for number in images.sample_evenly(range(len(files)), MAX_PAIRS):
        first, second = (images.read_image(frame) for frame in frames[number : number + 2])
        read_flow = video.read_vectors or images.read_image
        field = read_flow(files[number])
        if foreign_size.choose_change(field.shape[:2], first.shape[:2]):
            field = foreign_size.fit_flow(files[number], field, first.shape[:2])
        if not field.shape[:2] == first.shape[:2] == second.shape[:2]:
            return None  # reported by the caller's check of sizes
        compare = (
            _detect_direction_by_warping if video.read_vectors else _detect_direction_by_colours
        )
        if direction := compare(first, second, field):
            return direction
    return None


def sample_pairs(videos: Sequence[VideoFlow]) -> Iterator[FramePair]:
    """Yield a few frames that have vectors, each with the frame that these lead to."""
    candidates = []
    for video in images.sample_evenly(videos, SAMPLED_PAIRS):
        names = list(video.frames)[:: -1 if video.named_direction == "backward" else 1]
        candidates += [(video, *pair) for pair in pairwise(names)]
    for video, name, target in images.sample_evenly(candidates, SAMPLED_PAIRS):
        if video.read_vectors is None:
            continue
        first, second = (images.read_image(video.frames[frame]) for frame in (name, target))
        if first.shape == second.shape:  # the caller's check of sizes reports others
            file = video.flows[name]
            flow = foreign_size.fit_flow(file, video.read_vectors(file), first.shape[:2])
            yield FramePair(first, second, flow)


def _detect_direction_by_warping(
    first: Image, second: Image, flow: NDArray[np.generic]
) -> Direction | None:
    """Return the direction in which the flow warps one frame onto the other."""
    vectors = flow.astype(np.float32)
    targets = warping.make_pixel_grid(*flow.shape[:2]) + vectors
    is_used = warping.is_inside(targets) & (np.linalg.norm(vectors, axis=2) > MIN_MOTION)
    if not is_used.any():
        return None

    def measure_error(source: Image, target: Image) -> float:
        warped = warping.warp_image(target, targets)
        green_error = cv2.mean(cv2.absdiff(warped, source), is_used.astype(np.uint8))[1]
        return green_error + ERROR_FLOOR

    forward_error = measure_error(first, second)
    backward_error = measure_error(second, first)
    if min(forward_error, backward_error) > ERROR_RATIO * max(forward_error, backward_error):
        return None
    # The better direction may still be wrong, as for swapped axes.
    is_forward = forward_error < backward_error
    pair = FramePair(first, second, vectors) if is_forward else FramePair(second, first, vectors)
    if pair.shows_motion and pair.describe_misfit():
        return None
    return "forward" if is_forward else "backward"


def _detect_direction_by_colours(
    first: Image, second: Image, image: NDArray[np.generic]
) -> Direction | None:
    """Estimate the flow both ways with DIS; return the direction that resembles the flow `image`.

    Returns None if neither direction is clearly more similar.
    """
    engine = flows.create("dis", max_side=MAX_SIDE)
    (estimates,) = engine.clip([first, second], "both")
    chroma = _normalise_chroma(image)
    forward, backward = (
        float((chroma * _normalise_chroma(flow_to_picture(flow))).sum()) for flow in estimates
    )
    if max(forward, backward) < MIN_SIMILARITY or abs(forward - backward) < SIMILARITY_MARGIN:
        return None
    return "forward" if forward > backward else "backward"


def _normalise_chroma(image: NDArray[np.generic]) -> NDArray[np.float32]:
    """Return the colours of an image without their brightness, as a vector of length 1."""
    levels = image.astype(np.float32)
    chroma = levels - levels.mean(axis=2, keepdims=True)
    return np.asarray(chroma / max(float(np.linalg.norm(chroma)), 1.0), np.float32)
