"""Measure the first epoch of a remote store over HTTP and S3, for benchmarks/stream.py."""

import json
import os
import shutil
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import fsspec

from vsodpipe.manifest.source import Source
from vsodpipe.store.reader import Store
from vsodpipe.stream import loader

LATENCY = 0.03
"""Simulated latency of a request, in seconds."""
RATE = 60e6
"""Simulated throughput of each connection, in bytes per second."""
TURNS = 3
"""Number of epochs, each with an empty cache; the median is reported."""


def measure_remote_reads(
    source: Source, clips: Callable[..., loader.Clips], scratch: Path
) -> Iterator[str]:
    """Yield the results for the first epoch of `clips(source, cache=...)` as lines of text."""
    with serve_folder(source.root) as url:
        yield f"over HTTP, {1e3 * LATENCY:.0f} ms, {RATE / 1e6:.0f} MB/s per connection:"
        yield f"  fsspec alone, 32 parallel requests: {measure_fsspec(source, url):.0f} MB/s"
        # the server also answers s3fs like S3
        os.environ |= {"AWS_ENDPOINT_URL": url, "AWS_DEFAULT_REGION": "us-east-1"}
        os.environ |= {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any"}
        for where in (url, "s3://data"):
            far = Source(source.manifest, source.file, where)
            for name in ("ranges", "cache"):
                found = []
                for turn in range(TURNS):
                    cache = scratch / f"cache{turn}" if name == "cache" else None
                    try:
                        found.append(measure_first_epoch(far, clips, url, cache))
                    except ImportError as error:
                        found.append({"frames_per_s": 0, "left out": str(error)})
                    shutil.rmtree(scratch / f"cache{turn}", ignore_errors=True)
                middle = sorted(found, key=lambda one: one["frames_per_s"])[TURNS // 2]
                yield f"  {where.partition(':')[0]}, {name}: {json.dumps(middle)}"


def measure_first_epoch(
    far: Source, clips: Callable[..., loader.Clips], url: str, cache: Path | None
) -> dict[str, Any]:
    """Return the speed of the first epoch, and its requests to the server."""
    before = read_server_counters(url)
    start = time.perf_counter()
    opened = clips(far, cache=cache)
    opening = read_server_counters(url)[0] - before[0]
    first_batch = 0.0
    frames = 0
    for batch in loader.loader(opened, 0, 0, 4):
        first_batch = first_batch or time.perf_counter() - start
        frames += len(batch["key"])
    took = time.perf_counter() - start
    requests, sent = (b - a for a, b in zip(before, read_server_counters(url), strict=True))
    near = Store(f"{far.root}/BENCH_train.zarr")
    return {
        "frames_per_s": round(frames / took),
        "first_batch_s": round(first_batch, 2),
        "requests_to_open": opening,
        "requests_per_frame": round(requests / frames, 2),
        "bytes_over_store": round(sent / near.nbytes, 4),
    }


def measure_fsspec(source: Source, url: str) -> float:
    """Return the MB/s of fsspec itself, with 32 parallel requests of one frame each."""
    store = Store(f"{source.root}/BENCH_train.zarr")
    frame = 3 * store.stored[0] * store.stored[1]
    total = min(128, len(store))
    system = fsspec.filesystem("http")
    start = time.perf_counter()
    for first in range(0, total, 32):
        starts = [n * frame for n in range(first, min(total, first + 32))]
        paths = [f"{url}/BENCH_train.zarr/img/c/0/0/0/0"] * len(starts)
        system.cat_ranges(paths, starts, [s + frame for s in starts])
    return total * frame / 1e6 / (time.perf_counter() - start)


@contextmanager
def serve_folder(folder: str, total_rate: float | None = None) -> Iterator[str]:
    """Serve a folder from another process; yield its URL.

    `total_rate` limits all connections together, in bytes per second, instead of each to RATE.
    """
    script = Path(__file__).with_name("range_server.py")
    bandwidth = [str(RATE)] if total_rate is None else [str(total_rate), "shared"]
    command = [sys.executable, str(script), folder, str(LATENCY), *bandwidth]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield f"http://127.0.0.1:{int(process.stdout.readline())}"
        finally:
            process.terminate()


def read_server_counters(url: str) -> tuple[int, int]:
    """Return the number of answered requests and sent bytes."""
    with urllib.request.urlopen(f"{url}/served") as answer:
        requests, sent = json.load(answer)
    return requests, sent
