"""What a user has chosen or labelled reaches the result on the less usual roads too."""

import shlex
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from sequences.numbered import save
from sequences.shell import TRAIN, succeed
from vsodpipe.models import weights_io

FOR_NETWORK = f"pack my/D_test --for {shlex.quote(TRAIN[1])}"
DECODING = "pack my/D_test --engine dis --size native --out s.zarr"


@pytest.fixture(autouse=True)
def write_videos():
    """Write two videos whose first and last frame have no mask. Masks have two classes."""
    mask = np.zeros((32, 48), np.uint8)
    mask[:8], mask[16:] = 1, 2
    for number, video in enumerate("ab"):
        for frame in range(6):
            image = np.random.default_rng(number).integers(0, 256, (32, 54, 3), np.uint8)
            save(f"my/D_test/{video}/RGB/{frame:05d}.png", image[:, frame : frame + 48])
            if 0 < frame < 5:
                save(f"my/D_test/{video}/GT/{frame:05d}.png", mask)


def test_a_store_for_a_network_keeps_its_class():
    succeed("flow my/D_test --engine dis")
    succeed("pack my/D_test --size 16")
    succeed(f"{FOR_NETWORK} --class 1"), succeed(FOR_NETWORK)
    assert vp.Store("my/D_test.384x384.zarr").read("a", 1, "gt").astype(bool).mean() == 0.25


def test_a_named_store_for_a_network_stays_without_a_removed_video():
    succeed("flow my/D_test --engine dis")
    for option in ("", "--remove b", ""):
        succeed(f"{FOR_NETWORK} --out s.zarr {option}")
    assert vp.Store("s.zarr").videos == ["a"]


def test_a_dataset_that_is_named_by_its_path_brings_its_attributes():
    Path("my/D_test/attributes.csv").write_text("video,label\na,1\nb,2\n")
    succeed(DECODING)
    assert vp.Store("s.zarr").read_attributes()["label"] == [1, 2]


def test_masks_none_drops_the_masks_beside_the_frames():
    succeed(DECODING), succeed(f"{DECODING} --masks none"), succeed(DECODING)
    assert "gt" not in vp.Store("s.zarr").arrays


def test_the_label_zero_survives_the_addition_of_a_store():
    images = np.zeros((2, 8, 8, 3), np.uint8)
    videos = {f"v{n}": {"img": images + n, "attributes": {"label": n}} for n in range(2)}
    vp.write_store("a.zarr", videos, size="native")
    vp.write_store("s.zarr", vp.Store("a.zarr"))
    assert vp.Store("s.zarr").read_attributes()["label"] == [0, 1]


def test_davis_skips_the_first_and_last_annotated_frame():
    succeed("manifest my/D_test --name m")
    for video in "ab":
        for frame in range(6):
            saliency = np.full((32, 48), 200 * (frame in (2, 3)), np.uint8)
            saliency[8:17] = 0
            save(f"maps/D_test/{video}/{frame:05d}.png", saliency)
    result = succeed("eval maps --manifest manifests/m.json --protocol davis16").value
    (method,) = result["methods"].values()
    assert method["datasets"]["D_test"]["total"]["j_mean"] == pytest.approx(23 / 24)


def test_a_run_stands_for_the_best_weights_of_its_last_stage():
    Path("run/checkpoints").mkdir(parents=True)
    Path("run/run.json").write_text('{"stages": ["one", "two"]}')
    for name in ("one-best", "two-best", "last"):
        Path(f"run/checkpoints/{name}.pt").touch()
    assert weights_io.locate(Path("run")).name == "two-best.pt"
