"""Detect videos that mislead networks relying on motion: single frames, no motion, cuts."""

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import few
from vsodpipe.models.networks import _over_time
from vsodpipe.predict.film import Film

SIZE = _over_time.THUMBNAIL[::-1]
STILL = 0.3
"""Mean difference of two frames in grey levels below which nothing moves."""


class SceneCheck:
    """Examines the frames of a video in order, from number `start` on."""

    def __init__(self, start: int = 0) -> None:
        self._start = start
        self._last: NDArray[np.float32] | None = None
        self._changes: list[float] = []

    def see(self, img: NDArray[np.uint8]) -> None:
        """Examine the next frame, uint8 RGB (H, W, 3)."""
        grey = cv2.cvtColor(cv2.resize(img, SIZE, interpolation=cv2.INTER_AREA), cv2.COLOR_RGB2GRAY)
        thumbnail = grey.astype(np.float32)
        if self._last is not None:
            self._changes.append(float(np.abs(thumbnail - self._last).mean()))
        self._last = thumbnail

    def warnings(self, film: Film) -> list[str]:
        """Return warnings for the user."""
        if not self._changes:
            return ["has one frame, so nothing moves in it: the map is a guess."]
        if max(self._changes) < STILL:
            return ["nothing moves in it, so the maps are guesses."]
        cuts = [film.name(self._start + t) for t in _over_time.cuts(self._changes)]
        if not cuts:
            return []
        return [f"seems to have cuts (at frame {few(cuts)}). Maps next to a cut may be wrong."]
