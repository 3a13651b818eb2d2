"""Importing your own videos without a card, and private cards."""

import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image

from helpers import ROOT, files_below, write_video
from vsodpipe import synthetic
from vsodpipe.curate import import_job
from vsodpipe.datasets import card, catalogue, inventory
from vsodpipe.datasets.hints import next_step
from vsodpipe.datasets.importing.import_types import ImportedDataset, ImportSettings
from vsodpipe.datasets.importing.official import import_dataset
from vsodpipe.datasets.importing.user_videos import import_own
from vsodpipe.datasets.masks import mask_decoding as masks
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter

Run = Callable[..., tuple[int, str, str]]
SIZE = (48, 64)


def write_file(path: Path, seed: int, frames: int) -> synthetic.MadeClip:
    """Write a synthetic clip as a video file and return it."""
    clip = synthetic.make_clip(seed, frames, size=SIZE)
    path.parent.mkdir(parents=True, exist_ok=True)
    writer = cv2.VideoWriter(str(path), cv2.VideoWriter.fourcc(*"MJPG"), 10, SIZE[::-1])
    for image in clip.img:
        writer.write(np.ascontiguousarray(image[..., ::-1]))
    writer.release()
    return clip


def write_masks(folder: Path, clip: synthetic.MadeClip, frames: list[int]) -> None:
    for t in frames:
        mask = clip.gt[t].astype(np.uint8) * 255
        write_bytes(folder / f"{t:03d}.png", images.encode_png(mask))


def own(root: Path, *sources: object, **options: object) -> ImportedDataset:
    quiet = Reporter(quiet=True)
    return import_own("mine", [str(s) for s in sources], root, quiet, ImportSettings(**options))  # type: ignore[arg-type]


def held(root: Path) -> dict[str, tuple[list[str], list[str]]]:
    """Return the names of all frames, and of those with a mask, for each video."""
    return {
        v.name: ([f.name for f in v.frames], [f.name for f in v.frames if f.gt])
        for v in catalogue.find("mine", root).videos
    }


def test_video_files_of_a_folder(tmp_path: Path) -> None:
    clip = write_file(tmp_path / "in/a.avi", 1, 5)
    write_file(tmp_path / "in/b.avi", 2, 3)
    write_masks(tmp_path / "in/masks/a", clip, [0, 4])
    root = tmp_path / "data"
    done = own(root, tmp_path / "in")
    assert (done.videos, done.frames) == (2, 8)
    assert done.notes == ("2 of 8 frames have a mask", "without any mask: b")
    assert held(root)["a"] == ([f"{t:05d}" for t in range(5)], ["00000", "00004"])
    video = catalogue.find("mine", root).videos[0]
    for t, (frame, decoded) in enumerate(
        zip(video.frames, video_files.frames(tmp_path / "in/a.avi"), strict=True)
    ):
        error = np.abs(images.read_image(frame.img).astype(int) - decoded).mean()
        assert error < 2.5, "JPEG quality 95 loses little"
        if frame.gt:
            assert (masks.read_mask(frame.gt, WHITE_ON_BLACK) == clip.gt[t]).all()


def test_a_second_import_keeps_existing_videos(tmp_path: Path) -> None:
    clip = write_file(tmp_path / "in/a.avi", 1, 4)
    root = tmp_path / "data"
    own(root, tmp_path / "in/a.avi")
    before = {f: f.stat().st_mtime_ns for f in root.rglob("*.jpg")}
    write_masks(tmp_path / "m", clip, [2])
    own(root, tmp_path / "in/a.avi", masks=tmp_path / "m")
    assert held(root)["a"][1] == ["00002"], "masks can be added later"
    own(root, tmp_path / "in/a.avi")
    assert held(root)["a"][1] == ["00002"], "and are kept without --masks"
    assert {f: f.stat().st_mtime_ns for f in root.rglob("*.jpg")} == before
    (root / "mine/a/RGB/00002.jpg").unlink()
    own(root, tmp_path / "in/a.avi")
    assert len(held(root)["a"][0]) == 4, "a missing frame is restored"
    write_file(tmp_path / "other/a.avi", 7, 3)
    own(root, tmp_path / "other/a.avi")
    assert {name: len(frames) for name, (frames, _) in held(root).items()} == {"a": 4, "other-a": 3}


