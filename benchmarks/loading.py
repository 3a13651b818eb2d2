"""Loading, with a user's transform and without: stores of each compression against image files.

    pip install albumentations
    pip install mosaicml-streaming nvidia-dali-cuda120  # optional; DALI needs no GPU here
    python benchmarks/loading.py ~/Downloads/DAVIS

Frames of four videos come with flow image and mask, at 384x384, as float32. The transform flips
them, crops them to 352, jitters their colours and normalises them. A batch has eight frames: single
ones, or clips of four, which are consecutive or have random gaps. Stores, MosaicML's shards and
DALI's arrays were resized when they were written; image files are resized as they are read. Every
process has one thread of torch and OpenCV, and DALI has a thread for each worker. Throughput is by
the clock, so the machine has to be quiet.

The first table separates the gain of the store from that of the colour jitter on OpenCV. With
--only-causes, the script ends after this table, and needs none of the packages above.
"""

import argparse
import os
import platform
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Literal

import cv2
import numpy as np
import psutil
import torch
from torch.utils.data import DataLoader, Dataset
from torchvision import tv_tensors
from torchvision.io import decode_image
from torchvision.transforms import v2

import vsodpipe as vp
from vsodpipe.stream.sampling.clip_samplers import Anchor
from vsodpipe.stream.transforms import fast_types

VIDEOS = ("bear", "bus", "tennis", "train")
SIZE = (384, 384)
CROP = 352
JITTER = (0.4, 0.4, 0.4)
MEAN = (0.485, 0.456, 0.406)
STD = (0.229, 0.224, 0.225)
BATCH_FRAMES = 8
CLIP_FRAMES = 4
MAX_GAP = 5
TO_FLOAT = v2.ToDtype(torch.float32, scale=True)
BASELINE = "`DataLoader`, image files, torchvision"
TORCH_FILES = "`DataLoader`, image files"
OUR_FILES = "`VideoLoader`, image files"
OUR_STORE = "`VideoLoader`, store, `raw`"
TORCH_JITTER = "jitter in torchvision"
OUR_JITTER = "jitter on OpenCV"
COMPRESSIONS = ("raw", "lossless", "jpeg", "small", "video")
HAS_MOSAIC = bool(find_spec("streaming"))
HAS_DALI = bool(find_spec("nvidia") and find_spec("nvidia.dali"))
Augmentation = Literal["random", "fixed", "none"]
"""The fixed one serves to compare the results of the datasets."""


def make_transforms(augmentation: Augmentation) -> tuple[v2.Transform, v2.Transform]:
    """Return the geometric transform, and that of the colours."""
    if augmentation == "none":
        return v2.Identity(), TO_FLOAT
    is_random = augmentation == "random"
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
    def __init__(self, folder: Path, length: int, augmentation: Augmentation) -> None:
        super().__init__(folder, length)
        self.geometry, self.colours = make_transforms(augmentation)

    def read(self, index: int, kind: str) -> torch.Tensor:
        mode, wrap = ("GRAY", tv_tensors.Mask) if kind == "GT" else ("RGB", tv_tensors.Image)
        frames = [wrap(decode_image(path, mode)) for path in self.list_paths(index, kind)]
        return wrap(torch.stack([v2.functional.resize(frame, SIZE) for frame in frames]))

    def read_clip(self, index: int) -> list[torch.Tensor]:
        return [self.read(index, kind) for kind in ("RGB", "FLOW", "GT")]

    def __getitem__(self, index: int) -> dict[str, torch.Tensor]:
        img, flow, gt = self.geometry(*self.read_clip(index))
        return {"img": self.colours(img), "flow": TO_FLOAT(flow), "gt": gt / 255}


def sample_random_gaps(anchor: Anchor, rng: np.random.Generator) -> np.ndarray:
    """Return a clip whose frames are 1 to MAX_GAP apart; at the end of a shot, it moves back."""
    offsets = np.cumsum([0, *rng.integers(1, MAX_GAP + 1, CLIP_FRAMES - 1)])
    return min(anchor.frame, anchor.shot[-1] - offsets[-1]) + offsets


