"""The four rules of an update, for `import` and `pack`. `test_histories` combines them."""

import os
import shutil
from pathlib import Path
from unittest import mock

import cv2
import fsspec
import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import write_file
from sequences.history import hash_results
from sequences.numbered import (
    IMPORT,
    PACK,
    ROADS,
    SEGMENTS,
    delete,
    move,
    paint,
    read_clips,
    read_labels,
    read_widths,
    record,
    save,
    start,
    write_table,
)
from sequences.shell import refuse, succeed
from vsodpipe.datasets.masks import mask_survey, source_encoding


def stop(command):
    """Run a command that has to stop without a change, and return the command that it prints."""
    before = hash_results()
    error = refuse(command).error
    assert hash_results() == before
    printed = error.partition(": vsodpipe ")[2]
    assert "--confirm" in printed, error
    return printed


@ROADS
@pytest.mark.parametrize("is_folder", [False, True])
def test_a_consistent_swap_needs_nothing(command, is_folder):
    start(command, is_folder=is_folder)
    move("a", "spare"), move("b", "a"), move("spare", "b")
    write_table("b,1", "a,2")
    succeed(command)
    assert (read_labels(command), read_widths(command)) == ({1: 1, 2: 2}, {1: [2] * 3, 2: [4] * 3})


@ROADS
def test_a_file_that_leaves_its_labels_stops_the_update(command):
    start(command)
    move("a", "c", "clips")
    confirming = stop(command)
    assert confirming.endswith("--confirm a")
    succeed(confirming.replace("--confirm a", "--confirm c"))
    assert (read_labels(command)[1], read_widths(command)[1]) == (None, [0] * 3)


@ROADS
@pytest.mark.parametrize("is_folder", [False, True])
def test_other_frames_with_an_unchanged_row_stop_the_update(command, is_folder):
    start(command, is_folder=is_folder)
    record("a", 3, is_folder=is_folder)
    succeed(stop(command))
    succeed(command)
    assert read_labels(command) == {2: 2, 3: 1}


@ROADS
def test_a_shorter_video_with_the_same_masks_stops_the_update(command):
    record("a", 1, length=5), record("b", 2)
    for frame in (3, 4):
        Path(f"masks/a/{frame:05d}.png").unlink()
    succeed(command)
    write_file("clips/a.mp4", [np.full((32, 48, 3), 99, np.uint8)] * 4)
    assert "a has other frames, but the same masks" in refuse(command).error


@ROADS
def test_other_frames_with_some_old_masks_stop_the_update(command):
    record("a", 1, length=4)
    succeed(command)
    write_file("clips/a.mp4", [np.full((32, 48, 3), 99, np.uint8)] * 4)
    Path("masks/a/00000.png").unlink(), paint("a", 1, 9), paint("a", 2, 9)
    assert "a has other frames, but some of the same masks" in refuse(command).error
    paint("a", 3, 9)
    succeed(command)


@ROADS
@pytest.mark.parametrize("folder", ["masks", "edges"])
def test_other_frames_with_labels_that_are_only_saved_again_stop_the_update(command, folder):
    record("a", 1), shutil.copytree("masks", "edges")
    succeed(f"{command} --map edge=edges")
    old = {file: cv2.imread(str(file)) for file in Path(folder).glob("a/*")}
    record("a", 2), shutil.copytree("masks", "edges", dirs_exist_ok=True)
    for file, pixels in old.items():
        cv2.imwrite(str(file), pixels, [cv2.IMWRITE_PNG_COMPRESSION, 0])
    assert stop(command).endswith("--confirm a")


@ROADS
def test_other_frames_get_no_masks_of_a_source_that_is_gone(command):
    record("a", 1), record("b", 2)
    succeed(command)
    record("a", 3), shutil.rmtree("masks")
    succeed(command.replace(" --masks masks", ""))
    assert read_widths(command) == {2: [4] * 3, 3: [0] * 3}
    assert list(Path().glob("**/.set-aside/*old*"))


