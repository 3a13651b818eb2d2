"""Fewer combinations with the same pairs of values, by a local search.

It takes seconds, so its result is kept in `pairs.jsonl`. As in `Table`, a set of values is an int.
"""

import json
import random
from pathlib import Path

from sequences.combinations import Table, list_bits

FILE = Path(__file__).with_name("pairs.jsonl")
PATIENCE = 20_000
"""The steps after which the search gives up on doing without one more combination."""
TABU_STEPS = 5
"""The steps for which a value that was put into a combination stays there."""


def read_combinations() -> list[dict[str, object]]:
    """Return the combinations that the tests run."""
    return [json.loads(line) for line in FILE.read_text().splitlines()]


def write_combinations(table: Table) -> int:
    """Search for combinations with every pair of values, write them, and return their number."""
    combinations = shrink_cover(table)
    FILE.write_text("".join(f"{json.dumps(combination)}\n" for combination in combinations))
    return len(combinations)


def shrink_cover(table: Table, patience: int = PATIENCE) -> list[dict[str, object]]:
    """Return few combinations that have all possible pairs, and otherwise the first values."""
    search = _Search(table)
    while True:
        rows = list(search.rows)
        search.drop_row()
        if not search.restore_pairs(patience):
            break
    search.rows = rows
    search.prefer_first_values()
    return [table.name_values(row) for row in search.rows]


class _Search:
    """Combinations, called rows here, and the pairs that they have to contain."""

    def __init__(self, table: Table) -> None:
        self.table = table
        self.rows = list(table.cover_pairs())
        self._random = random.Random(0)
        self._needed = self._count_pairs()[0]

    def _count_pairs(self) -> tuple[list[int], list[int]]:
        """For each value, return those that share a row with it, and those that share only one."""
        covered = [0] * len(self.table.values)
        repeated = list(covered)
        for row in self.rows:
            row &= self.table.real
            for value in list_bits(row):
                repeated[value] |= covered[value] & row
                covered[value] |= row
        return covered, [each & ~twice for each, twice in zip(covered, repeated, strict=True)]

    def _find_missing(self, covered: list[int]) -> list[int]:
        return [needed & ~each for needed, each in zip(self._needed, covered, strict=True)]

    def drop_row(self) -> None:
        """Remove the row with the fewest pairs that no other has."""
        unique = self._count_pairs()[1]
        self.rows.remove(min(self.rows, key=lambda row: _count_within(unique, row, row)))

    def restore_pairs(self, steps: int) -> bool:
        """Move missing pairs into the rows that lose least; return whether none is left."""
        changed_at: dict[tuple[int, int], int] = {}
        for step in range(steps):
            covered, unique = self._count_pairs()
            missing = self._find_missing(covered)
            if not any(missing):
                return True
            first = self._random.choice([value for value, own in enumerate(missing) if own])
            rated = []
            for number, new in self._propose_rows(first, missing[first]):
                old = self.rows[number]
                is_free = all(
                    changed_at.get((number, value), -TABU_STEPS) <= step - TABU_STEPS
                    for value in list_bits(old & ~new)
                )
                gain = _count_within(missing, new & ~old, new)
                loss = _count_within(unique, old & ~new, old)
                rated.append((is_free, gain - loss + self._random.random(), number, new))
            *_, number, new = max(rated)
            changed_at |= {(number, value): step for value in list_bits(new & ~self.rows[number])}
            self.rows[number] = new
        return False

    def _propose_rows(self, first: int, partners: int) -> list[tuple[int, int]]:
        """Return numbers of rows, each with a change that pairs `first` with one of `partners`."""
        pair = 1 << first | 1 << self._random.choice(list_bits(partners))
        near = [number for number, row in enumerate(self.rows) if row & pair] or [0]
        swapped = ((number, self.table.swap_values(self.rows[number], pair)) for number in near)
        proposals = [(number, row) for number, row in swapped if row]
        if not proposals or self._random.random() < 0.1:  # other values have to change as well
            for number in self._random.sample(near, min(3, len(near))):
                proposals.append((number, self.table.adapt(self.rows[number], pair, self._random)))
        return proposals

    def prefer_first_values(self) -> None:
        """Give choices their first value, which takes least time, wherever no pair is lost."""
        for number in range(len(self.rows)):
            for values in self.table.by_choice:
                old = self.rows[number]
                self.rows[number] = self.table.swap_values(old, values & -values) or old
                if any(self._find_missing(self._count_pairs()[0])):
                    self.rows[number] = old


def _count_within(pairs: list[int], values: int, row: int) -> int:
    """Return how many of `pairs` join one of `values` with a value of `row`."""
    return sum((pairs[value] & row).bit_count() for value in list_bits(values))