@pytest.mark.parametrize("coded", ["palette", "plain"])
def test_corrected_masks_are_imported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], coded: str
) -> None:
    """Converted masks are updated when their source files change."""
    root, gt = tmp_path / "data", tmp_path / "in/a/GT"
    write_video(tmp_path / "in/a", 1, 3)

    def write(flipped: bool) -> None:
        for file in gt.iterdir():
            mask = np.asarray(Image.open(file).convert("L")) > 0
            picture = Image.fromarray((mask[:, ::-1] if flipped else mask).astype(np.uint8))
            picture.putpalette([0, 0, 0, 200, 0, 0])
            (picture if coded == "palette" else picture.point(lambda v: v * 255, "L")).save(file)

    def here() -> np.ndarray:
        return masks.read_mask(root / "mine/a/GT/00001.png", WHITE_ON_BLACK)

    write(flipped=False)
    own(root, tmp_path / "in")
    before = here()
    stamp = (root / "mine/a/GT").stat().st_mtime_ns
    shutil.copytree(gt, tmp_path / "copy")
    shutil.rmtree(gt)
    shutil.copytree(tmp_path / "copy", gt)
    own(root, tmp_path / "in")
    assert (root / "mine/a/GT").stat().st_mtime_ns == stamp, "a copy is not a change"
    write(flipped=True)
    done = import_own("mine", [str(tmp_path / "in")], root, Reporter())
    assert (here() == before[:, ::-1]).all() and (here() != before).any()
    assert done.changes["changed"] == ["a"] and "recreating" not in capsys.readouterr().err


def test_a_changed_video_file_is_imported_again(tmp_path: Path) -> None:
    root = tmp_path / "data"
    write_file(tmp_path / "in/a.avi", 1, 4)
    own(root, tmp_path / "in/a.avi")
    frame = root / "mine/a/RGB/00000.jpg"
    before, stamp = frame.read_bytes(), frame.stat().st_mtime_ns
    moved = shutil.move(tmp_path / "in/a.avi", tmp_path / "a.avi")
    own(root, moved)
    assert frame.stat().st_mtime_ns == stamp, "a moved file is not a change"
    own(root, shutil.move(moved, tmp_path / "in/a.avi"))
    write_file(tmp_path / "in/a.avi", 2, 3)
    own(root, tmp_path / "in/a.avi")
    assert frame.read_bytes() != before and len(held(root)["a"][0]) == 3


def test_added_and_removed_frames(tmp_path: Path) -> None:
    root, rgb = tmp_path / "data", tmp_path / "in/a/RGB"
    write_video(tmp_path / "in/a", 1, 3)
    own(root, tmp_path / "in")
    shutil.copy(rgb / "00000.jpg", rgb / "00003.jpg")
    own(root, tmp_path / "in")
    assert len(held(root)["a"][0]) == 4


def test_every_third_frame(tmp_path: Path) -> None:
    clip = write_file(tmp_path / "a.avi", 1, 8)
    write_masks(tmp_path / "masks/a", clip, list(range(8)))
    assert own(tmp_path / "data", tmp_path / "a.avi", stride=3).frames == 3
    assert held(tmp_path / "data")["a"] == (["00000", "00003", "00006"],) * 2
    write_video(tmp_path / "b", 2, 5)
    own(tmp_path / "data", tmp_path / "b", stride=2)
    assert held(tmp_path / "data")["b"] == (["00000", "00002", "00004"],) * 2


