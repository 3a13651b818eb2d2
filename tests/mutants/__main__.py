"""Draw mutants by lot, and run each against the default tests that reach its line.

The checkout is copied into a scratch folder first, so you can go on editing. After mending a test,
check it with: python -m tests.mutants tests/score/test_x.py --only NAME
"""

import argparse
import importlib
import multiprocessing
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests"))

from mutants import operators, reach, trial  # noqa: E402

LIBRARIES = ("torch", "torchvision.transforms.v2", "timm", "cv2", "h5py", "av", "zarr", "typer")
"""Imported once for all mutants."""


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    parser.add_argument("tests", nargs="*", help="files or folders of tests (default: all)")
    choice = parser.add_mutually_exclusive_group(required=True)
    choice.add_argument("--seed", type=int, help="the seed of a draw")
    choice.add_argument("--only", nargs="+", metavar="NAME", help="mutants of an earlier draw")
    parser.add_argument("--count", type=int, default=100, help="mutants in a draw")
    parser.add_argument("--jobs", type=int, default=len(os.sched_getaffinity(0)))
    return parser.parse_args()


def copy_checkout(target):
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0")[:-1]:
        if os.path.lexists(ROOT / name):
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, target / name, follow_symlinks=False)


def choose_mutants(root, chosen):
    mutants = {
        mutant.name: mutant
        for file in operators.list_files(root)
        for mutant in operators.list_mutants(file, (root / file).read_bytes())
    }
    if chosen.only is None:
        print(f"seed {chosen.seed}: {chosen.count} of {len(mutants)} mutants", flush=True)
        return operators.draw_mutants(mutants.values(), chosen.seed, chosen.count)
    if unknown := set(chosen.only) - mutants.keys():
        sys.exit(f"no such mutant, or its code has changed: {' '.join(unknown)}")
    return [mutants[name] for name in chosen.only]


def trace_tests(root, chosen):
    """Run the tests without a mutant. Those that fail are shown, and judge no mutant."""
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "mutants.reach"]
    command += [f"-n{chosen.jobs}", "--dist=worksteal", f"--basetemp={root}-tests", *chosen.tests]
    environment = os.environ | {"PYTHONPATH": str(root / ".editor")}
    if subprocess.run(command, cwd=root, env=environment).returncode not in (0, 1):
        sys.exit("the tests did not run")


def main():
    chosen = parse_arguments()
    os.environ["OMP_NUM_THREADS"] = "1"
    verdicts = Counter()
    with tempfile.TemporaryDirectory(prefix="mutants-") as folder:
        root = Path(folder, "original").resolve()
        copy_checkout(root)
        mutants = choose_mutants(root, chosen)
        trace_tests(root, chosen)
        for library in LIBRARIES:
            importlib.import_module(library)
        with ProcessPoolExecutor(chosen.jobs, multiprocessing.get_context("fork")) as pool:
            futures = {
                pool.submit(trial.judge_mutant, root, mutant, tests): mutant
                for mutant, tests in zip(mutants, reach.find_tests(root, mutants), strict=True)
            }
            for future in as_completed(futures):
                mutant = futures[future]
                verdict, reason = future.result()
                verdicts[verdict] += 1
                print(f"{verdict} {mutant.name} {mutant.file}:{mutant.span[0]}: {reason}")
                if verdict != "caught":
                    print(f"    - {mutant.before}\n    + {mutant.after}")
                sys.stdout.flush()
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))


if __name__ == "__main__":
    main()
