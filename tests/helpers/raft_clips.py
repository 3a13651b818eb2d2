"""Synthetic clips, untrained networks, and comparison of flow."""

from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torchvision.models import optical_flow

NAMES = ("raft_large", "raft_small")
Clip = list[NDArray[np.uint8]]
State = dict[str, torch.Tensor]


def made_clip(seed: int, count: int, height: int, width: int) -> Clip:
    """Return a smooth texture that moves by (3, 2) pixels per frame, with noise.

    The fixtures in tests/parity were made with this clip.
    """
    rng = np.random.default_rng(seed)
    cells = rng.uniform(0, 255, (height // 8 + count, width // 8 + count, 3))
    blocks = np.kron(cells, np.ones((8, 8, 1)))
    texture = sum(np.roll(blocks, (y, x), (0, 1)) for y in range(6) for x in range(6)) / 36
    moved = (texture[2 * t : 2 * t + height, 3 * t : 3 * t + width] for t in range(count))
    noisy = (frame + rng.normal(0, 2, frame.shape) for frame in moved)
    return [np.clip(frame, 0, 255).astype(np.uint8) for frame in noisy]


def network(name: str) -> optical_flow.RAFT:
    """Return torchvision's untrained network, the same in every run; its flow is a few pixels."""
    torch.manual_seed(0)
    model = getattr(optical_flow, name)(weights=None).eval()
    with torch.no_grad():
        model.update_block.flow_head.conv2.weight *= 0.1
    return model


def assert_same_flow(found: Any, expected: Any) -> None:
    """Compare within 1e-3 px and 1e-5 of the largest flow."""
    expected = np.asarray(expected)
    largest = np.abs(expected).max()
    np.testing.assert_allclose(found, expected, rtol=0, atol=1e-3 + 1e-5 * largest)
