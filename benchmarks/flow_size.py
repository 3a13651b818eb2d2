"""Measure error and time of the flow in a small store, by the `--max-side` it is computed at.

    python benchmarks/flow_size.py MIDDLEBURY SINTEL WEIGHTS [--engine raft_small] [--size 384]

MIDDLEBURY is the folder of flow_accuracy.py. SINTEL has folders PASS/SCENE, each with frames
and gt/*.flo. The frames are enlarged to fit 1920x1080: they have the motion of HD video, but less
detail. The end-point error is in pixels of the store. Time is CPU seconds per pair on one thread.
"""

import argparse
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import cv2
import numpy as np
import torch

from vsodpipe import flows
from vsodpipe.flows.engines.resized import downscale_frame
from vsodpipe.flows.foreign.vector_files import read_with_validity
from vsodpipe.io.images import read_image

MAX_SIDES = (1920, 960, 768, 384)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("middlebury", type=Path)
    parser.add_argument("sintel", type=Path)
    parser.add_argument("weights", help="a file or a torchvision name")
    parser.add_argument("--engine", choices=("raft_large", "raft_small"), default="raft_small")
    parser.add_argument("--size", type=int, default=384, help="side of the store's frames")
    return parser.parse_args()


def list_pairs(middlebury: Path, sintel: Path) -> Iterator[tuple[str, list[Path], Path]]:
    """Yield the benchmark, the two frames and the ground truth of each pair."""
    for truth in sorted(middlebury.glob("other-gt-flow/*/flow10.flo")):
        folder = middlebury / "other-data" / truth.parent.name
        yield "Middlebury", [folder / "frame10.png", folder / "frame11.png"], truth
    for truth in sorted(sintel.glob("*/*/gt/*.flo")):
        first = int(truth.stem.removeprefix("frame_"))
        frames = [truth.parents[1] / f"frame_{number:04d}.png" for number in (first, first + 1)]
        yield "Sintel", frames, truth


def enlarge_frame(frame: np.ndarray) -> np.ndarray:
    factor = min(1080 / frame.shape[0], 1920 / frame.shape[1])
    return cv2.resize(frame, None, fx=factor, fy=factor, interpolation=cv2.INTER_CUBIC)


def shrink_flow(flow: np.ndarray, side: int) -> np.ndarray:
    ratios = side / np.array(flow.shape[1::-1])
    return cv2.resize(flow, (side, side), interpolation=cv2.INTER_AREA) * ratios


def main() -> None:
    chosen = parse_arguments()
    pairs = list(list_pairs(chosen.middlebury, chosen.sintel))
    if len({benchmark for benchmark, _, _ in pairs}) < 2:
        sys.exit("expected MIDDLEBURY/other-gt-flow/*/flow10.flo and SINTEL/*/*/gt/*.flo.")
    cv2.setNumThreads(1)
    torch.set_num_threads(1)
    engines = {
        chosen.engine: flows.create(chosen.engine, weights=chosen.weights),
        "dis": flows.create("dis"),
    }
    rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for benchmark, files, truth_file in pairs:
        frames = [enlarge_frame(read_image(file)) for file in files]
        truth, valid = read_with_validity(truth_file)
        # a stored pixel counts only if all its pixels have ground truth
        truth = shrink_flow(np.where(valid[..., None], truth, np.nan), chosen.size)
        for name, engine in engines.items():
            for max_side in MAX_SIDES:
                row = rows[f"{name} --max-side {max_side}"]
                started = time.process_time()
                (flow,) = engine.clip(downscale_frame(frame, max_side) for frame in frames)
                row["seconds"].append(time.process_time() - started)
                errors = np.linalg.norm(shrink_flow(flow, chosen.size) - truth, axis=2)
                for column in (benchmark, "all"):
                    row[column].append(float(np.nanmean(errors)))
    print(f"{len(pairs)} pairs, torch {torch.__version__}, OpenCV {cv2.__version__}\n")
    print("| `--engine` | EPE, Middlebury | EPE, Sintel | EPE, all | CPU seconds per pair |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name, row in rows.items():
        means = (statistics.fmean(row[key]) for key in ("Middlebury", "Sintel", "all", "seconds"))
        print(f"| `{name}` | {' | '.join(f'{mean:.2f}' for mean in means)} |")


if __name__ == "__main__":
    main()
