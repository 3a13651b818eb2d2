"""An update sets aside the frames that may exist nowhere else, and no others."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest
from sequences.shell import TRAIN, refuse, succeed

import vsodpipe as vp
from helpers import write_video
from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe import record_files
from vsodpipe.errors import DataError

PACK = "pack card --size 16 --out lab_train.zarr"
IMPORT = "import --own lab_train card"


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)


def record(name, seed):
    write_file(f"card/{name}.mp4", render_shot(seed, 2 + seed % 3))


def list_aside():
    """Return what is set aside, apart from the previous versions of masks and manifests."""
    return sorted(p for p in Path().glob("**/.set-aside/[!.]*") if not p.name.startswith("files-"))


def read_folder(folder):
    return {f.relative_to(folder): f.read_bytes() for f in Path(folder).rglob("*") if f.is_file()}


def follow_advice(text):
    """Run the command of the warning, and return the split and videos of each dataset."""
    for command in re.search("together: (.*)", text)[1].split(" && "):
        succeed(command.removeprefix("vsodpipe "))
    datasets = json.loads(Path("manifests/all_lab_train.json").read_text())["datasets"]
    return sorted((d["split"], [video["name"] for video in d["videos"]]) for d in datasets)


@pytest.mark.parametrize(
    "options",
    [
        "",
        pytest.param("--compression jpeg --direction both --occlusion", marks=pytest.mark.slow),
        pytest.param("--stride 2 --flow vectors --map edge=drawn", marks=pytest.mark.slow),
    ],
)
def test_a_second_card_sets_the_first_aside_with_all_arrays(options):
    record("a", 0), record("b", 1)
    write_masks("drawn/b", [0, 2])
    succeed(f"{PACK} --engine dis --masks drawn {options}")
    first = read_store("lab_train.zarr")
    record("b", 2), shutil.rmtree("drawn")
    text = succeed(PACK).text
    (aside,) = list_aside()
    assert read_store(aside) == {"b": first["b"]} and re.search(rf"{aside} \([0-9.]+ [kM]B\)", text)
    assert read_store("lab_train.zarr")["b"]["img"] != first["b"]["img"]
    assert "have no masks. Name any with --masks" in text
    record("b", 4)
    datasets = follow_advice(succeed(PACK).text)
    assert datasets == [("train", ["a", "b"]), ("train", ["b"]), ("train", ["b"])]


def test_an_import_sets_aside_frames_masks_and_flow():
    record("a", 0), record("b", 1)
    write_masks("drawn/b", [0, 1])
    succeed(f"{IMPORT} --masks drawn")
    succeed("flow lab_train --engine dis")
    first = read_folder("datasets/lab_train/b")
    record("b", 2)
    text = succeed(f"{IMPORT} --confirm b").text
    assert follow_advice(text) == [("train", ["a", "b"]), ("train", ["b"])]
    (aside,) = list_aside()
    assert "old-" not in succeed("manifest").text
    shutil.copy("drawn/b/00001.png", "drawn/b/00000.png")
    assert read_folder(aside / "b") == first

    record("b", 3)  # its first mask is already that of the next video
    succeed(f"{IMPORT} --confirm b")
    (second,) = set(list_aside()) - {aside}
    assert (second / "b/GT/00000.png").read_bytes() == (aside / "b/GT/00000.png").read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("command", [f"{PACK} --engine dis --compression video", IMPORT])
def test_old_and_new_videos_train_together(command):
    write_masks("drawn/a", [0, 1])
    record("a", 0)
    succeed(f"{command} --masks drawn")
    if command == IMPORT:
        succeed("flow lab_train --engine dis")
    record("a", 1)
    follow_advice(succeed(f"{command} --masks drawn --confirm a").text)
    assert len(vp.VideoDataset("manifests/all_lab_train.json")) == 4
    assert "old-" in succeed(f"{shlex.join(TRAIN)} --manifest manifests/all_lab_train.json").text


@pytest.mark.parametrize("command", [PACK, IMPORT])
def test_nothing_is_set_aside_that_is_given_up_or_still_there(command):
    record("a", 0), record("b", 1)
    succeed(command)
    Path("card/a.mp4").rename("card/c.mp4")
    record("a", 2)
    succeed(command)
    write_masks("drawn/b", [0])
    succeed(f"{command} --masks drawn")
    record("b", 3)
    succeed(f"{command} --masks drawn --force --confirm b")
    record("b", 4)
    succeed(f"{command} --remove b")
    assert not list_aside()


@pytest.mark.parametrize("command", [PACK, IMPORT])
def test_an_update_that_cannot_set_aside_changes_nothing(command):
    def read():
        return (
            read_store("lab_train.zarr") if command == PACK else read_folder("datasets/lab_train")
        )

    record("a", 0)
    succeed(command)
    before = read()
    Path(".set-aside" if command == PACK else "datasets/.set-aside").touch()
    record("a", 1)
    assert "cannot be set aside" in refuse(command).error and read() == before


def test_new_settings_do_not_give_up_a_video_whose_file_is_gone():
    record("a", 0), record("b", 1)
    succeed(PACK)
    first = read_store("lab_train.zarr")
    Path("card/a.mp4").unlink()
    succeed(f"{PACK} --compression lossless --force")
    assert [read_store(aside) for aside in list_aside()] == [{"a": first["a"]}]


@pytest.mark.parametrize("options", ["", "--engine dis", "--format hdf5"])
def test_a_folder_of_frames_may_grow_but_not_shrink(options, trusted_hdf5):
    write_video(Path("datasets/lab_train/a"), 1, 4)
    files = sorted(Path("datasets/lab_train/a").glob("*/00003.*"))
    for file in files:
        file.rename(file.parent.name)
    command = f"pack lab_train --size 16 {options}"
    succeed(command)
    for file in files:
        Path(file.parent.name).rename(file)
    result = succeed(command)
    assert "1 video that can be made again" in result.text and not list_aside()
    whole = read_store(result.value["path"])
    list(map(Path.unlink, files))
    succeed(command)
    assert [read_store(aside) for aside in list_aside()] == [whole]


def test_a_copy_of_a_store_loses_only_what_its_original_has():
    videos = {name: {"img": render_shot(seed, 2)} for seed, name in enumerate("abc")}
    vp.write_store("lab_train.zarr", videos, size=16)
    for options in ("--video a --video b", "--video a"):
        succeed(f"manifest lab_train.zarr {options} --name part")
        succeed("pack manifests/part.json --out copy.zarr")
    vp.write_store("lab_train.zarr", {"a": {"img": render_shot(7, 2)}})
    assert not list_aside()
    first = read_store("copy.zarr")
    succeed("pack lab_train.zarr --out copy.zarr")
    assert [read_store(aside) for aside in list_aside()] == [first]


def test_a_new_archive_of_the_same_name_destroys_no_linked_frame():
    def import_archive(**seeds):
        shutil.rmtree("card", ignore_errors=True)
        for name, seed in seeds.items():
            write_video(Path("card", name), seed, 2)
        if seeds["b"] == 2:  # one frame of the old video will still be in another source
            shutil.copy(min(Path("card/c/RGB").iterdir()), "card/b/RGB")
        succeed(f"import --own lab_train {shutil.make_archive('card', 'zip', 'card')}")
        return {name: read_folder(f"datasets/lab_train/{name}") for name in "abc"}

    first, second = import_archive(a=1, b=2, c=3), import_archive(b=4, c=3)
    (aside,) = list_aside()
    assert [second["a"], read_folder(aside / "b"), second["c"]] == list(first.values())
    assert second["b"] != first["b"] and not (aside / "c").exists()


def test_overwritten_images_are_set_aside_in_each_working_folder(tmp_path, monkeypatch):
    for folder in (tmp_path / "one", tmp_path / "two"):
        folder.mkdir()
        monkeypatch.chdir(folder)
        write_video(Path("card/a"), 1, 2)
        succeed("pack card/a/RGB --engine dis --size 16 --out s.zarr")
        first = read_store("s.zarr")
        write_video(Path("card/a"), 2, 2)
        succeed("pack card/a/RGB --out s.zarr")
        assert [read_store(aside) for aside in list_aside()] == [first]


def test_a_damaged_store_is_not_rebuilt_from_other_frames():
    write_video(Path("datasets/lab_train/a"), 1, 2)
    store = Path(succeed("pack lab_train --size 16").value["path"])
    shutil.rmtree(store / "frame_name/c")
    (store / record_files.SPARE_METADATA).unlink()
    before = read_folder(store / "img")
    write_video(Path("datasets/lab_train/a"), 2, 2)
    assert "cannot be set aside" in refuse("pack lab_train").error
    assert read_folder(store / "img") == before
    succeed("pack lab_train --force")


def test_an_import_warns_of_a_copy_under_another_name():
    record("a", 0), record("b", 1)
    succeed(IMPORT)
    Path("shelf").mkdir()
    shutil.copy("card/a.mp4", "shelf/z.mp4")
    command = "import --own lab_train card shelf --quiet"
    assert "under two names: a and z." in succeed(command).text
    assert "two names" not in succeed(f"{command} --remove a").text


@pytest.mark.parametrize("options", ["", pytest.param("--engine dis", marks=pytest.mark.slow)])
@pytest.mark.parametrize("is_overwritten", [False, True])
def test_a_store_gives_up_only_the_frames_that_its_dataset_has_removed(options, is_overwritten):
    for seed, name in enumerate("ab"):
        write_video(Path("card", name), seed, 2)
        succeed(f"{IMPORT}/{name}")
    store = succeed(f"pack lab_train --size 16 {options}").value["path"]
    first = read_store(store)
    if is_overwritten:
        write_video(Path("card/b"), 5, 2)
    succeed("import --own lab_train --remove b")
    succeed(f"{IMPORT}/a")
    assert succeed("pack lab_train").value["removed"] == ["b"]
    assert list(map(read_store, list_aside())) == [{"b": first["b"]}] * is_overwritten


@pytest.mark.parametrize("command", [PACK, IMPORT])
@pytest.mark.parametrize("key", ["edge", pytest.param("flow", marks=pytest.mark.slow)])
def test_new_frames_with_old_maps_stop_the_update(command, key):
    for seed, name in enumerate("ab"):
        record(name, 3 * seed)
        write_masks(f"extra/{name}", [0, 1])
    succeed(f"{command} --map {key}=extra")
    record("a", 6), record("b", 9)
    shutil.copy("extra/b/00001.png", "extra/b/00000.png")
    error = refuse(command).error
    assert f": a has other frames, but the same {key}; b has other frames, but " in error
    succeed(f"{command} --confirm a --confirm b"), succeed(command)


@pytest.mark.parametrize("is_linked", [False, True])
def test_an_earlier_import_without_a_record_of_its_map_is_current(is_linked):
    record("a", 0)
    write_masks("extra/a", [0, 1])
    succeed(f"{IMPORT} --map edge=extra")
    (folder,) = Path("datasets/lab_train/a").glob("edge*")
    Path("datasets/lab_train/.videos.json").unlink(), (folder / ".import.json").unlink()
    for file in sorted(folder.iterdir()) if is_linked else ():
        file.unlink(), file.symlink_to(Path("extra/a", file.name).absolute())
    assert len(vp.VideoDataset("datasets/lab_train", keys=["img", "edge"]))
    if not is_linked:
        shutil.copy("extra/a/00001.png", "extra/a/00000.png")
        with pytest.raises(DataError, match=r"changed: a \(edge\)"):
            vp.VideoDataset("datasets/lab_train", keys=["img", "edge"])


@pytest.mark.parametrize("has_video_column", [False, True])
def test_new_settings_set_aside_the_segments_of_a_deleted_recording(has_video_column):
    def pack(name, options=""):
        title, cell = ("video,", f"{name},") if has_video_column else ("", "")
        Path("t.csv").write_text(f"{title}start_frame,end_frame,name\n{cell}0,2,{name}")
        succeed(f"pack card/{name}.mp4 --segments t.csv --size 16 --out s.zarr {options}")
        return read_store("s.zarr")

    record("a", 0), record("b", 1)
    first = pack("a")
    Path("card/a.mp4").unlink()
    assert list(pack("b")) == ["a", "b"]
    assert list(pack("b", "--force")) == ["a", "b"]
    assert list(pack("b", "--force --compression lossless")) == ["b"]
    assert list(map(read_store, list_aside())) == [first]


@pytest.mark.parametrize(
    "command, is_folder, was_stored",
    [
        (PACK, False, True),
        (IMPORT, False, True),
        (IMPORT, True, True),
        (IMPORT, False, False),
        pytest.param(f"{PACK} --engine dis", True, False, marks=pytest.mark.slow),
        pytest.param(f"{PACK} --segments t.csv", False, True, marks=pytest.mark.slow),
    ],
)
def test_other_content_at_a_removed_path_gets_a_warning(command, is_folder, was_stored):
    def write(name, seed):
        write_video(Path("card", name), seed, 2) if is_folder else record(name, seed)

    Path("t.csv").write_text("video,start_frame,end_frame,name\na,0,2,a\nb,0,2,b")
    write("a", 0), write("b", 1)
    if was_stored:
        succeed(command)
    succeed(f"{command} --remove b")
    list(map(Path.touch, Path("card").rglob("*")))
    write("a", 2)  # so that the record is written again
    assert "stays without" not in succeed(f"{command} --confirm a --quiet").text
    write("b", 4)
    assert "stays without b, although the source has changed" in succeed(f"{command} --quiet").text
    assert "stays without" not in succeed(f"{command} --remove b").text
