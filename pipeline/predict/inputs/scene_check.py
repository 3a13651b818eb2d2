"""Tell the user where a video misleads networks that take flow: no motion, cuts, changing bars."""

from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field

import cv2
import numpy as np

from vsodpipe.errors import few
from vsodpipe.flows import shots
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.video import bars
from vsodpipe.io.video.thumbnails import Change, Thumbnail, compare_thumbnails
from vsodpipe.predict.inputs import object_motion
from vsodpipe.predict.inputs.video_source import VideoSource
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.map_records import MapDetails

THUMBNAIL_SIZE = shots.THUMBNAIL[::-1]
MAX_STATIC_CHANGE = 0.3
"""Mean difference of two frames in grey levels below which nothing moves."""
MIN_GUESSED_FRAMES = 3
"""Frames in a row that are named as a guess, at least."""
MAX_ANIMATION_REPEATS = 12
"""A frame that is shown more often is a still image, not a step of an animation."""
BARS_INTERVAL = 8
"""Distance between the frames that are searched for bars."""


@dataclass(frozen=True)
class SceneLog:
    """Where the findings about the maps of one network go."""

    label: str = ""
    """Its name in warnings, if there are several."""
    metadata: MapDetails = field(default_factory=lambda: MapDetails())
    """Gets the key `scene` at the end of the video."""
    read_map: Callable[[int], Image] | None = None
    """Returns the 8-bit map of a frame that an interrupted run has finished."""


class SceneCheck:
    """Examines the distinct frames of a video in order, with the masks of some networks."""

    def __init__(
        self,
        source: VideoSource,
        logs: Sequence[SceneLog],
        keeps_bars: bool = False,
        detects_cuts: bool = True,
    ) -> None:
        self._detects_cuts = detects_cuts
        self._keeps_bars = keeps_bars
        self._source = source
        self._logs = logs
        self._runs: list[range] = []
        self._thumbnail: Thumbnail | None = None
        self._changes: list[Change] = []
        self._motion = object_motion.ObjectMotion()
        self._is_static: list[list[bool]] = []
        self._frames_with_bars: list[int] = []
        self._bars: bars.Bars | None = None

    def add_frame(self, run: range, img: Image, masks: Sequence[object_motion.Mask]) -> None:
        """Examine the next frame, RGB (H, W, 3), which the video shows as the frames in `run`."""
        small = cv2.resize(img, THUMBNAIL_SIZE, interpolation=cv2.INTER_AREA)
        thumbnail = np.asarray(cv2.cvtColor(small, cv2.COLOR_RGB2GRAY), np.uint8)
        if self._thumbnail is not None:
            self._changes.append(compare_thumbnails(self._thumbnail, thumbnail))
        self._thumbnail = thumbnail
        if len(self._runs) == 1 or len(self._runs) % BARS_INTERVAL == 0:
            self._check_for_bars(run.start, img)
        is_static = self._motion.find_static_objects(img, masks)
        if len(run) > MAX_ANIMATION_REPEATS:
            is_static = [bool(mask.any()) for mask in masks]
        self._is_static.append(is_static)
        self._runs.append(run)

    def _check_for_bars(self, frame: int, img: Image) -> None:
        colour = bars.find_bar_colour(img)
        borders = None if colour is None else bars.find_bars([img], colour)
        if borders is not None and borders == self._bars:
            self._frames_with_bars.append(frame)
        self._bars = borders

    def report(self, reporter: Reporter) -> None:
        """At the end of the video, tell the user, and fill in the metadata."""
        source = self._source
        name = source.video.name
        repeats = sum(len(run) - 1 for run in self._runs)
        if source.bars:
            reporter.say(f"note: {name}: the bars ({source.bars}) count as background.")
        if self._frames_with_bars and self._keeps_bars:
            reporter.say(f"note: {name}: the network gets the bars, as in its training.")
        if repeats:
            reporter.say(f"note: {name}: repeated frames get the map of their original.")
        guesses = [self._find_guesses(network) for network in range(len(self._logs))]
        for text in self._list_warnings(guesses):
            reporter.warn(f"{name}: {text}")
        for log, ranges in zip(self._logs, guesses, strict=True):
            log.metadata["scene"] = {
                "bars": asdict(source.bars) if source.bars else None,
                "repeated_frames": repeats,
                "guessed_frames": [
                    [source.frame_name(r[0]), source.frame_name(r[-1])] for r in ranges
                ],
            }

    def _find_guesses(self, network: int) -> list[range]:
        """Return the frames in which a network segments something that does not move."""
        is_static = [frame[network] for frame in self._is_static]
        # slow motion only shows once there are some frames to compare with
        start = object_motion.MAX_FRAME_GAP + 1
        ranges: list[range] = []
        for number, (run, is_static_here) in enumerate(zip(self._runs, is_static, strict=True)):
            is_known = (
                number >= start or all(is_static[number:start]) or len(run) > MAX_ANIMATION_REPEATS
            )
            if not (is_static_here and is_known):
                continue
            is_adjacent = ranges and ranges[-1].stop == run.start
            ranges.append(range(ranges.pop().start if is_adjacent else run.start, run.stop))
        return [r for r in ranges if len(r) >= min(MIN_GUESSED_FRAMES, self._runs[-1].stop)]

    def _list_warnings(self, guesses: Sequence[Sequence[range]]) -> list[str]:
        name = self._source.frame_name
        if self._runs[-1].stop == 1:
            return ["has one frame, so nothing moves in it: the map is a guess."]
        warnings = []
        for log, ranges in zip(self._logs, guesses, strict=True):
            if ranges:
                frames = few([f"{name(r[0])} to {name(r[-1])}" for r in ranges], 10)
                warnings.append(
                    f"in frames {frames}, what {log.label or 'the network'} segments does not move "
                    "by itself, so these maps are guesses."
                )
        is_still = all(change.level < MAX_STATIC_CHANGE for change in self._changes)
        by_network = zip(*self._is_static, strict=True)
        is_uniform = all(all(frames) or not any(frames) for frames in by_network)
        if is_still and is_uniform:
            warnings = ["nothing moves in it, so the maps are guesses."]
        cuts = [name(self._runs[t].start) for t in shots.find_cuts(self._changes)]
        if cuts and self._detects_cuts:
            warnings.append(
                f"seems to have cuts (at frame {few(cuts)}). Maps next to a cut may be wrong. "
                f"{shots.advise_no_cuts()}"
            )
        if self._frames_with_bars and not self._keeps_bars:
            remedy = (
                "Pass a list or a file." if self._source.is_stream else "Predict that part alone."
            )
            warnings.append(
                f"seems to have bars around frames {name(self._frames_with_bars[0])} to "
                f"{name(self._frames_with_bars[-1])} that were not cropped, so maps may be wrong. "
                f"{remedy}"
            )
        return warnings
