"""The frames of a sample: groups of neighbours, references for training and for testing."""

from collections import Counter

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from vsodpipe.stream.sampling import clip_samplers


@given(count=st.integers(1, 40), length=st.integers(1, 7))
def test_groups_cover_a_video_and_the_last_overlaps(count: int, length: int) -> None:
    annotated = [True] * count
    groups = [
        clip_samplers.select_clip(range(count), start, length, 1)
        for start in clip_samplers.find_group_starts(annotated, length)
    ]
    assert {frame for group in groups for frame in group} == set(range(count))
    assert all(len(group) == length for group in groups)
    assert len(groups) == -(-count // length)
    if count >= length:
        assert all(np.diff(g).tolist() == [1] * (length - 1) for g in groups)
    else:
        assert groups[0] == (*range(count), *[count - 1] * (length - count))


def test_a_group_of_seven_frames_in_fives() -> None:
    assert clip_samplers.find_group_starts([True] * 7, 5) == [0, 2], "the last group must move left"
    assert clip_samplers.find_group_starts([False] * 5 + [True] * 2, 5) == [2], (
        "groups without a mask must be left out"
    )
    assert clip_samplers.select_clip(range(4, 7), 4, 5, 1) == (4, 5, 6, 6, 6)


@given(count=st.integers(1, 30), number=st.integers(1, 8), seed=st.integers(0, 99))
def test_training_references_are_distinct_frames(count: int, number: int, seed: int) -> None:
    found = clip_samplers.sample_references(count, number, np.random.default_rng(seed))
    assert len(found) == number and all(0 <= f < count for f in found)
    often = Counter(found)
    assert len(often) == min(count, number)
    assert max(often.values()) - min(often.values()) <= 1, (
        "frames of a short video are not repeated evenly"
    )


def test_training_references_are_sampled_uniformly() -> None:
    rng = np.random.default_rng(0)
    often = Counter(f for _ in range(3000) for f in clip_samplers.sample_references(6, 2, rng))
    assert all(abs(often[f] / 1000 - 1) < 0.1 for f in range(6))


@pytest.mark.parametrize(
    ("count", "expected"),
    [(50, (0, 12, 24, 36)), (80, (0, 20, 40, 60)), (4, (0, 1, 2, 3)), (3, (0, 0, 0, 0))],
)
def test_references_for_testing_as_in_the_release_of_dpa(
    count: int, expected: tuple[int, ...]
) -> None:
    assert clip_samplers.select_even_references(count, 4) == expected


def test_random_draws_depend_on_the_seed_only() -> None:
    """Samples without a choice draw no random numbers, which keeps earlier orders valid."""
    draw = clip_samplers.LazyGenerator(3, 1, 4)
    rng = np.random.default_rng([3, 1, 4])
    anchor = clip_samplers.Anchor("d/v", 0, range(9), range(9), 0)
    assert clip_samplers.sample_training_clip(anchor, draw(), length=2, steps=(3,)) == (0, 3)
    assert draw() is draw() and draw().random() == rng.random()
