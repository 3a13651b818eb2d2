"""An update keeps or sets aside masks, flow and other files of the user, and its advice works."""

import json
import re
import shutil
import subprocess
from functools import partial
from pathlib import Path

import cv2
import h5py
import numpy as np
import pytest
from PIL import Image
from sequences.shell import refuse, succeed

from helpers.videos import SIZE, read_store, render_shot, write_file, write_masks
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.flows.compute import compute_video
from vsodpipe.flows.records.journal import Journal
from vsodpipe.io import inventory
from vsodpipe.io.files import remove
from vsodpipe.pack.transaction import commit
from vsodpipe.store.reader import Store

IMPORT = "import --own lab clips --masks masks"
FLOW = "flow lab --engine dis"
PACK = "pack lab --size 16 --out lab.zarr"
PACK_HDF5 = "pack lab --size 16 --format hdf5 --out lab.h5"
GT = Path("datasets/lab/a/GT")


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch, trusted_hdf5):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)


def record(name, seed, masks=(0, 1, 3), *, as_images=False, is_converted=False):
    frames = render_shot(seed, 4)
    for number, frame in enumerate(frames if as_images else ()):
        save(f"clips/{name}/{number:05d}.jpg", frame)
    if not as_images:
        write_file(f"clips/{name}.mp4", frames)
    for number in masks:
        save(f"masks/{name}/{number:05d}.png", draw(seed + number, 1 if is_converted else 255))


def draw(number, value=255):
    mask = np.zeros((*SIZE, *np.shape(value)), np.uint8)
    mask[12:30, 8 : 16 + 4 * number] = value
    return mask


def save(file, image):
    """Write a new file in place of any link, as image editors do; return its bytes."""
    file = Path(file)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.unlink(missing_ok=True)
    cv2.imwrite(str(file), image)
    return file.read_bytes()


def read_aside():
    """Return the files that are set aside, by their paths in their result."""
    files = (file for file in Path().glob("**/.set-aside/*/**/*") if file.is_file())
    files = (file for file in files if file.parts[0] != "manifests")
    return {
        re.sub(r".*\.set-aside/[^/]*/", "", file.as_posix()): file.read_bytes() for file in files
    }


def restore(text):
    (advice,) = re.findall("To restore them: (.*)", text)
    for command in advice.split(" && "):
        if command.startswith("vsodpipe "):
            succeed(command.removeprefix("vsodpipe "))
        else:
            subprocess.run(command, shell=True, check=True)


def forget_inventories():
    """Make all records look like those of release 0.7."""
    Path("datasets/lab/.videos.json").unlink()
    for file in Path("datasets").rglob("*.json"):
        content = json.loads(file.read_text())
        if content.get("made", {}).pop(inventory.KEY, None):
            file.write_text(json.dumps(content))


@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize("is_converted", [False, True])
def test_painted_masks_survive_imports(is_converted, is_old):
    record("a", 0, is_converted=is_converted)
    succeed(IMPORT)
    if is_old:
        forget_inventories()
    painted = {name: save(GT / name, draw(7)) for name in ("00001.png", "00002.png")}
    assert "recreating" not in succeed(IMPORT).text
    save("masks/a/00000.png", draw(5, 1 if is_converted else 255))
    assert "keeps 2 files that you have edited or added: a/GT/00001.png" in succeed(IMPORT).text
    assert np.array_equal(cv2.imread(str(GT / "00000.png"), 0), draw(5))
    previous = {"a/GT/00000.png", "a/OBJECT_IDS/00000.png"} if is_converted else {"a/GT/00000.png"}
    assert read_aside().keys() == previous
    succeed("import --own lab clips --force --masks masks")
    assert {name: (GT / name).read_bytes() for name in painted} == painted
    succeed("pack lab --size native --out lab.zarr")
    assert np.array_equal(Store("lab.zarr").read("a", 2, "gt") * 255, draw(7))


