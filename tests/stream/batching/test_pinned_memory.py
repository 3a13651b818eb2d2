"""When batches are pinned, and that torch recognises their memory. CUDA is imitated."""

import numpy as np
import pytest
import torch

from helpers.made_frames import Made
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.runtime import cuda, pinned_memory
from vsodpipe.stream import loader
from vsodpipe.stream.batching import handover
from vsodpipe.stream.batching.buffers import pin_batches, view_as_tensor
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.video_loader import VideoLoader

STAGE = Stage(name="t", network=None, data=Data(size=(12, 16)), batch=2)


@pytest.fixture
def pinned(monkeypatch):
    """The tensors that were allocated as pinned, in a process that uses CUDA."""
    tensors = []
    plain_empty = torch.empty

    def empty(*size, pin_memory=False, **options):
        tensor = plain_empty(*size, **options)
        if pin_memory:
            tensors.append(tensor)
        return tensor

    monkeypatch.setattr(torch, "empty", empty)
    monkeypatch.setattr(cuda, "has_context", lambda: True)
    monkeypatch.setattr(pinned_memory, "_is_refused", False)
    return tensors


def has_pinned_storage(tensor, pinned):
    """Return whether it has the very storage of a pinned tensor, not only the same memory."""
    return any(tensor.untyped_storage() is other.untyped_storage() for other in pinned)


@pytest.mark.slow
@pytest.mark.parametrize("transform", [None, dict])
@pytest.mark.parametrize("dtype", [torch.float32, torch.uint8])
@pytest.mark.parametrize("frames", [None, 3])
def test_a_slice_of_a_batch_has_the_storage_of_torch(source, pinned, transform, dtype, frames):
    options = {"transform": transform, "dtype": dtype, "frames_per_clip": frames}
    batch = next(iter(VideoLoader(VideoDataset(source.file, "train", **options), 2, threads=0)))
    assert all(has_pinned_storage(batch[key][1], pinned) for key in ("img", "flow", "gt"))


def test_a_batch_of_a_worker_has_the_storage_of_torch(pinned):
    sender = handover.BatchSender()
    sender.begin()
    tensor = torch.arange(4096.0).view(4, -1)
    batch = pin_batches(handover.BatchReceiver(1).restore, True)(sender.share(tensor))
    assert batch.equal(tensor) and has_pinned_storage(batch[1], pinned)


def test_any_view_of_an_array_becomes_the_same_view_of_its_tensor():
    owner = torch.arange(24.0).view(2, 3, 4)
    tensor = view_as_tensor(owner.numpy()[1:, :, ::2].transpose(2, 0, 1))
    assert tensor.equal(owner[1:, :, ::2].permute(2, 0, 1)) and has_pinned_storage(tensor, [owner])
    assert view_as_tensor(np.arange(3)).tolist() == [0, 1, 2]


def test_memory_is_pinned_only_once_cuda_is_in_use(source, monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: pytest.fail("this bars forks"))
    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: False)
    monkeypatch.setattr(pinned_memory, "allocate_tensor", lambda *_: pytest.fail("pinned"))
    assert len(next(iter(VideoLoader(VideoDataset(source.file, "train"), 2)))["img"]) == 2


def test_only_a_loader_that_may_pin_does(source, pinned):
    data = VideoDataset(source.file, "train")
    data[0]
    list(VideoLoader(data, 2, pin_memory=False))
    assert not pinned
    assert has_pinned_storage(next(iter(VideoLoader(data, 2)))["img"], pinned)


@pytest.mark.parametrize("may_pin", [False, True])
def test_a_training_decides_whether_to_pin(pinned, may_pin):
    list(loader.loader(loader.Clips([Made((4,))], STAGE, may_pin=may_pin), 0, 0, 0))
    assert bool(pinned) == may_pin
