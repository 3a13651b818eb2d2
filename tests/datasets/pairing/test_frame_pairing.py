"""Files that are read where they lie are paired like those of an import, or refused."""

import shlex
from pathlib import Path

import pytest

from helpers.layouts import IMPORT, list_labelled, write_masks, write_videos
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.naming import frame_names
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.errors import DataError

FRAMES = [f"{t:05d}" for t in range(12)]


@pytest.mark.parametrize(
    "pattern",
    [
        "{:05d}",
        "{:04d}",
        "{:d}",
        "{:05d}_sal",
        "{:05d}.jpg",
        "clip_{:05d}",
        "clip2_{:04d}",
        "img{:d}_v7",
        "{:05d}-0.5",
    ],
)
def test_names_that_contain_those_of_the_frames(pattern: str) -> None:
    names = [pattern.format(t) for t in range(12)]
    assert frame_pairing.match_names(FRAMES, names).frames == dict(zip(names, FRAMES, strict=True))
    some = frame_pairing.match_names(FRAMES, names[4:9])
    assert some.frames == dict(zip(names[4:9], FRAMES[4:9], strict=True)) and not some.extra
    late = frame_pairing.match_names(FRAMES, [pattern.format(t + 1) for t in range(12)])
    assert late.shift == 1 and list(late.frames.values()) == FRAMES
    early = frame_pairing.match_names([f"{t + 1:05d}" for t in range(12)], names)
    assert early.shift == -1


def test_ambiguous_names_have_no_frame() -> None:
    assert frame_pairing.match_names(FRAMES, ["take2_0003"]).extra == ("take2_0003",), "2 or 3?"
    assert frame_pairing.match_names(FRAMES, ["a1_02", "a2_01"]).extra == ("a1_02", "a2_01")
    found = frame_pairing.match_names(FRAMES, [*FRAMES[:5], "sheet_7"])
    assert found.extra == ("sheet_7",), "one stray file among matching ones"
    assert (
        frame_pairing.match_names(["cat", "dog"], ["dog_sal", "cat_sal"]).frames["dog_sal"] == "dog"
    )
    assert frame_pairing.match_names(["a_1", "b_2"], ["c_2"], stills=True).extra == ("c_2",)
    times = ["10.125", "10.250", "11.375"]
    assert frame_pairing.match_names(times, ["mask 10.250"]).frames == {"mask 10.250": "10.250"}


def test_files_that_do_not_match_are_named() -> None:
    frames = {name: Path("img", f"{name}.jpg") for name in FRAMES}
    with pytest.raises(DataError, match=r"00099\.png: 1 mask matches no frame.*frame 00000"):
        frame_pairing.pair_files(frames, [Path("00001.png"), Path("00099.png")], "mask")
    with pytest.raises(DataError, match="the masks are numbered from 1 and the frames from 0"):
        frame_pairing.pair_files(
            frames, [Path("gt", f"{t + 1:05d}.png") for t in range(12)], "mask"
        )
    with pytest.raises(DataError, match="frame 00001 has two files"):
        frame_pairing.pair_files(frames, [Path("00001.png"), Path("00001.bmp")], "mask")
    with pytest.raises(DataError, match="frame 1 appears twice"):
        frame_names.sort_frames([Path("left_1.png"), Path("right_1.png"), Path("left_2.png")])


@pytest.mark.parametrize(
    ("frames", "names", "expected"),
    [
        ("a b c", "x y m_c_s m_a_s", "- - c a"),
        ("1 2 3", "m11 m12", "- -"),
        ("1 2 3", "10m 20m", "- -"),
        ("f7_c1 f8_c1 f9_c1", "m08 m07", "f8_c1 f7_c1"),
        ("f1_5 f2_0 f2_5", "m2_0 m1_5", "f2_0 f1_5"),
        ("0 1 2 3", "clip2_01 clip2_03", "1 3"),
        ("a1 b1 c2", "m2", "-"),
        ("8 9 10 11", "08 10", "8 10"),
        ("8 9 10", "8 08", "8 8"),
        ("f01 f02 f03", "m03_1", "f03"),
        ("f01 f02 f03", "m03_1 m03_2", "f03 f03"),
        ("f01 f02", "m01_1 m01_2", "f01 f02"),
        ("0", "1", "-"),
        ("0 1", "1 2", "0 1"),
        ("0 1", "2 3", "- -"),
        ("0 1 2", "1 2 4", "1 2 -"),
    ],
)
def test_the_frame_of_each_name(frames, names, expected):
    match = frame_pairing.match_names(frames.split(), names.split())
    assert [match.frames.get(name, "-") for name in names.split()] == expected.split()


@pytest.fixture
def dataset_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_videos("datasets/x_train/{v}/RGB/{n:05d}.png")


def list_masks(faults=None):
    videos = catalogue.find("x_train", Path("datasets"), faults=faults).videos
    return [{int(f.name): f.gt.stem for f in video.frames if f.gt} for video in videos]


@pytest.mark.usefixtures("dataset_folder")
def test_one_video_of_a_dataset_folder_shows_the_pattern_of_all():
    write_masks("datasets/x_train/{v}/GT/take2_{n}.png", [1], ["dog"])
    with pytest.raises(DataError, match="take2_1.png: either of two numbers"):
        list_masks()
    write_masks("datasets/x_train/{v}/GT/take2_{n}.png", videos=["cat"])
    assert list_masks() == [{n: f"take2_{n}" for n in range(4)}, {1: "take2_1"}]


@pytest.mark.usefixtures("dataset_folder")
def test_a_dataset_folder_that_counts_from_one_needs_an_import(vsodpipe):
    write_masks("datasets/x_train/{v}/GT/{m:05d}.png", videos=["cat"])
    write_masks("datasets/x_train/{v}/GT/{m:05d}.png", [1], ["dog"])
    faults = {}
    assert list_masks(faults) == [] and list(faults) == ["cat", "dog"]
    code, _, said = vsodpipe("manifest", "x_train")
    assert code == 2 and "the masks are numbered from 1 and the frames from 0" in said
    assert vsodpipe(*shlex.split(said.partition(": vsodpipe ")[2].replace("NAME", "mine")))[0] == 0
    assert list_labelled(IMPORT) == [[0, 1, 2, 3], [1]]
