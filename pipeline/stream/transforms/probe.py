"""Check that a user's transform moves frames, masks and flow together (`probe_transform`).

The transform is a black box. It runs twice with the same random numbers: on a synthetic background,
and on that background with small square *patches* drawn into every key (`img`, `gt`, `flow`, ...).
The difference of the two results, a `PatchDifference`, shows where the patches of each key went. A
key is *misaligned* if its patches are not where the frame's are. Further runs with shifted patches
show how the transform turns a motion; flow that does not match is *unadapted*.

`_Probe` loops over seeds and patch sizes, and a `_Trial` examines one such combination. A patch's
*Jacobian* is the 2x2 matrix by which the transform maps a small motion there.

Shapes: n patches, H W rows and columns.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

import numpy as np
from torch import Tensor

from vsodpipe.stream.transforms import isolation, probe_changes, typed_call
from vsodpipe.stream.transforms.probe_changes import LocalGeometry, PatchDifference
from vsodpipe.stream.transforms.probe_findings import Findings
from vsodpipe.stream.transforms.probe_motion import colours_match_motion, vectors_match_motion
from vsodpipe.stream.transforms.probe_samples import MOTION, Patches, ProbeScene, is_backward
from vsodpipe.stream.transforms.random_state import seed_generators
from vsodpipe.stream.transforms.state import FlowColours, TransformState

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


def probe_transform(
    transform: typed_call.Step,
    sample: Mapping[str, Tensor],
    types: Mapping[str, type[Tensor]],
    state: TransformState,
) -> Findings:
    """Try a copy of a transform on synthetic samples, and return what it gets wrong.

    The transform and the random generators stay as they are.

    Args:
        transform: The user's transform.
        sample: A real sample, whose keys, shapes and dtypes are imitated.
        types: The tensor type of each key: image, mask or flow.
        state: The dataset's settings for flow.
    """
    checks_colours = state.colours is not FlowColours.KEEP
    if checks_colours:  # whatever the real images are, the synthetic ones follow the wheel
        state = replace(state, colours=FlowColours.TURN)
    findings = Findings()
    try:
        with isolation.isolate(transform) as duplicate, np.errstate(all="ignore"):

            def run(seed: int, probe: dict[str, Tensor]) -> _Result:
                seed_generators([seed])
                state_copy = replace(state)
                tensors = typed_call.call_with_types(duplicate, probe, types, state_copy)
                return _Result(tensors, state_copy)

            _Probe(run, ProbeScene(sample, types), checks_colours).try_seeds(findings)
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

    def find_changes(self, other: _Result) -> dict[str, PatchDifference]:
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

    def __init__(self, run: _RunTransform, scene: ProbeScene, checks_colours: bool) -> None:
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
        self,
        run: _RunTransform,
        scene: ProbeScene,
        seed: int,
        background: _Result,
        patches: Patches,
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
    ) -> dict[str, PatchDifference]:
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

    def _is_misaligned(
        self, key: str, change: PatchDifference, frame_change: PatchDifference
    ) -> bool:
        """Return whether a key is an image whose patches are not where those of the frames are."""
        aspect = change.shape[-1] / change.shape[-2]
        errors = (aspect * h / w - 1 for h, w in (frame_change.shape[-2:], self._scene.size))
        is_image = key in self._scene.keys or min(map(abs, errors)) <= _MAX_ASPECT_ERROR
        return is_image and not probe_changes.do_patches_overlap(frame_change, change)

    def _is_reversed(self, frame_key: str, frame_change: PatchDifference) -> bool:
        """Return whether the frame after the one with the patches now comes right before it."""
        if self._scene.frame_count == 1 or len(frame_change.frames) != 1:
            return False
        later = self._find_changes(later=1).get(frame_key)
        return later is not None and later.frames == {min(frame_change.frames) - 1}

    def _has_directions(
        self, change: PatchDifference, frame_change: PatchDifference, checks_colours: bool
    ) -> bool:
        """Return whether a key that comes from flow is still flow whose directions must fit."""
        is_single = len(change.shape) == 3 or len(change.frames) == 1
        if not is_single or change.shape[-2:] != frame_change.shape[-2:]:
            return False
        channels = change.shape[-3]
        return channels in self._scene.flow_channels.values() and (channels == 2 or checks_colours)

    def _measure_geometry(
        self, frame_key: str, frame_change: PatchDifference, shifted: Mapping[str, PatchDifference]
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

    def _is_unadapted(self, key: str, change: PatchDifference, geometry: LocalGeometry) -> bool:
        """Return whether the flow in `key` contradicts how the transform has turned the frame."""
        flow = probe_changes.read_flow(change, geometry.centres)
        is_readable = flow.any(1)
        inputs = self._scene.flow_channels
        # a renamed key may be any flow of the sample
        input_keys = [key] if key in inputs else list(inputs)
        motions = [-MOTION if is_backward(name) else MOTION for name in input_keys]
        fit_colours = partial(
            colours_match_motion, is_distorted=self._background.state.is_distorted
        )
        fits = vectors_match_motion if change.shape[-3] == 2 else fit_colours
        return bool(is_readable.any()) and not any(
            fits(flow[is_readable], geometry.jacobians[is_readable], motion) for motion in motions
        )


def _is_in_other_frames(change: PatchDifference, frame_change: PatchDifference) -> bool:
    """Return whether the patches of a key are in other frames of a clip than they should be."""
    is_comparable = (
        bool(change.frames and frame_change.frames) and change.shape[0] == frame_change.shape[0]
    )
    return is_comparable and change.frames.isdisjoint(frame_change.frames)
