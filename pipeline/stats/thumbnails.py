"""Comparing frames by their thumbnails, regardless of brightness and contrast."""

from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

Thumbnails = NDArray[np.uint8]
"""The grey thumbnails of the frames of a video, (N, rows, columns); their pixels are cells."""

MIN_DETAIL = 2.0
"""Root mean square of a thumbnail's second differences, in grey levels, below which the frame is
flat: black, white, or a gradient. Flat frames all look alike, so they match nothing."""
NOISE = 4.5
"""Distance of a frame from its copy that compression and resizing can cause, in grey levels."""
MAX_DISTANCE = 0.75
"""Largest distance of two frames that match, as a share of their contrast; 1.41 is unrelated."""


class NormalisedFrames(NamedTuple):
    """Thumbnails as vectors. The distance of two is the root mean square of their difference."""

    cells: NDArray[Any]
    """float32 (N, cells), each row with mean 0 and standard deviation 1."""
    contrast: NDArray[Any]
    """The standard deviation that each had, in grey levels."""
    is_flat: NDArray[np.bool_]

    def measure_steps(self) -> NDArray[Any]:
        """Return the larger distance of each frame from the one before and the one after it."""
        steps = np.zeros(len(self.cells) + 1, np.float32)
        steps[1:-1] = measure_lengths(np.diff(self.cells, axis=0))
        steps[steps > 1] = 0  # a cut, across which no frame lies between two others
        return np.maximum(steps[:-1], steps[1:])


def normalise(thumbnails: Thumbnails) -> NormalisedFrames:
    """Return the vectors of some thumbnails."""
    levels = thumbnails.astype(np.float32)
    curvatures = (np.diff(levels, 2, axis).reshape(len(levels), -1) for axis in (1, 2))
    detail = np.maximum(*map(measure_lengths, curvatures))
    cells = levels.reshape(len(levels), -1)
    cells -= cells.mean(1, keepdims=True)
    contrast = np.maximum(measure_lengths(cells), 1)
    cells /= contrast[:, None]
    return NormalisedFrames(cells, contrast, detail < MIN_DETAIL)


def measure_lengths(vectors: NDArray[Any]) -> NDArray[Any]:
    """Return the root mean square of each row."""
    return np.sqrt(np.einsum("ij,ij->i", vectors, vectors) / vectors.shape[1])
