"""`max_side`: the frames that an engine gets, and how its flow returns to the original size."""

import numpy as np
import pytest
import torch
import torch.nn.functional as F

from vsodpipe import flows
from vsodpipe.flows.engines.resized import fit_size, upscale_flow


def interpolate(flow, size):
    planes = torch.from_numpy(flow).permute(2, 0, 1)[None]
    return F.interpolate(planes, size, mode="bilinear")[0].permute(1, 2, 0).numpy()


@pytest.mark.parametrize(
    ("size", "fitted"),
    [((7, 40), (7, 40)), ((30, 41), (29, 40)), ((67, 100), (27, 40)), ((1, 900), (1, 40))],
)
def test_the_longer_side_is_limited_and_the_other_rounded(size, fitted):
    assert fit_size(*size, 40) == fitted
    assert fit_size(*size[::-1], 40) == fitted[::-1]


def test_each_component_is_scaled_like_its_axis():
    flow = np.random.default_rng(0).normal(size=(4, 5, 2)).astype(np.float32)
    expected = interpolate(flow, (8, 15)) * (3, 2)
    np.testing.assert_allclose(upscale_flow(flow, (8, 15)), expected, atol=1e-4)


def test_frames_are_shrunk_by_averaging():
    def subtract(frame, following):
        return following[..., :2].astype(np.float32) - frame[..., :2]

    frames = 9 * np.random.default_rng(0).integers(0, 28, (3, 12, 96, 3), np.uint8)
    small = frames.reshape(3, 4, 3, 32, 3, 3).mean((2, 4))
    expected = 3 * interpolate(subtract(small[0], small[2]), (12, 96))
    (both,) = flows.create(subtract, max_side=32).clip(frames, "both", 2)
    np.testing.assert_allclose(both, [expected, -expected], atol=0.01)