def test_a_corrected_source_sets_the_painted_mask_aside():
    record("a", 0)
    succeed(IMPORT)
    painted = save(GT / "00001.png", draw(7))
    corrected = save("masks/a/00001.png", draw(6))
    assert "changes 1 mask (a/GT/00001.png)" in succeed(IMPORT).text
    assert read_aside() == {"a/GT/00001.png": painted}
    assert (GT / "00001.png").read_bytes() == corrected


def test_masks_join_a_folder_that_the_user_has_made():
    record("a", 0, masks=())
    succeed("import --own lab clips")
    painted = save(GT / "00002.png", draw(7))
    succeed("import --own lab clips --force")
    write_masks("masks/a", [0])
    succeed(IMPORT)
    assert (GT / "00002.png").read_bytes() == painted and (GT / "00000.png").exists()
    assert not read_aside()


@pytest.mark.parametrize("style", ["red", "transparent", "inverted"])
def test_a_painted_mask_in_another_style_is_refused(monkeypatch, style):
    record("a", 0, as_images=True)
    succeed(IMPORT)
    layer = np.dstack([np.full((*SIZE, 3), 255, np.uint8), draw(3)])
    styles = {"red": draw(3, (0, 0, 200)), "transparent": layer, "inverted": 255 - draw(3)}
    save(GT / "00001.png", styles[style])
    survey_one = partial(mask_survey.survey_masks, sample_size=1)  # which misses that mask
    monkeypatch.setattr(mask_survey, "survey_masks", survey_one)
    save(GT / "00002.png", draw(3))
    assert "a/GT/00001.png: would count as" in refuse("manifest lab").text
    succeed("manifest lab --masks-as white")


def test_painting_over_void_and_under_another_class():
    record("a", 0, masks=())
    save("masks/a/00000.png", draw(1, 1) + np.roll(draw(0, 2), 24, 1) + np.roll(draw(0, 9), 40, 1))
    succeed(f"{IMPORT} --class 1 --void 9")
    painted = save(GT / "00000.png", draw(11))
    assert "IGNORED_PIXELS/00000.png" in refuse("manifest lab").text
    save("datasets/lab/a/IGNORED_PIXELS/00000.png", draw(0, 0))
    succeed(f"{IMPORT} --class 2")
    succeed("manifest lab")
    assert (GT / "00000.png").read_bytes() == painted
    assert read_aside().keys() == {"a/OBJECT_IDS/00000.png"}


def test_a_painted_mask_gives_way_to_a_new_source_mask_of_another_format():
    record("a", 0)
    succeed(IMPORT)
    painted = save(GT / "00002.bmp", draw(7))
    save("masks/a/00002.png", draw(6))
    succeed(IMPORT)
    assert read_aside() == {"a/GT/00002.bmp": painted} and not (GT / "00002.bmp").exists()


@pytest.mark.parametrize("source", ["twins", "objects", "archive"])
def test_a_dropped_mask_is_set_aside_whatever_its_source(source):
    record("a", 0, masks=())
    files = {"00000.png": draw(1, 1), "00001.png": draw(1, 1)}
    masks = "masks"
    if source == "objects":
        files = {f"{n}/0000{t}.png": np.roll(draw(t), 20 * n, 1) for n in (1, 2) for t in (0, 1)}
        masks = "'masks/{video}/{object}/{frame}.png'"
    elif source == "archive":
        files, masks = {"00000.png": draw(1), "00001.png": draw(2)}, "drawn.zip"
    for name, mask in files.items():
        save(f"masks/a/{name}", mask)
    for deleted in ([], [name for name in files if "00001" in name]):
        for name in deleted[: 1 if source != "objects" else 2]:
            Path("masks/a", name).rename("elsewhere.png")
        if deleted and source == "objects":  # one object lives on in the mask of another frame
            Path("elsewhere.png").rename("masks/a/2/00002.png")
        shutil.make_archive("drawn", "zip", "masks")
        succeed(f"import --own lab clips --masks {masks}")
    assert "a/GT/00001.png" in read_aside()


