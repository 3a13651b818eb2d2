"""Check that a user's transform moves frames, masks and flow together (`probe_transform`).

The transform is a black box. It runs twice with the same random numbers: on a synthetic background,
and on that background with small square *patches* drawn into every key (`img`, `gt`, `flow`, ...).
The difference of the two results, a `Change`, shows where the patches of each key went. A key is
*misaligned* if its patches are not where the frame's are. Further runs with shifted patches show
how the transform turns a motion; flow that does not match is *unadapted*.

`_Probe` loops over seeds and patch sizes, and a `_Trial` examines one such combination. A patch's
*Jacobian* is the 2x2 matrix by which the transform maps a small motion there.

Shapes: n patches, H W rows and columns.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import numpy as np
from torch import Tensor

from vsodpipe.stream.transforms import isolation, probe_changes, typed_call
from vsodpipe.stream.transforms.probe_changes import Change, Floats, LocalGeometry, normalise_rows
from vsodpipe.stream.transforms.probe_samples import MOTION, Patches, Scene, is_backward
from vsodpipe.stream.transforms.random_state import seed_generators
from vsodpipe.stream.transforms.state import TransformState

SEEDS = 12
"""Sets of random numbers that are tried. They all miss a flip once in 4,096 transforms."""
MIN_SEEDS = 6
"""Seeds that are tried even if the transform is slow."""
MAX_SECONDS = 2.0
"""CPU time after which a transform counts as slow."""
_MIN_PATCH_SIDE = 6
"""The smallest side of a patch, in pixels."""
_SIDES_PER_FRAME = 48
"""In large frames, the smallest patch side is the frame's short side divided by this."""
_ENLARGEMENTS = (1, 2, 5)
"""Multiples of the smallest patch side, tried in turn until the patches survive the transform."""
_LARGE_FIRST = (2, 5, 1)
"""The order of the factors for confirming wrong flow; JPEG artefacts distort small patches."""
_MAX_ASPECT_ERROR = 0.05
"""By how much the aspect ratio of a new key may differ from a frame's, to count as an image."""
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


@dataclass
class Findings:
    """The keys of a transform's result that do not fit its frames."""

    frame_key: str = "img"
    """The key of the frames."""
    misaligned: set[str] = field(default_factory=set)
    """Keys whose pixels went elsewhere."""
    unadapted: set[str] = field(default_factory=set)
    """Keys of flow that no longer shows the motion of the frames."""
    is_complete: bool = True
    """False if the patches of a trial were too small or hidden to show the directions of flow."""
    reorders_frames: bool = False
    """Whether a clip kept its length, but a frame went to another position."""
    obstacle: str = ""
    """Why the transform could not be checked, if it could not."""

    def describe(self, *, has_frame_index: bool) -> str:
        """Return what the transform does wrong, with remedies; empty if all is well."""
        parts = []
        if self.misaligned:
            parts.append(
                f"does not move {', '.join(sorted(self.misaligned))} together with "
                f"{self.frame_key}. Apply each geometric change to all keys at once, and return a "
                "new key as tv_tensors.Mask or tv_tensors.Image. RandAugment and its relatives "
                "move only the frame."
            )
        if unadapted := self.unadapted - self.misaligned:
            parts.append(
                f"flips, rotates, resizes or reverses {self.frame_key}, but does not adapt "
                f"{', '.join(sorted(unadapted))} to the new motion. Move flow with "
                "torchvision.transforms.v2, and pass turn_flow=True for its colours; or adapt it "
                "yourself, and pass turn_flow=False, which also accepts unchanged colours."
            )
        if self.reorders_frames and has_frame_index:
            parts.append(
                "reorders the frames of a clip, but frame_index and frame_names keep their order. "
                "Choose the order in clip_sampler."
            )
        if self.obstacle and not parts:
            return (
                f"cannot be checked on synthetic samples ({self.obstacle}). Look at some samples "
                "to see that flow and masks move with the frames."
            )
        return " It also ".join(parts)


def probe_transform(
    transform: typed_call.Step,
    sample: Mapping[str, Tensor],
    types: Mapping[str, type[Tensor]],
    state: TransformState,
    *,
    checks_colours: bool,
) -> Findings:
    """Try a copy of a transform on synthetic samples, and return what it gets wrong.

    The transform and the random generators stay as they are.

    Args:
        transform: The user's transform.
        sample: A real sample, whose keys, shapes and dtypes are imitated.
        types: The tensor type of each key: image, mask or flow.
        state: The dataset's settings for flow.
        checks_colours: Whether the colours of flow images must follow flips and rotations.
    """
    findings = Findings()
    try:
        with isolation.isolate(transform) as duplicate, np.errstate(all="ignore"):

            def run(seed: int, probe: dict[str, Tensor]) -> _Result:
                seed_generators([seed])
                state_copy = replace(state)
                tensors = typed_call.call_with_types(duplicate, probe, types, state_copy)
                return _Result(tensors, state_copy)

            _Probe(run, Scene(sample, types), checks_colours).try_seeds(findings)
    except Exception as error:  # of the user's code; real samples will show whether it matters
        findings.obstacle = " ".join(f"{type(error).__name__}: {error}".split())
    # Pure v2 transforms are safe even if the check fails, as with a crop too small for the patches.
    if typed_call.follows_types(transform):
        findings.obstacle = ""
    return findings


