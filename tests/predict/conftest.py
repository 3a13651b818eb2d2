"""Fixtures with which inference takes milliseconds."""

from dataclasses import replace

import pytest
from torch import nn

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.models.recipe import Data
from vsodpipe.predict.inputs.object_motion import ObjectMotion


class RedAndFlow(nn.Module):
    """Its logits are the red level plus the first channel of the flow, from a 1x1 convolution."""

    returns_probabilities = False

    def forward(self, img, flow):
        return nn.functional.conv2d(img[:, :1], img.new_ones(1, 1, 1, 1)) + flow[:, :1]


@pytest.fixture
def weightless(tmp_path, monkeypatch):
    """The checkpoint of `RedAndFlow`, which sees single frames at 16x24."""
    monkeypatch.setattr(models, "_registered", {})
    saved = vp.Predictor(RedAndFlow()).saved
    file = tmp_path / "weightless.pt"
    file.write_bytes(b"no weights")
    stage = replace(saved.stage, data=Data(size=(16, 24), sample="frame"))
    return replace(saved, file=file, stage=stage)


@pytest.fixture
def all_objects_move(monkeypatch):
    """Skip the search for static objects, whose RANSAC takes long on frames of noise."""
    monkeypatch.setattr(
        ObjectMotion, "find_static_objects", lambda _, img, masks: [False] * len(masks)
    )
