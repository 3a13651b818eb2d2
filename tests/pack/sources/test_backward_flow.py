"""Flow in both directions, from `pack` to `vp.warp`; and flow that is computed small."""

import json
import shlex
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.videos import SIZE, read_store, render_shot
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.engines import resized
from vsodpipe.pack.sources.decoded import decode
from vsodpipe.provenance.records import store_record
from vsodpipe.store.reader import Store

ENGINE = """
import numpy as np

def flow(frame, following):
    with open("calls.txt", "a") as file:
        file.write(".")
    errors = {u: np.abs(np.roll(frame, u, 1).astype(int) - following).mean() for u in range(-9, 10)}
    return np.full((*frame.shape[:2], 2), (min(errors, key=errors.get), 0), np.float32)
"""
SHIFTS = (0, 2, 6, 8, 14, 16, 20)
"""The position in each frame of a shot. Steps differ, so that flow of the wrong frame shows."""
FORWARD = [2, 4, 2, 6, 2, 4, -4]
BACKWARD = [2, -2, -4, -2, -6, -2, -4]
SLOW = pytest.mark.slow


def add_video(name, seeds=(0, 1)):
    """Write a video with a shot for each seed."""
    folder = Path(f"datasets/d/{name}/RGB")
    folder.mkdir(parents=True)
    frames = [np.roll(render_shot(seed, 1)[0], x, 1) for seed in seeds for x in SHIFTS]
    for number, frame in enumerate(frames):
        cv2.imwrite(str(folder / f"{number:05d}.png"), frame)


def read_motion(url, array, video=0):
    store = Store(url)
    return store.read_clip(video, range(len(store.frames(video))), array)[:, 0].mean((1, 2)) / 64


@pytest.fixture
def pack(vsodpipe, monkeypatch):
    monkeypatch.setattr(store_record, "MAX_SHARD_FRAMES", 3)
    Path("exact.py").write_text(ENGINE)
    add_video("a")

    def pack(out="s.zarr", **options):
        vp.commands.pack("d", **{"engine": "exact.py", "size": "native", "out": out, **options})
        return out

    return pack


@pytest.mark.parametrize(
    "compression",
    ["raw", *(pytest.param(name, marks=SLOW) for name in ("lossless", "jpeg", "small", "video"))],
)
def test_backward_flow_crosses_shards_but_no_cuts(pack, compression):
    url = pack(direction="both", compression=compression)
    error = Store(url).flow_error or 0
    assert read_motion(url, "flow") == pytest.approx(FORWARD * 2, abs=error)
    assert read_motion(url, "flow_backward") == pytest.approx(BACKWARD * 2, abs=error)


@SLOW
def test_occlusion_shares_the_backward_flow(pack):
    pack("both.zarr", direction="both")
    calls = len(Path("calls.txt").read_text())
    together = read_store(pack(direction="both", occlusion=True))["a"]
    assert len(Path("calls.txt").read_text()) == 2 * calls
    del together["flow_backward"]
    assert together == read_store(pack("occlusion.zarr", occlusion=True))["a"]
    assert "direction" not in Store("occlusion.zarr").metadata["packed_from"]["settings"]


@SLOW
def test_updates_and_copies_keep_backward_flow(pack):
    pack(direction="both")
    add_video("b", [2])
    assert read_motion(pack(), "flow_backward", 1).tolist() == BACKWARD
    vp.commands.pack("s.zarr", remove=["a"])
    vp.commands.pack("s.zarr", format="hdf5", size=(48, 32), out="half.h5")
    assert (2 * read_motion("half.h5", "flow_backward")).tolist() == BACKWARD
    vp.commands.pack("s.zarr", compression="video", out="video.zarr")
    assert read_motion("video.zarr", "flow_backward") == pytest.approx(BACKWARD, abs=0.25)
    vp.commands.store("video.zarr", check=True, preview="sheet.png")
    vp.commands.unpack("s.zarr", out="files")
    (folder,) = Path("files").glob("*/b/FLOW_BACKWARD_FLO")
    assert cv2.readOpticalFlow(str(folder / "00002.flo"))[..., 0].mean() == BACKWARD[2]
    assert json.loads((folder / "flow.json").read_text())["settings"]["direction"] == "backward"
    with pytest.raises(UsageError, match="direction='forward'"):
        pack(flow="images", force=True)
    assert "flow_backward" not in Store(pack(direction="forward", force=True)).arrays