@pytest.mark.parametrize(
    ("frames", "masks"),
    [("set/x/{}", "masks"), ("set/RGB/{}", "GT"), ("set/frames/{}", "Annotations")],
)
def test_folders_of_frames_with_masks_beside_them(tmp_path: Path, frames: str, masks: str) -> None:
    clip = synthetic.make_clip(3, 2, size=SIZE)
    for t in range(2):
        write_bytes(tmp_path / frames.format(f"f{t}.jpg"), images.encode_jpeg(clip.img[t]))
    write_masks(tmp_path / "set" / masks, clip, [1])
    done = own(tmp_path / "data", tmp_path / "set")
    assert (done.videos, done.frames, done.notes) == (1, 2, ("1 of 2 frames have a mask",))
    (name,) = held(tmp_path / "data")
    assert name == ("x" if "/x/" in frames else "set")
    video = catalogue.find("mine", tmp_path / "data").videos[0]
    assert video.frames[0].img.is_symlink() and not video.frames[1].gt.is_symlink()  # type: ignore[union-attr]


def test_known_layouts_globs_and_several_sources(tmp_path: Path) -> None:
    write_video(tmp_path / "lab/one", 1, 2)
    write_video(tmp_path / "lab/two", 2, 3)
    write_video(tmp_path / "clips/three", 3, 2)
    write_file(tmp_path / "clips/four.avi", 4, 2)
    done = own(tmp_path / "data", tmp_path / "lab", tmp_path / "clips/*")
    assert (done.videos, done.notes[0]) == (4, "7 of 9 frames have a mask")
    assert list(held(tmp_path / "data")) == ["four", "one", "three", "two"]


def test_masks_of_single_objects_are_combined(tmp_path: Path) -> None:
    clip = synthetic.make_clip(1, 4, size=SIZE)
    for t, (image, mask) in enumerate(zip(clip.img, clip.gt, strict=True)):
        write_bytes(tmp_path / f"in/a/{t:03d}.png", images.encode_png(image))
        for half, part in enumerate((mask[:, :32], mask[:, 32:])):
            whole = np.zeros(SIZE, np.uint8)
            whole[:, 32 * half : 32 * half + 32] = part * 255
            write_bytes(tmp_path / f"in/masks/{t:03d}_{half + 1}.png", images.encode_png(whole))
    done = own(tmp_path / "data", tmp_path / "in/a", masks=tmp_path / "in/masks")
    assert "2 masks per frame" in done.notes[1]
    for t, frame in enumerate(catalogue.find("mine", tmp_path / "data").videos[0].frames):
        assert frame.gt is not None
        np.testing.assert_array_equal(masks.read_mask(frame.gt, WHITE_ON_BLACK), clip.gt[t] > 0)


@pytest.mark.parametrize("place", ["{}", "{}/GT", "480p/{}"])
def test_only_some_videos_have_masks(tmp_path: Path, place: str) -> None:
    """No video gets the masks of another one, whether that is imported or only lies beside it."""
    clip = synthetic.make_clip(1, 2, size=SIZE)
    for video in ("dog", "dog-agility"):
        for t, image in enumerate(clip.img):
            write_bytes(tmp_path / "frames" / video / f"{t}.jpg", images.encode_jpeg(image))
    write_masks(tmp_path / "masks" / place.format("dog-agility"), clip, [0, 1])
    own(tmp_path / "data", tmp_path / "frames", masks=tmp_path / "masks")
    assert {video: len(masked) for video, (_, masked) in held(tmp_path / "data").items()} == {
        "dog": 0,
        "dog-agility": 2,
    }
    assert own(tmp_path / "one", tmp_path / "frames/dog").notes == ("0 of 2 frames have a mask",)


def test_masks_above_the_only_video_are_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write_masks(tmp_path / "masks", write_file(tmp_path / "in/surf.avi", 1, 2), [0, 1])
    import_own("mine", [str(tmp_path / "in/surf.avi")], tmp_path / "data", Reporter())
    said = " ".join(capsys.readouterr().err.split())
    assert "masks/{frame}.png" in said


@pytest.mark.parametrize(
    ("frames", "masks"), [("dog/RGB", "dog/GT"), ("JPEGImages/dog", "Annotations/dog")]
)
def test_masks_of_known_layouts_are_matched_as_any_others(
    tmp_path: Path, frames: str, masks: str
) -> None:
    clip = synthetic.make_clip(1, 3, size=SIZE)
    for t, image in enumerate(clip.img):
        write_bytes(tmp_path / "in" / frames / f"{t:03d}.jpg", images.encode_jpeg(image))
        write_bytes(tmp_path / "in" / masks / f"{t + 1:03d}.png", images.encode_png(clip.gt[t]))
    own(tmp_path / "data", tmp_path / "in")
    (video,) = catalogue.find("mine", tmp_path / "data").videos
    assert [frame.gt.read_bytes() for frame in video.frames] == list(
        map(images.encode_png, clip.gt)
    )


