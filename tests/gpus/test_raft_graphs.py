"""RAFT's Triton kernels and CUDA graphs, which only a real card runs."""

import copy
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from unittest import mock

import numpy as np
import pytest
import torch

import vsodpipe as vp
from gpus.calls import GPU, needs_real_gpu
from helpers.raft_clips import NAMES, made_clip, network
from vsodpipe import raft
from vsodpipe.flows.engines.raft import adapter
from vsodpipe.flows.engines.raft.stream import StreamingRaft

pytestmark = [pytest.mark.cuda, needs_real_gpu]


def count_replays():
    replay = torch.cuda.CUDAGraph.replay
    return mock.patch.object(torch.cuda.CUDAGraph, "replay", autospec=True, side_effect=replay)


def create_engine(name, **options):
    weights = network(name).state_dict()
    options |= {"updates": 4, "device": GPU, "batch": 4, "compile": True}
    return vp.flows.create(name, weights=weights, **options)


@torch.no_grad()
def compute_reference(name, clip):
    images = torch.from_numpy(np.stack(clip)).to(GPU).permute(0, 3, 1, 2) / 127.5 - 1
    flow = network(name).to(GPU)(images[:-1], images[1:], 4)[-1]
    return flow.permute(0, 2, 3, 1).cpu().numpy()


def compute_videos(name, precision, tolerance):
    """Two videos take turns, so that a graph serves two volumes. A third has another size."""
    engine = create_engine(name, precision=precision)
    clips = [made_clip(seed, 24, 128, 136) for seed in (1, 2)] + [made_clip(3, 24, 136, 200)]
    with count_replays() as replays:
        results = [*zip(*zip(*map(engine.clip, clips[:2]), strict=True), strict=True)]
        results.append(list(engine.clip(clips[2])))
    for found, clip in zip(results, clips, strict=True):
        np.testing.assert_allclose(found, compute_reference(name, clip), rtol=0, atol=tolerance)
    again = list(copy.deepcopy(engine).clip(clips[1]))
    assert np.array_equal(again, results[1]), "a replay has the bits of a first run"
    return replays.call_count


@pytest.mark.parametrize(
    ("precision", "tolerance"), [("fp32", 1e-3), ("tf32", 0.05), ("fp16", 0.05)]
)
@pytest.mark.parametrize("name", NAMES)
def test_graphs_give_the_flow_of_torchvision(gpus, name, precision, tolerance):
    assert gpus.call(compute_videos, name, precision, tolerance, given=GPU) > 20


def call_from_threads_and_streams():
    """`vsodpipe.raft` has no option that selects the backend."""
    adapter.choose_backend = partial(adapter.choose_backend, compile=True)
    reference = network("raft_large").to(GPU)
    model = raft.raft_large(weights=reference.state_dict()).eval().to(GPU)
    pairs = torch.rand(16, 2, 1, 3, 128, 136, device=GPU)
    torch.cuda.synchronize(GPU)

    @torch.no_grad()
    def estimate(pair):
        with torch.cuda.stream(torch.cuda.Stream(GPU)):
            flows = model(*pair, 3)
            torch.cuda.current_stream(GPU).synchronize()
        return flows

    with count_replays() as replays, ThreadPoolExecutor(2) as pool:
        results = [estimate(pairs[0]), *pool.map(estimate, pairs[1:])]
    with torch.no_grad():
        for pair, found in zip(pairs, results, strict=True):
            torch.testing.assert_close(found, reference(*pair, 3), rtol=0, atol=1e-3)
    with torch.cuda.device(GPU), torch.cuda.graph(torch.cuda.CUDAGraph()):  # the caller's own
        torch.rand(1, device=GPU)
    return replays.call_count


def test_no_call_overwrites_the_result_of_another(gpus):
    assert gpus.call(call_from_threads_and_streams, given=GPU) > 20


def run_out_of_memory_in_a_capture():
    upsample = StreamingRaft._upsample_flow

    def upsample_greedily(*arguments):
        if torch.cuda.is_current_stream_capturing():
            torch.empty(2**40, device=GPU)
        return upsample(*arguments)

    engine = create_engine("raft_small")
    said = []
    engine.say = said.append
    clip = made_clip(1, 24, 128, 136)
    with mock.patch.object(StreamingRaft, "_upsample_flow", upsample_greedily):
        found = list(engine.clip(clip))
    np.testing.assert_allclose(found, compute_reference("raft_small", clip), rtol=0, atol=1e-3)
    return said


def test_flow_goes_on_if_memory_runs_out_in_a_capture(gpus):
    (message,) = gpus.call(run_out_of_memory_in_a_capture, given=GPU)
    assert "continuing with 2 pairs at once" in message
