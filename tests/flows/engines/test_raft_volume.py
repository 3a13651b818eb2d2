"""Each kind of correlation volume, compared with torchvision's."""

from functools import partial

import pytest
import torch
import torch.nn.functional as F
from torchvision.models.optical_flow.raft import CorrBlock

from vsodpipe.flows.engines.raft import volume as volumes
from vsodpipe.flows.engines.raft.stream import EncodedFrame

SIZE = (9, 14)
CHANNELS = 5
LEVELS = 3
RADIUS = 4
KINDS = {kind: partial(volumes.create_volume, kind) for kind in volumes.KINDS}
KINDS["full on a GPU"] = volumes.FullVolume


def encode(features):
    """Return a frame with the pyramid of `features`, (C, h, w)."""
    pyramid = (F.avg_pool2d(features, 2**level) for level in range(LEVELS))
    return EncodedFrame(None, SIZE, [level.flatten(1).t() for level in pyramid])


@pytest.mark.parametrize("has_blocks", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_lookups_equal_those_of_torchvision(kind, has_blocks, monkeypatch):
    if has_blocks:  # as for large frames
        monkeypatch.setattr(volumes, "count_block_rows", lambda *_: 15 if kind == "half" else 100)
        monkeypatch.setattr(volumes, "_MAX_GRID_SAMPLE_BATCH", 200)
    features = torch.randn(4, CHANNELS, *SIZE)
    frames = [encode(frame) for frame in features]
    volume = KINDS[kind](2, SIZE, LEVELS, RADIUS, features)
    reference = CorrBlock(num_levels=LEVELS, radius=RADIUS)
    centres = torch.rand(2, 2, *SIZE) * 32 - 10  # also across and beyond the borders
    centres[..., 0, :2] = torch.tensor([-3e9, 3e9])

    def check_lookups(sources, targets):
        reference.build_pyramid(features[sources], features[targets])
        for first, stop in ((0, 2), (1, 2), (0, 1)):
            centres.add_(0.3 * torch.randn_like(centres))  # some leave their pixel
            expected = reference.index_pyramid(centres.clamp(-99, 99)) * CHANNELS**0.5
            windows = volume.lookup(centres[first:stop], first)
            assert windows.shape == expected[first:stop].shape
            assert (windows - expected[first:stop]).abs().max() < (1e-2 if kind == "half" else 1e-4)

    pairs = [(frames[0], frames[1]), (frames[1], frames[2])]
    volume.fill(pairs)
    check_lookups([0, 1], [1, 2])
    volume.reverse(pairs)
    check_lookups([1, 2], [0, 1])
    volume.fill([(frames[2], frames[3]), (frames[3], frames[0])])
    check_lookups([2, 3], [3, 0])


@pytest.mark.parametrize("sign", [1, -1])
def test_half_precision_saturates(sign):
    features = torch.full((CHANNELS, *SIZE), 1e3)
    volume = KINDS["half"](1, SIZE, LEVELS, 0, features)
    volume.fill([(encode(features), encode(sign * features))])
    assert volume.lookup(torch.zeros(1, 2, *SIZE)).unique().tolist() == [sign * 65504]


@pytest.mark.parametrize("side", [1, 7, 8, 13])
def test_transpose_in_place(side):
    square = torch.arange(side * side, dtype=torch.float32).view(side, side)
    expected = square.t().clone()
    volumes._transpose_in_place(square, block=4)
    assert torch.equal(square, expected)