def test_masks_in_the_folder_of_the_frames(tmp_path: Path) -> None:
    clip = synthetic.make_clip(1, 3, size=SIZE)
    for video in "ab":
        write_masks(tmp_path / "in" / video / "masks", clip, [0, 2])
        for t, image in enumerate(clip.img):
            write_bytes(tmp_path / "in" / video / f"{t:03d}.png", images.encode_png(image))
    own(tmp_path / "data", tmp_path / "in")
    assert held(tmp_path / "data") == {v: (["000", "001", "002"], ["000", "002"]) for v in "ab"}


def test_video_files_beside_a_known_layout(tmp_path: Path) -> None:
    write_video(tmp_path / "in/a", 1, 3)
    write_file(tmp_path / "in/b.avi", 2, 4)
    (tmp_path / "in/b.avi.vsod.mp4").write_bytes(b"of an earlier run")
    assert own(tmp_path / "data", tmp_path / "in").videos == 2


def test_a_folder_of_videos_with_frames_inside(tmp_path: Path) -> None:
    for n, name in enumerate(("one", "two [2] ä")):
        clip = synthetic.make_clip(n, 2, size=SIZE)
        for t in range(2):
            file = tmp_path / "lab" / name / f"frames/{t}.jpg"
            write_bytes(file, images.encode_jpeg(clip.img[t]))
        write_masks(tmp_path / "lab" / name / "masks", clip, [0, 1])
    done = own(tmp_path / "data", tmp_path / "lab")
    assert (done.videos, done.notes) == (2, ("4 of 4 frames have a mask",))
    assert list(held(tmp_path / "data")) == ["one", "two [2] ä"]


def test_flow_next_to_the_videos_is_not_a_video(tmp_path: Path) -> None:
    write_file(tmp_path / "in/a.avi", 1, 2)
    write_bytes(tmp_path / "in/a.avi_FLOW/flow.json", b"{}")
    write_bytes(tmp_path / "in/a.avi_FLOW/00000.jpg", b"")
    assert own(tmp_path / "data", tmp_path / "in").videos == 1
    assert own(tmp_path / "data", tmp_path / "in/*").videos == 1


def test_errors_name_the_file_and_leave_nothing(tmp_path: Path) -> None:
    root = tmp_path / "data"
    clip = write_file(tmp_path / "in/a.avi", 1, 3)
    write_masks(tmp_path / "m/a", clip, [0, 2])
    (tmp_path / "m/a/002.png").rename(tmp_path / "m/a/003.png")
    file = tmp_path / "in/a.avi"
    with pytest.raises(DataError, match=r"003\.png: matches no frame .* 00000 to 00002"):
        own(root, file, masks=tmp_path / "m")
    write_bytes(tmp_path / "m/a/003.png", b"x")
    (tmp_path / "m/a/003.png").rename(tmp_path / "m/a/001.png")
    with pytest.raises(DataError, match=r"001\.png"):
        own(root, file, masks=tmp_path / "m")
    (tmp_path / "m/a/001.png").write_bytes(images.encode_png(np.zeros((48, 63), np.uint8)))
    with pytest.raises(DataError, match="mask of 63x48 for a frame of 64x48"):
        own(root, file, masks=tmp_path / "m")
    write_bytes(tmp_path / "other_tool.json", b"{}")
    for nothing in ("in", "other_tool.json"):
        with pytest.raises(DataError, match="no masks found.*a folder of images for each video"):
            own(root, file, masks=tmp_path / nothing)
    (tmp_path / "empty").mkdir()
    for source, words in (
        (tmp_path / "none", "no such file or folder"),
        (tmp_path / "m/a/000.png", "is a single image"),
        (tmp_path / "empty", "no videos found"),
    ):
        with pytest.raises(DataError, match=words):
            own(root, source)
    write_video(tmp_path / "stills", 1, 2)
    write_bytes(tmp_path / "stills/RGB/00002.png", images.encode_png(np.zeros((9, 9, 3), "u1")))
    with pytest.raises(
        DataError, match=r"00002\.png: expected 64x48 like the first frame of stills"
    ):
        own(root, tmp_path / "stills")
    (tmp_path / "cut.avi").write_bytes(file.read_bytes()[:3000])
    with pytest.raises(DataError, match=r"cut\.avi"):
        own(root, tmp_path / "cut.avi")
    with pytest.raises(UsageError, match="no video or folder matches"):
        own(root, tmp_path / "*.mp4")
    assert files_below(root) == set()