@pytest.mark.parametrize("first", [PACK, IMPORT], ids=["store", "dataset"])
def test_the_rules_hold_for_the_own_table_of_a_copy(first):
    copy = f"pack {'lab.zarr' if first == PACK else 'lab'} --size native --out copy.zarr"
    record("a", 1, is_folder=True), record("b", 2, is_folder=True), write_table("a,1", "b,2")
    succeed(first), succeed(f"{copy} --attributes t.csv")
    record("b", 2, is_folder=True, length=4)
    succeed(first), succeed(copy)

    move("a", "spare"), move("b", "a"), move("spare", "b")
    succeed(first)
    assert "would get other values" in refuse(copy).error
    write_table("b,1", "a,2")
    succeed(copy)
    assert read_labels(copy) == {1: 1, 2: 2}

    record("b", 3, is_folder=True, length=5)
    succeed(first), succeed(stop(copy))
    assert read_labels(copy) == {2: 2, 3: 1}


@pytest.mark.parametrize("added", ["clips", "clips/b.mp4"])
def test_the_store_of_a_dataset_keeps_the_video_files_that_were_added(added):
    record("a", 1)
    succeed(IMPORT), succeed("pack lab --stride 2 --size native --out lab.zarr")
    Path("clips").rename("first"), record("b", 2)
    succeed(f"pack {added} --masks masks --out lab.zarr")
    before = hash_results()
    assert succeed("pack lab.zarr").value["kept"] and hash_results() == before
    paint("a", 0, 9, folder="new"), Path("new/a/00000.png").replace("datasets/lab/a/GT/00000.png")
    paint("b", 2, 7)
    succeed("pack lab.zarr")
    assert read_widths() == {1: [9, 2], 2: [4, 7]}


@pytest.mark.parametrize("is_folder", [False, True])
def test_an_import_decodes_nothing_of_an_unchanged_video(is_folder):
    record("a", 1, is_folder), record("b", 2, is_folder), shutil.copytree("masks", "edges")
    succeed(f"{IMPORT} --map edge=edges")
    with (
        mock.patch("av.open", side_effect=AssertionError),
        mock.patch.object(mask_survey, "compute_stats", side_effect=AssertionError),
        mock.patch.object(source_encoding, "compute_stats", side_effect=AssertionError),
    ):
        succeed(IMPORT), succeed("import --own lab")
    Path("datasets/lab/a/GT/00001.png").unlink(), paint("b", 0, 9)
    succeed(IMPORT)
    assert read_widths(IMPORT) == {1: [2] * 3, 2: [9, 4, 4]}


@pytest.mark.parametrize(
    ("command", "options"), [(PACK, "--stride 2 --force"), (SEGMENTS, "")], ids=["stride", "rows"]
)
def test_other_frames_stop_the_update_whichever_of_them_are_stored(command, options):
    record("a", 1, length=4)
    write_table("a,0,2", header="video,start_frame,end_frame")
    succeed(command)
    write_file("clips/a.mp4", [np.full((32, 48, 3), 99, np.uint8)] * 4)
    write_table("a,2,4", header="video,start_frame,end_frame")
    assert "a has other frames, but the same masks" in refuse(f"pack lab.zarr {options}").error


@ROADS
def test_a_name_of_two_videos_removes_neither(command):
    record("a", 1), record("b", 2)
    succeed(command)
    move("a", "c"), record("a", 3)
    succeed(command)
    error = refuse(f"{command} --remove a").error
    assert "--remove c." in error and "--remove clips-a" in error
    succeed(f"{command} --remove c")
    assert read_widths(command).keys() == {2, 3}


@ROADS
def test_a_file_of_another_format_replaces_its_namesake(command):
    record("a", 1), record("b", 2)
    succeed(command)
    Path("clips/a.mp4").unlink()
    write_file("clips/a.mkv", [np.full((32, 48, 3), 60, np.uint8)] * 3)
    succeed(stop(command))
    assert read_widths(command) == {2: [4] * 3, 3: [2] * 3}


