"""Depth and normals as floats in `.npy` files."""

from pathlib import Path

import numpy as np
import pytest
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.layouts import IMPORT, LENGTH, PACK, H, W, write_videos

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("option", ["normal", "normal:float"])
def test_floats_reach_the_samples(run, caplog, option):
    write_videos("clips/{v}/{n}.png", ["cat"])
    normals = np.random.default_rng(0).uniform(-1, 1, (LENGTH, H, W, 3)).astype(np.float32)
    metres = np.linspace(2, 10, LENGTH * H * W).reshape(LENGTH, H, W)
    metres[1, 0, 0] = np.nan
    for folder, values in {"normals": normals, "metres": metres}.items():
        Path(folder).mkdir()
        for n in range(LENGTH):
            np.save(f"{folder}/{n}.npy", values[n])
    for command in (IMPORT, PACK):
        said = run(f"{command} clips --map {option}=normals --map depth=metres")
        assert "2 is black and 10 is white" in said + caplog.text
    run("manifest mine --preview 1")
    run("manifest mine --check")
    run("store s.zarr --check --preview sheet.png")
    run("pack mine --size native --format hdf5 --out other.h5")
    run("unpack s.zarr --out unpacked")
    keys = ("img", "normal", "depth")
    for source in ("mine", "s.zarr", "other.h5", "unpacked/s"):
        sample = vp.VideoDataset(source, keys=keys)[1]
        assert np.array_equal(sample["normal"].numpy(), normals[1].transpose(2, 0, 1))
        assert np.allclose(sample["depth"][0].numpy(), np.nan_to_num(metres[1] - 2) / 8, atol=0.002)
        flipped = vp.VideoDataset(source, keys=keys, transform=v2.RandomHorizontalFlip(1))[1]
        assert flipped["normal"].equal(sample["normal"].flip(-1))
        assert vp.VideoDataset(source, keys=keys, size=16)[1]["normal"].shape == (3, 16, 16)
