"""A reader stops exactly if an update would change what it reads."""

import errno
import json
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.slow import slow_except
from sequences.numbered import (
    IMPORT,
    PACK,
    ROADS,
    SEGMENTS,
    move,
    paint,
    read_clips,
    read_widths,
    record,
    save,
    write_table,
)
from sequences.shell import refuse, run_command, succeed
from vsodpipe.cli.main import main
from vsodpipe.errors import DataError, unwritable
from vsodpipe.provenance.records import source_list
from vsodpipe.updates.hashes import hash_all_pixels

OLD = {1: [2, 2, 2], 2: [4, 4, 4]}
CORRECTED = {1: [2, 9, 2], 2: [4, 4, 4]}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    record("a", 1), record("b", 2)


def update(command):
    return succeed("import --own lab" if command == IMPORT else "pack lab.zarr")


def assert_outdated(command=PACK):
    with pytest.raises(DataError, match=r"differs from its sources; .*a\S* \(gt\)"):
        read_widths(command)


def export_masks(form):
    """Write the masks to `labels` in another form."""
    shutil.rmtree("labels", ignore_errors=True), os.mkdir("labels")
    files = {file: cv2.imread(str(file), 0) for file in sorted(Path("masks").glob("*/*.png"))}
    for video in {file.parent for file in files} if form == "npy" else ():
        np.save(f"labels/{video.name}.npy", [files[f] > 0 for f in files if f.parent == video])
    for file, mask in files.items():
        name, width = file.parent.name, int(mask[4].astype(bool).sum())
        if form == "shared":
            save(f"labels/{name}_{file.name}", mask)
        elif form == "yolo":
            Path("labels", name).mkdir(exist_ok=True)
            corners = (0, 0, width / 48, 0, width / 48, 0.5, 0, 0.5)
            Path("labels", name, f"{file.stem}.txt").write_text(f"0 {' '.join(map(str, corners))}")


@pytest.mark.parametrize("form", ["shared", pytest.param("npy", marks=pytest.mark.slow)])
def test_no_other_command_hides_a_corrected_mask(form):
    pack = PACK.replace("masks masks", "masks labels")
    export_masks(form), succeed(pack)
    paint("a", 1, 9), export_masks(form)
    assert_outdated()
    succeed(f"{pack} --dry-run"), succeed(pack.replace("lab.zarr", "other.zarr"))
    assert_outdated()
    update(PACK)
    assert read_widths() == CORRECTED


@pytest.mark.slow
def test_an_unchanged_export_is_not_converted_by_a_reader(monkeypatch):
    export_masks("npy"), succeed(PACK.replace("masks masks", "masks labels"))
    monkeypatch.delattr("vsodpipe.datasets.discovery.search.Discovery.peek_masks")
    assert read_widths() == OLD


@ROADS
def test_masks_that_were_saved_again_stop_no_reader(command):
    succeed(command)
    for file in Path("masks/a").iterdir():
        cv2.imwrite(str(file), cv2.imread(str(file)), [cv2.IMWRITE_PNG_COMPRESSION, 9])
    assert read_widths(command) == OLD
    assert "warning" not in update(command).text
    paint("a", 1, 9)
    assert_outdated(command)


@pytest.mark.slow
@ROADS
def test_videos_of_equal_size_and_time_keep_their_masks(command):
    def write_raw(name, number):
        frame = b"FRAME\n" + bytes([round(16 + 20 * number * 219 / 255)] * 1536 + [128] * 768)
        Path(f"clips/{name}.mp4").write_bytes(b"YUV4MPEG2 W48 H32 F10:1 C420jpeg\n" + frame * 3)
        os.utime(f"clips/{name}.mp4", (1e9, 1e9))

    write_raw("a", 1), write_raw("b", 2), succeed(command)
    move("a", "c"), move("b", "a"), move("c", "b")
    assert read_widths(command) == OLD
    update(command)
    assert read_widths(command) == OLD
    write_raw("a", 3)
    assert "has other frames" in refuse(command).error
    succeed(f"{command} --confirm b")
    assert read_widths(command) == {1: OLD[1], 3: OLD[2]}


@pytest.mark.slow
@ROADS
def test_a_renamed_video_takes_its_corrected_masks(command):
    succeed(command)
    move("a", "c"), paint("c", 1, 9)
    assert_outdated(command)
    update(command)
    assert read_widths(command) == CORRECTED