@pytest.mark.parametrize("as_images", [False, True])
def test_painted_masks_do_not_label_another_video(as_images):
    record("a", 0, as_images=as_images)
    succeed(IMPORT)
    painted = save(GT / "00002.png", draw(7))
    record("a", 5, as_images=as_images)  # with none of the earlier masks
    text = succeed(f"{IMPORT} --force").text
    assert not (GT / "00002.png").exists() and read_aside()["a/GT/00002.png"] == painted
    assert ".set-aside/files-" in text and "restore" not in text


def test_a_converted_mask_without_a_source_is_set_aside_and_restored():
    record("a", 0, is_converted=True)
    succeed(IMPORT)
    mask = (GT / "00001.png").read_bytes()
    Path("masks/a/00001.png").unlink()
    text = succeed(IMPORT).text
    assert read_aside().keys() == {"a/GT/00001.png", "a/OBJECT_IDS/00001.png"}
    assert not (GT / "00001.png").exists()
    restore(text)
    succeed(f"{IMPORT} --force")
    assert (GT / "00001.png").read_bytes() == mask


def test_converted_maps_are_kept_like_masks():
    record("a", 0)
    Path("far/a").mkdir(parents=True)
    for number in range(3):
        np.save(f"far/a/{number:05d}.npy", np.full(SIZE, number + 0.5, np.float32))
    succeed(f"{IMPORT} --map far:float=far")
    np.save("far/a/00000.npy", np.full(SIZE, 9.5, np.float32))
    Path("far/a/00001.npy").unlink()
    succeed(IMPORT)
    assert [*read_aside()] == ["a/far.float/00001.tif"]


@pytest.mark.parametrize("as_images", [False, True])
@pytest.mark.parametrize("is_converted", [False, True])
def test_another_stride_sets_aside_only_the_masks_of_the_dataset(as_images, is_converted):
    record("a", 0, as_images=as_images, is_converted=is_converted)
    succeed(IMPORT), succeed(PACK)
    succeed(f"{IMPORT} --stride 2 --force")
    assert "can be made again" in succeed(PACK).text
    assert len(read_aside()) == 2 + 2 * is_converted and not Path(".set-aside").exists()


def test_a_stride_sets_flow_and_painted_masks_aside():
    record("a", 0, as_images=True)
    succeed(IMPORT), succeed(FLOW)
    painted = save(GT / "00001.png", draw(7))
    text = succeed(f"{IMPORT} --stride 2").text
    assert len(read_aside()) == 7 and not Path("datasets/lab/a/FLOW").exists()
    assert read_aside()["a/GT/00001.png"] == painted and "restore" not in text


def test_remove_takes_only_what_vsodpipe_wrote():
    record("a", 0, is_converted=True), record("b", 1, is_converted=True)
    succeed(IMPORT), succeed(FLOW)
    save(GT / "00002.png", draw(7))
    for folder in ("", "RGB", "FLOW"):
        Path("datasets/lab/a", folder, "notes.txt").write_text(folder)
    succeed("import --own lab --remove a")
    assert {*read_aside()} == {
        "a/GT/00002.png",
        "a/notes.txt",
        "a/RGB/notes.txt",
        "a/FLOW/notes.txt",
    }


@pytest.mark.parametrize("is_old", [False, True])
def test_flow_keeps_the_files_of_the_user(is_old):
    record("a", 0, as_images=True)
    succeed(IMPORT), succeed(FLOW)
    folder = Path("datasets/lab/a/FLOW")
    if is_old:
        forget_inventories()
    (folder / "notes.txt").write_text("mine")
    succeed(f"{FLOW} --colour video --force")
    assert not read_aside()
    edited = save(folder / "00001.jpg", draw(3))
    (folder / "00002.jpg").unlink()
    succeed(FLOW)
    assert (folder / "00001.jpg").read_bytes() == edited and (folder / "00002.jpg").exists()
    assert "sets aside 1 file" in succeed(f"{FLOW} --colour video --force").text
    assert read_aside() == {"a/FLOW/00001.jpg": edited}
    assert (folder / "notes.txt").read_text() == "mine"


