"""A further import into a dataset keeps its settings, removes videos, and counts all of them."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
import pytest

from vsodpipe import synthetic
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.importing.dataset_plan import plan_dataset
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes

Run = Callable[..., tuple[int, str, str]]
DATASET = Path("datasets/toy")


def write_clip(name: str, folder: str = "clips", labels: str = "painted") -> None:
    clip = synthetic.make_clip(ord(name[0]), 4, size=(32, 48))
    for number, (image, mask) in enumerate(zip(clip.img, clip.gt, strict=True)):
        write_bytes(Path(folder, name, f"{number}.png"), images.encode_png(image))
        write_bytes(Path(labels, name, f"{number}.png"), images.encode_png(mask.astype(np.uint8)))


def list_videos() -> list[str]:
    return sorted(path.name for path in DATASET.iterdir() if path.is_dir())


@pytest.fixture
def update(vsodpipe: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., str]:
    monkeypatch.chdir(tmp_path)
    for name in ("ant", "bee", "cat"):
        write_clip(name)

    def import_toy(*words: object, code: int = 0) -> str:
        status, out, err = vsodpipe("import", "--own", "toy", *words)
        assert status == code, err
        return " ".join((out + err).split())

    return import_toy


@pytest.mark.slow
def test_a_removed_video_leaves_nothing_and_stays_out(update: Callable[..., str]) -> None:
    update("clips", "--masks", "painted")
    write_bytes(DATASET / "bee/FLOW/0.jpg", b"")
    assert "2 videos, 8 frames" in update("--remove", "b*")
    assert list_videos() == ["ant", "cat"]
    shutil.copy("painted/ant/0.png", "painted/bee/0.png")
    assert plan_dataset(DATASET).is_empty
    assert "stays without bee" in update("clips")
    shutil.copy("painted/ant/0.png", "painted/cat/0.png")
    assert plan_dataset(DATASET).changed == {"cat": ("gt",)}
    update()
    assert list_videos() == ["ant", "cat"]
    update("clips/bee", "--masks", "painted")
    assert "3 videos, 12 frames" in update("clips")


@pytest.mark.slow
def test_a_video_that_has_left_its_source_is_named(update: Callable[..., str]) -> None:
    Path("files").mkdir()

    def record(name: str, seed: int) -> None:
        writer = cv2.VideoWriter(f"files/{name}.avi", cv2.VideoWriter.fourcc(*"MJPG"), 10, (48, 32))
        for image in synthetic.make_clip(seed, 3, size=(32, 48)).img:
            writer.write(image)
        writer.release()

    record("ant", 1), record("bee", 2)
    update("files")
    update("clips/cat", "--masks", "painted")
    Path("files/bee.avi").unlink()
    update("--remove", "bee", "--remove", "cat")
    assert plan_dataset(DATASET).is_empty
    assert [call.videos for call in import_record.read_calls(DATASET)] == [("ant",)]
    shutil.copy(*sorted(Path("painted").rglob("*.png"))[:2])
    assert plan_dataset(DATASET).is_empty
    Path("files/ant.avi").unlink()
    record("dog", 3)
    for _ in range(2):
        said = update("files")
        assert "vsodpipe import --own toy --remove ant" in said and "2 videos, 6 frames" in said


@pytest.mark.slow
def test_settings_are_kept(update: Callable[..., str]) -> None:
    update("clips", "--masks", "painted", "--stride", 2, "--map", "edge:mask=painted")
    write_clip("dog")
    assert "keeps --map edge:mask=painted --masks painted --stride 2" in update("clips")
    assert {path.name for path in (DATASET / "dog").iterdir()} == {
        path.name for path in (DATASET / "ant").iterdir()
    }
    assert len(import_record.read_calls(DATASET)) == 1
    write_clip("elk", "new", "other")
    assert "5 videos, 10 frames" in update("new")
    assert not (DATASET / "elk/GT").exists(), "the masks belong to the other videos"
    said = update("new", "--stride", 1, "--force", code=2)
    assert "ant, bee, cat, dog would keep another stride than 1" in said
    shutil.rmtree("painted")
    masks = sorted(DATASET.glob("*/GT/*.png"))
    for options in ((), ("--force",)):
        update("clips", "--stride", 2, *options)
        assert masks and sorted(DATASET.glob("*/GT/*.png")) == masks


def test_a_removal_that_cannot_be_meant_is_refused(update: Callable[..., str]) -> None:
    assert "unknown dataset 'toy'" in update("--remove", "ant", code=2)
    assert "missing argument SOURCE" in update(code=2)
    update("clips")
    shutil.copytree("clips/ant", DATASET / "original/RGB")
    assert "Did you mean ant?" in update("--remove", "and", code=2)
    assert "would have no videos" in update("--remove", "*", code=2)
    assert "may be its only copy" in update("--remove", "original", code=2)
    assert "only removes" in update("--remove", "ant", "--stride", 2, code=2)
    assert len(list_videos()) == 4


def test_a_dataset_of_an_earlier_version_loses_a_video(update: Callable[..., str]) -> None:
    update("clips")
    (DATASET / "import.json").write_text(json.dumps({"card": None, "source": "", "stride": 1}))
    (DATASET / ".sources.json").unlink()
    assert "2 videos" in update("--remove", "ant")
