"""Each use of another library's internals has a test here that fails when the library changes."""

import pickle
import subprocess
import sys

import numcodecs.blosc
import numpy as np
import pytest
import torch
import zarr
from torch import nn
from torch.utils.data import default_collate
from torchvision import tv_tensors
from torchvision.models.optical_flow import raft
from torchvision.transforms import v2
from typer.core import TyperCommand, TyperGroup

import vsodpipe as vp
from helpers.stores import pack_train
from helpers.systems import needs_posix
from vsodpipe.io import remote, torch_file
from vsodpipe.models import optimisers
from vsodpipe.store.reader import Store
from vsodpipe.stream.transforms import fast_types


@pytest.fixture
def store_url(one_store):
    return str(one_store / "TINY_train.zarr")


def test_the_pytree_of_torch_lets_transforms_into_a_batch(store_url):
    batch = next(iter(vp.VideoLoader(vp.VideoDataset(store_url), batch_size=2, num_workers=0)))
    flipped = v2.RandomHorizontalFlip(1)(batch)
    assert all(torch.equal(flipped[key], batch[key].flip(-1)) for key in ("img", "gt"))


def test_the_collate_map_of_torch_lists_sizes_by_sample(store_url):
    dataset = vp.VideoDataset(store_url)
    assert default_collate([dataset[n] for n in range(3)])["size"] == [(48, 64)] * 3


def test_the_restricted_unpickler_of_torch_reads_old_files_and_no_code(tmp_path):
    file = tmp_path / "old.pth"
    torch.save({"weight": torch.arange(3)}, file, _use_new_zipfile_serialization=False)
    assert torch_file.load_safely(file)["weight"].tolist() == [0, 1, 2]
    torch.save({"code": print}, file, _use_new_zipfile_serialization=False)
    with pytest.raises(pickle.UnpicklingError):
        torch_file.load_safely(file)


@pytest.mark.slow
def test_raft_and_weights_work_without_the_modules_that_import_internals(tmp_path):
    program = """
import sys, numpy as np, torch
sys.modules["vsodpipe.io.torch_legacy"] = None
from torchvision.models.optical_flow import raft_small
from vsodpipe import flows
torch.save(raft_small().state_dict(), "raft.pth")
engine = flows.create("raft_small", weights="raft.pth", updates=1, device="cpu")
print(len(list(engine.clip(np.zeros((2, 128, 128, 3), np.uint8)))))
"""
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == "1\n", done.stderr


def test_adam_on_the_cpu_asks_no_gpu_for_its_stream(monkeypatch):
    network = nn.Linear(1, 1)
    optimiser = optimisers.build_optimiser(network, optimisers.Optim())
    network(torch.ones(1)).backward()
    monkeypatch.setattr(torch.accelerator, "current_accelerator", lambda **_: torch.device("cuda"))
    monkeypatch.setattr(torch.accelerator, "current_stream", lambda: pytest.fail("asked"))
    optimiser.step()
    assert optimiser.state[network.weight]["step"] == 1


@pytest.mark.skipif(not torch.version.cuda, reason="needs torch's CUDA build")
def test_torch_tells_whether_a_gpu_has_a_context():
    assert callable(torch._C._cuda_hasPrimaryContext)


def test_a_sequential_runs_the_callables_in_its_modules():
    container = nn.Sequential()
    vars(container)["_modules"] = {"0": abs}
    assert container(-2) == 2


def test_a_module_runs_the_methods_and_layers_of_its_instance():
    block = raft.FlowHead(in_channels=2, hidden_size=2)
    block.conv1 = block.conv2 = nn.Identity()  # as for Winograd convolutions
    assert block(torch.ones(1)) == 1
    block.forward = abs  # as for gradient checkpointing
    assert block(-2) == 2


def test_torchvision_takes_a_kernel_for_its_own_masks(store_url):
    def subsample(sample):
        sample = {**sample, "gt": tv_tensors.Mask(sample["gt"].as_subclass(torch.Tensor))}
        for key in ("img", "gt"):
            sample[key] = v2.functional.uniform_temporal_subsample(sample[key], 2)
        return sample

    assert len(vp.VideoDataset(store_url, frames_per_clip=4, transform=subsample)[0]["gt"]) == 2


def test_torchvision_finds_kernels_and_options_of_stand_in_types():
    from torchvision.transforms.v2.functional._utils import _get_kernel

    image = fast_types.Image(torch.zeros(3, 4, 4, dtype=torch.uint8))
    assert v2.ToDtype({tv_tensors.Image: torch.float32})(image).dtype == torch.float32
    kernel = _get_kernel(v2.functional.adjust_brightness, fast_types.Image)
    assert kernel is not _get_kernel(v2.functional.adjust_brightness, tv_tensors.Image)


@pytest.mark.slow
@pytest.mark.parametrize("compression", ["jpeg", "video"])
def test_zarr_calls_our_codecs(source, tmp_path, compression):
    url = pack_train(source, tmp_path / "s.zarr", compression=compression).path
    assert np.array_equal(zarr.open_group(url, mode="r")["img"][1], Store(url).read(0, 1, "img"))


@pytest.mark.slow
def test_blosc_has_a_switch_for_its_threads():
    program = "import numcodecs.blosc; numcodecs.blosc.use_threads"  # before vsodpipe sets it
    subprocess.run([sys.executable, "-c", program], check=True)
    assert numcodecs.blosc.use_threads is False


@needs_posix("colons in file names")
def test_fsspec_opens_a_name_with_two_colons(tmp_path):
    (tmp_path / "a::b.txt").write_text("text")
    assert remote.read_file(f"file://{tmp_path}/a::b.txt") == b"text"


def test_typer_has_the_methods_that_the_help_pages_override():
    assert callable(TyperGroup.list_commands)
    assert callable(TyperCommand.format_help)
