"""Updates of a dataset or store whose videos have their masks from several commands."""

import shutil
from pathlib import Path

import pytest

import vsodpipe as vp
from sequences.history import hash_results
from sequences.numbered import IMPORT, PACK, ROADS, move, paint, read_widths, record, write_table
from sequences.shell import refuse, succeed
from vsodpipe.errors import DataError


def update(command):
    """Return the command that reads the recorded sources again."""
    return "import --own lab" if command == IMPORT else "pack lab.zarr"


def vary(command, videos, options=""):
    return command.replace("clips --masks masks", f"{videos} {options}")


def correct_second_video(command):
    record("a", 1), record("b", 2)
    succeed(command)
    for frame in range(3):
        paint("b", frame, 9, "fixed")
    succeed(vary(command, "clips/b.mp4", "--masks fixed"))


@ROADS
def test_a_video_keeps_the_masks_of_its_own_command(command):
    correct_second_video(command)
    for repeated in (update(command), vary(command, "clips"), update(command)):
        assert "up to date" in succeed(repeated).text
    paint("a", 0, 7), paint("b", 0, 8), paint("b", 1, 6, "fixed")
    succeed(update(command))
    assert read_widths(command) == {1: [7, 2, 2], 2: [9, 6, 9]}
    succeed(command), succeed(update(command))
    assert read_widths(command) == {1: [7, 2, 2], 2: [8, 4, 4]}


@ROADS
@pytest.mark.parametrize("absent", ["fixed", "clips/b.mp4"])
def test_an_absent_source_brings_no_earlier_masks_back(command, absent):
    correct_second_video(command)
    Path(absent).rename("aside")
    for _ in range(2):
        succeed(update(command))
        assert read_widths(command)[2] == [9] * 3
    Path("aside").rename(absent)
    succeed(update(command))
    assert read_widths(command)[2] == [9] * 3


@ROADS
def test_a_stop_at_the_later_source_changes_nothing(command):
    correct_second_video(command)
    paint("b", 7, 9, "fixed")
    assert "matches no frame" in refuse(update(command)).error
    Path("fixed/b/00007.png").unlink()
    assert read_widths(command)[2] == [9] * 3


@ROADS
def test_dropped_masks_stay_dropped(command):
    record("a", 1), record("b", 2)
    succeed(command), succeed(vary(command, "clips/b.mp4", "--masks none"))
    succeed(update(command))
    assert read_widths(command) == {1: [2] * 3, 2: [0] * 3}


@ROADS
def test_a_video_that_the_later_source_lacks_follows_the_earlier_one(command):
    record("a", 1), record("b", 2)
    succeed(command)
    paint("b", 0, 9, "fixed")
    succeed(vary(command, "clips", "--masks fixed"))
    paint("a", 0, 7)
    with pytest.raises(DataError, match="changed: a"):
        read_widths(command)
    succeed(update(command))
    assert read_widths(command) == {1: [7, 2, 2], 2: [9, 0, 0]}
    assert "up to date" in succeed(update(command)).text


@ROADS
def test_the_own_pattern_of_one_video_needs_no_other_for_the_rest(command):
    record("a", 1, length=6), record("b", 2, length=6)
    shutil.rmtree("masks"), paint("a", 2, 5), paint("b", 3, 7)
    succeed(command)
    succeed(vary(command, "clips/b.mp4", "--masks masks/{video}/{frame+1}.png"))
    succeed(update(command))
    assert read_widths(command) == {1: [0, 0, 5, 0, 0, 0], 2: [0, 0, 7, 0, 0, 0]}


@ROADS
def test_a_grown_list_of_videos_keeps_its_masks(command):
    record("a", 1), record("b", 2)
    paint("a", 0, 7, "final"), paint("b", 0, 9, "final")
    succeed(vary(command, "clips/a.mp4", "--masks final"))
    succeed(vary(command, "clips/a.mp4 clips/b.mp4"))
    assert read_widths(command) == {1: [7, 0, 0], 2: [9, 0, 0]}


def test_a_video_that_moves_to_another_source_is_not_called_absent():
    record("a", 1), record("b", 2), record("c", 3)
    Path("more").mkdir(), Path("clips/c.mp4").rename("more/c.mp4")
    shutil.copytree("masks", "others")
    succeed(PACK), succeed(vary(PACK, "more", "--masks others"))
    Path("clips/b.mp4").rename("more/b.mp4")
    assert "--remove" not in succeed("pack lab.zarr").text


def paint_classes(place, folder="masks"):
    """Give a video the class 24 in its first frame, and 26 in its second."""
    shutil.rmtree(f"{folder}/{place}", ignore_errors=True)
    paint(place, 0, 5, folder, level=24), paint(place, 1, 7, folder, level=26)


@ROADS
def test_a_changed_class_reaches_the_videos_that_had_the_old_one_and_no_others(command):
    for number, place in enumerate("abc", 1):
        record(place, number), paint_classes(place)
    move("c", "more/c", "clips"), Path("clips/more").rename("more")
    paint("c", 2, 9, "others", level=30)
    succeed(f"{command} --class 24")
    succeed(vary(command, "more", "--masks others --class 30"))
    succeed(vary(command, "clips/b.mp4", "--masks masks --class 26"))
    assert read_widths(command) == {1: [0, 7, 0], 2: [0, 7, 0], 3: [0, 0, 9]}


@ROADS
def test_a_changed_class_stops_while_a_video_is_absent(command):
    record("a", 1), record("b", 2), paint_classes("a"), paint_classes("b")
    succeed(f"{command} --class 24")
    Path("clips/b.mp4").rename("b.mp4")
    before = hash_results()
    error = refuse(f"{update(command)} --class 26").error
    assert "masks of b would keep their old" in error and hash_results() == before
    Path("b.mp4").rename("clips/b.mp4")
    succeed(f"{update(command)} --class 26")
    assert read_widths(command) == {1: [0, 7, 0], 2: [0, 7, 0]}


@ROADS
def test_the_class_of_another_source_empties_no_masks(command):
    record("a", 1), paint_classes("a")
    succeed(f"{command} --class 24")
    record("b", 2), Path("more").mkdir(), Path("clips/b.mp4").rename("more/b.mp4")
    shutil.copytree("masks/b", "others/b")
    further = vary(command, "more", "--masks others")
    assert "--masks-as auto" in refuse(further).error
    succeed(f"{further} --masks-as auto"), succeed(update(command))
    assert read_widths(command) == {1: [5, 0, 0], 2: [4] * 3}


def test_a_recording_whose_table_was_reused_is_still_compared():
    record("a", 1, length=6), record("b", 2, length=6)
    commands = {
        place: vary(PACK, f"clips/{place}.mp4", "--masks masks --segments t.csv") for place in "ab"
    }
    for command in commands.values():
        write_table("1,4", header="start_frame,end_frame")
        succeed(command)
    paint("a", 2, 9)
    with pytest.raises(DataError, match="changed: a_1-4"):
        vp.VideoDataset("lab.zarr", keys=["gt"])
    assert "a table of its own rows" in refuse("pack lab.zarr").error
    succeed(commands["a"])
    assert read_widths()[1] == [2, 9, 2]
