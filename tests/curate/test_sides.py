"""The side of each video in a hold-out, within one dataset and across several."""

import hashlib

import pytest

from helpers.moving_discs import KeptLines
from vsodpipe.curate import hold_out
from vsodpipe.errors import DataError
from vsodpipe.manifest.extent import Extent
from vsodpipe.manifest.schema import Frame, Manifest, Split, Video
from vsodpipe.manifest.source import Source
from vsodpipe.stats.leaks import RelatedVideos

SEED = 3


def hash_name(name):
    """Users' splits stay the same only as long as this hash does."""
    return hashlib.sha256(f"{SEED}/{name}".encode()).hexdigest()


A, B, C, D = sorted("abcd", key=hash_name)
NONE, ALL = 1e-9, 1 - 1e-9


def choose(videos, fraction, bare=(), groups=(), earlier=None, **options):
    settings = hold_out.HoldOut(fraction, SEED, {"lab": hold_out.Sides(earlier or {})})
    has_masks = {video: video not in bare for video in videos}
    options.setdefault("extents", {video: Extent(video) for video in videos})
    return hold_out.choose_videos("lab", has_masks, settings, groups, KeptLines(), **options)


def test_a_quarter_is_the_groups_whose_first_name_has_a_low_hash():
    groups = [(f"w{number}", f"v{number}") for number in range(40)]
    expected = {video for group in groups for video in group if hash_name(group[1]) < "4"}
    assert choose(sum(groups, ()), 0.25, groups=groups) == expected


@pytest.mark.parametrize(
    ("fraction", "options", "expected"),
    [
        (NONE, {}, {A}),
        (ALL, {}, {A, B, C}),
        (NONE, {"bare": [A]}, {B}),
        (ALL, {"bare": [C, D]}, {A, C, D}),
        (NONE, {"bare": [A, B, C, D]}, {A}),
        (NONE, {"bare": [A], "groups": [(A, D)], "earlier": {D: True}}, {A, D}),
        (NONE, {"groups": [(A, B)], "earlier": {A: True, B: False, D: True}}, {D}),
        (NONE, {"decided": {A: False}, "earlier": {A: True}}, {B}),
        (NONE, {"pieces": [(A, B, C, D)]}, {A}),
        (NONE, {"pieces": [(B, C, D)], "earlier": {B: True}}, {B, C, D}),
        (NONE, {"pieces": [(A, B, C, D)], "decided": {B: True}}, {A, B, C, D}),
        (NONE, {"pieces": [(B, C, D)], "decided": {B: False, C: True}}, {C}),
        (NONE, {"bare": [B, C, D], "decided": {B: False}}, set()),
        (ALL, {"decided": dict.fromkeys("abcd", False)}, set()),
    ],
)
def test_relatives_precede_earlier_sides_and_an_empty_side_takes_the_nearest_hash(
    fraction, options, expected
):
    assert choose([C, A, D, B], fraction, **options) == expected


def make_split(dataset, names, **fields):
    frames = (Frame(name="0", img="0.jpg", gt="0.png"), Frame(name="1", img="1.jpg"))
    videos = tuple(Video(name=name, size=(4, 6), frames=frames) for name in names.split())
    return Split(dataset=dataset, videos=videos, **fields)


def test_copies_and_pieces_follow_their_relatives_in_other_datasets(monkeypatch):
    splits = (
        make_split("lab_train", "a b c d run_shot1", split="train", weight=2),
        make_split("web", "a copy next run_shot2"),
        make_split("lab_test", "e", split="test"),
    )
    copies = [(("lab_train", "b"), ("web", "copy"))]
    pieces = [(("lab_train", "a"), ("web", "next")), (("lab_train", "b"), ("lab_train", "c"))]
    monkeypatch.setattr(hold_out, "find_related", lambda *_: RelatedVideos(copies, pieces, []))
    source = Source(Manifest(name="m", root="/", datasets=splits), "m.json", "/")
    settings = hold_out.HoldOut(
        NONE, SEED, {"lab_train": hold_out.Sides(dict.fromkeys(["a", "b", "run_shot1"], True))}
    )
    manifest = hold_out.split_source(source, settings, KeptLines(), str).manifest
    assert [
        (s.dataset, s.split, s.origin, s.weight, bool(s.selections), [v.name for v in s.videos])
        for s in manifest.datasets
    ] == [
        ("lab_train", "train", None, 2, True, ["d"]),
        ("lab_val", "val", "lab_train", None, False, ["a", "b", "c", "run_shot1"]),
        ("web_train", "train", "web", None, True, ["a"]),
        ("web_val", "val", "web", None, False, ["copy", "next", "run_shot2"]),
        ("lab_test", "test", None, None, False, ["e"]),
    ]
    assert hold_out.read_sides(manifest)["web"].videos == dict(
        a=False, copy=True, next=True, run_shot2=True
    )


def make_segments(*rows):
    return {name: Extent(recording, (start, stop)) for name, recording, start, stop in rows}


def test_a_segment_has_the_side_of_its_recording_whatever_its_name():
    extents = make_segments((D, A, 0, 2), ("late", A, 5, 9), (A, D, 0, 2), (B, C, 0, 2))
    assert choose(extents, NONE, extents=extents) == {D, "late"}
    earlier = hold_out.Sides({D: True, B: True}, {D: True, A: False})
    settings = hold_out.HoldOut(NONE, SEED, {"lab": earlier})
    has_masks = dict.fromkeys(extents, True)
    assert hold_out.choose_videos("lab", has_masks, settings, (), KeptLines(), extents=extents) == {
        A
    }


def test_a_recording_is_never_divided_but_those_with_related_names_may_be():
    extents = make_segments((A, "walk", 0, 5), (D, "walk", 4, 7), (B, "walk", 7, 9))
    with pytest.raises(DataError, match="share frames or a recording"):
        choose(extents, NONE, extents=extents)
    extents = make_segments((A, "x_part1", 0, 2), (D, "x_part1", 4, 7), (B, "x_part2", 0, 9))
    assert choose(extents, NONE, extents=extents) in ({A, D}, {B})


def test_the_seed_that_keeps_the_earlier_sides_is_not_proposed(monkeypatch):
    names = [f"v{number}" for number in range(8)]
    split = make_split("lab", " ".join(names))
    monkeypatch.setattr(hold_out, "find_related", lambda *_: RelatedVideos([], [], []))
    source = Source(Manifest(name="m", root="/", datasets=(split,)), "m.json", "/")
    earlier = {"lab": hold_out.Sides({name: name == "v0" for name in names})}
    proposed = []
    for _ in range(2):  # the second time with the best seed
        settings = hold_out.HoldOut(0.5, proposed[0] if proposed else SEED, earlier)
        hold_out.split_source(source, settings, KeptLines(), proposed.append)
    assert proposed[0] != proposed[1]
