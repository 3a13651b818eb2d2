"""How fast the published networks train on a GPU, beside a plain loop, as a Markdown table.

    python benchmarks/gpu_training.py [--device cuda] [--networks dbsnet dpa]
    python benchmarks/gpu_training.py --device cpu --small        the same code on tiny sizes

Each network trains the last stage of its recipe from random weights, on synthetic clips of 480p.
The plain loop has the same network, loss, batch, scales and precision, and torch's defaults for the
optimiser. Its DataLoader has as many workers as vsodpipe has threads. They read the image files,
augment them with Pillow as the recipe says, and hand over uint8 in pinned memory.

"--compile" is the same training with that option, which replays CUDA graphs; other devices skip it.
The first steps do not count. "Waiting for data" comes from a second training on four cores; it is
the time that the host waits, during which the GPU may still compute. Logits are compared with those
of the CPU first. If they differ or a row fails, the row says so and the exit code is 1.
"""

import argparse
import gc
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import psutil
import torch
from PIL import Image, ImageEnhance, ImageOps
from torch.utils.data import DataLoader, Dataset, RandomSampler

from vsodpipe import commands, models, synthetic
from vsodpipe.io import images
from vsodpipe.io.files import summarise_error, write_bytes
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import recipe
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime import cores, devices, torch_precision
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.stream.loader import to_network_input
from vsodpipe.stream.transforms import to_float
from vsodpipe.train import job as train_job
from vsodpipe.train.settings import Job
from vsodpipe.train.step import choose_sizes, scale_batch

NETWORKS = ("dbsnet", "dpa", "ianet", "smcf")
SPLIT = "MADE_train"
KINDS = ("RGB", "FLOW", "GT")
SKIPPED_STEPS = 16
"""Steps that do not count: cuDNN starts, graphs are captured, and the queue of batches settles."""
TIMED_STEPS = 24
FEW_CORES = 4
failed: list[str] = []
"""The networks whose rows have no figures."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--device", default="auto")
    parser.add_argument("--small", action="store_true", help="tiny sizes: does all of it run?")
    parser.add_argument("--networks", nargs="+", choices=NETWORKS, default=NETWORKS)
    chosen = parser.parse_args()
    device = devices.resolve_device(chosen.device)
    if device == "cpu" and not chosen.small:
        sys.exit("there is no GPU here. Use --device cpu --small to try the benchmark itself.")
    print_training_table(device, chosen.small, chosen.networks)
    if failed:
        sys.exit(f"no figures for {', '.join(failed)}")


def print_training_table(device: str, small: bool, networks: Sequence[str] = NETWORKS) -> None:
    speeds = "steps/s | plain loop | x | --compile, x"
    print(f"\n| training | batch | {speeds} | waiting for data, 4 cores | GB |")
    print("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |")
    with tempfile.TemporaryDirectory() as folder:
        source = write_dataset(Path(folder), small)
        for name in networks:
            stage = choose_stage(name, small)
            try:
                cells = measure_network(name, stage, source, device)
            except Exception as error:
                failed.append(name)
                cells = f"{summarise_error(error)} | | | | |"
            print(f"| {name}, {stage.name} | {stage.batch} | {cells} |", flush=True)
            gc.collect()
            devices.free_cache(device)


def measure_network(name: str, stage: Stage, source: Source, device: str) -> str:
    """Return the cells of a network's row. Raises ValueError if its logits are wrong."""
    check_logits(name, device)
    workers = cores.choose_loader_threads(device)
    steps = train_stage(name, stage, source, device, workers)
    rate = compute_rate(steps)
    plain_rate = train_plainly(name, stage, source.file.parent / "datasets", device, workers)
    with limit_cores(FEW_CORES):
        starved = train_stage(name, stage, source, device, min(workers, FEW_CORES))
    waiting = sum(step["data_wait"] for step in starved) / sum(step["seconds"] for step in starved)
    speeds = f"{rate:.3g} | {plain_rate:.3g} | {rate / plain_rate:.2f} | "
    if has_graphs(device):
        replayed = train_stage(name, stage, source, device, workers, compiled=True)
        speeds += f"{compute_rate(replayed) / plain_rate:.2f}"
    return f"{speeds} | {waiting:.0%} | {steps[-1]['memory_gb']:.1f}"


def has_graphs(device: str) -> bool:
    """Return whether --compile means CUDA graphs, and not minutes of torch.compile as in 0.10."""
    if not device.startswith("cuda") or find_spec("vsodpipe.train.step_graphs") is None:
        return False
    return torch.cuda.is_bf16_supported(including_emulation=False)