class _Result:
    """The images that one call of the transform returned, and what it did to flow (`state`)."""

    def __init__(self, tensors: Mapping[str, Tensor], state: TransformState) -> None:
        images = {key: probe_changes.view_as_image(value) for key, value in tensors.items()}
        self.images = {key: image for key, image in images.items() if image is not None}
        self.state = state

    def find_changes(self, other: "_Result") -> dict[str, Change]:
        """Return the change of each key that has other values in `other`."""
        return {
            key: change
            for key, image in self.images.items()
            if (change := probe_changes.find_change(image, other.images.get(key, image)))
        }


_RunTransform = Callable[[int, dict[str, Tensor]], _Result]
"""Transforms a sample with the random numbers of a seed."""


class _Probe:
    """Tries a transform with several seeds."""

    def __init__(self, run: _RunTransform, scene: Scene, checks_colours: bool) -> None:
        self._run_transform = run
        self._scene = scene
        self._checks_colours = checks_colours

    def try_seeds(self, findings: Findings) -> None:
        """Add to `findings` each problem that two different layouts of patches confirm."""
        deadline = time.thread_time() + MAX_SECONDS
        is_conclusive = False
        for seed in range(SEEDS):
            if seed >= MIN_SEEDS and time.thread_time() > deadline:
                break
            first = self._try_seed(seed, layout_seed=2 * seed, enlargements=_ENLARGEMENTS)
            if first is None:
                continue
            is_conclusive |= first.is_complete
            findings.reorders_frames |= first.reorders_frames
            if first.misaligned <= findings.misaligned and first.unadapted <= findings.unadapted:
                continue  # nothing new to confirm
            enlargements = _LARGE_FIRST if first.unadapted else _ENLARGEMENTS
            second = self._try_seed(seed, layout_seed=2 * seed + 1, enlargements=enlargements)
            if second is not None:
                findings.frame_key = first.frame_key
                findings.misaligned |= first.misaligned & second.misaligned
                findings.unadapted |= first.unadapted & second.unadapted
        if not is_conclusive:
            findings.obstacle = "its results do not show where pixels went"

    def _try_seed(
        self, seed: int, layout_seed: int, enlargements: Sequence[int]
    ) -> Findings | None:
        """Try patch sizes until the findings are complete; None if patches are never visible.

        `seed` seeds the transform, and `layout_seed` the positions of the patches.
        """
        scene = self._scene
        background = self._run_transform(seed, scene.render_background())
        smallest_side = max(_MIN_PATCH_SIDE, min(scene.size) // _SIDES_PER_FRAME)
        findings: Findings | None = None
        for factor in enlargements:
            side = factor * smallest_side
            if 3 * side > min(scene.size):  # too large for the frame
                continue
            patches = Patches(scene.size, side, layout_seed)
            trial = _Trial(self._run_transform, scene, seed, background, patches)
            findings = trial.examine_keys(self._checks_colours) or findings
            if findings is not None and findings.is_complete:
                break
        return findings


class _Trial:
    """The runs of a transform with one seed and one set of patches."""

    def __init__(
        self, run: _RunTransform, scene: Scene, seed: int, background: _Result, patches: Patches
    ) -> None:
        self._run_transform = run
        self._scene = scene
        self._seed = seed
        self._background = background
        self._patches = patches
        self._patched_frame = seed % max(1, scene.frame_count - 1)
        """The frame that gets the patches; not a clip's last, as `_is_reversed` needs the next."""

    def _find_changes(
        self, *, with_flow: bool = False, right: int = 0, down: int = 0, later: int = 0
    ) -> dict[str, Change]:
        """Transform a sample with patches, and return how each key differs from the background.

        Args:
            with_flow: Whether the patches are also drawn into the flow.
            right: Pixels by which the patches are shifted to the right.
            down: Pixels by which they are shifted down.
            later: Frames by which they are delayed.
        """
        pixels = self._patches.render(right, down)
        sample = self._scene.render_patches(
            pixels, self._patched_frame + later, with_flow=with_flow
        )
        return self._background.find_changes(self._run_transform(self._seed, sample))

    def examine_keys(self, checks_colours: bool) -> Findings | None:
        """Return the keys that do not fit the frames; None if the patches cannot be located."""
        changes = self._find_changes(with_flow=True)
        side = self._patches.side
        # A transform may rename keys. Flow is what changes only if patches are drawn into flow.
        shifted = self._find_changes(right=side) if self._scene.flow_channels else changes
        flow_keys = changes.keys() - shifted.keys()
        # The frames are `img`, or else preferably a key with three channels.
        frame_key = max(
            (key for key in changes if key not in flow_keys),
            key=lambda key: (key == "img", changes[key].shape[-3:-2] == (3,)),
            default=None,
        )
        if frame_key is None or not changes[frame_key].shows_patches():
            return None
        frame_change = changes.pop(frame_key)
        is_reversed = bool(flow_keys) and self._is_reversed(frame_key, frame_change)

        # First, compare the positions of the patches.
        findings = Findings(frame_key)
        if frame_change.frames and frame_change.shape[0] == self._scene.frame_count:
            findings.reorders_frames = self._patched_frame not in frame_change.frames
        for key, change in changes.items():
            # the flow of a reversed clip comes from a neighbouring frame
            checks_timing = key in self._scene.keys and not (is_reversed and key in flow_keys)
            if self._is_misaligned(key, change, frame_change) or (
                checks_timing and _is_in_other_frames(change, frame_change)
            ):
                findings.misaligned.add(key)

        # Then, compare the directions of the aligned flow with the motion of the patches.
        direction_keys = [
            key
            for key in flow_keys - findings.misaligned
            if self._has_directions(changes[key], frame_change, checks_colours)
        ]
        if not direction_keys:
            return findings
        geometry = self._measure_geometry(frame_key, frame_change, shifted)
        if geometry is None:
            findings.is_complete = False
            return findings
        if is_reversed:
            geometry = geometry._replace(jacobians=-geometry.jacobians)
        findings.unadapted = {
            k for k in direction_keys if self._is_unadapted(k, changes[k], geometry)
        }
        return findings

    def _is_misaligned(self, key: str, change: Change, frame_change: Change) -> bool:
        """Return whether a key is an image whose patches are not where those of the frames are."""
        aspect = change.shape[-1] / change.shape[-2]
        errors = (aspect * h / w - 1 for h, w in (frame_change.shape[-2:], self._scene.size))
        is_image = key in self._scene.keys or min(map(abs, errors)) <= _MAX_ASPECT_ERROR
        return is_image and not probe_changes.do_patches_overlap(frame_change, change)

    def _is_reversed(self, frame_key: str, frame_change: Change) -> bool:
        """Return whether the frame after the one with the patches now comes right before it."""
        if self._scene.frame_count == 1 or len(frame_change.frames) != 1:
            return False
        later = self._find_changes(later=1).get(frame_key)
        return later is not None and later.frames == {min(frame_change.frames) - 1}

    def _has_directions(self, change: Change, frame_change: Change, checks_colours: bool) -> bool:
        """Return whether a key that comes from flow is still flow whose directions must fit."""
        is_single = len(change.shape) == 3 or len(change.frames) == 1
        if not is_single or change.shape[-2:] != frame_change.shape[-2:]:
            return False
        # colours that a kernel has kept get a warning of their own
        checks_colours &= not self._background.state.kept_colours
        channels = change.shape[-3]
        return channels in self._scene.flow_channels.values() and (channels == 2 or checks_colours)

    def _measure_geometry(
        self, frame_key: str, frame_change: Change, shifted: Mapping[str, Change]
    ) -> LocalGeometry | None:
        """Measure the Jacobian at each patch; None if no patch stays fully visible.

        `shifted` has the changes for patches that were shifted to the right.
        """
        side = self._patches.side
        right = shifted[frame_key]
        down = self._find_changes(down=side).get(frame_key)
        if down is None or not (right.shows_patches() and down.shows_patches()):
            return None
        geometry = probe_changes.measure_geometry(frame_change, right, down, side)
        return geometry if len(geometry.centres) else None

    def _is_unadapted(self, key: str, change: Change, geometry: LocalGeometry) -> bool:
        """Return whether the flow in `key` contradicts how the transform has turned the frame."""
        flow = probe_changes.read_flow(change, geometry.centres)
        is_readable = flow.any(1)
        inputs = self._scene.flow_channels
        # a renamed key may be any flow of the sample
        input_keys = [key] if key in inputs else list(inputs)
        motions = [-MOTION if is_backward(name) else MOTION for name in input_keys]
        fit_colours = partial(
            _colours_match_motion, is_distorted=self._background.state.is_distorted
        )
        fits = _vectors_match_motion if change.shape[-3] == 2 else fit_colours
        return bool(is_readable.any()) and not any(
            fits(flow[is_readable], geometry.jacobians[is_readable], motion) for motion in motions
        )


def _is_in_other_frames(change: Change, frame_change: Change) -> bool:
    """Return whether the patches of a key are in other frames of a clip than they should be."""
    is_comparable = (
        bool(change.frames and frame_change.frames) and change.shape[0] == frame_change.shape[0]
    )
    return is_comparable and change.frames.isdisjoint(frame_change.frames)


def _vectors_match_motion(flow: Floats, jacobians: Floats, motion: Floats) -> bool:
    """Return whether `flow` (n, 2) is what the geometry makes of `motion`."""
    expected = jacobians @ motion
    if _are_close(motion[None], expected, _MAX_VECTOR_ERROR):
        return True  # the frame has not turned, so any change of the values is the user's choice
    gain = np.median(np.linalg.norm(flow, axis=1) / np.linalg.norm(expected, axis=1))
    if 1 / _MAX_GAIN < gain < _MAX_GAIN:
        return _are_close(flow, expected, _MAX_VECTOR_ERROR)
    return _are_close(normalise_rows(flow), normalise_rows(expected), _GROSS_ERROR)


def _colours_match_motion(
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
