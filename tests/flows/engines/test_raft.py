"""RAFT on clips, compared with torchvision and with Princeton's published code."""

import json
import threading
import time
import weakref
import zlib
from collections.abc import Callable, Iterator
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from torchvision.models import optical_flow

from helpers import TESTS, fake_gpu
from helpers.raft_clips import assert_same_flow, made_clip, network
from helpers.slow import slow_except
from vsodpipe import flows
from vsodpipe.errors import DataError, UsageError, WeightsError
from vsodpipe.flows import pipeline
from vsodpipe.flows.engines.raft import stream
from vsodpipe.runtime import torch_precision

NAMES = ("raft_large", "raft_small")
SIZES = ((128, 136), (131, 150), (40, 141), (203, 129))
Clip = list[NDArray[np.uint8]]
State = dict[str, torch.Tensor]


@pytest.fixture(scope="module")
def networks() -> dict[str, optical_flow.RAFT]:
    by_name = {name: network(name) for name in NAMES}
    for module in by_name["raft_large"].modules():
        if isinstance(module, torch.nn.BatchNorm2d):  # untrained, it would be the identity
            module.running_mean.normal_(0, 0.1)
            module.running_var.uniform_(0.5, 2)
    return by_name


@pytest.fixture(scope="module")
def states(networks: dict[str, optical_flow.RAFT]) -> dict[str, State]:
    return {name: made.state_dict() for name, made in networks.items()}


@pytest.fixture(params=slow_except(["raft_small"], NAMES))
def make(request: pytest.FixtureRequest, states: dict[str, State]) -> Callable[..., flows.Engine]:
    """Return the engine of one of the sizes, with 3 updates and the given options."""
    name = request.param

    def create(**options: Any) -> flows.Engine:
        return flows.create(name, **{"weights": states[name], "updates": 3, **options})

    return create


def plain(made: optical_flow.RAFT, source: Any, target: Any, updates: int) -> flows.Flow:
    """Return torchvision's flow of frames padded here."""
    pictures = [torch.from_numpy(frame).permute(2, 0, 1)[None] for frame in (source, target)]
    pictures = list(optical_flow.Raft_Small_Weights.C_T_V2.transforms()(*pictures))
    height, width = source.shape[:2]
    down, right = (max(128 - side, -side % 8) for side in (height, width))
    top, left = down // 2, right // 2
    borders = (left, right - left, top, down - top)
    padded = [torch.nn.functional.pad(p, borders, mode="replicate") for p in pictures]
    with torch.inference_mode():
        whole = made(*padded, num_flow_updates=updates)[-1][0].permute(1, 2, 0).numpy()
    return whole[top : top + height, left : left + width]


@pytest.mark.parametrize("name", NAMES)
def test_a_batch_equals_torchvision(name, networks, states):
    clip = made_clip(1, 4, 123, 133)
    del clip[1]  # so that the two pairs differ in speed
    engine = flows.create(name, weights=states[name], updates=2, batch=2)
    expected = [plain(networks[name], *pair, 2) for pair in (clip[:2], clip[1:])]
    assert_same_flow(list(engine.clip(clip)), expected)
    assert engine.tally.take() == (2, 4)


@pytest.mark.parametrize("name", slow_except(["raft_small"], NAMES))
def test_the_batched_encoders_of_a_gpu_equal_torchvision(name, networks, states, monkeypatch):
    clip = made_clip(1, 4, 128, 136)
    clip[1] = clip[1] // 3  # a norm over the batch would notice the darker frame
    expected = [plain(networks[name], *clip[t : t + 2], 1) for t in range(3)]
    batches = []
    run = stream._run_encoder
    monkeypatch.setattr(stream, "_run_encoder", lambda *a: batches.append(len(a[1])) or run(*a))
    with fake_gpu.computing():
        engine = flows.create(name, weights=states[name], updates=1, batch=2, device="cuda")
        assert_same_flow(list(engine.clip(clip)), expected)
    assert batches == [3, 2, 1, 1], "features and contexts of two batches"


def test_the_flow_before_a_corrupt_frame_is_delivered(states):
    def read_frames():
        yield from made_clip(1, 3, 128, 128)
        raise DataError("corrupt")

    engine = flows.create("raft_small", weights=states["raft_small"], updates=1, batch=4)
    delivered = []
    with pytest.raises(DataError, match="corrupt"):
        delivered.extend(engine.clip(read_frames()))
    assert len(delivered) == 2


