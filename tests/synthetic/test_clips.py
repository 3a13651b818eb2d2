"""Synthetic clips: exact flow between frames, and exact masks of the object."""

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray

from vsodpipe.errors import UsageError
from vsodpipe.score.metrics.flow_error import measure_flow_error
from vsodpipe.score.metrics.frame import frame_scores
from vsodpipe.synthetic import SCENES, MadeClip, make_clip
from vsodpipe.synthetic.clips import render_clip
from vsodpipe.synthetic.layers import Layer
from vsodpipe.synthetic.scenes import build_layers

H, W, T = 120, 160, 12
Y, X = np.mgrid[:H, :W].astype(np.float32)


@pytest.fixture(scope="module", params=SCENES)
def clip(request: pytest.FixtureRequest) -> MadeClip:
    return make_clip(5, T, size=(H, W), scene=request.param)


def surfaces(scene: str) -> list[Layer]:
    """Return a scene of two frames without shadows and reflections, which change the colours."""
    far, *nearer = build_layers(5, 2, (H, W), scene)
    return [far, *(layer for layer in nearer if layer.mask is not None)]


def sampled(values: NDArray[np.generic], flow: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return the values that the flow of another frame points to."""
    x, y = X + flow[..., 0], Y + flow[..., 1]
    return np.asarray(cv2.remap(values.astype(np.float32), x, y, cv2.INTER_CUBIC))


def seen_in_both(forth: NDArray[np.float32], back: NDArray[np.float32]) -> NDArray[np.bool_]:
    """Return where two flows cancel each other, away from outlines."""
    loop = np.linalg.norm(forth + sampled(back, forth), axis=-1) < 0.1
    return cv2.erode(loop.astype(np.uint8), np.ones((5, 5))) > 0


@pytest.mark.slow
def test_shapes_and_types(clip: MadeClip) -> None:
    assert (clip.img.shape, clip.img.dtype) == ((T, H, W, 3), np.uint8)
    assert (clip.gt.shape, clip.gt.dtype) == ((T, H, W), np.bool_)
    assert (clip.flow.shape, clip.flow.dtype) == ((T, H, W, 2), np.float32)


@pytest.mark.slow
@pytest.mark.parametrize("scene", SCENES)
def test_flow_is_exact(scene: str) -> None:
    """Warping with it reproduces the other frame, and a shift by a fifth of a pixel is worse."""
    clip = render_clip(surfaces(scene), (H, W))
    for t, other in ((0, 1), (1, 0)):
        seen = seen_in_both(clip.flow[t], clip.flow[other])
        for region in (clip.gt[t], ~clip.gt[t]):
            part = seen & region
            assert part.sum() > 0.35 * region.sum()
            errors = []
            for aside in ((0, 0), (0.2, 0), (-0.2, 0), (0, 0.2), (0, -0.2)):
                carried = sampled(clip.img[other], clip.flow[t] + np.float32(aside))
                errors.append(float(np.abs(carried - clip.img[t])[part].mean()))
            assert errors[0] < min(4.5, *errors[1:])


def test_masks_move_with_the_flow(clip: MadeClip) -> None:
    for t, other in ((0, 1), (T - 1, T - 2)):
        x, y = X + clip.flow[t, ..., 0], Y + clip.flow[t, ..., 1]
        inside = (x >= 0) & (x <= W - 1) & (y >= 0) & (y <= H - 1)
        lost = clip.gt[t] & inside & (sampled(clip.gt[other], clip.flow[t]) < 0.4)
        assert lost.sum() < 0.03 * clip.gt[t].sum()


@pytest.mark.slow
@pytest.mark.parametrize("scene", SCENES)
def test_masks_cover_what_the_object_covers(scene: str) -> None:
    full = render_clip(surfaces(scene), (H, W))
    empty = render_clip([layer for layer in surfaces(scene) if not layer.is_object], (H, W))
    assert not empty.gt.any()
    changed = np.abs(full.img.astype(int) - empty.img).sum(axis=-1) > 40
    square = np.ones((5, 5), np.uint8)  # soft edges
    for mask, change in zip(full.gt, changed, strict=True):
        assert not (change & (cv2.dilate(mask.astype(np.uint8), square) == 0)).any()
        assert change[mask].mean() > 0.9


def test_the_object_stays_in_the_frame(clip: MadeClip) -> None:
    share = clip.gt.mean(axis=(1, 2))
    assert 0.05 < share.min() and share.max() < 0.25


@pytest.mark.slow
@pytest.mark.parametrize("scene", SCENES)
@pytest.mark.parametrize("size", [(64, 48), (32, 64)])
def test_long_clips_of_any_shape_keep_their_object(scene: str, size: tuple[int, int]) -> None:
    share = make_clip(1, 80, size=size, scene=scene).gt.mean(axis=(1, 2))
    assert 0.04 < share.min() and share.max() < 0.28


def test_the_same_seed_gives_the_same_clip_and_scenes_take_turns() -> None:
    clips = [make_clip(seed, 2) for seed in (0, 0, 1, len(SCENES))]
    for name in ("img", "gt", "flow"):
        first, again, *others = (getattr(clip, name) for clip in clips)
        assert (first == again).all()
        assert all((first != other).any() for other in others)
    named = make_clip(1, 2, scene=SCENES[1])
    assert (named.img == clips[2].img).all()


def test_flow_can_be_estimated(clip: MadeClip) -> None:
    engine = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    first, second = (cv2.cvtColor(i, cv2.COLOR_RGB2GRAY) for i in clip.img[:2])
    estimate = np.asarray(engine.calc(first, second, None))  # type: ignore[call-overload]
    length = float(np.linalg.norm(clip.flow[0], axis=-1).mean())
    assert length > 1.0
    assert measure_flow_error(estimate, clip.flow[0], clip.gt[0]).epe < 1.5
    assert measure_flow_error(estimate, clip.flow[0]).epe < 0.5 * length


def test_the_object_moves_against_its_surroundings(clip: MadeClip) -> None:
    near = cv2.dilate(clip.gt[0].astype(np.uint8), np.ones((15, 15))) > 0
    around, own = clip.flow[0][near & ~clip.gt[0]], clip.flow[0][clip.gt[0]].mean(axis=0)
    assert np.linalg.norm(around.mean(axis=0) - own) > 0.8


@pytest.mark.slow
def test_trivial_maps_score_badly() -> None:
    place = np.exp(-((X - W / 2) ** 2 / (W / 4) ** 2 + (Y - H / 2) ** 2 / (H / 4) ** 2) / 2)
    scores: dict[str, list[float]] = {"everything": [], "centre": [], "fast": [], "slow": []}
    for seed in range(2 * len(SCENES)):
        clip = make_clip(seed, 2, size=(H, W))
        speed = np.linalg.norm(clip.flow[0], axis=-1)
        maps = (np.ones((H, W)), place, speed / speed.max(), 1 - speed / speed.max())
        for values, found in zip(maps, scores.values(), strict=True):
            found.append(frame_scores(np.rint(255 * values).astype(np.uint8), clip.gt[0]).j)
    assert max(np.mean(found) for found in scores.values()) < 0.5, scores


def test_one_frame_stands_still() -> None:
    clip = make_clip(0, 1, size=(32, 48))
    assert clip.img.shape == (1, 32, 48, 3) and np.abs(clip.flow).max() < 1e-4


@pytest.mark.parametrize(("frames", "size"), [(0, (120, 160)), (2, (16, 160))])
def test_impossible_clips_are_refused(frames: int, size: tuple[int, int]) -> None:
    with pytest.raises(UsageError, match="expected at least 1 frame"):
        make_clip(0, frames, size=size)


def test_unknown_scenes_are_refused() -> None:
    with pytest.raises(UsageError, match="unknown scene 'horse'. Use one of fish, car"):
        make_clip(0, 2, scene="horse")
