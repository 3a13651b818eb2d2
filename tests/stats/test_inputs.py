"""Which flow the statistics use, and in which units they report it."""

from types import SimpleNamespace

import numpy as np
import pytest

from helpers.stores import add_vectors
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.stats import inputs, measure


def test_stored_vectors_are_used_only_for_their_own_pairs_of_frames(data_root):
    add_vectors(data_root)
    (dataset,) = list_datasets(open_source("TINY_train", data=data_root))
    flow = inputs.choose_flow(dataset)
    assert flow == inputs.FlowChoice(True, "stored vectors of dis")
    assert inputs.list_arrays(dataset, flow, frames_only=False) == ["img", "gt", "flow"]
    assert inputs.list_arrays(dataset, flow, frames_only=True) == ["img"]

    ball, cube = dataset.videos
    for cuts, is_stored in (((), False), ((1,), False), ((2,), True)):
        with_gap = ball.keep_frames([0, 1, 3, 4]).model_copy(update={"cuts": cuts})
        assert inputs.choose_flow(dataset.select_videos([with_gap, cube])).is_stored == is_stored

    frames = data_root / "TINY_train/cube/RGB"
    (frames / "9.jpg").write_bytes((frames / "11.jpg").read_bytes())
    assert "other pairs of frames" in inputs.choose_flow(dataset).description


@pytest.mark.parametrize("vector", [(12, 0), (0, -3)])
def test_motion_is_a_share_of_the_diagonal_in_a_panorama_too(vector):
    size = (48, 960)  # which the working size squeezes
    cells = np.random.default_rng(0).integers(256, size=(8, 80, 1), dtype=np.uint8)
    image = cells.repeat(6, 0).repeat(12, 1)
    dataset = SimpleNamespace(
        read_image=lambda *_, **__: image,
        read_vectors=lambda *_: np.full((*size, 2), vector, np.float32),
    )
    video = Video(name="a", size=size, frames=tuple(Frame(name=n, img="-") for n in "01"))
    values = measure.measure_video(dataset, video, lambda: None, has_vectors=True)
    expected = pytest.approx(100 * np.hypot(*vector) / np.hypot(*size), rel=0.01)
    assert values["motion"][0] == expected and values["camera_motion"][0] == expected


def test_the_last_pixels_of_an_object_are_a_small_jump():
    """The union of two masks counts as at least half the median mask, here 20 columns."""
    size = (48, 100)
    widths = [40, 40, 40, 5, 0, 0, 0]
    dataset = SimpleNamespace(
        read_image=lambda *_, **__: np.full((*size, 1), 128, np.uint8),
        read_mask=lambda frame, **_: np.indices(size)[1] < widths[int(frame.name)],
        read_vectors=lambda *_: np.zeros((*size, 2), np.float32),
    )
    frames = tuple(Frame(name=str(n), img="-", gt="-") for n in range(len(widths)))
    video = Video(name="a", size=size, frames=frames)
    jumps = measure.measure_video(dataset, video, lambda: None, has_vectors=True)["mask_jump"]
    assert jumps[:4] == pytest.approx([0, 0, 35 / 40, 5 / 20], abs=0.01)