@pytest.mark.parametrize(("batch", "read_frames"), [(None, 2), (2, 3)])
def test_live_frames_wait_only_for_a_batch_that_the_user_has_chosen(states, batch, read_frames):
    options = {"weights": states["raft_small"], "updates": 1, "batch": batch, "max_side": 128}
    camera = iter(made_clip(1, 6, 128, 136))
    engine = flows.create("raft_small", **options)
    (finish,) = next(pipeline.launch_flows(engine, camera, "forward", 1, is_live=True))
    assert finish().shape == (128, 136, 2) and len(list(camera)) == 6 - read_frames


@pytest.mark.slow
@pytest.mark.parametrize(("batch", "started_pairs"), [(1, 1), (4, 8)])
def test_a_gpu_starts_the_next_batch_before_it_delivers_one(states, batch, started_pairs):
    options = {"weights": states["raft_small"], "updates": 1, "batch": batch, "device": "cuda"}
    with fake_gpu.computing():
        engine = flows.create("raft_small", **options)
        flow = next(engine.clip(made_clip(1, 14, 128, 128)))
    assert engine.tally.take()[0] == started_pairs and flow.flags.owndata


@pytest.mark.slow
def test_the_operations_of_a_gpu_equal_torchvision(networks, states, monkeypatch):
    monkeypatch.setattr(stream, "_fold_norms", lambda _: None)  # simulated tensors have no deepcopy
    clip = made_clip(1, 3, 128, 136)
    pairs = (clip[:2], clip[1:])
    expected = [[plain(networks[NAMES[0]], *way, 2) for way in (p, p[::-1])] for p in pairs]
    with fake_gpu.apple():  # whose tensors take every branch for GPUs, and have values
        engine = flows.create(NAMES[0], weights=states[NAMES[0]], updates=2, device="mps")
        assert_same_flow(list(engine.clip(clip, "both")), expected)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "size"), list(product(NAMES, SIZES)))
def test_equals_torchvision(
    name: str,
    size: tuple[int, int],
    networks: dict[str, optical_flow.RAFT],
    states: dict[str, State],
    device: str,
) -> None:
    clip = made_clip(1, 2, *size)
    forward = [plain(networks[name], *clip, 4)]
    backward = [plain(networks[name], *clip[::-1], 4)]
    assert np.abs(forward).max() > 0.1
    engine = flows.create(name, weights=states[name], updates=4, device=device, precision="fp32")
    assert_same_flow(list(engine.clip(clip)), forward)
    assert_same_flow(list(engine.clip(clip, "backward")), backward)
    found = list(engine.clip(clip, "both"))
    assert_same_flow([way for way, _ in found], forward)
    assert_same_flow([way for _, way in found], backward)


@pytest.mark.slow
@pytest.mark.parametrize(("batch", "gap"), [(2, 1), (3, 2), (8, 4)])
def test_whole_clips_at_any_batch_and_gap(
    batch: int,
    gap: int,
    networks: dict[str, optical_flow.RAFT],
    states: dict[str, State],
    device: str,
) -> None:
    clip = made_clip(8, 7, 21, 133)
    state, made = states["raft_small"], networks["raft_small"]
    pairs = list(zip(clip[:-gap], clip[gap:], strict=True))
    expected = [[plain(made, *way, 2) for way in (p, p[::-1])] for p in pairs]
    engine = flows.create("raft_small", weights=state, updates=2, batch=batch, device=device)
    assert_same_flow(list(engine.clip(clip, "both", gap)), expected)
    assert_same_flow(list(engine.clip(clip, "forward", gap)), [way for way, _ in expected])
    assert_same_flow(list(engine.clip(clip, "backward", gap)), [way for _, way in expected])