@pytest.mark.slow
@ROADS
def test_one_blank_mask_does_not_tie_masks_to_a_video(command):
    paint("a", 1, 0), paint("b", 1, 0), succeed(command)
    for old, new in ("ac", "ba", "cb"):
        move(old, new, "clips")
    assert "would get other masks" in refuse(command).error


@pytest.mark.parametrize(
    ("command", "form"),
    [
        (PACK, ""),
        (IMPORT, ""),
        *(
            pytest.param(command, form, marks=pytest.mark.slow)
            for command in (PACK, IMPORT)
            for form in ("shared", "npy", "yolo", "nearby", "one")
        ),
        pytest.param(PACK, "frames", marks=pytest.mark.slow),
        pytest.param(SEGMENTS, "", marks=pytest.mark.slow),
    ],
)
def test_masks_are_corrected_while_the_footage_is_archived(command, form):
    write_table("a,0,3", "b,0,3", header="video,start_frame,end_frame")
    if form == "frames":
        shutil.rmtree("clips"), record("a", 1, True), record("b", 2, True)
    export_masks(form)
    option = "--masks labels" if form in ("shared", "npy", "yolo") else "--masks masks"
    succeed(command.replace("--masks masks", "" if form == "nearby" else option))
    os.rename("clips/a.mp4" if form == "one" else "clips", "../archive")
    assert read_widths(command) == OLD
    paint("a", 1, 9), export_masks(form)
    assert_outdated(command)
    update(command)
    assert read_widths(command) == CORRECTED


@pytest.mark.slow
@ROADS
def test_an_absent_video_leaves_the_masks_to_a_later_one_of_its_name(command):
    move("a", "old/a"), move("b", "old/b"), succeed(command)
    os.remove("clips/old/a.mp4"), record("old/a", 3), succeed(f"{command} --confirm a")
    os.remove("clips/old/b.mp4"), record("new/b", 4), paint("old/b", 1, 9)
    update(command)
    assert read_widths(command) == {2: OLD[2], 3: [6] * 3, 4: [8] * 3}


@pytest.mark.slow
@ROADS
@pytest.mark.parametrize("source", ["clips", "masks"])
def test_an_update_names_a_source_that_is_gone(command, source, monkeypatch, capsys):
    succeed(command)
    os.rename(source, "../away")
    line = "vsodpipe pack lab.zarr" if command == PACK else "vsodpipe import --own lab"
    monkeypatch.setattr("sys.argv", line.split())
    with suppress(SystemExit):
        main()
    said = "".join(capsys.readouterr())
    assert f"from {source}, which is gone" in said and "up to date" not in said
    assert read_widths(command) == OLD


@pytest.mark.parametrize("command", [PACK, pytest.param(IMPORT, marks=pytest.mark.slow)])
def test_a_copy_of_a_project_never_reads_from_its_original(command, monkeypatch):
    original = Path.cwd()
    write_table("a,1", "b,2"), shutil.copytree("masks", "depth"), os.mkdir("notebooks")
    succeed(f"{command} --attributes t.csv --map depth=depth")
    again = "pack ../lab.zarr" if command == PACK else "import --own lab --data ../datasets"
    paint("b", 0, 5), monkeypatch.chdir("notebooks"), succeed(again)
    if command == PACK:
        texts = [file.read_text() for file in (original / "lab.zarr").rglob("zarr.json")]
        assert str(original) not in "".join(texts)
    shutil.copytree(original, original.with_name("copy"), ignore=shutil.ignore_patterns("clips"))
    monkeypatch.chdir(original), paint("a", 1, 20), write_table("a,5", "b,2")
    monkeypatch.chdir("../copy")
    assert read_widths(command) == {1: [2, 2, 2], 2: [5, 4, 4]}
    paint("a", 1, 9), monkeypatch.chdir("notebooks"), succeed(again), monkeypatch.chdir("..")
    assert read_widths(command) == {1: [2, 9, 2], 2: [5, 4, 4]}


