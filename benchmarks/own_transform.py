"""Loading with a user's transform: VideoLoader on a raw store against DataLoader on image files.

    pip install albumentations
    python benchmarks/own_transform.py ~/Downloads/DAVIS

Frames of four videos come with flow image and mask, at 384x384. They are flipped, cropped to 352,
jittered in colour and normalised, in batches of eight frames: single ones, and clips of four. The
store was resized when it was packed; files are resized as they are read. Every process has one
thread of torch and OpenCV. Throughput is by the clock, so the machine has to be quiet.
"""

import argparse
import os
import platform
import random
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import psutil
import torch
from torch.utils.data import DataLoader, Dataset
from torchvision import tv_tensors
from torchvision.io import decode_image
from torchvision.transforms import v2

import vsodpipe as vp

VIDEOS = ("bear", "bus", "tennis", "train")
SIZE = (384, 384)
CROP = 352
JITTER = (0.4, 0.4, 0.4)
MEAN = (0.485, 0.456, 0.406)
STD = (0.229, 0.224, 0.225)
BATCH_FRAMES = 8
TO_FLOAT = v2.ToDtype(torch.float32, scale=True)
BASELINE = "DataLoader, files, torchvision"


def make_transforms(is_random: bool) -> tuple[v2.Compose, v2.Compose]:
    """Return the geometric and the colour transforms; fixed ones serve to compare the results."""
    crop = v2.RandomCrop(CROP) if is_random else v2.CenterCrop(CROP)
    jitter = v2.ColorJitter(*JITTER) if is_random else v2.ColorJitter((0.8, 0.8))
    geometry = v2.Compose([v2.RandomHorizontalFlip(0.5 if is_random else 1), crop])
    return geometry, v2.Compose([jitter, TO_FLOAT, v2.Normalize(MEAN, STD)])


class Files(Dataset[Any]):
    """Clips that follow each other, as a user would list them."""

    def __init__(self, folder: Path, length: int) -> None:
        self.clips = []
        for video in VIDEOS:
            frames = sorted((folder / video / "RGB").glob("*.jpg"))
            starts = (min(start, len(frames) - length) for start in range(0, len(frames), length))
            self.clips += [frames[start : start + length] for start in starts]

    def __len__(self) -> int:
        return len(self.clips)

    def list_paths(self, index: int, kind: str) -> list[str]:
        suffix = ".png" if kind == "GT" else ".jpg"
        return [str(file.parents[1] / kind / (file.stem + suffix)) for file in self.clips[index]]


class TorchvisionFiles(Files):
    def __init__(self, folder: Path, length: int, is_random: bool) -> None:
        super().__init__(folder, length)
        self.geometry, self.colours = make_transforms(is_random)

    def read(self, index: int, kind: str) -> torch.Tensor:
        mode, wrap = ("GRAY", tv_tensors.Mask) if kind == "GT" else ("RGB", tv_tensors.Image)
        frames = [wrap(decode_image(path, mode)) for path in self.list_paths(index, kind)]
        return wrap(torch.stack([v2.functional.resize(frame, SIZE) for frame in frames]))

    def __getitem__(self, index: int) -> dict[str, torch.Tensor]:
        img, flow, gt = self.geometry(*(self.read(index, kind) for kind in ("RGB", "FLOW", "GT")))
        return {"img": self.colours(img), "flow": TO_FLOAT(flow), "gt": gt / 255}


class AlbumentationsFiles(Files):
    def __init__(self, folder: Path, length: int, is_random: bool) -> None:
        os.environ["NO_ALBUMENTATIONS_UPDATE"] = "1"  # or its import asks PyPI
        import albumentations as A

        super().__init__(folder, length)
        steps = [
            A.HorizontalFlip(p=0.5 if is_random else 1),
            (A.RandomCrop if is_random else A.CenterCrop)(CROP, CROP),
            A.ColorJitter(*(JITTER if is_random else ((0.8, 0.8), 0, 0)), hue=0, p=1),
            A.Normalize(MEAN, STD),
        ]
        self.names = {
            kind: [f"{name}{frame or ''}" for frame in range(length)]
            for kind, name in (("RGB", "image"), ("FLOW", "flow"), ("GT", "mask"))
        }
        targets = dict.fromkeys(self.names["RGB"][1:], "image")
        targets |= dict.fromkeys(self.names["FLOW"] + self.names["GT"][1:], "mask")
        self.transform = A.Compose(steps, additional_targets=targets)

    def __getitem__(self, index: int) -> dict[str, torch.Tensor]:
        images = {}
        for kind, names in self.names.items():
            mode = cv2.IMREAD_GRAYSCALE if kind == "GT" else cv2.IMREAD_COLOR_RGB
            rule = cv2.INTER_NEAREST if kind == "GT" else cv2.INTER_LINEAR
            for name, path in zip(names, self.list_paths(index, kind), strict=True):
                images[name] = cv2.resize(cv2.imread(path, mode), SIZE, interpolation=rule)
        images = self.transform(**images)
        img, flow, gt = (
            torch.from_numpy(np.stack([np.atleast_3d(images[n]) for n in names])).movedim(-1, 1)
            for names in self.names.values()
        )
        return {"img": img, "flow": flow / 255, "gt": gt / 255}


