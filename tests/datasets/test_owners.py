"""A cell of a table means the video that has its path now, and no namesake."""

import os
import random
from pathlib import Path

import pytest

from vsodpipe.datasets.owners import VideoPlace, describe_choices, find_owners


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def make_places(text):
    """`a=b.mp4` is the video a in that file, `a=` has no path, and `a=x.mp4!` is deleted."""
    places = []
    for word in text.split():
        name, _, path = word.removesuffix("!").partition("=")
        places.append(VideoPlace(name, path and os.path.abspath(path), word.endswith("!")))
    return places


def find(table, cells, videos):
    """Return the videos of each cell, or `-`."""
    cells, places = cells.split(), make_places(videos)
    answers = set()
    for seed in range(3):  # no answer depends on the order of the rows
        shuffled = random.Random(seed).sample(cells, len(cells))
        found = find_owners(table, shuffled, places)
        names = ("|".join(sorted(video.name for video in found[cell].videos)) for cell in cells)
        answers.add(" ".join(name or "-" for name in names))
    (answer,) = answers
    return answer


@pytest.mark.parametrize(
    ("table", "cells", "videos", "expected"),
    [
        # Spellings of unique names
        (
            "t.csv",
            "clips/a.mp4 b c.mp4 ./clips/d clips\\e.mp4 f.avi g.eaf",
            "a=clips/a.mp4 b=clips/b.mp4 c=/disk/c.mp4 d=clips/d.mp4 e=clips/e.mp4 f=clips/f.mp4 "
            "g=clips/g.mp4",
            "a b c d e f g",
        ),
        ("meta/t.csv", "a.mp4 ../clips/b.mp4", "a=clips/a.mp4 b=clips/b.mp4", "a b"),
        ("t.csv", "a.mp4 b.mp4 c.mp4", "a=a.mp4 b=more/b.mp4 c=more/c.mp4", "a b c"),
        ("t.csv", "a b.mp4", "a=clips/a/RGB b=clips/b/video.mp4", "a b"),
        ("t.csv", "re\u0301f.mp4", "r\xe9f=clips/r\xe9f.mp4", "r\xe9f"),
        # Namesakes
        ("t.csv", "cat/001 dog/001", "x=data/cat/001.mp4 y=data/dog/001.mp4", "x y"),
        ("t.csv", "a.avi a.mp4", "x=clips/a.mp4 y=clips/a.avi", "y x"),
        ("t.csv", "a.mp4", "a=one/a.mp4 two-a=two/a.mp4", "a|two-a"),
        ("t.csv", "a two-a", "a=one/a.mp4 two-a=two/a.mp4", "a two-a"),
        ("t.csv", "a.mp4 one/a.mp4", "a=one/a.mp4 two-a=two/a.mp4", "two-a a"),
        ("two/t.csv", "a", "a=/disk/a.mp4 x=two/clips/a.mp4", "x"),
        ("two/t.csv", "a b", "a=/disk/a.mp4 b=/disk/b.mp4 x=two/clips/a.mp4", "a|x b"),
        # A missing file
        ("t.csv", "test/a.mp4", "a=train/a.mp4", "-"),
        ("t.csv", "a.avi a.mp4", "a=clips/a.mp4", "- a"),
        ("test/t.csv", "1.mp4 2.mp4 3.mp4", "x=test/1.mp4 2=train/2.mp4 3=train/3.mp4", "x - -"),
        ("test/t.csv", "1 2", "x=test/videos/1.mp4 2=train/videos/2.mp4", "x -"),
        ("t.csv", "1.mp4 2.mp4", "1=1.mp4 2=extra/2.mp4", "1 -"),
        # Another machine
        ("t.csv", "/x/a.mp4 C:\\y\\b.mp4", "a=clips/a.mp4 b=clips/b.mp4", "a b"),
        ("t.csv", "C:\\x\\day1\\a.mp4 /gone/day2/a.mp4", "a=day2/a.mp4", "- a"),
        ("t.csv", "/gone/day1/a.mp4 day2/a.mp4", "a=day2/a.mp4", "- a"),
        ("t.csv", "/gone/day1/a.mp4 /gone/day2/b.mp4", "a=day2/a.mp4 b=day2/b.mp4", "- b"),
        ("t.csv", "/gone/day1/a.mp4", "a=day2/a.mp4 b=day1/b.mp4", "-"),
        ("t.csv", "/gone/one/a.mp4 /gone/two/a.mp4", "a=clips/a.mp4", "- -"),
        # Videos without a path
        ("t.csv", "x/day1/a.mp4 day2/a.mp4 a", "day1-a= day2-a=", "day1-a day2-a -"),
        ("t.csv", "cat/001 dog/001", "cat-001.mp4= dog-001.mp4=", "cat-001.mp4 dog-001.mp4"),
        # Renamed and deleted files
        ("t.csv", "a clips/a.mp4 b", "a=clips/b.mp4", "- - a"),
        ("t.csv", "a b", "a=clips/b.mp4 b=clips/a.mp4", "b a"),
        ("t.csv", "a.mp4", "a=clips/a.mp4!", "a"),
        ("t.csv", "a.mp4", "a=one/a.mp4! two-a=two/a.mp4", "two-a"),
        ("t.csv", "a", "a=clips/.a.gone/a.mp4!", "-"),
    ],
)
def test_a_new_row_means(table, cells, videos, expected):
    assert find(table, cells, videos) == expected


def test_a_folder_with_a_table_of_its_own_gets_no_row_of_its_neighbour():
    Path("train").mkdir(), Path("test").mkdir()
    assert find("test/metadata.csv", "1.mp4", "1=train/1.mp4") == "1"
    Path("train/metadata.csv").touch()
    assert find("test/metadata.csv", "1.mp4", "1=train/1.mp4") == "-"


@pytest.mark.parametrize("table", ["t.csv", "one/t.csv", "meta/deep/t.csv"])
def test_the_proposed_cells_work(table):
    videos = "a=one/x/a.mp4 two-a=one/y/a.mp4 far-a=/far/a.mp4"
    cells = describe_choices(table, make_places(videos)).partition(": ")[2].split(" or ")
    assert [find(table, cell, videos) for cell in cells] == ["a", "two-a", "far-a"]
