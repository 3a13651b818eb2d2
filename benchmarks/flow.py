"""Compare the RAFT engine with a plain torchvision loop, `model(frame[t], frame[t + 1])[-1]`.

    python benchmarks/flow.py [--engine raft_large] [--updates 20] [--size 480x856] [--frames 6]

All variants use the same random weights, clip and number of updates. The script first checks that
the flow is equal (1e-3 px + 1e-5 of the largest motion). The variants then take turns in random
order. Ratios are per flow field, relative to `plain`; above 1 is faster. A clip of N frames has
N - 1 flow fields per direction. One thread is measured by its CPU time; several by the clock, which
needs a quiet machine.

--openvino adds torchvision's network in OpenVINO, which chooses its precision: bf16 on a CPU with
instructions for it. It needs `pip install onnx openvino`. On such a CPU, the engine also runs in
bf16. Flow in less than float32 has to be within 5 % of the mean motion.
"""

import argparse
import os
import platform
import shlex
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
from vsodpipe import flows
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


def compile_openvino(network: LastFlow, clip: list[np.ndarray]) -> tuple[str, Callable[[], Flows]]:
    """Return OpenVINO's precision, and a function that computes the forward flow of `clip`."""
    sys.modules["openvino_telemetry"] = None  # type: ignore[assignment]  # sends no usage data
    import openvino

    images = [torch.from_numpy(f).permute(2, 0, 1)[None].contiguous() / 255 * 2 - 1 for f in clip]
    settings = {
        "INFERENCE_NUM_THREADS": torch.get_num_threads(),
        "ENABLE_CPU_PINNING": False,  # a pinned thread cannot leave a core that others use
    }
    with tempfile.TemporaryDirectory() as folder, torch.no_grad():
        file = f"{folder}/raft.onnx"
        torch.onnx.export(network.eval(), tuple(images[:2]), file, opset_version=17, dynamo=False)
        model = openvino.Core().compile_model(file, "CPU", settings)
    pairs = list(pairwise(image.numpy() for image in images))
    precision = model.get_property("INFERENCE_PRECISION_HINT").get_type_name()
    return precision, lambda: np.stack([model(pair)[0][0].transpose(1, 2, 0) for pair in pairs])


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
    print(f"$ {shlex.join(sys.argv)}")
    print(
        f"{platform.processor() or platform.machine()}, {chosen.threads} threads, "
        f"load {os.getloadavg()[0]:.1f}, python {platform.python_version()}, "
        f"torch {torch.__version__}, torchvision {torchvision.__version__}"
    )
    network = build_untrained_raft(chosen.engine)
    clip = make_frames(chosen.frames, height, width)
    options = {"weights": network.state_dict(), "updates": chosen.updates, "batch": chosen.batch}
    engine = flows.create(chosen.engine, **options)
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
    if chosen.openvino:
        precision, run_openvino = compile_openvino(LastFlow(network, chosen.updates), clip)
        peer = f"OpenVINO, {precision}"
        variants[peer] = run_openvino
        comparisons[peer] = is_same_flow if precision == "f32" else is_close_flow
    clock = time.process_time if chosen.threads == 1 else time.perf_counter
    medians = measure_variants(variants, chosen.rounds, check, clock)
    for name, seconds in medians.items():
        count = (chosen.frames - 1) * (2 if name.endswith("backward") else 1)
        ratio = medians["plain"] / (chosen.frames - 1) / (seconds / count)
        line = f"{name:30}{seconds / count:8.3f} s per flow   x {ratio:.2f}"
        if chosen.openvino:
            line += f"   x {ratio * medians[peer] / medians['plain']:.2f} of OpenVINO"
        print(line)


if __name__ == "__main__":
    main()