@pytest.mark.slow
@pytest.mark.parametrize(("batch", "gap"), [(None, 1), (3, 2)])
def test_one_pair_per_thread(
    make: Callable[..., flows.Engine], batch: int | None, gap: int, two_threads: None
) -> None:
    clip = made_clip(9, 6, 130, 138)
    torch.set_num_threads(1)
    expected = list(make(batch=1, updates=1).clip(clip, "both", gap))
    torch.set_num_threads(2)
    engine, before = make(batch=batch, updates=1), set(threading.enumerate())
    assert engine.plan(130, 138).batch == (batch or 2 * 8)
    found = engine.clip(clip, "both", gap)
    first = next(found)
    assert not set(threading.enumerate()) <= before
    assert_same_flow([first, *found], expected)
    assert set(threading.enumerate()) <= before and torch.get_num_threads() == 2


@pytest.mark.slow
def test_threads_end_when_a_clip_is_abandoned(
    make: Callable[..., flows.Engine], two_threads: None
) -> None:
    before = set(threading.enumerate())
    found = make(updates=1).clip(made_clip(9, 6, 130, 138))
    next(found)
    found.close()
    assert set(threading.enumerate()) <= before


def test_large_frames_use_all_threads_for_one_pair(
    make: Callable[..., flows.Engine], two_threads: None
) -> None:
    small, large = (make(memory=0.5).plan(*size).batch for size in ((64, 128), (480, 960)))
    assert (small, large) == (2 * 8, 1)


def test_default_batch_is_one_in_one_thread(make: Callable[..., flows.Engine]) -> None:
    assert make().plan(480, 854).batch == make(batch=1).plan(480, 854).batch == 1


@pytest.mark.slow
@pytest.mark.parametrize("batch", [2, 8])
def test_batch_changes_nothing(make: Callable[..., flows.Engine], batch: int, device: str) -> None:
    clip = made_clip(2, 4, 130, 138)
    engine = make(batch=batch, updates=1, device=device)
    for direction in ("forward", "backward", "both"):
        expected = list(make(updates=1, device=device).clip(clip, direction))
        found = list(engine.clip(clip, direction))
        assert len(found) == 3
        assert_same_flow(found, expected)
    assert engine.fingerprint == make(updates=1, device=device).fingerprint


def _noted(inner: Callable[..., Any], name: str, calls: list[str]) -> Callable[..., Any]:
    def noted(*given: Any) -> Any:
        calls.append(name)
        return inner(*given)

    return noted


