"""Failures of a training name their cause, and TF32 is named where it would help."""

import re
from copy import deepcopy
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch
from torch import nn

from helpers import fake_gpu
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.train import distributed, review
from vsodpipe.train.state import CheckpointedBlocks, create_state


@pytest.mark.parametrize(
    ("message", "explanation"),
    [
        ("NCCL error: cannot create /dev/shm/nccl-1", "NCCL_DEBUG=INFO.*--shm-size"),
        ("[gloo/transport/tcp/pair.cc:534] Connection closed by peer", "^another process died"),
        ("[gloo] Timed out waiting 1800000ms for recv", "^the ranks cannot communicate"),
    ],
)
def test_an_error_of_the_backend_is_quoted(message, explanation):
    error = distributed.explain_communication_error(RuntimeError(message), "Continue with: it")
    assert re.search(explanation, str(error)) and message in str(error)
    assert str(error).endswith(". Continue with: it")


def test_a_checkpointed_block_allows_a_second_backward_pass():
    plain = nn.Sequential(nn.Sequential(nn.Linear(3, 4), nn.BatchNorm1d(4), nn.Tanh()))
    checkpointed = deepcopy(plain)
    checkpointed.checkpoint_blocks = ("0",)
    inputs = torch.rand(5, 3, requires_grad=True)
    for network in (plain, checkpointed):
        with CheckpointedBlocks(network).enable():
            output = network(inputs).sum()
            (slope,) = torch.autograd.grad(output, inputs, create_graph=True)
            (output + slope.square().sum()).backward()
    torch.testing.assert_close(checkpointed[0][0].weight.grad, plain[0][0].weight.grad)
    torch.testing.assert_close(checkpointed.state_dict(), plain.state_dict())


def make_stage(precision):
    return replace(models.stages("ianet")["debug"], precision=precision)


def test_tf32_needs_a_gpu_that_has_it():
    arguments = nn.Conv2d(3, 1, 1), make_stage("tf32")
    with pytest.raises(UsageError, match="since Ampere, got cpu. Use --set precision=fp32"):
        create_state(*arguments, "cpu", distributed.Distributed())


@pytest.mark.parametrize(
    ("precisions", "device", "notes"),
    [(["fp32", "fp32"], "cuda", 1), (["tf32", "auto"], "cuda", 0), (["fp32"], "cpu", 0)],
)
def test_a_training_in_fp32_names_tf32_once(precisions, device, notes):
    reporter = Mock()
    job = SimpleNamespace(stages=list(map(make_stage, precisions)), device=device)
    with fake_gpu.computing():
        review._propose_tf32(job, reporter)
    assert str(reporter.say.mock_calls).count("--set precision=tf32") == notes
