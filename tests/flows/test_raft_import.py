"""The same programs with torchvision's RAFT and with `vsodpipe.raft`."""

import copy
import io
import warnings
import weakref
from unittest import mock

import numpy as np
import pytest
import torch
from torch import nn
from torch.autograd import forward_ad
from torch.nn.utils import parametrize, vector_to_parameters
from torchvision.models import optical_flow

from helpers.raft_clips import NAMES, made_clip
from vsodpipe import raft
from vsodpipe.errors import WeightsError
from vsodpipe.flows.engines.raft import adapter, clip, equivalence, plan, stream
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.engines.raft.cpu import winograd
from vsodpipe.flows.engines.raft.cpu.backend import CpuBackend, _CentredNorm

HAS_TORCHSCRIPT = hasattr(torch.jit, "script")


def make_pairs(count=1):
    frames = torch.from_numpy(np.stack(made_clip(0, count + 1, 128, 136))).movedim(-1, 1)
    return optical_flow.Raft_Small_Weights.DEFAULT.transforms()(frames[:-1], frames[1:])


@torch.no_grad()
def infer(model):
    first, second = (3 * frames for frames in make_pairs())  # programs exceed -1..1
    return model.to("cpu").eval()(first, second, num_flow_updates=2)


def infer_batch(model):
    first, second = make_pairs(3)
    first[1] = torch.nan
    with torch.inference_mode():
        return model.eval()(image1=first, image2=2 * second, num_flow_updates=3)


def use_frozen_in_loss(model):
    scale = torch.ones((), requires_grad=True)
    flows = model.eval().requires_grad_(False)(*make_pairs())
    (scale * flows[-1].mul_(2)).mean().backward()
    return [*flows, scale.grad]


def differentiate_frames(model):
    first, second = make_pairs()
    flows = model.eval().requires_grad_(False)(first, second.requires_grad_(), 2)
    flows[-1].sum().backward()
    return [*flows, second.grad]


def train_and_validate(model):
    before = infer(model)
    sum(flow.abs().mean() for flow in model.train()(*make_pairs(), 2)).backward()
    torch.optim.SGD(model.parameters(), 1e-3).step()
    return [*before, *infer(model), *(weight.grad for weight in model.parameters())]


def change_weights(model):
    flows = infer(model)
    head = model.update_block.flow_head
    head.conv2.weight.data.mul_(0.5)
    flows += infer(model)
    head.conv2.bias.detach().numpy()[1] += 0.1
    flows += infer(model)
    vector_to_parameters(torch.tensor([0.2, -0.3]), [head.conv2.bias])
    flows += infer(model)
    for key, buffer in model.named_buffers():
        if key.endswith("running_var"):
            buffer.data.mul_(2)
    return flows + infer(model)


def copy_and_save(model):
    flows = infer(model)
    file = io.BytesIO()
    torch.save(model, file)
    loaded = torch.load(io.BytesIO(file.getvalue()), weights_only=False)
    twin = copy.deepcopy(model)
    twin.update_block.flow_head.conv2.bias.data += 0.1
    return [*flows, *infer(loaded), *infer(twin), *model.state_dict().values()]


def read_features(model):
    features = []
    with model.feature_encoder.register_forward_hook(lambda *call: features.append(call[2])):
        infer(model)
    return features + infer(model)


@torch.no_grad()
def export(model):
    pair = make_pairs()
    model.eval()
    with warnings.catch_warnings(action="ignore"):  # of torch about itself
        scripted = torch.jit.script(model)(*pair, 1) if HAS_TORCHSCRIPT else []
        compiled = torch.compile(model, backend="eager", fullgraph=True)(*pair, 1)
        exported = torch.export.export(model, (*pair, 1)).module()(*pair, 1)
    return scripted + compiled + exported + infer(model)


ENGINE_CALLS = {
    infer_batch: 1,
    use_frozen_in_loss: 1,
    differentiate_frames: 0,
    train_and_validate: 2,
    change_weights: 5,
    copy_and_save: 3,
    read_features: 1,
}


@pytest.mark.parametrize(
    ("name", "program", "engine_calls"),
    [
        ("raft_small", infer, 1),
        pytest.param("raft_small", export, 1, marks=pytest.mark.slow),
        *(
            pytest.param(name, *case, marks=pytest.mark.slow)
            for name in NAMES
            for case in ENGINE_CALLS.items()
        ),
    ],
)
def test_a_program_has_the_same_results_with_both_imports(name, program, engine_calls):
    results = []
    with mock.patch.object(adapter, "compute_flows", wraps=adapter.compute_flows) as engine:
        for module in (raft, optical_flow):
            torch.manual_seed(0)
            model = getattr(module, name)(weights=None, progress=False)
            assert isinstance(model, optical_flow.RAFT) and model.training
            model.update_block.flow_head.conv2.weight.data *= 0.1
            results.append(program(model) + [torch.rand(1)])
    assert engine.call_count == engine_calls
    for found, expected in zip(*results, strict=True):
        torch.testing.assert_close(found, expected, rtol=1e-5, atol=1e-3, equal_nan=True)
        assert found.is_contiguous() == expected.is_contiguous()
        assert found.is_inference() == expected.is_inference()


