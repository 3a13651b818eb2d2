"""Compare the RAFT engine with a plain torchvision loop, `model(frame[t], frame[t + 1])[-1]`.

    python benchmarks/flow.py [--engine raft_large] [--updates 20] [--size 480x856] [--frames 6]

All variants use the same random weights, clip and number of updates. The script first checks that
the flow is equal (1e-3 px + 1e-5 of the largest motion). The variants then take turns in random
order. Ratios are per flow field, relative to `plain`; above 1 is faster. A clip of N frames has
N - 1 flow fields per direction. One thread is measured by its CPU time; several by the clock, which
needs a quiet machine, since OpenVINO pins its threads and so waits for other processes.

--openvino adds torchvision's network in OpenVINO, in float32 and as it comes, which is bf16 on a
CPU with instructions for it. It needs `pip install onnx openvino`. On such a CPU, the engine also
runs in bf16. Flow in less than float32 has to be within 5 % of the mean motion.

--baseline PYTHON adds the engine of the vsodpipe that this interpreter has, such as a release.
"""

import argparse
import os
import platform
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from itertools import pairwise
from typing import Any, TextIO

import numpy as np
import torch
import torchvision
from torchvision.models import optical_flow

from timing import measure_variants
from vsodpipe import __version__, flows
from vsodpipe.runtime.torch_precision import has_cpu_bf16

Flows = np.ndarray
"""Flow fields, float32 (N, H, W, 2) in pixels."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--engine", choices=("raft_large", "raft_small"), default="raft_large")
    parser.add_argument("--updates", type=int, default=20)
    parser.add_argument("--size", default="480x856", help="HEIGHTxWIDTH, multiples of 8")
    parser.add_argument("--frames", type=int, default=6)
    parser.add_argument("--rounds", type=int, default=5, help="measured rounds, after a warm-up")
    parser.add_argument("--threads", type=int, default=len(os.sched_getaffinity(0)))
    parser.add_argument("--batch", type=int, help="pairs per batch (default: chosen by the engine)")
    parser.add_argument("--openvino", action="store_true", help="also compare with OpenVINO")
    parser.add_argument("--baseline", metavar="PYTHON", help="also compare with its vsodpipe")
    parser.add_argument("--as-baseline", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def make_frames(count: int, height: int, width: int) -> list[np.ndarray]:
    """Return frames of a smooth texture that moves by (3, 2) pixels per frame, with noise."""
    rng = np.random.default_rng(0)
    cells = rng.uniform(0, 255, (height // 8 + count, width // 8 + count, 3))
    blocks = np.kron(cells, np.ones((8, 8, 1)))
    texture = sum(np.roll(blocks, (y, x), (0, 1)) for y in range(6) for x in range(6)) / 36
    moved = (texture[2 * t : 2 * t + height, 3 * t : 3 * t + width] for t in range(count))
    noisy = (frame + rng.normal(0, 2, frame.shape) for frame in moved)
    return [np.clip(frame, 0, 255).astype(np.uint8) for frame in noisy]


def build_untrained_raft(name: str) -> optical_flow.RAFT:
    """Return a network with random weights, whose flow is a few pixels, as after training."""
    torch.manual_seed(0)
    network = getattr(optical_flow, name)(weights=None).eval()
    with torch.no_grad():
        network.update_block.flow_head.conv2.weight *= 0.1
    return network


@torch.inference_mode()
def compute_reference_flow(
    network: optical_flow.RAFT, clip: list[np.ndarray], updates: int
) -> Flows:
    """Return the forward flow of `clip`, computed as in torchvision's documentation."""
    found = []
    device = next(network.parameters()).device
    for pair in zip(clip[:-1], clip[1:], strict=True):
        images = [torch.from_numpy(f).to(device).permute(2, 0, 1)[None] for f in pair]
        images = [image.float() / 255 * 2 - 1 for image in images]
        flow = network(*images, num_flow_updates=updates)[-1]
        found.append(flow[0].permute(1, 2, 0).cpu().numpy())
    return np.stack(found)


class LastFlow(torch.nn.Module):
    """RAFT with its last flow as the only output, so that an export drops the others."""

    def __init__(self, network: optical_flow.RAFT, updates: int) -> None:
        super().__init__()
        self.network = network
        self.updates = updates

    def forward(self, source: torch.Tensor, target: torch.Tensor) -> torch.Tensor:
        return self.network(source, target, num_flow_updates=self.updates)[-1]


def compile_openvino(
    network: LastFlow, clip: list[np.ndarray], precision: str | None
) -> tuple[str, Callable[[], Flows]]:
    """Return OpenVINO's precision, and a function that computes the forward flow of `clip`."""
    sys.modules["openvino_telemetry"] = None  # type: ignore[assignment]  # sends no usage data
    import openvino

    images = [torch.from_numpy(f).permute(2, 0, 1)[None].contiguous() / 255 * 2 - 1 for f in clip]
    settings = {
        "INFERENCE_NUM_THREADS": torch.get_num_threads(),
        "ENABLE_CPU_PINNING": False,  # a pinned thread cannot leave a core that others use
    }
    if precision:
        settings["INFERENCE_PRECISION_HINT"] = precision
    with tempfile.TemporaryDirectory() as folder, torch.no_grad():
        file = f"{folder}/raft.onnx"
        torch.onnx.export(network.eval(), tuple(images[:2]), file, opset_version=17, dynamo=False)
        model = openvino.Core().compile_model(file, "CPU", settings)
    pairs = list(pairwise(image.numpy() for image in images))
    precision = model.get_property("INFERENCE_PRECISION_HINT").get_type_name()
    return precision, lambda: np.stack([model(pair)[0][0].transpose(1, 2, 0) for pair in pairs])