@pytest.mark.slow
def test_a_store_with_absolute_paths_gets_relative_ones(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("vsodpipe.provenance.records.relocation.locate_project", lambda _: None)
        succeed(PACK)
    files = [Path("lab.zarr/zarr.json"), Path("lab.zarr/sources/zarr.json")]
    assert all(os.getcwd() in file.read_text() for file in files)
    update(PACK)
    assert not any(os.getcwd() in file.read_text() for file in files)
    assert source_list.load_videos("lab.zarr")[0].url == os.path.abspath("clips/a.mp4")
    assert json.loads(files[1].read_text())["attributes"]["videos"][0]["url"] == "../clips/a.mp4"


@pytest.mark.slow
@pytest.mark.parametrize("packed", ["manifests/split.json", "lab"])
def test_a_store_does_not_serve_a_removed_video(packed):
    record("c", 3), succeed(IMPORT)
    succeed("manifest lab --hold-out \"video == 'c'\" --name split")
    succeed(f"pack {packed} --size native")
    store = next(s for s in Path("datasets").glob("*.zarr") if "a" in vp.Store(str(s)).videos)
    succeed("import --own lab --remove a")
    with pytest.raises(DataError, match="no longer has"):
        vp.VideoDataset(store)
    for line in succeed("trace").value["commands"]:
        succeed(line.removeprefix("vsodpipe "))
    assert vp.VideoDataset(store) and "a" not in vp.Store(str(store)).videos


@pytest.mark.slow
def test_a_store_of_a_split_loads_without_some_files_and_notices_the_others():
    record("c", 3), succeed(IMPORT), succeed("manifest lab --where \"video != 'c'\" --name part")
    store = succeed("pack manifests/part.json --size native").value["path"]
    shutil.rmtree("datasets/lab/b/RGB")
    assert len(vp.VideoDataset(store)) == 6
    paint("a/GT", 1, 9, folder="datasets/lab")
    with pytest.raises(DataError, match="a/gt"):
        vp.VideoDataset(store)


@pytest.mark.slow
def test_a_dataset_gets_no_second_stride():
    succeed(IMPORT)
    os.rename("clips/a.mp4", "a.mp4")
    assert "Restore the file of a" in refuse(f"{IMPORT} --stride 2 --force").error
    os.rename("a.mp4", "clips/a.mp4"), record("../more/c", 3)
    succeed("import --own lab more/c.mp4 --masks none")
    succeed(refuse(f"{IMPORT} --stride 2 --force").error.rpartition(": vsodpipe ")[2])
    assert {file.stem for file in Path("datasets/lab").glob("*/RGB/*.jpg")} == {"00000", "00002"}


@pytest.mark.slow
@ROADS
def test_a_further_source_gets_no_other_class_unasked(command):
    for folder, name in (("masks", "a"), ("masks", "b"), ("further", "c")):
        for frame in range(3):
            mask = np.full((32, 48), 7, np.uint8)
            mask[4:9, :6], mask[4:9, 10:13] = 26, 24
            save(f"{folder}/{name}/{frame:05d}.png", mask)
    succeed(f"{command} --class 26")
    record("../more/c", 3)
    further = command.replace("clips --masks masks", "more/c.mp4 --masks further")
    error = refuse(f"{further} --class 26 --class 24").error
    assert "its videos have --class 26, and c would get other classes" in error
    succeed(error.rpartition(": vsodpipe ")[2])
    assert read_widths(command) == {1: [6] * 3, 2: [6] * 3, 3: [9] * 3}


@pytest.mark.slow
@ROADS
def test_a_printed_removal_works_after_two_renamings(command):
    record("c", 3), succeed(command)
    move("a", "d"), move("b", "a"), succeed(command)
    os.remove("clips/d.mp4")
    (removal,) = re.findall(r"To remove them: vsodpipe (.*)", succeed(command).text)
    succeed(removal)
    assert read_widths(command).keys() == {2, 3}


@pytest.mark.slow
@ROADS
def test_a_selection_notices_the_masks_of_frames_that_it_has_left_out(command):
    succeed(command)
    data = "lab" if command == IMPORT else "lab.zarr"
    succeed(f"manifest {data} --where 'mask_area > 0.002' --name large")
    assert len(vp.VideoDataset("manifests/large.json")) == 5
    paint("a", 0, 30), update(command)
    with pytest.raises(DataError, match="changed"):
        vp.VideoDataset("manifests/large.json")
    succeed("update")
    assert len(vp.VideoDataset("manifests/large.json")) == 6


@pytest.mark.slow
def test_a_store_notices_a_mask_that_its_manifest_does_not_list_yet():
    os.remove("masks/a/00001.png"), succeed(IMPORT)
    succeed("manifest lab --where \"video == 'a'\" --name part")
    store = succeed("pack manifests/part.json --size native").value["path"]
    paint("a", 1, 9), update(IMPORT)
    assert vp.VideoDataset(store, keys=("img",))
    with pytest.raises(DataError, match="a/gt"):
        vp.VideoDataset(store)


@pytest.mark.slow
@pytest.mark.parametrize("place", ["deep/er/lab.zarr", "../lab.zarr"])
def test_a_store_that_is_moved_alone_finds_its_videos_once_they_are_named(place):
    write_table("a,1", "b,2"), shutil.copytree("masks", "depth")
    command = f"{PACK.removesuffix('lab.zarr')}{place}"
    options = "--attributes t.csv --map depth=depth"
    succeed(f"{PACK} {options}"), os.renames("lab.zarr", place)
    assert read_widths(command) == OLD
    succeed(f"{command} {options}")
    assert list(vp.Store(place).videos) == ["a", "b"]
    paint("a", 1, 9)
    assert_outdated(command)
    succeed(f"pack {place}")
    assert read_widths(command) == CORRECTED


def test_swapped_objects_are_other_pixels():
    paint("c/1", 0, 3), paint("c/2", 0, 5)
    files = ["masks/c/1/00000.png", "masks/c/2/00000.png"]
    before = hash_all_pixels(files)
    paint("c/1", 0, 5), paint("c/2", 0, 3)
    assert before and hash_all_pixels(files) != before


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "--stride 2"])
def test_a_store_outside_the_data_root_follows_its_dataset(options, monkeypatch):
    succeed(IMPORT), succeed(f"{PACK.replace('clips --masks masks', 'lab')} {options}")
    record("a", 3), record("b", 4), succeed(f"{IMPORT} --confirm '*'")
    monkeypatch.chdir("..")
    with pytest.raises(DataError, match="changed"):
        vp.VideoDataset("project/lab.zarr")
    succeed("update project/lab.zarr")
    assert read_widths("project/lab.zarr").keys() == {3, 4}


