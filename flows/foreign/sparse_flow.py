"""Flow that is known for only some pixels, such as the ground truth of KITTI.

Unknown vectors are zero everywhere in vsodpipe. So resizing must leave them out of its averages.
Only flow files say which vectors are unknown. Later, `is_sparse` recognises such flow by its zeros.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.given_flow import detect_format
from vsodpipe.errors import DataError
from vsodpipe.flows import Flow
from vsodpipe.flows.foreign import foreign_size
from vsodpipe.flows.foreign.vector_files import read_with_validity
from vsodpipe.io import images
from vsodpipe.runtime.progress import Reporter

SAMPLED_FILES = 5
"""Files of a dataset or store from which the share of unknown vectors is estimated."""
MIN_KNOWN_WEIGHT = 1e-3
"""Share of a resized pixel that known vectors must cover; less is the rounding of OpenCV."""
MIN_ZERO_SHARE = 0.05
"""Share of a frame that is unknown in sparse flow, at least."""
MIN_BORDER_SHARE = 0.3
"""Share of the moving pixels of sparse flow that touch an unknown one, at least."""
MIN_BORDER_PIXELS = 100
"""Number of such pixels, so that a tiny object on a still background does not count."""
MIN_MOTION = 0.5
"""Motion (px) below which a neighbouring zero may be rounded flow."""

Known = NDArray[np.bool_] | None
"""Where flow is known, (H, W); None if it is known everywhere."""


def is_sparse(flow: Flow) -> bool:
    """Return whether exact zeros are scattered among the moving pixels of flow (H, W, 2)."""
    if flow[::7, ::7].any(axis=2).mean() > 1 - MIN_ZERO_SHARE:
        return False
    u, v = np.abs(flow[..., 0]), np.abs(flow[..., 1])
    motion = np.maximum(u, v)
    is_near_zero = cv2.dilate((motion == 0).astype(np.uint8), np.ones((3, 3), np.uint8)) > 0
    is_moving = motion >= MIN_MOTION
    border_count = np.count_nonzero(is_moving & is_near_zero)
    return bool(border_count >= max(MIN_BORDER_PIXELS, MIN_BORDER_SHARE * is_moving.sum()))


def resize_known(flow: Flow, known: Known, size: Sequence[int]) -> Flow:
    """Resize flow to (height, width) without scaling its vectors, and average only known ones."""
    if flow.shape[:2] == tuple(size):
        return flow
    is_smaller = size[0] <= flow.shape[0] and size[1] <= flow.shape[1]
    interpolation = cv2.INTER_AREA if is_smaller else cv2.INTER_LINEAR
    resized = np.asarray(cv2.resize(flow, size[::-1], interpolation=interpolation), np.float32)
    if known is None and is_sparse(flow):
        known = np.asarray(flow.any(axis=2))
    if known is None:
        return resized
    weights = cv2.resize(known.astype(np.float32), size[::-1], interpolation=interpolation)
    return _divide_by_weights(resized, weights)


def read_fitted_flow(file: Path, size: foreign_size.Size) -> tuple[Flow, Known]:
    """Return the vectors of a file at the `size` of their frame, and where they are known."""
    flow, known = read_with_validity(file)
    fitted = foreign_size.fit_flow(file, flow, size)
    if known.all():
        return fitted, None
    weights = foreign_size.fit_flow(file, np.repeat(known[..., None], 3, 2).astype("f4"), size)
    return _divide_by_weights(fitted, weights[..., 0]), weights[..., 0] > MIN_KNOWN_WEIGHT


def _divide_by_weights(sums: Flow, weights: NDArray[np.generic]) -> Flow:
    shares = np.asarray(weights, np.float32)[..., None]
    return np.divide(sums, shares, out=np.zeros_like(sums), where=shares > MIN_KNOWN_WEIGHT)


def note_unknown_vectors(name: str, files: Sequence[Path], reporter: Reporter) -> None:
    """Say which share of the vectors in a sample of these flow `files` is unknown, if any is."""
    shares = []
    for file in filter(detect_format, images.sample_evenly(files, SAMPLED_FILES)):
        with suppress(DataError):  # the reader of the flow reports it
            shares.append(1 - float(read_with_validity(file)[1].mean()))
    if any(shares):
        share = f"{np.mean(shares):.0%}" if np.mean(shares) >= 0.01 else "under 1%"
        reporter.say(
            f"note: {name}: the flow is sparse: {share} of its vectors are unknown, and samples "
            "show them as zero."
        )