@pytest.mark.parametrize("name", ["../x", "", ".x", "a/b", "cards"])
def test_invalid_dataset_names(tmp_path: Path, quiet: Reporter, name: str) -> None:
    with pytest.raises(UsageError, match="expected a name of letters"):
        import_own(name, ["x"], tmp_path, quiet)


def test_the_commands(vsodpipe: Run, tmp_path: Path) -> None:
    clip = write_file(tmp_path / "holiday.avi", 1, 4)
    write_masks(tmp_path / "m", clip, [0, 1, 2, 3])
    code, out, err = vsodpipe("import", "mine_test", "holiday.avi")
    assert code == 2 and "import --own mine_test holiday.avi" in err
    code, _, err = vsodpipe("import", "davs", "holiday.avi")
    assert code == 2 and "Did you mean davis?" in err
    code, _, err = vsodpipe("import", "--own", "davis", "holiday.avi")
    assert code == 2 and "davis is a known dataset" in err
    code, _, err = vsodpipe("import", "davis", "holiday.avi", "--masks", "m")
    assert code == 2 and "Add --own" in err
    code, _, err = vsodpipe("import", "davis", "a.zip", "b.zip")
    assert code == 2 and "expected one folder or archive, got 2" in err
    code, _, err = vsodpipe("manifest", "holiday.avi")
    assert code == 2 and "vsodpipe pack holiday.avi --engine" in err
    assert not (tmp_path / "datasets").exists()
    call = ("import", "--own", "mine_test", "holiday.avi", "--masks", "m")
    code, out, err = vsodpipe(*call, "--json")
    assert code == 0 and json.loads(out) == {"mine_test": {"videos": 1, "frames": 4}}
    assert "4 of 4 frames have a mask" in err and "Next: vsodpipe flow mine_test" in err
    assert vsodpipe("flow", "mine_test", "--engine", "dis", "-q")[0] == 0
    assert vsodpipe("manifest", "mine", "-q")[0] == 0
    assert len((tmp_path / "manifests/mine_test.txt").read_text().splitlines()) == 4
    code, out, _ = vsodpipe("datasets", "--json")
    assert json.loads(out)["datasets"]["mine_test"]["state"] == "present"
    code, out, _ = vsodpipe("datasets", "mine_test")
    assert out == "datasets/mine_test: no card, present: 1 video, 4 frames, 4 masks\n"
    code, out, _ = vsodpipe("datasets", "mine_test", "--json")
    assert list(json.loads(out)["datasets"]) == ["mine_test"]


CARD = """
name = "Lab"
title = "Videos of the lab"
home = "https://lab.example"
[[layouts]]
img = "frames/{video}/{frame}.*"
gt = "masks/{video}/{frame}.png"
[splits.train]
videos = { one = 4 }
"""


def lab(root: Path, text: str = CARD, key: str = "lab") -> Path:
    """Create a data root with a private card, and a matching download."""
    write_bytes(root / f"cards/{key}.toml", text.encode())
    raw = root.parent / "raw"
    clip = synthetic.make_clip(1, 4, size=SIZE)
    for t in range(4):
        write_bytes(raw / f"frames/one/{t}.jpg", images.encode_jpeg(clip.img[t]))
    write_masks(raw / "masks/one", clip, [0, 1, 2, 3])
    return raw