class Baseline:
    """This script in another interpreter, which runs its engine whenever it is asked to."""

    def __init__(self, python: str) -> None:
        command = [python, *sys.argv, "--as-baseline"]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.name = f"vsodpipe {self._process.stdout.readline().strip()}"
        self.cpu_seconds = 0.0

    def run(self) -> None:
        print(file=self._process.stdin, flush=True)
        self.cpu_seconds += float(self._process.stdout.readline())


def serve_as_baseline(compute: Callable[[], Any]) -> None:
    """Print the version, and then the CPU seconds of `compute` for each line of the input."""
    print(__version__, flush=True)
    for _ in sys.stdin:
        began = time.process_time()
        compute()
        print(time.process_time() - began, flush=True)


def is_same_flow(found: Flows, expected: Flows, out: TextIO = sys.stdout) -> bool:
    """Print the largest difference; return whether it is no more than rounding."""
    largest = np.abs(expected).max()
    difference = np.abs(found - expected).max()
    print(f"largest flow {largest:.3g} px, largest difference {difference:.2g} px", file=out)
    return bool(difference <= 1e-3 + 1e-5 * largest)


def is_close_flow(found: Flows, expected: Flows) -> bool:
    """Print the mean end-point error; return whether 16 bits can explain it."""
    motion = np.linalg.norm(expected, axis=-1).mean()
    error = np.linalg.norm(found - expected, axis=-1).mean()
    print(f"mean flow {motion:.3g} px, mean difference {error:.2g} px")
    return bool(error <= 0.05 * motion)


def main() -> None:
    chosen = parse_arguments()
    torch.set_num_threads(chosen.threads)
    height, width = (int(side) for side in chosen.size.split("x"))
    if height % 8 or width % 8 or min(height, width) < 128 or chosen.frames < 2:
        sys.exit("expected two or more frames, with sides of at least 128 px in multiples of 8")
    network = build_untrained_raft(chosen.engine)
    clip = make_frames(chosen.frames, height, width)
    options = {"weights": network.state_dict(), "updates": chosen.updates, "batch": chosen.batch}
    engine = flows.create(chosen.engine, **options)
    if chosen.as_baseline:
        return serve_as_baseline(lambda: list(engine.clip(clip)))
    print(f"$ {shlex.join(sys.argv)}")
    print(
        f"{platform.processor() or platform.machine()}, {chosen.threads} threads, "
        f"load {os.getloadavg()[0]:.1f}, python {platform.python_version()}, "
        f"torch {torch.__version__}, torchvision {torchvision.__version__}"
    )
    comparisons: dict[str, Callable[[Flows, Flows], bool]] = {"engine": is_same_flow}

    def check(results: dict[str, Any]) -> None:
        for name, agrees in comparisons.items():
            if not agrees(np.stack(results[name]), results["plain"]):
                sys.exit(f"{name}: the flow is not torchvision's, so there is nothing to compare")

    variants: dict[str, Callable[[], Any]] = {
        "plain": lambda: compute_reference_flow(network, clip, chosen.updates),
        "engine": lambda: list(engine.clip(clip)),
        "engine, forward and backward": lambda: list(engine.clip(clip, "both")),
    }
    if has_cpu_bf16():
        bf16_engine = flows.create(chosen.engine, **options, precision="bf16")
        variants["engine, bf16"] = lambda: list(bf16_engine.clip(clip))
        comparisons["engine, bf16"] = is_close_flow
    peers = []
    for hint in ("f32", None) if chosen.openvino else ():
        precision, run_openvino = compile_openvino(LastFlow(network, chosen.updates), clip, hint)
        peers.append(f"OpenVINO, {precision}")
        variants[peers[-1]] = run_openvino
        comparisons[peers[-1]] = is_same_flow if precision == "f32" else is_close_flow
    baseline = Baseline(chosen.baseline) if chosen.baseline else None
    if baseline:
        peers.append(baseline.name)
        variants[baseline.name] = baseline.run

    def read_cpu_clock() -> float:
        return time.process_time() + (baseline.cpu_seconds if baseline else 0)

    clock = read_cpu_clock if chosen.threads == 1 else time.perf_counter
    medians = measure_variants(variants, chosen.rounds, check, clock)
    for name, seconds in medians.items():
        seconds /= 2 if name.endswith("backward") else 1
        line = f"{name:30}{seconds / (chosen.frames - 1):8.3f} s per flow"
        line += f"   x {medians['plain'] / seconds:.2f}"
        for peer in dict.fromkeys(peers):
            line += f"   x {medians[peer] / seconds:.2f} of {peer}"
        print(line)


if __name__ == "__main__":
    main()
