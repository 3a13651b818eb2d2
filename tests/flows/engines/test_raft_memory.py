"""Memory use of RAFT: kinds of correlation, the plan, and running out of memory."""

import threading
from collections.abc import Callable, Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any

import numpy as np
import psutil
import pytest
import torch

from helpers.raft_clips import assert_same_flow, made_clip, network
from helpers.slow import slow_except
from vsodpipe import flows
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.flows.engines.raft import memory as raft_memory
from vsodpipe.flows.engines.raft import plan as raft_plan
from vsodpipe.flows.engines.raft import stream
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.engines.raft.cpu import backend as cpu_backend
from vsodpipe.flows.engines.raft.cpu.backend import CpuBackend

GIB = 2**30
State = dict[str, torch.Tensor]


@pytest.fixture(scope="module")
def state() -> State:
    return network("raft_small").state_dict()


@pytest.fixture
def make(state: State) -> Callable[..., Any]:
    def create(**options: Any) -> Any:
        return flows.create("raft_small", **{"weights": state, "updates": 3, **options})

    return create


def plan_only(monkeypatch: pytest.MonkeyPatch, options: list[tuple[int, str]]) -> None:
    monkeypatch.setattr(raft_plan, "list_fallbacks", lambda *_: list(options))


# Kinds of correlation


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "options", "atol"),
    [
        ("raft_large", {}, 1e-3),
        ("raft_small", {}, 1e-3),
        ("raft_small", {"tolerance": 1e3}, 1e-3),
        ("raft_small", {"precision": "bf16", "updates": 2}, 0.2),
    ],
)
def test_kinds_of_correlation_agree(name, options, atol, monkeypatch, device) -> None:
    clip = made_clip(1, 4, 131, 150)
    options = {"weights": network(name).state_dict(), "updates": 4, **options}
    engine = flows.create(name, device=device, **options)
    expected = list(engine.clip(clip, "both"))
    plan_only(monkeypatch, [(2, "on demand")])
    assert engine.plan(131, 150).volume == "on demand"
    np.testing.assert_allclose(list(engine.clip(clip, "both")), expected, rtol=0, atol=atol)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("unit", "least", "times"), [("PIXELS", 2**30, 0), ("PIXELS", 1, 9), ("VALUES", 64**3, 80)]
)
def test_large_frames_return_free_memory(
    unit: str, least: int, times: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before 3 encoders, 2 contexts, 2 refinements and 2 upsamplings, and large layers."""
    engine = flows.create(
        "raft_large", weights=network("raft_large").state_dict(), updates=1, batch=1
    )
    calls: list[None] = []
    monkeypatch.setattr(cpu_backend, f"_MIN_{unit}_TO_RELEASE", least)
    monkeypatch.setattr(cpu_backend, "_find_malloc_trim", lambda: calls.append)
    list(engine.clip(made_clip(1, 3, 16, 16)))
    assert len(calls) == times


# The plan

BACKENDS = {"cpu": CpuBackend("cpu"), "cuda": Backend("cuda")}


@pytest.mark.parametrize(
    ("device", "size", "gib", "expected", "note"),
    [
        ("cuda", (128, 160), 30, (24, "full"), ""),
        ("cuda", (256, 448), 30, (12, "full"), ""),
        ("cuda", (256, 448), 0.7, (6, "full"), "because 12 with a full volume"),
        ("cuda", (480, 856), 30, (4, "full"), ""),
        ("cuda", (1080, 1920), 30, (4, "full"), ""),
        ("cuda", (1080, 1920), 14, (2, "full"), "because 4 with a full volume"),
        ("cuda", (1080, 1920), 7, (1, "full"), "because 4 with a full volume"),
        ("cuda", (1080, 1920), 3, (1, "on demand"), "--max-side"),
        ("cpu", (128, 160), 30, (16, "full"), ""),
        ("cpu", (128, 160), 0.2, (2, "full"), ""),
        ("cpu", (256, 448), 30, (4, "full"), ""),
        ("cpu", (480, 856), 30, (2, "on demand"), ""),
        ("cpu", (1080, 1920), 90, (2, "on demand"), ""),
        ("cpu", (1080, 1920), 4, (2, "on demand"), ""),
        ("cpu", (1080, 1920), 1.1, (1, "on demand"), ""),
        ("cpu", (2160, 3840), 3, (1, "on demand"), ""),
    ],
)
def test_plan_follows_device_size_and_memory(device, size, gib, expected, note, monkeypatch):
    monkeypatch.setattr(raft_plan, "get_memory_budget", lambda *_: gib * GIB)
    monkeypatch.setattr(torch, "get_num_threads", lambda: 2)
    planner = raft_plan.MemoryPlanner("raft_large", BACKENDS[device])
    said: list[str] = []
    planner.say = said.append
    plan = planner.start_plan(raft_plan.PlanRequest(size))
    assert (plan.batch, plan.volume) == expected and plan.bytes <= gib * GIB
    assert len(said) == bool(note) and note in "".join(said)


@pytest.mark.parametrize(
    ("size", "pairs", "batch", "encoder_batch", "counted_mib"),
    [((256, 256), 16, 16, 32, 544), ((480, 856), 16, 10, 20, 3250), ((1080, 1920), 1, 1, 1, 5849)],
)
def test_a_gpu_plans_for_the_pairs_of_a_call_and_their_encoders(
    size, pairs, batch, encoder_batch, counted_mib, monkeypatch
):
    """`counted_mib` is the peak of torch's CUDA allocator."""
    monkeypatch.setattr(raft_plan, "get_memory_budget", lambda *_: 30 * GIB)
    planner = raft_plan.MemoryPlanner("raft_large", BACKENDS["cuda"])
    request = raft_plan.PlanRequest(size, pairs=pairs, clips=pairs)
    plan = planner.choose_plan(request)
    assert plan.batch == batch and 1 < plan.bytes / 2**20 / counted_mib < 2.1
    assert planner.choose_encoder_batch(request, plan.batch, plan.volume) == encoder_batch
    assert planner.choose_encoder_batch(request, 1, "on demand") == 1


@pytest.mark.parametrize("device", ["cpu", "cuda"])
@pytest.mark.parametrize("name", ["raft_large", "raft_small"])
def test_memory_on_demand_grows_with_the_pixels(name: str, device: str) -> None:
    estimate = partial(
        raft_memory.estimate_peak_bytes, name, volume="on demand", backend=BACKENDS[device]
    )
    assert 2 < estimate(2160, 3840, 1) / estimate(1080, 1920, 1) <= 4
    assert GIB < estimate(2160, 3840, 1) < estimate(2160, 3840, 2, gap=3)


@pytest.mark.slow
def test_too_large_frames_are_refused_with_a_remedy(make: Callable[..., Any]) -> None:
    engine = make(memory=0.1)
    with pytest.raises(VsodpipeError, match="4096x2160.*GiB.*--max-side") as caught:
        engine.plan(2160, 4096)
    assert caught.value.exit_code == 1
    assert make(memory=0.1, max_side=320).plan(2160, 4096).batch == 1
    with pytest.raises(VsodpipeError, match="1024x640"):
        list(make(memory=0.01).clip(made_clip(1, 2, 640, 1024)))


@pytest.mark.parametrize("memory", [0, -1, True, "8", float("nan")])
def test_wrong_memory_is_refused(make: Callable[..., Any], memory: Any) -> None:
    with pytest.raises(UsageError, match="raft memory"):
        make(memory=memory)


@pytest.mark.slow
def test_plan_is_reported_once_per_size(
    make: Callable[..., Any],
) -> None:
    engine = make(batch=64, memory=0.06, updates=1)
    said: list[str] = []
    engine.say = said.append
    for size in ((128, 136), (128, 136), (16, 16), (128, 144)):
        list(engine.clip(made_clip(2, 4, *size)))
    assert len(said) == 3 and "raft_small, 136x128" in said[0]
    assert engine.fingerprint == make(updates=1).fingerprint


def test_memory_limits_of_containers_are_used(monkeypatch: pytest.MonkeyPatch) -> None:
    texts = {
        "/sys/fs/cgroup/memory.max": "1000000000\n",
        "/sys/fs/cgroup/memory.current": "500000000\n",
        "/sys/fs/cgroup/memory.stat": "anon 1\ninactive_file 30000000\nactive_file 70000000\n",
    }
    monkeypatch.setattr(
        "vsodpipe.runtime.cgroups._read_text", lambda file: texts.get(file.as_posix(), "")
    )
    free = SimpleNamespace(available=8_000_000_000)
    monkeypatch.setattr(psutil, "virtual_memory", lambda: free)
    assert raft_memory.get_memory_budget("cpu", None) == 540_000_000
    assert raft_memory.get_memory_budget("cpu", 0.25) == GIB // 4
    texts["/sys/fs/cgroup/memory.max"] = "max\n"
    assert raft_memory.get_memory_budget("cpu", None) == 7_200_000_000
    job = "/sys/fs/cgroup/system.slice/slurmstepd.scope/job_7"
    texts["/proc/self/cgroup"] = "0::/system.slice/slurmstepd.scope/job_7/step_0/task_0\n"
    texts[f"{job}/memory.max"], texts[f"{job}/memory.current"] = "4000000000\n", "2000000000\n"
    assert raft_memory.get_memory_budget("cpu", None) == 1_800_000_000, "the limit of a Slurm job"
    texts["/proc/self/cgroup"] = "9:cpu,cpuacct:/\n4:memory:/slurm/uid_0/job_8\n0::/\n"
    texts["/sys/fs/cgroup/memory/slurm/memory.limit_in_bytes"] = "1000000000\n"
    assert raft_memory.get_memory_budget("cpu", None) == 900_000_000, (
        "the limit of a parent, version 1"
    )
    texts.clear()
    assert raft_memory.get_memory_budget("cpu", None) > 0


# Running out of memory despite the plan


@pytest.mark.slow
def test_uses_less_memory_step_by_step_after_a_failure(
    make: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    clip = made_clip(3, 5, 16, 24)
    expected = list(make(updates=1).clip(clip, "both"))
    volume = stream.StreamingRaft.allocate_volume
    made: list[tuple[int, str]] = []

    def full(self: Any, pairs: int, like: Any, kind: str = "full") -> Any:
        made.append((pairs, kind))
        if kind != "on demand":
            raise RuntimeError(
                "[enforce fail at alloc_cpu.cpp] DefaultCPUAllocator: can't allocate"
            )
        return volume(self, pairs, like, kind)

    monkeypatch.setattr(stream.StreamingRaft, "allocate_volume", full)
    engine = make(batch=4, updates=1)
    said: list[str] = []
    engine.say = said.append
    assert_same_flow(list(engine.clip(clip, "both")), expected)
    assert made == [(4, "full"), (2, "full"), (1, "full"), (1, "on demand")] and len(said) == 3
    made.clear()
    list(engine.clip(clip, "both"))
    assert made == [(1, "full"), (1, "on demand")], "the next clip fails only once"
    monkeypatch.undo()
    for _ in range(4):  # the shortage is over
        list(engine.clip(clip[:2]))
    plan = engine.plan(16, 24)
    assert (plan.batch, plan.volume) == (4, "full")


@pytest.mark.slow
def test_flow_before_the_failure_is_not_repeated(
    make: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    clip = made_clip(4, 8, 16, 24)
    expected = list(make(updates=1).clip(clip))
    flow = stream.StreamingRaft.compute_flow
    calls = 0

    def failing(self: Any, *parts: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == 2:
            raise torch.OutOfMemoryError("CUDA out of memory")
        return flow(self, *parts)

    monkeypatch.setattr(stream.StreamingRaft, "compute_flow", failing)
    assert_same_flow(list(make(batch=4, updates=1).clip(clip)), expected)
    assert calls == 4  # 4 pairs, 3 that fail, then 2 and 1


@pytest.mark.slow
def test_failure_at_the_smallest_step_is_one_clear_error(
    make: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing(*_: Any) -> Any:
        raise torch.OutOfMemoryError("out of memory")

    monkeypatch.setattr(stream.StreamingRaft, "compute_flow", failing)
    with pytest.raises(VsodpipeError, match="128x128.*out of memory.*--max-side"):
        list(make(batch=2).clip(made_clip(5, 3, 16, 16)))


def test_other_failures_are_not_hidden(
    make: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing(*_: Any) -> Any:
        raise RuntimeError("a mistake")

    monkeypatch.setattr(stream.StreamingRaft, "compute_flow", failing)
    with pytest.raises(RuntimeError, match="a mistake"):
        list(make().clip(made_clip(5, 3, 16, 16)))


@pytest.mark.slow
@pytest.mark.parametrize("failures", slow_except([1], [1, 3]))
def test_memory_that_runs_out_in_threads(
    make: Callable[..., Any],
    failures: int,
    monkeypatch: pytest.MonkeyPatch,
    two_threads: None,
) -> None:
    clip = made_clip(3, 6, 16, 16)
    expected = list(make(updates=1).clip(clip, "both"))
    flow, lock, calls = stream.StreamingRaft.compute_flow, threading.Lock(), 0

    def failing(self: Any, *parts: Any) -> Any:
        nonlocal calls
        with lock:
            calls += 1
            # Timing decides which plans the failures hit. The third plan is the last one.
            fails = 2 < calls <= 2 + failures and len(said) < 2
        if fails:
            raise RuntimeError("DefaultCPUAllocator: can't allocate memory: you tried 7 bytes")
        return flow(self, *parts)

    monkeypatch.setattr(stream.StreamingRaft, "compute_flow", failing)
    engine = make(updates=1, batch=2)
    said: list[str] = []
    engine.say = said.append
    before = set(threading.enumerate())
    assert_same_flow(list(engine.clip(clip, "both")), expected)
    assert 1 <= len(said) <= failures and "continuing with 1 pair" in said[0]
    assert set(threading.enumerate()) <= before


def test_other_failures_in_threads_are_not_hidden(
    make: Callable[..., Any], monkeypatch: pytest.MonkeyPatch, two_threads: None
) -> None:
    def failing(*_: Any) -> Any:
        raise RuntimeError("a mistake")

    monkeypatch.setattr(stream.StreamingRaft, "encode", failing)
    before = set(threading.enumerate())
    with pytest.raises(RuntimeError, match="a mistake"):
        list(make().clip(made_clip(5, 5, 16, 16)))
    assert set(threading.enumerate()) <= before


def test_memory_errors_of_the_frame_source_are_passed_on(
    make: Callable[..., Any],
) -> None:
    def frames() -> Iterator[Any]:
        yield from made_clip(5, 3, 16, 16)
        raise MemoryError("of the decoder")

    with pytest.raises(MemoryError, match="of the decoder"):
        list(make().clip(frames()))
