"""Measure the costs that grow with a store: CPU time and peak memory for each million frames.

    python benchmarks/scale.py [--millions 1 10] [--only batch train]
    python benchmarks/scale.py --joined 5 --millions 10

The stores have videos of 100 frames of 8x8 pixels with masks; see large_store.py. Each task runs in
a process of its own, on one thread. What the same task costs for a store of 64 videos, such as
importing torch, is subtracted. Ten million frames need 1 GB in the temporary folder. Linux only.

With --joined, the frames are in that many stores and one manifest, and nothing is subtracted.
"""

import argparse
import json
import os
import platform
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import large_store

import vsodpipe as vp
from vsodpipe.io import remote
from vsodpipe.store.reader import Store

LENGTH = 100
"""Frames of a video."""
BASELINE_VIDEOS = 64
"""Videos of the store whose costs are subtracted."""
REQUEST_VIDEOS = 20
"""Videos of the store whose requests are counted."""
NETWORK = """
from torch import nn

class Tiny(nn.Conv2d):
    def __init__(self):
        super().__init__(3, 1, 1)

    def forward(self, img):
        return super().forward(img)
"""

Costs = dict[str, float]
"""Unit -> amount."""


def read_usage() -> Costs:
    """Return the CPU time and the peak memory of this process so far."""
    status = Path("/proc/self/status").read_text()
    peak_kb = int(status.partition("VmHWM:")[2].split()[0])
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return {"s": usage.ru_utime + usage.ru_stime, "MB": peak_kb * 1024 / 1e6}


def load_first_batch(store: Store) -> None:
    """Load the first shuffled batch of 16 clips of four frames."""
    data = vp.VideoDataset(store, frames_per_clip=4, allow_outdated=True)
    loader = vp.VideoLoader(data, 16, shuffle=True, threads=0)
    assert next(iter(loader))["img"].shape[:2] == (16, 4)


def measure_first_batch(store: Path) -> Costs:
    """Open a local store and load a batch."""
    import vsodpipe.stream.video_loader  # noqa: F401  (not part of the time)

    start = time.process_time()
    load_first_batch(Store(str(store)))
    return {**read_usage(), "s": time.process_time() - start}


def measure_training(store: Path, *settings: str) -> Costs:
    """Train for one step and save the weights."""
    import torch._dynamo  # noqa: F401  (optimisers import it, which is not part of the time)

    import vsodpipe.train.job  # noqa: F401

    Path("tiny.py").write_text(NETWORK)
    size = f"data.size=[{large_store.SIDE}, {large_store.SIDE}]"
    changes = [size, "epochs=1", "steps_per_epoch=1", "batch=16", *settings]
    start = time.process_time()
    result = vp.commands.train(
        "tiny.py", manifest=store, set=changes, device="cpu", quiet=True, allow_outdated=True
    )
    assert Path(result["weights"]).is_file()
    return {**read_usage(), "s": time.process_time() - start}


def measure_held_out(store: Path) -> Costs:
    """The same with eight videos held out, which are evaluated after the step."""
    videos = len(json.loads((store / "zarr.json").read_bytes())["attributes"]["videos"])
    # only the small store would be searched for leaks, and that would be subtracted from the others
    with mock.patch("vsodpipe.train.leaks.MAX_FRAMES", 0):
        return measure_training(store, "validate.split=train", f"validate.held_out={8 / videos}")


def measure_cached_epoch(store: Path) -> Costs:
    """Start an epoch of a store at a URL with a cache; count the most that it has allocated."""
    data = vp.VideoDataset(Store(store.as_uri(), cache=Path("shards")), frames_per_clip=4)
    loader = vp.VideoLoader(data, 16, shuffle=True, threads=0)
    start = time.process_time()
    next(iter(loader))
    seconds = time.process_time() - start
    tracemalloc.start()
    next(iter(loader))
    return {"s": seconds, "MB": tracemalloc.get_traced_memory()[1] / 1e6}


def measure_update(store: Path) -> Costs:
    """Add a video of eight frames to a copy of the store, and write its manifest."""
    shutil.copytree(store, store.name, copy_function=os.link)
    large_store.write_clip(Path("new.mp4"), 8, seed=100)
    start = time.process_time()
    vp.commands.pack("new.mp4", out=store.name, quiet=True)
    costs = {**read_usage(), "s": time.process_time() - start}
    assert Store(store.name).videos[-1] == "new"
    return costs


def measure_manifest(folder: Path, **options: Any) -> Costs:
    """Join the stores in `folder` with a weight, as `all.json` there."""
    file = folder / "all.json"
    file.unlink(missing_ok=True)
    stores = sorted(folder.glob("*.zarr"))
    weight = [f"{stores[0].stem}=2"]
    vp.commands.manifest(stores, name=file.stem, weight=weight, out=folder, quiet=True, **options)
    return {**read_usage(), "MB of JSON": file.stat().st_size / 1e6}


class Task(NamedTuple):
    """A row of the table."""

    title: str
    measure: Callable[[Path], Costs]
    """Gets the store, and runs in an empty working directory."""


TASKS = {
    "batch": Task("to the first shuffled batch of a local store", measure_first_batch),
    "train": Task("`train` of one step", measure_training),
    "held-out": Task("the same with videos held out for validation", measure_held_out),
    "epoch": Task("starting an epoch with a shard cache", measure_cached_epoch),
    "add": Task("adding a video", measure_update),
}

