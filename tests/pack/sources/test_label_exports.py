"""`pack` takes the labels that `import` takes, and a store notices when they change."""

import json
from pathlib import Path

import numpy as np
import pytest

import vsodpipe
from helpers.label_files import FIRST, IDS, POLYGONS, SECOND, H, W, write_roboflow
from helpers.moving_discs import render_discs, save_image
from helpers.videos import write_file
from vsodpipe import commands
from vsodpipe.store.reader import Store

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def work_in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read_masks(video: int) -> np.ndarray:
    store = Store("s.zarr")
    return np.array([store.read(video, n, "gt") for n in range(len(store.frames(video)))]) > 0


@pytest.mark.parametrize("masks", [None, "export"])
@pytest.mark.parametrize("form", ["coco", "yolo", "png"])
def test_an_export_of_roboflow_has_its_masks(form: str, masks: str | None) -> None:
    write_roboflow(form)
    commands.pack("export", masks=masks, out="s.zarr", size="native")
    assert np.array_equal([read_masks(0), read_masks(1)], [[FIRST] * 4, [SECOND] * 4])
    fingerprint = Store("s.zarr").fingerprint
    commands.pack("export", masks=masks, out="s.zarr")
    assert Store("s.zarr").fingerprint == fingerprint
    assert commands.trace("s.zarr")["fits"]
    commands.store("s.zarr", check=True)


@pytest.mark.parametrize("source", ["clips", "clips/cat.mp4"])
def test_a_video_of_masks_beside_its_video(source: str) -> None:
    write_file("clips/cat.mp4", [frame for frame, _ in render_discs(0, 4, (H, W))])
    write_file("clips/cat_mask.mp4", [np.dstack([FIRST * np.uint8(255)] * 3)] * 4)
    commands.pack(source, out="s.zarr", size="native")
    assert Store("s.zarr").videos == ["cat"] and np.array_equal(read_masks(0), [FIRST] * 4)
    commands.pack(source, masks="none", out="bare.zarr", size="native")
    assert "gt" not in Store("bare.zarr").arrays


def write_coco(labels: list[str]) -> None:
    shapes = [dict(image_id=0, category_id=n, segmentation=[POLYGONS[n]]) for n in (0, 1)]
    content = {
        "images": [dict(id=0, file_name="cat/00000.png", height=H, width=W)],
        "categories": [dict(id=n, name=name) for n, name in enumerate(labels)],
        "annotations": shapes,
    }
    Path("drawn.json").write_text(json.dumps(content))


def test_a_corrected_export_is_noticed_and_packed_again() -> None:
    for n, (frame, _) in enumerate(render_discs(0, 2, (H, W))):
        save_image(Path(f"clips/cat/{n:05d}.png"), frame)
    write_coco(["cat", "dog"])
    commands.pack("clips/cat", masks="drawn.json", out="s.zarr", size="native")
    sample = vsodpipe.VideoDataset("s.zarr", keys=("img", "object_ids"))[0]
    assert np.array_equal(sample["object_ids"].numpy().squeeze(), IDS)
    write_coco(["cat", "__ignore__"])
    assert commands.trace("s.zarr")["commands"] == ["vsodpipe pack s.zarr"]
    commands.pack("s.zarr")
    assert commands.trace("s.zarr")["fits"]
    sample = vsodpipe.VideoDataset("s.zarr", keys=("img", "gt", "ignore"))[0]
    assert np.array_equal(sample["gt"].numpy().squeeze(), FIRST)
    assert np.array_equal(sample["ignore"].numpy().squeeze(), SECOND)
