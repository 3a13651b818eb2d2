"""The compression `video` against `small`: bytes, errors, a slow line.

    python benchmarks/compression_tiers.py DAVIS [--videos NAME ...] [--rounds N] [--only PART]

DAVIS is the folder of the download. The first 32 frames of each video are stored at 384x384, with
masks and DIS flow. It needs 1.5 GB of temporary space, and more than ten minutes.

The part `decoding` compares `video` with torchcodec. It needs `pip install torchcodec` and FFmpeg's
libraries. Everything runs on one thread. `loading.py` has the throughput of each compression.
"""

import argparse
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import av
import cv2
import numpy as np
import torch

import compression_decoding
from stream_remote import LATENCY, read_server_counters, serve_folder
from timing import measure_variants
from vsodpipe import VideoDataset, VideoLoader, commands
from vsodpipe.arrays import STEPS
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import read_flo
from vsodpipe.store.reader import Store

VIDEOS = ("breakdance", "camel", "car-shadow", "dog", "libby", "soapbox")
FRAMES = 32
SIDE = 384
CLIP = 4
LINE_BITS = 100e6
"""Bandwidth of the server, for all connections together, in bits per second."""
COMPRESSIONS = ("small", "video")
DATASET = "BENCH"


def lay_out_dataset(davis: Path, videos: list[str], root: Path) -> None:
    """Link the first frames of `videos` into a dataset, and compute its flow."""
    for video in videos:
        for source, target in (("JPEGImages", "RGB"), ("Annotations", "GT")):
            folder = root / DATASET / video / target
            folder.mkdir(parents=True)
            for file in sorted((davis / source / "480p" / video).iterdir())[:FRAMES]:
                (folder / file.name).symlink_to(file.resolve())
    commands.flow(DATASET, engine="dis", format=["jpg", "flo"], data=root, quiet=True)


def pack_store(root: Path, compression: str) -> tuple[Store, float]:
    """Pack the dataset from its files; return the store and the CPU seconds that this took."""
    out = str(root.parent / "stores" / f"{compression}.zarr")
    started = time.process_time()
    commands.pack(DATASET, compression=compression, flow="vectors", out=out, data=root, quiet=True)
    seconds = time.process_time() - started
    return Store(out), seconds


def pack_for_training(root: Path) -> dict[str, Store]:
    """Return a `raw` and a `video` store, with flow as `pack` stores it by default."""
    stores = {}
    for compression in ("raw", "video"):
        out = str(root.parent / "training" / f"{compression}.zarr")
        flow = "vectors" if compression == "video" else "images"
        commands.pack(DATASET, compression=compression, flow=flow, out=out, data=root, quiet=True)
        stores[compression] = Store(out)
    return stores


def resize(array: np.ndarray) -> np.ndarray:
    """Return an image or flow at the stored size."""
    return cv2.resize(array, (SIDE, SIDE), interpolation=cv2.INTER_AREA)


def measure_errors(stores: dict[str, Store], root: Path) -> dict[str, np.ndarray]:
    """Return for each frame: PSNR, mean and largest flow error, mean error of the flow image."""
    rows: dict[str, list[tuple[float, ...]]] = {name: [] for name in stores}
    small = stores["small"]
    for video, name in enumerate(small.videos):
        folder = root / DATASET / name
        scale = np.divide(SIDE, small.size(video)[::-1])
        for frame, stem in enumerate(small.frames(video)):
            image = resize(cv2.imread(f"{folder}/RGB/{stem}.jpg", cv2.IMREAD_COLOR_RGB))
            flow = resize(read_flo(folder / "FLOW_FLO" / f"{stem}.flo"))
            flow_image = flow_to_picture(flow)
            vectors = (flow * scale).transpose(2, 0, 1)
            for compression, store in stores.items():
                read = partial(store.read, video, frame)
                assert np.array_equal(read("gt"), small.read(video, frame, "gt"))
                errors = np.linalg.norm(read("flow") / STEPS - vectors, axis=0)
                levels = cv2.absdiff(read("flow_picture"), flow_image).mean()
                psnr = cv2.PSNR(read("img"), image)
                rows[compression].append((psnr, errors.mean(), errors.max(), levels))
    return {name: np.array(values) for name, values in rows.items()}


