"""From coarse masks of a few frames to those of a whole shot, with squares of plain colours."""

import pytest
import torch

from helpers import backbone
from vsodpipe.io import torch_file
from vsodpipe.models.networks._motion.temporal import Shot, split_into_shots
from vsodpipe.models.networks._objects.coarse_mask import CoarsePrediction
from vsodpipe.models.networks._objects.interpolation import interpolate_mask
from vsodpipe.models.networks._objects.masks import iou
from vsodpipe.models.networks._objects.prompting import segment_keyframe
from vsodpipe.models.networks._objects.propagation import propagate_masks
from vsodpipe.models.networks._objects.tracking import TrackingState, refine_keyframes

COUNT, SIZE = 9, (96, 160)
SAM = backbone.ColourTracker()


def square(top, left, side, speed=0):
    masks = torch.zeros(COUNT, *SIZE, dtype=torch.bool)
    for t, mask in enumerate(masks):
        mask[top : top + side, left + speed * t : left + speed * t + side] = True
    return masks


NOTHING = square(0, 0, 0)


def render(red, speed, green=None):
    img, flow = torch.full((COUNT, 3, *SIZE), 0.2), torch.zeros(COUNT, 2, *SIZE)
    img[:, 0][red], flow[:, 0][red] = 0.8, speed
    if green is not None:
        img[:, 1][green & ~red] = 0.8
    return Shot(img, flow)


def logits(mask):
    return 10.0 * mask - 5


def coarse_masks(whole, moving, frames=(0, 4, 8)):
    return {
        t: CoarsePrediction(logits(whole[t]), logits(moving[t]), moving[t] + 0.1) for t in frames
    }


def refine(shot, coarse_masks, past=None):
    segmentations = {
        t: segment_keyframe(SAM, shot, t, coarse) for t, coarse in coarse_masks.items()
    }
    return refine_keyframes(SAM, shot, segmentations, past or TrackingState())


def track(shot, coarse_masks, past=None):
    return propagate_masks(SAM, shot, refine(shot, coarse_masks, past)[0])


def past_of(red, speed=3):
    return refine(render(red, speed), coarse_masks(red, red))[1]


@pytest.mark.slow
@pytest.mark.parametrize("moves", [False, True])
def test_an_object_in_one_keyframe_alone_stays_only_if_it_moves(moves):
    red, green = square(30, 10, 30, 3), square(30, 110, 20)
    green[:8] = False
    maps = track(render(red, 3, green), coarse_masks(red | green, red | green & moves)) > 0
    assert iou(maps, red | green & moves)[[0, 2, 4, 8]].min() > 0.85


@pytest.mark.slow
def test_an_object_that_one_keyframe_misses_is_found_there():
    red = square(30, 10, 30, 3)
    coarse = red.clone()
    coarse[4] = False
    assert iou(track(render(red, 3), coarse_masks(coarse, coarse)) > 0, red).min() > 0.85


@pytest.mark.slow
def test_an_object_that_reaches_out_of_its_crop_is_segmented_again():
    red = square(30, 40, 44, 1)
    coarse = red.clone()
    coarse[4] = square(42, 56, 20)[4]
    assert iou(track(render(red, 1), coarse_masks(coarse, red)) > 0, red)[4] > 0.85


@pytest.mark.parametrize(("speed", "is_part"), [(0, True), (4, False)])
def test_what_passes_before_an_object_at_rest_is_no_part_of_it(speed, is_part):
    red, green = square(36, 44, 24, speed), square(10, 36, 76)
    shot, coarse = render(red, speed, green), coarse_masks(green, red)[0]
    key = refine(shot, {0: coarse})[0][0]
    mask = key.paste(SIZE) > 0
    assert iou(mask, (green if is_part else red)[0]) > 0.85


