"""Compare the speed of loading training batches from a store with other libraries.

    python benchmarks/stream.py DATA --flow FLOW [--size 384] [--clip 1] [--batch 8] [--rounds 7]

DATA has the folders JPEGImages/480p, Annotations/480p and FLOW (flow images), each with one per
video. All variants return the same batches: img, gt and flow of random frames at training size,
as normalised float32 or uint8. Each runs in its own process with one thread, and they take turns in
random order. Ratios are of the median CPU time, relative to `files, PIL`, which loads files like
published training code. The script also measures packing, augmentation, several threads, the first
epoch over HTTP and S3, and how long a training step waits for data.

MosaicML Streaming, LitData, WebDataset and h5py are included if they are installed.

`make_loader(data, cache, ...)` returns the batches of this project, for use in other benchmarks.
"""

import argparse
import itertools
import json
import os
import platform
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any
from unittest import mock

import cv2
import numpy as np
import torch
from torch.utils.data import DataLoader

from vsodpipe import models
from vsodpipe.io import images
from vsodpipe.manifest.schema import Frame, Manifest, Split, Video
from vsodpipe.manifest.source import Source
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.pack import job as pack_job
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import shards
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream import loader as stream_loader
from vsodpipe.stream.batching import batch as stream_batch
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.video_loader import VideoLoader

PLAIN = Augment()
AUGMENTS = {
    "none": PLAIN,
    "flips, as A2S-v2": Augment(flip=0.5, turn_flow=False),
    "all, as DBSNet": models.load("dbsnet").STAGES[0].augment,
}
MEAN = (0.485, 0.456, 0.406)
STD = (0.229, 0.224, 0.225)
Batch = dict[str, torch.Tensor]
Places = list[tuple[int, ...]]
"""Frame numbers of each sample in a batch, counted over all videos."""
Make = Callable[[bool], Callable[[Places], Batch]]
"""Returns a function that reads batches; the argument selects uint8."""


def build_split(data: Path, flow: str) -> Split:
    """Return the manifest entry of a folder in DAVIS layout, with flow images from any source.

    Frames without a mask or a flow image are left out.
    """
    videos = []
    for folder in sorted((data / "JPEGImages" / "480p").iterdir()):
        frames = []
        flow_files = {file.stem: file for file in (data / flow / folder.name).glob("*.*")}
        for file in sorted(folder.glob("*.jpg")):
            mask = data / "Annotations" / "480p" / folder.name / f"{file.stem}.png"
            if file.stem not in flow_files or not mask.is_file():
                continue
            img, gt, flow_image = (
                path.relative_to(data).as_posix() for path in (file, mask, flow_files[file.stem])
            )
            frames.append(Frame(name=file.stem, img=img, gt=gt, flow=flow_image))
        if not frames:
            continue
        size = images.image_size(data / frames[0].img)
        videos.append(Video(name=folder.name, size=size, frames=tuple(frames)))
    record = {"fingerprint": "pictures of any flow"}
    return Split(dataset="BENCH_train", split="train", flow=record, videos=tuple(videos))


def make_loader(
    data: str | Path,
    cache: str | Path,
    flow: str = "FLOW",
    size: int = 384,
    clip: int = 1,
    batch: int = 16,
    uint8: bool = False,
) -> Iterator[Batch]:
    """Yield batches of `data` forever; packs it into `cache` first if necessary.

    A batch has img and flow (B, 3, H, W), and gt (B, 1, H, W); for clips they are (B, T, ...). They
    are float32, with img normalised, or uint8. Two threads load batches in advance.
    """
    source = pack_if_missing(Path(data), Path(cache), flow, size)
    clips = make_clips(source, size, clip, batch, uint8)

    def endless() -> Iterator[Batch]:
        epoch = 0
        while True:
            for found in stream_loader.loader(clips, epoch, 0, workers=2):
                yield {key: found[key] for key in ("img", "gt", "flow")}
            epoch += 1

    return endless()


