"""Depth and thermal images of videos: from the import to the samples for training."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers import write_video
from vsodpipe.datasets import catalogue

Run = Callable[..., tuple[int, str, str]]
PICTURES = np.random.default_rng(0).integers(0, 256, (3, 48, 64)).astype(np.uint8)


@pytest.mark.parametrize(("folder", "key"), [("Depth", "depth"), ("T", "thermal")])
def test_from_the_import_to_the_samples(
    tmp_path: Path, vsodpipe: Run, folder: str, key: str
) -> None:
    from vsodpipe.stream.dataset import VideoDataset

    write_video(tmp_path / "set/disk", 1, 3)
    (tmp_path / "set/disk" / folder).mkdir()
    for t, picture in enumerate(PICTURES):  # depth as 12 of 16 bits
        deep = picture if key == "thermal" else picture.astype(np.uint16) * 16
        Image.fromarray(deep).save(tmp_path / "set/disk" / folder / f"{t:05d}.png")
    for command in (
        ["import", "--own", "RDVS_train", "set"],
        ["manifest"],
        ["pack", "RDVS_train", "--size", "48x64"],
    ):
        assert vsodpipe(*command)[0] == 0
    (video,) = catalogue.find("RDVS_train", tmp_path / "datasets").videos
    assert all(key in frame.maps for frame in video.frames)
    for source in ("manifests/rdvs.json", "datasets/RDVS_train.zarr"):
        samples = VideoDataset(source, frames_per_clip=3, keys=("img", key))
        found = (samples[0][key][:, 0] * 255).round().numpy()
        np.testing.assert_array_equal(found, PICTURES)
