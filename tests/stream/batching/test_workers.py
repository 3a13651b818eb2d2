"""VideoLoader with worker processes: the same batches, resuming, downloads, and failures."""

import copy
import errno
import itertools
import multiprocessing
import os
import pickle
import shutil
import signal
import time
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch
from torchvision.transforms import v2

from helpers.slow import slow_except
from helpers.stores import pack_train, serve_folder, use_small_shards
from helpers.systems import needs_posix
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.store.reader import Store
from vsodpipe.stream import video_loader
from vsodpipe.stream.batching import handover
from vsodpipe.stream.batching.workers import Workers
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.video_loader import VideoLoader

pytestmark = [
    needs_posix("fork"),
    pytest.mark.filterwarnings("ignore:This DataLoader will create"),  # on a single core
    pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning"),
]
AUGMENT = v2.Compose([v2.RandomHorizontalFlip(), v2.RandomCrop(30), v2.ColorJitter(0.4, hue=0.1)])


def train(source, **options):
    return VideoDataset(source.file, "train", turn_flow=True, **options)


def load(data, workers, method="fork", batch_size=2, **options):
    return VideoLoader(
        data,
        batch_size,
        shuffle=True,
        num_workers=workers,
        multiprocessing_context=method,
        **options,
    )


def describe(value):
    """Return a batch as plain values, with all of its types and layouts."""
    if torch.is_tensor(value):
        return value.dtype, value.shape, value.stride(), value.numpy().tobytes()
    if isinstance(value, (dict, list, tuple)):
        return type(value), [*map(describe, value.items() if isinstance(value, dict) else value)]
    return value


@pytest.mark.slow
@pytest.mark.parametrize("method", slow_except(["fork"], ["fork", "spawn", "forkserver"]))
def test_workers_give_the_same_batches_and_last_across_epochs(source, method):
    data = train(source, frames_per_clip=2, transform=AUGMENT)
    earlier = set(multiprocessing.active_children())
    generator = torch.get_rng_state()
    in_threads = load(data, 0)
    in_workers = load(data, 2, method)
    processes = set()
    for _ in range(2):
        assert describe(list(in_workers)) == describe(list(in_threads))
        processes |= set(multiprocessing.active_children()) - earlier
    assert len(processes) == 2 and torch.get_rng_state().equal(generator)
    assert pickle.loads(pickle.dumps(in_workers)).state_dict() == in_threads.state_dict()
    del in_workers
    assert not any(process.is_alive() for process in processes)


def test_workers_are_not_used_with_another_transform_or_count(source):
    data = train(source)
    workers = Workers(data, 1, None)
    assert workers.is_usable(data, 1) and not workers.is_usable(data, 2)
    data.transform = AUGMENT
    assert not workers.is_usable(data, 1)


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 3])
@pytest.mark.parametrize("lent", [0, 4, 99])
def test_batches_in_use_never_change(source, monkeypatch, workers, lent):
    monkeypatch.setattr(handover, "MAX_VIEWED_BATCHES", lent)
    data = train(source, transform=AUGMENT)
    ours, expected = (list(load(data, count, clips_per_video=16)) for count in (workers, 0))
    assert describe(ours) == describe(expected)


@pytest.mark.slow
@pytest.mark.parametrize("before, after", [(2, 0), (0, 1), (1, 2)])
def test_a_state_resumes_with_other_workers(source, before, after):
    data = train(source, transform=AUGMENT, as_tuple=("img", "gt", "valid", "size"))
    whole, stopped, resumed = (load(data, n, rank=1, world_size=2) for n in (0, before, after))
    epochs = [list(whole) for _ in range(2)]
    list(itertools.islice(stopped, 2))
    resumed.load_state_dict(stopped.state_dict())
    assert describe(list(resumed)) == describe(epochs[0][2:])
    assert describe(list(stopped)) == describe(epochs[1]), "batches of a left loop came later"


