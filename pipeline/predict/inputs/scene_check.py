"""Tell the user where a video misleads networks that take flow: no motion, cuts, changing bars."""

from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import counted, few
from vsodpipe.flows import shots
from vsodpipe.io.memory import Image
from vsodpipe.predict.inputs import bars, object_motion
from vsodpipe.predict.inputs.video_source import Film
from vsodpipe.runtime.progress import Reporter

SIZE = shots.THUMBNAIL[::-1]
STILL = 0.3
"""Mean difference of two frames in grey levels below which nothing moves."""
SHORTEST_REST = 3
"""Frames in a row that are named as a guess, at least."""
LONGEST_REPEAT = 12
"""A frame that is shown more often is a still image, not a step of an animation."""
BARS_INTERVAL = 8
"""Distance between the frames that are searched for bars."""
METADATA = "scene"
"""Key in the metadata of maps: the bars, the number of repeats, and the guessed frames."""


@dataclass(frozen=True)
class SceneLog:
    """Where the findings about the maps of one network go."""

    label: str = ""
    """Its name in warnings, if there are several."""
    metadata: dict[str, Any] = field(default_factory=dict)
    """Gets the key `METADATA` at the end of the video."""
    read_map: Callable[[int], Image] | None = None
    """Returns the 8-bit map of a frame that an interrupted run has finished."""


class SceneCheck:
    """Examines the distinct frames of a video in order, with the masks of some networks."""

    def __init__(self, film: Film, logs: Sequence[SceneLog]) -> None:
        self._film = film
        self._logs = logs
        self._runs: list[range] = []
        self._thumbnail: NDArray[np.float32] | None = None
        self._changes: list[float] = []
        self._motion = object_motion.ObjectMotion()
        self._rests: list[list[bool]] = []
        self._barred: list[int] = []
        self._bars: bars.Bars | None = None

    def see(self, run: range, img: Image, masks: Sequence[object_motion.Mask]) -> None:
        """Examine the next frame, RGB (H, W, 3), which the video shows as the frames in `run`."""
        grey = cv2.cvtColor(cv2.resize(img, SIZE, interpolation=cv2.INTER_AREA), cv2.COLOR_RGB2GRAY)
        thumbnail = grey.astype(np.float32)
        if self._thumbnail is not None:
            self._changes.append(float(np.abs(thumbnail - self._thumbnail).mean()))
        self._thumbnail = thumbnail
        if len(self._runs) == 1 or len(self._runs) % BARS_INTERVAL == 0:
            self._look_for_bars(run.start, img)
        rests = self._motion.rests(img, masks)
        if len(run) > LONGEST_REPEAT:
            rests = [bool(mask.any()) for mask in masks]
        self._rests.append(rests)
        self._runs.append(run)

    def _look_for_bars(self, frame: int, img: Image) -> None:
        colour = bars.bar_colour(img)
        borders = None if colour is None else bars.find_bars([img], colour)
        if borders is not None and borders == self._bars:
            self._barred.append(frame)
        self._bars = borders

    def report(self, reporter: Reporter) -> None:
        """At the end of the video, tell the user, and fill in the metadata."""
        film = self._film
        repeats = sum(len(run) - 1 for run in self._runs)
        if film.bars:
            reporter.say(f"{film.video.name}: the bars ({film.bars}) count as background.")
        if repeats:
            frames = counted(repeats, "repeated frame")
            reporter.say(f"{film.video.name}: {frames}, each with the map of its original.")
        guesses = [self._guesses(network) for network in range(len(self._logs))]
        for text in self._warnings(guesses):
            reporter.warn(f"{film.video.name}: {text}")
        for log, ranges in zip(self._logs, guesses, strict=True):
            log.metadata[METADATA] = {
                "bars": asdict(film.bars) if film.bars else None,
                "repeated_frames": repeats,
                "guessed_frames": [[film.name(r[0]), film.name(r[-1])] for r in ranges],
            }

    def _guesses(self, network: int) -> list[range]:
        """Return the frames in which a network segments something that does not move."""
        rests = [frame[network] for frame in self._rests]
        # slow motion only shows once there are some frames to compare with
        start = object_motion.HISTORY + 1
        ranges: list[range] = []
        for number, (run, is_resting) in enumerate(zip(self._runs, rests, strict=True)):
            is_known = number >= start or all(rests[number:start]) or len(run) > LONGEST_REPEAT
            if not (is_resting and is_known):
                continue
            goes_on = ranges and ranges[-1].stop == run.start
            ranges.append(range(ranges.pop().start if goes_on else run.start, run.stop))
        return [r for r in ranges if len(r) >= min(SHORTEST_REST, self._runs[-1].stop)]

    def _warnings(self, guesses: Sequence[Sequence[range]]) -> list[str]:
        name = self._film.name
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
        is_still = max(self._changes, default=0) < STILL
        if is_still and all(all(rests) or not any(rests) for rests in zip(*self._rests)):  # noqa: B905
            warnings = ["nothing moves in it, so the maps are guesses."]
        if cuts := [name(self._runs[t].start) for t in shots.find_cuts(self._changes)]:
            warnings.append(
                f"seems to have cuts (at frame {few(cuts)}). Maps next to a cut may be wrong."
            )
        if self._barred:
            remedy = (
                "Pass a list or a file." if self._film.is_stream else "Predict that part alone."
            )
            warnings.append(
                f"seems to have bars around frames {name(self._barred[0])} to "
                f"{name(self._barred[-1])} that were not cropped, so maps may be wrong. {remedy}"
            )
        return warnings