@pytest.mark.slow
@pytest.mark.parametrize("batch", [1, 2])
@pytest.mark.parametrize(("direction", "encoded"), [("forward", 9), ("backward", 9), ("both", 10)])
def test_nothing_is_computed_twice(
    make: Callable[..., flows.Engine],
    batch: int,
    direction: str,
    encoded: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """For 5 frames: features once per frame, context once per source frame, one upsampling."""
    calls: list[str] = []
    for place, name in ((stream, "_run_encoder"), (stream.StreamingRaft, "_upsample_flow")):
        monkeypatch.setattr(place, name, _noted(getattr(place, name), name, calls))
    engine = make(batch=batch, updates=1)
    list(engine.clip(made_clip(3, 5, 16, 16), direction))
    assert calls.count("_run_encoder") == encoded
    assert calls.count("_upsample_flow") == 4 // batch * (2 if direction == "both" else 1)


@pytest.mark.slow
def test_threads_share_the_features_and_contexts(
    make: Callable[..., flows.Engine], monkeypatch: pytest.MonkeyPatch, two_threads: None
) -> None:
    calls = []
    inner = stream._run_encoder

    def slow(*given: Any) -> Any:
        calls.append(None)
        time.sleep(0.02)  # long enough for the next thread to need the same
        return inner(*given)

    monkeypatch.setattr(stream, "_run_encoder", slow)
    list(make(updates=1).clip(made_clip(3, 8, 16, 16), "both"))
    assert len(calls) == 16


@pytest.mark.slow
@pytest.mark.parametrize(("length", "gap"), [(2, 1), (2, 3), (3, 3), (4, 3), (5, 1), (10, 1)])
def test_threads_read_ahead_within_limits(
    make: Callable[..., flows.Engine], length: int, gap: int, two_threads: None
) -> None:
    read = 0

    def frames() -> Iterator[Any]:
        nonlocal read
        for frame in made_clip(3, length, 16, 16):
            read += 1
            yield frame

    count = 0
    for count, _ in enumerate(make(updates=1, batch=2).clip(frames(), gap=gap), 1):
        assert read <= count + gap + 6
    assert count == max(0, length - gap) and read == length


@pytest.mark.slow
@pytest.mark.parametrize("batch", [1, 3])
def test_clips_are_not_held_in_memory(
    make: Callable[..., flows.Engine], batch: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    alive: list[weakref.ref[Any]] = []
    encode = stream.StreamingRaft.encode

    def noted(self: Any, images: Any) -> Any:
        frames = encode(self, images)
        alive.extend(map(weakref.ref, frames))
        return frames

    monkeypatch.setattr(stream.StreamingRaft, "encode", noted)
    for done, _ in enumerate(make(batch=batch, updates=1).clip(made_clip(4, 9, 16, 16)), 1):
        assert len(alive) <= done + batch
        assert sum(frame() is not None for frame in alive) <= batch + 1


@pytest.mark.slow
def test_gradient_mode_of_the_caller_is_kept(make: Callable[..., flows.Engine]) -> None:
    for _ in make(updates=1).clip(made_clip(5, 3, 16, 16)):
        assert not torch.is_inference_mode_enabled() and torch.is_grad_enabled()


# Precision


@pytest.mark.slow
@pytest.mark.parametrize("precision", ["bf16", "fp16"])
def test_lower_precision_is_close_and_recorded(
    make: Callable[..., flows.Engine], precision: str, device: str
) -> None:
    clip = made_clip(6, 2, 128, 136)
    engine = make(precision=precision, device=device)
    found, expected = list(engine.clip(clip, "both")), list(make(device=device).clip(clip, "both"))
    assert np.asarray(found).dtype == np.float32
    errors = np.linalg.norm(np.subtract(found, expected), axis=-1)
    lengths = np.linalg.norm(expected, axis=-1)
    assert 0 < errors.mean() < 0.05 * lengths.mean()
    assert engine.fingerprint == {**make(device=device).fingerprint, "precision": precision}


@pytest.mark.parametrize(
    ("precision", "is_allowed", "used"),
    [(None, True, "tf32"), (None, False, "fp32"), ("fp32", True, "fp32"), ("tf32", False, "tf32")],
)
def test_the_default_precision_is_that_of_torch(states, precision, is_allowed, used, monkeypatch):
    def report_switch(*_):
        raise LookupError("tf32" if torch.backends.cudnn.allow_tf32 else "fp32")

    monkeypatch.setattr(torch.backends.cudnn, "allow_tf32", is_allowed)
    monkeypatch.setattr(stream, "_run_encoder", report_switch)
    if precision is None:
        monkeypatch.delattr(torch_precision, "_set_cudnn_tf32")
    options = {"weights": states["raft_small"], "device": "cuda", "precision": precision}
    with fake_gpu.computing():
        engine = flows.create("raft_small", **options)
        with pytest.raises(LookupError, match=used):
            list(engine.clip(made_clip(1, 2, 16, 16)))
    assert engine.fingerprint["precision"] == used
    assert torch.backends.cudnn.allow_tf32 == is_allowed


def test_tf32_needs_a_gpu_that_has_it(
    make: Callable[..., flows.Engine], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert make().fingerprint["precision"] == "fp32"
    with pytest.raises(UsageError, match="tf32.*NVIDIA.*cpu"):
        make(precision="tf32")
    monkeypatch.setattr(torch.version, "hip", None)
    for capability, known in (((7, 5), False), ((8, 0), True), ((9, 0), True)):
        monkeypatch.setattr(torch.cuda, "get_device_capability", lambda _, c=capability: c)
        assert torch_precision.has_tf32(torch.device("cuda")) == known


@pytest.mark.parametrize(
    ("option", "value"), [("batch", 0), ("batch", 1.5), ("batch", True), ("precision", "fp8")]
)
def test_invalid_options_are_refused(
    make: Callable[..., flows.Engine], option: str, value: Any
) -> None:
    with pytest.raises(UsageError, match=f"{option}.*{value}"):
        make(**{option: value})


# Princeton's checkpoints. The fixture tests/parity/raft_princeton.npz was computed with the
# published code and has every fourth pixel of every fourth row.


@pytest.fixture(scope="module")
def published() -> dict[str, Any]:
    with np.load(TESTS / "parity" / "raft_princeton.npz") as file:
        return dict(file)


def princeton_state(published: dict[str, Any], size: str) -> State:
    """Return weights generated from Princeton's keys, as for the fixture."""
    scale = json.loads(str(published[f"{size}_scale"]))
    state = {}
    for key, shape in json.loads(str(published[f"{size}_keys"])).items():
        leaf = key.rsplit(".", 1)[-1]
        noise = np.random.default_rng(zlib.crc32(key.encode())).standard_normal(shape)
        noise = noise.astype(np.float32)
        if leaf == "num_batches_tracked":
            value = np.zeros(shape, np.int64)
        elif leaf == "running_var":
            value = 1.0 + 0.1 * np.abs(noise)
        elif leaf == "weight" and len(shape) == 1:
            value = 1.0 + 0.1 * noise
        elif len(shape) <= 1:
            value = 0.1 * noise
        else:
            value = noise / np.sqrt(int(np.prod(shape[1:])))
        if leaf != "num_batches_tracked":
            value = np.asarray(value, np.float32) * np.float32(scale.get(key, 1))
        state[key] = torch.from_numpy(np.asarray(value))
    return state


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "case"),
    slow_except([("large", 0), ("small", 1)], product(("large", "small"), (0, 1))),
)
def test_equals_princeton(size: str, case: int, published: dict[str, Any], device: str) -> None:
    engine = flows.create(
        f"raft_{size}",
        weights=princeton_state(published, size),
        updates=12,
        batch=case + 1,
        device=device,
    )
    clip = made_clip(210 + case, 3, *((136, 168), (131, 181))[case])
    found = np.asarray(list(engine.clip(clip, "both")))[:, :, ::4, ::4]
    for way, expected in enumerate(("forward", "backward")):
        expected = published[f"{size}_{expected}{case}"]
        # the fixture has backward flow of the last pair only
        np.testing.assert_allclose(found[-len(expected) :, way], expected, rtol=0, atol=1e-3)


@pytest.mark.slow
@pytest.mark.parametrize("size", ["large", "small"])
def test_checkpoints_of_both_sizes_are_distinguished(
    size: str, published: dict[str, Any], tmp_path: Path
) -> None:
    state = princeton_state(published, size)
    wrapped = {f"module.{key}": tensor for key, tensor in state.items()}
    clip = made_clip(7, 2, 16, 24)
    expected = list(flows.create(f"raft_{size}", weights=state, updates=1).clip(clip))
    for number, saved in enumerate(
        (wrapped, {"state_dict": wrapped}, {"state_dict": state}, {"model": wrapped})
    ):
        torch.save(saved, tmp_path / f"{number}.pth")
        engine = flows.create(f"raft_{size}", weights=tmp_path / f"{number}.pth", updates=1)
        np.testing.assert_array_equal(list(engine.clip(clip)), expected)
    other = {"large": "small", "small": "large"}[size]
    with pytest.raises(WeightsError, match=f"--engine raft_{size}"):
        flows.create(f"raft_{other}", weights=tmp_path / "0.pth")


def test_unexpected_keys_are_named(published: dict[str, Any]) -> None:
    """Unknown keys are refused in the checkpoints of Princeton and of torchvision."""
    state = princeton_state(published, "small")
    state["fnet.layer4.0.conv1.weight"] = state.pop("fnet.conv1.weight")
    with pytest.raises(
        WeightsError, match="1 tensors missing: .*; 1 tensors unexpected: "
    ) as caught:
        flows.create("raft_small", weights=state)
    assert "feature_encoder.convnormrelu.0.weight" in str(caught.value)
    assert "feature_encoder.layer4.0.convnormrelu1.0.weight" in str(caught.value)
    with pytest.raises(WeightsError, match="torchvision or Princeton's RAFT"):
        flows.create("raft_small", weights={"encoder.weight": torch.zeros(1)})


@pytest.mark.slow
def test_state_dict_is_fingerprinted_by_content(states: dict[str, State]) -> None:
    state = states["raft_small"]
    engine, again = (flows.create("raft_small", weights=dict(state)) for _ in range(2))
    moved = {**state, "feature_encoder.conv.bias": state["feature_encoder.conv.bias"] + 1}
    assert engine.fingerprint == again.fingerprint
    assert engine.fingerprint != flows.create("raft_small", weights=moved).fingerprint