def pack_if_missing(
    data: Path, cache: Path, flow: str, size: int, compression: str = "raw"
) -> Source:
    """Return the manifest of the store in `cache`, packed if there is none."""
    split = build_split(data, flow)
    target = cache / "BENCH_train.zarr"
    if not target.is_dir():
        cache.mkdir(parents=True, exist_ok=True)
        options = PackSettings((size, size), compression)
        pack_job.pack(Dataset.from_folder(split, data), target, options, Reporter(quiet=True))
    made = Manifest(name="bench", root=str(cache), datasets=(split,))
    return Source(manifest=made, file=cache / "bench.json", root=str(cache))


def make_clips(
    source: Source,
    size: int,
    clip: int,
    batch: int,
    uint8: bool,
    augment: Augment = PLAIN,
    **options: Any,
) -> stream_loader.Clips:
    """Return the samples of the store, starting at every frame."""
    data = Data(
        datasets=("BENCH_train",),
        source="store",
        sample="frame" if clip == 1 else "clip",
        clip=clip,
        size=(size, size),
        mean=MEAN,
        std=STD,
        uint8=uint8,
    )
    stage = Stage(name="bench", network=None, data=data, augment=augment, batch=batch)
    return stream_loader.Clips([Store(f"{source.root}/BENCH_train.zarr", **options)], stage)


def make_store_reader(
    source: Source, size: int, clip: int, uint8: bool
) -> Callable[[Places], Batch]:
    """Return a function that reads batches from the store; sample n starts at frame n.

    All frames are read once before, because checksums are only verified on first read.
    """
    clips = make_clips(source, size, clip, 1, uint8)
    for number in range(len(clips.anchors)):
        clips.batch([(0, 0, number)])
    return lambda places: clips.batch([(0, 0, sample[0]) for sample in places])


def sample_batch(source: Source, clip: int, batch: int, seed: int) -> Places:
    """Return the frames of a random batch: clips of `clip` frames within a video."""
    rng = random.Random(seed)
    videos = source.manifest.datasets[0].videos
    starts = []
    first = 0
    for video in videos:
        starts += range(first, first + len(video.frames) - clip + 1)
        first += len(video.frames)
    return [tuple(range(s, s + clip)) for s in rng.sample(starts, batch)]


def serve_batches(make: Make, uint8: bool, turns: Connection) -> None:
    """Reply to a list of batches with the CPU time to read them, to a single one with its data."""
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    read = make(uint8)
    while (asked := turns.recv()) is not None:
        if isinstance(asked[0], tuple):
            turns.send({key: read(asked)[key].numpy() for key in ("img", "gt", "flow")})
            continue
        start = time.process_time()
        held = [read(places) for places in asked]
        turns.send(time.process_time() - start)
        del held


def measure_medians(
    variants: dict[str, Make], uint8: bool, draws: list[list[Places]]
) -> dict[str, float]:
    """Return the median CPU time of a round in seconds, after a warm-up."""
    context = get_context("spawn")
    ends = {}
    processes = []
    for name, make in variants.items():
        ends[name], other = context.Pipe()
        processes.append(
            context.Process(target=serve_batches, args=(make, uint8, other), daemon=True)
        )
        processes[-1].start()
        other.close()
    check_equal_batches({name: _send_request(end, draws[0][0]) for name, end in ends.items()})
    found: dict[str, list[float]] = {name: [] for name in variants}
    for number, places in enumerate(draws):
        for name in random.sample(list(variants), len(variants)):
            spent = _send_request(ends[name], places)
            if number:
                found[name].append(spent)
    for end, process in zip(ends.values(), processes, strict=True):
        end.send(None)
        process.join()
    return {name: statistics.median(values) for name, values in found.items()}


def _send_request(end: Any, what: Any) -> Any:
    end.send(what)
    return end.recv()


def check_equal_batches(found: dict[str, dict[str, Any]]) -> None:
    """Raise AssertionError unless all variants return nearly the same images."""
    want = found["ours, raw"]
    for name, batch in found.items():
        for key in ("img", "gt", "flow"):
            a = batch[key]
            b = want[key].reshape(batch[key].shape)
            assert a.dtype == b.dtype, (name, key, a.dtype, b.dtype)
            if name != "WebDataset":  # it returns frames in its own order
                span = 255.0 if a.dtype == np.uint8 and key != "gt" else 1.0
                gap = np.abs(a.astype(np.float32) - b).mean() / span
                assert gap < 0.05, (name, key, gap)


