"""The store that is packed for a training stage replaces no other, and can be exact."""

from dataclasses import replace
from pathlib import Path

import numpy as np

from helpers.moving_discs import save_image
from helpers.stores import make_dataset
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.models.recipe import Data
from vsodpipe.pack import for_stage
from vsodpipe.pack.job import pack
from vsodpipe.store.settings import PackSettings


def write_dataset(root, names, **files):
    for file in files.values():
        save_image(root / file, np.zeros((32, 48, 3), np.uint8))
    frames = (Frame(name="0", **files),)
    videos = tuple(Video(name=name, size=(32, 48), frames=frames) for name in names)
    return make_dataset("lab", videos, str(root))


def test_the_plain_name_is_taken_only_if_its_store_loses_nothing(tmp_path, quiet):
    settings = PackSettings((16, 24))

    def choose_name(videos, settings=settings):
        dataset = write_dataset(tmp_path, videos, img="0.jpg")
        return Path(for_stage.choose_target(dataset, Data(size=(16, 24)), settings)).name

    assert choose_name("ab") == "lab.zarr"
    (tmp_path / "lab.16x24.zarr").mkdir()
    assert choose_name("ab") == "lab.16x24.zarr"
    pack(write_dataset(tmp_path, "ab", img="0.jpg"), tmp_path / "lab.zarr", settings, quiet)
    assert choose_name("ab") == choose_name("abc") == "lab.zarr"
    assert choose_name("ac") == choose_name("ab", replace(settings, flow="raw")) == "lab.16x24.zarr"


def test_flow_images_count_for_exactness_only_if_they_are_stored(tmp_path):
    dataset = write_dataset(tmp_path, "a", img="0.jpg", gt="gt.png", flow="flow.png")
    for flow, compression in ("picture", "lossless"), ("raw", "jpeg"):
        exact = for_stage.make_settings_exact(PackSettings((16, 24), flow=flow), dataset)
        assert exact == PackSettings(None, flow=flow, compression=compression)
