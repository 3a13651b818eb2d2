"""Which frames of a video `import`, `pack` and `write_store` keep.

A new option of `pack` that holds for all videos takes three steps besides those that
CONTRIBUTING.md names for every option:

1. Add a field with the default None to `FrameSelection`, and apply it in `_list_candidates`. If a
   value keeps all frames, as a stride of 1 does, turn it into None in `frame_overrides`.
2. Add a parameter of the same name to `pack` in `cli/store.py`.
3. Add a row to `FRAME_CASES` in `tests/pack/test_settings.py`, which fails until all are done.

The store's record, its updates, cache keys, cuts, dry runs and proposed commands follow from the
fields. Input without timestamps refuses the option, unless it is among `UNTIMED_OPTIONS`.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Any
from urllib.parse import urlencode

import numpy as np

from vsodpipe.errors import DataError, UsageError
from vsodpipe.runtime.option_fields import collect_given, name_flag

UNTIMED_OPTIONS = ("stride",)
"""The options that only count frames, and so also serve a folder of images."""
TIMESTAMP_TOLERANCE = 1.001e-3
"""Seconds by which a frame may precede its tick: containers round timestamps to a millisecond."""


@dataclass(frozen=True, kw_only=True)
class FrameSelection:
    """The options that select frames. Those of a job and the settings of a store inherit them."""

    stride: int | None = None
    """Keep every Nth frame."""
    fps: float | None = None
    """Keep the first frame at or after each *tick*, a multiple of 1 / fps, and repeat no frame."""

    def _list_candidates(self, times: Sequence[float]) -> Sequence[int]:
        """Return the numbers of the frames to keep, before `stride` or `fps` lowers their rate.

        `times` has the seconds from the video's first frame to each of its frames.
        """
        return range(len(times))

    def select_frames(self, times: Sequence[float], url: str) -> list[int]:
        """Return the numbers of the frames to keep, given the timestamps of all frames in seconds.

        Raises DataError if no frame is left, or if an option needs timestamps and they are NaN.
        """
        if self.timed_flag and any(map(math.isnan, times)):
            raise DataError(
                f"{url}: its frames have no timestamps, which {self.timed_flag} needs. "
                "Use --stride."
            )
        numbers = self._list_candidates([time - times[0] for time in times])
        if not len(numbers):
            flags = " ".join(self.frame_flags)
            raise DataError(f"{url}: {flags} keeps none of its {len(times)} frames. Select more.")
        if self.fps is None:
            return [int(number) for number in numbers[:: self.stride or 1]]
        elapsed = np.array([times[number] for number in numbers]) - times[numbers[0]]
        ticks = np.floor((elapsed + TIMESTAMP_TOLERANCE) * self.fps)
        positions = [0, *(np.flatnonzero(np.diff(ticks)) + 1).tolist()]
        return [int(numbers[position]) for position in positions]

    def estimate_frames(self, length: int, rate: float | None, url: str) -> tuple[float, float]:
        """Return roughly how many frames are kept, and how far apart, from a video's header."""
        step = max(1, rate / self.fps) if rate and self.fps else self.stride or 1
        if length and self._candidate_arguments:
            times = [number / rate if rate else math.nan for number in range(length)]
            return len(self.select_frames(times, url)), step
        return length / step, step

    def require_stride(self) -> int:
        """Return the stride, for `import` and `write_store`, which can apply no other option."""
        if others := sorted(self.frame_arguments.keys() - {"stride"}):
            raise UsageError(f"{name_flag(others[0])} is only for vsodpipe pack. Use --stride.")
        return self.stride or 1

    @property
    def frame_arguments(self) -> dict[str, Any]:
        """The fields that are set, such as {"stride": 2}."""
        return collect_given(self, FrameSelection)

    @property
    def _candidate_arguments(self) -> dict[str, Any]:
        given = self.frame_arguments
        return {name: given[name] for name in given if name not in ("stride", "fps")}

    @property
    def frame_overrides(self) -> dict[str, Any]:
        """What these options change in the settings of a store. Either rate replaces both."""
        if self.stride is None and self.fps is None:
            return self.frame_arguments
        return self.frame_record | {"stride": None if self.stride == 1 else self.stride}

    @property
    def frame_record(self) -> dict[str, Any]:
        """The entries in a store's record. Further fields appear only if set, so old stores fit."""
        return {"stride": self.stride, "fps": self.fps} | self.frame_arguments

    @property
    def frame_key(self) -> str:
        """The key under which scans of videos are cached; a valid name of a folder."""
        return f"{self.stride}-{self.fps}{urlencode(self._candidate_arguments)}"

    @property
    def frame_flags(self) -> list[str]:
        """Each option that is set, such as `--fps 2`, in the order in which they are applied."""
        return [
            f"{name_flag(name)} {format(value, 'g') if isinstance(value, float) else value}"
            for name, value in (self._candidate_arguments | self.frame_arguments).items()
        ]

    @property
    def timed_flag(self) -> str | None:
        """The flag of an option that is set and needs timestamps, if any."""
        timed_options = (name for name in self.frame_arguments if name not in UNTIMED_OPTIONS)
        return next(map(name_flag, timed_options), None)


FRAME_OPTIONS = tuple(field.name for field in fields(FrameSelection))
ANY_FRAME_FLAG = " or ".join(map(name_flag, FRAME_OPTIONS))
"""The options as messages name them."""
