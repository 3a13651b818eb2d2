"""Kill every command many times; see `python -m tests.faults --help`."""

import argparse
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from faults import power  # noqa: E402
from faults.kills import kill_often  # noqa: E402
from faults.world import COMMANDS, SMALL_STEPS, World  # noqa: E402
from helpers.zygote import Zygote  # noqa: E402


def main() -> int:
    """Kill the chosen commands and print a table; return 1 if anything was lost."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults", description=__doc__)
    parser.add_argument("--command", choices=COMMANDS, action="append", help="default: all")
    parser.add_argument("--kills", type=int, default=50, help="number of kills per command")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--power", action="store_true", help="simulate power failures instead")
    asked = parser.parse_args()
    names, disturb = (power.NAMES, power.cut_power_often) if asked.power else (COMMANDS, kill_often)
    lost = 0
    print("| command | disk changes | kills | left unfinished | lost |\n" + "| --- " * 5 + "|")
    with tempfile.TemporaryDirectory() as base:
        world = World(Path(base))
        with Zygote(Path(base) / "logs", world.folder, SMALL_STEPS) as zygote:
            for name in asked.command or names:
                done = disturb(zygote, world, name, asked.kills, asked.seed)
                lost += len(done.faults)
                row = (name, done.events, done.kills, done.partial, len(done.faults) or "nothing")
                print("| " + " | ".join(map(str, row)) + " |", flush=True)
                for fault in done.faults:
                    print(f"  {fault}", file=sys.stderr, flush=True)
    return 1 if lost else 0


if __name__ == "__main__":
    sys.exit(main())
