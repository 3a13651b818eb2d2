"""Image measurements for `pixel_check`, on downscaled frames.

`measure_order` compares consecutive with distant frames, to detect a wrong frame order.
`trace_contour` and `measure_fit` tell whether a mask's contour lies on edges of a frame.
`count_levels` recognises frames that are really masks. A `CheckedVideo` says where frames and masks
are, and `SampledVideo` decodes and measures a few of them.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import NamedTuple

import cv2
import numpy as np
import simplejpeg
from numpy.typing import NDArray

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes

WORKING_SIDE = 427
"""Longest side in pixels at which frames and masks are compared."""
THUMBNAIL_SIZE = (32, 18)
"""Width and height at which frames are compared with each other."""
MIN_CONTOUR_PIXELS = 100
"""Contours with fewer pixels are too short to judge. Pixels on both sides of the edge count."""
MIN_TWO_LEVEL_SHARE = 0.95
"""Fraction of the pixels of a mask that are black or have its other level."""
LEVEL_NOISE = 24
"""Levels by which compression may change a pixel of a mask."""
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


Image = NDArray[np.uint8]


class OrderMeasure(NamedTuple):
    """Mean differences between thumbnails of a video, in levels."""

    neighbours: float
    """Between frames that follow each other."""
    distant: float
    """Between frames that are more than two positions apart."""
    nearest: float
    """Between a frame and the one that is most like it."""


class Contour(NamedTuple):
    """The n pixels on the contour of a mask."""

    shape: tuple[int, ...]
    """The (height, width) of the mask."""
    rows: NDArray[np.intp]
    columns: NDArray[np.intp]
    normals: NDArray[np.float32]
    """The unit normal (x, y) at each pixel, as (2, n, 1) to broadcast over colour channels."""


class Fit(NamedTuple):
    """The mean gradient of a frame on a contour."""

    across: float
    along: float


def read_reduced(path: str) -> Image:
    """Return a frame as RGB, no larger than WORKING_SIDE. Raises DataError if it is damaged."""
    data = read_bytes(path)
    is_jpeg = data.startswith(b"\xff\xd8\xff")  # JPEG decodes faster at a reduced size
    size = images.jpeg_size(data) if is_jpeg else None
    if size is None:
        return reduce_image(images.decode_image(path, data))
    images.check_pixels(path, *size)
    width, height = _choose_size(size)
    with images.explained(path):
        image = simplejpeg.decode_jpeg(data, min_height=height, min_width=width)
    return np.asarray(cv2.resize(image, (width, height), interpolation=cv2.INTER_AREA), np.uint8)


def reduce_image(image: Image) -> Image:
    """Return a frame or mask at the working size."""
    size = _choose_size(image.shape[:2])
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA), np.uint8)


def _choose_size(shape: Sequence[int]) -> tuple[int, int]:
    """Return OpenCV's (width, height) that fits a `shape` (height, width) into `WORKING_SIDE`."""
    scale = min(1.0, WORKING_SIDE / max(shape))
    return max(1, round(shape[1] * scale)), max(1, round(shape[0] * scale))


def measure_order(frames: dict[int, Image]) -> OrderMeasure:
    """Measure how much consecutive, distant and most similar frames differ.

    `frames` maps an index in the video to its image. It must have consecutive and distant indices.
    """
    positions = sorted(frames)
    small = [cv2.resize(frames[n], THUMBNAIL_SIZE, interpolation=cv2.INTER_AREA) for n in positions]
    thumbnails = np.array(small, np.float32)
    # Equalise the brightness, or flickering light would look like a wrong order.
    brightness = np.maximum(thumbnails.mean(axis=(1, 2), keepdims=True), 1)
    rows = (thumbnails * (brightness.mean(axis=0) / brightness)).reshape(len(small), -1)
    differences = np.array([np.abs(rows - row).mean(axis=1) for row in rows])  # (n, n)
    is_next = np.array([second == first + 1 for first, second in pairwise(positions)])
    is_distant = np.abs(np.subtract.outer(positions, positions)) > 2
    return OrderMeasure(
        neighbours=float(np.diagonal(differences, 1)[is_next].mean()),
        distant=float(differences[is_distant].mean()),
        nearest=float(np.sort(differences, axis=1)[:, 1].mean()),  # column 0 is the frame itself
    )


def trace_contour(mask: Image) -> Contour | None:
    """Return the contour of a mask of 0 to 255 at the working size; None if it is too short."""
    gradient_x = cv2.Sobel(mask, cv2.CV_32F, 1, 0)
    gradient_y = cv2.Sobel(mask, cv2.CV_32F, 0, 1)
    rows, columns = np.nonzero(cv2.magnitude(gradient_x, gradient_y) > 255)
    if len(rows) < MIN_CONTOUR_PIXELS:
        return None
    normals = np.array([gradient_x[rows, columns], gradient_y[rows, columns]], np.float32)
    normals = normals[..., None]  # broadcasts over the colour channels of a frame
    return Contour(mask.shape, rows, columns, normals / np.hypot(*normals))


