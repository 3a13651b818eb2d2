"""The loader: the same samples with any threads, processes and ranks; resuming and uint8."""

import itertools
import mmap
import os
import signal
import threading
from dataclasses import asdict, dataclass, replace

import numpy as np
import pytest
import torch

from helpers.made_frames import Made
from helpers.zygote import Zygote
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.source import Source
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import loader
from vsodpipe.stream.batching import buffers as stream_buffers
from vsodpipe.stream.sampling.anchor_table import Visit
from vsodpipe.stream.transforms import augmentation, clip_tensors
from vsodpipe.train import stage_data as train_data
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.step import move_to_device

DATA = Data(datasets=("MADE_train",), size=(12, 16), clip=2, frame_steps={"MADE_train": (1, 2)})
AUGMENT = Augment(flip=0.5, crop=2, rotate=5, brightness=(0.8, 1.2))
STAGE = Stage(name="t", network=None, data=DATA, augment=AUGMENT, batch=6)
READERS = [Made((9, 5, 12)), Made((7,), "MORE_train", every=3)]


def clips(stage: Stage = STAGE, **options: object) -> loader.Clips:
    return loader.Clips(READERS, stage, [1.5, 2.0], **options)  # type: ignore[arg-type]


def copied(batch: loader.Sample) -> loader.Sample:
    return {k: v.clone() if torch.is_tensor(v) else list(v) for k, v in batch.items()}


def taken(found: loader.Clips, epoch: int, start: int = 0, workers: int = 0) -> list[loader.Sample]:
    return [copied(batch) for batch in loader.loader(found, epoch, start, workers)]


def same(a: loader.Sample, b: loader.Sample) -> bool:
    return a.keys() == b.keys() and all(
        torch.equal(v, b[k]) and v.dtype == b[k].dtype if torch.is_tensor(v) else v == b[k]
        for k, v in a.items()
    )


def joined(parts: list[loader.Sample]) -> loader.Sample:
    return {
        key: torch.cat([p[key] for p in parts])
        if torch.is_tensor(value)
        else [x for p in parts for x in p[key]]
        for key, value in parts[0].items()
    }


@pytest.mark.slow
@pytest.mark.parametrize("start", [0, 1, 5])
def test_any_number_of_threads_and_ranks_resumes_to_the_same_samples(start: int) -> None:
    whole = taken(clips(), 3)
    assert len(whole) == clips().steps() == (round(1.5 * 26) + 2 * 3) // 6
    state = loader.StreamState(**asdict(clips().state(3, start)))
    for workers, world in itertools.product((0, 1, 3), (1, 2, 3)):
        ranks = [clips(rank=rank, world=world) for rank in range(world)]
        assert all(rank.resume(state) == (3, start) for rank in ranks)
        parts = [taken(rank, *rank.resume(state), workers) for rank in ranks]
        assert all(len(part) == len(whole) - start for part in parts)
        for want, *shares in zip(whole[start:], *parts, strict=True):
            assert same(want, joined(shares))


def test_the_state_of_other_data_or_another_order_is_refused() -> None:
    state = clips().state(0, 1)
    others = [
        loader.Clips(READERS, STAGE, [1.0, 2.0]),
        loader.Clips(READERS[:1], STAGE, [1.5]),
        clips(replace(STAGE, seed=1)),
        clips(replace(STAGE, batch=3)),
        clips(replace(STAGE, data=replace(DATA, window=2))),
    ]
    for other in others:
        with pytest.raises(DataError, match="changed since the interrupted run"):
            other.resume(state)


def test_samples_equal_the_separate_steps() -> None:
    """The result is identical to load, augment, resize and to_float, applied one after another.

    Except for rounding, it also equals ToTensor and Normalize of torchvision.
    """
    stage = replace(
        STAGE, data=replace(DATA, size=(8, 10), mean=(0.4, 0.5, 0.6), std=(0.2, 0.3, 1))
    )
    found = clips(stage)
    for items in found.batches(0, 0):
        batch = found.batch(items)
        for number, (epoch, position, anchor) in enumerate(items):
            reader, video, _ = found.anchors[anchor]
            pick = found._table.pick_frames(Visit(anchor, (stage.seed, epoch, position)))
            clip = READERS[reader].load_clip(int(video), pick.frames, ("img", "flow", "gt"))
            change = clip_tensors.sample_change(stage.augment, pick.rng())
            clip = augmentation.augment(clip, change, (12, 16))
            want = clip_tensors.to_float(clip_tensors.resize(clip, (8, 10)), stage.data)
            plain = clip_tensors.resize(clip, (8, 10))["img"].float() / 255
            plain = plain - torch.tensor(stage.data.mean).view(1, 3, 1, 1)
            plain = plain / torch.tensor(stage.data.std).view(1, 3, 1, 1)
            torch.testing.assert_close(want["img"], plain, rtol=0, atol=1e-6)
            assert all(torch.equal(batch[key][number], value) for key, value in want.items())