@pytest.mark.slow
def test_workers_download_only_the_share_of_their_node_and_once(source, tmp_path, monkeypatch):
    use_small_shards(monkeypatch, 1)
    pack_train(source, tmp_path / "far/t.zarr")
    with serve_folder(tmp_path / "far") as (url, requests):
        for rank in range(2):
            data = VideoDataset(Store(f"{url}/t.zarr", tmp_path / f"cache{rank}"))
            list(load(data, 2, rank=rank, world_size=2, drop_last=True))
    assert list(Counter(path for path, _ in requests if "/img/" in path).values()) == [1] * 8


@pytest.mark.slow
@pytest.mark.parametrize(
    "end, words",
    [
        (lambda _: os.kill(os.getpid(), signal.SIGKILL), r"died \(Killed"),
        (lambda _: os._exit(3), "ended with exit code 3"),
    ],
)
def test_a_worker_that_dies_gives_one_error(source, end, words):
    batches = load(train(source, transform=end), 2)
    with pytest.raises(VsodpipeError, match=f"a worker process {words}.*num_workers=0"):
        list(batches)
    batches.dataset.transform = None
    assert len(list(batches)) == 5


@pytest.mark.slow
def test_a_death_during_the_callers_step_gives_the_same_error(source):
    batches = load(train(source, transform=lambda _: {"pid": os.getpid()}), 2, clips_per_video=30)
    with pytest.raises(VsodpipeError, match="a worker process died"):
        for step, batch in enumerate(batches):
            if step == 0:
                os.kill(int(batch["pid"][0]), signal.SIGKILL)
                time.sleep(0.3)
    assert len(list(batches)) == 30


@pytest.mark.slow
def test_errors_in_workers_keep_their_type(source):
    with pytest.raises(ZeroDivisionError):
        list(load(train(source, transform=lambda _: 1 / 0), 1))
    data = train(source)
    Path(source.root, "TINY_train/ball/RGB/00002.jpg").write_bytes(b"no image")
    with pytest.raises(DataError, match=r"^[^\n]*00002.jpg[^\n]*$"):
        list(load(data, 1))


@pytest.mark.slow
def test_misuse_of_workers_is_explained(source):
    with pytest.raises(UsageError, match="top level of a module"):
        list(load(train(source, transform=lambda sample: sample), 1, "spawn"))
    batches = load(train(source), 1)
    next(iter(batches))
    batches.dataset.transform = v2.CenterCrop(5)
    assert next(iter(batches))["img"].shape[-1] == 5


@pytest.mark.slow
@pytest.mark.parametrize("workers", slow_except([0], [0, 2]))
def test_a_look_at_one_batch_leaves_the_loop_and_its_position_alone(source, workers):
    data = train(source)
    expected = load(data, 0)
    batches = load(data, workers)
    looks = []
    for batch, same in zip(batches, expected, strict=True):
        kept = iter(batches)
        looks += [next(kept)["frame"], next(iter(batches))["frame"]]
        assert describe(batch) == describe(same)
        assert batches.state_dict() == expected.state_dict()
    assert len({*map(tuple, looks)}) > 2, "each look gives the same batch"
    assert describe(list(batches)) == describe(list(expected))


def test_a_forgotten_iterator_does_not_hold_the_position(source):
    batches = load(train(source), 0)
    forgotten = iter(batches)
    next(forgotten)
    for epoch in (1, 2):
        list(itertools.islice(batches, 2))
        assert (batches.state_dict()["epoch"], batches.state_dict()["step"]) == (epoch, 2)


@pytest.mark.slow
def test_workers_survive_ctrl_c(source):
    batches = load(train(source, transform=lambda _: {"pid": os.getpid()}), 1)
    (pid,) = {int(batch["pid"][0]) for batch in batches}
    os.kill(pid, signal.SIGINT)
    assert [int(batch["pid"][0]) for batch in batches] == [pid] * 5


