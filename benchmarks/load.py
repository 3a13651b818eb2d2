"""Measure time and memory for very large inputs, and run the data loader for a long time.

    python benchmarks/load.py rows          manifests of 10k, 100k and 1M rows
    python benchmarks/load.py videos        100, 1000 and 10 000 videos of 10 frames
    python benchmarks/load.py frames        one video of 1k, 10k and 100k frames
    python benchmarks/load.py json          manifests of 24, 75 and 238 MB, with long paths
    python benchmarks/load.py soak          108 000 samples from the loader (an hour, at 30 per s)

Each size runs in its own process. The table shows the CPU time of each step and the peak memory
(RSS), without that of the imports. The steps are: write and read the manifest, check its names,
list and order the training samples, and match maps to frames. No image is opened, and the maps
are empty files.
"""

import argparse
import os
import platform
import resource
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe import commands, synthetic
from vsodpipe.curate.faults import DatasetCheck
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.schema import Frame, Manifest, Split, Video
from vsodpipe.manifest.source import read_manifest
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.pack import job as pack_job
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import match_maps
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream import loader
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.stream.sampling.anchor_table import Visit

SIZES: dict[str, list[tuple[int, int, int]]] = {
    "rows": [(100, 100, 0), (1000, 100, 0), (10_000, 100, 0)],
    "videos": [(100, 10, 0), (1000, 10, 0), (10_000, 10, 0)],
    "frames": [(1, 1000, 0), (1, 10_000, 0), (1, 100_000, 0)],
    "json": [(250, 100, 450), (790, 100, 450), (2500, 100, 450)],
}
"""Number of videos, frames per video, and additional characters per path."""
MAPS = 100_000
"""Maximum number of frames for matching maps, as creating a million files takes too long."""
DATA = Data(datasets=("BIG_train",), inputs=("img",), size=(48, 64))
STAGE = Stage(name="load", network=None, data=DATA, batch=8)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("load", choices=(*SIZES, "soak"))
    parser.add_argument("--samples", type=int, default=108_000, help="samples to load with soak")
    parser.add_argument("--workers", type=int, default=2, help="loader threads with soak")
    parser.add_argument("--size", type=int, nargs=3, help=argparse.SUPPRESS)
    return parser.parse_args()


def make_manifest(videos: int, frames: int, longer: int) -> Manifest:
    """Return a manifest with this many videos, and frames per video."""
    long = "/".join(["x" * 200] * (longer // 200)) + "/" if longer else ""
    entries = []
    for v in range(videos):
        start = f"{long}BIG_train/video{v:05d}"
        names = [f"{f:06d}" for f in range(frames)]
        rows = tuple(
            Frame(name=n, img=f"{start}/RGB/{n}.jpg", gt=f"{start}/GT/{n}.png") for n in names
        )
        entries.append(Video(name=f"video{v:05d}", size=(480, 854), frames=rows))
    split = Split(dataset="BIG_train", split="train", videos=tuple(entries))
    return Manifest(name="big", root=".", datasets=(split,))


def measure_steps(videos: int, frames: int, longer: int) -> None:
    """Measure all steps for one size in this process, and print a row of the table."""
    base = read_resident_bytes()
    taken: dict[str, float] = {}

    def step(name: str, do: Callable[[], Any]) -> Any:
        started = time.process_time()
        value = do()
        taken[name] = time.process_time() - started
        return value

    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        total = videos * frames
        whole: Manifest | None = make_manifest(videos, frames, longer)
        file = step("write", lambda: write_manifest(whole, folder, folder))[0]
        whole = None
        source = step("read", lambda: read_manifest(file))
        split = source.manifest.datasets[0]
        assert split.frames == total
        step(
            "names",
            lambda: [
                list(DatasetCheck(Dataset(source, split), None).check_video(v))
                for v in split.videos
            ],
        )
        clips = step("samples", lambda: loader.Clips([FileReader(Dataset(source, split))], STAGE))
        assert step("order", lambda: len(clips.sampler.plan_epoch(0).samples)) == total
        items = next(clips.batches(0, 0))
        picks = step(
            "200 picks", lambda: [clips._table.pick_frames(Visit(i[2], i[:2])) for i in items * 25]
        )
        assert len(picks) == 200
        if total <= MAPS:
            for video in split.videos:
                (folder / "maps" / video.name).mkdir(parents=True)
                for frame in video.frames:
                    (folder / "maps" / video.name / f"{frame.name}.png").touch()
            found = step("maps", lambda: match_maps.match_frames(folder / "maps", split))
            assert len(found.files) == total and not found.extra
        size = file.stat().st_size / 1e6
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 - base
    cells = [f"{taken[n]:.2f}" if n in taken else "-" for n in STEPS]
    print(
        f"| {videos} x {frames} | {size:.0f} | {' | '.join(cells)} | {peak / 2**20:.0f} |",
        flush=True,
    )


STEPS = ("write", "read", "names", "samples", "order", "200 picks", "maps")


def read_resident_bytes() -> int:
    """Return the resident memory of this process in bytes."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * resource.getpagesize()


def run_soak_test(samples: int, workers: int) -> None:
    """Load samples from files and a store for a long time; print memory, open files and threads."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for number in range(4):
            clip = synthetic.make_clip(number, 20, size=(96, 128))
            base = folder / f"BIG_train/video{number}"
            for t in range(20):
                write_bytes(base / f"RGB/{t:05d}.jpg", images.encode_jpeg(clip.img[t]))
                mask = clip.gt[t].astype(np.uint8) * 255
                write_bytes(base / f"GT/{t:05d}.png", images.encode_png(mask))
        commands.manifest(data=folder, out=folder, quiet=True)
        source = read_manifest(folder / "big.json")
        split = source.manifest.datasets[0]
        pack_job.pack(
            Dataset(source, split), folder / "big.zarr", PackSettings((48, 64)), Reporter(True)
        )
        readers = {
            "files": FileReader(Dataset(source, split)),
            "store": Store(str(folder / "big.zarr")),
        }
        for kind, reader in readers.items():
            clips = loader.Clips([reader], STAGE)
            seen = 0
            epoch = 0
            every = samples // 10
            print(f"{kind}: samples, RSS MiB, open files, threads, seconds", flush=True)
            started = time.perf_counter()
            due = 0
            while seen < samples:
                for batch in loader.loader(clips, epoch, 0, workers):
                    seen += len(batch["key"])
                    if seen >= due:
                        files = len(os.listdir("/proc/self/fd"))
                        took = time.perf_counter() - started
                        row = (
                            seen,
                            read_resident_bytes() // 2**20,
                            files,
                            threading.active_count(),
                        )
                        print(*row, f"{took:.0f}", sep=", ", flush=True)
                        due += every
                epoch += 1


def main() -> None:
    options = parse_arguments()
    if options.size:
        return measure_steps(*options.size)
    print(
        f"python {' '.join(sys.argv)} (Python {platform.python_version()}, {os.cpu_count()} cores)"
    )
    if options.load == "soak":
        return run_soak_test(options.samples, options.workers)
    print(f"| videos x frames | MB | {' | '.join(f'{n} s' for n in STEPS)} | MiB |")
    print("| --- " * (len(STEPS) + 3) + "|", flush=True)
    for size in SIZES[options.load]:
        call = [sys.executable, __file__, options.load, "--size", *map(str, size)]
        subprocess.run(call, check=True)


if __name__ == "__main__":
    main()