def test_uint8_becomes_the_same_floats(device: str) -> None:
    stage = replace(STAGE, data=replace(DATA, mean=(0.485, 0.456, 0.406), std=(0.2, 0.3, 0.25)))
    small = replace(stage, data=replace(stage.data, uint8=True))
    for floats, bytes_ in zip(taken(clips(stage), 0), taken(clips(small), 0), strict=True):
        tensors = ("img", "flow", "gt")
        assert {bytes_[key].dtype for key in tensors} == {torch.uint8}
        done = move_to_device(bytes_, torch.device(device), "dbsnet", stage.data)
        assert all(torch.equal(done[key].cpu(), floats[key]) for key in tensors)


@pytest.mark.parametrize("workers", [0, 2])
def test_several_epochs_follow_each_other(workers: int) -> None:
    found = clips(STAGE)
    expected = [*loader.loader(found, 1, 1, 0), *loader.loader(found, 2, 0, 0)]
    batches = loader.loader(found, 1, 1, workers, epochs=2)
    assert [batch["key"] for batch in batches] == [batch["key"] for batch in expected]


@dataclass
class Somewhere:
    device: str
    model: str = "dbsnet"
    ranks: Distributed = Distributed()


def test_the_ranks_of_a_training_divide_each_batch_of_each_epoch(source: Source) -> None:
    data = replace(DATA, datasets=("TINY_train",), frame_steps={}, source="files")
    chosen = train_data.select_data(replace(STAGE, data=data, batch=2), source)

    def list_keys(rank: int, world: int, epoch: int) -> list[str]:
        job = Somewhere("cpu", ranks=Distributed(rank, world))
        clips = train_data.open_clips(job, chosen, stores={})
        return [str(key) for key in next(iter(loader.loader(clips, epoch, 0, 0)))["key"]]

    for epoch in range(2):
        first, second = list_keys(0, 2, epoch), list_keys(1, 2, epoch)
        assert first != second and first + second == list_keys(0, 1, epoch)


def test_training_on_a_gpu_reads_bytes(source: Source, quiet: Reporter) -> None:
    data = replace(
        DATA, datasets=("TINY_train",), frame_steps={}, mean=(0.4, 0.5, 0.6), std=(0.2, 0.3, 0.4)
    )
    data = replace(data, source="files")
    stage = replace(STAGE, data=data, batch=2)

    def first(stage: Stage, device: str) -> loader.Sample:
        chosen = train_data.select_data(stage, source)
        found = train_data.open_clips(Somewhere(device), chosen, stores={})
        return found.batch([(0, 0, 1), (0, 1, 4)])

    here = first(stage, "cpu")
    there = first(stage, "cuda:1")
    keys = ("img", "gt", "flow")
    assert {here[key].dtype for key in keys} == {torch.float32}
    assert {there[key].dtype for key in keys} == {torch.uint8}
    made = move_to_device(there, torch.device("cpu"), "dbsnet", stage.data)
    want = move_to_device(here, torch.device("cpu"), "dbsnet", stage.data)
    assert all(torch.equal(made[key], want[key]) for key in keys)


