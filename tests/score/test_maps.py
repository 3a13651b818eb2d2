"""Maps in common published layouts, found and matched by name."""

import os
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers.map_sets import columns, make_source, write, write_maps
from vsodpipe.errors import DataError, few
from vsodpipe.score import match_maps
from vsodpipe.score.object_maps import are_of_objects

DATA = {"DAVIS_test": {"car-shadow": [1, 2], "dog": [3]}, "DAVIS_train": {"bear": [1]}}
FRAMES = {("car-shadow", "00000"), ("car-shadow", "00001"), ("dog", "00000")}


@pytest.mark.parametrize(
    "pattern",
    [
        "{v}/{f}.png",
        "{v}/{f}.jpg",
        "{v}/{v}_{f}.png",
        "{v}_{f}.png",
        "{v}-{f}.PNG",
        "Car_Shadow|Dog/{f}.png",
    ],
)
def test_layouts_below_a_dataset(tmp_path: Path, pattern: str) -> None:
    source = make_source(tmp_path, DATA)
    other = dict(zip(("car-shadow", "dog"), pattern.partition("/")[0].split("|"), strict=False))
    for video, frame in FRAMES:
        name = f"{other[video]}/{{f}}.png" if "|" in pattern else pattern
        write(tmp_path / "maps" / name.format(v=video, f=frame), columns(1))
    write(tmp_path / "maps" / "readme" / "stray.png", columns(1))
    found = match_maps.match_frames(tmp_path / "maps", source.split("DAVIS_test"))
    assert found.files.keys() == FRAMES
    assert found.extra == ("readme/stray.png",)
    for (video, frame), file in found.files.items():
        assert frame in file.name and video[:3] in str(file).lower()


def test_bare_names_of_one_video_and_of_stills(tmp_path: Path) -> None:
    source = make_source(tmp_path, {"A_test": {"one": [1, 2]}, "B_test": {"x": [1], "y": [2]}})
    for frame in ("00000", "00001"):
        write(tmp_path / "maps" / f"{frame}.png", columns(1))
    found = match_maps.match_frames(tmp_path / "maps", source.split("A_test"))
    assert found.files.keys() == {("one", "00000"), ("one", "00001")}
    assert not match_maps.match_frames(tmp_path / "maps", source.split("B_test")).files, (
        "an ambiguous name was matched"
    )


def test_maps_of_other_videos(tmp_path: Path) -> None:
    """A manifest may have only some of the videos that a network has maps of."""
    source = make_source(tmp_path, {"A_test": {"dog": [1, 2]}})
    for other in ("cat", "dog-agility"):
        write_maps(tmp_path / other / "maps", {other: [1, 2]})
        found = match_maps.match_frames(tmp_path / other / "maps", source.split("A_test"))
        assert found.assumed == f"{other}/00000.png is taken as the map of dog/00000"
    write_maps(tmp_path / "maps", {"cat": [1, 2]})
    write_maps(tmp_path / "maps", {"dog": [1, 2]})
    found = match_maps.match_frames(tmp_path / "maps", source.split("A_test"))
    assert {file.parent.name for file in found.files.values()} == {"dog"}
    assert found.extra == ("cat/00000.png", "cat/00001.png") and not found.assumed


def test_classes_as_folders_and_official_names(tmp_path: Path) -> None:
    source = make_source(
        tmp_path,
        {"YouTube-Objects_test": {"cat_0001_002": [1]}, "DAVSOD_easy35": {"select_0616_1": [1]}},
    )
    write(tmp_path / "y" / "cat" / "0001" / "002" / "00000.png", columns(1))
    found = match_maps.match_frames(tmp_path / "y", source.split("YouTube-Objects_test"))
    assert ("cat_0001_002", "00000") in found.files
    for number, name in enumerate(
        ("select0616-1/select0616-1_00000.png", "select0616-1/00000.png")
    ):
        write(tmp_path / f"d{number}" / name, columns(1))
        found = match_maps.match_frames(tmp_path / f"d{number}", source.split("DAVSOD_easy35"))
        assert ("select_0616_1", "00000") in found.files