def measure_augmentations(source: Source, size: int, batch: int) -> dict[str, dict[str, float]]:
    """Return CPU time per float32 frame in ms, and frames/s, for the published augmentations."""
    result = {}
    for name, augment in AUGMENTS.items():
        clips = make_clips(source, size, 1, batch, False, augment)
        taken = []
        start = time.process_time()
        for epoch in range(8):
            for items in itertools.islice(clips.batches(epoch, 0), 4):
                clips.batch(items)
            taken.append(time.process_time() - start)
            start = time.process_time()
        spent = statistics.median(taken[1:])  # the first compares checksums
        result[name] = {
            "ms": round(1e3 * spent / (4 * batch), 2),
            "frames_per_s_of_2_threads": round(
                measure_throughput(clips, 2, time.monotonic() + 0.5, 4.0)
            ),
        }
    return result


def compare_augmentations(source: Source, size: int, clip: int, rounds: int) -> dict[str, Any]:
    """Return the CPU time per float32 frame in ms with DBSNet's augmentations, reading included.

    Ours and torchvision's take turns on the same batches, with the same random parameters.
    `mean_difference` is between their results, in grey levels.
    """
    import stream_augment

    clips = make_clips(source, size, clip, max(1, 16 // clip), False, AUGMENTS["all, as DBSNet"])
    variants = {"ours": stream_batch.augment, "torchvision": stream_augment.augment}
    seconds: dict[str, list[float]] = {name: [] for name in variants}
    differences: dict[str, list[float]] = {"img": [], "flow": [], "gt": []}
    for epoch in range(rounds + 1):
        items = next(clips.batches(epoch, 0))
        batches = []
        for name, variant in variants.items():
            with mock.patch.object(stream_batch, "augment", variant):
                start = time.process_time()
                batches.append(clips.batch(items))
                seconds[name].append((time.process_time() - start) / (len(items) * clip))
        for key, values in differences.items():
            levels = 255 * (statistics.mean(STD) if key == "img" else 1)
            values.append(levels * float((batches[0][key] - batches[1][key]).abs().mean()))
    ms = {name: 1e3 * statistics.mean(values[1:]) for name, values in seconds.items()}
    return {
        **{name: round(value, 2) for name, value in ms.items()},
        "ratio": round(ms["torchvision"] / ms["ours"], 2),
        "mean_difference": {k: round(statistics.mean(v), 2) for k, v in differences.items()},
    }


def measure_throughput(
    clips: stream_loader.Clips, workers: int, start: float, seconds: float
) -> float:
    """Return the frames/s of a loader; measuring begins at time `start`, after a warm-up."""
    batches = (b for n in itertools.count() for b in stream_loader.loader(clips, n, 0, workers))
    frames = 0
    for batch in batches:
        now = time.monotonic()
        if now > start + seconds:
            break
        frames += len(batch["key"]) if now > start else 0
    batches.close()
    return frames / seconds


def compare_threads(source: Source, size: int, batch: int) -> dict[str, int]:
    """Return the median frames/s (uint8) of one thread, two threads, and two processes.

    Two independent processes show the limit of the hardware.
    """
    clips = make_clips(source, size, 1, batch, True)
    context = get_context("spawn")
    found: dict[str, list[float]] = {"1 thread": [], "2 threads": [], "2 processes": []}
    with ProcessPoolExecutor(2, context, torch.set_num_threads, (1,)) as pool:
        for _ in range(7):
            found["1 thread"].append(measure_throughput(clips, 1, time.monotonic() + 0.5, 1.0))
            found["2 threads"].append(measure_throughput(clips, 2, time.monotonic() + 0.5, 1.0))
            asked = (clips, 1, time.monotonic() + 1.5, 1.0)
            both = [pool.submit(measure_throughput, *asked) for _ in range(2)]
            found["2 processes"].append(sum(one.result() for one in both))
    return {name: round(statistics.median(values)) for name, values in found.items()}


def measure_data_wait(
    source: Source, files: list[dict[str, str]], size: int, batch: int
) -> dict[str, Any]:
    """Return how long a training step (100 ms of sleep) waits for data, in ms on average."""
    import stream_others

    result = {}
    clips = make_clips(source, size, 1, batch, False)
    read = stream_others.make_pil_reader(files, size, False)
    made: dict[str, Iterator[Any]] = {
        "ours, 2 threads": stream_loader.loader(clips, 0, 0, 2),
        "files, PIL, in the loop": (read(sample_batch(source, 1, batch, s)) for s in range(99)),
    }
    for name, found in made.items():
        next(found)
        waits = []
        for _ in range(12):
            time.sleep(0.1)
            start = time.perf_counter()
            next(found)
            waits.append(time.perf_counter() - start)
        result[name] = round(1e3 * statistics.mean(waits), 1)
    return result


def describe_sizes(sources: dict[str, Source], files: list[dict[str, str]]) -> str:
    """Return the kB per frame of the files and of each store, and the overhead of raw stores."""
    found = {"files": sum(os.path.getsize(path) for paths in files for path in paths.values())}
    for compression, source in sources.items():
        found[compression] = sum(
            f.stat().st_size for f in Path(source.root).rglob("*") if f.is_file()
        )
    store = Store(f"{sources['raw'].root}/BENCH_train.zarr")
    indices = sum(
        len(group.bytes) * group.shards * shards.count_index_bytes(group.shard)
        for group in store.groups
    )
    beside = found["raw"] / (store.nbytes - indices) - 1
    kept = ", ".join(
        f"{compression} {n / len(files) / 1e3:.1f}" for compression, n in found.items()
    )
    return f"kB per frame: {kept}; overhead {100 * beside:.3f} %"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path)
    parser.add_argument("--flow", default="FLOW", help="folder of flow images in DATA")
    parser.add_argument("--size", type=int, default=384)
    parser.add_argument("--clip", type=int, default=1)
    parser.add_argument("--batch", type=int, default=8, help="samples in a batch")
    parser.add_argument("--rounds", type=int, default=7, help="measured rounds, after a warm-up")
    parser.add_argument(
        "--only", choices=["batches", "augment", "rest"], help="only this part of the report"
    )
    return parser.parse_args()


def main() -> None:
    chosen = parse_arguments()
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    os.environ.setdefault("OMP_NUM_THREADS", "1")
    with tempfile.TemporaryDirectory() as scratch:
        print_report(chosen, Path(scratch))


def print_report(chosen: argparse.Namespace, scratch: Path) -> None:
    data = chosen.data
    size = chosen.size
    started = time.process_time()
    sources = {"raw": pack_if_missing(data, scratch / "raw", chosen.flow, size)}
    packing = time.process_time() - started
    split = sources["raw"].manifest.datasets[0]
    frames = [frame for video in split.videos for frame in video.frames]
    files = [{k: f"{data}/{getattr(f, k)}" for k in ("img", "gt", "flow")} for f in frames]
    print(
        f"{platform.machine()}, {len(os.sched_getaffinity(0))} cores, load {os.getloadavg()[0]:.1f}"
        f", torch {torch.__version__}, {len(frames)} frames, {size} px, clips of {chosen.clip}, "
        f"batch {chosen.batch}: {' '.join(sys.argv)}"
    )
    if chosen.only in (None, "augment"):
        times = compare_augmentations(sources["raw"], size, chosen.clip, chosen.rounds)
        print("augmentations of DBSNet, ms per frame:", json.dumps(times))
    if chosen.only in (None, "batches"):
        for compression in ("jpeg", "small"):
            sources[compression] = pack_if_missing(
                data, scratch / compression, chosen.flow, size, compression
            )
        compare_readers(chosen, scratch, sources, files)
        print(describe_sizes(sources, files))
    if chosen.only in (None, "rest"):
        import stream_remote

        print(f"packing: {len(frames) / packing:.0f} frames/s of CPU time")
        (scratch / "mds").mkdir()
        rates = measure_training_loop(sources["raw"], size, scratch / "mds")
        print("float32 frames/s of CPU time, batches of 8:", json.dumps(rates))
        print("uint8 frames/s:", json.dumps(compare_threads(sources["raw"], size, 16)))
        print("augmented, float:", json.dumps(measure_augmentations(sources["raw"], size, 16)))
        print("a step waits (ms):", json.dumps(measure_data_wait(sources["raw"], files, size, 16)))
        for line in stream_remote.measure_remote_reads(
            sources["raw"], partial(make_clips, size=size, clip=1, batch=16, uint8=True), scratch
        ):
            print(line)


def measure_training_loop(source: Source, size: int, scratch: Path) -> dict[str, int]:
    """Return frames per second of CPU time in a custom training loop: batches of 8, float32.

    All variants read the same frames, in turns, in this process and with one thread.
    """
    import stream_others

    data = Data(datasets=("BENCH_train",), source="store", sample="frame", size=(size, size))
    stage = Stage(name="bench", network=None, data=data, batch=8)
    store = Store(f"{source.root}/BENCH_train.zarr")
    clips = stream_loader.Clips([store], stage)
    own = VideoDataset(store)
    ways: dict[str, Callable[[], Iterator[Any]]] = {
        "trainer": lambda: stream_loader.loader(clips, 0, 0, 0),
        "DataLoader(VideoDataset)": lambda: iter(DataLoader(own, batch_size=8, shuffle=True)),
        "VideoLoader": lambda: iter(VideoLoader(own, 8, shuffle=True, threads=0)),
    }
    try:
        shapes = {"img": (size, size, 3), "flow": (size, size, 3), "gt": (size, size)}
        held = {key: np.empty((len(store), *shape), np.uint8) for key, shape in shapes.items()}
        for key, out in held.items():
            store.read_into(range(len(store)), "flow_picture" if key == "flow" else key, out)
        write, read = stream_others.PEERS["MosaicML Streaming"]
        write(held, scratch)
        mosaic = read(scratch, False)
        orders = [random.Random(0).sample(range(len(store)), 8) for _ in range(len(store) // 8)]
        ways["MosaicML Streaming"] = lambda: (mosaic([(n,) for n in order]) for order in orders)
    except ImportError as error:
        print(f"MosaicML Streaming: left out ({error})")
    torch.set_num_threads(1)
    found: dict[str, list[float]] = {name: [] for name in ways}
    for turn in range(8):
        for name, way in ways.items():
            start = time.process_time()
            count = 0
            for batch in itertools.islice(way(), 8):
                count += len(batch["img"])
            if turn:  # the first compares checksums
                found[name].append(count / (time.process_time() - start))
    return {name: round(statistics.median(rates)) for name, rates in found.items()}


def compare_readers(
    chosen: argparse.Namespace,
    scratch: Path,
    sources: dict[str, Source],
    files: list[dict[str, str]],
) -> None:
    """Print the CPU time per frame of each variant, and its ratio to `files, PIL`."""
    import stream_others

    size = chosen.size
    clip = chosen.clip
    store = Store(f"{sources['raw'].root}/BENCH_train.zarr")
    shapes = {"img": (size, size, 3), "flow": (size, size, 3), "gt": (size, size)}
    held = {key: np.empty((len(files), *shape), np.uint8) for key, shape in shapes.items()}
    for key, out in held.items():
        store.read_into(range(len(files)), "flow_picture" if key == "flow" else key, out)
    variants: dict[str, Make] = {
        name: partial(read, files, size) for name, read in stream_others.FILES.items()
    }
    for name, (write, read) in stream_others.PEERS.items():
        folder = scratch / name
        folder.mkdir()
        try:
            write(held, folder)
            variants[name] = partial(read, folder)
        except Exception as error:  # missing or incompatible packages
            print(f"{name}: left out ({type(error).__name__}: {error})")
    for compression, source in sources.items():
        variants[f"ours, {compression}"] = partial(make_store_reader, source, size, clip)
    rounds = [
        [
            sample_batch(sources["raw"], clip, chosen.batch, 1000 * number + k)
            for k in range(32 // chosen.batch // clip or 1)
        ]
        for number in range(chosen.rounds + 1)
    ]
    found = {
        kind: measure_medians(variants, kind == "uint8", rounds) for kind in ("float", "uint8")
    }
    count = len(rounds[0]) * chosen.batch * clip
    print(f"{'':24}{'float ms/frame':>16}{'x':>7}{'uint8 ms/frame':>18}{'x':>7}")
    for name in variants:
        row = [(1e3 * v[name] / count, v["files, PIL"] / v[name]) for v in found.values()]
        print(f"{name:24}" + "".join(f"{ms:16.3f}{ratio:9.1f}" for ms, ratio in row))


if __name__ == "__main__":
    main()
