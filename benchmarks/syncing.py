"""What waiting for the disk costs `flow` and `pack`: their time with `os.fsync`, and without.

    python benchmarks/syncing.py datasets/DAVIS_train [--videos 4] [--rounds 5]

The dataset has a folder for each video, with flow. Results go to a temporary folder beside it.
"""

import argparse
import os
import shutil
import tempfile
import time
from contextlib import chdir, nullcontext
from itertools import count
from pathlib import Path
from unittest import mock

from timing import measure_variants
from vsodpipe import commands

JOBS = {
    "flow --engine dis": lambda out: commands.flow("Plain", engine="dis", out=out, quiet=True),
    "pack --engine dis": lambda out: commands.pack("Plain", engine="dis", out=out, quiet=True),
    "pack of files": lambda out: commands.pack("WithFlow", out=out, quiet=True),
}


def compare_job(title: str, rounds: int) -> None:
    """Print the median times of a job. Each starts when the disk is idle."""
    numbers = count()
    flushing = [0.0]

    def run_job(is_synced: bool) -> None:
        out = f"{next(numbers)}.zarr" if title.startswith("pack") else Path(f"{next(numbers)}")
        with nullcontext() if is_synced else mock.patch.object(os, "fsync", lambda _: None):
            JOBS[title](out)
        started = time.perf_counter()
        shutil.rmtree(out)
        os.sync()
        flushing.append(time.perf_counter() - started)

    variants = {"without": lambda: run_job(False), "with": lambda: run_job(True)}
    seconds = measure_variants(variants, rounds, clock=lambda: time.perf_counter() - sum(flushing))
    ratio = seconds["with"] / seconds["without"]
    print(
        f"{title}: {seconds['without']:.2f} s, with syncing {seconds['with']:.2f} s, x {ratio:.3f}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dataset", type=Path)
    parser.add_argument("--videos", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--job", choices=JOBS, action="append", help="default: all")
    options = parser.parse_args()
    dataset = options.dataset.absolute()
    videos = sorted(path for path in dataset.iterdir() if path.is_dir())[: options.videos]
    with tempfile.TemporaryDirectory(dir=dataset.parent, prefix=".") as folder, chdir(folder):
        for video in videos:
            ignore = shutil.ignore_patterns("FLOW*")
            shutil.copytree(video, Path("datasets/Plain", video.name), ignore=ignore)
            shutil.copytree(video, Path("datasets/WithFlow", video.name))
        for title in options.job or JOBS:
            compare_job(title, options.rounds)


if __name__ == "__main__":
    main()
