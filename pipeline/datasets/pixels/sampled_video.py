"""The videos that `pixel_check` examines for a wrong frame order or wrongly paired masks.

A `CheckedVideo` says where frames and masks are. `SampledVideo` decodes a few of them, and measures
their *fit*: how well the contour of a mask lies on edges of a frame.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.datasets.pixels import pixel_measures
from vsodpipe.datasets.pixels.pixel_measures import Contour, Fit, Image
from vsodpipe.io import images

PROBES = 5
"""Number of probes: positions in a video where three consecutive frames and a mask are decoded."""
LOSSLESS_COST = 2
"""Cost in the budget of a pixel that is not JPEG, relative to a JPEG pixel."""
MIN_FRAMES = 12
"""A shorter video shows nothing about its order or its masks."""
MIN_MASK_SIDE = 100
"""Masks are not judged in frames with a shorter side, in pixels."""
MIN_CONTOURS = 3
"""Masks with a contour that a video needs to be judged."""


class StoredVideo(NamedTuple):
    """A video in a store."""

    fingerprint: str
    read: Callable[[int, str], Image]
    """Returns `img` as RGB, or `gt` as 0 and 1, given the position of a frame."""


@dataclass(frozen=True)
class CheckedVideo:
    """The frames of a video in order, and the masks that were paired with them by name."""

    name: str
    size: tuple[int, int]
    frames: Sequence[str]
    masks: Sequence[str | None]
    """The mask of each frame, or None."""
    encoding: MaskEncoding = WHITE_ON_BLACK
    stored: StoredVideo | None = None
    """The store to read the pixels from, if any. `frames` and `masks` then only serve messages."""


class SampledVideo:
    """A video of which a few frames are decoded on demand, at a reduced size.

    Attributes:
        probes: The indices of up to `PROBES` evenly spaced frames, with masks if enough have one.
        positions: The indices of the probes and of their two neighbours.
    """

    def __init__(self, files: CheckedVideo) -> None:
        self.files = files
        self.name = files.name
        self.length = len(files.frames)
        inner_positions = range(1, self.length - 1)
        annotated_positions = [n for n in inner_positions if files.masks[n]]
        self.probes = images.sample_evenly(
            annotated_positions if len(annotated_positions) >= PROBES else inner_positions, PROBES
        )
        self.positions = sorted({n + offset for n in self.probes for offset in (-1, 0, 1)})
        self._frames: dict[int, Image] = {}

    @property
    def cost(self) -> int:
        """How much of `pixel_check.PIXEL_BUDGET` it takes to decode the sampled frames."""
        is_jpeg = self.files.frames[0].lower().endswith(images.JPEG_SUFFIXES)
        height, width = self.files.size
        return len(self.positions) * height * width * (1 if is_jpeg else LOSSLESS_COST)

    def read_frame(self, position: int) -> Image:
        """Return the frame at `position`, reduced to the working size. It is read only once."""
        if position not in self._frames:
            stored = self.files.stored
            self._frames[position] = (
                pixel_measures.reduce_image(stored.read(position, "img"))
                if stored
                else pixel_measures.read_reduced(self.files.frames[position])
            )
        return self._frames[position]

    def _read_mask(self, position: int) -> Image:
        if stored := self.files.stored:
            return stored.read(position, "gt") * np.uint8(255)
        return mask_decoding.read_soft_mask(str(self.files.masks[position]), self.files.encoding)

    @cached_property
    def contours(self) -> dict[int, Contour]:
        """The mask contour at each probe; empty if there are too few to judge the masks."""
        if self.length < MIN_FRAMES or min(self.files.size) < MIN_MASK_SIDE:
            return {}
        contours = {}
        for position in self.probes:
            if self.files.masks[position]:
                mask = pixel_measures.reduce_image(self._read_mask(position))
                if contour := pixel_measures.trace_contour(mask):
                    contours[position] = contour
        return contours if len(contours) >= MIN_CONTOURS else {}

    @cached_property
    def fits(self) -> dict[int, Fit]:
        """Offset -> how well the masks fit the previous (-1), same (0) and next (1) frame."""
        return {n: self.measure_fit(self, list(self.contours), n) for n in (-1, 0, 1)}

    def measure_fit(
        self, frame_video: "SampledVideo", probes: Sequence[int], offset: int = 0
    ) -> Fit:
        """Return the mean fit of this video's masks at `probes` on the frames of `frame_video`."""
        fits = [
            pixel_measures.measure_fit(self.contours[n], frame_video.read_frame(n + offset))
            for n in probes
        ]
        return Fit(*np.mean(fits, axis=0).tolist())

    @cached_property
    def has_two_levels(self) -> bool:
        """Whether the probed frames look like masks: black and one other colour."""
        counts = set()
        for position in self.probes:
            counts.add(pixel_measures.count_levels(self.read_frame(position)))
            if None in counts:
                return False
        return 2 in counts