def test_the_name_of_the_mask_and_of_the_image(tmp_path: Path) -> None:
    source = make_source(tmp_path, {"A_test": {"one": [1, 2]}})
    split = source.split("A_test")
    video = split.videos[0]
    frames = tuple(
        replace(frame, gt=f"gt/mask{t}.png", img=f"img/picture{t}.jpg")
        for t, frame in enumerate(video.frames)
    )
    split = split.model_copy(update={"videos": (video.model_copy(update={"frames": frames}),)})
    write(tmp_path / "m" / "one" / "mask0.png", columns(1))
    write(tmp_path / "m" / "one" / "picture1.png", columns(1))
    assert {
        file.name for file in match_maps.match_frames(tmp_path / "m", split).files.values()
    } == {
        "mask0.png",
        "picture1.png",
    }


def test_two_maps_of_one_frame_and_one_map_of_two(tmp_path: Path) -> None:
    source = make_source(tmp_path, {"A_test": {"a": [1], "a_b": [1]}})
    split = source.split("A_test")
    write(tmp_path / "m" / "a" / "00000.png", columns(1))
    write(tmp_path / "m" / "a" / "00000.jpg", columns(1))
    with pytest.raises(DataError, match="both match frame a/00000"):
        match_maps.match_frames(tmp_path / "m", split)
    write(tmp_path / "n" / "a" / "00000.png", columns(1))
    write(tmp_path / "n" / "a_00000.png", columns(1))
    with pytest.raises(DataError, match="both match frame a/00000"):
        match_maps.match_frames(tmp_path / "n", split)
    # nested folders identify the video, even if the flat names are the same
    frame = replace(split.videos[0].frames[0], name="b_00000")
    video = split.videos[0].model_copy(update={"frames": (frame,)})
    split = split.model_copy(update={"videos": (video, split.videos[1])})
    write(tmp_path / "o" / "a" / "b_00000.png", columns(1))
    write(tmp_path / "o" / "a_b" / "00000.png", columns(2))
    found = {
        title: file.parent.name
        for title, file in match_maps.match_frames(tmp_path / "o", split).files.items()
    }
    assert found == {("a", "b_00000"): "a", ("a_b", "00000"): "a_b"}
    write(tmp_path / "p" / "a_b_00000.png", columns(1))
    with pytest.raises(DataError, match="matches both a/b_00000 and a_b/00000"):
        match_maps.match_frames(tmp_path / "p", split)


def test_missing_maps_are_listed(tmp_path: Path) -> None:
    wanted = [("a", "0"), ("a", "1"), ("b", "0"), ("c", "0"), ("c", "1")]
    there = match_maps.Matched({("c", "0"): tmp_path}, ())
    assert (
        match_maps.describe_missing(there, wanted) == "4 of 5 maps are missing: a (all 2), b/0, c/1"
    )
    assert match_maps.describe_missing(there, [("c", "0")]) == ""
    assert few([str(n) for n in range(8)]) == "0, 1, 2, 3, 4 and 3 more"


@pytest.mark.parametrize(
    "name", ["DAVIS_test", "DAVIS", "davis", "Davis-TE", "DAVIS16", "davis_val"]
)
def test_names_of_a_dataset(tmp_path: Path, name: str) -> None:
    source = make_source(tmp_path, DATA)
    write(tmp_path / "mine" / name / "dog" / "00000.png", columns(1))
    for path in (tmp_path / "mine", tmp_path / "mine" / name):
        (found,) = match_maps.find_folders([path], [source])
        assert (found.method, found.dataset.name) == ("mine", "DAVIS_test")
        assert found.path == tmp_path / "mine" / name


def test_methods_and_runs(tmp_path: Path) -> None:
    source = make_source(tmp_path, DATA)
    for place in ("r/A/DAVIS", "r/B/davis_test", "r/B/DAVIS_train", "run1/maps/DAVIS_test"):
        write(tmp_path / place / "dog" / "00000.png", columns(1))
    write(tmp_path / "r" / "notes" / "x.png", columns(1))
    (tmp_path / "run1" / "run.json").write_text("{}")
    found = match_maps.find_folders([tmp_path / "r", tmp_path / "run1" / "maps"], [source])
    assert [(f.method, f.dataset.name) for f in found] == [
        ("A", "DAVIS_test"),
        ("B", "DAVIS_train"),
        ("B", "DAVIS_test"),
        ("run1", "DAVIS_test"),
    ]
    write(tmp_path / "s" / "A" / "DAVIS" / "dog" / "00000.png", columns(1))
    alike = match_maps.find_folders([tmp_path / "r" / "A", tmp_path / "s" / "A"], [source])
    assert [f.method for f in alike] == ["r/A", "s/A"]


