"""What attributes cost in a store of many videos: python benchmarks/attributes.py [VIDEOS]."""

import random
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from large_store import write_large_store

import vsodpipe as vp

ROUNDS = 5
"""Rounds after the first one, which does not count."""


def measure_seconds(action: Callable[[], object]) -> float:
    start = time.process_time()
    action()
    return time.process_time() - start


def main(videos: int) -> None:
    with tempfile.TemporaryDirectory() as work:
        plain, captioned, table = (Path(work, n) for n in ("a.zarr", "b.zarr", "captions.csv"))
        write_large_store(plain, videos, length=4)
        shutil.copytree(plain, captioned)
        caption = "a person opens the door of the kitchen and takes a cup from shelf"
        rows = (f"video{n:07d},{n % 400},{caption} {n}\n" for n in range(videos))
        table.write_text("video,label,caption\n" + "".join(rows))
        seconds = measure_seconds(lambda: vp.commands.pack(captioned, attributes=table, quiet=True))
        print(f"pack --attributes: {seconds:.1f} s of CPU")
        cases = {
            "no attributes": (plain, ("img",)),
            "attributes, not among the keys": (captioned, ("img",)),
            "label and caption among the keys": (captioned, ("img", "label", "caption")),
        }
        times: dict[str, list[float]] = {name: [] for name in cases}
        for _ in range(1 + ROUNDS):
            for name in random.sample(list(cases), len(cases)):
                store, keys = cases[name]
                # The check of the sources would hide the rest.
                create = partial(vp.VideoDataset, store, keys=keys, allow_outdated=True)
                times[name].append(measure_seconds(create))
        for name, values in times.items():
            print(f"VideoDataset, {name}: {statistics.median(values[1:]):.2f} s of CPU")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 100_000)
