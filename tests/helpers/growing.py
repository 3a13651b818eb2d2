"""A store whose every pixel is known, with the programs of its readers and of its writer."""

import os
import signal
import time
from itertools import count
from pathlib import Path

import numpy as np

import vsodpipe as vp
from vsodpipe.io.output import OutputFolder
from vsodpipe.store import schema
from vsodpipe.store.reader import Store

SIZE = (16, 24)
SHARD_BYTES = 4 * 4 * SIZE[0] * SIZE[1]
"""Gives shards of four frames."""


def make_video(number: int, size: tuple[int, int] = SIZE) -> dict[str, np.ndarray]:
    rng = np.random.default_rng(number)
    shape = (2 + number % 5, *size)
    return {
        "img": rng.integers(0, 256, (*shape, 3), np.uint8),
        "gt": rng.random(shape) < 0.3,
        "flow": rng.integers(-9, 9, (*shape, 2)).astype(np.float32),
    }


def add_videos(url: str, *numbers: int, **options) -> None:
    vp.write_store(
        url, {f"v{n}": make_video(n) for n in numbers}, size="native", quiet=True, **options
    )


def check_video(store, name: str) -> None:
    for key, frames in make_video(int(name[1:])).items():
        stored = store.read_clip(store.videos.index(name), range(len(frames)), key)
        assert np.array_equal(np.moveaxis(stored, 1, -1) / 64 if key == "flow" else stored, frames)


def run_writer(url: str, number: int, method: str = "move", fatal_call: int = -1) -> None:
    """Add a video, and get killed in that call of a method of `OutputFolder`."""
    schema.SHARD_BYTES = SHARD_BYTES
    original = getattr(OutputFolder, method)
    calls = count()

    def call_or_die(*arguments):
        if next(calls) == fatal_call:
            os.kill(os.getpid(), signal.SIGKILL)
        original(*arguments)

    setattr(OutputFolder, method, call_or_die)
    add_videos(url, number)


def run_reader(manifest: str, url: str, number: int) -> None:
    """Check epochs until the file `stop` exists. Odd readers reopen; two have a cache of shards.

    Each also reads the last video of the store, whose shard the next update replaces.
    """
    cache = Path("shards") if number > 1 else None
    first_order = None
    for epoch in range(100_000):
        start = time.monotonic()
        is_last = Path("stop").exists()
        if epoch == 0 or number % 2:
            dataset = vp.VideoDataset(manifest, flow="vectors")
            store = Store(url, cache)
        order = []
        for batch in vp.VideoLoader(dataset, batch_size=3, shuffle=True):
            for slot, (name, index) in enumerate(zip(batch["video"], batch["frame"], strict=True)):
                video = name.rpartition("/")[2]
                frame = int(np.ravel(index)[0])
                order.append((video, frame))
                for key, frames in make_video(int(video[1:])).items():
                    values = np.moveaxis(batch[key][slot].numpy(), -3, -1).squeeze()
                    values = np.rint(values * 255) if key == "img" else values
                    assert np.array_equal(values, frames[frame]), (video, frame, key)
        first_order = first_order or order
        assert order == first_order and len(order) == 9
        check_video(store, store.videos[-1])
        Path(f"ready{number}").touch()
        if is_last:
            print(epoch + 1, len(store.videos))
            return
        time.sleep(min(5, 4 * (time.monotonic() - start)))  # leaves the writer most of a server
