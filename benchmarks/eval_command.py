"""Time the whole command `vsodpipe eval`, with all metrics, against vos-benchmark with J and F.

    pip install --no-deps vos-benchmark==0.1.0
    pip install scipy scikit-image tqdm        # its dependencies
    python benchmarks/eval_command.py DAVIS MASKS [--workers 1] [--rounds 3]

DAVIS is the unpacked download of DAVIS-2016. MASKS has the binary masks of a method for its
validation set, as VIDEO/FRAME.png; see leaderboard.py. Both tools run as processes of their own, in
turns, and have to agree on J and F. On a shared machine, compare the CPU time.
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

VSODPIPE = (sys.executable, "-m", "vsodpipe")
VOS_BENCHMARK = """
import json, sys
from vos_benchmark.benchmark import benchmark

truth, workers = sys.argv[1:]
_, j, f, _ = benchmark([truth], ["theirs"], False, int(workers), verbose=False)
print(json.dumps({"j_mean": j[0] / 100, "f_mean": f[0] / 100}))
"""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path)
    parser.add_argument("masks", type=Path)
    parser.add_argument("--workers", type=int, default=1, help="processes of each tool")
    parser.add_argument("--rounds", type=int, default=3)
    return parser.parse_args()


def time_command(*words: object) -> tuple[str, float, float]:
    """Return what a command prints, its time by the clock, and its CPU time with its workers."""
    cpu_start = sum(os.times()[2:4])
    start = time.perf_counter()
    done = subprocess.run(list(map(str, words)), stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout, time.perf_counter() - start, sum(os.times()[2:4]) - cpu_start


def check_same_scores(ours: str, theirs: str) -> None:
    total = json.loads(ours)["methods"]["ours"]["datasets"]["DAVIS_test"]["total"]
    for name, value in json.loads(theirs).items():
        if abs(total[name] - value) > 1e-6:
            sys.exit(f"{name}: got {total[name]}, expected {value}; the metrics must be equal")


def main() -> None:
    chosen = parse_arguments()
    davis = chosen.davis.resolve()
    masks = chosen.masks.resolve()
    evaluation = ("eval", "ours", "--manifest", "manifests/davis.json", "--json", "--quiet")
    truth = davis / "Annotations/480p"
    commands = {
        "vsodpipe": (*VSODPIPE, *evaluation, "--workers", chosen.workers),
        "vos-benchmark": (sys.executable, "-c", VOS_BENCHMARK, truth, chosen.workers),
    }
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        for name in ("ours", "theirs"):  # vos-benchmark writes into its folder
            shutil.copytree(masks, name)
        time_command(*VSODPIPE, "import", "davis", davis, "--quiet")
        time_command(*VSODPIPE, "manifest", "DAVIS_test", "--quiet")
        rounds = [
            {name: time_command(*words) for name, words in commands.items()}
            for _ in range(chosen.rounds)
        ]
    check_same_scores(*(printed for printed, _, _ in rounds[0].values()))
    print(f"--workers {chosen.workers}, load {os.getloadavg()[0]:.1f}")
    for name in commands:
        clock, cpu = (statistics.median(times[name][n] for times in rounds) for n in (1, 2))
        print(f"{name:16}{clock:6.1f} s by the clock, {cpu:6.1f} s of CPU time")


if __name__ == "__main__":
    main()