def measure_fit(contour: Contour, frame: Image) -> Fit:
    """Return the mean gradients of `frame` on `contour`. On an edge, `across` exceeds `along`."""
    resized = cv2.resize(frame, contour.shape[::-1])
    gradient_x = cv2.Sobel(resized, cv2.CV_16S, 1, 0)[contour.rows, contour.columns]
    gradient_y = cv2.Sobel(resized, cv2.CV_16S, 0, 1)[contour.rows, contour.columns]
    normal_x, normal_y = contour.normals
    across = np.abs(gradient_x * normal_x + gradient_y * normal_y).max(axis=1)
    along = np.abs(gradient_y * normal_x - gradient_x * normal_y).max(axis=1)
    return Fit(float(across.mean()), float(along.mean()))


def count_levels(frame: Image) -> int | None:
    """Return 1 for a black frame, 2 for black and one other colour, and None for any other."""
    pixels = frame[::2, ::2].reshape(-1, 3).astype(np.int16)
    levels = pixels.max(axis=1)
    dark_counts = np.bincount(levels[levels <= LEVEL_NOISE], minlength=1)
    if 2 * dark_counts.max() < dark_counts.sum():  # a camera's dark ground is noisy, a mask's flat
        return None
    non_black = pixels[levels > LEVEL_NOISE]
    if not len(non_black):
        return 1
    # In a mask, nearly all pixels that are not black have the same colour.
    is_outlier = np.abs(non_black - np.median(non_black, axis=0)).max(axis=1) > LEVEL_NOISE
    max_outliers = (1 - MIN_TWO_LEVEL_SHARE) * len(pixels)
    has_one_colour = is_outlier.mean() < 0.5 and is_outlier.sum() <= max_outliers
    has_black = len(non_black) < len(pixels)
    return 2 if has_one_colour and has_black else None


class VideoPixels(NamedTuple):
    """The frames and masks of a video that are no image files, as in a store."""

    read: Callable[[int, str], Image]
    """Returns `img` as RGB, or `gt` as 0 and 1, given the position of a frame."""
    fingerprint: str = ""
    """That of the store, under which warnings are cached."""


@dataclass(frozen=True)
class CheckedVideo:
    """The frames of a video in order, and the masks that were paired with them by name."""

    name: str
    size: tuple[int, int]
    frames: Sequence[str]
    masks: Sequence[str | None]
    """The mask of each frame, or None."""
    encoding: MaskEncoding = WHITE_ON_BLACK
    pixels: VideoPixels | None = None
    """What to read in place of files. `frames` and `masks` then only serve messages."""
    is_file: bool = False
    """Whether the stored frames are of one video file, whose order no name can confuse."""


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
            pixels = self.files.pixels
            self._frames[position] = (
                reduce_image(pixels.read(position, "img"))
                if pixels
                else read_reduced(self.files.frames[position])
            )
        return self._frames[position]

    def _read_mask(self, position: int) -> Image:
        if pixels := self.files.pixels:
            return pixels.read(position, "gt") * np.uint8(255)
        return mask_decoding.read_soft_mask(str(self.files.masks[position]), self.files.encoding)

    @cached_property
    def contours(self) -> dict[int, Contour]:
        """The mask contour at each probe; empty if there are too few to judge the masks."""
        if self.length < MIN_FRAMES or min(self.files.size) < MIN_MASK_SIDE:
            return {}
        contours = {}
        for position in self.probes:
            if self.files.masks[position]:
                mask = reduce_image(self._read_mask(position))
                if contour := trace_contour(mask):
                    contours[position] = contour
        return contours if len(contours) >= MIN_CONTOURS else {}

    @cached_property
    def fits(self) -> dict[int, Fit]:
        """Offset -> how well the masks fit the previous (-1), same (0) and next (1) frame."""
        return {n: self.measure_fit(self, list(self.contours), n) for n in (-1, 0, 1)}

    def measure_fit(self, frame_video: SampledVideo, probes: Sequence[int], offset: int = 0) -> Fit:
        """Return the mean fit of this video's masks at `probes` on the frames of `frame_video`."""
        fits = [measure_fit(self.contours[n], frame_video.read_frame(n + offset)) for n in probes]
        return Fit(*np.mean(fits, axis=0).tolist())

    @cached_property
    def has_two_levels(self) -> bool:
        """Whether the probed frames look like masks: black and one other colour."""
        counts = set()
        for position in self.probes:
            counts.add(count_levels(self.read_frame(position)))
            if None in counts:
                return False
        return 2 in counts
