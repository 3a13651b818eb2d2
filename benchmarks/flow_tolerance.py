"""Measure what --tolerance saves and costs RAFT, against its full number of iterations.

    python benchmarks/flow_tolerance.py WEIGHTS [--davis FOLDER] [--sintel FOLDER] [--tolerance 0.1]

WEIGHTS is a file, which selects its network, or a name of raft_large's weights. `--davis` is the
DAVIS-2016 download: `--pairs` pairs from the middle of every second training video are used,
and the error is the distance to the flow of all iterations. `--sintel` has scenes at any depth,
each with `frame_0002.png`, `frame_0003.png` and the ground truth `gt/frame_0002.flo`.

Time is CPU seconds per pair on one thread, without reading files. The variants take turns on each
clip in random order, after a warm-up on a crop. The first pair of a DAVIS clip is left out: it also
encodes a second frame and allocates the correlation volume, which a whole video does only once.
"""

import argparse
import platform
import random
import shlex
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import torch

from vsodpipe import flows
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.flows.foreign.vector_files import read_with_validity
from vsodpipe.io.images import read_image
from vsodpipe.runtime import allocator
from vsodpipe.score.flow import summarise_errors
from vsodpipe.score.metrics.flow_error import FlowError, measure_flow_error

WARM_UP_SIDE = 128
BASELINE = "all iterations"

Clip = tuple[list[Path], Path | None]
"""The files of consecutive frames, and the ground truth if they are one pair that has it."""


@dataclass
class Measurement:
    """The totals of one variant on one dataset."""

    seconds: float = 0.0
    iterations: int = 0
    errors: list[FlowError] = field(default_factory=list)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("weights")
    parser.add_argument("--davis", type=Path, metavar="FOLDER")
    parser.add_argument("--sintel", type=Path, metavar="FOLDER")
    parser.add_argument("--tolerance", type=float, nargs="+", default=[0.1])
    parser.add_argument("--pairs", type=int, default=1, help="of each DAVIS video")
    return parser.parse_args()


def list_davis_clips(folder: Path, pairs: int) -> Iterator[Clip]:
    rows = (folder / "ImageSets/480p/train.txt").read_text(encoding="utf-8").splitlines()
    for video in sorted({Path(row.split()[0]).parent.name for row in rows if row.strip()})[::2]:
        files = sorted((folder / "JPEGImages/480p" / video).glob("*.jpg"))
        yield files[len(files) // 2 :][: pairs + 2], None


def list_sintel_clips(folder: Path) -> Iterator[Clip]:
    for truth in sorted(folder.glob("**/gt/frame_0002.flo")):
        yield [truth.parents[1] / f"frame_000{number}.png" for number in (2, 3)], truth


def measure_engines(engines: dict[str, flows.Engine], clips: list[Clip]) -> dict[str, Measurement]:
    """Run all `engines` on each of the `clips`."""
    totals = {name: Measurement() for name in engines}
    for files, truth_file in clips:
        frames = [read_image(file) for file in files]
        results = {}
        for name in random.sample(list(engines), len(engines)):
            engine = engines[name]
            if not totals[name].errors:
                list(engine.clip([frame[:WARM_UP_SIDE, :WARM_UP_SIDE] for frame in frames[:2]]))
            clip_flows = engine.clip(frames)
            if truth_file is None:
                next(clip_flows)
            engine.tally.take()
            started = time.process_time()
            results[name] = list(clip_flows)
            totals[name].seconds += time.process_time() - started
            totals[name].iterations += engine.tally.take()[1]
        if truth_file is None:
            truths = [(flow, np.ones(flow.shape[:2], bool)) for flow in results[BASELINE]]
        else:
            truths = [read_with_validity(truth_file)]
        for name in engines:
            for flow, truth in zip(results[name], truths, strict=True):
                totals[name].errors.append(measure_flow_error(flow, *truth))
    return totals


def format_rows(dataset: str, totals: dict[str, Measurement]) -> Iterator[str]:
    for name, total in totals.items():
        pairs = len(total.errors)
        cells = (
            f"{dataset}, {pairs} pairs",
            name,
            f"{total.iterations / pairs:.1f}",
            f"{summarise_errors(total.errors)['epe']:.3f}",
            f"{total.seconds / pairs:.2f}",
            f"{totals[BASELINE].seconds / total.seconds:.2f}",
        )
        yield f"| {' | '.join(cells)} |"


def main() -> None:
    arguments = parse_arguments()
    datasets = {}
    if arguments.sintel:
        datasets["Sintel"] = list(list_sintel_clips(arguments.sintel))
    if arguments.davis:
        datasets["DAVIS"] = list(list_davis_clips(arguments.davis, arguments.pairs))
    if not datasets or not all(datasets.values()):
        sys.exit("expected --davis or --sintel, with the files that --help names.")
    allocator.reuse_memory()  # as the command does
    torch.set_num_threads(1)
    variants = {BASELINE: None, **{f"`--tolerance {px}`": px for px in arguments.tolerance}}
    engines = {
        name: create_engine(None, {"weights": arguments.weights, "tolerance": px}, device="cpu")[0]
        for name, px in variants.items()
    }
    lines = [
        shlex.join(sys.argv),
        f"{engines[BASELINE].fingerprint['engine']}, 1 thread, "
        f"{platform.processor() or platform.machine()}, torch {torch.__version__}",
        "",
        "| data | setting | iterations | EPE (px) | CPU seconds per pair | throughput |",
        "| --- | --- | ---: | ---: | ---: | ---: |",
    ]
    for dataset, clips in datasets.items():
        lines += format_rows(dataset, measure_engines(engines, clips))
    sys.stdout.write("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