@ROADS
def test_an_absent_video_leaves_its_masks_to_a_namesake_once_it_is_removed(command):
    record("a", 1), record("b", 2)
    succeed(command)
    record("a", 3), Path("takes").mkdir(), Path("clips/a.mp4").rename("takes/a.mp4")
    moved = command.replace("clips", "takes")
    assert "take it out with --remove" in refuse(moved).error
    succeed(f"{'pack lab.zarr' if command == PACK else 'import --own lab'} --remove a")
    succeed(moved)
    assert read_widths(command) == {2: [4] * 3, 3: [6] * 3}


@ROADS
def test_a_folder_that_moves_and_loses_an_image_is_the_same_video(command):
    start(command, is_folder=True)
    Path("masks/a/00001.png").unlink()
    succeed(command)
    Path("clips/a/00001.png").unlink(), move("a", "c")
    write_table("c,1", "b,2")
    succeed(command)
    assert read_widths(command) == {1: [2, 2], 2: [4] * 3}


@ROADS
def test_an_absent_video_stays_and_takes_no_changed_row_unasked(command):
    start(command)
    delete("a")
    removal = succeed(command).text.partition("To remove them: vsodpipe ")[2].splitlines()[0]
    write_table("a.mp4,7", "b.mp4,2")
    succeed(stop(command))
    assert (read_labels(command), read_widths(command)[1]) == ({1: 7, 2: 2}, [2] * 3)
    write_table("a.mp4,8", "b.mp4,2")
    succeed(removal.replace("--remove a", "--attributes t.csv"))
    assert read_labels(command) == {1: 8, 2: 2}
    succeed(removal)
    assert read_labels(command) == {2: 2}


@ROADS
def test_a_bare_update_names_the_videos_if_all_sources_are_gone(command):
    start(command)
    shutil.rmtree("clips")
    bare = "pack lab.zarr" if command == PACK else "import --own lab"
    assert f"vsodpipe {bare} --remove a --remove b" in succeed(bare).text
    if command == PACK:
        assert "leads to no source files" in refuse(f"{bare} --force").error
        succeed(f"{bare} --force --out copy.zarr")
    assert read_labels(command) == {1: 1, 2: 2}


@ROADS
def test_a_table_alone_changes_no_video_whose_path_has_another(command):
    start(command)
    record("a", 3), write_table("a.mp4,3", "b.mp4,2")
    stop(f"{'pack lab.zarr' if command == PACK else 'import --own lab'} --attributes t.csv")


def test_the_rules_hold_for_the_recordings_of_segments():
    header = "video,start_frame,end_frame,label"
    record("a", 1), record("b", 2), write_table("a,0,2,1", "b,1,3,2", header=header)
    succeed(SEGMENTS)
    move("a", "c")
    stop(SEGMENTS)
    write_table("c,0,2,1", "b,1,3,2", header=header)
    succeed(SEGMENTS)
    record("b", 3)
    succeed(stop(SEGMENTS))
    assert (read_labels(), read_widths()) == ({1: 1, 3: 2}, {1: [2, 2], 3: [6, 6]})


@ROADS
def test_a_mask_is_compared_by_its_content(command):
    def save_bitmap(width):
        mask = np.zeros((32, 48), np.uint8)
        mask[4:9, :width] = 255
        cv2.imwrite("masks/a/00000.png", mask, [cv2.IMWRITE_PNG_COMPRESSION, 0])
        os.utime("masks/a/00000.png", (1e9, 1e9))

    record("a", 1), save_bitmap(5), succeed(command)
    save_bitmap(9), succeed(command)
    assert read_widths(command)[1][0] == 9


@ROADS
def test_force_keeps_settings_and_removals_and_none_takes_labels_back(command):
    start(command)
    shutil.copytree("masks", "edges")
    succeed(f"{command} --masks-as black --map edge=edges --remove b")
    succeed(f"{command} --force")
    assert read_widths(command) == {1: [46] * 3}
    succeed(f"{command} --masks-as auto --map edge=none --attributes none")
    assert read_widths(command) == {1: [2] * 3}
    for key in ("edge", "label"):
        with pytest.raises(vp.VsodpipeError):
            read_clips(command, key)
    succeed(command.replace("--masks masks", "--masks none"))
    assert not list(Path().glob("datasets/lab/*/GT/*"))
    assert command == IMPORT or "gt" not in vp.Store("lab.zarr").arrays


