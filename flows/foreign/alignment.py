"""Find out which frames N - 1 flow files of another program belong to.

File i describes the motion between frames i and i + 1. Forward flow belongs to the first of them,
backward flow to the second. The numbers in the file names do not tell which it is: many programs
number forward flow from 1. So `align_flow_files` tests which direction fits the frames' content.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe import flows
from vsodpipe.errors import counted, few
from vsodpipe.flows import Flow, Image, warping
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.foreign import foreign_size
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
        """The direction by the files' numbers; None unless just the first or last is missing."""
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
    """Return the flow file of each frame of each video, and report what was found or assumed.

    A video with too little motion follows the others if they agree, and else its file numbers.
    """
    named_directions: dict[str, Direction] = {}  # what the file numbers suggest
    measured_directions: dict[str, Direction | None] = {}  # what the frames show
    for name, video in videos.items():
        if named_direction := video.named_direction:
            named_directions[name] = named_direction
            # Flow images are weak evidence, so they are only examined for unusual numbers.
            if named_direction == "backward" or video.read_vectors:
                measured_directions[name] = detect_direction(video)
    verdicts = {
        (named_directions[name], verdict)
        for name, verdict in measured_directions.items()
        if verdict
    }

    aligned_files = {name: dict(video.flows) for name, video in videos.items()}
    outcomes: Counter[tuple[Direction, Direction]] = Counter()
    unclear_videos = []
    for name, direction in measured_directions.items():
        votes = [
            verdict for by_numbers, verdict in verdicts if by_numbers == named_directions[name]
        ]
        if direction is None and len(votes) == 1:
            direction = votes[0]
        if direction is None:
            if named_directions[name] == "backward":
                unclear_videos.append(name)
            continue
        frames = list(videos[name].frames)
        source_frames = frames[:-1] if direction == "forward" else frames[1:]
        aligned_files[name] = dict(zip(source_frames, videos[name].list_flow_files(), strict=True))
        outcomes[named_directions[name], direction] += 1
    for outcome, count in outcomes.items():
        if outcome in _NOTES:
            reporter.say(f"note: {dataset}: in {counted(count, 'video')}, {_NOTES[outcome]}")
    if unclear_videos:
        reporter.warn(
            f"{dataset}: the first frame of {few(unclear_videos)} has no flow file, and the frames "
            "do not show why. The files are taken as backward flow. If they are forward flow "
            "numbered from 1, give each the number of the frame before."
        )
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
        field = (video.read_vectors or images.read_image)(files[number])
        if foreign_size.choose_change(field.shape[:2], first.shape[:2]):
            field = foreign_size.fit_flow(files[number], field, first.shape[:2])
        if not field.shape[:2] == first.shape[:2] == second.shape[:2]:
            return None  # reported by the caller's check of sizes
        compare = _compare_warps if video.read_vectors else _compare_colours
        if direction := compare(first, second, field):
            return direction
    return None


def _compare_warps(first: Image, second: Image, flow: NDArray[np.generic]) -> Direction | None:
    """Return the direction in which the flow warps one frame onto the other."""
    vectors = flow.astype(np.float32)
    targets = warping.make_pixel_grid(*flow.shape[:2]) + vectors
    is_used = warping.is_inside(targets) & (np.linalg.norm(vectors, axis=2) > MIN_MOTION)
    if not is_used.any():
        return None

    def measure_error(source: Image, target: Image) -> float:
        warped = warping.warp_image(target, targets)
        return cv2.mean(cv2.absdiff(warped, source), is_used.astype(np.uint8))[1] + ERROR_FLOOR

    forward = measure_error(first, second)
    backward = measure_error(second, first)
    if min(forward, backward) > ERROR_RATIO * max(forward, backward):
        return None
    return "forward" if forward < backward else "backward"


def _compare_colours(first: Image, second: Image, image: NDArray[np.generic]) -> Direction | None:
    """Return the direction whose flow, estimated with DIS, has the colours of a flow image."""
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
