"""Large frames and large motion in stores."""

import numpy as np
import pytest

from helpers.videos import render_shot, write_file
from vsodpipe.pack.writer.layout import choose_capacity
from vsodpipe.store import h264
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings

WILD_ENGINE = """
import numpy as np

def flow(frame, following):
    vectors = np.ones((*frame.shape[:2], 2), np.float32)
    vectors[5, 5] = 1024, -256
    return vectors
"""


@pytest.mark.parametrize("compression", ["raw", "video"])
def test_a_wild_vector_is_shortened_and_counted(vsodpipe, tmp_path, caplog, compression):
    write_file(tmp_path / "clips" / "a.mp4", render_shot(0, 3))
    (tmp_path / "wild.py").write_text(WILD_ENGINE)
    options = ("--size", "native", "--compression", compression, "--out", "a.zarr")
    code, _, err = vsodpipe("pack", "clips", "--engine", "wild.py", *options)
    assert code == 0, err
    assert "video a: shortened 3 flow vectors in 3 frames to 512 px" in caplog.text
    flow = Store("a.zarr").read(0, 0, "flow") / 64
    np.testing.assert_allclose(flow[:, 5, 5], (512, -128), atol=0.3)
    np.testing.assert_allclose(flow[:, 20, 20], (1, 1), atol=0.3)


@pytest.mark.parametrize(
    ("size", "compression", "frames"),
    [((2160, 3840), "video", 8), ((1440, 2560), "video", 8), ((2160, 3840), "raw", 2)],
)
def test_a_shard_of_large_video_holds_a_whole_group(size, compression, frames):
    settings = PackSettings(size, compression=compression)
    assert choose_capacity(settings, ("img", "flow"), size) == frames


@pytest.mark.parametrize(
    ("size", "frames"),
    [((384, 384), 3), ((1080, 1920), 3), ((1920, 1080), 3), ((1440, 2560), 8), ((2160, 3840), 8)],
)
def test_groups_are_longer_above_1080p(size, frames):
    assert h264.choose_group_frames(size) == frames