class FilesWithGaps(TorchvisionFiles):
    """Image files, of which each access takes another clip of `sample_random_gaps`."""

    def __init__(self, folder: Path, augmentation: Augmentation) -> None:
        super().__init__(folder, CLIP_FRAMES, augmentation)
        self.frames = {video: sorted((folder / video / "RGB").glob("*.jpg")) for video in VIDEOS}
        self.anchors = []
        for video, files in self.frames.items():
            shot = range(len(files))
            self.anchors += [Anchor(video, frame, shot, shot, 0) for frame in shot[::CLIP_FRAMES]]

    def read_clip(self, index: int) -> list[torch.Tensor]:
        anchor = self.anchors[index]
        frames = sample_random_gaps(anchor, np.random.default_rng())
        self.clips[index] = [self.frames[anchor.video][frame] for frame in frames]
        return super().read_clip(index)


class MosaicShards(TorchvisionFiles):
    """The resized frames as raw arrays in MDS shards, with the transforms of torchvision."""

    def __init__(self, folder: Path, length: int, augmentation: Augmentation) -> None:
        from streaming import LocalDataset

        super().__init__(folder, length, augmentation)
        self.shards = LocalDataset(str(folder.with_suffix(".mds")))
        self.rows = {file: row for row, (file,) in enumerate(Files(folder, 1).clips)}

    @staticmethod
    def write_shards(folder: Path) -> None:
        from streaming import MDSWriter

        files = TorchvisionFiles(folder, 1, "none")
        columns = dict.fromkeys(("RGB", "FLOW", "GT"), "ndarray")
        with MDSWriter(out=str(folder.with_suffix(".mds")), columns=columns) as writer:
            for index in range(len(files)):
                writer.write({kind: files.read(index, kind)[0].numpy() for kind in columns})

    def read_clip(self, index: int) -> list[torch.Tensor]:
        rows = [self.shards[self.rows[file]] for file in self.clips[index]]
        kinds = {"RGB": tv_tensors.Image, "FLOW": tv_tensors.Image, "GT": tv_tensors.Mask}
        return [wrap(np.stack([row[kind] for row in rows])) for kind, wrap in kinds.items()]


class AlbumentationsFiles(Files):
    def __init__(self, folder: Path, length: int, augmentation: Augmentation) -> None:
        os.environ["NO_ALBUMENTATIONS_UPDATE"] = "1"  # or its import asks PyPI
        import albumentations as A

        super().__init__(folder, length)
        is_random = augmentation == "random"
        steps = [
            A.HorizontalFlip(p=0.5 if is_random else 1),
            (A.RandomCrop if is_random else A.CenterCrop)(CROP, CROP),
            A.ColorJitter(*(JITTER if is_random else ((0.8, 0.8), 0, 0)), hue=0, p=1),
            A.Normalize(MEAN, STD),
        ]
        if augmentation == "none":
            steps = [A.ToFloat()]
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