@pytest.mark.slow
@ROADS
@pytest.mark.parametrize("option", ["--masks masks", "--masks none --map depth=masks"])
def test_labels_by_position_do_not_shift_unasked(command, option):
    shutil.rmtree("clips"), record("a", 1, True, length=5), record("b", 2, True)
    os.rename("clips/a/00004.png", "last.png"), os.remove("masks/a/00004.png")
    os.remove("masks/a/00003.png")
    command = command.replace("--masks masks", f"{option}/{{video}}/{{index}}.png")
    succeed(command)
    os.rename("last.png", "clips/a/00004.png"), succeed(command)
    os.remove("clips/a/00000.png")
    assert "a has frames at other positions" in refuse(command).error
    succeed(f"{command} --confirm a")


@ROADS
def test_new_masks_for_all_videos_do_not_skip_an_archived_folder(command):
    Path("card").mkdir(), Path("clips/b.mp4").rename("card/b.mp4")
    succeed(command), succeed(command.replace("clips", "card"))
    shutil.rmtree("card"), shutil.copytree("masks", "v2"), paint("a", 1, 9, folder="v2")
    whole = "import --own lab" if command == IMPORT else "pack lab.zarr"
    assert "--masks cannot reach b" in refuse(f"{whole} --masks v2").error
    assert read_widths(command) == OLD
    succeed(command.replace("masks masks", "masks v2"))
    assert read_widths(command) == CORRECTED


def read_ids(command):
    """Return the object IDs in one row of the first frame of the video `a`."""
    return read_clips(command, "object_ids")[1]["object_ids"][0].squeeze()[4, :8].tolist()


@ROADS
@pytest.mark.parametrize(
    "option", slow_except(["objects"], ["objects", "objects/{video}/{object}/{frame}.png"])
)
def test_swapped_folders_of_objects_are_noticed(command, option):
    for video in "ab":
        paint(f"{video}/1", 0, 6, "objects"), paint(f"{video}/2", 0, 3, "objects")
    succeed(command.replace("masks masks", f"masks {option}"))
    assert read_ids(command) == [2, 2, 2, 1, 1, 1, 0, 0]
    for old, new in ("13", "21", "32"):
        move(f"a/{old}", f"a/{new}", "objects")
    assert_outdated(command)
    succeed("update")
    assert read_ids(command) == [1, 1, 1, 2, 2, 2, 0, 0]


