"""Commands say whether the CPU computes bf16 in hardware; here with planted capabilities."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch

from vsodpipe import flows, models
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.runtime import doctor, torch_precision
from vsodpipe.train import distributed, review


@pytest.fixture
def capabilities(monkeypatch):
    found = {"avx512_f": True, "avx512_bf16": False}
    monkeypatch.setattr(torch.cpu, "get_capabilities", lambda: found, raising=False)
    monkeypatch.setattr(torch_precision, "log", Mock())
    monkeypatch.setattr(torch_precision.platform, "machine", lambda: "x86_64")
    torch_precision.warn_of_emulated_bf16.cache_clear()
    yield found
    torch_precision.warn_of_emulated_bf16.cache_clear()


@pytest.mark.parametrize("has_bf16", [True, False])
@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test_earlier_torch_is_asked_by_architecture(monkeypatch, machine, has_bf16):
    is_arm = machine == "aarch64"
    old_torch = Mock(cpu=Mock(["_is_avx512_bf16_supported"]))
    old_torch.cpu._is_avx512_bf16_supported.return_value = has_bf16 and not is_arm
    # oneDNN also supports bf16 where it emulates it with AVX-512
    old_torch.ops.mkldnn._is_mkldnn_bf16_supported.return_value = has_bf16 or not is_arm
    monkeypatch.setattr(torch_precision, "torch", old_torch)
    monkeypatch.setattr(torch_precision.platform, "machine", lambda: machine)
    assert torch_precision.has_cpu_bf16() == has_bf16


@pytest.mark.parametrize("name", ["amx_bf16", "avx512_bf16", "bf16", "avx2"])
def test_raft_warns_of_emulation_and_doctor_names_it(capabilities, name):
    capabilities[name] = True
    is_emulated = name == "avx2"
    flows.create("raft_small", untrained=True, precision="bf16")
    assert torch_precision.log.warning.call_count == is_emulated
    (check,) = (check for check in doctor.check_environment() if check.name == "CPU bf16")
    assert check.found.startswith("emulated" if is_emulated else "in hardware")


def test_the_cpu_of_a_client_says_nothing_about_its_workers(capabilities):
    settings = {"precision": "bf16", "untrained": True}
    engine, spec = create_engine("raft_small", settings, cluster="tcp://127.0.0.1:1")  # not opened
    assert engine.fingerprint["precision"] == spec.options["precision"] == "bf16"
    assert not torch_precision.log.warning.called


@pytest.mark.parametrize(
    ("names", "precision", "device", "has_bf16", "notes", "warnings"),
    [
        (["pretrain", "finetune"], "auto", "cpu", True, 1, 0),
        (["cpu"], "auto", "cpu", True, 0, 0),
        (["finetune"], "auto", "cpu", False, 0, 0),
        (["finetune"], "auto", "cuda", True, 0, 0),
        (["finetune"], "bf16", "cpu", True, 0, 0),
        (["finetune"], "bf16", "cpu", False, 0, 1),
        (["finetune"], "bf16", "cuda", False, 0, 0),
    ],
)
def test_advice_of_a_training(capabilities, names, precision, device, has_bf16, notes, warnings):
    capabilities["amx_bf16"] = has_bf16
    stages = [replace(models.stages("dpa")[name], precision=precision) for name in names]
    ranks = distributed.Distributed()
    job = SimpleNamespace(model="dpa", stages=stages, device=device, ranks=ranks)
    reporter = Mock()
    review._review_cpu_bf16(job, reporter)
    assert str(reporter.say.mock_calls).count("--set precision=bf16") == notes
    assert torch_precision.log.warning.call_count == warnings


def test_no_gain_is_promised_on_arm(capabilities, monkeypatch):
    capabilities["bf16"] = True
    monkeypatch.setattr(torch_precision.platform, "machine", lambda: "arm64")
    assert "may be slower" in doctor._check_bf16().found
    stages = [models.stages("dpa")["finetune"]]
    job = SimpleNamespace(model="dpa", stages=stages, device="cpu", ranks=distributed.Distributed())
    reporter = Mock()
    review._review_cpu_bf16(job, reporter)
    assert not reporter.say.called