def test_a_single_frame_has_no_time_axis_and_references_come_beside() -> None:
    data = replace(DATA, clip=1, sample="frame", references=4, frame_steps={})
    batch = next(loader.loader(clips(replace(STAGE, data=data)), 0, 0, 0))
    assert batch["img"].shape == (6, 3, 12, 16) and batch["gt"].shape == (6, 1, 12, 16)
    assert batch["valid"].shape == (6,), "expected no time axis"
    assert batch["ref_img"].shape == batch["ref_flow"].shape == (6, 4, 3, 12, 16)
    plain = replace(STAGE, data=data, augment=Augment())
    batch = next(loader.loader(clips(plain), 0, 0, 0))
    videos = (batch["ref_img"][:, :, 0, 0, 0] * 255).round().int()
    frames = (batch["ref_img"][:, :, 1, 0, 0] * 255).round().int()
    assert (videos == videos[:, :1]).all(), "references are from other videos"
    assert (videos[:, 0] == (batch["img"][:, 0, 0, 0] * 255).round().int()).all()
    assert all(len(set(row)) == 4 for row in frames.tolist()), "references are repeated"
    without = next(loader.loader(clips(replace(plain, data=replace(data, references=0))), 0, 0, 0))
    assert torch.equal(without["img"], batch["img"]), "references changed the sample"


def test_references_are_normalised_like_frame_and_flow() -> None:
    """The only reference in a video of one frame is that frame, so both have the same values."""
    data = replace(DATA, clip=1, sample="frame", references=1, frame_steps={})
    for uint8, flow in itertools.product((False, True), repeat=2):
        changed = replace(
            data, uint8=uint8, normalise_flow=flow, mean=(0.4, 0.5, 0.6), std=(0.2, 0.3, 1)
        )
        found = loader.Clips([Made((1, 1))], replace(STAGE, data=changed, augment=Augment()))
        batch = next(loader.loader(found, 0, 0, 0))
        tensors = {k: v for k, v in batch.items() if torch.is_tensor(v) and k != "valid"}
        done = clip_tensors.to_float(tensors, changed)
        for key in ("img", "flow"):
            assert torch.equal(done[f"ref_{key}"][:, 0], done[key])
        assert done["img"].min() < 0 and (done["flow"].min() < 0) == flow


def test_a_balanced_part_is_another_one_every_epoch() -> None:
    data = replace(DATA, balanced={"MADE_train": "MORE_train"}, datasets=("MADE_train",))
    found = loader.Clips(READERS, replace(STAGE, data=data))
    more = sum(READERS[1].annotated(0))
    assert len(found) == 2 * more < 26
    parts = []
    for epoch in range(2):
        rows = found.anchors[found.sampler.plan_epoch(epoch).samples]
        parts.append({tuple(row) for row in rows.tolist() if row[0] == 0})
        assert len(parts[epoch]) == more and len(rows) == 2 * more
    assert parts[0] != parts[1]
    with pytest.raises(DataError, match="changed since the interrupted run"):
        loader.Clips(READERS, STAGE).resume(found.state(0, 0))


@pytest.mark.slow
def test_batches_come_again_after_some_epochs() -> None:
    stage = replace(STAGE, data=replace(STAGE.data, repeat_after=2))
    first, second, third = (taken(clips(stage), epoch) for epoch in range(3))
    assert all(map(same, first, third, strict=True))
    assert not all(map(same, first, second, strict=True))


@pytest.mark.slow
def test_batches_in_use_never_change() -> None:
    found = clips(replace(STAGE, batch=1))
    kept = list(loader.loader(found, 0, 0, 2))
    copies = [copied(batch) for batch in kept]
    list(loader.loader(found, 1, 0, 2))
    assert all(same(a, b) for a, b in zip(kept, copies, strict=True))


def test_memory_is_reused_only_without_references() -> None:
    buffers = stream_buffers.Buffers()
    first = buffers.allocate((4,), np.uint8)
    view = torch.from_numpy(first)[1:].view(3, 1)
    address = first.ctypes.data
    del first
    assert buffers.allocate((4,), np.uint8).ctypes.data != address, "memory in use was given away"
    del view
    held = [buffers.allocate((4,), np.uint8) for _ in range(2)]
    assert address in {array.ctypes.data for array in held}
    assert len({array.ctypes.data for array in held}) == 2
    assert not any(array.ctypes.data % mmap.PAGESIZE for array in held), "the memory is not aligned"


def test_threads_end_with_the_loop_whatever_ends_it() -> None:
    def names() -> list[str]:
        return [t.name for t in threading.enumerate() if t.name.startswith(("batches", "shards"))]

    threads = torch.get_num_threads()
    batches_ = loader.loader(clips(), 0, 0, 3)
    next(batches_)
    assert names() and torch.get_num_threads() == threads
    batches_.close()
    assert not names()
    with pytest.raises(KeyboardInterrupt):
        for _ in loader.loader(clips(), 0, 0, 3):
            raise KeyboardInterrupt
    del _
    assert not names()

    def broken(item: int) -> int:
        if item == 3:
            raise DataError("three")
        return item

    found = stream_buffers.map_in_order(broken, range(9), 2, 4)
    assert list(itertools.islice(found, 3)) == [0, 1, 2]
    with pytest.raises(DataError, match="three"):
        next(found)
    assert not names()