def test_a_private_card(vsodpipe: Run, tmp_path: Path) -> None:
    raw = lab(tmp_path / "datasets")
    code, out, err = vsodpipe("datasets")
    assert code == 0 and "Lab_train" in out
    code, _, err = vsodpipe("flow", "Lab_train", "--engine", "dis")
    assert code == 2 and "https://lab.example" in err and "vsodpipe import lab FOLDER" in err
    code, out, err = vsodpipe("import", "lab", raw, "--json")
    assert code == 0 and json.loads(out) == {"Lab_train": {"videos": 1, "frames": 4}}
    assert "note" not in err and "Videos of the lab" in err
    code, out, _ = vsodpipe("datasets", "lab")
    assert "datasets/cards/lab.toml" in out and "present: expected 1 video, 4 frames" in out
    code, _, _ = vsodpipe("manifest", "lab", "-q")
    assert json.loads((tmp_path / "manifests/lab.json").read_text())["datasets"][0]["split"]
    assert "lab" not in card.load_cards(), "other data roots do not have it"


def test_a_private_card_that_lists_no_video_takes_any(tmp_path: Path, quiet: Reporter) -> None:
    raw = lab(tmp_path / "datasets", CARD.replace("videos = { one = 4 }", ""))
    for kind in ("frames", "masks"):
        (raw / kind / "one").rename(raw / kind / "cat")  # ViSal has a video of this name
    (done,) = import_dataset("lab", raw, tmp_path / "datasets", quiet)
    assert (done.dataset, done.videos, done.frames) == ("Lab_train", 1, 4)


def test_still_images_of_a_private_card(tmp_path: Path, quiet: Reporter) -> None:
    text = CARD.replace("[[layouts]]", 'kind = "image"\n[[layouts]]').replace("{video}/", "")
    root = tmp_path / "datasets"
    lab(root, text.replace("videos = { one = 4 }", ""))
    for k in range(2):
        grey = images.encode_png(np.full((6, 8), 255, np.uint8))
        write_bytes(tmp_path / f"lab/frames/cat{k}b.png", grey)
        write_bytes(tmp_path / f"lab/masks/cat{k}b.png", grey)
    (done,) = import_dataset("lab", tmp_path / "lab", root, quiet)
    assert (done.videos, done.frames) == (0, 2)
    assert [v.name for v in catalogue.find("Lab_train", root).videos] == ["cat0b", "cat1b"]


def test_a_private_card_with_the_name_of_a_built_in_one(vsodpipe: Run, tmp_path: Path) -> None:
    lab(tmp_path / "datasets", key="davis")
    code, _, err = vsodpipe("datasets")
    assert code == 2 and "cards/davis.toml: davis is the name of a built-in card" in err


def test_a_copy_of_a_built_in_card_may_have_other_comments(tmp_path: Path) -> None:
    (tmp_path / "cards").mkdir()
    text = (ROOT / "datasets" / "cards" / "davis.toml").read_text(encoding="utf-8")
    (tmp_path / "cards" / "davis.toml").write_text(f"# of an older checkout\n{text}", "utf-8")
    assert catalogue.load_cards(tmp_path) == catalogue.load_cards()


def test_a_checkout_has_the_built_in_cards(tmp_path: Path) -> None:
    folder = ROOT / "datasets"
    assert card.load_cards(folder) == card.load_cards() and len(card.load_cards()) > 20


