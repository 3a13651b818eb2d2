"""What a GPU makes of flow, inference, training and streaming, as Markdown tables.

    python benchmarks/gpu.py [--device cuda] > gpu.md
    python benchmarks/gpu.py --device cpu --small        the same code on tiny sizes

Flow, masks and logits are compared with those of the CPU first, with flow in fp32; if they differ,
their row says so and the exit code is 1. "Idle" is the share of the time in which the device
computed nothing, by torch's profiler. The clips are synthetic. Inference uses the weights that come
with vsodpipe and the downloads of `objects`; all other weights are random.

The engine is measured in each precision that the GPU has. torchvision's loop always runs under
PyTorch's defaults, which since Ampere compute convolutions in TF32. So do all variants in the table
of batches, whose frames and flow stay on the device.

The table of jobs runs whole commands on a video file. It has the CPU time of the thread that
launches the kernels, beside its floor: that of `FlowEstimator` on frames that are on the device.
"""

import argparse
import json
import math
import platform
import statistics
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable
from contextlib import chdir
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np
import torch
from feeding import write_video
from flow import build_untrained_raft, compute_reference_flow, is_same_flow, make_frames

from timing import measure_variants
from vsodpipe import FlowEstimator, commands, flows, models, optical_flow, raft, synthetic
from vsodpipe.datasets import catalogue
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.engines.raft.engine import ENGINES
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import outputs, recipe
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import job as pack_job
from vsodpipe.predict.predictor import Predictor
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime import cores, devices, torch_precision
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream.loader import loader
from vsodpipe.train import job as train_job
from vsodpipe.train import stage_data as train_data
from vsodpipe.train.packing import pack_missing_stores
from vsodpipe.train.settings import Job
from vsodpipe.train.step import move_to_device

