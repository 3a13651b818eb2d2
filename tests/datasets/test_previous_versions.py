"""An update keeps the previous version of each mask and manifest, and says what it undoes."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import cv2
import numpy as np
import pytest
from sequences.shell import TRAIN, refuse, run_command, succeed

import vsodpipe as vp
from helpers.videos import SIZE, render_shot, write_file
from vsodpipe.datasets.importing import frame_times
from vsodpipe.errors import UsageError
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.store.reader import Store

IMPORT = "import --own lab_train clips --masks masks"
FLOW = "flow lab_train --engine dis"
DATASET = Path("datasets/lab_train")


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)


def save(file, image):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    cv2.imwrite(str(file), image)


def draw(number, value=255):
    mask = np.zeros(SIZE, np.uint8)
    mask[12:30, 8 : 16 + 2 * number] = value
    return mask


def record(name, seed, length=4, *, as_images=False, value=255, with_masks=True):
    frames = render_shot(seed, length)
    for number, frame in enumerate(frames):
        if as_images:
            save(f"clips/{name}/{number:05d}.jpg", frame)
        if with_masks:
            save(f"masks/{name}/{number:05d}.png", draw(5 * seed + number, value))
    if not as_images:
        write_file(f"clips/{name}.mp4", frames, rate=10)


def read_folder(folder):
    files = (file for file in Path(folder).rglob("[!.]*") if file.is_file())
    return {f.relative_to(folder).as_posix(): f.read_bytes() for f in files if "~" not in f.name}


def restore(text):
    (command,) = re.findall("To restore them: (.*)", text)
    subprocess.run(command, shell=True, check=True)


def test_one_folder_and_one_line_hold_the_masks_of_an_update():
    record("a", 0, value=1), record("b", 1, value=1)
    succeed(IMPORT)
    save(DATASET / "b/GT/00002.png", draw(20))
    before = read_folder(DATASET)
    save("masks/a/00001.png", draw(21, 1))
    save("masks/b/00002.png", draw(22, 1))
    Path("masks/b/00003.png").unlink()
    text = succeed(IMPORT).text
    assert "changes 2 masks (a/GT/00001.png, b/GT/00002.png) and drops 1 mask (b/GT/00003" in text
    (aside,) = Path("datasets/.set-aside").glob("[!.]*")
    assert re.fullmatch(r"files-20\d\d-\d\d-\d\d-1_lab_train", aside.name)
    assert aside.with_name(".gitignore").read_text() == "*\n"
    kept = read_folder(aside)
    assert len(kept) == 6 and kept.items() <= before.items()
    assert re.search(r"set-aside: 1 earlier version, [0-9.]+ (bytes|kB)", _trace())
    restore(text)
    assert read_folder(DATASET) == before
    succeed(IMPORT), succeed(f"{IMPORT} --force")
    record("c", 2, value=1)
    succeed(IMPORT), succeed("import --own lab_train --remove c")
    assert [*Path("datasets/.set-aside").glob("[!.]*")] == [aside]


def _trace():
    return "\n".join(f"{s['place']}: {s['about']}" for s in succeed("trace").value["steps"])


def test_a_mask_from_an_archive_is_no_link_and_keeps_its_edit():
    def import_archive(name, seed):
        record(name, seed)
        shutil.make_archive("drawn", "zip", "masks")
        return succeed("import --own lab_train clips --masks drawn.zip").text

    import_archive("a", 0)
    mask = DATASET / "a/GT/00001.png"
    assert not mask.is_symlink() and mask.stat().st_nlink == 1
    save(mask, draw(20))
    import_archive("b", 1)
    assert np.array_equal(cv2.imread(str(mask), 0), draw(20))
    assert not Path("datasets/.set-aside").exists()


def test_pruned_manifests_and_lists_are_kept_and_named():
    record("a", 0), record("b", 1, 5)
    succeed(IMPORT), succeed(FLOW)
    for _ in range(2):
        assert "previous" not in succeed("manifest").text
    file, rows = Path("manifests/lab.json"), Path("manifests/lab_train.txt")
    rows.write_text("".join(rows.read_text().splitlines(keepends=True)[2:]))
    assert "lab_train.txt differs from manifests/lab.json" in refuse(f"stats {file}").error
    content = json.loads(file.read_text())
    del content["datasets"][0]["videos"][1]
    file.write_text(json.dumps(content))
    edited = read_folder("manifests")
    text = succeed("manifest").text
    assert "lab_train.txt: 2 frames added (a); manifests/lab.json: 5 frames added (b)" in text
    assert "differs" not in succeed(f"stats {file}").text
    restore(text)
    assert edited.items() <= read_folder("manifests").items()


def test_an_edited_path_in_a_list_is_reported():
    record("a", 0)
    succeed(IMPORT), succeed("manifest")
    rows = Path("manifests/lab_train.txt")
    rows.write_text(rows.read_text().replace("GT/00001", "GT/00002"))
    assert "differs from" in refuse("stats manifests/lab.json").error
    rows.unlink()
    succeed("stats manifests/lab.json")


@pytest.mark.parametrize("is_known", [True, False])
def test_only_manifests_of_unknown_origin_are_kept_without_an_edit(is_known):
    def update(line):
        if not is_known:
            Path("manifests/.written").unlink()
        return succeed(line).text

    record("a", 0), record("b", 1, 5)
    succeed("pack clips --size 16 --out lab.zarr")
    first = Path("manifests/lab.json").read_bytes()
    said = update("pack lab.zarr --remove b")
    succeed(IMPORT), succeed("import --own other_train clips")
    succeed("manifest lab_train other_train --video a --name some")
    said += update("manifest lab_train --video a --name some")
    kept = {file.name: file.read_bytes() for file in Path("manifests").glob(".set-aside/*/*")}
    assert "restore" not in said  # neither would fit its data
    if is_known:
        assert not kept and "previous" not in said and "frames removed" not in said
    else:
        assert kept["lab.json"] == first and "5 frames removed (b)" in said
        assert "some.other_train.txt" in kept and "some.other_train.txt: deleted" in said


@pytest.mark.parametrize("as_images", [False, True])
def test_an_import_names_what_it_brings_back(as_images):
    record("a", 0, as_images=as_images), record("b", 1, as_images=as_images)
    succeed(IMPORT)
    shutil.rmtree(DATASET / "b")
    for name in ("RGB/00001.jpg", "RGB/00003.jpg", "GT/00002.png"):
        (DATASET / "a" / name).unlink()
    text = succeed(IMPORT).text
    assert "2 frames that it lacked: a/00001, a/00003" in text and "lacked: a/GT/00002." in text
    selection, removal = (
        re.search(f": vsodpipe ({c} .*)", text)[1] for c in ("manifest", "import")
    )
    succeed(selection)
    videos = json.loads(Path("manifests/lab_train-selected.json").read_text())["datasets"][0]
    assert [len(video["frames"]) for video in videos["videos"]] == [2, 4]
    succeed(removal)
    assert "lacked" not in succeed(IMPORT).text and not (DATASET / "b").exists()


def test_flow_names_what_it_brings_back_and_manifest_sees_a_deleted_frame():
    record("a", 0)
    succeed(IMPORT), succeed(FLOW)
    (DATASET / "a/FLOW/00002.jpg").unlink()
    text = succeed(FLOW).text
    assert "brings back 1 deleted file: 00002" in text and text.count("recreating") == 1
    for file in DATASET.glob("a/*/00001.*"):
        file.unlink()
    assert "were deleted after its flow was computed" in succeed("manifest").text


@pytest.mark.parametrize("is_old", [False, True])
def test_times_and_masks_follow_renumbered_frames(is_old):
    record("a", 0, 7, value=1)
    succeed(IMPORT)
    if is_old:
        file = DATASET / "a/RGB/.inherited.json"
        file.write_text(json.dumps({"times": json.loads(file.read_text())["times"]}))
    before = read_folder(DATASET)
    for folder in ("RGB", "GT", "OBJECT_IDS"):
        files = sorted((DATASET / "a" / folder).glob("0*"))
        files.pop(2).unlink(), files.pop(2).unlink()
        for number, file in enumerate(files):
            file.rename(file.with_stem(f"{number:05d}"))
    succeed("pack lab_train --size 16 --out lab.zarr")
    times = Store("lab.zarr").get_table("time", 0)
    assert times is None if is_old else times.tolist() == pytest.approx([0, 0.1, 0.4, 0.5, 0.6])
    text = succeed(IMPORT).text
    assert read_folder(DATASET) == before and "that it lacked: a/00002, a/00003." in text
    assert ".set-aside/files-" in text and "restore" not in text


def test_equal_frames_keep_their_own_times():
    files = [f"frames/{number}.png" for number in range(3)]
    for file, value in zip(files, (0, 0, 9), strict=True):
        save(file, np.full(SIZE, value, np.uint8))
    still, moved = (
        digest[: frame_times.DIGEST_CHARACTERS] for digest in compute_digests(files[1:])
    )
    digests = {"0": still, "1": "deleted", "2": still, "3": moved}
    times = {stem: int(stem) / 10 for stem in digests}
    assert frame_times.identify_frames(files, times, digests) == ["0", "2", "3"]


def test_masks_of_other_frames_get_no_restoring_command():
    record("a", 0, value=1)
    succeed(IMPORT)
    for seed in (0, 1):
        record("a", seed, value=1)
        text = succeed(f"{IMPORT} --force --stride 2").text
        assert "The previous versions are in" in text and "restore" not in text


def test_the_way_back_from_a_wrong_class_is_the_earlier_one():
    record("a", 0)
    for number in range(4):
        save(f"masks/a/{number:05d}.png", draw(number, 1) + np.roll(draw(1, 2), 30, 1))
    succeed(f"{IMPORT} --class 1")
    before = read_folder(DATASET / "a")
    text = succeed(f"{IMPORT} --class 2").text
    assert read_folder(DATASET / "a") != before
    assert "The previous versions are in" in text and "restore" not in text
    succeed(f"{IMPORT} --class 1")
    assert "you have edited" not in succeed(IMPORT).text and read_folder(DATASET / "a") == before


def test_previous_void_pixels_are_kept():
    record("a", 0)
    for row in (0, 1):
        mask = draw(0)
        mask[row] = 7
        save("masks/a/00001.png", mask)
        text = succeed(f"{IMPORT} --void 7").text
    (previous,) = Path("datasets/.set-aside").glob("*/a/IGNORED_PIXELS/00001.png")
    assert cv2.imread(str(previous))[0].all() and text.count("restore") == 1


def test_an_edit_of_equal_length_and_a_changed_split_are_told():
    for seed, name in enumerate("abcd"):
        record(name, seed, with_masks=False)
    succeed("pack clips --size 16 --out lab.zarr")
    succeed("manifest lab.zarr --name s --hold-out \"video == 'a'\"")
    text = succeed("manifest lab.zarr --name s --hold-out \"video == 'b'\"").text
    assert "2 videos in another split (a, b)" in text


def test_a_copy_of_the_project_recognises_a_renamed_video(tmp_path, monkeypatch):
    Path("first").mkdir(), monkeypatch.chdir("first")
    record("a", 0, value=1), record("b", 1, value=1)
    succeed(IMPORT)
    shutil.copytree(tmp_path / "first", tmp_path / "copy", symlinks=True)
    monkeypatch.chdir(tmp_path / "copy")
    rename("a", "monday", as_images=False)
    Path("masks/a").rename("masks/monday")
    assert "1 video moved or renamed, and not stored again: a" in succeed(IMPORT).text


def test_a_folder_that_shares_one_image_is_not_the_renamed_video():
    record("a", 0, as_images=True, with_masks=False)
    succeed("import --own lab_train clips"), succeed(FLOW)
    rename("a", "other", as_images=True)
    for file in Path("clips/other").iterdir():
        if file.stem != "00002":
            save(file, render_shot(5, 1)[0])
    result = run_command("import --own lab_train clips".split())
    assert "moved or renamed" not in result.text and (DATASET / "other").is_dir()


def test_an_edited_frame_keeps_its_time():
    record("a", 0)
    succeed(IMPORT)
    save(DATASET / "a/RGB/00002.jpg", render_shot(3, 1)[0])
    samples = vp.VideoDataset(DATASET, keys=("img", "time"))
    assert [sample["time"].item() for sample in samples] == pytest.approx([0, 0.1, 0.2, 0.3])


def rename(old, new, as_images):
    suffix = "" if as_images else ".mp4"
    Path(f"clips/{old}{suffix}").rename(f"clips/{new}{suffix}")


@pytest.mark.parametrize("as_images", [False, True])
def test_a_renamed_video_keeps_its_name_masks_and_flow(as_images):
    record("a", 0, as_images=as_images, value=1), record("b", 1, as_images=as_images, value=1)
    succeed(IMPORT), succeed(FLOW)
    before = read_folder(DATASET / "a")
    rename("a", "monday", as_images), Path("masks/a").rename("masks/monday")
    assert not any("--remove" in command for command in succeed("trace").value["commands"])
    assert "1 video moved or renamed, and not stored again: a" in succeed(IMPORT).text
    assert "renamed" not in succeed(IMPORT).text and read_folder(DATASET / "a") == before
    record("a", 2, as_images=as_images, value=1)
    for _ in range(2):
        succeed(IMPORT)
        assert sorted(path.name for path in DATASET.glob("*/")) == ["a", "b", "clips-a"]
    assert read_folder(DATASET / "a") == before
    assert np.array_equal(cv2.imread(str(DATASET / "clips-a/GT/00001.png"), 0), draw(11))
    succeed("import --own lab_train --remove monday"), succeed(IMPORT)
    assert sorted(path.name for path in DATASET.glob("*/")) == ["b", "clips-a"]


def test_maps_follow_a_renamed_video():
    record("a", 0)
    succeed(IMPORT)
    rename("a", "monday", as_images=False)
    Path("masks/a").rename("masks/monday")
    succeed(f"{IMPORT} --map edge:mask=masks")
    assert len(list(DATASET.glob("a/edge.mask/*.png"))) == 4


@pytest.mark.slow
def test_inference_stops_only_if_its_keys_were_edited_in_the_recipe():
    record("a", 0)
    succeed(IMPORT), succeed(FLOW)
    succeed(" ".join([*TRAIN, "--manifest lab_train --run run"]))
    test = f"test {TRAIN[1]} --checkpoint run --manifest lab_train --dataset lab_train"
    recipe = Path("run/recipe.toml")
    recipe.write_text(recipe.read_text().replace("epochs = 1", "epochs = 7"))
    assert "epochs = 7" in recipe.read_text() and "recipe.toml" not in succeed(test).text
    recipe.write_text(recipe.read_text().replace("[32, 32]", "[48, 48]"))
    predict = f"predict clips/a.mp4 --checkpoint run --network {TRAIN[1]} --write maps"
    for command in (test, predict):
        assert "recipe.toml: was edited" in refuse(command).text
    with pytest.raises(UsageError, match=r"size \[32, 32\] instead of \[48, 48\]"):
        vp.Predictor("run", network=TRAIN[1])
    assert "edited since the training" in str(succeed("trace run").value)