@ROADS
def test_an_export_that_only_divides_its_objects_otherwise_is_noticed(command):
    def export_objects(border):
        for video in "ab":
            Path("labels", video).mkdir(parents=True, exist_ok=True)
            middle = (border if video == "a" else 3) / 48
            boxes = ((0, 0, middle), (1, middle, 6 / 48))
            rows = (f"{label} {a} 0 {b} 0 {b} 0.5 {a} 0.5\n" for label, a, b in boxes)
            Path("labels", video, "00000.txt").write_text("".join(rows))

    export_objects(2), succeed(command.replace("masks masks", "masks labels"))
    before, widths = read_ids(command), read_widths(command)
    export_objects(4)
    assert_outdated(command)
    succeed("update")
    assert read_ids(command) != before and read_widths(command) == widths


@ROADS
def test_the_tracks_of_cvat_do_not_shift_unasked(command):
    shutil.rmtree("clips"), record("a", 1, True, length=5)
    polygon = '<polygon frame="{}" outside="{}" points="0,0;6,0;6,9;0,9"/>'.format
    Path("a.xml").write_text(
        "<annotations><meta><original_size><width>48</width><height>32</height></original_size>"
        f'</meta><track id="0" label="cat">{polygon(1, 0)}{polygon(2, 1)}</track></annotations>'
    )
    command = command.replace("masks masks", "masks a.xml")
    succeed(command)
    os.remove("clips/a/00000.png")
    assert "a has frames at other positions" in refuse(command).error
    succeed(f"{command} --confirm a")


def test_labels_by_position_do_not_shift_in_segments():
    shutil.rmtree("clips"), record("a", 1, True, length=6), os.remove("masks/a/00005.png")
    shutil.rmtree("masks/b"), write_table("a,2,5", header="video,start_frame,end_frame")
    command = SEGMENTS.replace("masks masks", "masks masks/{video}/{index}.png")
    succeed(command)
    shutil.copy("clips/a/00005.png", "clips/a/00006.png"), succeed(command)
    os.remove("clips/a/00000.png")
    assert "a has frames at other positions" in refuse(command).error
    succeed(f"{command} --confirm a")


@pytest.mark.parametrize(
    "store", slow_except(["stores/lab.zarr"], ["stores/lab.zarr", "lab.h5", "../fast/lab.zarr"])
)
def test_an_update_finds_a_store_wherever_it_was_packed(store):
    container = "hdf5" if store.endswith(".h5") else "zarr"
    succeed(IMPORT), succeed(f"pack lab --size native --format {container} --out {store}")
    paint("a", 1, 9)
    assert succeed("trace").value["commands"][-1].endswith(store.removeprefix("../"))
    succeed("update")
    assert read_widths(store) == CORRECTED
    shutil.move(store, "backup"), paint("a", 1, 5)
    assert succeed("update").value["commands"] == ["vsodpipe import --own lab"]


@pytest.mark.slow
def test_a_copy_of_a_project_does_not_update_the_store_of_its_original(monkeypatch):
    succeed(IMPORT), succeed("pack lab --size native --out ../fast/lab.zarr")
    shutil.copytree(".", "../copy", symlinks=True), paint("a", 1, 9)
    monkeypatch.chdir("../copy")
    assert succeed("update").value["commands"] == []


def test_an_update_names_a_damaged_store_in_another_folder():
    succeed(IMPORT), succeed("pack lab --size native --out stores/lab.zarr")
    Path("stores/lab.zarr/zarr.json").write_text("{")
    said = run_command(["update"], codes=(2,)).text
    assert "stores/lab.zarr" in said and "up to date" not in said


def test_a_store_that_cannot_be_noted_is_packed_with_a_note(monkeypatch):
    def refuse_writing(path, *_):
        error = PermissionError(errno.EACCES, "Permission denied")
        raise unwritable(path, error) from error

    succeed(IMPORT)
    monkeypatch.setattr("vsodpipe.pack.maintenance.store_list.write_bytes", refuse_writing)
    said = succeed("pack lab --size native --out stores/lab.zarr").text
    assert "update needs the path of this store" in said and read_widths("stores/lab.zarr") == OLD