@pytest.mark.parametrize(("command", "is_folder"), [(PACK, False), (PACK, True), (IMPORT, False)])
def test_force_leaves_an_absent_video_as_it_is(command, is_folder):
    record("a", 1, is_folder=is_folder), record("b", 2, is_folder=is_folder)
    write_table("a,1", "b,2"), shutil.copytree("masks", "edges")
    succeed(f"{command} --attributes t.csv --map edge=edges")
    os.rename("clips/a" if is_folder else "clips/a.mp4", "elsewhere")
    shutil.rmtree("masks/a"), shutil.rmtree("edges/a"), paint("b", 0, 9)
    assert "--remove a" in succeed(f"{command} --force").text
    assert (read_labels(command), read_widths(command)) == (
        {1: 1, 2: 2},
        {1: [2] * 3, 2: [9, 4, 4]},
    )
    assert read_clips(command, "edge")[1]["edge"].any()
    assert not list(Path().glob(".set-aside/*"))


def test_force_leaves_the_segments_of_an_absent_recording_as_they_are():
    record("a", 1), record("b", 2)
    write_table("a,0,3,1", "b,0,3,2", header="video,start_frame,end_frame,label")
    succeed(SEGMENTS)
    delete("a")
    for command in (SEGMENTS, "pack lab.zarr"):
        succeed(f"{command} --force")
        assert (read_labels(), read_widths()) == ({1: 1, 2: 2}, {1: [2] * 3, 2: [4] * 3})
    assert "--skip-bad" in refuse("pack lab.zarr --force --compression jpeg").error
    succeed("pack lab.zarr --force --compression jpeg --skip-bad"), succeed("pack lab.zarr")
    assert read_labels() == {2: 2}
    assert len(list(Path().glob(".set-aside/old-*"))) == 1


@ROADS
def test_an_absent_video_whose_row_is_that_of_another_can_be_removed(command):
    start(command)
    delete("a"), write_table("a.mp4,3", "b.mp4,2")
    assert "drop an absent one with --remove" in refuse(command).error
    succeed(f"{command} --remove a")
    assert read_labels(command) == {2: 2}


def test_a_bare_import_reads_all_recorded_sources_and_copies_masks():
    record("day1/a", 1), record("day2/b", 2)
    for day in ("day1", "day2"):
        succeed(f"import --own lab clips/{day} --masks masks/{day}")
    paint("day1/a", 0, 9), record("day2/c", 3)
    assert cv2.imread("datasets/lab/a/GT/00000.png", 0)[4].sum() == 2 * 255
    succeed("import --own lab")
    assert read_widths(IMPORT) == {1: [9, 2, 2], 2: [4] * 3, 3: [6] * 3}


@ROADS
def test_a_video_loses_the_masks_that_their_source_no_longer_has(command):
    start(command)
    shutil.rmtree("masks/a")
    assert not succeed("trace").value["fits"]
    succeed(command)
    assert read_widths(command) == {1: [0] * 3, 2: [4] * 3}
    assert len(list(Path().glob("**/.set-aside/*/a/GT/*.png"))) == 3


@ROADS
def test_options_take_the_present_name(command):
    start(command), record("c", 3)
    move("a", "d"), write_table("d,1", "b,2", "c,3")
    succeed(command)
    result = "lab.zarr" if command == PACK else "lab"
    if command == IMPORT:
        succeed("flow lab --engine dis --video d")
        assert [file.parts[-3] for file in Path().glob("datasets/lab/*/FLOW/flow.json")] == ["a"]
        succeed("flow lab --engine dis")
    succeed(f"manifest {result} --video d --name one")
    assert [name.rpartition("/")[2] for name in vp.VideoDataset("manifests/one.json").videos] == [
        "a"
    ]
    succeed(f"{command} --remove d")
    assert read_labels(command) == {2: 2, 3: 3}


