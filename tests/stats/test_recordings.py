"""Whether two videos share a recording, or frames."""

import random

import pytest

from vsodpipe.manifest.extent import UNKNOWN_SPAN, Extent
from vsodpipe.stats.recordings import (
    RecordingIndex,
    Relation,
    name_recording,
    place_video,
    relate_videos,
)

HALL = Extent("hall", (5, 9), "1")


@pytest.mark.parametrize(
    ("first", "second", "within_a_dataset", "between_datasets"),
    [
        (HALL, Extent("hall", (8, 12)), "FRAMES", "FRAMES"),
        (HALL, Extent("hall", (9, 12), "1"), "RECORDING", "RECORDING"),
        (HALL, Extent("hall", UNKNOWN_SPAN), "RECORDING", "RECORDING"),
        (HALL, Extent("hall", (5, 9), "2"), "FRAMES", "NONE"),
        (HALL, Extent("hall"), "FRAMES", "FRAMES"),
        (HALL, Extent("park", (5, 9), "1"), "NONE", "NONE"),
        (Extent("hall"), Extent("hall"), "FRAMES", "NONE"),
        (Extent("race_shot1"), Extent("race_shot2"), "NAME", "NAME"),
        (Extent("GX010042"), Extent("GX030042", (1, 2)), "NAME", "NAME"),
        (Extent("GOPR0042"), Extent("GP020042"), "NAME", "NAME"),
        (Extent("GX010042"), Extent("GX010043"), "NONE", "NONE"),
        (Extent("GX010042"), Extent("GH020042"), "NONE", "NONE"),
    ],
)
def test_relations(first, second, within_a_dataset, between_datasets):
    for dataset, expected in (("a", within_a_dataset), ("b", between_datasets)):
        pair = place_video("a", first), place_video(dataset, second)
        assert relate_videos(*pair) is relate_videos(*pair[::-1]) is Relation[expected]


@pytest.mark.parametrize(
    "name", ["GX010042", "gh010042", "GOPR0042", "card-GX010042", "BIGX020042"]
)
def test_a_first_chapter_keeps_its_name_and_so_its_side(name):
    assert name_recording("lab", name) == name


def test_the_index_finds_the_closest_relation_of_all_pairs():
    draw = random.Random(0)

    def draw_video():
        start = draw.randrange(60)
        span = None if draw.random() < 0.05 else (start, start + draw.choice([1, 2, 15]))
        name = "a" if is_crowded else draw.choice(["a", "a_part1", "a_part2", "b"])
        return place_video("x" if is_crowded else draw.choice("xy"), Extent(name, span))

    # Only among many segments of one recording does a long one contain later ones.
    for is_crowded in [False, True] * 150:  # noqa: B007
        known, video = [draw_video() for _ in range(draw.randint(1, 25))], draw_video()
        relatives = RecordingIndex(enumerate(known)).find_relatives(video)
        closest = relatives[0][1] if relatives else Relation.NONE
        assert closest is max(relate_videos(video, other) for other in known)