def measure_server(folder: Path, rounds: int) -> dict[str, tuple[float, float]]:
    """Return the frames per second and the kB per frame of random clips from a slow server."""
    sent: dict[str, int] = {}

    def read_epoch(name: str) -> None:
        before = read_server_counters(url)[1]
        for _ in VideoLoader(datasets[name], batch_size=4, shuffle=True):
            pass
        sent[name] = read_server_counters(url)[1] - before

    with serve_folder(str(folder), LINE_BITS / 8) as url:
        # every third frame starts a clip, so clips begin at all positions of a group
        options: dict[str, Any] = {"frames_per_clip": CLIP, "step_between_clips": 3}
        datasets = {
            name: VideoDataset(f"{url}/{name}.zarr", flow="vectors", **options)
            for name in COMPRESSIONS
        }
        seconds = measure_variants({name: partial(read_epoch, name) for name in datasets}, rounds)
    frames = len(datasets["video"]) * CLIP
    return {name: (frames / seconds[name], sent[name] / frames / 1e3) for name in datasets}


def print_row(title: str, cell: Callable[[str], str]) -> None:
    """Print a row of the table, with `cell` of each compression."""
    print(f"| {title} | {' | '.join(map(cell, COMPRESSIONS))} |", flush=True)


def format_bytes(store: Store) -> str:
    """Return the kB per frame of each array, and their sum."""
    sizes = [sum(store.groups[0].bytes[array]) / len(store) / 1e3 for array in store.arrays]
    return f"{' + '.join(f'{size:.1f}' for size in sizes)} = {sum(sizes):.1f}"


def compare_compressions(root: Path, rounds: int) -> None:
    """Print the table for the dataset in data root `root`."""
    packs = {name: pack_store(root, name) for name in COMPRESSIONS}
    stores = {name: store for name, (store, _) in packs.items()}
    errors = measure_errors(stores, root)
    print_row("", str)
    print_row("---", lambda _: "---:")
    print_row(
        f"kB a frame: {' + '.join(stores['video'].arrays)}", lambda n: format_bytes(stores[n])
    )
    print_row("PSNR of the frames, dB", lambda n: f"{errors[n][:, 0].mean():.1f}")
    print_row(
        "flow error in px, mean / largest",
        lambda n: f"{errors[n][:, 1].mean():.3f} / {errors[n][:, 2].max():.4f}",
    )
    print_row(
        "mean error of flow images in levels, all frames / worst frame",
        lambda n: f"{errors[n][:, 3].mean():.2f} / {errors[n][:, 3].max():.2f}",
    )
    print_row(
        "CPU ms a frame to pack from files, once",
        lambda n: f"{1e3 * packs[n][1] / len(stores[n]):.1f}",
    )
    rates = measure_server(root.parent / "stores", rounds)
    print_row(
        f"frames a second from a server, {1e3 * LATENCY:.0f} ms, {LINE_BITS / 1e6:.0f} Mbit/s",
        lambda n: f"{rates[n][0]:.0f} ({rates[n][1]:.0f} kB a frame)",
    )


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path)
    parser.add_argument("--videos", nargs="+", default=list(VIDEOS))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=["quality", "decoding"], help="only this part")
    arguments = parser.parse_args()
    cv2.setNumThreads(1)
    torch.set_num_threads(1)
    print(f"PyAV {av.__version__}, OpenCV {cv2.__version__}, torch {torch.__version__}, one thread")
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder, "data")
        lay_out_dataset(arguments.davis, arguments.videos, root)
        if arguments.only != "decoding":
            compare_compressions(root, arguments.rounds)
        if arguments.only != "quality":
            compression_decoding.print_table(pack_for_training(root), root.parent, arguments.rounds)


if __name__ == "__main__":
    main()