def test_flow_names_the_import_that_takes_given_flow_back():
    record("a", 1, is_folder=True), Path("raft/a").mkdir(parents=True)
    for frame in range(2):
        cv2.writeOpticalFlow(f"raft/a/{frame:05d}.flo", np.zeros((32, 48, 2), np.float32))
    succeed(f"{IMPORT} --map flow=raft")
    (remedy,) = refuse("flow lab --engine dis --force").list_remedies()
    succeed(" ".join(remedy)), succeed("flow lab --engine dis"), succeed(IMPORT)
    assert "dis" in Path("datasets/lab/a/FLOW/flow.json").read_text()


@ROADS
def test_renumbered_frames_with_the_same_masks_stop_the_update(command):
    record("a", 1, is_folder=True, length=4)
    for frame in (0, 3):
        Path(f"masks/a/{frame:05d}.png").unlink()
    succeed(command)

    def renumber(folder):
        for file in sorted(Path(folder).iterdir(), reverse=True):
            file.rename(file.with_stem(f"{int(file.stem) + 1:05d}"))

    renumber("clips/a")
    assert stop(command).endswith("--confirm a")
    renumber("masks/a")
    succeed(command)
    assert read_widths(command) == {1: [0, 2, 2, 0]}


@ROADS
def test_a_folder_with_one_of_its_old_images_has_other_frames(command):
    start(command, is_folder=True)
    first_image = Path("clips/a/00000.png").read_bytes()
    record("a", 3, is_folder=True)
    Path("clips/a/00000.png").write_bytes(first_image)
    assert stop(command).endswith("--confirm a")


@ROADS
def test_masks_that_are_exchanged_between_frames_are_an_update(command):
    record("a", 1), paint("a", 0, 9)
    succeed(command)
    first, second = Path("masks/a/00000.png"), Path("masks/a/00001.png")
    first.rename("spare"), second.rename(first), Path("spare").rename(second)
    with pytest.raises(vp.VsodpipeError, match="changed: a"):
        read_widths(command)
    succeed(command)
    assert read_widths(command) == {1: [2, 9, 2]}


@pytest.mark.parametrize("first", [PACK, IMPORT], ids=["store", "dataset"])
def test_the_rules_hold_for_the_own_maps_of_a_copy(first):
    copy = f"pack {'lab.zarr' if first == PACK else 'lab'} --size native --out copy.zarr"
    record("a", 1), record("b", 2), shutil.copytree("masks", "edges")
    succeed(first), succeed(f"{copy} --map edge=edges")
    move("a", "spare"), move("b", "a"), move("spare", "b")
    succeed(first)
    assert "would get other edge" in refuse(copy).error
    move("a", "spare", "edges"), move("b", "a", "edges"), move("spare", "b", "edges")
    succeed(copy)
    clips = read_clips(copy, "edge")
    assert {n: int(clip["edge"][0, 0, 4].sum()) for n, clip in clips.items()} == {1: 2, 2: 4}


@ROADS
def test_a_table_alone_does_not_call_swapped_videos_absent(command):
    start(command)
    move("a", "spare"), move("b", "a"), move("spare", "b")
    write_table("b.mp4,1", "a.mp4,2")
    bare = "import --own lab" if command == IMPORT else "pack lab.zarr"
    assert "first update without --attributes" in refuse(f"{bare} --attributes t.csv").error
    succeed(bare)
    assert read_labels(command) == {1: 1, 2: 2}


@ROADS
def test_a_confirmation_restores_no_other_removed_video(command):
    start(command)
    succeed(f"{command} --remove b")
    record("a", 3)
    succeed(stop(command))
    assert read_labels(command) == {3: 1}


@ROADS
def test_a_bare_update_keeps_unlabelled_frames_empty(command):
    record("a", 1), Path("masks/a/00002.png").unlink()
    succeed(f"{command} --unlabelled empty")
    paint("a", 0, 9)
    succeed("import --own lab" if command == IMPORT else "pack lab.zarr")
    assert read_clips(command, "gt")[1]["valid"].all()


@ROADS
def test_a_flattened_mask_among_transparent_ones_stops_the_update(command):
    record("a", 1)
    for file in Path("masks/a").iterdir():
        mask = cv2.imread(str(file), cv2.IMREAD_GRAYSCALE)
        save(file, np.dstack([np.full_like(mask, 255)] * 3 + [mask]))
    succeed(command)
    paint("a", 1, 9)
    assert "00001.png: this mask has no transparency" in refuse(command).error


