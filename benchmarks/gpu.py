"""What a GPU makes of flow, inference and training, beside its peers, as Markdown tables.

    python benchmarks/gpu.py > gpu.md
    python benchmarks/gpu.py --compile > gpu.md            with RAFT's own kernels
    python benchmarks/gpu.py flow jobs --baseline PYTHON   two tables, also with that vsodpipe
    python benchmarks/gpu.py precision --weights raft-small.pth --videos DAVIS/JPEGImages/480p
    python benchmarks/gpu.py --device cpu --small          the same code on tiny sizes

It needs no network. Clips are synthetic and weights are random, except in the table `precision`,
which needs its two options, and for the network `motion`. Rows with localcorr need that package.
`gpu_training.py` describes the table `training`.

A row that fails or gives a wrong result says so, and the others go on; the exit code is then 1.
"Idle" is the share of the time in which the device computed nothing, by torch's profiler.
"""

import argparse
import gc
import math
import platform
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir, contextmanager
from functools import cache, partial
from importlib.util import find_spec
from itertools import product
from pathlib import Path

import cv2
import gpu_training
import numpy as np
import psutil
import torch
import torch.nn.functional as F
from feeding import write_video
from flow import build_untrained_raft
from gpu_peers import prepare_torchvision, prepare_tuned_script
from torch import Tensor

from vsodpipe import FlowEstimator, Predictor, commands, flows, optical_flow, raft, synthetic
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime import cores, devices
from vsodpipe.runtime.torch_precision import convolution_precision

LARGE = "raft_large"
PEER_PIXELS = 2**22
"""Pixels in a batch of a peer: 10 pairs of 480p, or 2 of 1080p."""
MAX_ERROR = 0.02
"""Mean difference from torchvision's flow in fp32, as a share of its mean magnitude."""
LEAST_IOU = 0.98
"""Of the masks of a device with those of the CPU."""
JOB_CORES = 8
GIB = 2**30
Options = argparse.Namespace
failed_rows: list[str] = []


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("tables", nargs="*", choices=list(TABLES), help="default: all")
    parser.add_argument("--device", default="auto")
    parser.add_argument("--small", action="store_true", help="tiny sizes: does all of it run?")
    parser.add_argument("--no-peers", action="store_true", help="measure only vsodpipe")
    parser.add_argument("--compile", action="store_true", help="give RAFT this option")
    parser.add_argument("--baseline", metavar="PYTHON", help="also measure its vsodpipe")
    parser.add_argument("--weights", type=Path, help="the trained raft-small.pth")
    parser.add_argument("--videos", type=Path, help="a folder with a folder of frames for each")
    options = parser.parse_args()
    device = options.device = devices.resolve_device(options.device)
    if device == "cpu" and not options.small:
        sys.exit("there is no GPU here. Use --device cpu --small to try the benchmark itself.")
    options.updates = 1 if options.small else 20
    name = torch.cuda.get_device_name(device) if device.startswith("cuda") else device
    print(f"{name}, {platform.machine()}, {cores.count_cores()} cores, torch {torch.__version__}")
    for table in options.tables or TABLES:
        start = time.perf_counter()
        TABLES[table](options)
        print(f"{table}: {time.perf_counter() - start:.0f} s", file=sys.stderr, flush=True)
    if options.baseline:
        print("\nThe baseline:\n", flush=True)
        words = [word for word in sys.argv if word != "--compile"]
        command = [*shlex.split(options.baseline), *words, "--no-peers", "--baseline="]
        if subprocess.run(command).returncode:
            failed_rows.append("the baseline")
    if failed_rows:
        sys.exit(f"failed: {'; '.join(failed_rows)}")


def print_header(*titles: str) -> None:
    print(f"\n| {' | '.join(titles)} |\n| --- |{' ---: |' * (len(titles) - 1)}", flush=True)


@contextmanager
def print_row(title: str, device: str) -> Iterator[list[str]]:
    """Yield a list for the cells of a row, and print it afterwards, or else the block's error."""
    cells: list[str] = []
    try:
        yield cells
    except Exception as error:
        failed_rows.append(title)
        cells.append(f"failed: {type(error).__name__}: {' '.join(str(error).split())[:300]}")
    print(f"| {' | '.join([title, *cells])} |", flush=True)
    gc.collect()
    devices.free_cache(device)