@pytest.mark.parametrize("pack", [PACK, pytest.param(PACK_HDF5, marks=pytest.mark.slow)])
def test_a_store_sets_aside_masks_whose_folder_was_cleared(pack):
    url = pack.split()[-1]
    record("a", 0)
    succeed(IMPORT), succeed(pack)
    first = read_store(url)["a"]
    shutil.rmtree("masks"), shutil.rmtree(GT)
    record("b", 1)
    succeed(IMPORT)
    text = succeed(pack).text
    assert {*read_aside()} == {f"a/GT/0000{n}.png" for n in (0, 1, 3)}
    (aside,) = Path(".set-aside").glob("[!.]*")
    assert "3 of 4 frames" in succeed(f"import --own other clips/a.mp4 --masks {aside}").text
    restore(text)
    assert read_store(url)["a"] == first


def test_a_store_of_videos_sets_aside_a_deleted_mask():
    record("a", 0), record("b", 1)
    pack = "pack clips --size 16 --out lab.zarr --masks masks"
    succeed(pack)
    first = read_store("lab.zarr")
    Path("masks/a/00001.png").unlink()
    text = succeed(pack).text
    assert read_store("lab.zarr") != first and "restore" not in text
    (mask,) = Path(".set-aside").glob("*/a/GT/00001.png")
    shutil.copy(mask, "masks/a"), succeed(pack)
    assert read_store("lab.zarr") == first


def test_a_store_of_videos_sets_aside_deleted_maps():
    record("a", 0), record("b", 1)
    Path("masks").rename("drawn")
    pack = "pack clips --size 16 --out lab.zarr --map edge:mask=drawn"
    succeed(pack)
    remove(Path("drawn/a"))
    text = succeed(pack).text
    assert len(read_aside()) == 3 and "sets aside 3 edge maps" in text and "restore" not in text


def test_a_mask_is_not_restored_onto_the_video_that_has_taken_its_name():
    def import_card():
        shutil.make_archive("card", "zip", "clips")
        succeed("import --own lab card.zip --masks masks")
        return succeed(PACK).text

    record("a", 0, as_images=True), record("b", 1, as_images=True)
    import_card()
    save(GT / "00002.png", draw(7))
    succeed(PACK)
    for folder in ("clips", "masks"):
        for old, new in ("ax", "ba", "xb"):
            Path(folder, old).rename(Path(folder, new))
    assert "restore" not in import_card()


def test_object_ids_that_are_set_aside_from_a_resized_store_are_not_interpolated():
    record("a", 0), record("b", 1)
    ids = np.zeros(SIZE, np.uint8)
    ids[8:40, 8:30], ids[8:40, 30:50] = 1, 9
    for file in Path("masks").glob("*/*.png"):
        cv2.imwrite(str(file), ids)
    pack = "pack clips --size 16 --out lab.zarr --masks masks"
    succeed(pack)
    Path("masks/a/00001.png").unlink()
    succeed(pack)
    (file,) = Path(".set-aside").glob("*/a/GT/00001.png")
    assert np.unique(Image.open(file)).tolist() == [0, 1, 9]


def test_a_copy_sets_aside_the_mask_that_its_original_has_lost():
    record("a", 0, masks=range(4)), record("b", 1)
    for _ in range(2):
        succeed("pack clips --masks masks --size 16 --out lab.zarr")
        text = succeed("pack lab.zarr --out copy.zarr").text
        Path("masks/b/00001.png").unlink(missing_ok=True)
    assert "copy.zarr: sets aside 1 mask (of b)" in text


def test_a_shared_flow_folder_sets_aside_an_image_of_the_user():
    for name, seed in (("a", 0), ("b", 1)):
        for number, frame in enumerate(render_shot(seed, 3)):
            save(f"datasets/flat/RGB/{name}_{number:05d}.jpg", frame)
    succeed("flow flat --engine dis --tail none")
    added = save("datasets/flat/FLOW/a_00002.jpg", draw(1))
    succeed("flow flat --engine dis --tail none --gap 2 --force")
    assert read_aside() == {"a_00002.jpg": added}


