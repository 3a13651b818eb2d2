"""Fine-tune DBSNet's CPU variant on twelve annotated frames, and compare J before and after.

Each seed draws six training videos of DAVIS-2016. In three of them, every tenth of the first 40
frames has its mask, and the frames between are evaluated. The other three have no mask and are
not trained on; their first 12 frames are evaluated. Flow is DIS. A draw takes about seven minutes
on one core. Seed 0 has served to choose the recipe, so it is not among the defaults.
"""

import argparse
import contextlib
import random
import shutil
import tempfile
import time
from pathlib import Path

import cv2
import numpy as np

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.models import checkpoint

FRAMES = 40
MASK_STEP = 10
UNSEEN_FRAMES = 12


def draw_videos(davis: Path, seed: int) -> tuple[list[str], list[str]]:
    """Return three videos to annotate, and three that the training does not see."""
    rows = (davis / "ImageSets/480p/train.txt").read_text().splitlines()
    names = sorted(row.split("/")[3] for row in rows if f"/{FRAMES - 1:05d}.jpg" in row)
    rng = random.Random(seed)
    annotated = rng.sample(names, 3)
    return annotated, rng.sample([name for name in names if name not in annotated], 3)


def make_dataset(davis: Path, name: str, lengths: dict[str, int]) -> None:
    """Copy the first frames of some videos, with every tenth mask, and compute their flow."""
    parts = (("RGB", "JPEGImages", "jpg", 1), ("GT", "Annotations", "png", MASK_STEP))
    for video, length in lengths.items():
        for kind, source, suffix, step in parts:
            folder = Path("datasets", name, video, kind)
            folder.mkdir(parents=True)
            for frame in range(0, length, step):
                shutil.copy(davis / source / "480p" / video / f"{frame:05d}.{suffix}", folder)
    vp.commands.flow(name, engine="dis", quiet=True)


def measure_j(davis: Path, maps: str, videos: list[str], frames: list[int]) -> float:
    """Return the mean IoU of the saliency maps with the ground truth."""
    scores = []
    for video in videos:
        for frame in frames:
            file = f"{video}/{frame:05d}.png"
            mask = cv2.imread(f"{maps}/mixed/{file}", cv2.IMREAD_GRAYSCALE) > 127
            truth = cv2.imread(f"{davis}/Annotations/480p/{file}", cv2.IMREAD_GRAYSCALE) > 0
            scores.append((mask & truth).sum() / max(1, (mask | truth).sum()))
    return float(np.mean(scores))


def measure_draw(davis: Path, seed: int, settings: list[str]) -> list[float]:
    """Return J before and after on the annotated and on the unseen videos, and the CPU seconds."""
    annotated, unseen = draw_videos(davis, seed)
    print(f"seed {seed}: annotated {', '.join(annotated)}; unseen {', '.join(unseen)}")
    lengths = dict.fromkeys(annotated, FRAMES)
    make_dataset(davis, "few_train", lengths)
    make_dataset(davis, "mixed", lengths | dict.fromkeys(unseen, UNSEEN_FRAMES))

    # The initial weights with the recipe of the stage, so that both predict on clips of two frames.
    network = vp.create_model("dbsnet", "dbsnet")
    checkpoint.save(Path("before.pt"), "dbsnet", models.stages("dbsnet")["cpu"], network, {}, {})
    began = time.process_time()
    vp.commands.train(
        "dbsnet", manifest="few_train", stage="cpu", run="run", set=settings, quiet=True
    )
    seconds = time.process_time() - began
    for maps, weights in (("before", "before.pt"), ("after", "run")):
        vp.commands.test("dbsnet", checkpoint=weights, manifest="mixed", out=maps, quiet=True)

    between = [frame for frame in range(FRAMES) if frame % MASK_STEP]
    groups = ((annotated, between), (unseen, list(range(UNSEEN_FRAMES))))
    scores = [measure_j(davis, maps, *group) for group in groups for maps in ("before", "after")]
    return [*scores, seconds]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("davis", type=Path, help="the unpacked download of DAVIS-2016")
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--set", action="append", default=[], help="a change of the recipe")
    arguments = parser.parse_args()
    davis = arguments.davis.resolve()
    line = "{}: J of annotated videos {:.3f} -> {:.3f}, unseen {:.3f} -> {:.3f}; {:.0f} CPU s"
    rows = []
    for seed in arguments.seeds:
        with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
            rows.append(measure_draw(davis, seed, arguments.set))
        print(line.format(f"seed {seed}", *rows[-1]), flush=True)
    print(line.format("mean", *np.mean(rows, axis=0)))


if __name__ == "__main__":
    main()
