"""Check that `vsodpipe eval` reproduces the official DAVIS-2016 leaderboard.

    python benchmarks/leaderboard.py RESULTS DAVIS [--workers N]

DAVIS is the DAVIS-2016 download from https://davischallenge.org, with `JPEGImages/480p` and
`Annotations/480p`. RESULTS is a folder with these files of the repository
https://github.com/davisvideochallenge/davisvideochallenge.github.io (commit 30be16ff9d):

    results/2016/METHOD.zip             for ags, andiff, cut, epo+, fseg, lsmo, lvo, matnet,
                                        motadapt, pdb, sflu and tis
    json_data/global_eval_val_2016.js   the leaderboard; it may be renamed to leaderboard.js

The published masks of these 12 unsupervised methods are evaluated on the 20 validation videos with
the commands that a user types. Mean, recall and decay of J and F are compared with the leaderboard,
which has three decimals. The exit code is 1 if a value differs. Neither folder is changed.
"""

import argparse
import json
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

METHODS = (
    *("ags", "andiff", "cut", "epo+", "fseg", "lsmo"),
    *("lvo", "matnet", "motadapt", "pdb", "sflu", "tis"),
)
METRICS = {
    "j_mean": "Jmean",
    "j_recall": "Jrecall",
    "j_decay": "Jdecay",
    "f_mean": "Fmean",
    "f_recall": "Frecall",
    "f_decay": "Fdecay",
}
"""Key in the result of `eval` -> key in the leaderboard."""
LEADERBOARD_FILES = ("global_eval_val_2016.js", "leaderboard.js")
MAX_DIFFERENCE = 0.0005 + 1e-9
"""The largest difference that rounding to three decimals explains."""
DATASET = "DAVIS_test"
"""The validation split of DAVIS-2016."""

Results = dict[str, dict[str, float]]
"""Method -> metric -> value."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("results", type=Path, metavar="RESULTS")
    parser.add_argument("davis", type=Path, metavar="DAVIS")
    parser.add_argument("--workers", type=int, metavar="N", help="default: one process per core")
    return parser.parse_args()


def read_leaderboard(folder: Path) -> Results:
    """Read the official results, a JSON object that is assigned to a JavaScript variable."""
    files = [folder / name for name in LEADERBOARD_FILES if (folder / name).is_file()]
    if not files:
        sys.exit(f"{folder}: no {LEADERBOARD_FILES[0]}. --help says where to get it.")
    text = files[0].read_text(encoding="utf-8")
    table, _ = json.JSONDecoder().raw_decode(text, text.index("{"))
    return {
        method: {metric: float(table[method][key]) for metric, key in METRICS.items()}
        for method in METHODS
    }


def run_vsodpipe(folder: Path, *arguments: str | Path) -> str:
    """Run a command in `folder` and return its stdout. If it fails, exit with its code."""
    command = [sys.executable, "-m", "vsodpipe", *map(str, arguments), "--quiet"]
    process = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, text=True)
    if process.returncode:
        sys.exit(process.returncode)
    return process.stdout


def evaluate_methods(results: Path, davis: Path, workers: int | None) -> Results:
    """Import DAVIS into a temporary data root, and evaluate the masks of all methods."""
    archives = [f"{method}.zip" for method in METHODS]
    if missing := [name for name in archives if not (results / name).is_file()]:
        sys.exit(f"{results}: no {', '.join(missing)}. --help says where to get them.")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for archive in archives:  # `eval` unpacks an archive beside it
            shutil.copy(results / archive, folder)
        run_vsodpipe(folder, "import", "davis", davis.resolve(), "--data", "datasets")
        run_vsodpipe(folder, "manifest", DATASET, "--data", "datasets")
        options = ["--manifest", "manifests/davis.json", "--protocol", "davis16", "--json"]
        if workers is not None:
            options += ["--workers", str(workers)]
        methods = json.loads(run_vsodpipe(folder, "eval", *archives, *options))["methods"]
    return {method: methods[method]["datasets"][DATASET]["total"] for method in METHODS}


def print_comparison(measured: Results, official: Results) -> int:
    """Print both results side by side, and return the number of values that differ."""
    print("vsodpipe / leaderboard; * marks a difference that rounding does not explain\n")
    print(f"{'method':9}" + "".join(f"{metric:>17} " for metric in METRICS))
    differences = []
    for method in METHODS:
        row = f"{method:9}"
        for metric in METRICS:
            value = measured[method][metric]
            expected = official[method][metric]
            differences.append(abs(value - expected))
            mark = "*" if differences[-1] > MAX_DIFFERENCE else " "
            row += f"{value:9.4f} /{expected:6.3f}{mark}"
        print(row.rstrip())
    mismatches = sum(difference > MAX_DIFFERENCE for difference in differences)
    print(
        f"\n{len(differences) - mismatches} of {len(differences)} values agree to three decimals; "
        f"the largest difference is {max(differences):.5f}"
    )
    return mismatches


def main() -> None:
    arguments = parse_arguments()
    print(shlex.join(["python", *sys.argv]), flush=True)
    official = read_leaderboard(arguments.results)
    measured = evaluate_methods(arguments.results, arguments.davis, arguments.workers)
    if print_comparison(measured, official):
        sys.exit(1)


if __name__ == "__main__":
    main()