H = 'name="A"\ntitle="A"\nhome="A"\n'
L = '[[layouts]]\nimg="a"\n'


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("name = ", "Invalid value"),
        ("", "name is missing"),
        (H + "[splits.train]\n", "layouts is missing"),
        (H + L, "splits is missing"),
        (H + "nam=1\n" + L, "at nam: unknown field 'nam'. Did you mean name?"),
        (H + L + 'msk="x"\n', "at layouts.0.msk: unknown field 'msk'. Did you mean mask?"),
        (H + L + 'mask="x"\n[splits.a]\n', "mask: Input should be 'objects'"),
        (H + L + "[splits.a]\ncont=3\n", "at splits.a.cont: .*Did you mean count?"),
        (H + L + '[splits.a]\ncount="x"\n', "at splits.a.count: .*valid integer"),
        (H + L + '[splits.a]\nvideos={b="x"}\n', "at splits.a.videos.b"),
        (H + 'kind="film"\n' + L + "[splits.a]\n", "kind: Input should be 'video' or 'image'"),
        (
            H + 'pattern="("\n' + L + "[splits.a]\n",
            r"pattern '\(' is not a valid regular expression",
        ),
        (H + 'rename={a="../b"}\n' + L + "[splits.a]\n", "rename: '../b' is not a valid"),
        (H + L + '[splits."../a"]\n', "'A_../a', which is not a valid folder name"),
        (H + 'file="x"\n' + L, "unknown field file"),
        (H.replace('"A"', '"DAVIS"') + L + "[splits.train]\n", "DAVIS_train is already defined by"),
    ],
)
def test_a_bad_private_card_is_named_with_its_field(
    vsodpipe: Run, tmp_path: Path, text: str, words: str
) -> None:
    file = Path("datasets/cards/mine.toml")
    write_bytes(tmp_path / file, text.encode())
    code, out, err = vsodpipe("datasets")
    assert code == 2 and out == "" and len(err.splitlines()) == 1
    assert err.startswith(f"error: {file}: ")
    assert re.search(words, err), err


def test_the_stride_of_an_import_is_remembered(tmp_path: Path, quiet: Reporter) -> None:
    root = tmp_path / "datasets"
    raw = lab(root)
    import_dataset("lab", raw, root, quiet, ImportSettings(stride=3))
    (state,) = inventory.inspect_datasets(root, "lab")
    assert (state.state, state.frames, state.expected_frames) == ("present", 2, 2)
    (root / "Lab_train/one/RGB/3.jpg").unlink()
    (root / "Lab_train/one/GT/3.png").unlink()
    (state,) = inventory.inspect_datasets(root, "lab")
    assert state.problem == "1 of 2 frames are missing"
    import_dataset("lab", raw, root, quiet, ImportSettings(force=True))
    (state,) = inventory.inspect_datasets(root, "lab")
    assert (state.state, state.frames, state.expected_frames) == ("present", 4, 4)
    (root / "Lab_train/import.json").write_text("[]")
    (state,) = inventory.inspect_datasets(root, "lab")
    assert "import.json: not a valid import record" in str(state.problem)


def test_masks_numbered_from_one(tmp_path: Path) -> None:
    clip = write_file(tmp_path / "a.avi", 1, 4)
    for t in range(4):
        write_bytes(tmp_path / f"b/{t:05d}.jpg", images.encode_jpeg(clip.img[t]))
    for numbers, words in (((1, 2, 3, 4), "from 1"), ((4,), "from 1"), ((2, 3), "from 0")):
        mask = tmp_path / f"m{len(numbers)}"
        for number in numbers:
            first = 1 if words == "from 1" else 0
            gt = clip.gt[number - first].astype(np.uint8) * 255
            write_bytes(mask / f"{number:03d}.png", images.encode_png(gt))
        done = own(tmp_path / "roots" / mask.name, tmp_path / "a.avi", masks=mask)
        assert done.notes == (f"{len(numbers)} of 4 frames have a mask",)
        (video,) = catalogue.find("mine", tmp_path / "roots" / mask.name).videos
        for t, frame in enumerate(video.frames):
            assert (
                frame.gt is None or (masks.read_mask(frame.gt, WHITE_ON_BLACK) == clip.gt[t]).all()
            )
    done = own(tmp_path / "data", tmp_path / "b", masks=tmp_path / "m4")
    assert done.notes == ("4 of 4 frames have a mask",)
    frames = catalogue.find("mine", tmp_path / "data").videos[0].frames
    assert all(
        (masks.read_mask(f.gt, WHITE_ON_BLACK) == clip.gt[t]).all()
        for t, f in enumerate(frames)
        if f.gt
    )
    (tmp_path / "m4/004.png").unlink()
    with pytest.raises(DataError, match="may belong to frame 1 or 0"):
        own(tmp_path / "other", tmp_path / "a.avi", masks=tmp_path / "m4")


