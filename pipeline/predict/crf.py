"""Refine saliency maps along the edges of their frame with a dense CRF.

    refined = crf.refine(img, saliency, "dss")

Mean field inference with two labels, a Gaussian kernel on positions and a bilateral one on
positions and colours (Krähenbühl and Koltun, NIPS 2011). The kernels are approximated on the
permutohedral lattice (Adams, Baek, Davis, Eurographics 2010), as for all published results.
Legend: N pixels, d features per pixel.
"""

from dataclasses import dataclass
from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import UsageError, unknown

__all__ = ["refine"]

Floats = NDArray[np.float32]

TEMPERATURE = 1.05
"""Divides the energies of probabilities; a larger value trusts the saliency map less."""
CERTAINTY = 0.7
"""The probability that a label of the binarised map is correct."""


@dataclass(frozen=True, kw_only=True)
class Parameters:
    """The parameters of one published method."""

    unary: Literal["soft", "labels"]
    """Unary energies: soft uses the probabilities, labels the map binarised by Otsu's method."""
    native: bool
    """Whether to work at the size of the frame, not at that of the network's input."""
    gaussian: tuple[float, float] = (3.0, 3.0)
    """Standard deviation in pixels, and weight of the kernel on positions."""
    bilateral: tuple[float, float, float]
    """Standard deviations in pixels and in grey levels, and weight of the kernel on both."""
    iterations: int
    """Number of mean field iterations."""
    median: int = 0
    """Size of a median filter on the resulting labels; 0: the result is probabilities."""


PARAMETERS = {
    # github.com/Andrew-Qibin/dss_crf, which DBSNet and others of the field link to
    "dss": Parameters(unary="soft", native=True, bilateral=(60.0, 5.0, 5.0), iterations=1),
    # A2S-v2 (Zhou et al., CVPR 2023): the pseudo labels of its first stage
    "a2s": Parameters(
        unary="labels", native=False, bilateral=(50.0, 5.0, 10.0), iterations=10, median=7
    ),
}


def find(name: str) -> Parameters:
    """Return the parameters by name. Raises UsageError if unknown."""
    if not isinstance(name, str) or name not in PARAMETERS:
        raise unknown("CRF parameters", name, PARAMETERS)
    return PARAMETERS[name]


def refine(img: NDArray[np.uint8], saliency: Floats, parameters: str = "a2s") -> Floats:
    """Return the refined map, float32 (H, W) in 0..1: probabilities for dss, 0 or 1 for a2s.

    The saliency map is first converted to 8 bits, as in the published scripts. The results equal
    those of pydensecrf2 1.1, apart from rounding.

    Args:
        img: The frame, uint8 RGB (H, W, 3).
        saliency: Its saliency map, (H, W) in 0..1.
        parameters: `dss` for those of dss_crf, which DBSNet's paper uses, or `a2s` for those with
            which A2S-v2 makes pseudo labels.

    Examples:
        >>> import vsodpipe as vp
        >>> from vsodpipe.predict import crf
        >>> frame = next(vp.read_frames("video.mp4"))
        >>> refined = crf.refine(frame, frame[..., 0] / 255, "dss")
    """
    options = find(parameters)
    saliency = np.asarray(saliency, np.float32)
    if img.dtype != np.uint8 or img.ndim != 3 or img.shape[2] != 3 or not img.size:
        raise UsageError(f"CRF: expected uint8 RGB (H, W, 3), got {img.dtype} {img.shape}.")
    if saliency.shape != img.shape[:2]:
        raise UsageError(f"CRF: expected a map of {img.shape[:2]}, got {saliency.shape}.")
    if not (saliency.min() >= 0 and saliency.max() <= 1):  # also refuses NaN
        raise UsageError("CRF: expected a map in 0..1. Apply the sigmoid first.")
    if options.unary == "soft":
        energy = soft_energy(np.rint(saliency * 255) / 255)
    else:
        energy = label_energy(otsu_labels((saliency * 255).astype(np.uint8)))
    probability = marginal(img, energy, options)
    if not options.median:
        return probability
    labels = (probability > 0.5).astype(np.uint8)
    return cv2.medianBlur(labels, options.median).astype(np.float32)


