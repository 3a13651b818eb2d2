"""Rows and masks reach their own videos, in copies, archives and among namesakes too."""

import json
import shutil
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import write_file
from sequences.numbered import (
    IMPORT,
    PACK,
    ROADS,
    delete_frame,
    move,
    paint,
    read_clips,
    read_labels,
    record,
    start,
    write_table,
)
from sequences.shell import refuse, succeed


@pytest.mark.parametrize("way", ["--remove day1-a.mp4", "--skip-bad"])
def test_the_row_of_a_removed_or_skipped_video_goes_to_no_namesake(way):
    record("day1/a", 1), record("day1/b", 2), record("day2/a", 3)
    write_table("day1/a,1", "b,2")
    if way == "--skip-bad":
        Path("clips/day1/a.mp4").write_bytes(b"broken")
        write_table("a,1", "b,2")
        assert "a may be 2 videos" in refuse(f"{PACK} --attributes t.csv {way}").error
        write_table("a.mp4,1", "b.mp4,2", file="clips/day1/t.csv")
    succeed(f"{PACK} --attributes {'clips/day1/' * (way == '--skip-bad')}t.csv {way}")
    assert read_labels() == {2: 2, 3: None}


def test_a_copy_of_a_store_knows_the_paths_of_its_videos():
    record("day1/1", 1), record("day1/2", 2), record("day2/1", 3)
    write_table("1.mp4,3", "2.mp4,4", file="clips/day2/metadata.csv")
    succeed(PACK)
    succeed("pack lab.zarr --out copy.zarr")
    succeed("pack copy.zarr --attributes clips/day2/metadata.csv --out second.zarr")
    succeed("pack copy.zarr --attributes clips/day2/metadata.csv")
    assert read_labels("copy.zarr") == read_labels("second.zarr") == {1: None, 2: None, 3: 3}


def test_a_copy_gets_no_row_of_a_video_that_has_replaced_its_own():
    record("a", 1), record("b", 2)
    succeed(PACK), succeed("pack lab.zarr --out copy.zarr")
    record("a", 3), succeed(PACK)
    write_table("a.mp4,3", "b.mp4,2")
    succeed("pack copy.zarr --attributes t.csv")
    assert read_labels("copy.zarr", allow_outdated=True) == {1: None, 2: 2}


@pytest.mark.parametrize("options", ["", "--segments t.csv"])
def test_masks_stay_on_their_frames_when_a_frame_is_deleted(options):
    record("a", 1, is_folder=True, length=6)
    Path("clips/a/00005.png").rename("last.png")
    for frame in (1, 5):
        Path(f"masks/a/{frame:05d}.png").unlink()
    write_table("a,0,9", header="video,start_frame,end_frame")
    command = f"pack clips/a --masks masks {options} --size native --out lab.zarr"
    succeed(command)
    Path("clips/a/00001.png").unlink(), Path("last.png").rename("clips/a/00005.png")
    succeed(command)
    assert read_clips(PACK, "gt")[1]["gt"][:, 0, :, 0].sum(1).tolist() == [1, 3, 4, 5, 0]


@pytest.mark.parametrize("name", ["FLOWERS", "OVERFLOW", "00001"])
def test_a_corrected_mask_is_noticed_whatever_the_videos_are_called(name):
    for place, number in ((name, 1), ("b", 2)):
        record(place, number)
        for frame in range(3):
            paint(place, frame, 5, level=1)
    succeed(IMPORT)
    if name == "00001":  # which is also the name of a mask of b
        succeed("import --own lab --remove 00001")
        name = "b"
    assert succeed("trace").value["fits"]
    paint(name, 1, 9, level=1)
    assert not succeed("trace").value["fits"]


def test_a_title_that_names_the_video_wins_over_a_column_of_file_names():
    record("a", 1), record("b", 2)
    write_table("b.mp4,a,1", "a.mp4,b,2", header="compared_with,video_id,label")
    succeed(f"{PACK} --attributes t.csv")
    assert read_labels() == {1: 1, 2: 2}


