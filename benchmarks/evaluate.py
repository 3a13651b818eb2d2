"""Compare the speed of the metrics with PySODMetrics and vos-benchmark, in memory.

    pip install --no-deps pysodmetrics==1.6.2 vos-benchmark==0.1.0
    pip install scipy scikit-image scikit-learn tqdm        # their dependencies
    python benchmarks/evaluate.py MASKS [--frames 9] [--rounds 5]

MASKS is a folder of videos with masks (DAVIS: Annotations/480p), from which soft predictions are
made. The script first checks that the metrics are equal (1e-6). The variants then take turns in
random order, with one thread and arrays in memory. A ratio above 1 means that vsodpipe is faster.
eval_command.py times the whole command.
"""

import argparse
import os
import platform
import shlex
import sys
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path

import cv2
import numpy as np

from timing import measure_variants
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.score.metrics.boundary import CUT
from vsodpipe.score.metrics.frame import frame_scores

try:
    import py_sod_metrics
    from vos_benchmark.evaluator import Evaluator
except ImportError as error:
    sys.exit(f"{error}: install the packages listed at the top of this file")

Frame = tuple[np.ndarray, np.ndarray]
"""Prediction uint8 and mask bool, (H, W)."""
SALIENCY = frozenset(
    "mae s f_adaptive f_curve e_adaptive e_curve f_weighted".split()  # all five metrics
)
DAVIS = frozenset({"j", "f_boundary"})


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("masks", type=Path)
    parser.add_argument("--frames", type=int, default=9)
    parser.add_argument("--rounds", type=int, default=5, help="measured rounds, after a warm-up")
    return parser.parse_args()


def make_frames(folder: Path, count: int) -> Iterator[Frame]:
    """Return soft predictions of `count` masks spread over the videos of `folder`."""
    files = sorted(folder.glob("*/*.png"))
    if not files:
        sys.exit(f"{folder}: expected files VIDEO/FRAME.png")
    rng = np.random.default_rng(0)
    for place in np.linspace(0, len(files) - 1, count).astype(int):
        gt = mask_decoding.read_mask(files[place], WHITE_ON_BLACK)
        moved = np.roll(gt, (3, 5), axis=(0, 1)).astype(np.float32)
        coarse = rng.uniform(-20, 20, (gt.shape[0] // 16 + 1, gt.shape[1] // 16 + 1))
        noise = np.kron(coarse, np.ones((16, 16)))[: gt.shape[0], : gt.shape[1]]
        soft = 20 + 210 * cv2.GaussianBlur(moved, (0, 0), 3) + noise + rng.normal(0, 4, gt.shape)
        yield np.clip(soft, 0, 255).astype(np.uint8), gt


def evaluate_with_pysodmetrics(frames: list[Frame]) -> dict[str, float]:
    made = [
        py_sod_metrics.MAE(),
        py_sod_metrics.Smeasure(),
        py_sod_metrics.Fmeasure(),
        py_sod_metrics.Emeasure(),
        py_sod_metrics.WeightedFmeasure(),
    ]
    for prediction, gt in frames:
        for metric in made:
            metric.step(prediction, gt.view(np.uint8) * 255)
    mae, s, f, e, weighted = (metric.get_results() for metric in made)
    return {
        "mae": mae["mae"],
        "s": s["sm"],
        "f_adaptive": f["fm"]["adp"],
        "f_mean": f["fm"]["curve"].mean(),
        "f_max": f["fm"]["curve"].max(),
        "e_adaptive": e["em"]["adp"],
        "e_mean": e["em"]["curve"].mean(),
        "e_max": e["em"]["curve"].max(),
        "f_weighted": weighted["wfm"],
    }


def evaluate_saliency(frames: list[Frame]) -> dict[str, float]:
    scores = [frame_scores(*frame, SALIENCY) for frame in frames]
    mean = {name: np.mean([getattr(s, name) for s in scores], axis=0) for name in SALIENCY}
    return {
        **{name: value for name, value in mean.items() if not name.endswith("curve")},
        "f_mean": mean["f_curve"].mean(),
        "f_max": mean["f_curve"].max(),
        "e_mean": mean["e_curve"].mean(),
        "e_max": mean["e_curve"].max(),
    }


def evaluate_with_vos_benchmark(frames: list[Frame]) -> dict[str, float]:
    evaluator = Evaluator()
    for prediction, gt in frames:
        evaluator.feed_frame((prediction >= CUT).view(np.uint8), gt.view(np.uint8))
    j, f = evaluator.conclude()
    return {"j": j[1] / 100, "f_boundary": f[1] / 100}


def evaluate_davis(frames: list[Frame]) -> dict[str, float]:
    scores = [frame_scores(*frame, DAVIS) for frame in frames]
    return {name: float(np.mean([getattr(s, name) for s in scores])) for name in DAVIS}


def check_equal_metrics(ours: dict[str, float], theirs: dict[str, float]) -> None:
    for name, expected in theirs.items():
        if abs(ours[name] - expected) > 1e-6:
            sys.exit(
                f"{name}: got {ours[name]:.9f}, expected {expected:.9f}; the metrics must be equal"
            )
    largest = max(abs(ours[name] - expected) for name, expected in theirs.items())
    print(f"{', '.join(theirs)}: equal, largest difference {largest:.1g}")


def main() -> None:
    chosen = parse_arguments()
    cv2.setNumThreads(1)
    frames = list(make_frames(chosen.masks, chosen.frames))
    print(f"$ {shlex.join(sys.argv)}")
    print(
        f"{platform.processor() or platform.machine()}, 1 thread, load {os.getloadavg()[0]:.1f}, "
        f"python {platform.python_version()}, numpy {np.__version__}, opencv {cv2.__version__}, "
        f"pysodmetrics {version('pysodmetrics')}, vos-benchmark {version('vos-benchmark')}"
    )
    pairs = {
        "MAE, S, F, E, weighted F": (evaluate_with_pysodmetrics, evaluate_saliency),
        "J and boundary F": (evaluate_with_vos_benchmark, evaluate_davis),
    }
    for title, (theirs, ours) in pairs.items():
        check_equal_metrics(ours(frames), theirs(frames))
        variants = {"theirs": lambda run=theirs: run(frames), "ours": lambda run=ours: run(frames)}
        medians = measure_variants(variants, chosen.rounds)
        each = {name: 1000 * value / len(frames) for name, value in medians.items()}
        print(
            f"{title:28}{each['theirs']:8.2f} ms per frame, ours {each['ours']:.2f} ms   "
            f"x {each['theirs'] / each['ours']:.2f}"
        )


if __name__ == "__main__":
    main()
