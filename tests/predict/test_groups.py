"""Which frames are predicted together."""

from functools import partial

import pytest

from vsodpipe.models.recipe import Data
from vsodpipe.predict.inference.batches import choose_input_size, make_batches
from vsodpipe.predict.inference.groups import (
    append_next_frame,
    split_into_full_groups,
    split_into_uneven_groups,
)
from vsodpipe.stream.sampling.clip_samplers import split_into_windows


@pytest.mark.parametrize("step", [1, 3])
def test_uneven_groups_have_each_frame_once(step):
    for count in range(1, 90):
        groups = list(split_into_uneven_groups(partial(min, count), 8, step, 0))
        assert sorted(t for group in groups for t in group.frames) == list(range(count))
        assert all(min(4, count // step) <= len(group.frames) <= 12 for group in groups)


def test_a_batch_has_groups_of_one_length():
    samples = [(group, None) for group in split_into_uneven_groups(partial(min, 34), 8, 1, 0)]
    lengths = [
        [len(group.frames) for group in batch.groups] for batch in make_batches(samples, lambda: 2)
    ]
    assert lengths == [[8, 8], [8], [10]]


@pytest.mark.parametrize(
    ("count", "expected"),
    [
        (1, [[0]]),
        (8, [[0, 2, 4, 6], [1, 3, 5, 7]]),
        (9, [[0, 2, 4], [1, 3, 5], [6, 8], [7]]),
    ],
)
def test_less_than_half_a_group_joins_the_last_one(count, expected):
    groups = split_into_uneven_groups(partial(min, count), 3, 2, 0)
    assert [(list(frames), first) for frames, first in groups] == [(g, g[0]) for g in expected]


@pytest.mark.parametrize(("length", "step", "start"), [(4, 1, 0), (4, 1, 8), (2, 3, 0), (4, 3, 12)])
def test_full_groups_are_the_windows_of_the_whole_video(length, step, start):
    for count in range(start + step, 40):
        groups = list(split_into_full_groups(partial(min, count), length, step, start))
        windows = split_into_windows(count, length, step)[start // length :]
        assert [group.frames for group in groups] == windows
        for number, group in enumerate(groups):
            assert group.first <= min(window[0] for window in windows[number:])


@pytest.mark.parametrize(("count", "frames"), [(7, [1, 4]), (8, [1, 4, 7]), (20, [1, 4, 7])])
def test_a_tracked_clip_ends_with_the_first_frame_of_the_next(count, frames):
    assert list(append_next_frame(range(1, 6, 3), partial(min, count))) == frames


@pytest.mark.parametrize(
    ("native", "size"),
    [
        ((1080, 1920), (76, 134)),
        ((30, 20), (124, 82)),
        ((88, 124), (88, 124)),  # within 5 % of the right scale
        ((100, 120), (92, 110)),
        ((1, 40400), (4, 20200)),
    ],
)
def test_keep_shape_gives_even_sides_with_as_many_pixels(native, size):
    assert choose_input_size(Data(size=(100, 101), keep_shape=True), native) == size
    assert choose_input_size(Data(size=(100, 101)), native) == (100, 101)
