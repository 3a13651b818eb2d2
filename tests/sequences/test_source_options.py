"""The maps, classes and tables that each of several commands has given to one result."""

import os
import shutil
from pathlib import Path

import pytest

import vsodpipe as vp
from sequences.numbered import (
    IMPORT,
    PACK,
    ROADS,
    paint,
    read_clips,
    read_labels,
    read_widths,
    record,
    start,
    write_table,
)
from sequences.shell import refuse, succeed
from vsodpipe.errors import DataError


def add_day(command, day, options=""):
    return command.replace("clips --masks masks", f"clips/{day} --masks masks/{day} {options}")


def record_with_edges(place, number):
    record(place, number)
    for frame in range(3):
        paint(place, frame, 10 + number, "edges")


def read_edges(command=PACK):
    clips = read_clips(command, "edge")
    return {number: int(clip["edge"][0, 0, 4].sum()) for number, clip in clips.items()}


def make_bare(command):
    return "pack lab.zarr" if command == PACK else "import --own lab"


@ROADS
@pytest.mark.parametrize("is_late", [False, True])
def test_namesakes_get_the_maps_of_their_own_command(command, is_late):
    record_with_edges("day1/a", 1), record_with_edges("day2/b" if is_late else "day2/a", 2)
    for day in ("day1", "day2"):
        succeed(add_day(command, day, f"--map edge:mask=edges/{day}"))
    if is_late:
        record_with_edges("day2/a", 3)
        assert "changed" not in succeed(make_bare(command)).text
    assert read_edges(command) == {1: 11, 2: 12} | ({3: 13} if is_late else {})


@pytest.mark.parametrize("day", ["day1", "day2"])
def test_a_namesake_without_maps_gets_none(day):
    record_with_edges("day1/a", 1), record_with_edges("day2/a", 2)
    for own in ("day1", "day2"):
        succeed(add_day(PACK, own, f"--map edge:mask=edges/{day}" * (own == day)))
    assert read_edges() == {1: 11 * (day == "day1"), 2: 12 * (day == "day2")}


def test_a_folder_of_maps_for_two_namesakes_has_to_tell_them_apart():
    record_with_edges("day1/a", 1), record_with_edges("day2/a", 2)
    shutil.copytree("edges/day1", "flat")
    succeed(add_day(PACK, "day1", "--map edge:mask=flat"))
    assert "day2" in refuse(add_day(PACK, "day2", "--map edge:mask=flat")).error
    succeed(add_day(PACK, "day2", "--map edge:mask=edges"))
    assert read_edges() == {1: 11, 2: 12}


@ROADS
def test_a_video_that_is_named_alone_gets_the_labels_of_its_folder(command):
    record_with_edges("a", 1), record_with_edges("b", 2), os.rename("masks", "painted")
    succeed(command.replace("--masks masks", "--masks painted --map edge:mask=edges"))
    succeed(f"{make_bare(command)} --remove a")
    record("c", 3), shutil.rmtree("masks")
    for name in "ac":
        succeed(command.replace("clips --masks masks", f"clips/{name}.mp4"))
    assert read_edges(command) == {1: 11, 2: 12, 3: 0}
    assert read_widths(command) == {1: [2] * 3, 2: [4] * 3, 3: [0] * 3}
    assert "up to date" in succeed(make_bare(command)).text


def test_a_video_that_is_named_alone_gets_no_masks_of_an_only_video():
    record("a", 1), os.rename("masks/a", "painted")
    succeed("import --own lab clips --masks painted")
    record("b", 2), shutil.rmtree("masks")
    succeed("import --own lab clips/b.mp4")
    assert read_widths(IMPORT) == {1: [2] * 3, 2: [0] * 3}


@ROADS
def test_a_new_class_leaves_the_source_without_classes_alone(command):
    record("day1/a", 1), record("day2/b", 2)
    for frame in range(3):
        paint("day2/b", frame, 5, level=7)
    succeed(add_day(command, "day1")), succeed(add_day(command, "day2", "--class 7"))
    succeed(f"{make_bare(command)} --class 0")
    assert read_widths(command) == {1: [2] * 3, 2: [43] * 3}


def test_new_settings_stop_at_another_source_whose_masks_are_gone():
    record("day1/a", 1), record("day2/b", 2), write_table("b,2")
    succeed(add_day(PACK, "day1")), succeed(add_day(PACK, "day2", "--attributes t.csv"))
    shutil.rmtree("masks/day2"), os.remove("t.csv")
    assert "masks would be lost" in refuse("pack lab.zarr --compression jpeg --force").error
    succeed("pack lab.zarr --force")
    assert (read_labels(), read_widths()[2]) == ({1: None, 2: 2}, [4] * 3)


