"""Run random sequences of commands, or random combinations of `table.py`.

See `python -m tests.sequences --help`.
"""

import argparse
import random
import sys
import time
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from sequences import covering  # noqa: E402
from sequences.edits import play_edits  # noqa: E402
from sequences.history import play_history  # noqa: E402
from sequences.journey import travel  # noqa: E402
from sequences.machine import play_sequences  # noqa: E402
from sequences.table import TABLE  # noqa: E402

SEQUENCES_PER_SEED = 10


def main() -> int:
    """Run seeds until the time is up, and print each fault; return 1 if there was one."""
    parser = argparse.ArgumentParser(prog="python -m tests.sequences", description=__doc__)
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--seed", type=int, help="the first seed (default: a random one)")
    parser.add_argument(
        "--pixels", action="store_true", help="follow known pixels from files to metrics instead"
    )
    parser.add_argument(
        "--edits",
        action="store_true",
        help="edit a project instead: it must equal a fresh one, and lose or mispair nothing",
    )
    parser.add_argument(
        "--pairs",
        action="store_true",
        help="only choose the combinations of known pixels again, after a change of table.py",
    )
    asked = parser.parse_args()
    if asked.pairs:
        print(f"{covering.FILE}: {covering.write_combinations(TABLE)} combinations")
        return 0
    first = random.randrange(10**9) if asked.seed is None else asked.seed
    end = time.monotonic() + 60 * asked.minutes
    faults: Counter[str] = Counter()
    seed = first
    while seed == first or time.monotonic() < end:
        try:
            if asked.pixels:
                travel(TABLE.sample(seed))
            elif asked.edits:
                play_edits(seed)
                play_history(seed)
            else:
                play_sequences(seed, SEQUENCES_PER_SEED)
        except Exception as error:
            faults[getattr(error, "kind", type(error).__name__)] += 1
            notes = getattr(error, "__notes__", ())
            print(*notes, f"FAULT with --seed {seed}: {error!r}\n", sep="\n", flush=True)
        seed += 1
    each = "a combination" if asked.pixels else f"up to {SEQUENCES_PER_SEED} sequences"
    each = "a sequence" if asked.edits else each
    print(f"seeds {first} to {seed - 1}, {each} each")
    for kind, count in faults.most_common():
        print(f"{count} x {kind}")
    print(f"{faults.total()} faults")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
