"""Compare the speed of `vsodpipe flow`, with decoding, colouring and writing, with flow alone.

    python benchmarks/flow_job.py FRAMES [--preset medium] [--rounds 5]

FRAMES is a folder with the frames of one video. "Flow alone" runs the same engine on frames that
are already decoded. Both take turns in random order. The time of the other steps is then measured
one by one, in one thread.
"""

import argparse
import os
import platform
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import cv2

from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.flow_options import JPEG_QUALITY
from vsodpipe.io import images as io_images
from vsodpipe.runtime.progress import Reporter


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("frames", type=Path)
    parser.add_argument("--preset", choices=("ultrafast", "fast", "medium"), default="medium")
    parser.add_argument("--rounds", type=int, default=5, help="measured rounds, after a warm-up")
    return parser.parse_args()


def measure_seconds(function: Callable[[], object]) -> float:
    start = time.perf_counter()
    function()
    return time.perf_counter() - start


def main() -> None:
    chosen = parse_arguments()
    engine = flows.create("dis", preset=chosen.preset)
    dataset = catalogue.find(str(chosen.frames), Path())
    (video,) = dataset.videos
    images = list(video.images())
    if len(images) < 2:
        sys.exit("expected a folder with at least two frames")
    quiet = Reporter(quiet=True)
    options = flow_job.FlowOptions()

    def run_job() -> None:
        with tempfile.TemporaryDirectory() as out:
            target = flow_video.redirect_flow(dataset, Path(out) / "flow")
            flow_job.compute_dataset_flow(target, engine, options, quiet)

    def run_engine_alone() -> None:
        list(engine.clip(images))
        list(engine.clip(images[-2:]))  # the flow of the last frame

    variants = {"flow alone": run_engine_alone, "whole job": run_job}
    found: dict[str, list[float]] = {name: [] for name in variants}
    for number in range(chosen.rounds + 1):
        for name in random.sample(list(variants), len(variants)):
            spent = measure_seconds(variants[name])
            if number:
                found[name].append(spent)
    height, width = images[0].shape[:2]
    print(
        f"{platform.machine()}, {len(os.sched_getaffinity(0))} cores, load {os.getloadavg()[0]:.1f}"
        f", opencv {cv2.__version__}, {len(images)} frames of {width}x{height}"
    )
    medians = {name: statistics.median(values) for name, values in found.items()}
    for name, spent in medians.items():
        ratio = medians["flow alone"] / spent
        print(f"{name:12}{len(images) / spent:8.1f} frame/s   x {ratio:.2f}")
    flow = next(iter(engine.clip(images[:2])))
    flow_image = flow_to_picture(flow)
    steps = {
        "decode": lambda: io_images.read_image(video.frames[0].img),
        "colour": lambda: flow_to_picture(flow),
        "encode": lambda: io_images.encode_jpeg(flow_image, JPEG_QUALITY),
    }
    for name, step in steps.items():
        spent = statistics.median(measure_seconds(step) for _ in range(20))
        print(f"{name:12}{1e3 * spent:8.1f} ms per frame")


if __name__ == "__main__":
    main()
