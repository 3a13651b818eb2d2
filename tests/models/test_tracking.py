"""From rough maps of a few frames to those of a whole shot, with squares of plain colours."""

import pytest
import torch

from helpers import backbone
from vsodpipe.models.networks._motion import temporal as _over_time
from vsodpipe.models.networks._motion.components import iou
from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._objects import prompting as _outlines
from vsodpipe.models.networks._objects import tracking as _tracking
from vsodpipe.models.networks._objects.prompting import Sighting
from vsodpipe.models.networks._objects.propagation import between

COUNT, SIZE = 9, (96, 160)
SAM = backbone.ColourTracker()


def square(top, left, side, speed=0):
    masks = torch.zeros(COUNT, *SIZE, dtype=torch.bool)
    for t, mask in enumerate(masks):
        mask[top : top + side, left + speed * t : left + speed * t + side] = True
    return masks


NOTHING = square(0, 0, 0)


def filmed(red, speed, green=None):
    img, flow = torch.full((COUNT, 3, *SIZE), 0.2), torch.zeros(COUNT, 2, *SIZE)
    img[:, 0][red], flow[:, 0][red] = 0.8, speed
    if green is not None:
        img[:, 1][green & ~red] = 0.8
    return Shot(img, flow)


def logits(mask):
    return 10.0 * mask - 5


def sightings(rough, moving, frames=(0, 4, 8)):
    return {t: Sighting(logits(rough[t]), logits(moving[t]), moving[t] + 0.1) for t in frames}


def agreed(shot, sightings, past=()):
    outlines = {t: _outlines.outline(SAM, shot, t, sighting) for t, sighting in sightings.items()}
    return _tracking.agreed(SAM, shot, outlines, past)


def track(shot, sightings, past=()):
    return _tracking.filled(SAM, shot, agreed(shot, sightings, past)[0])


def past_of(red, speed=3):
    return agreed(filmed(red, speed), sightings(red, red))[1]


@pytest.mark.parametrize("moves", [False, True])
def test_a_thing_in_one_sighting_alone_stays_only_if_it_moves(moves):
    red, green = square(30, 10, 30, 3), square(30, 110, 20)
    green[:8] = False
    maps = track(filmed(red, 3, green), sightings(red | green, red | green & moves)) > 0
    assert iou(maps, red | green & moves)[[0, 2, 4, 8]].min() > 0.85


def test_an_object_that_one_sighting_misses_is_found_there():
    red = square(30, 10, 30, 3)
    marked = red.clone()
    marked[4] = False
    assert iou(track(filmed(red, 3), sightings(marked, marked)) > 0, red).min() > 0.85


def test_an_object_that_reaches_out_of_its_crop_is_seen_anew():
    red = square(30, 40, 44, 1)
    marked = red.clone()
    marked[4] = square(42, 56, 20)[4]
    assert iou(track(filmed(red, 1), sightings(marked, red)) > 0, red)[4] > 0.85


@pytest.mark.parametrize(("speed", "is_part"), [(0, True), (4, False)])
def test_what_passes_before_a_thing_at_rest_is_no_part_of_it(speed, is_part):
    red, green = square(36, 44, 24, speed), square(10, 36, 76)
    shot, sighting = filmed(red, speed, green), sightings(green, red)[0]
    key = agreed(shot, {0: sighting})[0][0]
    mask = _tracking.pasted(key.logits, key.crop, SIZE) > 0
    assert iou(mask, (green if is_part else red)[0]) > 0.85


def test_an_object_that_comes_to_rest_stays_marked_instead_of_a_guess():
    past, red, green = past_of(square(30, 10, 30, 3)), square(30, 34, 30), square(30, 110, 30)
    shot, guesses = filmed(red, 0, green), sightings(green, NOTHING, (4, 8))
    for _ in range(5):
        assert iou(track(shot, guesses, past) > 0, red).min() > 0.85
        past = agreed(shot, guesses, past)[1]
    assert iou(track(shot, sightings(green, NOTHING)) > 0, green).min() > 0.85, "without a past"


def test_what_moves_takes_over_from_an_object_that_has_left():
    past, green = past_of(square(30, 136, 24, 3)), square(30, 20, 30)
    maps = track(filmed(NOTHING, 0, green), sightings(green, green, (4, 8)), past) > 0
    assert iou(maps, green)[4:].min() > 0.85


def test_earlier_clips_vote_against_worse_outlines():
    past, red = past_of(square(30, 10, 30, 3)), square(30, 34, 30, 3)
    green = square(30, 64, 36, 3)  # beside it, and larger
    shot, moving = filmed(red, 3, green), square(30, 50, 28, 3)
    assert iou(track(shot, sightings(red | green, moving)) > 0, red).max() < 0.6, "without a past"
    assert iou(track(shot, sightings(red | green, moving, (4, 8)), past) > 0, red).min() > 0.85


def test_a_guess_at_the_end_of_a_clip_is_corrected_in_the_next():
    red, green = square(30, 34, 30, 3), square(30, 110, 30)
    _, past = agreed(filmed(square(30, 34, 30), 0, green), sightings(green, NOTHING))
    maps = track(filmed(red, 3, green), sightings(red, red, (4, 8)), past) > 0
    assert iou(maps, red).min() > 0.85


def test_nothing_marked_stays_nothing():
    assert track(filmed(NOTHING, 0), sightings(NOTHING, NOTHING)).max() < -5


@pytest.mark.parametrize(("flow", "keys"), [(6, 3), (0, 4)])
def test_more_key_frames_where_the_flow_is_wrong(flow, keys, monkeypatch):
    crops, encode = [], SAM.encode
    monkeypatch.setattr(SAM, "encode", lambda img: crops.append(img) or encode(img))
    red = square(30, 10, 30, 6)
    track(Shot(filmed(red, 0).img, filmed(red | True, flow).flow), sightings(red, red))
    assert len(crops) == keys


def test_colours_correct_the_flow_between_key_frames():
    red = square(30, 40, 30, 2)
    shot, keys = filmed(red, 0), {t: logits(red[t]) for t in (0, 4)}
    assert iou(shot.carried(keys[0], 0, 2) > 0, red[2]) < 0.8
    assert iou(between(shot, 2, keys) > 0, red[2]) > 0.97


def test_a_clip_is_split_at_its_cuts():
    img = filmed(square(30, 10, 30, 6), 6).img
    assert _over_time.shots(img) == [slice(0, 9)]
    img[5:] = 1 - img[5:]
    assert _over_time.shots(img) == [slice(0, 5), slice(5, 9)]