MANIFEST_TASKS = {
    "split": Task("`manifest --hold-out 0.1`", partial(measure_manifest, hold_out=0.1)),
    "where": Task(
        "`manifest --where 'frame != 50'`", partial(measure_manifest, where="frame != 50")
    ),
    "join": Task("`manifest`", measure_manifest),
}
"""They get the folder of the stores. The manifest of the last one is trained on."""


def run_task(name: str, store: Path, rounds: int) -> Costs:
    """Return the median costs of a task, each round in a new process."""
    results = []
    for _ in range(rounds):
        with tempfile.TemporaryDirectory() as work:
            command = [sys.executable, os.path.abspath(__file__), "--task", name, str(store)]
            environment = {**os.environ, "OMP_NUM_THREADS": "1", "XDG_CACHE_HOME": work}
            printed = subprocess.check_output(command, cwd=work, env=environment)
        results.append(json.loads(printed))
    return {unit: statistics.median(costs[unit] for costs in results) for unit in results[0]}


def measure_store(videos: int, names: list[str], rounds: int) -> dict[str, Costs]:
    """Return the costs of each task for a new store of `videos`."""
    with tempfile.TemporaryDirectory() as work:
        store = Path(work, "clips.zarr")
        large_store.write_large_store(store, videos, LENGTH)
        return {name: run_task(name, store, rounds) for name in names}


def measure_joined(stores: int, videos: int, rounds: int) -> Iterator[tuple[str, Costs]]:
    """Yield the costs of `videos` in several `stores`, and of training on one store of them all."""
    with tempfile.TemporaryDirectory() as work:
        folder = Path(work, "parts")
        whole = Path(work, "whole.zarr")
        for number in range(stores):
            large_store.write_large_store(folder / f"part{number}.zarr", videos // stores, LENGTH)
        large_store.write_large_store(whole, videos, LENGTH)
        for name, task in MANIFEST_TASKS.items():
            yield task.title, run_task(name, folder, rounds)
        yield "`train` of one step on that manifest", run_task("train", folder / "all.json", rounds)
        yield "the same on one store", run_task("train", whole, rounds)


def count_requests() -> Iterator[str]:
    """Yield how `stats` and an update read the frames of a store at a URL, whatever its size."""
    rounds: list[int] = []
    read_ranges = remote.read_ranges

    def count_round(ranges: list[tuple[str, int | None, int | None]]) -> list[bytes]:
        if count := sum("/img/" in url or "/gt/" in url for url, _, _ in ranges):
            rounds.append(count)
        return read_ranges(ranges)

    with (
        tempfile.TemporaryDirectory() as work,
        chdir(work),
        mock.patch.dict(os.environ, XDG_CACHE_HOME=work),
        mock.patch.object(remote, "read_ranges", count_round),
    ):
        store = Path(work, "clips.zarr")
        large_store.write_large_store(store, REQUEST_VIDEOS, LENGTH)
        for title, command in {
            "`stats`": partial(vp.commands.stats, store.as_uri()),
            "`--remove` of the first video": partial(
                vp.commands.pack, store.as_uri(), remove=Store(str(store)).videos[:1]
            ),
        }.items():
            rounds.clear()
            command(quiet=True)
            frames = len(Store(str(store))) / sum(rounds)
            yield f"{title}: a request for {frames:.0f} frames, up to {max(rounds)} at a time"


def format_growth(costs: Costs, baseline: Costs, videos: int) -> str:
    """Return what a million frames add to the `baseline`."""
    millions = (videos - BASELINE_VIDEOS) * LENGTH / 1e6
    growth = {unit: (costs[unit] - baseline[unit]) / millions for unit in costs}
    decimals = {"s": 2}
    return ", ".join(f"{growth[unit]:.{decimals.get(unit, 0)}f} {unit}" for unit in growth)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--millions", type=float, nargs="+", default=[1, 10], help="frames")
    parser.add_argument("--only", nargs="+", choices=TASKS, default=list(TASKS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--joined", type=int, metavar="STORES")
    parser.add_argument("--task", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.task:
        name, store = options.task
        print(json.dumps((TASKS | MANIFEST_TASKS)[name].measure(Path(store))))
        return
    print(f"{platform.machine()}, Python {platform.python_version()}, 1 thread: {sys.argv}")
    if options.joined:
        videos = round(max(options.millions) * 1e6 / LENGTH)
        for title, costs in measure_joined(options.joined, videos, options.rounds):
            print(f"| {title} | {', '.join(f'{costs[unit]:.1f} {unit}' for unit in costs)} |")
        return
    baseline = measure_store(BASELINE_VIDEOS, options.only, options.rounds)
    rows = {name: [TASKS[name].title] for name in options.only}
    for millions in options.millions:
        videos = round(millions * 1e6 / LENGTH)
        for name, costs in measure_store(videos, options.only, options.rounds).items():
            rows[name].append(format_growth(costs, baseline[name], videos))
    header = ["for each million frames", *(f"at {size:g} million" for size in options.millions)]
    for row in (header, ["---", *["---:"] * len(options.millions)], *rows.values()):
        print(f"| {' | '.join(row)} |")
    print("", *count_requests(), sep="\n")


if __name__ == "__main__":
    main()
