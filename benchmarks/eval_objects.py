"""Time `vsodpipe eval` by object against vos-benchmark, as whole commands.

    python benchmarks/eval_objects.py RESULTS [--videos 30] [--workers 1] [--rounds 3]

RESULTS is the folder `results` of davisvideochallenge/davis2017-evaluation. The masks of OSVOS
stand in for the ground truth. For `davis17`, each frame is predicted by the mask before it; for
`davis17-unsupervised`, by the 20 proposals of RVOS. See eval_command.py for vos-benchmark.
"""

import argparse
import json
import os
import shutil
import statistics
import sys
import tempfile
from contextlib import chdir
from pathlib import Path

from eval_command import VOS_BENCHMARK, VSODPIPE, time_command


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("results", type=Path)
    parser.add_argument("--videos", type=int, default=30, help="the first so many")
    parser.add_argument("--workers", type=int, default=1, help="processes of each tool")
    parser.add_argument("--rounds", type=int, default=3)
    return parser.parse_args()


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


def main() -> None:
    chosen = parse_arguments()
    results = chosen.results.resolve()
    videos = sorted(path for path in (results / "semi-supervised/osvos").iterdir() if path.is_dir())
    options = ("--manifest", "manifests/objects.json", "--json", "-q", "--workers", chosen.workers)
    commands = {
        "vos-benchmark": (sys.executable, "-c", VOS_BENCHMARK, "truth", chosen.workers),
        **{
            protocol: (*VSODPIPE, "eval", folder, "--protocol", protocol, *options)
            for folder, protocol in (("ours", "davis17"), ("proposals", "davis17-unsupervised"))
        },
    }
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        for video in videos[: chosen.videos]:
            lay_out_video(video, results / "unsupervised/rvos")
        time_command(*VSODPIPE, "manifest", "objects_val", "--quiet")
        rounds = [
            {name: time_command(*words) for name, words in commands.items()}
            for _ in range(chosen.rounds)
        ]
    ours = json.loads(rounds[0]["davis17"][0])["methods"]["ours"]["datasets"]["objects_val"]
    for name, value in json.loads(rounds[0]["vos-benchmark"][0]).items():
        print(f"{name}: {ours['total'][name]:.6f}, vos-benchmark {value:.6f}")
    print(f"--workers {chosen.workers}, load {os.getloadavg()[0]:.1f}")
    for name in commands:
        clock, cpu = (statistics.median(times[name][n] for times in rounds) for n in (1, 2))
        print(f"{name:22}{clock:6.1f} s by the clock, {cpu:6.1f} s of CPU time")


if __name__ == "__main__":
    main()
