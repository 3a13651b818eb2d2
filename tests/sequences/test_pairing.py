"""No row, mask or map reaches another video after files are renamed, deleted or skipped.

The number of a recording shows in its frames, its label and its masks.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import write_file
from sequences.shell import refuse, succeed

PACK = "pack clips --masks masks --size native --out lab.zarr"
SEGMENTS = PACK.replace("--out", "--segments t.csv --out")
IMPORT = "import --own lab clips --masks masks"
ROADS = pytest.mark.parametrize("command", [PACK, IMPORT], ids=["pack", "import"])


def record(place, number, is_folder=False, length=3):
    frames = [np.full((32, 48, 3), 20 * number, np.uint8) for _ in range(length)]
    for position, frame in enumerate(frames):
        frame[:8, : position + 1] = 255
        paint(place, position, 2 * number)
        if is_folder:
            save(f"clips/{place}/{position:05d}.png", frame)
    if not is_folder:
        write_file(f"clips/{place}.mp4", frames)


def save(file, image):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    cv2.imwrite(str(file), image)


def paint(place, frame, width, folder="masks", level=255):
    mask = np.zeros((32, 48), np.uint8)
    mask[4 : 5 + frame, :width] = level
    save(f"{folder}/{place}/{frame:05d}.png", mask)


def move(old, new, *folders):
    for folder in folders or ("clips", "masks"):
        for suffix in ("", ".mp4"):
            if Path(folder, old + suffix).exists():
                Path(folder, new).parent.mkdir(exist_ok=True)
                Path(folder, old + suffix).rename(Path(folder, new + suffix))


def delete(place):
    Path(f"clips/{place}.mp4").unlink()
    shutil.rmtree(f"masks/{place}")


def delete_frame(place, frame, mask_place=None):
    Path(f"clips/{place}/{frame:05d}.png").unlink()
    Path(f"masks/{mask_place or place}/{frame:05d}.png").unlink()


def write_table(*rows, file="t.csv", header="video,label"):
    Path(file).write_text("\n".join([header, *rows]) + "\n")


def read_clips(command, key):
    dataset = vp.VideoDataset(
        "lab" if command == IMPORT else command.split()[-1], keys=("img", key)
    )
    clips = map(dataset.read, dataset.videos)
    return {round(float(clip["img"][0, 0, -1, -1]) * 255 / 20): clip for clip in clips}


def read_labels(command=PACK):
    """Return the number of each recording -> its label."""
    clips = read_clips(command, "label")
    return {n: int(clip["label"]) if clip["has_label"] else None for n, clip in clips.items()}


def read_widths(command=PACK):
    """Return the number of each recording -> the width of each of its masks, or 0."""
    return {n: c["gt"][:, 0, 4].sum(1).tolist() for n, c in read_clips(command, "gt").items()}


def start(command, **options):
    record("a", 1, **options), record("b", 2, **options)
    suffix = "" if options.get("is_folder") else ".mp4"
    write_table(f"a{suffix},1", f"b{suffix},2")
    succeed(f"{command} --attributes t.csv")


@ROADS
@pytest.mark.parametrize("is_folder", [False, True])
def test_a_renamed_video_gets_the_corrections_under_its_old_name(command, is_folder):
    start(command, is_folder=is_folder)
    move("a", "second")
    Path("masks/second/00001.png").unlink()
    succeed(command)
    move("second", "third", "clips")
    paint("second", 0, 9)
    Path("t.csv").write_text(Path("t.csv").read_text().replace(",1", ",7"))
    assert "without" not in succeed(command).text
    assert read_widths(command) == {1: [9, 0, 2], 2: [4, 4, 4]}
    assert read_labels(command) == {1: 7, 2: 2}


@ROADS
def test_a_new_video_gets_no_row_of_the_video_that_had_its_name(command):
    start(command)
    move("a", "first"), record("a", 3)
    assert "write its cell as ./a.mp4" in succeed(command).text
    write_table("a.mp4,1,x", "b.mp4,5,y", header="video,label,more")
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 5, 3: None}
    write_table("./a.mp4,1,x", "b.mp4,5,y", header="video,label,more")
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 5, 3: 1}


@ROADS
def test_a_row_that_was_rewritten_stays_with_the_new_video(command):
    start(command)
    move("a", "first"), record("a", 3)
    for label in (3, 1, 4):  # the second one is that of the renamed video
        write_table(f"a.mp4,{label}", "b.mp4,2")
        succeed(command)
        assert read_labels(command) == {1: 1, 2: 2, 3: label}


@ROADS
@pytest.mark.parametrize("rows", [["a.mp4,2"], ["a.mp4,1", "b.mp4,2"]], ids=["edited", "kept"])
def test_renumbered_files_exchange_no_row(command, rows):
    start(command)
    delete("a"), move("b", "a")
    write_table(*rows)
    for _ in range(2):
        succeed(command)
        assert read_labels(command) == {1: 1, 2: 2}
        assert read_widths(command) == {1: [2 * (command == PACK)] * 3, 2: [4] * 3}
    assert succeed("trace").value["fits"]


@ROADS
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_new_file_at_the_path_of_a_deleted_one_gets_no_row(command, is_removed):
    start(command)
    Path("clips/a.mp4").unlink()
    succeed(command + " --remove a" * is_removed)
    succeed(command)
    record("a", 3)
    succeed(command)
    assert read_labels(command) == {2: 2, 3: None}


@ROADS
def test_an_overwritten_video_keeps_its_row_with_a_warning_but_no_value_without_a_row(command):
    start(command)
    record("a", 3)
    assert "frames of a have changed, but not the attributes" in succeed(command).text
    record("a", 4), write_table("b.mp4,2")
    succeed(command)
    assert read_labels(command) == {2: 2, 4: None}


@ROADS
def test_masks_of_a_deleted_video_go_to_no_other(command):
    start(command)
    Path("clips/a.mp4").unlink(), move("b", "a", "clips")
    paint("a", 2, 9)
    assert "would get the masks of the video that had this name" in refuse(command).error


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
    assert read_labels("copy.zarr") == {1: None, 2: 2}


def test_segments_stay_with_their_renamed_recording():
    record("a", 1)
    write_table("a.mp4,0,2,1", header="video,start_frame,end_frame,label")
    command = PACK.replace("--out", "--segments t.csv --out")
    succeed(command)
    move("a", "first"), record("a", 2)
    succeed(command)
    assert (read_labels(), read_widths()) == ({1: 1}, {1: [2, 2]})


def test_maps_follow_renumbered_files():
    for name, number in (("a", 1), ("b", 2)):
        record(name, number)
    shutil.copytree("masks", "edges")
    succeed(f"{PACK} --map edge=edges")
    for old, new in (("b", "c"), ("a", "b")):
        move(old, new, "clips", "masks", "edges")
    succeed(PACK)
    move("c", "d", "clips")
    succeed(PACK)
    edges = {n: float(clip["edge"][0, 0, 4].sum()) for n, clip in read_clips(PACK, "edge").items()}
    assert edges == {1: 2, 2: 4}


@ROADS
def test_the_label_that_an_earlier_release_gave_a_namesake_is_taken_back(command):
    start(command)
    move("a", "first"), record("a", 3)
    write_table("a.mp4,1", "first.mp4,1", "b.mp4,2")
    succeed(command)
    write_table("a.mp4,1", "b.mp4,2")
    for file in (*Path().rglob("zarr.json"), *Path().rglob("import.json")):
        content = json.loads(file.read_text())
        sources = content.get("attributes", {}).get("attribute_sources", {})
        for table in (*sources.get("tables", ()), *content.get("attribute_tables", ())):
            del table["held"]
            file.write_text(json.dumps(content))
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 2, 3: None}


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


def test_a_moved_video_with_a_row_in_another_table_takes_none_under_its_former_path():
    record("day1/a", 1), record("day1/b", 2), record("day2/c", 3)
    write_table("a.mp4,1", "b.mp4,2", file="clips/day1/t.csv")
    write_table("c.mp4,3", file="clips/day2/t.csv")
    succeed(f"{PACK} --attributes clips/day1/t.csv")
    succeed("pack lab.zarr --attributes clips/day2/t.csv")
    move("day1/a", "day2/a")
    write_table("a.mp4,9", "b.mp4,2", file="clips/day1/t.csv")  # for a video that is yet to come
    write_table("a.mp4,1", "c.mp4,3", file="clips/day2/t.csv")
    succeed(PACK)
    assert read_labels() == {1: 1, 2: 2, 3: 3}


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


def test_a_broken_file_at_a_former_path_keeps_its_row_until_it_is_repaired():
    record("a", 1), record("b", 2)
    write_table("a,1", "b,2")
    succeed(f"{PACK} --attributes t.csv")
    move("a", "c")
    write_table("c,1", "b,2")
    succeed(PACK)
    Path("clips/a.mp4").write_bytes(b"no video")
    write_table("a,3", "c,1", "b,2")
    for _ in range(2):
        succeed(f"{PACK} --skip-bad")
    write_table("a,3", "b,2")
    alone = "pack clips/b.mp4 --out lab.zarr"  # which knows nothing of the skipped file
    assert "clips/a.mp4 or clips/c.mp4" in refuse(alone).error
    write_table("clips/a.mp4,3", "b,2")
    succeed(alone)
    assert read_labels() == {1: 1, 2: 2}
    record("a", 3)
    succeed(PACK)
    assert read_labels() == {1: 1, 2: 2, 3: 3}


def test_a_row_for_the_original_follows_its_copy():
    record("a", 1)
    write_table("clips/a.mp4,1")
    succeed(f"{PACK} --attributes t.csv")
    shutil.copytree("clips", "backup")
    write_table("clips/a.mp4,5")
    succeed(PACK.replace("clips", "backup"))
    assert read_labels() == {1: 5}


def test_a_copy_gives_no_newcomer_the_row_of_a_renamed_and_removed_video():
    record("a", 1), record("b", 2)
    write_table("/laptop/a.mp4,1", "/laptop/b.mp4,2")
    copy = "pack lab.zarr --attributes t.csv --out copy.zarr"
    succeed(PACK), succeed(copy)
    move("a", "c"), record("a", 3)
    succeed(f"{PACK} --remove a")
    for _ in range(2):
        succeed(copy)
        assert read_labels("copy.zarr") == {2: 2, 3: None}


def test_a_newcomer_gets_no_segment_of_a_renamed_and_removed_recording():
    record("a", 1), record("b", 2)
    write_segments("clips/a.mp4,1,0,2", "clips/b.mp4,2,0,2")
    succeed(SEGMENTS)
    move("a", "c"), record("a", 3)
    succeed(SEGMENTS), succeed(f"{SEGMENTS} --remove a_0-2")
    for _ in range(2):
        succeed(SEGMENTS)
        assert read_labels() == {2: 2}


@ROADS
def test_a_row_without_a_video_does_not_fall_to_one_that_once_had_its_path(command):
    start(command)
    move("a", "c"), write_table("a.mp4,9", "b.mp4,2", "c.mp4,1")
    succeed(command)
    write_table("a.mp4,9", "b.mp4,2")
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 2}
    record("a", 9)
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 2, 9: 9}


def test_a_key_that_only_a_later_json_object_has_is_read():
    record("a", 1), record("b", 2)
    Path("t.json").write_text(json.dumps([{"video": "a", "site": "x"}, {"video": "b", "label": 2}]))
    succeed(f"{PACK} --attributes t.json")
    assert read_labels() == {1: None, 2: 2}


@ROADS
def test_a_renamed_video_gets_no_masks_of_a_removed_one(command):
    start(command)
    succeed(f"{command} --remove a")
    Path("clips/a.mp4").unlink(), move("b", "a", "clips")
    assert "ename the masks as you have renamed the videos" in refuse(command).error
    shutil.rmtree("masks/a"), move("b", "a", "masks")
    succeed(command)
    assert read_widths(command) == {2: [4] * 3}


@ROADS
def test_a_newcomer_with_the_masks_of_a_removed_namesake_is_named(command):
    start(command)
    succeed(f"{command} --remove a")
    write_file("day2/a.mp4", [np.full((32, 48, 3), 60, np.uint8)] * 3)
    assert "those of a removed video" in succeed(command.replace("clips", "day2")).text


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


def write_segments(*rows):
    write_table(*rows, header="video,label,start_frame,end_frame")


@pytest.mark.parametrize("edit", ["swap", "take", "add"])
def test_a_segment_gets_no_masks_of_the_recording_that_had_its_name(edit):
    record("a", 1, length=6), record("b", 2, length=6)
    write_segments("a.mp4,1,0,2", "b.mp4,2,3,5")
    succeed(SEGMENTS)
    move("a", "c", "clips")
    if edit == "add":
        write_file("clips/a.mp4", [np.full((32, 48, 3), 60, np.uint8)] * 6)
        write_segments("c.mp4,1,0,2", "b.mp4,2,3,5", "a.mp4,3,3,5")
    else:
        move("b", "a", "clips")
        move("c", "b", "clips") if edit == "swap" else Path("clips/c.mp4").unlink()
    assert "ename the masks as you have renamed the videos" in refuse(SEGMENTS).error


def test_a_new_segment_under_a_reused_name_is_not_guessed():
    record("a", 1, length=6), record("b", 2)
    write_segments("a.mp4,1,0,2", "b.mp4,2,0,2")
    succeed(SEGMENTS)
    move("a", "c"), record("a", 3, length=6)
    write_segments("a.mp4,1,0,2", "b.mp4,2,0,2", "a.mp4,3,3,5")
    assert "mean: clips/c.mp4 or clips/a.mp4. " in refuse(SEGMENTS).error
    write_segments("clips/c.mp4,1,0,2", "b.mp4,2,0,2", "clips/a.mp4,3,3,5")
    succeed(SEGMENTS)
    assert read_labels() == {1: 1, 2: 2, 3: 3}


@ROADS
def test_an_edited_row_displaces_no_unedited_one(command):
    start(command)
    delete("a"), move("b", "a")
    succeed(command)
    write_table("a.mp4,11", "b.mp4,2")
    assert "which also names b" in refuse(command).error


@ROADS
@pytest.mark.parametrize("edit", ["rename", "widen"])
def test_a_row_stays_with_its_video_when_the_table_changes(command, edit):
    start(command)
    move("a", "c"), record("a", 3)
    succeed(command)
    write_table("a.mp4,1", "b.mp4,2.5" if edit == "widen" else "b.mp4,2")
    table = Path("t.csv").rename("u.csv" if edit == "rename" else "t.csv")
    succeed(f"{command} --attributes {table}")
    assert {number: label for number, label in read_labels(command).items() if number != 2} == {
        1: 1,
        3: None,
    }


@ROADS
def test_a_video_that_was_renamed_twice_gets_the_corrections_under_its_latest_name(command):
    start(command)
    move("a", "c", "clips"), shutil.copytree("masks/a", "masks/c")
    write_table("c.mp4,1", "b.mp4,2")
    succeed(command)
    move("c", "d", "clips")
    succeed(command)
    paint("c", 1, 9), write_table("c.mp4,7", "b.mp4,2")
    succeed(command)
    assert (read_widths(command)[1], read_labels(command)[1]) == ([2, 9, 2], 7)


def test_a_path_that_another_video_has_had_is_never_free_again():
    for number, name in enumerate("ab", 1):
        record(name, number)
        for frame in range(3):  # so that the import converts the masks
            paint(name, frame, 2 * number, level=1)
    succeed(IMPORT)
    move("a", "c"), record("a", 3)
    for frame in range(3):
        paint("a", frame, 6, level=1)
    succeed(IMPORT)
    Path("clips/a.mp4").unlink(), shutil.rmtree("masks/c")
    succeed(IMPORT)
    assert read_widths(IMPORT)[1] == [2] * 3


def test_a_renamed_folder_that_has_lost_most_frames_is_not_stored_twice_in_silence():
    start(PACK, is_folder=True)
    move("a", "c")
    for frame in (1, 2):
        delete_frame("c", frame)
    assert "c begins like a, whose folder is gone" in succeed(PACK).text


@ROADS
def test_a_deleted_video_gets_no_masks_of_a_newcomer_at_its_former_path(command):
    start(command)
    move("a", "c"), succeed(command)
    move("c", "d", "clips"), succeed(command)
    Path("clips/d.mp4").unlink(), record("c", 3), write_table("b.mp4,2")
    succeed(command)
    assert read_widths(command) == {1: [2 * (command == PACK)] * 3, 2: [4] * 3, 3: [6] * 3}


def name_only_table(command, file):
    return f"{'pack lab.zarr' if command == PACK else 'import --own lab'} --attributes {file}"


def follow_advice(text, words):
    command = text.partition(words)[2].splitlines()[0]
    if command.startswith("cp "):
        subprocess.run(command, shell=True, check=True)
    else:
        succeed(command.removeprefix("vsodpipe "))


@ROADS
@pytest.mark.parametrize("table", ["t.csv", "u.csv"])
def test_a_deleted_video_gets_a_changed_row_only_from_a_command_without_videos(command, table):
    start(command)
    Path("clips/a.mp4").unlink(), write_table("a.mp4,3", "b.mp4,4", file=table)
    for options in (f"--attributes {table}", ""):
        text = succeed(f"{command} {options}").text
        assert read_labels(command) == {1: 1, 2: 4}
        assert "the rows of a have changed" in text and "without a row" not in text
    follow_advice(text, "If they are corrections, confirm them: ")
    assert "have changed" not in succeed(command).text
    assert read_labels(command) == {1: 3, 2: 4}


@ROADS
@pytest.mark.parametrize("table", ["u.csv", "clips/u.csv"])
def test_a_further_table_changes_a_deleted_video_only_when_it_is_confirmed(command, table):
    start(command)
    Path("clips/a.mp4").unlink(), write_table("b.mp4,2"), record("c", 3)
    succeed(command)
    write_table("a.mp4,4", "c.mp4,3", file=table)
    text = succeed(name_only_table(command, table)).text
    assert read_labels(command) == {1: 1, 2: 2, 3: 3}
    follow_advice(text, "If they are corrections, confirm them: ")
    assert read_labels(command) == {1: 4, 2: 2, 3: 3}


@ROADS
@pytest.mark.parametrize("table", ["t.csv", "u.csv", "clips/u.csv"])
def test_a_corrected_table_alone_changes_a_deleted_video_at_once(command, table):
    start(command)
    write_table("a.mp4,5", "b.mp4,6", file="masks/ages.csv", header="video,age")
    succeed(name_only_table(command, "masks/ages.csv"))
    Path("clips/a.mp4").unlink(), write_table("a.mp4,4", file=table)
    assert "have changed" not in succeed(name_only_table(command, table)).text
    assert read_labels(command) == {1: 4, 2: 2}


@ROADS
def test_a_deleted_video_gets_further_columns_of_its_unchanged_row(command):
    start(command)
    Path("clips/a.mp4").unlink(), write_table("a.mp4,1,5", "b.mp4,2,6", header="video,label,more")
    assert "have changed" not in succeed(command).text
    assert int(read_clips(command, "more")[1]["more"]) == 5


@pytest.mark.parametrize("command", ["pack lab.zarr --remove b", "trace"])
def test_other_commands_give_a_deleted_video_no_changed_row(command):
    start(PACK)
    Path("clips/a.mp4").unlink(), write_table("a.mp4,3", "b.mp4,2")
    result = succeed(command)
    if command == "trace":
        succeed(result.value["commands"][0].removeprefix("vsodpipe "))
    assert read_labels()[1] == 1


@ROADS
def test_the_videos_of_an_absent_folder_get_their_corrected_rows(command):
    start(command)
    shutil.move("clips", "unmounted"), record("c", 3), shutil.move("clips", "card")
    write_table("clips/a.mp4,7", "card/c.mp4,3")
    succeed(command.replace("clips", "card"))
    assert read_labels(command) == {1: 7, 2: 2, 3: 3}


def test_an_edit_of_attributes_csv_is_no_changed_row_of_a_deleted_video():
    start(IMPORT)
    Path("clips/a.mp4").unlink(), write_table("a,9", "b,2", file="datasets/lab/attributes.csv")
    assert "have changed" not in succeed(IMPORT).text
    assert read_labels(IMPORT) == {1: 9, 2: 2}


@pytest.mark.skipif(sys.platform != "linux", reason="the printed command is that of GNU")
def test_a_deleted_video_links_to_no_replaced_masks_until_the_user_restores_them():
    start(IMPORT)
    delete("a"), record("a", 3), Path("clips/a.mp4").unlink()
    text = succeed(IMPORT).text
    assert read_widths(IMPORT) == {1: [0] * 3, 2: [4] * 3}
    follow_advice(text, "If they are corrections: ")
    succeed(IMPORT)
    assert read_widths(IMPORT) == {1: [6] * 3, 2: [4] * 3}


def test_a_deleted_video_keeps_the_link_to_a_corrected_mask():
    start(IMPORT)
    Path("clips/a.mp4").unlink(), paint("a", 1, 9)
    succeed(IMPORT)
    assert read_widths(IMPORT)[1] == [2, 9, 2]


def update_with_flow(command):
    """Return the names of the videos. An import knows linked frames by the record of their flow."""
    succeed(command)
    if command == PACK:
        return list(vp.Store("lab.zarr").videos)
    succeed("flow lab --engine dis")
    return sorted(path.name for path in Path("datasets/lab").glob("*/"))


@ROADS
@pytest.mark.parametrize("frame", [0, 2])
def test_a_folder_that_is_renamed_and_shortened_stays_one_video(command, frame):
    start(command, is_folder=True, length=5)
    update_with_flow(command)
    move("a", "c", "clips"), delete_frame("c", frame, mask_place="a")
    assert update_with_flow(command) == ["a", "b"]
    assert (read_widths(command)[1], read_labels(command)[1]) == ([2] * 4, 1)


@ROADS
def test_black_frames_do_not_make_a_newcomer_the_video_that_was_renamed(command):
    def record_with_black(place, number):
        record(place, number, is_folder=True, length=7)
        for frame in range(3, 7):
            save(f"clips/{place}/{frame:05d}.png", np.zeros((32, 48, 3), np.uint8))

    record_with_black("a", 1)
    update_with_flow(command)
    move("a", "z"), delete_frame("z", 1), record_with_black("c", 3)
    assert update_with_flow(command) == ["a", "c"]
    assert read_widths(command) == {1: [2] * 6, 3: [6] * 7}


@pytest.mark.parametrize("is_earlier_release", [False, True])
def test_folders_that_are_renamed_in_an_archive_keep_their_masks_and_rows(is_earlier_release):
    def import_archive():
        shutil.make_archive("card", "zip", "clips")
        succeed("import --own lab card.zip --masks masks --attributes t.csv")
        return sorted(path.name for path in Path("datasets/lab").glob("*/"))

    record("a", 1, is_folder=True), record("b", 2, is_folder=True)
    write_table("a,1", "b,2")
    import_archive()
    if is_earlier_release:
        content = json.loads((file := Path("datasets/lab/import.json")).read_text())
        del content["copied_paths"]
        file.write_text(json.dumps(content))
    move("a", "c", "clips"), paint("a", 0, 9)
    assert import_archive() == ["a", "b"]
    assert read_widths(IMPORT) == {1: [9, 2, 2], 2: [4] * 3}
    # The first video leaves the archive, and the second one takes its path.
    shutil.rmtree("clips/c"), shutil.rmtree("masks/a"), move("b", "c"), write_table("c,5")
    for _ in range(2):
        assert import_archive() == ["a", "b"]
        assert read_labels(IMPORT) == {1: 1, 2: 5}
        assert read_widths(IMPORT) == {1: [0] * 3, 2: [4] * 3}


@ROADS
def test_a_moved_video_gets_no_masks_under_its_old_name_in_its_new_folder(command):
    record("day1/a", 1), record("day2/b", 2)
    succeed(command)
    move("day1/a", "day2/c", "clips"), paint("day1/a", 0, 9), paint("day2/a", 0, 7)
    succeed(command)
    assert read_widths(command) == {1: [9, 2, 2], 2: [4] * 3}


@ROADS
@pytest.mark.parametrize("name", ["a", "c"])
def test_a_newcomer_at_a_former_path_of_a_deleted_video_needs_its_own_masks(command, name):
    start(command)
    if name == "c":
        move("a", "c"), succeed(command)
    move(name, "d", "clips"), succeed(command)
    Path("clips/d.mp4").unlink()
    write_file(f"clips/{name}.mp4", [np.full((32, 48, 3), 60, np.uint8)] * 3)
    assert "would get the masks of the video that had this name" in refuse(command).error
    record(name, 3)
    succeed(command)
    assert read_widths(command) == {1: [2 * (command == PACK)] * 3, 2: [4] * 3, 3: [6] * 3}
    assert read_labels(command) == {1: 1, 2: 2, 3: None}


@ROADS
def test_one_changed_cell_keeps_the_whole_row_from_a_deleted_video(command):
    record("a", 1), record("b", 2)
    write_table("a.mp4,0,5", "b.mp4,2,6", header="video,label,more")
    succeed(f"{command} --attributes t.csv")
    Path("clips/a.mp4").unlink(), write_table("a.mp4,3,5", "b.mp4,2,6", header="video,label,more")
    succeed(command)
    assert read_labels(command) == {1: 0, 2: 2}


@pytest.mark.parametrize("map_name", ["edges", "zones"])  # before and after GT
def test_half_of_the_masks_of_a_deleted_video_count_whatever_its_maps_are(map_name):
    record("a", 1, length=4), record("b", 2)
    shutil.copytree("masks", "maps")
    command = f"{IMPORT} --map {map_name}=maps"
    succeed(command)
    Path("clips/a.mp4").unlink(), paint("a", 0, 9), paint("a", 1, 9)
    succeed(command)
    assert read_widths(IMPORT)[1] == [0, 0, 2, 2]


@ROADS
def test_a_newcomer_gets_no_masks_of_a_folder_that_is_renamed_and_shortened(command):
    start(command, is_folder=True, length=5)
    update_with_flow(command)
    move("a", "c"), delete_frame("c", 4), record("a", 3, is_folder=True, length=5)
    move("a", "spare", "masks"), move("c", "a", "masks")
    assert "would get the masks of the video that had this name" in refuse(command).error
    move("a", "c", "masks"), move("spare", "a", "masks")
    assert update_with_flow(command) == ["a", "b", "clips-a"]
    assert read_widths(command) == {1: [2] * 4, 2: [4] * 5, 3: [6] * 5}


@ROADS
@pytest.mark.parametrize("place", ["day2/a", "day1/c"])
def test_a_moved_video_takes_nothing_of_the_absent_one_at_its_new_path(command, place):
    record("day1/a", 1), record("day2/b", 2), record(place, 3), Path(f"clips/{place}.mp4").unlink()
    rows = ["clips/day1/a.mp4,1", "clips/day2/b.mp4,2"]
    write_table(*rows, f"clips/{place}.mp4,3")
    succeed(f"{command} --attributes t.csv")
    move("day1/a", place, "clips")
    assert "would get other masks under a newer name" in refuse(command).error
    shutil.rmtree(f"masks/{place}")
    for _ in range(2):
        assert "differs from its row so far" in refuse(command).error
    write_table(*rows)
    succeed(command)
    assert (read_widths(command)[1], read_labels(command)[1]) == ([2] * 3, 1)


@ROADS
@pytest.mark.parametrize("absent", ["c", "d"])
def test_a_video_that_is_renamed_twice_gets_no_masks_of_an_absent_video(command, absent):
    start(command)
    move("a", "c", "clips"), succeed(command), move("c", "d", "clips")
    if absent == "c":
        succeed(command)
    record("x", 3), Path("clips/x.mp4").unlink(), move("x", absent)
    succeed("trace")
    assert "was called a, and would get other masks" in refuse(command).error
    paint("a", 0, 9)
    move("a", "d", "masks") if absent == "c" else shutil.rmtree("masks/d")
    succeed(command)
    assert read_widths(command) == {1: [9, 2, 2], 2: [4] * 3}


def test_new_frames_at_the_path_of_a_deleted_and_removed_video_get_a_warning():
    start(IMPORT, is_folder=True)
    shutil.rmtree("clips/a"), shutil.rmtree("masks/a"), succeed("import --own lab --remove a")
    record("a", 3, is_folder=True)
    assert "stays without a, although the source has changed" in succeed(IMPORT).text
    assert "stays without" not in succeed(f"{IMPORT} --remove a").text


@ROADS
def test_a_moved_video_takes_the_masks_of_another_named_folder(command):
    start(command)
    shutil.move("clips", "card"), paint("a", 0, 9, "new"), paint("b", 0, 8, "new")
    succeed(command.replace("clips", "card").replace("masks masks", "masks new"))
    assert [widths[0] for widths in read_widths(command).values()] == [9, 8]


@pytest.mark.parametrize("is_folder", [False, True])
def test_the_videos_of_a_renamed_archive_are_imported_once(is_folder):
    record("a", 1, is_folder), record("b", 2, is_folder)
    succeed(f"import --own lab {shutil.make_archive('old', 'zip', 'clips')}")
    Path("old.zip").unlink(), move("a", "c")
    succeed(f"import --own lab {shutil.make_archive('new', 'zip', 'clips')}")
    assert sorted(path.name for path in Path("datasets/lab").glob("*/")) == ["a", "b"]


@ROADS
def test_a_video_gets_no_row_of_a_successor_that_the_command_does_not_name(command):
    start(command)
    record("a", 3), record("c", 4), write_table("a.mp4,3", "b.mp4,2", "c.mp4,4")
    assert "the rows of a have changed" in succeed(command.replace("clips", "clips/c.mp4")).text
    assert read_labels(command) == {1: 1, 2: 2, 4: 4}
    succeed(command)
    assert read_labels(command) == {3: 3, 2: 2, 4: 4}


@ROADS
def test_a_corrected_row_stays_with_its_video_when_another_one_has_its_name(command):
    record("a", 1), record("b", 2), write_table("b,2", "a,1")
    succeed(f"{command} --attributes t.csv")
    move("a", "spare"), move("b", "a"), move("spare", "b"), write_table("b,1", "a,2")
    succeed(command)
    move("b", "c", "clips"), write_table("b,7", "a,2")
    succeed(command)
    assert read_labels(command) == {1: 7, 2: 2}


def swap(first, second, *folders):
    for old, new in ((first, "spare"), (second, first), ("spare", second)):
        move(old, new, *folders)


@ROADS
@pytest.mark.parametrize("is_folder", [False, True])
@pytest.mark.parametrize("header", ["video,label", "video,more"])
def test_a_table_alone_changes_no_video_whose_file_is_another_one(command, is_folder, header):
    start(command, is_folder=is_folder)
    swap("a", "b"), write_table("clips/b,1", "clips/a,2", header=header)
    assert "but so have the files" in succeed(name_only_table(command, "t.csv")).text
    succeed(command)
    key = header.removeprefix("video,")
    assert {n: int(clip[key]) for n, clip in read_clips(command, key).items()} == {1: 1, 2: 2}


@ROADS
@pytest.mark.parametrize("source", ["lab.zarr --out copy.zarr", "copy.zarr"])
def test_a_copy_gives_no_new_row_to_a_video_whose_path_has_another_file(command, source):
    start(command)
    if command == IMPORT:
        succeed("pack lab --size native --out lab.zarr")
    succeed("pack lab.zarr --out copy.zarr")
    record("a", 3), write_table("a.mp4,3", "b.mp4,4", file="u.csv")
    assert "but so have the files" in succeed(f"pack {source} --attributes u.csv").text
    assert read_labels("copy.zarr") == {1: 1, 2: 4}
    succeed(f"{command} --force")
    if command == IMPORT:
        succeed("pack lab --size native --out lab.zarr")
    succeed("pack lab.zarr --out copy.zarr")
    assert read_labels("copy.zarr") == {3: 3, 2: 4}


def test_a_table_alone_corrects_a_packed_folder_that_has_lost_a_frame():
    start(PACK, is_folder=True, length=5)
    delete_frame("a", 2), write_table("a,7", "b,2")
    succeed(name_only_table(PACK, "t.csv"))
    assert read_labels() == {1: 7, 2: 2}


@ROADS
def test_an_emptied_cell_takes_no_value_from_a_deleted_video(command):
    start(command)
    Path("clips/a.mp4").unlink(), write_table("a.mp4,", "b.mp4,2")
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 2}


@pytest.mark.parametrize(("label", "labels"), [(1, {1: 1, 2: 2}), (3, {1: 1, 2: 2, 3: 3})])
def test_a_renamed_and_deleted_recording_keeps_only_its_unedited_segments(label, labels):
    header = "video,label,start_frame,end_frame"
    record("a", 1), record("b", 2), write_table("a.mp4,1,0,2", header=header)
    succeed(SEGMENTS)
    move("a", "c"), record("a", 3)
    succeed(SEGMENTS)
    delete("c"), write_table(f"a.mp4,{label},0,2", "b.mp4,2,0,2", header=header)
    succeed(SEGMENTS)
    assert read_labels() == labels


def test_a_recording_gets_segments_under_only_one_of_its_former_paths():
    header = "video,label,start_frame,end_frame"
    record("a", 1), write_table("a.mp4,1,0,2", header=header)
    succeed(SEGMENTS)
    move("a", "b"), write_table("b.mp4,1,0,2", header=header)
    succeed(SEGMENTS)
    move("b", "c"), write_table("b.mp4,1,0,2", "a.mp4,2,1,3", header=header)
    assert "a.mp4 is not among the recordings" in refuse(SEGMENTS).error
    succeed(f"{SEGMENTS} --skip-bad")
    assert len(vp.Store("lab.zarr").videos) == 1 and read_labels() == {1: 1}


@pytest.mark.parametrize(("cell", "advised"), [("a.mp4", "b.mp4"), ("c.mp4", "c.mp4"), ("a", "a")])
def test_segments_under_two_names_of_a_recording_get_a_cell_that_works(cell, advised):
    header = "video,label,start_frame,end_frame"
    record("a", 1), record("d", 2), write_table("d.mp4,4,0,2", "a.mp4,1,0,2", header=header)
    succeed(SEGMENTS)
    move("a", "b"), write_table("d.mp4,4,0,2", "b.mp4,1,0,2", header=header)
    succeed(SEGMENTS)
    move("b", "c"), write_table("d.mp4,4,0,2", "b.mp4,1,0,2", f"{cell},2,1,3", header=header)
    assert f"If you mean clips/c.mp4, write {advised}, as" in refuse(SEGMENTS).error
    write_table("d.mp4,4,0,2", f"{advised},1,0,2", f"{advised},2,1,3", header=header)
    succeed(SEGMENTS)
    dataset = vp.VideoDataset("lab.zarr", keys=("label",))
    labels = {video: int(dataset.read(video)["label"]) for video in dataset.videos}
    assert labels == {"lab/d_0-2": 4, "lab/a_0-2": 1, "lab/a_1-3": 2}


@pytest.mark.parametrize("is_kept", [True, False], ids=["kept", "given away"])
@pytest.mark.parametrize(("cell", "number"), [("c.mp4", 1), ("a.mp4", 3)])
def test_a_new_row_takes_no_stored_segment_from_a_renamed_recording(cell, number, is_kept):
    header, new_row = "video,label,start_frame,end_frame", f"{cell},5,1,3"
    record("a", 1), write_table("a.mp4,4,0,2", header=header)
    succeed(SEGMENTS)
    move("a", "c"), record("a", 3)
    succeed(SEGMENTS)
    write_table(new_row, "a.mp4,4,0,2", header=header)
    error = refuse(SEGMENTS).error
    assert "line 3: a.mp4 may be 2 videos" in error and "clips/c.mp4 or clips/a.mp4" in error
    if not is_kept:
        assert "pack once without" in error
        write_table(new_row, header=header), succeed(SEGMENTS)
    write_table(new_row, f"clips/{'c' if is_kept else 'a'}.mp4,4,0,2", header=header)
    succeed(SEGMENTS)
    dataset = vp.VideoDataset("lab.zarr", keys=("img", "label"))
    clips = map(dataset.read, dataset.videos)
    numbers = {int(c["label"]): round(float(c["img"][0, 0, -1, -1]) * 255 / 20) for c in clips}
    assert numbers == {4: 1 if is_kept else 3, 5: number}


@pytest.mark.parametrize("title", ["label", "name"])
def test_segments_with_the_same_bounds_stay_with_their_swapped_recordings(title):
    def update(*rows):
        write_table(*rows, header=f"video,{title},start_frame,end_frame")
        succeed(SEGMENTS)
        if title == "label":
            return read_labels()
        return dict(zip(read_clips(PACK, "gt"), map(int, vp.Store("lab.zarr").videos), strict=True))

    record("a", 1), record("b", 2)
    update("a.mp4,1,0,2", "b.mp4,2,0,2")
    swap("a", "b")
    assert update("a.mp4,1,0,2", "b.mp4,2,0,2") == {1: 1, 2: 2}
    assert update("b.mp4,1,0,2", "a.mp4,2,0,2") == {1: 1, 2: 2}
    assert update("b.mp4,5,0,2", "a.mp4,6,0,2") == {1: 5, 2: 6}


@pytest.mark.parametrize("folder", ["", "clips/"])
def test_a_store_that_decodes_a_dataset_knows_the_paths_of_its_import(folder):
    start(IMPORT)
    swap("a", "b"), write_table("b.mp4,1", "a.mp4,2")
    succeed(IMPORT)
    command = "pack lab --engine dis --size native --out lab.zarr"
    succeed(command)
    assert read_labels() == {1: 1, 2: 2}
    for start_of_command, step in ((command, 2), ("pack lab.zarr", 4)):
        write_table(f"{folder}b.mp4,{step + 1}", f"{folder}a.mp4,{step + 2}", file="u.csv")
        succeed(f"{start_of_command} --attributes u.csv")
        assert read_labels() == {1: step + 1, 2: step + 2}


@ROADS
def test_a_moved_video_with_another_row_in_a_second_table_is_refused(command):
    record("day1/a", 1), record("day2/b", 2)
    header = "video,label,more"
    write_table("a.mp4,1,x", file="clips/day1/t.csv", header=header)
    write_table("b.mp4,2,x", "c.mp4,3,x", file="clips/day2/t.csv", header=header)
    succeed(f"{command} --attributes clips/day1/t.csv")
    succeed(name_only_table(command, "clips/day2/t.csv"))
    move("day1/a", "day2/c")
    assert "differs from its row so far" in refuse(command).error


@ROADS
def test_the_masks_of_a_video_in_another_format_have_a_remedy_that_keeps_them(command):
    start(command)
    move("a", "c"), succeed(command), Path("clips/c.mp4").unlink()
    write_file("clips/c.mkv", [np.full((32, 48, 3), 20, np.uint8)] * 3)
    if command == PACK:
        assert "take the old one out with --remove" in refuse(command).error
    succeed(f"{name_only_table(command, 't.csv')} --remove a")
    succeed(command)
    assert read_widths(command)[1] == [2] * 3


def test_a_packed_folder_with_renumbered_frames_gets_no_masks_by_its_old_numbers():
    start(PACK, is_folder=True, length=5)
    move("a", "c", "clips")
    for frame in range(4):
        Path(f"clips/c/{frame + 1:05d}.png").replace(f"clips/c/{frame:05d}.png")
    succeed(PACK)
    assert list(vp.Store("lab.zarr").videos) == ["a", "b", "c"]


def test_an_import_takes_no_folder_with_one_known_frame_for_the_imported_one():
    record("a", 1, is_folder=True), record("b", 2, is_folder=True)
    succeed(IMPORT), succeed("flow lab --engine dis")
    record("c", 3, is_folder=True), shutil.copy("clips/a/00001.png", "clips/c")
    shutil.rmtree("clips/a")
    succeed(IMPORT)
    assert Path("datasets/lab/c").is_dir()


def test_a_removed_video_leaves_no_former_path_to_its_namesake():
    start(IMPORT)
    move("a", "c"), succeed(IMPORT), succeed("import --own lab --remove a")
    assert "former_paths" not in json.loads(Path("datasets/lab/import.json").read_text())


@ROADS
def test_the_advice_for_a_held_row_works_with_the_paths_of_another_machine(command):
    record("a", 1), record("b", 2), write_table("/home/me/a.mp4,1", "/home/me/b.mp4,2")
    succeed(f"{command} --attributes t.csv")
    move("a", "c"), record("a", 3)
    cell = succeed(command).text.partition("write its cell as ")[2].split()[0]
    write_table(f"{cell},1", "/home/me/b.mp4,2")
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 2, 3: 1}


@ROADS
def test_a_table_alone_holds_no_row_for_a_video_whose_file_is_another_one(command):
    start(command)
    swap("a", "b"), write_table("b.mp4,1", "a.mp4,2"), succeed(command)
    swap("a", "b"), write_table("a.mp4,1", "b.mp4,2"), succeed(name_only_table(command, "t.csv"))
    succeed(command)
    assert read_labels(command) == {1: 1, 2: 2}
