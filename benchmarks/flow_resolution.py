"""Measure the time and memory of RAFT from 480p to 4K, beside torchvision where that fits.

    python benchmarks/flow_resolution.py DAVIS/JPEGImages/480p/bmx-bumps --weights raft-small.pth

The first frames of the folder are resized to each size. Each measurement is one clip in a new
process, on one thread. Time is CPU seconds per pair, and memory is the growth of the process's peak
RSS, on Linux. Without --weights, they are random, and so is where RAFT looks.
"""

import argparse
import resource
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import cv2
import numpy as np
import torch
from torchvision.models import optical_flow

from vsodpipe import flows
from vsodpipe.flows.engines.raft.weights import build_network, load_weights
from vsodpipe.io.images import read_image
from vsodpipe.runtime import allocator
from vsodpipe.runtime.cores import measure_free_memory

WIDTHS = {480: 856, 720: 1280, 1080: 1920, 2160: 3840}
ITERATIONS = 20
TORCHVISION_BYTES = 11
"""Peak memory of torchvision's RAFT for each pair of feature pixels."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("frames", type=Path, help="a folder of JPEG frames")
    parser.add_argument("--engine", choices=("raft_large", "raft_small"), default="raft_small")
    parser.add_argument("--weights", help="a file or a torchvision name")
    parser.add_argument("--heights", type=int, nargs="+", choices=WIDTHS, default=list(WIDTHS))
    parser.add_argument("--pairs", type=int, default=2, help="pairs in the clip of vsodpipe")
    return parser.parse_args()


@torch.inference_mode()
def run_torchvision(network: torch.nn.Module, pair: list[np.ndarray]) -> np.ndarray:
    images = (torch.from_numpy(frame).permute(2, 0, 1)[None] / 127.5 - 1 for frame in pair)
    return network(*images, num_flow_updates=ITERATIONS)[-1][0].permute(1, 2, 0).numpy()


def measure_clip(
    chosen: argparse.Namespace, height: int, is_torchvision: bool
) -> tuple[str, np.ndarray]:
    """Return the cells of the table for seconds and GB, and the first flow."""
    torch.set_num_threads(1)
    torch.manual_seed(0)
    pairs = 1 if is_torchvision else chosen.pairs  # torchvision shares nothing between pairs
    files = sorted(chosen.frames.glob("*.jpg"))[: pairs + 1]
    frames = [cv2.resize(read_image(file), (WIDTHS[height], height)) for file in files]
    network = getattr(optical_flow, chosen.engine)().eval()
    if chosen.weights:
        state, source, *_ = load_weights(chosen.engine, chosen.weights, False)
        network = build_network(chosen.engine, state, source)
    engine = flows.create(
        chosen.engine,
        weights=chosen.weights or network.state_dict(),
        updates=ITERATIONS,
        device="cpu",
    )
    kib_before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    started = time.process_time()
    if is_torchvision:
        fields = [run_torchvision(network, frames)]
    else:
        allocator.reuse_memory()  # as the commands do
        fields = list(engine.clip(frames))
    seconds = (time.process_time() - started) / len(fields)
    kib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - kib_before
    return f"{seconds:.1f} | {kib * 1024 / 1e9:.2f}", fields[0]


def main() -> None:
    chosen = parse_arguments()
    print(f"{chosen.engine}, torch {torch.__version__}, one thread\n")
    print("| frames | seconds | GB | torchvision, seconds | GB | mean EPE between them |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    with ProcessPoolExecutor(1, get_context("spawn"), max_tasks_per_child=1) as pool:
        for height in chosen.heights:
            cells, flow = pool.submit(measure_clip, chosen, height, False).result()
            comparison = "does not fit | |"
            if TORCHVISION_BYTES * (height * WIDTHS[height] // 64) ** 2 < measure_free_memory():
                comparison, reference = pool.submit(measure_clip, chosen, height, True).result()
                comparison += f" | {np.linalg.norm(flow - reference, axis=2).mean():.1g}"
            print(f"| {WIDTHS[height]}x{height} | {cells} | {comparison} |", flush=True)


if __name__ == "__main__":
    main()