def restored(
    img: NDArray[np.uint8], mean: tuple[float, ...], std: tuple[float, ...]
) -> NDArray[np.uint8]:
    """Return `img` after normalisation and its inverse, as A2S-v2 gets it from the network input.

    The result is truncated, so some grey levels are one lower.
    """
    scaled = ((img.astype(np.float32) / 255 - np.array(mean)) / np.array(std)).astype(np.float32)
    return ((scaled * np.array(std) + np.array(mean)) * 255).astype(np.uint8)


def mask(labels: Floats, size: tuple[int, int]) -> NDArray[np.uint8]:
    """Return refined labels (H, W), 0 or 1, as a mask of 0 and 255 at `size`.

    It is resized bilinearly and rounded, like the pseudo labels of A2S-v2.
    """
    return np.asarray(cv2.resize(labels.astype(np.uint8), size[::-1]) * 255, np.uint8)


def soft_energy(probability: NDArray[np.floating]) -> Floats:
    """Return the energy of background minus that of foreground, for probabilities (H, W)."""

    def energy(p: NDArray[np.floating]) -> NDArray[np.floating]:
        return -np.log(p + 1e-8) * (1 + np.exp(-p)) / TEMPERATURE

    p = probability.astype(np.float64)
    return (energy(1 - p) - energy(p)).astype(np.float32)


def otsu_labels(grey: NDArray[np.uint8]) -> NDArray[np.bool_]:
    """Return where an 8-bit map is above its Otsu threshold (0 for a constant map)."""
    threshold, _ = cv2.threshold(grey, 0, 255, cv2.THRESH_BINARY + cv2.THRESH_OTSU)
    return grey > threshold


def label_energy(labels: NDArray[np.bool_]) -> Floats:
    """Like `soft_energy`, for labels that are correct with probability `CERTAINTY`."""
    odds = np.float32(np.log(CERTAINTY / (1 - CERTAINTY)))
    return np.where(labels, odds, -odds)


def marginal(img: NDArray[np.uint8], energy: Floats, options: Parameters) -> Floats:
    """Return the probability of the foreground, float32 (H, W), after mean field inference.

    One label is enough: the probabilities of both add up to 1, and the filtered ones to a filtered
    image of ones.
    """
    height, width = energy.shape
    position = np.indices((height, width), np.float32)[::-1].reshape(2, -1)  # (2, N): x, y
    colour = img.reshape(-1, 3).T.astype(np.float32)  # (3, N)
    gaussian_std, gaussian_weight = options.gaussian
    position_std, colour_std, bilateral_weight = options.bilateral
    bilateral = [position / np.float32(position_std), colour / np.float32(colour_std)]
    kernels = [
        (Kernel(position / np.float32(gaussian_std)), gaussian_weight),
        (Kernel(np.concatenate(bilateral)), bilateral_weight),
    ]
    unary = energy.ravel()
    logit = unary
    for _ in range(options.iterations):
        q = _sigmoid(logit)
        logit = unary + sum(w * (2 * kernel(q) - kernel.ones) for kernel, w in kernels)
    return _sigmoid(logit).reshape(height, width)


def _sigmoid(logit: Floats) -> Floats:
    return (0.5 * (1 + np.tanh(0.5 * logit))).astype(np.float32)


class Kernel:
    """A normalised Gaussian filter over the features of all pixels, including the pixel itself.

    It is D^-1/2 K D^-1/2 with the row sums D of K. `features` are (d, N), in standard deviations.
    """

    def __init__(self, features: Floats) -> None:
        self._vertex, self._weights, self._neighbours = _build_lattice(features)
        # one additional, empty vertex stands for missing neighbours
        self._count = self._neighbours[0][0].size + 1
        ones = np.ones(features.shape[1], np.float32)
        self._scale = ones
        self._scale = 1 / np.sqrt(self(ones) + np.float32(1e-20))
        self.ones = self(ones)
        """The filtered image of ones, (N,)."""

    def __call__(self, values: Floats) -> Floats:
        """Return the filtered `values` (N,)."""
        spread = (self._weights * (values * self._scale)).ravel()
        lattice = np.bincount(self._vertex.ravel(), spread, self._count).astype(np.float32)
        for previous, after in self._neighbours:
            lattice[:-1] += 0.5 * (lattice[previous] + lattice[after])
        return (lattice[self._vertex] * self._weights).sum(0) * self._scale