def test_moved_frames(tmp_path: Path) -> None:
    write_video(tmp_path / "in/dog", 1, 2)
    own(tmp_path / "data", tmp_path / "in")
    (tmp_path / "in").rename(tmp_path / "moved")
    link = tmp_path / "data/mine/dog/RGB/00000.jpg"
    with pytest.raises(DataError, match=f"{link}: links to .*, which is gone. Restore it, or"):
        images.read_image(link)
    assert own(tmp_path / "data", tmp_path / "moved").frames == 2
    assert images.read_image(link).any()


def test_a_failed_import_is_marked_as_unfinished(tmp_path: Path) -> None:
    root = tmp_path / "data"
    write_video(tmp_path / "in/a", 1, 2)
    clip = write_file(tmp_path / "in/b.avi", 2, 3)
    write_masks(tmp_path / "m/b", clip, [0])
    (tmp_path / "m/b/000.png").write_bytes(images.encode_png(np.zeros((5, 5), np.uint8)))
    sources = (tmp_path / "in/a", tmp_path / "in/b.avi")
    with pytest.raises(DataError, match="mask of 5x5"):
        own(root, *sources, masks=tmp_path / "m")
    with pytest.raises(DataError, match="the import did not finish"):
        catalogue.find("mine", root)
    (state,) = (s for s in inventory.inspect_datasets(root) if s.dataset == "mine")
    assert state.state == "incomplete"
    own(root, *sources)
    assert list(held(root)) == ["a", "b"]
    (tmp_path / "in/c.avi").write_bytes((tmp_path / "in/b.avi").read_bytes()[:4000])
    with pytest.raises(DataError):
        own(root, tmp_path / "in/c.avi")
    assert list(held(root)) == ["a", "b"], "complete videos are kept"


def test_images_of_other_formats_are_named(tmp_path: Path) -> None:
    write_video(tmp_path / "clip", 1, 3)
    for name in ("photos/IMG_1.HEIC", "m/00000.tga"):
        write_bytes(tmp_path / name, b"any")
    with pytest.raises(DataError, match=r"no videos found.*such as IMG_1\.HEIC, to PNG"):
        own(tmp_path / "data", tmp_path / "photos")
    with pytest.raises(DataError, match=r"no masks found.*such as 00000\.tga, to PNG"):
        own(tmp_path / "data", tmp_path / "clip", masks=tmp_path / "m")


def test_another_import_waits_until_the_summary_has_read_the_dataset(tmp_path, monkeypatch) -> None:
    write_file(tmp_path / "clip.avi", 0, 3)
    root = tmp_path / "data"
    inspect_folder = next_step.inspect_folder
    inspected = []

    def inspect_under_lock(name, root):
        with pytest.raises(BlockingIOError), locks.hold_lock_or_raise(root, BlockingIOError):
            pass
        inspected.append(name)
        return inspect_folder(name, root)

    monkeypatch.setattr(next_step, "inspect_folder", inspect_under_lock)
    options = import_job.ImportOptions(
        name="mine", source=[str(tmp_path / "clip.avi")], data=root, own=True
    )
    import_job.run(options, Reporter(quiet=True))
    assert inspected == ["mine"]


def test_a_card_pairs_masks_and_depth_with_the_frames_of_a_stride(tmp_path, quiet) -> None:
    text = CARD.replace("[splits", 'depth = "depth/{video}/{frame}.png"\n[splits')
    root = tmp_path / "datasets"
    raw = lab(root, text)
    shutil.copytree(raw / "masks", raw / "depth")
    import_dataset("lab", raw, root, quiet, ImportSettings(stride=3))
    (video,) = catalogue.find("Lab_train", root).videos
    for frame, name in zip(video.frames, ("000.png", "003.png"), strict=True):
        assert frame.gt.read_bytes() == (raw / "masks/one" / name).read_bytes()
        assert frame.maps["depth"].read_bytes() == (raw / "depth/one" / name).read_bytes()