def measure_call(run: Callable[[], object], device: str) -> float:
    """Return the seconds until the device has finished `run`."""
    start = time.perf_counter()
    run()
    if device != "cpu":
        torch.accelerator.synchronize()
    return time.perf_counter() - start


def measure_median(run: Callable[[], object], options: Options) -> float:
    """Return the median seconds of three or more calls, which fill half a second."""
    seconds = [measure_call(run, options.device)]
    while not options.small and (len(seconds) < 3 or sum(seconds) < 0.5):
        seconds.append(measure_call(run, options.device))
    return statistics.median(seconds)


def measure_idle_share(run: Callable[[], object], device: str) -> str:
    """Return the share of the time of `run` in which the GPU computed nothing."""
    if not device.startswith("cuda"):
        return "unknown"
    with torch.profiler.profile(activities=[torch.profiler.ProfilerActivity.CUDA]) as profile:
        seconds = measure_call(run, device)
    events = profile.profiler.kineto_results.events()  # `profile.events` would take minutes
    spans = sorted((e.start_ns(), e.end_ns()) for e in events if e.device_type().name == "CUDA")
    busy = last = 0
    for start, end in spans:  # several may overlap
        busy += max(0, end - max(start, last))
        last = max(last, end)
    return f"{max(0.0, 1 - busy / 1e9 / seconds):.0%}"


