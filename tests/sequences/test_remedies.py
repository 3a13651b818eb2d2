"""After a source is deleted or edited, the commands go on, or their remedy ends the error."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import cv2
import numpy as np
import pytest

from sequences.numbered import (
    IMPORT,
    PACK,
    delete,
    move,
    paint,
    read_labels,
    read_widths,
    record,
    write_table,
)
from sequences.shell import refuse, succeed
from vsodpipe.store.reader import Store

FLOW = "flow lab --engine dis"
UPDATE = "vsodpipe pack lab.zarr"


@pytest.fixture(autouse=True)
def record_two_videos(request):
    for number, name in enumerate(("cat", "dog"), 1):
        record(name, number, is_folder="linked_frames" in request.node.name)


def follow_trace():
    commands = succeed("trace").value["commands"]
    for command in commands:
        succeed(command.removeprefix("vsodpipe "))
    assert not succeed("trace").value["commands"]
    return commands


def test_a_deleted_clip_keeps_its_masks():
    succeed(IMPORT), succeed(FLOW)
    delete("dog")
    assert "--remove dog" in succeed(IMPORT).text
    succeed(FLOW), succeed("manifest lab"), succeed("pack lab --size native --out lab.zarr")
    assert Store("lab.zarr").has("gt").tolist() == [True] * 6


@pytest.mark.parametrize("command", [FLOW, "manifest lab", "pack lab --size 16"])
def test_deleted_linked_frames_name_their_removal(command):
    succeed(IMPORT)
    shutil.rmtree("clips/dog"), shutil.rmtree("masks/dog")
    assert "--remove dog" in succeed(IMPORT).text
    error = refuse(command).error
    succeed(re.search("vsodpipe (import .*--remove dog|update .*--confirm dog)", error)[1])
    succeed(command)


@pytest.mark.parametrize("is_empty", [False, True])
def test_masks_on_an_unmounted_disk_are_not_dropped(is_empty):
    succeed(IMPORT)
    Path("masks").rename("away")
    if is_empty:
        Path("masks").mkdir()
    refuse(IMPORT), succeed("import --own lab clips")
    Path("away").replace("masks")
    assert sum(file.exists() for file in Path("datasets/lab").glob("*/GT/*.png")) == 6


def test_an_import_goes_on_without_its_table():
    write_table("cat,1", "dog,2")
    succeed(f"{IMPORT} --attributes t.csv")
    Path("t.csv").unlink()
    record("cow", 3)
    assert "t.csv" in succeed(IMPORT).text
    assert read_labels(IMPORT) == {1: 1, 2: 2, 3: None}


@pytest.mark.parametrize("command", [PACK, IMPORT])
def test_trace_sees_a_corrected_table(command):
    write_table("cat,1", "dog,2")
    succeed(f"{command} --attributes t.csv")
    follow_trace()
    write_table("cat,7", "dog,2")
    assert follow_trace()
    assert read_labels(command) == {1: 7, 2: 2}


def test_trace_names_the_archive_of_masks_and_not_its_old_content():
    shutil.make_archive("drawn", "zip", "masks")
    succeed(PACK.replace("--masks masks", "--masks drawn.zip"))
    record("dog", 3)
    shutil.make_archive("drawn", "zip", "masks")
    assert follow_trace() == [UPDATE]
    assert Store("lab.zarr").read("dog", 0, "gt").sum() == 6


@pytest.mark.parametrize("value", [(0, 0, 200), 2], ids=["colours", "numbers"])
def test_a_store_has_no_command_that_would_give_objects_other_ids(value):
    for file in Path("masks").glob("*/*.png"):
        cv2.imwrite(str(file), np.multiply.outer(cv2.imread(str(file), 0) // 255, np.uint8(value)))
    succeed(PACK)
    Path("masks/dog/00001.png").unlink()
    (warning,) = re.findall("sets aside .*", succeed(PACK).text)
    assert "1 mask (of dog)" in warning and "restore" not in warning
    assert len(list(Path(".set-aside").glob("*/dog/GT/00001.png"))) == 1


def test_a_restored_mask_leaves_no_file_that_seems_edited():
    for frame in range(3):
        paint("cat", frame, 2, level=1), paint("dog", frame, 4, level=1)
    succeed(IMPORT)
    paint("dog", 1, 9, level=1)
    (command,) = re.findall("To restore them: (.*)", succeed(IMPORT).text)
    subprocess.run(command, shell=True, check=True)
    assert not list(Path("datasets").rglob("*~*"))
    assert cv2.imread("datasets/lab/dog/GT/00001.png", 0).astype(bool).sum() == 8


def test_flow_takes_a_list_of_videos():
    Path("videos.txt").write_text("# two\nclips/cat.mp4\nclips/dog.mp4\n")
    succeed("flow videos.txt --engine dis --format flo --out out")
    assert {file.parent.name for file in Path("out").rglob("*.flo")} == {"cat", "dog"}
    Path("videos.txt").write_text("https://example.invalid/cat.mp4\n")
    assert "vsodpipe pack videos.txt" in refuse("flow videos.txt --engine dis").error


def test_a_stray_file_among_the_shards_does_not_corrupt_the_flow():
    succeed(IMPORT), succeed(f"{FLOW} --format jpg --format vectors")
    (shards,) = Path("datasets/lab/cat").glob("**/flow/c")
    (shards / ".DS_Store").touch()
    succeed("pack lab --size native --flow vectors --out lab.zarr")
    assert Store("lab.zarr").has("flow").all()


def test_a_first_pack_that_was_killed_before_its_last_step_is_finished():
    write_table("cat,1", "dog,2")
    succeed(f"{PACK} --attributes t.csv")
    Path("lab.zarr").rename(".lab.zarr.partial")
    succeed(f"{PACK} --attributes t.csv")
    assert read_labels() == {1: 1, 2: 2}


def test_a_removed_video_stays_out_after_its_disk_was_unmounted():
    record("cow", 3)
    succeed(f"{PACK} --remove cow")
    Path("clips").rename("away")
    succeed("pack lab.zarr --remove dog")
    Path("away").rename("clips")
    succeed(PACK)
    assert Store("lab.zarr").videos == ["cat"]


def test_the_only_video_of_a_subfolder_does_not_count_as_added_once_it_is_removed():
    shutil.rmtree("clips"), shutil.rmtree("masks")
    record("day1/cow", 3), record("day2/cat", 1)
    succeed(PACK), succeed(f"{PACK} --remove cow"), succeed(PACK)
    assert succeed("trace").value["fits"]


def import_another_folder():
    record("ant", 3, is_folder=True)
    Path("more").mkdir(), Path("drawn").mkdir()
    Path("clips/ant").rename("more/ant"), Path("masks/ant").rename("drawn/ant")
    succeed("import --own lab more --masks drawn")


def test_trace_removes_the_last_clip_of_a_source():
    succeed(IMPORT), import_another_folder(), succeed(FLOW), succeed("manifest lab")
    shutil.rmtree("more/ant"), shutil.rmtree("drawn/ant")
    assert follow_trace()[0].endswith("--remove ant")


def test_an_import_of_one_folder_keeps_the_masks_of_an_unmounted_other_one():
    succeed(IMPORT), import_another_folder()
    Path("drawn").rename("away")
    succeed(IMPORT)
    Path("away").rename("drawn")
    assert sum(file.exists() for file in Path("datasets/lab/ant/GT").glob("*.png")) == 3


def test_a_selection_by_name_is_written_again_without_its_deleted_linked_frames():
    succeed(IMPORT), succeed(FLOW)
    succeed("manifest lab --video cat --video dog --name some")
    shutil.rmtree("clips/cat"), shutil.rmtree("masks/cat")
    succeed("import --own lab --remove cat")
    assert "--video cat" in follow_trace()[-1]
    assert succeed("stats manifests/some.json").value["frames"] == 3
    refuse("manifest lab --video cow --video dog --name some")


def test_trace_names_the_folder_above_those_of_namesakes():
    shutil.rmtree("clips"), shutil.rmtree("masks")
    record("day1/cat", 1), record("day2/cat", 2)
    succeed(PACK)
    record("day1/dog", 3), record("day2/dog", 4), paint("day1/cat", 1, 9)
    follow_trace()
    assert Store("lab.zarr").has("gt").tolist() == [True] * 12


def test_the_mask_of_deleted_linked_frames_is_named_by_its_label_file():
    images = [
        {"id": n, "file_name": f"cat/{n:05d}.png", "height": 32, "width": 48} for n in range(3)
    ]
    shape = {"category_id": 1, "segmentation": [[5, 5, 30, 5, 30, 30]]}
    shapes = [{"id": n, "image_id": n, **shape} for n in range(3)]
    export = {"images": images, "annotations": shapes, "categories": [{"id": 1, "name": "a"}]}
    Path("coco.json").write_text(json.dumps(export))
    Path("clips/cat/00001.png").unlink()
    assert (
        "00001 in coco.json: matches no" in refuse("import --own lab clips --masks coco.json").error
    )


@pytest.mark.parametrize("is_overwritten", [False, True])
def test_no_mask_is_restored_onto_other_linked_frames_after_one_was_deleted(is_overwritten):
    for frame in range(3):
        paint("cat", frame, 2, level=1), paint("dog", frame, 4, level=1)
    Path("masks/dog/00001.png").unlink()
    succeed(IMPORT), succeed(FLOW)
    if is_overwritten:
        record("dog", 3, is_folder=True)
    for frame in range(3):
        paint("dog", frame, 6, level=1)
    Path("clips/dog/00001.png").unlink(), Path("masks/dog/00001.png").unlink()
    text = succeed(IMPORT).text
    assert "previous versions" in text and ("To restore" in text) != is_overwritten


def test_trace_packs_a_renamed_video_and_its_successor_with_their_archive_of_masks():
    shutil.make_archive("drawn", "zip", "masks")
    succeed(PACK.replace("--masks masks", "--masks drawn.zip"))
    Path("clips/dog.mp4").rename("clips/fox.mp4"), Path("masks/dog").rename("masks/fox")
    record("dog", 3)
    shutil.make_archive("drawn", "zip", "masks")
    assert len(follow_trace()) == 1 and Store("lab.zarr").has("gt").tolist() == [True] * 9


def test_trace_does_not_confirm_that_a_renamed_folder_loses_its_masks():
    shutil.rmtree("clips"), shutil.rmtree("masks")
    record("day1/cat", 1, is_folder=True), record("day2/dog", 2, is_folder=True)
    succeed(PACK.replace("clips", "'clips/*/*'"))
    Path("clips/day2/dog").rename("clips/day2/pug")
    assert succeed("trace").value["commands"] == [UPDATE]
    assert "--confirm dog" in refuse("pack lab.zarr").error
    Path("masks/day2/dog").rename("masks/day2/pug")
    follow_trace()
    assert read_widths() == {1: [2] * 3, 2: [4] * 3}


def test_trace_packs_a_renamed_video_with_its_successor_from_an_archive_with_subfolders():
    shutil.rmtree("clips"), shutil.rmtree("masks"), record("day1/cat", 1), record("day1/dog", 2)
    shutil.make_archive("drawn", "zip", "masks")
    succeed(PACK.replace("masks masks", "masks drawn.zip"))
    move("day1/cat", "day1/lynx"), record("day1/cat", 3)
    shutil.make_archive("drawn", "zip", "masks")
    follow_trace()
    assert read_widths() == {1: [2] * 3, 2: [4] * 3, 3: [6] * 3}


def test_trace_packs_a_changed_archive_and_not_its_old_content():
    shutil.make_archive("card", "zip", "clips")
    write_table("cat,1", "dog,2")
    succeed(f"{PACK.replace('clips', 'card.zip')} --attributes t.csv")
    record("cat", 3), write_table("cat,3", "dog,2"), shutil.make_archive("card", "zip", "clips")
    os.utime("card.zip", (1e9, 1e9))  # as a download or a copy may have it
    assert follow_trace() == [UPDATE]
    assert read_labels() == {3: 3, 2: 2}


def test_trace_removes_no_linked_frames_that_have_moved():
    record("cat", 1, is_folder=True, length=5)
    succeed(IMPORT), succeed(FLOW), move("cat", "lion")
    assert follow_trace()[0] == "vsodpipe import --own lab"


def test_trace_does_not_confirm_other_rows_for_deleted_videos():
    write_table("cat,1", "dog,2")
    succeed(f"{IMPORT} --attributes t.csv")
    shutil.rmtree("clips"), Path("clips").mkdir(), write_table("cat,3", "dog,2")
    assert succeed("trace").value["commands"] == ["vsodpipe import --own lab"]
    assert "--confirm cat" in refuse("import --own lab").error


def test_a_note_among_deleted_linked_frames_does_not_hide_the_remedy():
    succeed(IMPORT)
    shutil.rmtree("clips/cat"), Path("datasets/lab/cat/RGB/note.txt").write_text("blurred")
    assert "--remove cat" in refuse(FLOW).error
