"""Measure how long a command takes to compare a store with its videos and masks.

    python benchmarks/changes.py [--videos 200000] [--masks 0 1]

Each video has 64 tiny frames and a file of its own. Its masks are hard links. The store is made as
in large_store.py. The baseline calls `os.stat` once for each video file, as every check has to.
The files are in the page cache. 200,000 videos with masks need 3 GB in the temporary folder.
"""

import argparse
import json
import os
import platform
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import large_store

import vsodpipe as vp
from timing import measure_variants
from vsodpipe import record_files
from vsodpipe.datasets.discovery import locations
from vsodpipe.io import fingerprints
from vsodpipe.provenance.records.scanned import compress
from vsodpipe.provenance.store_plan import plan_store
from vsodpipe.store.reader import Store

LENGTH = 64
"""Frames of a video."""
STORE = Path("clips.zarr")


def write_project(videos: int, masks: int) -> None:
    """Write `clips/`, `masks/` and their store; the first `masks` frames of a video have one."""
    for number in range(large_store.SEED_FRAMES // LENGTH):
        large_store.write_clip(Path(f"clips/{number}.mp4"), LENGTH, number, Path("masks"))
    for file in Path("masks").glob("*/*.png"):
        if int(file.stem) >= masks:
            file.unlink()
    if not masks:
        shutil.rmtree("masks")
    seed = Path("seed", STORE)
    folder = "masks" if masks else None
    vp.commands.pack("clips", masks=folder, size=large_store.SIDE, out=seed, quiet=True)
    large_store.enlarge_store(seed, STORE, videos, LENGTH)
    clip = Path("clips/0.mp4").read_bytes()
    mask = Path("masks/0/00000.png").read_bytes() if masks else b""
    shutil.rmtree("clips")
    os.mkdir("clips")
    sources = json.loads((STORE / record_files.SOURCE_LIST).read_bytes())
    first = json.loads((seed / record_files.SOURCE_LIST).read_bytes())["attributes"]["videos"][0]
    for entry in sources["attributes"]["videos"]:
        url = os.path.abspath(f"clips/{entry['name']}.mp4")
        Path(url).write_bytes(clip)
        entry |= {"url": url, "stamp": locations.read_stamp(url), "frames": first["frames"]}
        if masks:
            files = _write_masks(Path("masks", entry["name"]).absolute(), mask, masks)
            by_kind = {"gt": [*files, *[None] * (LENGTH - masks)]}
            entry["labels"] = {**entry["labels"], "files": compress(by_kind)}
    (STORE / record_files.SOURCE_LIST).write_text(json.dumps(sources))
    time.sleep(fingerprints.SETTLE_SECONDS)


def _write_masks(folder: Path, mask: bytes, count: int) -> list[str]:
    folder.mkdir(parents=True)
    files = [f"{folder}/{number:05d}.png" for number in range(count)]
    Path(files[0]).write_bytes(mask)
    for file in files[1:]:
        os.link(files[0], file)
    return files


def measure_check(rounds: int, is_cached: bool) -> str:
    """Return the time of the check, its ratio to the baseline, and what it says."""
    files = [str(file) for file in Path("clips").absolute().iterdir()]
    lines: list[str] = []

    def run_check() -> None:
        if not is_cached:
            shutil.rmtree(fingerprints.locate_cache(), ignore_errors=True)
        lines[:] = plan_store(Store(str(STORE))).describe() or ["no change found"]

    def stat_files() -> None:
        for file in files:
            os.stat(file)

    seconds = measure_variants({"check": run_check, "stat": stat_files}, rounds)
    ratio = seconds["check"] / seconds["stat"]
    return "\n    ".join([f"{seconds['check']:.1f} s, {ratio:.1f} times the baseline", *lines])


def measure_project(rounds: int) -> Iterator[tuple[str, str]]:
    """Yield the name and the result of each situation."""
    yield "no cache", measure_check(rounds, is_cached=False)
    yield "unchanged", measure_check(rounds, is_cached=True)
    large_store.write_clip(max(Path("clips").iterdir()), LENGTH, seed=100)
    yield "a video changed", measure_check(rounds, is_cached=True)


def main() -> None:
    """Print a line for each number of masks and situation."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--videos", type=int, default=200_000)
    parser.add_argument("--masks", type=int, nargs="+", default=[0, 1], help="masks of a video")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    print(f"{platform.machine()}, Python {platform.python_version()}, one thread, {arguments}")
    for masks in arguments.masks:
        with tempfile.TemporaryDirectory() as work:
            os.environ["XDG_CACHE_HOME"] = f"{work}/cache"
            os.mkdir(f"{work}/project")
            with chdir(f"{work}/project"):
                write_project(arguments.videos, masks)
                for name, result in measure_project(arguments.rounds):
                    print(f"{masks} masks a video, {name}: {result}")


if __name__ == "__main__":
    main()
