"""Each kind of correlation volume, compared with torchvision's."""

from functools import partial

import pytest
import torch
import torch.nn.functional as F
from torchvision.models.optical_flow.raft import CorrBlock

from vsodpipe.flows.engines.raft import cells
from vsodpipe.flows.engines.raft import volume as volumes
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.engines.raft.cpu import volume as cpu_volumes
from vsodpipe.flows.engines.raft.cpu.backend import CpuBackend
from vsodpipe.flows.engines.raft.stream import EncodedFrame

SIZE = (9, 14)
CHANNELS = 5
LEVELS = 3
RADIUS = 4
BACKENDS = {"": CpuBackend("cpu"), " on a GPU": Backend("cpu")}
KINDS = {
    kind + place: partial(backend.create_volume, kind)
    for kind in ("full", "on demand")
    for place, backend in BACKENDS.items()
}


def encode(features):
    """Return a frame with the pyramid of `features`, (C, h, w)."""
    pyramid = (F.avg_pool2d(features, 2**level) for level in range(LEVELS))
    return EncodedFrame(None, features.shape[1:], [level.flatten(1).t() for level in pyramid])


@pytest.mark.parametrize("has_blocks", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_lookups_equal_those_of_torchvision(kind, has_blocks, monkeypatch):
    if has_blocks:  # as for large frames
        monkeypatch.setattr(cpu_volumes, "_BLOCK_WINDOWS", 100)
        monkeypatch.setattr(cpu_volumes._CountingCellGrid, "block_bytes", 20_000)
        monkeypatch.setattr(cells.CellGrid, "block_bytes", 30_000)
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
            assert (windows - expected[first:stop]).abs().max() < 1e-4

    pairs = [(frames[0], frames[1]), (frames[1], frames[2])]
    volume.fill(pairs)
    check_lookups([0, 1], [1, 2])
    volume.reverse(pairs)
    check_lookups([1, 2], [0, 1])
    volume.fill([(frames[2], frames[3]), (frames[3], frames[0])])
    check_lookups([2, 3], [3, 0])


CENTRES = {
    "random": lambda noise: noise * 20 + 10,
    "whole pixels": lambda noise: (noise * 20 + 10).round(),
    "far outside": lambda noise: noise * 1e30,
    "one target": lambda noise: torch.full_like(noise, 7.25),
    "NaN": lambda noise: (noise * 9).masked_fill(noise > 1, torch.nan),
    "infinite": lambda noise: noise * 9 / (noise.abs() < 1),
}


@pytest.mark.parametrize("case", CENTRES)
@pytest.mark.parametrize(("size", "radius"), [((17, 30), 4), ((24, 16), 3)])
@pytest.mark.parametrize("kind", ["on demand", "on demand on a GPU"])
def test_lookups_on_demand_equal_the_full_volume_for_any_flow(kind, size, radius, case):
    features = torch.randn(2, CHANNELS, *size)
    centres = CENTRES[case](torch.randn(1, 2, *size))
    windows = []
    for name in (kind, "full"):
        volume = KINDS[name](1, size, LEVELS, radius, features)
        volume.fill([tuple(map(encode, features))])
        windows.append(volume.lookup(centres))
    torch.testing.assert_close(*windows, equal_nan=True)
    assert torch.equal(windows[0].isfinite().all(1), centres.isfinite().all(1))


@pytest.mark.parametrize("side", [1, 7, 8, 13])
def test_transpose_in_place(side):
    square = torch.arange(side * side, dtype=torch.float32).view(side, side)
    expected = square.t().clone()
    cpu_volumes._transpose_in_place(square, block=4)
    assert torch.equal(square, expected)


@pytest.mark.parametrize("shape", [(3, 4, 4), (3, 2, 4, 4)])
def test_on_apple_gpus_no_product_is_written_into_a_slice(shape, monkeypatch):
    class OnApple(torch.Tensor):
        device = torch.device("mps")

    left, right, _ = torch.randn(shape)
    expected = left @ right
    out = torch.zeros(shape)
    for name in ("mm", "bmm"):  # as on macOS 14
        monkeypatch.setattr(torch, name, lambda left, right, out=None: left @ right)
    cells.multiply_into(out[1].as_subclass(OnApple), left, right)
    assert torch.equal(out[1], expected)