@pytest.mark.slow
def test_samples_have_backward_flow_in_each_form(pack):
    url = pack(direction="both")
    assert "flow_backward" not in vp.VideoDataset(url)[0]
    sample = vp.VideoDataset(url, direction="both", flow="both", dtype=torch.uint8)[2]
    vectors = sample["flow_backward_vectors"].permute(1, 2, 0).numpy()
    assert (vectors == (BACKWARD[2], 0)).all()
    assert np.array_equal(sample["flow_backward"].permute(1, 2, 0), flow_to_picture(vectors))
    (alone,) = vp.VideoDataset(url, flow="vectors", as_tuple=["flow_backward"])[2]
    assert torch.equal(alone, sample["flow_backward_vectors"])
    flip = v2.RandomHorizontalFlip(1)
    flipped = vp.VideoDataset(url, direction="both", transform=flip, turn_flow=True)[2]
    assert (255 * flipped["flow_backward"] - sample["flow"]).abs().max() < 4
    with pytest.raises(UsageError, match="direction: expected"):
        vp.VideoDataset(url, direction="backward")


def test_a_recipe_finds_backward_flow_in_the_store_beside_the_files(pack):
    pack("datasets/d.zarr", direction="both")
    data = {"inputs": ["img", "flow_backward"], "flow": "vectors", "labels": False, "size": SIZE}
    changes = {"augment.flip": 0, **{f"data.{key}": value for key, value in data.items()}}
    clip = vp.VideoDataset.from_recipe("dbsnet", "d", stage="debug", settings=changes)[1]
    assert clip["flow_backward"][:, 0, 0, 0].tolist() == BACKWARD[1:4]


@pytest.mark.slow
@pytest.mark.parametrize("step", [1, 2])
def test_warping_aligns_the_frames_after_transforms(pack, step):
    data = vp.VideoDataset(
        pack(direction="both"), direction="both", flow="vectors", frames_per_clip=3, frame_step=step
    )
    for data.transform in (
        None,
        v2.RandomHorizontalFlip(1),
        v2.Compose([v2.RandomRotation((90, 90)), v2.RandomVerticalFlip(1)]),
        v2.RandomRotation((30, 30), v2.InterpolationMode.BILINEAR),
        v2.Resize((60, 96)),
    ):
        clip = data[1]
        earlier, later = clip["img"][:-1], clip["img"][1:]
        for error in (
            vp.warp(later, clip["flow"][:-1]) - earlier,
            vp.warp(earlier, clip["flow_backward"][1:]) - later,
        ):
            assert error[..., 16:-16, 20:-20].abs().mean() < 0.005, data.transform
        assert (later - earlier)[..., 16:-16, 20:-20].abs().mean() > 0.03


@SLOW
@pytest.mark.parametrize("source", ["d", "datasets/d.zarr"])
def test_the_error_without_backward_flow_names_a_command_that_works(pack, vsodpipe, source):
    vp.commands.flow("d", engine="dis")
    if source != "d":
        pack(source, engine="dis", flow="images", stride=2)
    with pytest.raises(DataError, match="has no backward flow") as error:
        vp.VideoDataset(source, direction="both")
    code, _, err = vsodpipe(*shlex.split(str(error.value).rpartition(": vsodpipe ")[2]))
    assert code == 0, err
    assert "flow_backward" in vp.VideoDataset(source, direction="both")[0]


@pytest.mark.slow
def test_small_flow_is_not_enlarged_for_a_small_store(pack, monkeypatch):
    options = {"direction": "both", "occlusion": True, "max_side": SIZE[1] // 2}
    assert read_motion(pack("native.zarr", **options), "flow_backward").tolist() == BACKWARD * 2
    for module in (decode, resized):
        monkeypatch.delattr(module, "upscale_flow")
    url = pack(size=16, **options)
    assert (4 * read_motion(url, "flow")).tolist() == FORWARD * 2
    assert (4 * read_motion(url, "flow_backward")).tolist() == BACKWARD * 2
    assert Store(url).read(0, 1, "occlusion").mean(0).tolist() == [0] * 15 + [1]