def compute_rate(steps: Sequence[dict]) -> float:
    return (len(steps) - 1) / (steps[-1]["time"] - steps[0]["time"])


def write_dataset(folder: Path, small: bool) -> Source:
    """Write made clips with their flow images, and a manifest; return the manifest."""
    root = folder / "datasets"

    def write_clip(number: int) -> None:
        clip = synthetic.make_clip(
            number, 5 if small else 16, size=(48, 64) if small else (480, 854)
        )
        video = root / SPLIT / f"clip{number}"
        for t, (frame, mask) in enumerate(zip(clip.img, clip.gt, strict=True)):
            write_bytes(video / "RGB" / f"{t:05d}.jpg", images.encode_jpeg(frame))
            write_bytes(video / "GT" / f"{t:05d}.png", images.encode_png(mask.astype("u1") * 255))

    with ThreadPoolExecutor(cores.count_cores()) as pool:
        list(pool.map(write_clip, range(2 if small else 8)))
    commands.flow(SPLIT, data=root, engine="dis", device="cpu", quiet=True)
    commands.manifest(data=root, out=folder, quiet=True)
    return read_manifest(folder / "made.json")


def choose_stage(name: str, small: bool) -> Stage:
    """Return the last published stage of a network, or its small one, on the made clips."""
    stage = models.stages(name)["debug" if small else models.load(name).CHAIN[-1]]
    steps = 5 if small else SKIPPED_STEPS + TIMED_STEPS
    return replace(
        stage,
        network=recipe.without_backbone_weights(stage.network),
        data=replace(stage.data, datasets=(SPLIT,), anchor_stride={}, frame_steps={}, balanced={}),
        validate=replace(stage.validate, split="none"),
        init_from=(),
        transfer="",
        epochs=1,
        min_steps=steps,
        steps_per_epoch=steps,
    )


