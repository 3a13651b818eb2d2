"""Measure time and memory for large manifests, and the speed of `vsodpipe manifest --check`.

    python benchmarks/manifest.py --rows 1000000          write and read this many rows
    python benchmarks/manifest.py --frames 1000           --check, with and without --quick
    python benchmarks/manifest.py --headers 100000        --check --quick for this many rows

`--rows` writes and reads in separate processes, to measure the peak memory (RSS) of each.
`--frames` creates images with the size of DAVIS files (480x854), and checks them with one thread
and with one per core, in turns. `--headers` creates the files of each row as hard links, and checks
them once.
"""

import argparse
import os
import platform
import random
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import cv2
import numpy as np

from vsodpipe.curate import file_check
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.schema import Frame, Manifest, Split, Video
from vsodpipe.manifest.source import read_manifest
from vsodpipe.runtime.progress import Reporter

FOLDERS = {"img": "RGB/{:05d}.jpg", "gt": "GT/{:05d}.png", "flow": "FLOW/{:05d}.jpg"}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int)
    parser.add_argument("--frames", type=int)
    parser.add_argument("--headers", type=int)
    parser.add_argument("--rounds", type=int, default=5, help="measured rounds, after a warm-up")
    parser.add_argument("--step", choices=("write", "read"), help=argparse.SUPPRESS)
    parser.add_argument("--folder", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def make_manifest(rows: int, per_video: int, flow: dict | None = None) -> Manifest:
    """Return a manifest with this many rows."""
    videos = []
    for v in range(max(1, rows // per_video)):
        paths = {key: f"BIG_train/video{v:05d}/{end}" for key, end in FOLDERS.items()}
        frames = tuple(
            Frame(name=f"{f:05d}", **{key: path.format(f) for key, path in paths.items()})
            for f in range(min(rows, per_video))
        )
        videos.append(Video(name=f"video{v:05d}", size=(480, 854), frames=frames))
    flow = flow or {"fingerprint": "0" * 16, "engine": {"engine": "none"}}
    split = Split(dataset="BIG_train", split="train", flow=flow, videos=tuple(videos))
    return Manifest(name="big", root=".", datasets=(split,))


def measure_step(name: str, rows: int, folder: Path) -> None:
    """Run one step of `--rows` in this process, and print its time and peak memory."""
    whole = make_manifest(rows, 100) if name == "write" else None
    started = time.perf_counter()
    if whole is not None:
        write_manifest(whole, folder, folder)
    else:
        found = read_manifest(folder / "big.json").manifest.datasets[0]
        assert found.frames == rows
    took = time.perf_counter() - started
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20
    size = (folder / "big.json").stat().st_size / 1e6
    print(f"{name}: {rows} rows, {size:.0f} MB of JSON: {took:.1f} s, peak {peak:.2f} GiB")


def write_images(folder: Path, count: int) -> None:
    """Write a video of `count` frames with masks and flow, with the size of DAVIS files."""
    rng = np.random.default_rng(0)
    cells = rng.uniform(0, 255, (12, 20, 3)).astype(np.float32)
    texture = cv2.resize(cells, (854, 480), interpolation=cv2.INTER_CUBIC)
    noise = [rng.normal(0, 4, texture.shape) for _ in range(4)]
    base = folder / "BIG_train/video00000"
    for number in range(count):
        frame = np.clip(texture + noise[number % 4] + number % 97, 0, 255).astype(np.uint8)
        mask = np.zeros((480, 854), np.uint8)
        cv2.circle(mask, (100 + number % 600, 240), 90, 255, -1)
        flow = np.roll(texture, number, 1).clip(0, 255).astype(np.uint8)
        for key, data in (
            ("img", images.encode_jpeg(frame, 90)),
            ("gt", images.encode_png(mask)),
            ("flow", images.encode_jpeg(flow)),
        ):
            write_bytes(base / FOLDERS[key].format(number), data)


def measure_quick_check(folder: Path, rows: int) -> None:
    """Time `--check --quick` for this many rows."""
    write_images(folder, 100)
    source = read_manifest(write_manifest(make_manifest(rows, 100), folder, folder)[0])
    base = folder / "BIG_train"
    for video in source.manifest.datasets[0].videos[1:]:
        for frame in video.frames:
            for path in (frame.img, frame.gt, frame.flow):
                file = folder / path
                file.parent.mkdir(parents=True, exist_ok=True)
                os.link(base / "video00000" / file.relative_to(base / video.name), file)
    started = time.perf_counter()
    found = file_check.check_manifests([source], Reporter(True), quick=True)
    took = time.perf_counter() - started
    assert found.ok, list(found.lines())
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20
    print(
        f"headers of {rows} rows: {took:.1f} s, {rows / took * 60:.0f} rows per minute, "
        f"peak {peak:.2f} GiB"
    )


def measure_check(folder: Path, count: int, rounds: int) -> None:
    """Time `--check` for the images in `folder`."""
    whole = make_manifest(count, count)
    source = read_manifest(write_manifest(whole, folder, folder)[0])
    base = folder / "BIG_train/video00000"
    kilobytes = {key: (base / end.format(0)).stat().st_size // 1000 for key, end in FOLDERS.items()}
    print(f"{count} frames of 480x854, kB per file: {kilobytes}")
    cores = len(os.sched_getaffinity(0))
    variants = [(quick, threads) for quick in (False, True) for threads in {1, cores}]
    times: dict[tuple[bool, int], list[float]] = {variant: [] for variant in variants}
    for round_ in range(rounds + 1):
        for quick, threads in random.sample(variants, len(variants)):
            started = time.perf_counter()
            found = file_check.check_manifests(
                [source], Reporter(True), quick=quick, threads=threads
            )
            took = time.perf_counter() - started
            assert found.ok, list(found.lines())
            if round_:
                times[quick, threads].append(took)
    first = statistics.median(times[False, 1])
    for (quick, threads), taken in sorted(times.items()):
        took = statistics.median(taken)
        what = "headers" if quick else "every file"
        print(
            f"{what}, {threads} threads: {count / took * 60:.0f} frames per minute "
            f"(x {first / took:.2f}, compared with every file and one thread)"
        )


def main() -> None:
    options = parse_arguments()
    if options.step:
        return measure_step(options.step, options.rows, options.folder)
    versions = f"Python {platform.python_version()}, OpenCV {cv2.__version__}"
    print(f"python {' '.join(sys.argv)} ({versions}, {platform.machine()}, {os.cpu_count()} cores)")
    cv2.setNumThreads(1)
    with tempfile.TemporaryDirectory() as folder:
        if options.rows:
            for name in ("write", "read"):
                call = [sys.executable, __file__, "--rows", str(options.rows), "--folder", folder]
                subprocess.run([*call, "--step", name], check=True)
        if options.headers:
            measure_quick_check(Path(folder, "headers"), options.headers)
        if options.frames:
            write_images(Path(folder), options.frames)
            measure_check(Path(folder), options.frames, options.rounds)


if __name__ == "__main__":
    main()