class DaliLoader(Files):
    """Batches from NVIDIA DALI's CPU operators, of image files or of resized .npy files."""

    KINDS = ("RGB", "FLOW", "GT")

    def __init__(
        self,
        folder: Path,
        length: int,
        augmentation: Augmentation,
        threads: int,
        *,
        arrays: bool,
        shuffle: bool,
    ) -> None:
        from nvidia.dali import Pipeline

        super().__init__(folder, length)
        self.length = length
        self.augmentation = augmentation
        self.arrays = arrays
        self.shuffle = shuffle
        self.batch_size = BATCH_FRAMES // length
        self.pipeline = Pipeline(self.batch_size, threads, device_id=None)
        with self.pipeline:
            self.pipeline.set_outputs(*self.transform(*map(self.read_clips, self.KINDS)))

    @classmethod
    def write_arrays(cls, folder: Path) -> None:
        files = TorchvisionFiles(folder, 1, "none")
        for index in range(len(files)):
            for kind in cls.KINDS:
                array = files.read(index, kind)[0].permute(1, 2, 0).contiguous().numpy()
                np.save(cls.name_array(files.list_paths(index, kind)[0]), array)

    @staticmethod
    def name_array(path: str) -> Path:
        """Return the .npy file of an image, outside of the dataset's folder."""
        image = Path(path)
        return image.parents[3] / "arrays" / f"{'_'.join(image.parts[-3:])}.npy"

    def read_clips(self, kind: str) -> Any:
        """Return clips (T, H, W, C), with a reader for each of their frames, all in one order."""
        from nvidia.dali import fn, types

        frames = []
        is_mask = kind == "GT"
        for paths in zip(*(self.list_paths(n, kind) for n in range(len(self))), strict=True):
            if self.arrays:
                files = [str(self.name_array(path)) for path in paths]
                array = fn.readers.numpy(files=files, shuffle_after_epoch=self.shuffle)
                frames.append(fn.reinterpret(array, layout="HWC"))
                continue
            content, _ = fn.readers.file(files=list(paths), shuffle_after_epoch=self.shuffle)
            image = fn.decoders.image(content, output_type=types.GRAY if is_mask else types.RGB)
            rule = types.INTERP_NN if is_mask else types.INTERP_LINEAR
            frames.append(fn.resize(image, size=SIZE, interp_type=rule, antialias=not is_mask))
        return frames[0] if self.length == 1 else fn.stack(*frames, axis_name="F")

    def transform(self, img: Any, flow: Any, gt: Any) -> list[Any]:
        """Return the transformed keys, channels-last like those of a VideoLoader."""
        from nvidia.dali import fn

        finish: dict[str, Any] = {"output_layout": "HWC" if self.length == 1 else "FHWC"}
        if self.augmentation == "none":
            return [fn.crop_mirror_normalize(key, std=255, **finish) for key in (img, flow, gt)]
        window: dict[str, Any] = {"crop": (CROP, CROP)}
        finish["mirror"] = 1
        jitter = {"brightness": 0.8}
        if self.augmentation == "random":
            window |= {f"crop_pos_{axis}": fn.random.uniform(range=(0, 1)) for axis in "xy"}
            finish["mirror"] = fn.random.coin_flip()
            ranges = zip(("brightness", "contrast", "saturation"), JITTER, strict=True)
            jitter = {name: fn.random.uniform(range=(1 - by, 1 + by)) for name, by in ranges}
        img = fn.color_twist(fn.crop(img, **window), **jitter)
        mean, std = ([255 * value for value in values] for values in (MEAN, STD))
        others = (fn.crop_mirror_normalize(key, std=255, **window, **finish) for key in (flow, gt))
        return [fn.crop_mirror_normalize(img, mean=mean, std=std, **finish), *others]

    def __iter__(self) -> Iterator[dict[str, torch.Tensor]]:
        for _ in range(len(self) // self.batch_size):
            arrays = (np.asarray(output.as_tensor()) for output in self.pipeline.run())
            tensors = (torch.from_numpy(array).movedim(-1, -3) for array in arrays)
            yield dict(zip(("img", "flow", "gt"), tensors, strict=True))


def make_dali_loaders(
    folder: Path, length: int, augmentation: Augmentation, threads: int, shuffle: bool = True
) -> dict[str, DaliLoader]:
    """Return DALI's loaders by name; none if it is not installed."""
    sources = {"image files": False, "resized .npy files": True} if HAS_DALI else {}
    return {
        f"NVIDIA DALI, {name}": DaliLoader(
            folder, length, augmentation, threads, arrays=arrays, shuffle=shuffle
        )
        for name, arrays in sources.items()
    }


def prepare_data(davis: Path, root: Path, compressions: tuple[str, ...]) -> Path:
    """Return the folder of a dataset with flow, beside its store."""
    folder = root / "D_train"
    for video in VIDEOS:
        for source, kind in (("JPEGImages", "RGB"), ("Annotations", "GT")):
            shutil.copytree(davis / source / "480p" / video, folder / video / kind)
    options: dict[str, Any] = {"data": root, "quiet": True}
    vp.commands.flow(folder.name, engine="dis", format=["jpg", "vectors"], **options)
    for name in compressions:
        flow = "vectors" if name == "video" else "images"
        out = str(root / name / f"{folder.name}.zarr")
        vp.commands.pack(folder.name, size=SIZE, compression=name, flow=flow, out=out, **options)
    return folder


def prepare_other_libraries(folder: Path) -> None:
    """Write the resized frames in the formats of the libraries that are installed."""
    if HAS_MOSAIC:
        MosaicShards.write_shards(folder)
    if HAS_DALI:
        (folder.parent / "arrays").mkdir()
        DaliLoader.write_arrays(folder)


def open_datasets(folder: Path, length: int, augmentation: Augmentation) -> dict[str, Any]:
    """Return the datasets of other libraries, and a store of each compression."""
    datasets: dict[str, Any] = {
        "image files, torchvision": TorchvisionFiles(folder, length, augmentation),
        "image files, OpenCV and albumentations": AlbumentationsFiles(folder, length, augmentation),
    }
    if HAS_MOSAIC:
        datasets["MosaicML Streaming, torchvision"] = MosaicShards(folder, length, augmentation)
    return datasets | open_stores(folder, length, augmentation)


def open_stores(
    folder: Path, length: int, augmentation: Augmentation, clip_sampler: Any = None
) -> dict[str, Any]:
    """Return a dataset for the store of each compression."""
    datasets = {}
    for name in COMPRESSIONS:
        datasets[f"store, `{name}`"] = vp.VideoDataset(
            folder.parent / name / f"{folder.name}.zarr",
            frames_per_clip=length if length > 1 else None,
            step_between_clips=length,
            clip_sampler=clip_sampler,
            transform=None if augmentation == "none" else v2.Compose(make_transforms(augmentation)),
            turn_flow=False,
            normalize_flow=False,
        )
    return datasets


def check_samples(folder: Path, length: int, augmentation: Augmentation) -> None:
    """Check that all datasets give the same samples, but for resizing filters and compression."""
    datasets = open_datasets(folder, length, augmentation)
    raw = datasets["store, `raw`"]
    assert all(len(dataset) == len(raw) for dataset in datasets.values())
    pairs = {name: (dataset[-1], raw[-1]) for name, dataset in datasets.items()}
    for name, loader in make_dali_loaders(folder, length, augmentation, 1, shuffle=False).items():
        pairs[name] = ({key: value[0].clone() for key, value in next(iter(loader)).items()}, raw[0])
    for name, (sample, expected) in pairs.items():
        compare_samples(name, sample, expected)


def compare_samples(name: str, sample: dict[str, Any], expected: dict[str, Any]) -> None:
    for key, limit in (("img", 0.06), ("flow", 0.01), ("gt", 0.01)):
        error = (sample[key] - expected[key]).abs().mean()
        assert error < limit, (name, key, error)


def make_loaders(datasets: dict[str, Any], length: int, workers: int) -> dict[str, Any]:
    common = {"batch_size": BATCH_FRAMES // length, "shuffle": True}
    forked = {**common, "num_workers": workers, "multiprocessing_context": "fork"}
    loaders: dict[str, Any] = {}
    for name, dataset in datasets.items():
        if name == "store, `raw`" or not name.startswith("store"):
            loaders[f"`DataLoader`, {name}"] = DataLoader(
                dataset, **forked, persistent_workers=True
            )
        if name == "store, `raw`":
            loaders[f"`VideoLoader`, {name}, no workers"] = vp.VideoLoader(dataset, **common)
        if name.startswith("store"):
            loaders[f"`VideoLoader`, {name}"] = vp.VideoLoader(dataset, **forked)
    return loaders


def read_clocks() -> np.ndarray:
    """Return the seconds of the clock, of this thread, and of this process with its workers."""
    workers = sum(sum(child.cpu_times()[:2]) for child in psutil.Process().children())
    return np.array([time.perf_counter(), time.thread_time(), time.process_time() + workers])


def measure_loaders(loaders: dict[Any, Any], length: int, rounds: int) -> dict[Any, np.ndarray]:
    """Return `read_clocks` in ms a frame: medians of `rounds` epochs, after one for warming up."""
    times: dict[Any, list[np.ndarray]] = {name: [] for name in loaders}
    for _ in range(1 + rounds):
        for name in random.sample(list(loaders), len(loaders)):
            start = read_clocks()
            frames = length * sum(len(batch["img"]) for batch in loaders[name])
            times[name].append(1000 * (read_clocks() - start) / frames)
    return {name: np.median(rows[1:], axis=0) for name, rows in times.items()}


def print_table(frames: dict[str, Any], clips: dict[str, Any], plain: dict[str, Any]) -> None:
    """Print the results of `measure_loaders` for single frames, clips, and no transform."""
    print("| loader | frames/s | ratio | CPU ms a frame | in the training thread |", end="")
    print(" clips of four: frames/s | without the transform: frames/s |")
    print("| --- |" + " ---: |" * 6)
    for name, (clock, caller, total) in frames.items():
        print(
            f"| {name} | {1000 / clock:,.0f} | {frames[BASELINE][0] / clock:.1f} | {total:.1f} | "
            f"{caller:.1f} | {1000 / clips[name][0]:,.0f} | {1000 / plain[name][0]:,.0f} |"
        )


def report_random_gaps(folder: Path, workers: int, rounds: int) -> None:
    """Measure clips with random gaps, with the transform, and print their table."""
    datasets = {"image files, torchvision": FilesWithGaps(folder, "random")}
    datasets |= open_stores(folder, CLIP_FRAMES, "random", sample_random_gaps)
    times = measure_loaders(make_loaders(datasets, CLIP_FRAMES, workers), CLIP_FRAMES, rounds)
    print("\n| clips with random gaps | frames/s | ratio | CPU ms a frame |")
    print("| --- |" + " ---: |" * 3)
    for name, (clock, _, total) in times.items():
        print(f"| {name} | {1000 / clock:,.0f} | {times[BASELINE][0] / clock:.1f} | {total:.1f} |")


def run_in_torchvision(jitter: v2.Transform, sample: dict[str, Any]) -> dict[str, Any]:
    """Jitter the frame as a plain tensor, for which vsodpipe registers no kernels.

    The frame gets the memory layout of the baseline, since channels-last would slow torchvision.
    """
    return {**sample, "img": jitter(sample["img"].as_subclass(torch.Tensor).contiguous())}


def open_causes(folder: Path, augmentation: Augmentation) -> dict[tuple[str, str], Any]:
    """Return datasets by their loader and their jitter, with the baseline first."""
    files = TorchvisionFiles(folder, 1, augmentation)
    store = folder.parent / "raw" / f"{folder.name}.zarr"
    open_dataset = partial(vp.VideoDataset, size=SIZE, turn_flow=False, normalize_flow=False)
    if augmentation == "none":
        return {
            (TORCH_FILES, "none"): files,
            (OUR_FILES, "none"): open_dataset(folder),
            (OUR_STORE, "none"): open_dataset(store),
        }
    geometry, colours = make_transforms(augmentation)
    jitter, *normalisation = colours.transforms
    on_opencv = v2.Compose([geometry, jitter, *normalisation])
    in_torchvision = v2.Compose([geometry, partial(run_in_torchvision, jitter), *normalisation])
    return {
        (TORCH_FILES, TORCH_JITTER): files,
        (OUR_FILES, OUR_JITTER): open_dataset(folder, transform=on_opencv),
        (OUR_STORE, TORCH_JITTER): open_dataset(store, transform=in_torchvision),
        (OUR_STORE, OUR_JITTER): open_dataset(store, transform=on_opencv),
    }


def report_causes(folder: Path, workers: int, rounds: int) -> None:
    """Measure what the store and the jitter on OpenCV each gain, and print their table."""
    print("\n| loader | augmentation | frames/s | ratio | CPU ms a frame |")
    print("| --- | --- |" + " ---: |" * 3)
    options = {"shuffle": True, "num_workers": workers, "multiprocessing_context": "fork"}
    cpu_times = {}
    for augmentation, repeatable in (("random", "fixed"), ("none", "none")):
        samples = {row: data[-1] for row, data in open_causes(folder, repeatable).items()}
        baseline = next(iter(samples))
        loaders = {}
        for row, dataset in open_causes(folder, augmentation).items():
            compare_samples(str(row), samples[row], samples[baseline])
            loader_class = DataLoader if row == baseline else vp.VideoLoader
            loaders[row] = loader_class(dataset, BATCH_FRAMES, persistent_workers=True, **options)
        times = measure_loaders(loaders, 1, rounds)
        for row, (clock, _, total) in times.items():
            ratio = times[baseline][0] / clock
            print(f"| {' | '.join(row)} | {1000 / clock:,.0f} | {ratio:.1f} | {total:.1f} |")
            cpu_times[row] = total
    saved = cpu_times[TORCH_FILES, TORCH_JITTER] - cpu_times[OUR_STORE, OUR_JITTER]
    saved_by_jitter = cpu_times[OUR_STORE, TORCH_JITTER] - cpu_times[OUR_STORE, OUR_JITTER]
    print(
        f"\nThe jitter on OpenCV accounts for {saved_by_jitter / saved:.0%} of the saved CPU time."
    )


def report_rounding(folder: Path) -> None:
    """Print how the two jitters differ on all frames, with the same random factors."""
    frames = vp.VideoDataset(folder, size=SIZE, keys=("img",), dtype=torch.uint8)
    jitter = v2.ColorJitter(*JITTER)
    counts = np.zeros(256, np.int64)
    for index in range(len(frames)):
        frame = frames[index]["img"]
        torch.manual_seed(index)
        ours = jitter(fast_types.Image(frame)).as_subclass(torch.Tensor)
        torch.manual_seed(index)
        theirs = run_in_torchvision(jitter, {"img": frame})["img"]
        counts += np.bincount((ours.int() - theirs).abs().flatten(), minlength=256)
    shares = (f"{level}: {counts[level] / counts.sum():.4%}" for level in np.flatnonzero(counts))
    print(f"Values of {len(frames)} frames by their difference in levels: {', '.join(shares)}\n")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path, help="the unpacked download of DAVIS-2016")
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only-causes", action="store_true", help="print only the first table")
    options = parser.parse_args()
    torch.set_num_threads(1)
    cv2.setNumThreads(0)
    print(*sys.argv, f"on {os.cpu_count()} cores of {platform.processor() or platform.machine()}")
    print(f"torch {torch.__version__}, OpenCV {cv2.__version__}, {options.workers} workers")
    for peer, is_installed in (("MosaicML Streaming", HAS_MOSAIC), ("NVIDIA DALI", HAS_DALI)):
        if not is_installed:
            print(f"{peer} is not installed, and is left out.")
    with tempfile.TemporaryDirectory() as root:
        compressions = ("raw",) if options.only_causes else COMPRESSIONS
        folder = prepare_data(options.davis, Path(root), compressions)
        report_causes(folder, options.workers, options.rounds)
        report_rounding(folder)
        if options.only_causes:
            return
        prepare_other_libraries(folder)
        results = []
        cases: list[tuple[int, Augmentation]] = [(1, "random"), (4, "random"), (1, "none")]
        for length, augmentation in cases:
            check_samples(folder, length, "fixed" if augmentation == "random" else "none")
            datasets = open_datasets(folder, length, augmentation)
            loaders = make_loaders(datasets, length, options.workers)
            for loader in loaders.values():  # workers are forked before DALI starts its threads
                next(iter(loader))
            loaders |= make_dali_loaders(folder, length, augmentation, options.workers)
            results.append(measure_loaders(loaders, length, options.rounds))
        print_table(*results)
        report_random_gaps(folder, options.workers, options.rounds)


if __name__ == "__main__":
    main()
