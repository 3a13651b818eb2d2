"""J, F and CPU time of the pretrained networks, as a Markdown table.

    python benchmarks/predict.py ~/Downloads/DAVIS [--videos dog blackswan]

Each network predicts each video in turn with `vp.Predictor`, on one thread. The time includes
reading the frames and their flow, but not the start of the program. Flicker is 1 - IoU of a mask
with the next one, carried back along DIS flow.
"""

import argparse
import platform
import time
from itertools import pairwise
from pathlib import Path

import cv2
import numpy as np
import torch
from numpy.typing import NDArray

import vsodpipe as vp
from vsodpipe.io import images
from vsodpipe.score.metrics.boundary import boundary_f, region_similarity

NETWORKS = ("objects", "motion")
COLUMNS = ("J", "F", "flicker", "s a frame")
Masks = list[NDArray[np.bool_]]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path, help="folder with JPEGImages and Annotations")
    parser.add_argument("--videos", nargs="+", help="default: all")
    options = parser.parse_args()
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    root = options.davis / "JPEGImages/480p"
    videos = options.videos or sorted(folder.name for folder in root.iterdir())
    predictors = [vp.Predictor(name, device="cpu") for name in NETWORKS]
    for predictor in predictors:
        predictor.cost()  # loads the fixed networks
    print(f"{platform.machine()}, one thread, torch {torch.__version__}\n")
    titles = [f"{name} {column}" for name in NETWORKS for column in COLUMNS]
    print("| video |", " | ".join(titles), "|\n|" + " --- |" * (1 + len(titles)))
    rows = []
    for video in videos:
        files = sorted((options.davis / "Annotations/480p" / video).glob("*.png"))
        truth = [images.read_map(file) > 0 for file in files]
        rows.append([x for each in predictors for x in evaluate_video(each, root / video, truth)])
        print_row(video, rows[-1])
    print_row("mean", list(np.mean(rows, 0)))


def evaluate_video(predictor: vp.Predictor, video: Path, truth: Masks) -> list[float]:
    """Return the `COLUMNS`; as in the protocol davis16, the first and last frame are left out."""
    start = time.process_time()
    masks = [saliency > 0.5 for saliency in predictor(video)]
    seconds = (time.process_time() - start) / len(masks)
    pairs = list(zip(masks, truth, strict=True))[1:-1]
    scores = np.mean([(region_similarity(*pair), boundary_f(*pair)) for pair in pairs], 0)
    return [*scores, measure_flicker(video, masks), seconds]


def measure_flicker(video: Path, masks: Masks) -> float:
    places = np.indices(masks[0].shape, np.float32)[::-1].transpose(1, 2, 0)
    changes = []
    for (mask, later), flow in zip(
        pairwise(masks), vp.optical_flow(video, engine="dis"), strict=False
    ):
        carried = cv2.remap(later.view(np.uint8), places + flow, None, cv2.INTER_NEAREST)
        changes.append(1 - region_similarity(mask, carried > 0))
    return float(np.mean(changes))


def print_row(name: str, numbers: list[float]) -> None:
    print(f"| {name} |", " | ".join(f"{number:.3f}" for number in numbers), "|", flush=True)


if __name__ == "__main__":
    main()