def test_a_folder_of_videos_and_no_folder(tmp_path: Path) -> None:
    source = make_source(tmp_path, DATA)
    write(tmp_path / "results" / "dog" / "00000.png", columns(1))
    (found,) = match_maps.find_folders([tmp_path / "results"], [source])
    assert (found.method, found.dataset.name) == ("results", "DAVIS_test")
    with pytest.raises(DataError, match="DAVIS_test is in 2 manifests"):
        match_maps.find_folders([tmp_path / "results"], [source, source])
    with pytest.raises(DataError, match="no such folder"):
        match_maps.find_folders([tmp_path / "none"], [source])
    (tmp_path / "empty").mkdir()
    with pytest.raises(DataError, match="expected maps for one of the datasets DAVIS_test"):
        match_maps.find_folders([tmp_path / "empty"], [source])
    write(tmp_path / "m" / "DAVIS" / "dog" / "00000.png", columns(1))
    write(tmp_path / "m" / "DAVIS_test" / "dog" / "00000.png", columns(1))
    with pytest.raises(DataError, match="DAVIS and DAVIS_test both hold maps of DAVIS_test"):
        match_maps.find_folders([tmp_path / "m"], [source])


def test_davsod_is_easy35(tmp_path: Path) -> None:
    videos = {"select_0606": [1]}
    source = make_source(
        tmp_path, {f"DAVSOD_{s}": videos for s in ("val", "easy35", "difficult20")}
    )
    for name, split in (("DAVSOD", "easy35"), ("DAVSOD-Difficult-20", "difficult20")):
        write(tmp_path / split / name / "select_0606" / "00000.png", columns(1))
        (found,) = match_maps.find_folders([tmp_path / split], [source])
        assert found.dataset.name == f"DAVSOD_{split}"


def test_links_in_circles_pipes_and_links_to_nothing(tmp_path: Path) -> None:
    source = make_source(tmp_path / "data", {"DAVIS_test": {"camel": [4, 4, 4]}})
    folder = tmp_path / "m" / "DAVIS"
    write_maps(folder, {"camel": [4]})
    (folder / "again").symlink_to(folder)
    os.mkfifo(folder / "camel" / "00001.png")
    (folder / "camel" / "00002.png").symlink_to("nowhere.png")
    matched = match_maps.match_frames(folder, source.manifest.datasets[0])
    assert list(matched.files) == [("camel", "00000")] and matched.extra == ()


@pytest.mark.parametrize(
    "pattern", ["{:04d}.png", "{:05d}_sal.png", "x_{:05d}.png", "{:05d}.jpg.png"]
)
@pytest.mark.parametrize("place", ["{v}/{f}", "{v}_{f}"])
def test_other_names_of_frames(tmp_path: Path, pattern: str, place: str) -> None:
    source = make_source(tmp_path, {"A_test": {"a": [1, 2, 3], "a_2": [4, 5, 6, 7]}})
    for video, count in (("a", 3), ("a_2", 4)):
        for t in range(count):
            write(tmp_path / "m" / place.format(v=video, f=pattern.format(t)), columns(1))
            name = place.format(v=video, f=pattern.format(t + 1))
            write(tmp_path / "late" / name, columns(1))
    found = match_maps.match_frames(tmp_path / "m", source.split("A_test"))
    assert not found.extra and len(found.files) == 7
    for (video, frame), file in found.files.items():
        assert file == tmp_path / "m" / place.format(v=video, f=pattern.format(int(frame)))
    with pytest.raises(DataError, match="the maps are numbered from 1, but the frames from 0"):
        match_maps.match_frames(tmp_path / "late", source.split("A_test"))


def test_maps_that_may_be_one_late(tmp_path: Path) -> None:
    source = make_source(tmp_path, {"A_test": {"a": [1, 2, 3], "b": [1, 2, 3]}})
    for name in ("a/00001.png", "a/00002.png", "b/00000.png"):
        write(tmp_path / "m" / name, columns(1))
    split = source.split("A_test")
    assert match_maps.find_shifted_videos(
        match_maps.match_frames(tmp_path / "m", split), split
    ) == ["a"]


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("v/001/7.png", "v/002/7.png", True),
        ("v/001/7.png", "w/002/7.png", False),
        ("v/001/7.png", "v/best/7.png", False),
        ("v/7_1.png", "v/7_2.png", True),
        ("v/7_1.png", "v/7_1.jpg", False),
        ("v/7_a1.png", "v/7_b2.png", False),
        ("v/7_1.png", "v/7.png", False),
    ],
)
def test_names_of_the_objects_of_one_frame(first, second, expected):
    assert are_of_objects(Path(first), Path(second)) == expected


