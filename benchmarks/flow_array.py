"""Compare one `vsodpipe flow` with several identical ones that start together, as in a job array.

The engine sleeps in place of a GPU, and the frames are tiny. So this measures how well the jobs
divide the videos, including their start and their wait for the last video, and not the disk.
Each variant runs once: one job takes ten minutes, nearly all of them asleep.
"""

import argparse
import json
import os
import platform
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np

from vsodpipe import __version__
from vsodpipe.io import images
from vsodpipe.runtime.cores import count_cores

ENGINE = """
import time

def flow(frame, following):
    time.sleep({seconds})
    return following[..., :2] / 16 - frame[..., :2] / 16
"""


def write_videos(folder: Path, count: int) -> list[int]:
    """Write videos of noise with log-normal lengths around 24 frames; return the lengths."""
    rng = np.random.default_rng(0)
    lengths = [max(2, round(length)) for length in rng.lognormal(np.log(24), 0.6, count)]
    for video, length in enumerate(lengths):
        frames = folder / f"{video:03d}" / "RGB"
        frames.mkdir(parents=True)
        for number in range(length):
            image = rng.integers(0, 256, (32, 48, 3), np.uint8)
            (frames / f"{number:05d}.png").write_bytes(images.encode_png(image))
    return lengths


def run_jobs(folder: Path, count: int, out: str) -> tuple[float, list[int]]:
    """Return the seconds until the last of `count` jobs ends, and the frames that each computed."""
    command = [sys.executable, "-m", "vsodpipe", "flow", "videos", "--engine", "sleeping.py"]
    command += ["--out", out, "--json", "--quiet"]
    cache = folder / f"{out}-cache"
    environment = {**os.environ, "OMP_NUM_THREADS": "1", "XDG_CACHE_HOME": str(cache)}
    started = time.perf_counter()
    # Each job has its own session, as under Slurm: Linux divides busy cores among sessions.
    jobs = [
        subprocess.Popen(
            command, cwd=folder, env=environment, stdout=subprocess.PIPE, start_new_session=True
        )
        for _ in range(count)
    ]
    try:
        summaries = [job.communicate()[0] for job in jobs]
    finally:
        for job in jobs:
            job.kill()
    seconds = time.perf_counter() - started
    assert not any(job.returncode for job in jobs), "a job has failed"
    return seconds, [json.loads(summary)["computed"] for summary in summaries]


def read_files(folder: Path) -> dict[Path, bytes]:
    """Return the content of all files below `folder`."""
    files = filter(Path.is_file, folder.rglob("*"))
    return {file.relative_to(folder): file.read_bytes() for file in files}


def main() -> None:
    """Run both variants, check that their files are equal, and print their times."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=8)
    parser.add_argument("--videos", type=int, default=200)
    parser.add_argument("--seconds", type=float, default=0.1, help="the sleep for each frame pair")
    arguments = parser.parse_args()
    print(f"vsodpipe {__version__}, {count_cores()} cores of {platform.machine()}, {arguments}")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "sleeping.py").write_text(ENGINE.format(seconds=arguments.seconds))
        lengths = write_videos(folder / "videos", arguments.videos)
        print(f"{sum(lengths)} frames in videos of {min(lengths)} to {max(lengths)}")
        shared_seconds, frames = run_jobs(folder, arguments.jobs, "shared")
        print(f"{arguments.jobs} jobs: {shared_seconds:.1f} s, with {frames} frames", flush=True)
        alone_seconds, _ = run_jobs(folder, 1, "alone")
        assert sum(frames) == sum(lengths), "frames were computed twice"
        assert read_files(folder / "shared") == read_files(folder / "alone")
    print(f"1 job: {alone_seconds:.1f} s, {alone_seconds / shared_seconds:.2f} times as long")


if __name__ == "__main__":
    main()