@pytest.fixture
def model():
    return raft.raft_small().eval().requires_grad_(False)


CHANGES = {
    "mode": lambda model: model.context_encoder.layer1.train(),
    "gradient": lambda model: model.update_block.flow_head.requires_grad_(),
    "dtype": lambda model: model.update_block.double(),
    "setting": lambda model: setattr(model.feature_encoder.convnormrelu[1], "eps", 0.1),
    "part": lambda model: setattr(model.update_block.flow_head, "relu", nn.GELU()),
    "bias": lambda model: setattr(model.update_block.flow_head.conv1, "bias", None),
    "method": lambda model: setattr(model.corr_block, "_compute_corr_volume", torch.mul),
    "hook": lambda model: model.update_block.flow_head.register_forward_pre_hook(print),
    "parametrisation": lambda model: parametrize.register_parametrization(
        model.feature_encoder.conv, "weight", nn.Tanh()
    ),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_changed_model_is_left_to_torchvision(model, change):
    assert equivalence.can_use_engine(model, *make_pairs(), 1)
    CHANGES[change](model)
    assert not equivalence.can_use_engine(model, *make_pairs(), 1)


def test_a_call_that_gains_nothing_says_why_once(model, caplog):
    equivalence._warn_once.cache_clear()
    first, second = make_pairs()
    model.requires_grad_()
    equivalence.can_use_engine(model, first, second.clone().requires_grad_(), 1)
    equivalence.can_use_engine(model.train(), first, second, 1)
    assert not caplog.messages, "these calls are meant to have gradients"
    for _ in range(2):
        equivalence.can_use_engine(model.eval(), first, second, 1)
        with torch.no_grad(), torch.autocast("cpu"):
            equivalence.can_use_engine(model, first, second, 1)
    about_gradients, about_autocast = caplog.messages
    assert "torch.no_grad()" in about_gradients and "autocast is on" in about_autocast


def test_running_out_of_memory_has_the_words_of_torch(model, monkeypatch):
    monkeypatch.setattr(plan, "get_memory_budget", lambda *_: 1)
    with pytest.raises(torch.OutOfMemoryError, match="CPUAllocator: can't allocate.*smaller batch"):
        model(*make_pairs(2))
    error = adapter._make_memory_error(torch.device("cuda:1"), make_pairs()[0], None)
    assert str(error).startswith("CUDA out of memory.") and "batch" not in str(error)
    monkeypatch.undo()
    monkeypatch.setattr(stream, "_run_encoder", mock.Mock(side_effect=MemoryError("its words")))
    monkeypatch.setattr(clip.gc, "collect", lambda: 0)
    with pytest.raises(torch.OutOfMemoryError, match="^its words. RAFT"):
        model(*make_pairs())


@pytest.mark.parametrize("setting", [pytest.param("high", marks=pytest.mark.slow), "medium"])
def test_convolutions_are_no_matrix_products_while_a_cpu_rounds_these(model, monkeypatch, setting):
    if setting == "high" and not hasattr(torch.cpu, "get_capabilities"):
        pytest.skip("this torch cannot be told of AMX")
    expected = infer(model)
    capabilities = {"amx_bf16": True, "amx_fp16": True}
    monkeypatch.setattr(torch.cpu, "get_capabilities", lambda: capabilities, raising=False)
    monkeypatch.setattr(winograd, "Convolution", None)  # the network is not built again
    products = mock.Mock(wraps=torch.bmm)
    monkeypatch.setattr(torch, "bmm", products)
    # a stand-in, so that this CPU rounds nothing
    matmul = mock.Mock(fp32_precision={"high": "tf32", "medium": "bf16"}[setting])
    monkeypatch.setattr(type(torch.backends.mkldnn), "matmul", matmul)
    torch.testing.assert_close(infer(model), expected, rtol=0, atol=1e-3)
    assert not products.called


def test_other_modes_of_torch_are_left_to_torchvision(model):
    """This also covers the internals of torch that tell of these modes."""
    first, second = make_pairs()
    answers = []

    def ask(frames):
        answers.append(equivalence.can_use_engine(model, frames, second, 1))
        return frames

    with torch.autocast("cpu"):
        ask(first)
    with nn.modules.module.register_module_forward_hook(print):
        ask(first)
    with mock.patch.object(optical_flow.raft.CorrBlock, "index_pyramid"):
        ask(first)
    with mock.patch.object(nn.InstanceNorm2d, "forward"):
        ask(first)
    assert not equivalence.can_use_engine(model, first, second.clone().requires_grad_(), 1)
    torch.vmap(ask)(first[None])
    with warnings.catch_warnings(action="ignore"):  # TorchScript, which both use, is deprecated
        if HAS_TORCHSCRIPT:
            torch.jit.trace(ask, first, check_trace=False)
        with forward_ad.dual_level():
            ask(forward_ad.make_dual(first, second))
    ask(first)
    assert answers == [False] * (6 + HAS_TORCHSCRIPT) + [True]


def test_errors_are_those_of_torchvision(model):
    first, second = make_pairs()
    for pair, message in [
        ((first, second[..., :128]), "should have the same shape"),
        ((first[..., 1:], second[..., 1:]), "divisible by 8"),
        ((first[..., :16], second[..., :16]), "too small"),
        ((first[0], second[0]), "not enough values"),
    ]:
        with pytest.raises(ValueError, match=message):
            model(*pair)
    with pytest.raises(KeyError, match="DEFALT"):
        raft.raft_small(weights="DEFALT")
    with pytest.raises(TypeError, match="Raft_Small_Weights"):
        raft.raft_small(weights=raft.Raft_Large_Weights.DEFAULT)


@pytest.mark.slow
def test_weights_are_named_as_in_torchvision_or_by_a_file(model, tmp_path, monkeypatch):
    state = model.state_dict()
    monkeypatch.setattr(raft.Raft_Small_Weights, "get_state_dict", lambda *_, **__: state)
    file = tmp_path / "raft.pth"
    torch.save(state, file)
    for weights in (raft.Raft_Small_Weights.DEFAULT, "Raft_Small_Weights.C_T_V1", file, str(file)):
        torch.testing.assert_close(raft.raft_small(weights=weights).state_dict(), state)
    other = raft.raft_small().state_dict()
    torch.testing.assert_close(raft.raft_small(other).state_dict(), other)
    with pytest.warns(UserWarning, match="deprecated"):
        torch.testing.assert_close(raft.raft_small(pretrained=True).state_dict(), state)
    with pytest.raises(WeightsError, match="weights of raft_small"):
        raft.raft_large(weights=file)
    with pytest.raises(WeightsError, match="missing.pth"):
        raft.raft_small(weights="missing.pth")


@pytest.mark.slow
def test_frames_need_no_memory_for_the_full_volume(model, monkeypatch):
    expected = infer(model)
    create_volume = CpuBackend.create_volume

    def refuse_full(backend, kind, *arguments):
        if kind == "full":
            raise torch.OutOfMemoryError
        return create_volume(backend, kind, *arguments)

    monkeypatch.setattr(CpuBackend, "create_volume", refuse_full)
    torch.testing.assert_close(infer(model), expected, rtol=0, atol=1e-3)
    monkeypatch.setattr(plan, "get_memory_budget", lambda *_: 1)
    with pytest.raises(torch.OutOfMemoryError, match="136x128"):
        infer(model)


@pytest.mark.slow
def test_the_copy_of_the_weights_lasts_until_the_model_leaves_its_device(model):
    infer(model)
    snapshot = weakref.ref(adapter._snapshots[model])
    infer(model)
    assert adapter._snapshots[model] is snapshot()
    model.to("meta")
    assert snapshot() is None


def test_a_changed_bias_outdates_the_copy_of_the_weights(model):
    weights = equivalence.list_weights(model)
    with torch.no_grad():
        snapshot = adapter._Snapshot("raft_small", weights)
    assert snapshot.has_weights(weights)
    model.update_block.flow_head.conv2.bias.data[0] += 1
    assert not snapshot.has_weights(weights)


@pytest.mark.parametrize("count", [1, 2])
def test_the_norm_is_exact_on_flat_areas_and_mixes_no_frames(count):
    images = torch.full((count, 8, 128, 128), 3.3).contiguous(memory_format=torch.channels_last)
    images[..., :9, :9] = 1
    images[1:] *= 2
    expected = nn.functional.instance_norm(images.double()).float()
    torch.testing.assert_close(_CentredNorm(8)(images), expected, rtol=0, atol=5e-4)


def test_a_gpu_upsamples_as_torchvision():
    torch.manual_seed(0)
    flow, mask = torch.randn(2, 2, 3, 4), torch.randn(2, 576, 3, 4)
    found = Backend("cuda").upsample_flow(flow, mask)
    expected = optical_flow.raft.upsample_flow(flow, mask)
    torch.testing.assert_close(found, expected)