def count_skipped_steps(stage: Stage) -> int:
    return min(SKIPPED_STEPS, stage.steps_per_epoch // 2)


def check_logits(name: str, device: str) -> None:
    """Raise ValueError unless a small network gives the same logits on `device` as on the CPU."""
    stage = choose_stage(name, small=True)
    torch.manual_seed(0)
    network = models.load(name).build(stage.network).eval()
    leading = (1, 2) if models.load(name).SAMPLING == "clip" else (2,)
    inputs = [
        torch.rand(*((2, 2) if key.startswith("ref_") else leading), 3, *stage.data.size)
        for key in stage.data.inputs
    ]
    with torch.no_grad(), torch_precision.convolution_precision(device):
        expected = network(*inputs)["saliency"]
        found = network.to(device)(*(x.to(device) for x in inputs))["saliency"].cpu()
    difference = float((found - expected).abs().max())
    if not difference <= 1e-3 * max(1.0, float(expected.abs().max())):
        raise ValueError(f"the logits differ from those of the CPU by {difference:.2g}")


def train_stage(
    name: str, stage: Stage, source: Source, device: str, workers: int, compiled: bool = False
) -> list[dict]:
    """Train as `vsodpipe train` does; return the logged rows of the steps that count."""
    with tempfile.TemporaryDirectory(dir=source.file.parent) as folder:
        job = Job(name, source, (stage,), Path(folder, "run"), device, workers, compiled=compiled)
        train_job.train(job, SilentReporter())
        rows = [json.loads(row) for row in job.events.read_text().splitlines()]
    return [row for row in rows if "loss" in row][count_skipped_steps(stage) :]


@contextmanager
def limit_cores(count: int) -> Iterator[None]:
    """Keep all threads of this process on `count` cores during the block."""

    def allow_cores(numbers: Sequence[int]) -> None:
        for thread in psutil.Process().threads():
            with suppress(ProcessLookupError):  # it has just ended
                os.sched_setaffinity(thread.id, numbers)

    allowed = sorted(os.sched_getaffinity(0))
    allow_cores(allowed[:count])
    try:
        yield
    finally:
        allow_cores(allowed)


class ImageFiles(Dataset):
    """The samples of a recipe, read as the published code reads them."""

    def __init__(self, root: Path, stage: Stage) -> None:
        self.data = stage.data
        self.augment = stage.augment
        self.videos = [
            list(zip(*(sorted(video.glob(f"{kind}/0*")) for kind in KINDS), strict=True))
            for video in sorted((root / SPLIT).glob("clip*"))
        ]

    def __len__(self) -> int:
        return len(self.videos)

    def __getitem__(self, index: int) -> dict[str, torch.Tensor]:
        frames = self.videos[index]
        first = random.randint(0, len(frames) - self.data.clip)
        img, flow, gt = self.load_clip(frames[first : first + self.data.clip])
        gt = gt if self.data.masks == "soft" else gt // 128
        sample = {
            "img": img,
            "flow": flow,
            "gt": gt,
            "valid": torch.ones(len(gt), dtype=torch.bool),
        }
        if self.data.sample == "frame":
            sample = {key: value[0] for key, value in sample.items()}
        if self.data.references:
            chosen = random.sample(frames, self.data.references)
            references = zip(*(self.load_clip([files[:2]]) for files in chosen), strict=True)
            sample["ref_img"], sample["ref_flow"] = map(torch.cat, references)
        return sample

    def load_clip(self, frames: Sequence[Sequence[Path]]) -> list[torch.Tensor]:
        """Return a tensor (T, C, H, W) for each kind of file, with one augmentation for all."""
        options = self.augment
        border = random.randint(0, options.crop) // 2
        is_flipped = random.random() < options.flip
        is_rotated = random.random() < options.rotate_probability
        angle = random.uniform(-options.rotate, options.rotate) if is_rotated else 0
        ranges = {
            ImageEnhance.Brightness: options.brightness,
            ImageEnhance.Contrast: options.contrast,
            ImageEnhance.Color: options.saturation,
            ImageEnhance.Sharpness: options.sharpness,
        }
        factors = {change: random.uniform(*span) for change, span in ranges.items()}

        def load_image(file: Path) -> torch.Tensor:
            image = Image.open(file).convert("L" if file.parent.name == "GT" else "RGB")
            image = ImageOps.crop(image, border)
            image = ImageOps.mirror(image) if is_flipped else image
            image = image.rotate(angle, Image.Resampling.BILINEAR)
            image = image.resize(self.data.size[::-1], Image.Resampling.BILINEAR)
            for change, factor in factors.items():
                if file.parent.name == "RGB" and factor != 1:
                    image = change(image).enhance(factor)
            return torch.from_numpy(np.atleast_3d(np.array(image))).permute(2, 0, 1)

        return [torch.stack(list(map(load_image, files))) for files in zip(*frames, strict=True)]


def train_plainly(name: str, stage: Stage, root: Path, device: str, workers: int) -> float:
    """Return the steps per second of a loop as one writes it with torch alone."""
    model = models.load(name)
    network = model.build(stage.network).to(device).train()
    options = stage.optim
    create_optimiser = {
        "adamw": torch.optim.AdamW,
        "adam": torch.optim.Adam,
        "sgd": partial(torch.optim.SGD, momentum=options.momentum, nesterov=options.nesterov),
    }[options.kind]
    optimiser = create_optimiser(
        network.parameters(), options.lr, weight_decay=options.weight_decay
    )
    kind = torch.device(device).type
    is_mixed = kind == "cuda" and stage.precision == "auto"
    is_fp16 = is_mixed and not torch.cuda.is_bf16_supported(including_emulation=False)
    autocast = torch.autocast(kind, torch.float16 if is_fp16 else torch.bfloat16, is_mixed)
    scaler = torch.amp.GradScaler(kind, enabled=is_fp16)
    dataset = ImageFiles(root, stage)
    sampler = RandomSampler(dataset, num_samples=stage.batch * stage.steps_per_epoch)
    batches = DataLoader(
        dataset, stage.batch, sampler=sampler, num_workers=workers, pin_memory=kind == "cuda"
    )
    finished_at = []
    for step, batch in enumerate(batches):
        batch = {key: value.to(device, non_blocking=True) for key, value in batch.items()}
        batch = to_network_input(name, to_float(batch, stage.data))
        for size in choose_sizes(stage, 0, step):
            sample = scale_batch(batch, size, stage)
            optimiser.zero_grad()
            with autocast:
                logits = network(*(sample[key] for key in stage.data.inputs))
            loss = model.loss(logits, sample)
            scaler.scale(loss).backward()
            if options.clip_norm:
                scaler.unscale_(optimiser)
                torch.nn.utils.clip_grad_norm_(network.parameters(), options.clip_norm)
            scaler.step(optimiser)
            scaler.update()
        loss.item()  # for the log
        finished_at.append(time.perf_counter())
    timed = finished_at[count_skipped_steps(stage) :]
    return (len(timed) - 1) / (timed[-1] - timed[0])


if __name__ == "__main__":
    main()