@pytest.mark.parametrize("options", ["", "--force"])
def test_a_store_gives_up_a_map_and_sets_its_only_copy_aside(options):
    record_with_edges("a", 1)
    succeed(f"{PACK} --map edge:mask=edges")
    shutil.rmtree("edges")
    succeed(f"pack lab.zarr --map edge=none {options}")
    assert vp.Store("lab.zarr").arrays == ("img", "gt")
    assert len(list(Path(".set-aside").rglob("*.png"))) == 3


@ROADS
def test_a_moved_folder_keeps_its_sources_of_labels(command):
    record_with_edges("a", 1), record_with_edges("b", 2), os.rename("masks", "painted")
    succeed(command.replace("--masks masks", "--masks painted --map edge:mask=edges"))
    os.rename("clips", "videos")
    succeed(command.replace("clips --masks masks", "videos"))
    paint("a", 0, 9, "painted"), paint("b", 0, 20, "edges")
    succeed(make_bare(command))
    assert (read_widths(command)[1], read_edges(command)) == ([9, 2, 2], {1: 11, 2: 20})


@ROADS
@pytest.mark.parametrize("videos", ["clips/day1", "moved"])
def test_moved_masks_keep_their_class(command, videos):
    record("day1/a", 1), record("day2/b", 2)
    succeed(add_day(command, "day1", "--class 255"))
    succeed(add_day(command, "day2", "--class 0 --confirm b"))
    os.rename("masks/day1", "labels"), os.rename("clips/day1", videos)
    record("c", 3), os.rename("clips/c.mp4", f"{videos}/c.mp4"), os.rename("masks/c", "labels/c")
    succeed(command.replace("clips --masks masks", f"{videos} --masks labels"))
    assert read_widths(command) == {1: [2] * 3, 2: [44] * 3, 3: [6] * 3}


@ROADS
def test_the_maps_of_a_removed_video_go_to_no_namesake(command):
    record_with_edges("day1/a", 1), record_with_edges("day1/b", 2), record("day2/a", 3)
    succeed(add_day(command, "day1", "--map edge:mask=edges/day1"))
    succeed(f"{make_bare(command)} --remove a")
    os.rename("edges/day1", "flat")
    succeed(add_day(command, "day1", "--map edge:mask=flat")), succeed(add_day(command, "day2"))
    assert read_edges(command) == {2: 12, 3: 0}


def test_a_bare_import_gives_no_two_videos_the_same_maps():
    record_with_edges("day1/a", 1), record_with_edges("day2/a", 2)
    succeed(add_day(IMPORT, "day1")), succeed(add_day(IMPORT, "day2"))
    os.rename("edges/day1", "flat")
    assert "may be the edge of" in refuse("import --own lab --map edge:mask=flat").error
    succeed(add_day(IMPORT, "day1", "--map edge:mask=flat"))
    assert read_edges(IMPORT) == {1: 11, 2: 0}


def test_a_table_goes_with_force():
    start(PACK)
    write_table("a,5", "b,6", file="other.csv")
    succeed("pack lab.zarr --attributes other.csv --compression jpeg --force")
    assert read_labels() == {1: 5, 2: 6}


@pytest.mark.parametrize(
    ("command", "option"), [(PACK, "--masks-as black"), (PACK, "--class 0"), (IMPORT, "--class 0")]
)
def test_another_reading_stops_at_an_absent_video(command, option):
    start(command)
    os.rename("clips/a.mp4", "a.mp4")
    change = f"{make_bare(command)} {option}"
    assert "masks of a would keep their old" in refuse(f"{change} --confirm a").error
    assert read_widths(command) == {1: [2] * 3, 2: [4] * 3}
    succeed(f"{make_bare(command)} --remove a"), succeed(change)
    assert read_widths(command) == {2: [44] * 3}


def test_a_video_that_an_earlier_release_has_left_with_its_class_is_outdated(monkeypatch):
    start(IMPORT)
    os.rename("clips/a.mp4", "a.mp4")
    with monkeypatch.context() as patch:
        patch.setattr("vsodpipe.datasets.importing.own_update._list_with_old_class", lambda *_: [])
        succeed("import --own lab --class 0")
    os.rename("a.mp4", "clips/a.mp4")
    with pytest.raises(DataError, match=r"changed: a \(gt\)"):
        read_widths(IMPORT)
    succeed("update")
    assert read_widths(IMPORT) == {1: [46] * 3, 2: [44] * 3}