def make_clip(count: int, size: tuple[int, int], device: str) -> Tensor:
    """Return uint8 frames (T, 3, H, W) of a smooth texture that moves by 2 px in each."""
    height, width = size
    noise = torch.rand(1, 3, height // 8 + 1, width // 8 + count, generator=torch.manual_seed(0))
    texture = F.interpolate(noise.to(device), scale_factor=8, mode="bicubic")[0].clamp(0, 1)
    texture = texture.mul(255).byte()
    return torch.stack([texture[:, :height, 2 * t : 2 * t + width] for t in range(count)])


def to_arrays(clip: Tensor) -> list[np.ndarray]:
    return list(clip.movedim(1, 3).contiguous().cpu().numpy())


@cache
def get_network(device: str) -> raft.RAFT:
    return build_untrained_raft(LARGE).to(device).requires_grad_(False)


def get_engine_options(options: Options, **others: object) -> dict:
    weights = get_network("cpu").state_dict()
    settings = {"updates": options.updates, "device": options.device, "compile": options.compile}
    return {"weights": weights, **settings, **others}


def list_precisions(device: str) -> list[str]:
    """Return the default precision of `device`, and fp16 if it is a GPU."""
    if device == "cpu":
        return ["fp32"]
    return [
        "tf32" if device.startswith("cuda") and torch.cuda.is_tf32_supported() else "fp32",
        "fp16",
    ]


def check_flow(found: Tensor, expected: Tensor) -> None:
    error = (found.float() - expected).abs().mean() / expected.abs().mean()
    if not error <= MAX_ERROR:
        raise ValueError(f"differs from torchvision's flow by {error:.1%}")


def list_peers(options: Options) -> dict[str, Callable]:
    if options.no_peers:
        return {}
    peers: dict[str, Callable] = {"torchvision in batches": prepare_torchvision}
    has_localcorr = options.device != "cpu" and find_spec("localcorr") is not None
    for compiles, is_local in product(range(2 - options.small), range(1 + has_localcorr)):
        title = "tuned script" + ", compiled" * compiles + ", localcorr" * is_local
        peers[title] = partial(prepare_tuned_script, compiles=compiles, is_local=is_local)
    return peers


@torch.no_grad()
def print_flow_table(options: Options) -> None:
    """Frames and flow stay on the device, except in the rows of `Engine.clip`, which has arrays."""
    device = options.device
    network = get_network(device)
    sizes = {"tiny": (128, 136)} if options.small else {"480p": (480, 856), "1080p": (1080, 1920)}
    print_header("RAFT-large on a video", "pairs/s", "vsodpipe, x this", "first call, s")
    for (name, size), precision in product(sizes.items(), list_precisions(device)):
        batch = 1 if options.small else PEER_PIXELS // math.prod(size)
        clip = make_clip(1 + (1 if options.small else 8 * batch), size, device)
        scaled = clip[: batch + 1] / 127.5 - 1
        with convolution_precision(device, tf32=False):
            expected = network(scaled[:1], scaled[1:2], options.updates)[-1][0]
        settings = get_engine_options(options, precision=precision)
        variants = {
            "vsodpipe": (partial(prepare_estimator, clip, settings), len(clip) - 1),
            "vsodpipe, Engine.clip": (partial(prepare_engine, clip, settings), len(clip) - 1),
        }
        for title, prepare in list_peers(options).items():
            variants[title] = (partial(prepare, network, scaled, options.updates, precision), batch)
        rates = {}
        torch.compiler.reset()  # or further sizes would exceed its limit
        for title, (prepare, pairs) in variants.items():
            with print_row(f"{name}, {precision}, {title}", device) as cells:
                start = time.perf_counter()
                run = prepare()
                check_flow(run()[0].to(device), expected)
                first = time.perf_counter() - start
                rate = rates[title] = pairs / measure_median(run, options)
                cells += [f"{rate:.3g}", f"{rates.get('vsodpipe', 0) / rate:.2f}", f"{first:.1f}"]
                del run
            network.corr_block.corr_pyramid = []


def prepare_estimator(clip: Tensor, settings: dict) -> Callable[[], Tensor]:
    return partial(FlowEstimator(LARGE, **settings), clip)


def prepare_engine(clip: Tensor, settings: dict) -> Callable[[], Sequence[Tensor]]:
    engine = flows.create(LARGE, **settings)
    frames = to_arrays(clip)

    def compute_flows() -> list[Tensor]:
        results = engine.clip(frames)
        first = torch.from_numpy(next(results)).movedim(2, 0)
        deque(results, 0)
        return [first]

    return compute_flows


@torch.no_grad()
def print_pairs_table(options: Options) -> None:
    """Independent pairs on the device, at the default precision. Each call waits for its flow."""
    device = options.device
    network = get_network(device)
    replacement = raft.raft_large(weights=network.state_dict()).eval().to(device)
    estimate = FlowEstimator(LARGE, value_range=(-1, 1), **get_engine_options(options))
    shapes = [(1, 256, 256), (1, 368, 496), (16, 256, 256), (4, 480, 856)]
    print_header("RAFT-large on pairs", "torchvision, ms", "vsodpipe.raft, x", "FlowEstimator, x")
    for count, height, width in [(2, 128, 136)] if options.small else shapes:
        with print_row(f"{count} of {width}x{height}", device) as cells:
            clip = make_clip(count + 1, (height, width), device) / 127.5 - 1
            pairs = (clip[:-1], clip[1:])
            expected = network(*pairs, options.updates)[-1]
            check_flow(replacement(*pairs, options.updates)[-1], expected)
            check_flow(estimate(*pairs), expected)
            runs = [partial(model, *pairs, options.updates) for model in (network, replacement)]
            runs.append(partial(estimate, *pairs))
            theirs, *ours = (measure_median(run, options) for run in runs)
            cells += [f"{1000 * theirs:.3g}", *(f"{theirs / seconds:.2f}" for seconds in ours)]


@torch.no_grad()
def print_precision_table(options: Options) -> None:
    """End-point difference from torchvision in fp32, for the first two pairs of each video."""
    if not (options.weights and options.videos):
        print("\nThe table `precision` needs --weights and --videos.")
        return
    device = options.device
    clips = []
    for video in sorted(options.videos.iterdir()):
        frames = np.stack([images.read_image(file) for file in sorted(video.iterdir())[:3]])
        height, width = (side // 8 * 8 for side in frames.shape[1:3])
        clips.append(torch.from_numpy(frames[:, :height, :width]).movedim(3, 1).to(device))
    network = raft.raft_small(weights=options.weights).eval().to(device)

    def compute_with_torchvision(precision: str, clip: Tensor) -> Tensor:
        scaled = (clip / 127.5 - 1).contiguous()
        half = {"fp16": torch.float16, "bf16": torch.bfloat16}.get(precision)
        autocast = torch.autocast(clip.device.type, half, enabled=half is not None)
        with convolution_precision(device, tf32=precision != "fp32"), autocast:
            forward = super(raft.RAFT, network).forward
            return forward(scaled[:-1], scaled[1:], options.updates)[-1]

    expected = [compute_with_torchvision("fp32", clip) for clip in clips]
    title = f"trained RAFT-small, {sum(map(len, expected))} pairs"
    print_header(title, "mean, px", "median pair, px", "worst pair, px", "worst pixel, px")
    for precision in dict.fromkeys(["fp32", *list_precisions(device), "bf16"]):
        settings = get_engine_options(options, weights=options.weights, precision=precision)
        variants = {"vsodpipe": FlowEstimator("raft_small", **settings)}
        if precision != "fp32" and not options.no_peers:
            variants["torchvision"] = partial(compute_with_torchvision, precision)
        for name, compute in variants.items():
            with print_row(f"{precision}, {name}", device) as cells:
                by_clip = zip(map(compute, clips), expected, strict=True)
                errors = [pair for a, b in by_clip for pair in (a - b).norm(dim=1)]
                means = torch.stack([pair.mean() for pair in errors])
                figures = (means.mean(), means.median(), means.max(), max(map(torch.max, errors)))
                cells += [f"{figure:.2g}" for figure in figures]


def print_memory_table(options: Options) -> None:
    """The estimate of a plan beside the peaks of torch's allocator, without and with graphs."""
    device = options.device
    if not device.startswith("cuda"):
        return
    default, half = list_precisions(device)
    cases = [(LARGE, 480, 854, precision, None) for precision in ("fp32", default, half)]
    cases += [(LARGE, 1080, 1920, default, limit) for limit in (None, 2.5)]
    cases += [("raft_small", 480, 854, default, None), (LARGE, 2160, 3840, default, 7)]
    print_header("memory, GiB", "plan", "estimated", "allocated", "reserved", "with graphs")
    for name, height, width, precision, limit in cases:
        title = f"{name}, {height}p, {precision}" + (f", limit of {limit}" if limit else "")
        with print_row(title, device) as cells:
            weights = build_untrained_raft(name).state_dict()
            settings = get_engine_options(options, weights=weights, updates=2, precision=precision)
            plan = flows.create(name, **settings, memory=limit).plan(height, width)
            cells += [f"{plan.batch}, {plan.volume}", f"{plan.bytes / GIB:.2f}"]
            frames = to_arrays(make_clip(5 * plan.batch + 1, (height, width), device))
            for memory in (plan.bytes / GIB + 0.01, limit):  # without and with graphs
                engine = flows.create(name, **settings, memory=memory)
                devices.free_cache(device)
                allocated = torch.cuda.memory_allocated(device)
                reserved = torch.cuda.memory_reserved(device)
                torch.cuda.reset_peak_memory_stats(device)
                deque(engine.clip(frames), 0)
                peaks = [torch.cuda.max_memory_reserved(device) - reserved]
                if memory != limit:
                    peaks.insert(0, torch.cuda.max_memory_allocated(device) - allocated)
                cells += [f"{peak / GIB:.2f}" for peak in peaks]
                del engine
                gc.collect()


def write_job_inputs(folder: Path, small: bool) -> dict[str, tuple[Path, int, tuple[int, int]]]:
    """Return the source, its number of frames, and the size that RAFT sees, for each input."""
    drawn = list(synthetic.make_clip(0, 3 if small else 20, size=(135, 240)).img)
    length, count, hd_length = (3, 2, 3) if small else (70, 12, 600)
    frames = (drawn + drawn[::-1]) * 20
    size, hd_size = ((136, 128), (272, 256)) if small else ((854, 480), (1920, 1080))
    for t, frame in enumerate(frames[:length]):
        jpeg = images.encode_jpeg(cv2.resize(frame, size, interpolation=cv2.INTER_CUBIC))
        for video in range(count):  # which differ in their first frame
            write_bytes(folder / f"frames/video{video}/{(t + video) % length:05d}.jpg", jpeg)
    write_video(folder / "video.mp4", frames[:hd_length], hd_size)
    return {
        "folders of 480p": (folder / "frames", count * length, size[::-1]),
        "1080p at 960 px": (folder / "video.mp4", hd_length, (hd_size[1] // 2, hd_size[0] // 2)),
    }


def print_jobs_table(options: Options) -> None:
    """Whole calls, from loading the weights to synced files, beside RAFT alone on the device."""
    device = options.device
    print_header(f"RAFT-large, {JOB_CORES} cores", "pairs/s", "share of the engine's rate", "idle")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        inputs = write_job_inputs(folder, options.small)
        torch.save(get_network("cpu").state_dict(), folder / "raft.pth")
        settings = get_engine_options(options, weights=folder / "raft.pth")

        def run_command(command: Callable, source: Path, out: str, **others: object) -> None:
            with tempfile.TemporaryDirectory(dir=folder) as new_folder, chdir(new_folder):
                command(source, out=out, engine=LARGE, quiet=True, **settings, **others)

        def read_flow(source: Path, **others: object) -> None:
            deque(optical_flow(source, LARGE, **settings, **others), 0)

        for title, (source, pairs, size) in inputs.items():
            clip = make_clip(2 if options.small else 41, size, device)
            run_engine = prepare_estimator(clip, settings)
            run_engine()
            engine_rate = (len(clip) - 1) / measure_median(run_engine, options)
            jobs = {
                "flow": partial(run_command, commands.flow, source, "flow"),
                "pack": partial(run_command, commands.pack, source, "clips.zarr"),
            }
            if source.is_file():
                jobs["optical_flow"] = partial(read_flow, source)
            for job_name, job in jobs.items():
                with print_row(f"{job_name}, {title}", device) as cells, limit_cores(JOB_CORES):
                    idle = measure_idle_share(run := partial(job, max_side=max(size)), device)
                    rate = pairs / measure_call(run, device)
                    cells += [f"{rate:.3g}", f"{rate / engine_rate:.2f}", idle]


@contextmanager
def limit_cores(count: int) -> Iterator[None]:
    """Let this thread, and those that it starts, use only so many cores."""
    process = psutil.Process()
    allowed = process.cpu_affinity()
    process.cpu_affinity(allowed[:count])
    try:
        with cores.use_cores(min(count, len(allowed))):
            yield
    finally:
        process.cpu_affinity(allowed)


def print_inference_table(options: Options) -> None:
    """What `vsodpipe predict` runs: from frames of 480p to maps, with the flow on the way."""
    print_header("predict, flow included", "IoU with the CPU's masks", "frames/s")
    drawn = synthetic.make_clip(0, 3 if options.small else 16, size=(64, 96)).img
    size = (96, 64) if options.small else (854, 480)
    frames = [cv2.resize(frame, size, interpolation=cv2.INTER_CUBIC) for frame in drawn]
    video = frames if options.small else (frames + frames[::-1]) * 4
    for engine in ("dis", "raft_small"):
        with print_row(f"motion, {engine}", options.device) as cells:
            settings = {"engine": engine, "size": (64, 96) if options.small else None}
            if engine != "dis":
                settings["weights"] = build_untrained_raft(engine).state_dict()
            on_cpu, predict = (
                Predictor("motion", device=d, **settings) for d in ("cpu", options.device)
            )
            expected, masks = (np.stack(list(run(frames[:3]))) > 0.5 for run in (on_cpu, predict))
            iou = ((masks & expected).sum() + 1) / ((masks | expected).sum() + 1)
            if iou < LEAST_IOU:
                raise ValueError(f"its masks have an IoU of {iou:.3f} with those of the CPU")
            seconds = measure_median(lambda run=predict: list(run(video)), options)
            cells += [f"{iou:.4f}", f"{len(video) / seconds:.3g}"]


def print_training_table(options: Options) -> None:
    gpu_training.print_training_table(options.device, options.small)
    failed_rows.extend(gpu_training.failed)


TABLES: dict[str, Callable[[Options], None]] = {
    "flow": print_flow_table,
    "pairs": print_pairs_table,
    "precision": print_precision_table,
    "memory": print_memory_table,
    "jobs": print_jobs_table,
    "inference": print_inference_table,
    "training": print_training_table,
}

if __name__ == "__main__":
    main()