QUIET = Reporter(quiet=True)
SPLIT = "MADE_train"
PREDICTORS = (("objects", "dis"), ("motion", "dis"), ("motion", "raft_small"))
"""Networks and their flow engines; RAFT shares the device with the network."""
LEAST_IOU = 0.98
"""Of the masks of a device with those of the CPU."""
MAX_TF32_ERROR = 0.02
"""Mean difference from torchvision's flow on the same device, as a share of its mean magnitude."""
unequal: list[str] = []
"""Networks that give other results than on the CPU."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--device", default="auto")
    parser.add_argument("--small", action="store_true", help="tiny sizes: does all of it run?")
    chosen = parser.parse_args()
    device = devices.resolve_device(chosen.device)
    if device == "cpu" and not chosen.small:
        sys.exit("there is no GPU here. Use --device cpu --small to try the benchmark itself.")
    name = torch.cuda.get_device_name(device) if device.startswith("cuda") else device
    print(f"{name}, {platform.machine()}, {cores.count_cores()} cores, torch {torch.__version__}\n")
    print_flow_table(device, chosen.small)
    print_batch_table(device, chosen.small)
    with tempfile.TemporaryDirectory() as folder:
        print_job_table(Path(folder), device, chosen.small)
    print_inference_table(device, chosen.small)
    with tempfile.TemporaryDirectory() as folder:
        source = write_dataset(Path(folder), chosen.small)
        print_training_table(source, Path(folder), device, chosen.small)
        print_streaming_table(source, device, chosen.small)
    if unequal:
        sys.exit(f"{device} and the CPU differ for {', '.join(unequal)}")


def measure_idle_share(run: Callable[[], object], device: str) -> str:
    """Return the share of the time of `run` in which the GPU computed nothing."""
    kind = torch.device(device).type
    activity = getattr(torch.profiler.ProfilerActivity, kind.upper(), None)
    if kind == "cpu" or activity is None:  # the profiler does not know Apple's GPUs
        return "unknown"
    with torch.profiler.profile(activities=[activity]) as profile:
        start = time.perf_counter()
        run()
        synchronize_device(device)
        seconds = time.perf_counter() - start
    spans = sorted(
        (event.time_range.start, event.time_range.end)
        for event in profile.events()
        if event.device_type.name == kind.upper()
    )
    busy = 0.0
    last = -math.inf
    for start, end in spans:  # several may overlap
        busy += max(0.0, end - max(start, last))
        last = max(last, end)
    return f"{max(0.0, 1 - busy / 1e6 / seconds):.0%}"


def synchronize_device(device: str) -> None:
    """Return when the device has done all that it was given."""
    if device != "cpu":
        torch.accelerator.synchronize()


def print_flow_table(device: str, small: bool) -> None:
    sizes = {"tiny": (128, 136)} if small else {"480p": (480, 856), "1080p": (1080, 1920)}
    updates, rounds = (2, 1) if small else (20, 5)
    print("| flow | engine, frames/s | idle | torchvision's loop, by default, frames/s | x |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name in ENGINES:
        network = build_untrained_raft(name)
        options = {"weights": network.state_dict(), "updates": updates, "device": device}
        clip = make_frames(3, 128, 136)
        exact = flows.create(name, **options, precision="fp32")
        if not is_same_flow(
            np.stack(list(exact.clip(clip))),
            compute_reference_flow(network, clip, updates),
            sys.stderr,
        ):
            unequal.append(name)
            print(f"| {name} | differs from the CPU's flow | | | |", flush=True)
            continue
        network.to(device)
        precisions = ("fp32", *exact.list_fast_precisions())
        for precision, (title, size) in product(precisions, sizes.items()):
            engine = flows.create(name, **options, precision=precision)
            clip = make_frames(2 if small else 17, *size)
            variants = {
                "engine": lambda clip=clip, engine=engine: list(engine.clip(clip)),
                "plain": lambda clip=clip, network=network: compute_reference_flow(
                    network, clip, updates
                ),
            }
            row = f"| {name}, {title}, {precision} |"
            try:
                seconds = measure_variants(variants, rounds)
                waited = measure_idle_share(variants["engine"], device)
            except RuntimeError as error:
                if not devices.is_out_of_memory(error):
                    raise
                devices.free_cache(device)
                print(f"{row} out of memory | | | |")
                continue
            ours, theirs = ((len(clip) - 1) / seconds[key] for key in ("engine", "plain"))
            print(f"{row} {ours:.3g} | {waited} | {theirs:.3g} | {ours / theirs:.2f} |", flush=True)


def print_batch_table(device: str, small: bool) -> None:
    shapes = [(2, 128, 136)] if small else [(1, 256, 256), (16, 256, 256), (4, 480, 856)]
    updates, rounds = (2, 1) if small else (12, 20)
    print("\n| batches of pairs | torchvision, pairs/s | FlowEstimator, x | vsodpipe.raft, x |")
    print("| --- | ---: | ---: | ---: |")
    for name, (count, height, width) in product(ENGINES, shapes):
        frames = torch.from_numpy(np.stack(make_frames(count + 1, height, width)))
        frames = frames.to(device).movedim(-1, 1).contiguous() / 127.5 - 1
        row = f"| {name}, {count} x {height}x{width} |"
        variants = build_batch_variants(name, frames[:-1], frames[1:], updates)
        expected, *found = (run() for run in variants.values())
        limit = MAX_TF32_ERROR * expected.abs().mean()
        if not all((flow - expected).abs().mean() <= limit for flow in found):
            unequal.append(f"batches of {name}")
            print(f"{row} differs from torchvision's flow | | |", flush=True)
            continue
        theirs, *ours = measure_variants(variants, rounds).values()
        ratios = " | ".join(f"{theirs / seconds:.2f}" for seconds in ours)
        print(f"{row} {count / theirs:.3g} | {ratios} |", flush=True)


def build_batch_variants(
    name: str, first: torch.Tensor, second: torch.Tensor, updates: int
) -> dict[str, Callable[[], torch.Tensor]]:
    """Return functions that compute the flow of frames in -1..1, and wait for their device."""
    network = build_untrained_raft(name).to(first.device)
    state = network.state_dict()
    estimate = FlowEstimator(name, value_range=(-1, 1), weights=state, updates=updates)
    replacement = getattr(raft, name)().to(first.device).eval()
    replacement.load_state_dict(state)

    @torch.no_grad()
    def run(model: Callable) -> torch.Tensor:
        flow = estimate(first, second) if model is estimate else model(first, second, updates)[-1]
        synchronize_device(first.device.type)
        return flow

    by_title = {"torchvision": network, "FlowEstimator": estimate, "vsodpipe.raft": replacement}
    return {title: partial(run, model) for title, model in by_title.items()}


def print_job_table(folder: Path, device: str, small: bool) -> None:
    """Run RAFT as users do, with decoding and writing, and see whether the device has to wait."""
    name, updates = ("raft_small", 1) if small else ("raft_large", 20)
    length, max_side, rounds = (3, 136, 1) if small else (240, 960, 3)
    video = folder / "video.mp4"
    frames = synthetic.make_clip(0, length, size=(64, 68) if small else (270, 480)).img
    width, height = (272, 256) if small else (1920, 1080)
    write_video(video, frames, (width, height))
    torch.save(build_untrained_raft(name).state_dict(), folder / "raft.pth")
    engine = {"engine": name, "weights": folder / "raft.pth", "updates": updates, "device": device}

    def run_command(command: Callable, out: str) -> None:
        with tempfile.TemporaryDirectory(dir=folder) as new_folder, chdir(new_folder):
            command(video, out=out, max_side=max_side, quiet=True, **engine)

    estimate = FlowEstimator(**engine)
    clip = torch.zeros(min(length, 33), 3, height // 2, width // 2, dtype=torch.uint8).to(device)
    launch_only = {"floor": partial(estimate, clip)}
    floor = measure_variants(launch_only, rounds, clock=time.thread_time)["floor"] / (len(clip) - 1)
    jobs = {
        "flow": partial(run_command, commands.flow, "flow"),
        "pack": partial(run_command, commands.pack, "clips.zarr"),
        "optical_flow": lambda: deque(optical_flow(video, max_side=max_side, **engine), 0),
    }
    print(f"\n| {name}, {height}p at {max_side} px | pairs/s | idle | launching thread, x floor |")
    print("| --- | ---: | ---: | ---: |")
    for title, job in jobs.items():
        start = time.thread_time()
        seconds = measure_variants({title: job}, rounds)[title]
        launching = (time.thread_time() - start) / (rounds + 1) / length
        idle = measure_idle_share(job, device)
        print(
            f"| {title} | {length / seconds:.3g} | {idle} | {launching / floor:.1f} |", flush=True
        )


def print_inference_table(device: str, small: bool) -> None:
    """Run what `vsodpipe predict` runs: from frames to maps, with the flow on the way."""
    print("\n| predict, flow included | IoU with the CPU's masks | frames/s |")
    print("| --- | ---: | ---: |")
    clip = synthetic.make_clip(0, 3 if small else 64, size=(64, 96) if small else (480, 854))
    frames = list(clip.img)
    for name, engine in PREDICTORS:
        options = {"engine": engine, "size": (64, 96) if small else None}
        if engine != "dis":
            options["precision"] = "fp32"
            options["weights"] = build_untrained_raft(engine).state_dict()
        on_cpu, on_device = (Predictor(name, device=where, **options) for where in ("cpu", device))
        expected, masks = (np.stack(list(run(frames[:9]))) > 0.5 for run in (on_cpu, on_device))
        iou = ((masks & expected).sum() + 1) / ((masks | expected).sum() + 1)
        row = f"| {name}, {engine} | {iou:.4f} |"
        if iou < LEAST_IOU:
            unequal.append(f"{name} with {engine}")
            print(f"{row} differs from the CPU |", flush=True)
            continue
        seconds = measure_variants(
            {name: lambda run=on_device: list(run(frames))}, 1 if small else 3
        )[name]
        print(f"{row} {len(frames) / seconds:.3g} |", flush=True)


def write_dataset(folder: Path, small: bool) -> Source:
    """Write made clips with flow, a manifest and a store; return the manifest."""
    root = folder / "datasets"
    size = (48, 64) if small else (480, 854)
    for number in range(2 if small else 8):
        clip = synthetic.make_clip(number, 5 if small else 24, size=size)
        for t, (frame, mask) in enumerate(zip(clip.img, clip.gt, strict=True)):
            video = root / SPLIT / f"clip{number}"
            write_bytes(video / "RGB" / f"{t:05d}.jpg", images.encode_jpeg(frame))
            write_bytes(video / "GT" / f"{t:05d}.png", images.encode_png(mask.astype("u1") * 255))
    engine = flows.create("dis", preset="ultrafast")
    both = flow_job.FlowOptions(formats=("jpg", "raw"))
    flow_job.compute_dataset_flow(catalogue.find(SPLIT, root), engine, both, QUIET)
    commands.manifest(data=root, out=folder, quiet=True)
    source = read_manifest(folder / "made.json")
    options = PackSettings((32, 32) if small else (384, 384), flow="both")
    pack_job.pack(Dataset.from_name(source, SPLIT), root / f"{SPLIT}.zarr", options, QUIET)
    return source


def choose_stage(name: str, small: bool) -> Stage:
    """Return the first published stage of a network, or its small one, on the made clips."""
    model = models.load(name)
    stages = models.stages(name)
    stage = stages[model.CHAIN[0]]
    if small:
        small_data = replace(stage.data, size=(64, 96))
        stage = stages.get("debug") or replace(stage, data=small_data, batch=2, steps_per_epoch=40)
    network = recipe.without_backbone_weights(stage.network)
    data = replace(stage.data, datasets=(SPLIT,), anchor_stride={}, frame_steps={})
    validate = replace(stage.validate, split="none")
    return replace(stage, network=network, data=data, validate=validate, epochs=1)


def has_same_logits(name: str, source: Source, device: str) -> bool:
    """Return whether a network gives the same logits on the device as on the CPU."""
    stage = choose_stage(name, small=True)
    torch.manual_seed(0)
    network = models.load(name).build(stage.network).eval()
    found = train_data.select_data(stage, source)
    there = Job(name, source, (stage,), Path(), device, 0)
    clips = train_data.open_clips(there, found, pack_missing_stores(there, found, QUIET))
    batch = next(iter(loader(clips, 0, 0, 0)))
    maps = []
    for where in ("cpu", device):
        sample = move_to_device(batch, torch.device(where), name, stage.data)
        inputs = (sample[key] for key in stage.data.inputs)
        with torch.no_grad(), torch_precision.convolution_precision(where):
            logits = network.to(where)(*inputs)
        maps.append(outputs.extract_logits(logits, sample["valid"].numel()).cpu())
    difference = float((maps[0] - maps[1]).abs().max())
    print(f"{name}: largest difference of logits {difference:.2g}", file=sys.stderr)
    return difference <= 1e-3 * max(1.0, float(maps[0].abs().max()))


def print_training_table(source: Source, folder: Path, device: str, small: bool) -> None:
    print("\n| training, first stage | batch | steps/s | waiting for data |")
    print("| --- | ---: | ---: | ---: |")
    for name in models.names():
        stage = choose_stage(name, small)
        if not has_same_logits(name, source, device):
            unequal.append(name)
            print(f"| {name}, {stage.name} | {stage.batch} | differs from the CPU | |", flush=True)
            continue
        stage = replace(stage, steps_per_epoch=3 if small else 40, epochs=1 if small else 5)
        workers = cores.choose_loader_threads(device)
        job = Job(name, source, (stage,), folder / "runs" / name, device, workers)
        try:
            train_job.train(job, QUIET)
        except RuntimeError as error:
            if not devices.is_out_of_memory(error):
                raise
            devices.free_cache(device)
            print(f"| {name}, {stage.name} | {stage.batch} | out of memory | |")
            continue
        rows = [json.loads(row) for row in job.events.read_text().splitlines()]
        # an epoch begins with an empty queue, a run with slow steps
        rows = [row for row in rows if "loss" in row and row["step"]]
        rows = rows[len(rows) // 4 :]
        step = statistics.mean(row["seconds"] for row in rows)
        waited = statistics.mean(row["data_wait"] for row in rows)
        print(
            f"| {name}, {stage.name} | {stage.batch} | {1 / step:.3g} | {waited / step:.0%} |",
            flush=True,
        )


def print_streaming_table(source: Source, device: str, small: bool) -> None:
    print("\n| streaming to the device, frame, flow and mask | frames/s |")
    print("| --- | ---: |")
    for kind in ("store", "files"):
        stage = choose_stage("ianet", small)
        size = (32, 32) if small else (384, 384)
        stage = replace(stage, batch=4 if small else 16, data=replace(stage.data, source=kind))
        stage = replace(stage, data=replace(stage.data, size=size))
        there = Job("ianet", source, (stage,), Path(), device, 0)
        found = train_data.select_data(stage, source)
        clips = train_data.open_clips(there, found, pack_missing_stores(there, found, QUIET))

        def epochs(clips=clips, stage=stage) -> int:
            frames = 0
            for epoch in range(1 if small else 10):
                for batch in loader(clips, epoch, 0, max(1, cores.choose_loader_threads(device))):
                    move_to_device(batch, torch.device(device), "ianet", stage.data)
                    frames += len(batch["key"])
            synchronize_device(device)
            return frames

        frames = epochs()
        seconds = measure_variants({kind: epochs}, 1 if small else 5)[kind]
        print(f"| {kind}, {size[0]} px | {frames / seconds:.4g} |")


if __name__ == "__main__":
    main()
