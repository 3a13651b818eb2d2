"""Measure accuracy against speed of the flow engines on Middlebury's pairs with ground truth.

    python benchmarks/flow_accuracy.py FOLDER [--raft-small WEIGHTS] [--raft-large WEIGHTS]

FOLDER has `other-data` and `other-gt-flow` from https://vision.middlebury.edu/flow/data/. WEIGHTS
is a file or a torchvision name; a RAFT network without it is left out. The errors are those of
`vsodpipe eval --truth`. Time is CPU seconds per pair on one thread, without reading files. The
variants take turns on each pair in random order, after a warm-up on a crop.
"""

import argparse
import platform
import random
import shlex
import statistics
import sys
import time
from pathlib import Path

import cv2
import torch

from vsodpipe import flows
from vsodpipe.flows.engines.dis import PRESETS
from vsodpipe.flows.foreign.vector_files import read_with_validity
from vsodpipe.io.images import read_image
from vsodpipe.score.flow import summarise_errors
from vsodpipe.score.metrics.flow_error import FlowError, measure_flow_error

RAFT_VARIANTS = (
    {},
    {"updates": 12},
    {"updates": 6},
    {"updates": 3},
    {"tolerance": 0.05},
    {"tolerance": 0.1},
    {"max_side": 480},
    {"max_side": 320},
)
WARM_UP_SIDE = 128


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--raft-small", metavar="WEIGHTS")
    parser.add_argument("--raft-large", metavar="WEIGHTS")
    return parser.parse_args()


def create_engines(arguments: argparse.Namespace) -> dict[str, flows.Engine]:
    """Return the engines by their options on the command line."""
    engines = {f"dis --preset {preset}": flows.create("dis", preset=preset) for preset in PRESETS}
    engines["dis --max-side 320"] = flows.create("dis", max_side=320)
    for name in ("raft_small", "raft_large"):
        if weights := getattr(arguments, name):
            for options in RAFT_VARIANTS:
                words = [f"--{key.replace('_', '-')} {value}" for key, value in options.items()]
                engines[" ".join([name, *words])] = flows.create(name, weights=weights, **options)
    return engines


def main() -> None:
    arguments = parse_arguments()
    truths = sorted(arguments.folder.glob("other-gt-flow/*/flow10.flo"))
    if not truths:
        sys.exit(f"{arguments.folder}: expected other-gt-flow/*/flow10.flo.")
    cv2.setNumThreads(1)
    torch.set_num_threads(1)
    engines = create_engines(arguments)
    errors: dict[str, list[FlowError]] = {name: [] for name in engines}
    seconds: dict[str, list[float]] = {name: [] for name in engines}
    for file in truths:
        folder = arguments.folder / "other-data" / file.parent.name
        frames = [read_image(folder / f"frame{number}.png") for number in (10, 11)]
        truth, valid = read_with_validity(file)
        for name in random.sample(list(engines), len(engines)):
            if not seconds[name]:
                list(engines[name].clip([frame[:WARM_UP_SIDE, :WARM_UP_SIDE] for frame in frames]))
            started = time.process_time()
            (flow,) = engines[name].clip(frames)
            seconds[name].append(time.process_time() - started)
            errors[name].append(measure_flow_error(flow, truth, valid))
    lines = [
        shlex.join(sys.argv),
        f"{len(truths)} pairs, 1 thread, {platform.processor() or platform.machine()}, "
        f"torch {torch.__version__}, OpenCV {cv2.__version__}",
        "",
        "| `--engine` | EPE (px) | outliers (%) | CPU seconds per pair |",
        "| --- | ---: | ---: | ---: |",
    ]
    for name in engines:
        total = summarise_errors(errors[name])
        numbers = f"{total['epe']:.3f} | {total['outlier_percent']:.2f}"
        lines.append(f"| `{name}` | {numbers} | {statistics.fmean(seconds[name]):.3f} |")
    sys.stdout.write("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
