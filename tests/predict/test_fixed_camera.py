"""What moves before a camera that stands still is found, however small or slow it is."""

from itertools import islice

import cv2
import numpy as np
import pytest
from torch import nn

import vsodpipe as vp
from vsodpipe.errors import DataError
from vsodpipe.models import contract
from vsodpipe.predict.inference import background_subtraction
from vsodpipe.predict.inputs import video_source

SIZE, COUNT = (270, 480), 64
STARTS, SPEEDS = ((40, 20), (100, 90), (160, 150), (225, 30)), (4, 3, 2, 1)


def scene(*, pan=0, seed=0):
    """Return noisy frames in which four small discs move, and their masks."""
    rng = np.random.default_rng(seed)
    coarse = rng.integers(60, 200, (12, 40, 3), np.uint8)
    ground = cv2.resize(coarse, (2 * SIZE[1], SIZE[0]), interpolation=cv2.INTER_CUBIC)
    frames, masks = [], []
    for t in range(COUNT):
        img = ground[:, pan * t : pan * t + SIZE[1]].copy()
        mask = np.zeros(SIZE, np.uint8)
        for number, ((y, x), speed) in enumerate(zip(STARTS, SPEEDS, strict=True)):
            cv2.circle(img, (x + speed * t, y), 5, (250, 240, 20 * number), -1)
            cv2.circle(mask, (x + speed * t, y), 5, 1, -1)
        noise = rng.normal(0, 2, img.shape)
        frames.append((img + noise).clip(0, 255).astype(np.uint8))
        masks.append(mask > 0)
    return frames, masks


def background_of(frames):
    return np.median(frames, 0).astype(np.uint8)


def overlap(saliency, mask):
    marked = saliency > 0.5
    return (marked & mask).sum() / (marked | mask).sum()


class Blind(nn.Module):
    """A network that marks nothing."""

    def forward(self, img):
        return img[:, :1] * 0 - 9


@pytest.mark.slow
def test_adds_every_small_thing(monkeypatch):
    frames, masks = scene()
    assert not any(saliency.max() > 0.5 for saliency in vp.Predictor(Blind())(frames))
    monkeypatch.setattr(contract.ModuleModel, "FIXED_CAMERA", True, raising=False)
    maps = list(vp.Predictor(Blind())(frames))
    assert np.mean([overlap(*pair) for pair in zip(maps, masks, strict=True)]) > 0.8
    # a generator can only be read once, so there is no background to compare with
    assert not any(saliency.max() > 0.5 for saliency in vp.Predictor(Blind())(iter(frames)))


@pytest.mark.slow
def test_frames_of_several_sizes_are_refused_as_ever(monkeypatch):
    monkeypatch.setattr(contract.ModuleModel, "FIXED_CAMERA", True, raising=False)
    frames, _ = scene()
    frames[8] = frames[8][:-2]
    with pytest.raises(DataError, match="like the first frame"):
        list(vp.Predictor(Blind())(frames))


@pytest.mark.slow
def test_changes_nothing_if_the_camera_moves():
    moving, _ = scene(pan=2)
    assert (
        next(background_subtraction.estimate_backgrounds(video_source.wrap_frames(moving))) is None
    )
    frames, _ = scene()
    assert (
        next(background_subtraction.estimate_backgrounds(video_source.wrap_frames(frames[:15])))
        is None
    )


@pytest.mark.slow
def test_leaves_large_things_and_specks_to_the_network():
    frames, masks = scene()
    background = next(background_subtraction.estimate_backgrounds(video_source.wrap_frames(frames)))
    empty, changed = np.zeros(SIZE, np.float32), frames[0].copy()
    changed[20:160, 100:300] = 255  # much longer than four tenths of the frame
    changed[5:8, 5:8] = 255
    assert not background.refine(empty, changed)[:, 90:].any()
    assert not background.refine(empty, changed)[:12, :12].any()
    # what the network has marked stays as it is
    known = masks[0].astype(np.float32)
    assert (background.refine(known, frames[0]) > 0.5).sum() <= 1.3 * masks[0].sum()


@pytest.mark.slow
def test_does_not_add_the_shadow_of_what_the_network_marks():
    frames, _ = scene()
    background = next(background_subtraction.estimate_backgrounds(video_source.wrap_frames(frames)))
    known, changed = np.zeros(SIZE, np.float32), background_of(frames)
    cv2.circle(changed, (150, 90), 20, (250, 240, 0), -1)
    cv2.circle(known, (150, 90), 20, 1, -1)
    changed[95:125, 165:200] //= 2
    assert (background.refine(known, changed) == known).all()
    assert (background.refine(0 * known, changed)[70:110, 130:170] > 0.5).mean() > 0.7


@pytest.mark.slow
def test_the_place_that_a_thing_has_left_is_not_marked():
    frames, masks = scene()
    for frame in frames[:40]:  # it stands there for most of the film
        cv2.rectangle(frame, (380, 60), (420, 90), (20, 30, 40), -1)
    background = next(background_subtraction.estimate_backgrounds(video_source.wrap_frames(frames)))
    for t in (10, 60):
        corrected = background.refine(np.zeros(SIZE, np.float32), frames[t])
        assert not (corrected[50:100, 370:430] > 0.5).any()
        assert overlap(corrected, masks[t]) > 0.7


@pytest.mark.slow
def test_a_long_film_has_several_backgrounds(monkeypatch):
    monkeypatch.setattr(background_subtraction, "MAX_FRAME_STRIDE", 2)
    frames, _ = scene()
    frames[32:] = [255 - frame for frame in frames[32:]]  # the light changes
    source = video_source.wrap_frames(frames)
    whole = [
        background.image
        for background in islice(background_subtraction.estimate_backgrounds(source), 70)
    ]
    assert all((image == whole[0]).all() for image in whole[:32])
    assert np.abs(whole[32] - whole[31]).mean() > 30 and (whole[69] == whole[32]).all()
    for start in (0, 20, 32, 50):
        late = next(background_subtraction.estimate_backgrounds(source, start))
        assert (late.image == whole[start]).all()