def test_a_store_keeps_what_the_user_has_put_there():
    record("a", 0), record("b", 1)
    succeed(IMPORT), succeed(PACK), succeed(PACK_HDF5)
    Path("lab.zarr/gt/notes.txt").write_text("mine")
    succeed("import --own lab --remove b")
    succeed(PACK_HDF5)
    assert not read_aside()
    with h5py.File("lab.h5", "a") as file:
        file["actions"] = [1, 2]
    edited = Path("lab.h5").read_bytes()
    record("c", 2)
    succeed(IMPORT), succeed(f"{PACK} --force"), succeed(PACK_HDF5)
    assert Path("lab.zarr/gt/notes.txt").exists() and read_aside() == {"lab.h5": edited}


def test_a_shortened_list_sets_nothing_aside():
    record("a", 0, as_images=True), record("b", 1, as_images=True)
    rows = [f"clips/{v}/0000{n}.jpg masks/{v}/0000{n}.png\n" for v in "ab" for n in (0, 1)]
    for count in (4, 2):
        Path("lab.txt").write_text("".join(rows[:count]))
        text = succeed("pack lab.txt --size 16 --out lab.zarr").text
    assert "can be made again: b" in text and not read_aside()


@pytest.mark.parametrize(
    "command", ["import --own lab clips --masks none", "pack clips --size 16 --out lab.zarr"]
)
def test_the_advice_for_a_full_disk_stores_the_new_video(command):
    record("a", 0), record("b", 1)
    succeed(command)
    record("a", 5)  # with none of the earlier masks
    Path("datasets").mkdir(exist_ok=True)
    Path(".set-aside").touch(), Path("datasets/.set-aside").touch()
    option = re.search(r"To give them up, add (.*)\.", refuse(command).text)[1]
    assert "stays without" not in succeed(f"{command} {option}").text


def test_an_update_stops_if_a_file_cannot_be_set_aside():
    record("a", 0)
    succeed(IMPORT)
    painted = save(GT / "00001.png", draw(7))
    save("masks/a/00001.png", draw(6))
    Path("datasets/.set-aside").touch()
    assert "(00001.png) may exist nowhere else, and cannot be set aside" in refuse(IMPORT).text
    assert (GT / "00001.png").read_bytes() == painted


def interrupt_flow(monkeypatch, command):
    """Run a `flow` that is interrupted after its first checkpoint."""

    def commit_and_stop(journal, checkpoint):
        save_checkpoint(journal, checkpoint)
        raise OSError("the time is up")

    save_checkpoint = Journal.commit
    with monkeypatch.context() as patch:
        patch.setattr(compute_video, "CHECKPOINT_PAIRS", 2)
        patch.setattr(Journal, "commit", commit_and_stop)
        refuse(command)


def test_an_idle_flow_keeps_unfinished_work(monkeypatch):
    record("a", 0, as_images=True)
    succeed(IMPORT), succeed(FLOW)
    interrupt_flow(monkeypatch, forced := f"{FLOW} --tail zero --force")
    assert "(up to date)" in succeed(FLOW).text
    assert "continuing after 2 frames" in succeed(forced).text
    interrupt_flow(monkeypatch, f"{FLOW} --tail backward --force")
    assert "discards the flow of 2 frames" in succeed(f"{FLOW} --tail none --force").text


@pytest.mark.parametrize("container", ["", pytest.param("hdf5", marks=pytest.mark.slow)])
def test_an_idle_pack_keeps_unfinished_work(monkeypatch, container):
    def stop(*_):
        raise OSError("the time is up")

    pack = PACK_HDF5 if container else PACK
    record("a", 0, as_images=True)
    succeed(IMPORT), succeed(pack)
    with monkeypatch.context() as patch:
        patch.setattr(commit, "commit_store", stop)
        refuse(f"{pack} --compression lossless --force")
    assert "keeps the work of an interrupted pack (4 frames" in succeed(pack).text
    record("b", 1, as_images=True)
    succeed(IMPORT)
    assert "discards 1 finished shard of an interrupted pack (4 frames" in succeed(pack).text
    assert "interrupted" not in succeed(pack).text