@pytest.mark.slow
def test_workers_are_replaced_after_ctrl_c_during_an_exchange(source):
    batches = load(train(source, transform=lambda _: {"pid": os.getpid()}), 1)
    loop = batches._load_in_workers(batches.list_visits(0, 0))
    pid = int(next(loop)["pid"][0])
    with pytest.raises(KeyboardInterrupt):
        loop.throw(KeyboardInterrupt)
    pids = [int(batch["pid"][0]) for batch in batches]
    assert len(pids) == 5 and pid not in pids


@pytest.mark.slow
@pytest.mark.parametrize("is_foreseen", [False, True])
def test_a_full_dev_shm_gives_one_error_with_the_size(source, monkeypatch, tmp_path, is_foreseen):
    def refuse(tensor):
        if len(tensor) > handover.PAGE_BYTES:
            raise RuntimeError(f"unable to allocate shared memory: {os.strerror(errno.ENOSPC)}")
        return tensor

    if is_foreseen:
        monkeypatch.setattr(handover, "SHARED_FOLDER", tmp_path)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: (2**16, 0, 2**16))
    else:
        monkeypatch.setattr(torch.Tensor, "share_memory_", refuse)
    with pytest.raises(VsodpipeError, match=r"^.*/dev/shm is full.* kB .*3.1 MB.*-size=3m.*$"):
        list(load(train(source), 2))


def test_any_tensor_is_handed_over():
    tensor = torch.arange(24.0).view(2, 3, 4)
    tensors = [tensor[1], tensor[..., ::2], tensor.mT, tensor[:0], tensor.sum(), tensor > 3]
    tensors += [tensor.bfloat16(), tensor[:1].expand(5, 3, 4)]
    sender = handover.BatchSender()
    for batch in ([], tensors[:1], tensors):
        sender.begin()
        torch.testing.assert_close(handover.BatchReceiver(1).restore(sender.share(batch)), batch)


def test_shared_memory_is_reused_and_bounded():
    sender = handover.BatchSender()
    receiver = handover.BatchReceiver(9)

    def send(value):
        sender.begin()
        tensor = torch.from_numpy(sender.allocate((2, 2048), "float32")).fill_(value)
        return copy.copy(sender.share(tensor))  # rebuilt as in the receiving process

    for value in range(5):
        send(value)
        assert receiver.restore(send(value)).eq(value).all()
    assert len(sender._blocks) == 1 and len(sender._blocks[0]) == 4 * 4096 + handover.PAGE_BYTES
    rows = [receiver.restore(send(value))[0] for value in range(20)]
    assert [int(row[0]) for row in rows] == list(range(20))
    assert len(sender._blocks) <= handover.MAX_VIEWED_BATCHES + 1


@pytest.mark.parametrize("step_seconds, hints", [(0.1, 1), (9, 0)])
def test_a_slow_transform_gets_one_hint(source, monkeypatch, caplog, step_seconds, hints):
    seconds = []
    monkeypatch.setattr(video_loader, "HINT_SECONDS", 1.0)
    monkeypatch.setattr(video_loader, "time", SimpleNamespace(perf_counter=lambda: sum(seconds)))
    batches = load(train(source, transform=lambda sample: seconds.append(0.3) or sample), 0)
    for _ in itertools.chain(batches, batches):
        seconds.append(step_seconds)
    assert caplog.text.count("Pass num_workers=2") == hints


@pytest.mark.parametrize("names_epoch", [False, True])
def test_a_look_after_resuming_skips_and_repeats_nothing(source, names_epoch):
    first = load(train(source), 0)
    batches = iter(first)
    next(batches)
    resumed = load(train(source), 0)
    resumed.load_state_dict(first.state_dict())
    next(iter(resumed))
    if names_epoch:
        resumed.set_epoch(0)
    assert describe(list(resumed)) == describe(list(batches))
    assert resumed.state_dict() == first.state_dict()
