"""A video keeps no labels unread while their source has files that it would not get any more."""

import os
import re
import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest

from sequences.numbered import IMPORT, PACK, ROADS, move, paint, read_clips, read_widths, record
from sequences.shell import refuse, succeed
from vsodpipe.errors import DataError

OPTIONS = {
    "folder": "--masks loose",
    "nearby": "",
    "archive": "--masks loose.zip",
    "array": "--masks loose.npy",
    "pattern": "--masks loose/{frame}.png",
    "map": "--map edge:mask=loose",
}


def make_bare(command):
    return "import --own lab" if command == IMPORT else "pack lab.zarr"


def paint_loose(kind, width):
    """Save masks whose files name no video."""
    folder = "masks" if kind == "nearby" else "loose"
    for frame in range(3):
        paint("", frame, width, folder)
    if kind == "archive":
        shutil.make_archive("loose", "zip", folder)
    if kind == "array":
        np.save("loose.npy", [cv2.imread(str(file), 0) for file in sorted(Path(folder).iterdir())])


def start_with_two(command, kind):
    """Give the only video loose files, and then add another video."""
    record("a", 1), shutil.rmtree("masks"), paint_loose(kind, 8)
    succeed(command.replace("--masks masks", OPTIONS[kind]))
    record("b", 2), shutil.rmtree("masks/b")
    if kind != "nearby":
        os.rmdir("masks")


def read_width(command, kind, number):
    key = "edge" if kind == "map" else "gt"
    return int(read_clips(command, key)[number][key][0, 0, 4].sum())


@ROADS
@pytest.mark.parametrize("kind", OPTIONS)
def test_the_files_of_an_only_video_stop_the_update_once_there_is_another(command, kind):
    start_with_two(command, kind)
    assert read_width(command, kind, 1) == 8, "an added video outdates nothing"
    refuse(make_bare(command)), refuse(command.replace("--masks masks", ""))
    paint_loose(kind, 9)
    with pytest.raises(DataError, match="differs from its sources"):
        read_width(command, kind, 1)


@ROADS
@pytest.mark.parametrize("kind", ["folder", "nearby", "map"])
def test_the_stop_names_the_folder_that_loose_files_need(command, kind):
    start_with_two(command, kind)
    paint_loose(kind, 9)
    target = Path(re.search(r"Move them into (\S+)\.$", refuse(make_bare(command)).error)[1])
    for file in [*target.parent.glob("*.png")]:
        target.mkdir(exist_ok=True), file.rename(target / file.name)
    succeed(make_bare(command))
    assert [read_width(command, kind, number) for number in (1, 2)] == [9, 0]


@ROADS
@pytest.mark.parametrize("kind", ["archive", "array"])
def test_the_stop_names_the_pattern_that_a_single_file_needs(command, kind):
    start_with_two(command, kind)
    paint_loose(kind, 9)
    error = refuse(make_bare(command)).error
    old, new, option = re.fullmatch(r"(\S+): .* Rename it to (\S+), and use (.*)", error).groups()
    os.rename(old, new)
    succeed(f"{make_bare(command)} {option}")
    assert read_widths(command) == {1: [9] * 3, 2: [0] * 3}


@ROADS
def test_the_stop_names_the_folder_above_that_of_the_only_video(command):
    record("a", 1)
    succeed(command.replace("--masks masks", "--masks masks/a"))
    record("b", 2)
    option = refuse(make_bare(command)).error.partition("Use ")[2]
    succeed(f"{make_bare(command)} {option}")
    assert read_widths(command) == {1: [2] * 3, 2: [4] * 3}


@ROADS
def test_loose_files_are_not_left_unread_beside_the_folder_of_a_new_video(command):
    start_with_two(command, "nearby")
    paint("b", 0, 4)
    assert "no longer the only video" in refuse(make_bare(command)).error


@ROADS
def test_a_video_that_is_named_alone_gets_no_nearby_files_of_another(command):
    start_with_two(command, "nearby")
    succeed(command.replace("clips --masks masks", "clips/b.mp4"))
    assert read_widths(command) == {1: [8] * 3, 2: [0] * 3}


@pytest.mark.parametrize("option", ["--masks masks", "", "--map edge:mask=masks --masks none"])
def test_a_dataset_gives_up_labels_whose_source_has_only_other_files(option):
    kind = "map" if "--map" in option else "folder"
    record("a", 1)
    succeed(IMPORT.replace("--masks masks", option))
    move("a", "other", "masks")
    with pytest.raises(DataError, match="differs from its sources"):
        read_width(IMPORT, kind, 1)
    succeed("import --own lab")
    assert [folder.name for folder in Path("datasets/lab/a").glob("[!.]*/")] == ["RGB"]


@pytest.mark.parametrize("option", ["--masks masks", ""])
def test_a_store_stops_if_the_source_of_all_its_masks_has_only_other_files(option):
    record("a", 1)
    succeed(PACK.replace("--masks masks", option))
    move("a", "other", "masks")
    with pytest.raises(DataError, match="differs from its sources"):
        read_widths()
    refuse("pack lab.zarr"), refuse(PACK.replace("--masks masks", ""))
    move("other", "a", "masks")
    assert read_widths() == {1: [2] * 3}
