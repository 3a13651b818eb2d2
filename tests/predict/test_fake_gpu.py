"""Maps of every network on a GPU that only knows shapes: one device, and no waiting before them."""

from collections.abc import Callable
from threading import Event
from typing import Any

import pytest
from torch import Tensor, nn
from torch._subclasses import FakeTensorMode

from helpers.batches import get_debug_stage, make_debug_batch
from helpers.fake_gpu import GPU, place, present, watched
from vsodpipe import models
from vsodpipe.models.recipe import Stage
from vsodpipe.predict.inference import frame_predictor
from vsodpipe.predict.inference.frame_predictor import FramePredictor, ReferenceEncoder, eval_mode


class Read(Exception):
    """A result goes to the host."""


# `objects` chooses its crops by the data: see test_apple_gpu.py
@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in models.names() if name != "objects"])
def test_maps_have_one_device_and_no_waiting(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def read(maps: Tensor) -> Tensor:
        assert maps.device == GPU and maps.shape[-2:] == (50, 70)
        raise Read

    monkeypatch.setattr(frame_predictor, "start_copy_to_host", read)
    stage = get_debug_stage(name)
    network = models.load(name).build(stage.network)
    with FakeTensorMode(), present():
        place(network)
        predictor = FramePredictor(name, network, stage, "cuda:0", 2, None, Event(), print)
        clips = make_debug_batch(stage, "clip")
        samples = [{key: clips[key][n] for key in ("img", "flow") if key in clips} for n in (0, 1)]
        references = [clips[key].to(GPU) for key in stage.data.inputs if key.startswith("ref_")]
        with watched(), pytest.raises(Read):
            predictor._predict_samples(samples, asked(network, stage, references), (50, 70))


def asked(network: nn.Module, stage: Stage, references: list[Tensor]) -> Callable[..., Any]:
    """Return how a network is asked for maps, as `FramePredictor` does for its videos."""
    own = [key for key in stage.data.inputs if not key.startswith("ref_")]
    if not isinstance(network, ReferenceEncoder):
        return lambda batch: network(*(batch[key] for key in own), *references)
    with eval_mode(network):
        kept = network.remember(*(x[:1] for x in references))
    return lambda batch: network.segment(*(batch[key] for key in own), kept)