SCRIPT = """
from stream import test_loader as t
from vsodpipe.stream import loader
for number in range(10**6):
    for batch in loader.loader(t.clips(), number, 0, 2):
        print("step", flush=True)
"""


@pytest.mark.slow
def test_ctrl_c_leaves_no_processes(forks: Zygote) -> None:
    running = forks.start(code=SCRIPT)
    while "step" not in forks.said(running, "out"):
        assert forks.ended(running, 0.01) is None, forks.said(running)
    os.killpg(running, signal.SIGINT)  # the whole process group, like a terminal
    ended = forks.wait(running)
    assert ended.code == 1 and ended.err.count("KeyboardInterrupt") >= 1
    with pytest.raises(ProcessLookupError):
        os.killpg(running, 0)


def test_flow_as_vectors_needs_a_store() -> None:
    with pytest.raises(UsageError, match="need a store"):
        clips(replace(STAGE, data=replace(DATA, flow="vectors")))


def test_flow_vectors_move_with_the_picture() -> None:
    flow = torch.zeros((1, 2, 20, 40))
    flow[:, 0] = 4.0
    flow[:, 1] = -2.0
    clip = {"img": torch.zeros((1, 3, 20, 40), dtype=torch.uint8), "flow": flow}
    nothing = clip_tensors.NO_CHANGE
    flipped = augmentation.augment(clip, nothing._replace(flip=True), (20, 40))["flow"]
    assert flipped[0, :, 3, 3].tolist() == [-4.0, -2.0]
    halved = clip_tensors.resize(clip, (10, 80))["flow"]
    assert halved.shape == (1, 2, 10, 80)
    torch.testing.assert_close(halved[0, :, 5, 40], torch.tensor([8.0, -1.0]))
    cropped = augmentation.augment(clip, nothing._replace(crop=(3, 5)), (20, 40))["flow"]
    assert cropped.shape[-1] < 40 and cropped.max() == 4.0, "the crop scaled the flow"


def test_vectors_turn_as_the_image_turns() -> None:
    """After the rotation, the vector of a dot still points to its position in the other frame."""
    image = torch.zeros((1, 3, 81, 81), dtype=torch.uint8)
    image[..., 40, 60] = 255
    flow = torch.zeros((1, 2, 81, 81))
    flow[:, 0] = 20.0  # from the centre to the dot
    change = clip_tensors.NO_CHANGE._replace(angle=30.0, flip=True)
    turned = augmentation.augment({"img": image, "flow": flow}, change, (81, 81))
    y, x = divmod(int(turned["img"][0, 0].argmax()), 81)
    u, v = turned["flow"][0, :, 40, 40].tolist()
    assert abs(40 + u - x) < 1 and abs(40 + v - y) < 1


@pytest.mark.parametrize("size", [(12, 16), (20, 28), (6, 10)])
def test_each_reference_gets_its_own_augmentation(monkeypatch, size) -> None:
    data = Data(size=size, sample="frame", clip=1, references=3, inputs=("img", "ref_img"))
    changes = [
        clip_tensors.NO_CHANGE._replace(crop=(2, 4), angle=10.0),
        clip_tensors.NO_CHANGE._replace(flip=True),
        clip_tensors.NO_CHANGE._replace(factors=(0.5, 1.0, 1.0, 1.0)),
    ]

    def load_references(*changes):
        draws = iter([clip_tensors.NO_CHANGE, *changes])  # of the frame and its references
        monkeypatch.setattr(clip_tensors, "sample_change", lambda *_: next(draws))
        return loader.Clips([Made((7,))], replace(STAGE, data=data)).sample((0, 0, 0))["ref_img"]

    mixed = load_references(*changes)
    for number, change in enumerate(changes):
        alike = load_references(change, change, change)
        rounding = 1.5 / 255 if change.flip else 0  # flips alone are resized by torch, not OpenCV
        torch.testing.assert_close(mixed[number], alike[number], atol=rounding, rtol=0)
