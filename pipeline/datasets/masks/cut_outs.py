"""Read masks from lossy cut-outs: frames in which all but the objects has one colour.

JPEG leaves noise around an object that is as strong as the contrast of its darkest parts, so no
threshold separates them. Each pixel is compared with both the frame and the background colour
instead, and its neighbours decide where these are too similar.

`read_cut_out` returns the mask, for encodings that `is_lossy` accepts. `check_readable` refuses
hopeless files, and `measure_threshold_iou` tells whether a plain threshold would do.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import mask_decoding, mask_values
from vsodpipe.errors import DataError
from vsodpipe.io import images

TO_LUMA_CHROMA = np.array(
    [[0.299, 0.587, 0.114], [-0.075, -0.147, 0.222], [0.175, -0.147, -0.028]], np.float32
)
"""RGB to luma and two colour differences, which count less, as JPEG blurs them."""
NEIGHBOUR_WEIGHT = 4.0
"""Log odds that a pixel gains if all its neighbours are foreground."""
BACKGROUND_BIAS = 0.2
"""Log odds in favour of the background, for areas of the frame that have its colour."""
ITERATIONS = 12
"""Iterations of mean-field inference."""
MAX_UNCERTAIN = 0.03
"""Largest fraction of the object's pixels that may be uncertain."""
MIN_IOU = 0.98
"""IoU with `read_cut_out` above which a threshold alone is good enough."""


@dataclass(frozen=True, slots=True)
class CutOut:
    """The mask in a cut-out, bool (H, W), and the number of pixels that could go either way."""

    mask: NDArray[np.bool_]
    uncertain_count: int


def is_lossy(encoding: object) -> bool:
    """Return whether `encoding` is that of cut-outs in JPEG or WebP files.

    `mask_values.detect_cut_outs` marks these by a foreground colour that is the background colour
    XOR `CUT_OUT_CONTRAST`.
    """
    return (
        isinstance(encoding, mask_decoding.MaskEncoding)
        and encoding.by == "colour"
        and encoding.foreground == encoding.background ^ mask_values.CUT_OUT_CONTRAST
    )


def read_cut_out(
    file: str | Path, frame: str | Path, encoding: mask_decoding.MaskEncoding
) -> CutOut:
    """Return the mask in a cut-out of `frame`. Raises DataError if their sizes differ."""
    return compare_with_frame(file, images.read_image(frame), encoding)


def compare_with_frame(
    file: str | Path, image: NDArray[np.uint8], encoding: mask_decoding.MaskEncoding
) -> CutOut:
    """Return the mask in the cut-out `file`, given its decoded frame `image`, RGB (H, W, 3)."""
    cut_out = images.read_image(file)
    images.check_size(file, cut_out.shape[:2], image.shape[:2], "like its frame", "Resize it.")
    return _infer_mask(_compute_log_odds(cut_out, image, encoding.background))


def _compute_log_odds(
    cut_out: NDArray[np.uint8], image: NDArray[np.uint8], background_colour: int
) -> NDArray[np.float32]:
    """Return the log odds (H, W) that a pixel shows the frame, not the background 0xRRGGBB."""
    background = np.array(list(background_colour.to_bytes(3)), np.float32)
    is_grey = bool((cut_out == cut_out[..., :1]).all())
    channel_count = 1 if is_grey else 3  # a grey cut-out is compared by luma alone
    transform = TO_LUMA_CHROMA[:channel_count].T
    observed = (cut_out - background) @ transform
    expected = (image - background) @ transform
    background_error = np.square(observed).sum(axis=2)
    frame_error = np.square(observed - expected).sum(axis=2)
    # Assume Gaussian noise, and estimate its local variance from the smaller of the two errors.
    variance = 2 * cv2.blur(np.minimum(background_error, frame_error), (7, 7)) + 1
    return np.asarray((background_error - frame_error) / (2 * variance))


def _infer_mask(log_odds: NDArray[np.float32]) -> CutOut:
    """Turn the log odds of single pixels into a mask, in which neighbours tend to agree."""
    # The belief ranges from -1 for certain background to 1 for certain foreground.
    belief = np.tanh((log_odds - BACKGROUND_BIAS) / 2)
    for _ in range(ITERATIONS):  # mean-field inference
        neighbours = cv2.blur(belief, (5, 5))
        belief = np.tanh((log_odds - BACKGROUND_BIAS + NEIGHBOUR_WEIGHT * neighbours) / 2)
    mask = belief > 0
    # A pixel at the object is uncertain if neither its colour nor its neighbours are decisive.
    is_near_object = cv2.dilate(mask.astype(np.uint8), np.ones((5, 5), np.uint8)) > 0
    is_uncertain = is_near_object & (np.abs(log_odds) < 1) & (np.abs(neighbours) < 0.6)
    return CutOut(mask, int(is_uncertain.sum()))


def check_readable(
    files: Sequence[str | Path], frames: Sequence[str | Path], encoding: mask_decoding.MaskEncoding
) -> None:
    """Raise DataError if too many pixels are uncertain in a sample of the cut-outs `files`.

    `frames` has the path of the frame of each cut-out.
    """
    samples = [read_cut_out(file, frame, encoding) for file, frame in _sample_pairs(files, frames)]
    area = sum(int(sample.mask.sum()) for sample in samples)
    share = sum(sample.uncertain_count for sample in samples) / max(area, 1)
    if share > MAX_UNCERTAIN:
        raise DataError(
            f"{Path(files[0]).parent}: the masks are cut-outs in a lossy format (JPEG, WebP), and "
            f"{share:.0%} of the objects cannot be told from the background colour. Save the "
            "masks as PNG, white on black or with an alpha channel."
        )


def measure_threshold_iou(
    files: Sequence[str | Path], frames: Sequence[str | Path], encoding: mask_decoding.MaskEncoding
) -> float:
    """Return the IoU between plain thresholding and `read_cut_out`, on a sample of the cut-outs."""
    intersection = union = 0
    for file, frame in _sample_pairs(files, frames):
        rough = mask_decoding.read_mask(file, encoding)
        exact = read_cut_out(file, frame, encoding).mask
        intersection += int((rough & exact).sum())
        union += int((rough | exact).sum())
    return intersection / union if union else 1.0


def _sample_pairs(
    files: Sequence[str | Path], frames: Sequence[str | Path]
) -> Sequence[tuple[str | Path, str | Path]]:
    """Return a few evenly spaced pairs (cut-out, frame)."""
    positions = images.sample_evenly(range(len(files)), mask_values.CUT_OUT_SAMPLE_SIZE)
    return [(files[position], frames[position]) for position in positions]