@pytest.mark.slow
def test_an_object_that_comes_to_rest_stays_segmented_instead_of_a_guess():
    past, red, green = past_of(square(30, 10, 30, 3)), square(30, 34, 30), square(30, 110, 30)
    shot, guesses = render(red, 0, green), coarse_masks(green, NOTHING, (4, 8))
    for _ in range(5):
        assert iou(track(shot, guesses, past) > 0, red).min() > 0.85
        past = refine(shot, guesses, past)[1]
    assert iou(track(shot, coarse_masks(green, NOTHING)) > 0, green).min() > 0.85, "without a past"


@pytest.mark.slow
def test_what_moves_takes_over_from_an_object_that_has_left():
    past, green = past_of(square(30, 136, 24, 3)), square(30, 20, 30)
    maps = track(render(NOTHING, 0, green), coarse_masks(green, green, (4, 8)), past) > 0
    assert iou(maps, green)[4:].min() > 0.85


@pytest.mark.slow
def test_earlier_clips_vote_against_worse_keyframes():
    past, red = past_of(square(30, 10, 30, 3)), square(30, 34, 30, 3)
    green = square(30, 64, 36, 3)  # beside it, and larger
    shot, moving = render(red, 3, green), square(30, 50, 28, 3)
    assert iou(track(shot, coarse_masks(red | green, moving)) > 0, red).max() < 0.6, (
        "without a past"
    )
    assert iou(track(shot, coarse_masks(red | green, moving, (4, 8)), past) > 0, red).min() > 0.85


@pytest.mark.slow
def test_a_guess_at_the_end_of_a_clip_is_corrected_in_the_next():
    red, green = square(30, 34, 30, 3), square(30, 110, 30)
    _, past = refine(render(square(30, 34, 30), 0, green), coarse_masks(green, NOTHING))
    maps = track(render(red, 3, green), coarse_masks(red, red, (4, 8)), past) > 0
    assert iou(maps, red).min() > 0.85


def test_a_state_is_restored_from_a_file(tmp_path):
    state = past_of(square(30, 10, 30, 3))
    state.references[0] = state.last
    torch.save(state.serialise(), tmp_path / "state.pt")
    values = torch_file.load_safely(tmp_path / "state.pt")
    restored = TrackingState.deserialise(values, torch.device("cpu"))
    for keyframe, original in zip(restored.keyframes, state.keyframes, strict=True):
        assert (keyframe.crop, keyframe.score) == (original.crop, original.score)
        assert keyframe.logits.equal(original.logits) and keyframe.memory.equal(original.memory)
    moved = TrackingState.deserialise(values, torch.device("meta"))
    assert moved.last.memory is moved.references[0].memory, "SAM 2 would attend to it twice"


def test_an_empty_mask_stays_empty():
    assert track(render(NOTHING, 0), coarse_masks(NOTHING, NOTHING)).max() < -5


@pytest.mark.slow
@pytest.mark.parametrize(("flow", "keys"), [(6, 3), (0, 4)])
def test_more_keyframes_where_the_flow_is_wrong(flow, keys, monkeypatch):
    crops, encode_image = [], SAM.encode_image
    monkeypatch.setattr(SAM, "encode_image", lambda img: crops.append(img) or encode_image(img))
    red = square(30, 10, 30, 6)
    track(Shot(render(red, 0).img, render(red | True, flow).flow), coarse_masks(red, red))
    assert len(crops) == keys


def test_colours_correct_the_flow_between_keyframes():
    red = square(30, 40, 30, 2)
    shot, keys = render(red, 0), {t: logits(red[t]) for t in (0, 4)}
    assert iou(shot.warp(keys[0], 0, 2) > 0, red[2]) < 0.8
    assert iou(interpolate_mask(shot, 2, keys) > 0, red[2]) > 0.97


def test_a_clip_is_split_at_its_cuts():
    img = render(square(30, 10, 30, 6), 6).img
    assert split_into_shots(img) == [slice(0, 9)]
    img[5:] = 1 - img[5:]
    assert split_into_shots(img) == [slice(0, 5), slice(5, 9)]
