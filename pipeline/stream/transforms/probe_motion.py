"""Decide whether transformed flow still describes the motion of the transformed frames.

`probe.py` draws small squares (*patches*) with a known motion, and runs the user's transform.
A patch's *Jacobian* is the 2x2 matrix by which the transform maps a small motion there, so it gives
the expected flow. `vectors_match_motion` checks flow vectors against that expectation, and
`colours_match_motion` the directions in a flow image.

Shapes: n patches.
"""

import numpy as np

from vsodpipe.stream.transforms.probe_changes import Floats, normalise_rows

_MAX_VECTOR_ERROR = 0.15
"""Median error of flow vectors, as a share of their length: a rotation by 9 degrees."""
_MAX_COLOUR_ERROR = 0.25
"""Median error of the directions in flow images, which ignore a change of the aspect ratio."""
_MAX_DISTORTED_ERROR = 0.8
"""The limit after a shear or a warp, which colours cannot follow. A flip gives at least 0.89."""
_GROSS_ERROR = 0.6
"""Error of a single patch that no noise explains, and no normalisation by width and height."""
_MAX_GROSS_SHARE = 0.25
"""Share of the patches that may have such an error. Reflected padding only affects a margin."""
_MAX_GAIN = 4.0
"""Factor of their length beyond which vectors are in another unit, as after a division by 20."""


def vectors_match_motion(flow: Floats, jacobians: Floats, motion: Floats) -> bool:
    """Return whether `flow` (n, 2) is what the geometry makes of `motion`."""
    expected = jacobians @ motion
    if _are_close(motion[None], expected, _MAX_VECTOR_ERROR):
        return True  # the frame has not turned, so any change of the values is the user's choice
    gain = np.median(np.linalg.norm(flow, axis=1) / np.linalg.norm(expected, axis=1))
    if 1 / _MAX_GAIN < gain < _MAX_GAIN:
        return _are_close(flow, expected, _MAX_VECTOR_ERROR)
    return _are_close(normalise_rows(flow), normalise_rows(expected), _GROSS_ERROR)


def colours_match_motion(
    directions: Floats, jacobians: Floats, motion: Floats, *, is_distorted: bool
) -> bool:
    """Return whether `directions` (n, 2) follow the flips and rotations of the geometry."""
    # Without the singular values, `left @ right` is the flip and rotation, free of scaling.
    left, _, right = np.linalg.svd(jacobians)
    original = normalise_rows(motion[None])
    expected = left @ right @ original[0]
    candidates = (original, directions)  # if the frame has not turned, any colours are accepted
    if is_distorted:
        errors = (_measure_errors(measured, expected) for measured in candidates)
        return any(np.median(error) <= _MAX_DISTORTED_ERROR for error in errors)
    return any(_are_close(measured, expected, _MAX_COLOUR_ERROR) for measured in candidates)


def _are_close(measured: Floats, expected: Floats, max_median_error: float) -> bool:
    """Return whether vectors have a small median error, and few gross errors."""
    errors = _measure_errors(measured, expected)
    gross_share = np.mean(errors > _GROSS_ERROR)
    return bool(np.median(errors) <= max_median_error and gross_share <= _MAX_GROSS_SHARE)


def _measure_errors(measured: Floats, expected: Floats) -> Floats:
    """Return the error of each vector, (n,), as a share of its expected length."""
    errors: Floats = np.linalg.norm(measured - expected, axis=1) / np.linalg.norm(expected, axis=1)
    return errors
