"""Measure `FlowEstimator` on batches and `vsodpipe.raft` on single pairs, beside torchvision.

    python benchmarks/flow_batches.py FRAMES [--rounds 5] [--only vsodpipe.raft]

FRAMES is a folder of at least 16 frames, such as DAVIS/JPEGImages/480p/bmx-bumps. Both sides have
the same unrelated pairs, the same random weights and 12 iterations. Time is CPU time on one thread.
"""

import argparse
import platform
import time
from itertools import islice, product
from pathlib import Path

import cv2
import numpy as np
import torch
from torchvision.models import optical_flow

import vsodpipe as vp
from timing import measure_variants
from vsodpipe import raft

ITERATIONS = 12
PAIRS_BY_SIZE = {
    "FlowEstimator": {(128, 160): 8, (256, 256): 4, (480, 856): 1},
    "vsodpipe.raft": {(256, 256): 1, (480, 856): 1},
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("frames", type=Path)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=PAIRS_BY_SIZE)
    return parser.parse_args()


def read_pairs(folder: Path, size: tuple[int, int], count: int) -> tuple[torch.Tensor, ...]:
    """Return the first and the second frames of `count` pairs, as floats in 0..1."""
    frames = islice(vp.read_frames(folder), 2 * count)
    resized = [cv2.resize(frame, size[::-1], interpolation=cv2.INTER_AREA) for frame in frames]
    tensors = torch.from_numpy(np.stack(resized)).movedim(-1, 1) / 255
    return tensors[0::2].contiguous(), tensors[1::2].contiguous()


def compare_speed(
    interface: str, name: str, first: torch.Tensor, second: torch.Tensor, rounds: int
) -> str:
    """Return a line with both times, and the largest difference of the flow."""
    torch.manual_seed(0)
    network = getattr(optical_flow, name)().eval()
    estimate = vp.FlowEstimator(name, weights=network.state_dict(), updates=ITERATIONS)
    replacement = getattr(raft, name)().eval()
    replacement.load_state_dict(network.state_dict())
    differences = []

    @torch.inference_mode()
    def run_model(model: torch.nn.Module) -> torch.Tensor:
        return model(first * 2 - 1, second * 2 - 1, ITERATIONS)[-1]

    def check_equal(results: dict[str, torch.Tensor]) -> None:
        differences.append(float((results["ours"] - results["torchvision"]).abs().max()))
        assert differences[0] < 0.01, f"the flow differs by {differences[0]} px"

    ours = {
        "FlowEstimator": lambda: estimate(first, second),
        "vsodpipe.raft": lambda: run_model(replacement),
    }
    variants = {"torchvision": lambda: run_model(network), "ours": ours[interface]}
    seconds = measure_variants(variants, rounds, check_equal, time.process_time)
    ratio = seconds["torchvision"] / seconds["ours"]
    pair_ms = 1000 * seconds["torchvision"] / len(first)
    return f"{ratio:.2f} times torchvision's {pair_ms:.0f} ms/pair, within {differences[0]:.1g} px"


def main() -> None:
    arguments = parse_arguments()
    torch.set_num_threads(1)
    print(f"one thread of {platform.processor() or platform.machine()}, torch {torch.__version__}")
    interfaces = [arguments.only] if arguments.only else PAIRS_BY_SIZE
    for interface, name in product(interfaces, ("raft_small", "raft_large")):
        for size, count in PAIRS_BY_SIZE[interface].items():
            pairs = read_pairs(arguments.frames, size, count)
            line = compare_speed(interface, name, *pairs, arguments.rounds)
            print(f"{interface}, {name}, {count} x {size[0]}x{size[1]}: {line}", flush=True)


if __name__ == "__main__":
    main()