def test_write_store_gives_a_new_episode_no_attributes_of_the_old_one():
    frames = np.zeros((2, 16, 16, 3), np.uint8)
    vp.write_store("s.zarr", {n: {"img": frames, "attributes": {"x": 1}} for n in "ab"}, quiet=True)
    vp.write_store("s.zarr", {"a": {"img": frames + 9}, "b": {"img": frames}}, quiet=True)
    assert vp.Store("s.zarr").read_attributes()["x"] == [None, 1]


def test_a_moved_video_keeps_no_mask_from_its_former_folder_in_an_archive():
    def pack_archive():
        shutil.make_archive("drawn", "zip", "masks")
        succeed(PACK.replace("--masks masks", "--masks drawn.zip"))

    record("day1/a", 1), record("day2/b", 2)
    Path("masks/day1/a/00001.png").unlink()
    pack_archive()
    move("day1/a", "day2/a"), move("day2/b", "day1/a")
    pack_archive()
    assert vp.Store("lab.zarr").has("gt").tolist() == [True, False, True, True, True, True]


def test_a_key_that_only_a_later_json_object_has_is_read():
    record("a", 1), record("b", 2)
    Path("t.json").write_text(json.dumps([{"video": "a", "site": "x"}, {"video": "b", "label": 2}]))
    succeed(f"{PACK} --attributes t.json")
    assert read_labels() == {1: None, 2: 2}


@ROADS
def test_a_removed_video_stays_out_under_a_new_name(command):
    start(command)
    succeed(f"{command} --remove a")
    move("a", "c", "clips")
    for _ in range(2):
        succeed(command)
        assert read_labels(command) == {2: 2}


@ROADS
def test_a_single_new_video_gets_no_masks_of_a_stored_one(command):
    record("a", 1)
    succeed(command)
    write_file("day2/b.mp4", [np.full((32, 48, 3), 40, np.uint8)] * 3)
    assert "no masks found" in refuse(command.replace("clips", "day2")).error


def test_an_edit_of_attributes_csv_is_no_changed_row_of_a_deleted_video():
    start(IMPORT)
    Path("clips/a.mp4").unlink(), write_table("a,9", "b,2", file="datasets/lab/attributes.csv")
    assert "have changed" not in succeed(IMPORT).text
    assert read_labels(IMPORT) == {1: 9, 2: 2}


@pytest.mark.parametrize("is_folder", [False, True])
def test_the_videos_of_a_renamed_archive_are_imported_once(is_folder):
    record("a", 1, is_folder), record("b", 2, is_folder)
    succeed(f"import --own lab {shutil.make_archive('old', 'zip', 'clips')}")
    Path("old.zip").unlink(), move("a", "c")
    succeed(f"import --own lab {shutil.make_archive('new', 'zip', 'clips')}")
    assert sorted(path.name for path in Path("datasets/lab").glob("*/")) == ["a", "b"]


def test_a_table_alone_corrects_a_packed_folder_that_has_lost_a_frame():
    start(PACK, is_folder=True, length=5)
    delete_frame("a", 2), write_table("a,7", "b,2")
    succeed("pack lab.zarr --attributes t.csv")
    assert read_labels(allow_outdated=True) == {1: 7, 2: 2}


@pytest.mark.parametrize("folder", ["", "clips/"])
def test_a_store_that_decodes_a_dataset_knows_the_paths_of_its_import(folder):
    start(IMPORT)
    move("a", "spare"), move("b", "a"), move("spare", "b")
    write_table("b.mp4,1", "a.mp4,2")
    succeed(IMPORT)
    command = "pack lab --engine dis --size native --out lab.zarr"
    succeed(command)
    assert read_labels() == {1: 1, 2: 2}
    for start_of_command, step in ((command, 2), ("pack lab.zarr", 4)):
        write_table(f"{folder}b.mp4,{step + 1}", f"{folder}a.mp4,{step + 2}", file="u.csv")
        succeed(f"{start_of_command} --attributes u.csv")
        assert read_labels() == {1: step + 1, 2: step + 2}