@ROADS
def test_force_stops_if_the_masks_no_longer_prove_their_numbering(command):
    record("a", 1, length=8), shutil.rmtree("masks")
    paint("a", 3, 5), paint("a", 8, 7)
    succeed(command)
    shutil.rmtree("masks"), paint("a", 2, 5), paint("a", 7, 7)
    assert "may belong to frame 1 or 2" in refuse(f"{command} --force").error


@ROADS
def test_a_video_that_is_added_alone_gets_the_numbering_of_its_source(command):
    record("a", 1, length=8), shutil.rmtree("masks"), paint("a", 8, 5)
    succeed(command)
    record("b", 2, length=8), shutil.rmtree("masks/b"), paint("b", 4, 7)
    succeed(command.replace("clips", "clips/b.mp4"))
    assert read_widths(command)[2] == [0, 0, 0, 7, 0, 0, 0, 0]


@ROADS
def test_the_first_four_masks_of_a_video_file_may_count_from_one(command):
    record("a", 1, length=8), shutil.rmtree("masks")
    for frame in range(1, 5):
        paint("a", frame, 5)
    assert "{frame+1}" in refuse(command).error


@ROADS
def test_a_new_object_gets_the_same_id_in_all_videos(command):
    record("a", 1), record("b", 2), shutil.rmtree("masks")
    paint("a/person", 0, 5), paint("b/person", 0, 5)
    command_with_objects = command.replace(
        "masks masks", "masks masks/{video}/{object}/{frame}.png"
    )
    succeed(command_with_objects)
    paint("b/ball", 1, 7)
    succeed(command_with_objects)
    clips = read_clips(command, "object_ids")
    assert [int(clip["object_ids"][0].max()) for clip in clips.values()] == [2, 2]


@pytest.mark.parametrize("edit", ["row", "mask"])
def test_a_deleted_row_or_a_further_mask_outdates_its_segment(edit):
    record("a", 1, length=8), Path("masks/a/00002.png").unlink()
    header = "video,start_frame,end_frame"
    write_table("a,1,4", "a,5,8", header=header)
    succeed(SEGMENTS)
    if edit == "row":
        write_table("a,5,8", header=header)
    else:
        paint("a", 2, 9)
    with pytest.raises(vp.VsodpipeError, match="changed: a_1-4"):
        vp.VideoDataset("lab.zarr", keys=["gt"])


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
@pytest.mark.usefixtures("s3_server")
def test_the_rules_hold_in_a_bucket():
    record("a", 1), record("b", 2), write_table("a.mp4,1", "b.mp4,2")
    command = PACK.replace("lab.zarr", "s3://bucket/lab.zarr")
    succeed(command)
    paint("a", 0, 9)
    with pytest.raises(vp.VsodpipeError, match="changed: a"):
        read_widths(command)

    bucket = fsspec.filesystem("s3", skip_instance_cache=True)
    bucket.put("clips", "bucket/clips", recursive=True), bucket.put("t.csv", "bucket/t.csv")
    succeed("pack s3://bucket/clips --attributes s3://bucket/t.csv --size native --out lab.zarr")
    write_table("a.mp4,7", "b.mp4,2")
    bucket.put("t.csv", "bucket/t.csv"), bucket.rm("bucket/clips/b.mp4")
    assert "--remove b" in succeed("pack lab.zarr").text
    assert read_labels() == {1: 7, 2: 2}


@ROADS
@pytest.mark.parametrize("is_folder", [False, True])
def test_a_video_is_replaced_in_a_folder_that_has_moved(command, is_folder):
    start(command, is_folder=is_folder)
    record("b", 3, is_folder=is_folder)
    Path("clips").rename("moved")
    further = command.replace("clips", "moved")
    assert stop(further).endswith("--confirm b")
    write_table("a,1", "b,3")
    succeed(further)
    assert (read_labels(command), read_widths(command)) == ({1: 1, 3: 3}, {1: [2] * 3, 3: [6] * 3})