def write_objects(pattern, texts):
    """Write the masks of a frame in which each object fills the column of its position."""
    for column, text in enumerate(texts):
        file = Path(str(pattern).format(video="v", frame="00001", object=text))
        write(file, columns(column + 1) - columns(column))


def read_ids(matched):
    assert list(matched.files) == [("v", "00001")]
    return np.array(Image.open(matched.files["v", "00001"]))[0, :4].tolist()


@pytest.mark.parametrize(
    "pattern", ["{video}/{object}/{frame}.png", "{video}/{frame}_{object}.png"]
)
def test_files_of_objects_are_merged(tmp_path, pattern):
    split = make_source(tmp_path, {"A_test": {"v": [1, 2], "w": [1]}}).split("A_test")
    write_objects(tmp_path / "m" / pattern, ["003", "002", "012"])
    assert read_ids(match_maps.match_frames(tmp_path / "m", split)) == [3, 2, 12, 0]


@pytest.mark.parametrize(
    ("known", "texts", "ids"),
    [
        ({"cat": 5, "dog": 2}, ["dog", "fox", "cat", "ant"], [2, 7, 5, 6]),
        ({"0": 1, "1": 2}, ["1", "0", "7"], [2, 1, 3, 0]),
        ({"0": 1, "1": 2}, ["1", "2"], [1, 2, 0, 0]),  # these are IDs already
        ({"4": 1, "9": 2}, ["9", "4"], [2, 1, 0, 0]),
        ({"4": 6, "cat": 2}, ["4", "fox"], [6, 7, 0, 0]),
    ],
)
def test_objects_of_a_pattern_get_the_ids_of_the_ground_truth(
    tmp_path, monkeypatch, known, texts, ids
):
    source = make_source(tmp_path, {"A_test": {"v": [1, 2]}})
    monkeypatch.setattr(match_maps, "read_object_names", lambda dataset: {"v": known})
    pattern = tmp_path / "m/{video}/{object}/{frame}.png"
    write_objects(pattern, texts)
    (folder,) = match_maps.find_folders([pattern], [source])
    assert read_ids(folder.matched) == ids


def test_each_pattern_finds_its_dataset(tmp_path):
    source = make_source(tmp_path, {"A_test": {"v": [1, 2]}, "B_test": {"x": [1], "y": [2]}})
    for name in ("one/1.png", "one/2.png", "one/7.png", "two/y.png", "two/z.png"):
        write(tmp_path / name, columns(1))
    patterns = [tmp_path / "one/{frame+1}.png", tmp_path / "two/{video}.png"]
    one, two = match_maps.find_folders(patterns, [source])
    assert [(f.method, f.dataset.name) for f in (one, two)] == [
        ("one", "A_test"),
        ("two", "B_test"),
    ]
    assert one.matched.files == {("v", f"0000{t}"): tmp_path / f"one/{t + 1}.png" for t in (0, 1)}
    assert two.matched.files == {("y", "00000"): tmp_path / "two/y.png"}
    assert (one.matched.extra, two.matched.extra) == (("7.png",), ("z.png",))


def test_patterns_name_still_images_by_frame(tmp_path):
    def rename_frames(split):
        stills = (
            video.model_copy(update={"frames": (replace(video.frames[0], name=video.name),)})
            for video in split.videos
        )
        return {"videos": tuple(stills)}

    source = make_source(tmp_path, {"A_test": {"x": [1], "y": [2]}})
    source = replace(source, manifest=source.manifest.updated(rename_frames))
    for name in ("x-a", "y-a", "x-b", "y-b"):
        write(tmp_path / f"m/{name}.png", columns(1))
    methods = ["{frame}-a.png", "{frame}-b.png"]
    folders = match_maps.find_folders([tmp_path / "m" / name for name in methods], [source])
    assert [folder.method for folder in folders] == methods
    assert folders[1].matched.files == {(n, n): tmp_path / f"m/{n}-b.png" for n in "xy"}
