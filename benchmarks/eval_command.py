"""Time the whole command `vsodpipe eval`, with all metrics, against vos-benchmark with J and F.

    pip install --no-deps vos-benchmark==0.1.0
    pip install scipy scikit-image tqdm        # its dependencies
    python benchmarks/eval_command.py binary DAVIS MASKS [--workers 1] [--rounds 3]
    python benchmarks/eval_command.py objects RESULTS [--videos 30] [--workers 1] [--rounds 3]

DAVIS is the unpacked download of DAVIS-2016. MASKS has the binary masks of a method for its
validation set, as VIDEO/FRAME.png; see leaderboard.py. vos-benchmark needs the values 0 and 255.

RESULTS is the folder `results` of davisvideochallenge/davis2017-evaluation. The masks of OSVOS
stand in for the ground truth. For `davis17`, each frame is predicted by the mask before it; for
`davis17-unsupervised`, by the 20 proposals of RVOS.

Both tools run as processes of their own, in turns. On a shared machine, compare the CPU time.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import chdir
from pathlib import Path
from typing import NamedTuple

VSODPIPE = (sys.executable, "-m", "vsodpipe")
VOS_BENCHMARK = """
import json, sys
from vos_benchmark.benchmark import benchmark

truth, workers = sys.argv[1:]
_, j, f, _ = benchmark([truth], ["theirs"], False, int(workers), verbose=False)
print(json.dumps({"j_mean": j[0] / 100, "f_mean": f[0] / 100}))
"""


class Comparison(NamedTuple):
    """What both tools evaluate: vsodpipe the folder `ours`, and vos-benchmark `theirs`."""

    truth: Path
    dataset: str
    evaluations: dict[str, tuple[str, ...]]
    """The arguments of `vsodpipe eval` by name. The first has to agree with vos-benchmark."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    kinds = parser.add_subparsers(required=True)
    binary = kinds.add_parser("binary", help="one foreground, as in DAVIS-2016")
    binary.add_argument("davis", type=os.path.abspath)
    binary.add_argument("masks", type=os.path.abspath)
    binary.set_defaults(prepare=prepare_binary)
    objects = kinds.add_parser("objects", help="each object, as in DAVIS-2017")
    objects.add_argument("results", type=os.path.abspath)
    objects.add_argument("--videos", type=int, default=30, help="the first so many")
    objects.set_defaults(prepare=prepare_objects)
    for kind in (binary, objects):
        kind.add_argument("--workers", type=int, default=1, help="processes of each tool")
        kind.add_argument("--rounds", type=int, default=3)
    return parser.parse_args()


def time_command(*words: object) -> tuple[str, float, float]:
    """Return what a command prints, its time by the clock, and its CPU time with its workers."""
    cpu_start = sum(os.times()[2:4])
    start = time.perf_counter()
    done = subprocess.run(list(map(str, words)), stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout, time.perf_counter() - start, sum(os.times()[2:4]) - cpu_start


def prepare_binary(chosen: argparse.Namespace) -> Comparison:
    for name in ("ours", "theirs"):  # vos-benchmark writes into its folder
        shutil.copytree(chosen.masks, name)
    time_command(*VSODPIPE, "import", "davis", chosen.davis, "--quiet")
    return Comparison(Path(chosen.davis, "Annotations/480p"), "DAVIS_test", {"vsodpipe": ("ours",)})


def prepare_objects(chosen: argparse.Namespace) -> Comparison:
    videos = sorted(filter(Path.is_dir, Path(chosen.results, "semi-supervised/osvos").iterdir()))
    for video in videos[: chosen.videos]:
        lay_out_video(video, Path(chosen.results, "unsupervised/rvos"))
    maps = {"davis17": "ours", "davis17-unsupervised": "proposals"}
    evaluations = {protocol: (folder, "--protocol", protocol) for protocol, folder in maps.items()}
    return Comparison(Path("truth"), "objects_val", evaluations)


def lay_out_video(video: Path, proposals: Path) -> None:
    """Copy the masks of a video as a dataset, and as the predictions of both tools."""
    for folder in ("datasets/objects_val/{}/RGB", "datasets/objects_val/{}/GT", "truth/{}"):
        shutil.copytree(video, folder.format(video.name))
    shutil.copytree(proposals / video.name, f"proposals/{video.name}")
    masks = sorted(video.glob("*.png"))
    for folder in (Path("ours", video.name), Path("theirs", video.name)):
        folder.mkdir(parents=True)
        for mask, before in zip(masks, [masks[0], *masks], strict=False):
            shutil.copyfile(before, folder / mask.name)


def check_same_scores(dataset: str, theirs: str, ours: str) -> None:
    total = json.loads(ours)["methods"]["ours"]["datasets"][dataset]["total"]
    for name, value in json.loads(theirs).items():
        if abs(total[name] - value) > 1e-6:
            sys.exit(f"{name}: got {total[name]}, expected {value}; the metrics must be equal")


def main() -> None:
    chosen = parse_arguments()
    options = ("--manifest", "manifests/all.json", "--json", "--quiet", "--workers", chosen.workers)
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        truth, dataset, evaluations = chosen.prepare(chosen)
        time_command(*VSODPIPE, "manifest", dataset, "--name", "all", "--quiet")
        commands = {
            "vos-benchmark": (sys.executable, "-c", VOS_BENCHMARK, truth, chosen.workers),
            **{name: (*VSODPIPE, "eval", *words, *options) for name, words in evaluations.items()},
        }
        rounds = [
            {name: time_command(*words) for name, words in commands.items()}
            for _ in range(chosen.rounds)
        ]
    theirs, ours, *_ = (printed for printed, _, _ in rounds[0].values())
    check_same_scores(dataset, theirs, ours)
    print(f"--workers {chosen.workers}, load {os.getloadavg()[0]:.1f}")
    for name in commands:
        clock, cpu = (statistics.median(times[name][n] for times in rounds) for n in (1, 2))
        print(f"{name:22}{clock:6.1f} s by the clock, {cpu:6.1f} s of CPU time")


if __name__ == "__main__":
    main()
