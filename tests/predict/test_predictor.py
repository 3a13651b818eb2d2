"""`Predictor`: the maps of `vsodpipe test`, of any video and of any network."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from PIL import Image
from torch import Tensor, nn

from vsodpipe import Predictor, flows, models, read_frames, synthetic
from vsodpipe.errors import DataError, UsageError, WeightsError
from vsodpipe.io import images
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint
from vsodpipe.predict import manifest_maps, networks
from vsodpipe.predict.inference import frame_window
from vsodpipe.predict.options import PredictOptions
from vsodpipe.runtime.progress import Reporter


class Frames(nn.Module):
    """A network that only uses frames; its output depends on the training mode."""

    def __init__(self) -> None:
        super().__init__()
        self.head, self.drop = nn.Conv2d(3, 1, 3), nn.Dropout(0.9)

    def forward(self, x: Tensor) -> Tensor:
        return self.drop(self.head(x))


@pytest.fixture(autouse=True)
def forget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(models, "_registered", {})


@pytest.fixture
def run(saved: checkpoint.Checkpoint, source: Source, tmp_path: Path) -> Path:
    """The network `saved`, with a record of the flow it was trained on."""
    records = {split.dataset: split.flow for split in source.manifest.datasets}
    origin = {**saved.provenance, "flow_records": records}
    file = tmp_path / "run/checkpoints/last.pt"
    checkpoint.save(file, saved.model, saved.stage, checkpoint.build(saved), {}, origin)
    return tmp_path / "run"


@pytest.mark.slow
@pytest.mark.parametrize("crf", [None, "dss"])
def test_maps_are_those_of_vsodpipe_test(
    run: Path, source: Source, tmp_path: Path, quiet: Reporter, crf: str | None, device: str
) -> None:
    """They are identical, with flow computed on the fly, for files and for frames in memory."""
    found = checkpoint.read(run, None)
    manifest_maps.predict(found, source, ["TINY_test"], tmp_path / "maps", device, quiet, crf=crf)
    files = sorted((tmp_path / "maps/TINY_test/dice").glob("*.png"))
    written = [images.read_map(file) for file in files]
    frames = tmp_path / "datasets/TINY_test/dice/RGB"
    predict = Predictor(run, device=device, crf=crf)
    for video in (frames, list(read_frames(frames))):
        maps = list(predict(video))
        assert len(maps) == len(written) == 5
        for saliency, image in zip(maps, written, strict=True):
            assert saliency.dtype == np.float32 and saliency.shape == (40, 56)
            assert np.array_equal(np.rint(saliency * 255).astype(np.uint8), image)


def test_a_camera_may_reuse_its_buffer() -> None:
    frames = np.random.default_rng(0).integers(0, 255, (6, 16, 24, 3), np.uint8)

    def read_camera():
        buffer = np.empty_like(frames[0])
        for frame in frames:
            buffer[:] = frame
            yield buffer

    predict = Predictor(Frames(), size=(16, 24), batch_size=4)
    np.testing.assert_array_equal(list(predict(read_camera())), list(predict(iter(frames))))


def test_pil_images_with_a_palette() -> None:
    """Pillow opens the first frame of a GIF like this."""
    frame = np.full((4, 6, 3), (200, 40, 90), np.uint8)
    for picture in (Image.fromarray(frame).quantize(), Image.fromarray(frame).convert("CMYK")):
        (seen,) = read_frames([picture])
        np.testing.assert_allclose(seen, frame, atol=1)


def test_a_network_in_memory_stays_as_it_is() -> None:
    network = Frames()
    network.head.eval()
    video = np.random.default_rng(0).integers(0, 256, (3, 20, 30, 3), np.uint8)
    maps = list(Predictor(network, size=(16, 24))(video))
    assert network.training and network.drop.training and not network.head.training
    again = list(
        Predictor(network.eval(), size=(16, 24))([torch.tensor(f).movedim(-1, 0) for f in video])
    )
    assert all(np.array_equal(a, b) for a, b in zip(maps, again, strict=True))
    assert maps[0].shape == (20, 30) and 0 < maps[0].min() < maps[0].max() < 1


@pytest.mark.slow
def test_wrong_calls(run: Path, tmp_path: Path) -> None:
    network: Any = Frames()
    with pytest.raises(UsageError, match="engine: Frames does not use flow"):
        Predictor(network, engine="dis")
    with pytest.raises(UsageError, match="expected a network, got a class"):
        Predictor(Frames)  # type: ignore[arg-type]
    with pytest.raises(UsageError, match="network: only needed for a run"):
        Predictor(network, network="mine.py")
    with pytest.raises(UsageError, match="unknown flow engine 'diss'"):
        Predictor(run, engine="diss")
    with pytest.raises(WeightsError, match="no such checkpoint"):
        Predictor(tmp_path / "nowhere")
    with pytest.raises(DataError, match="video: expected at least one frame"):
        next(Predictor(network)([]))
    frames = [np.zeros((8, 8, 3), np.uint8), np.zeros((8, 9, 3), np.uint8)]
    with pytest.raises(DataError, match=r"expected 8x8 like the first frame, got 9x8"):
        list(Predictor(network)(frames))
    stage = models.stages("Frames")["train"]
    stage = replace(stage, data=replace(stage.data, inputs=("depth",)))
    checkpoint.save(tmp_path / "d.pt", "Frames", stage, network, {}, {})
    with pytest.raises(UsageError, match="Frames also needs depth"):
        Predictor(tmp_path / "d.pt", network=Frames)(frames)


def test_the_size_of_a_video_is_known_after_its_first_frame_was_released() -> None:
    frames = [SimpleNamespace(img=np.zeros((4, 6, 3), np.uint8))]
    window: Any = SimpleNamespace(start=0, get_frame=frames.__getitem__)
    view = frame_window.WindowReader(window, None)
    assert view.size(0) == (4, 6)
    frames.clear()
    assert view.size(0) == (4, 6)


@pytest.mark.slow
@pytest.mark.usefixtures("two_threads")
def test_clips_predicted_at_once_keep_their_order() -> None:
    frames = list(synthetic.make_clip(1, 11, size=(64, 96)).img)
    predict = Predictor("motion", size=(64, 96), device="cpu")
    short = replace(predict.stage.data, predict_frames=3)
    predict.stage = replace(predict.stage, data=short)
    together = list(predict(frames))
    torch.set_num_threads(1)
    alone = list(predict(frames))
    assert len(together) == 11 and np.ptp(together) > 0.1
    np.testing.assert_allclose(together, alone, atol=1e-4)


@pytest.mark.slow
def test_weights_learned_from_photographs_take_frames_of_any_shape() -> None:
    frames = np.random.default_rng(0).integers(0, 256, (3, 90, 160, 3), np.uint8)
    maps = list(Predictor("motion_photos", device="cpu")(frames))
    assert [saliency.shape for saliency in maps] == [(90, 160)] * 3


@pytest.mark.parametrize("precision", ["fp32", "tf32"])
def test_precision_fp32_makes_the_network_strict_too(monkeypatch, precision) -> None:
    monkeypatch.setattr(networks.flow_settings, "prepare_engine", lambda *_: flows.create("dis"))
    options = PredictOptions(names=["any.mp4"], precision=precision)
    (predictor,) = networks.load_predictors(
        ["motion"], "cpu", Reporter(quiet=True), options
    ).values()
    assert predictor.is_strict == (precision == "fp32")