def prepare_data(davis: Path, root: Path) -> Path:
    """Return the folder of a dataset with flow, beside its store."""
    folder = root / "D_train"
    for video in VIDEOS:
        for source, kind in (("JPEGImages", "RGB"), ("Annotations", "GT")):
            shutil.copytree(davis / source / "480p" / video, folder / video / kind)
    vp.commands.flow(folder.name, data=root, engine="dis", preset="ultrafast", quiet=True)
    vp.commands.pack(folder.name, data=root, size=SIZE, quiet=True)
    return folder


def open_store(folder: Path, length: int, transform: v2.Compose | None) -> vp.VideoDataset:
    return vp.VideoDataset(
        folder.with_suffix(".zarr"),
        frames_per_clip=length if length > 1 else None,
        step_between_clips=length,
        transform=transform,
        turn_flow=False,
        normalize_flow=False,
    )


def check_samples(folder: Path, length: int) -> None:
    """Check that all datasets give the same samples, but for the filters of their resizing."""
    store = open_store(folder, length, v2.Compose(make_transforms(False)))
    for files in (kind(folder, length, False) for kind in (TorchvisionFiles, AlbumentationsFiles)):
        assert len(files) == len(store)
        for key, limit in (("img", 0.06), ("flow", 0.01), ("gt", 0.01)):
            error = (files[-1][key] - store[-1][key]).abs().mean()
            assert error < limit, (type(files).__name__, key, error)


def make_loaders(folder: Path, length: int, workers: int) -> dict[str, Any]:
    store = open_store(folder, length, v2.Compose(make_transforms(True)))
    common = {"batch_size": BATCH_FRAMES // length, "shuffle": True}
    forked = {**common, "num_workers": workers, "multiprocessing_context": "fork"}
    datasets = {
        BASELINE: TorchvisionFiles(folder, length, True),
        "DataLoader, files, albumentations": AlbumentationsFiles(folder, length, True),
        "DataLoader, store": store,
    }
    return {
        **{name: DataLoader(d, **forked, persistent_workers=True) for name, d in datasets.items()},
        "VideoLoader, no workers": vp.VideoLoader(store, **common),
        "VideoLoader, workers": vp.VideoLoader(store, **forked),
        "VideoLoader, no transform": vp.VideoLoader(open_store(folder, length, None), **common),
    }


def read_clocks() -> np.ndarray:
    """Return the seconds of the clock, of this thread, and of this process with its workers."""
    workers = sum(sum(child.cpu_times()[:2]) for child in psutil.Process().children())
    return np.array([time.perf_counter(), time.thread_time(), time.process_time() + workers])


def compare_loaders(loaders: dict[str, Any], length: int, rounds: int) -> None:
    """Print the medians of `rounds` epochs of each loader, after one that does not count."""
    times: dict[str, list[np.ndarray]] = {name: [] for name in loaders}
    for _ in range(1 + rounds):
        for name in random.sample(list(loaders), len(loaders)):
            start = read_clocks()
            frames = length * sum(len(batch["img"]) for batch in loaders[name])
            times[name].append(1000 * (read_clocks() - start) / frames)
    baseline = statistics.median(row[0] for row in times[BASELINE][1:])
    print(f"\n{f'clips of {length}':34} frames/s  ratio  CPU ms a frame: caller    all")
    for name, rows in times.items():
        clock, caller, total = np.median(rows[1:], axis=0)
        print(f"{name:34} {1000 / clock:8.0f} {baseline / clock:6.1f} {caller:23.2f} {total:6.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path, help="the unpacked download of DAVIS-2016")
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    torch.set_num_threads(1)
    cv2.setNumThreads(0)
    print(*sys.argv, f"on {os.cpu_count()} cores of {platform.processor() or platform.machine()}")
    print(f"torch {torch.__version__}, OpenCV {cv2.__version__}, {options.workers} workers")
    with tempfile.TemporaryDirectory() as root:
        folder = prepare_data(options.davis, Path(root))
        for length in (1, 4):
            check_samples(folder, length)
            compare_loaders(make_loaders(folder, length, options.workers), length, options.rounds)


if __name__ == "__main__":
    main()