def _build_lattice(
    features: Floats,
) -> tuple[NDArray[np.intp], Floats, list[tuple[NDArray[np.intp], NDArray[np.intp]]]]:
    """Return the simplex around each pixel in the d-dimensional lattice.

    The result is its d+1 vertices (d+1, N), the pixel's weight for each (d+1, N), and the two
    neighbours of every vertex (V,) in each of the d+1 directions, with V for missing ones.
    """
    d, count = features.shape
    corners = d + 1
    lifted = _lift_features(features)
    # the nearest point whose coordinates are multiples of d+1 ...
    whole = np.rint(lifted / corners).astype(np.int32)
    rest = lifted - corners * whole
    surplus = whole.sum(0)
    # ... and the rank of the remainders, which identifies the simplex; ties by position
    rank = np.zeros(lifted.shape, np.int32)
    for i in range(corners):
        for j in range(i + 1, corners):
            less = rest[i] < rest[j]
            rank[i] += less
            rank[j] += ~less
    rank += surplus
    low = rank < 0
    high = rank > d
    whole += low
    whole -= high
    rank += corners * (low.astype(np.int32) - high)
    weights = _compute_barycentric_weights((lifted - corners * whole) / corners, rank)

    # encode a vertex as one integer: its coordinates as digits, with room for a step both ways
    digits = corners * whole[:d].astype(np.int64)
    lowest = digits.min(1) - 2 * corners
    radix = [int(n) for n in digits.max(1) + 2 * corners - lowest + 1]
    place = np.cumprod([1, *radix[:-1]], dtype=np.int64)
    if float(np.prod(np.array(radix, float))) > 2.0**62:
        raise UsageError("CRF: the frame is too large for these kernels. Use a smaller frame.")
    origin = (digits - lowest[:, None]).T @ place
    keys = np.empty((corners, count), np.int64)
    for corner in range(corners):
        step = np.where(rank[:d] > d - corner, corner - corners, corner)
        keys[corner] = origin + place @ step
    vertices, index = np.unique(keys, return_inverse=True)
    neighbours = []
    for direction in range(corners):
        offset = int(-place.sum() + (corners * place[direction] if direction < d else 0))
        neighbours.append(_find_neighbours(vertices, offset))
    return index.reshape(corners, count), weights, neighbours


def _lift_features(features: Floats) -> Floats:
    """Map (d, N) to (d+1, N) with sum 0, scaled so that the lattice blurs by one deviation."""
    d = len(features)
    deviation = np.sqrt(2.0 / 3.0) * (d + 1)
    lifted = np.zeros((d + 1, features.shape[1]), np.float32)
    total = np.zeros(features.shape[1], np.float32)
    for i in range(d, 0, -1):
        scaled = features[i - 1] * np.float32(deviation / np.sqrt(i * (i + 1.0)))
        lifted[i] = total - i * scaled
        total += scaled
    lifted[0] = total
    return lifted


def _compute_barycentric_weights(rest: Floats, rank: NDArray[np.int32]) -> Floats:
    """Return the barycentric coordinates (d+1, N) of `rest` in its simplex."""
    corners, count = rest.shape
    ordered = np.empty_like(rest)
    np.put_along_axis(ordered, corners - 1 - rank, rest, 0)
    weights = ordered - np.concatenate([np.zeros((1, count), np.float32), ordered[:-1]])
    weights[0] += 1 - ordered[-1]
    return weights


def _find_neighbours(
    vertices: NDArray[np.int64], offset: int
) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """Return the neighbours of each vertex at `offset` and at -`offset`."""
    none = len(vertices)
    place = np.searchsorted(vertices, vertices + offset)
    exists = vertices[np.minimum(place, none - 1)] == vertices + offset
    previous = np.where(exists, place, none)
    after = np.full(none, none)
    after[place[exists]] = np.flatnonzero(exists)
    return previous, after
