"""Combinations of the values of a table: a few that have every possible pair, or random ones."""

import random
from collections.abc import Callable, Iterator

Value = tuple[str, object]
"""The name of a choice, and one of its values."""


class Choice:
    """The values of something that users vary.

    Args:
        values: A value, or (value, conditions) for one that only goes with others.
        conditions: For other choices, the values with which this choice exists at all. With any
            other, its value is None.
    """

    def __init__(self, *values: object, **conditions: tuple) -> None:
        pairs = [value if isinstance(value, tuple) else (value, {}) for value in values]
        self.values: dict[object, dict[str, tuple]] = {v: conditions | own for v, own in pairs}
        assert len(conditions) <= 1, "or the value None would depend on a pair of other choices"
        self.conditions = conditions


class Table:
    """Choices, and which of their values go together.

    A set of values, such as a combination, is an int with a bit for each position in `values`.
    """

    def __init__(self, **choices: Choice) -> None:
        self.choices = choices
        self.values: list[Value] = [
            (name, value)
            for name, choice in choices.items()
            for value in [*choice.values, *[None][: len(choice.conditions)]]
        ]
        self.by_choice = [self._select(lambda v, name=name: v[0] == name) for name in choices]
        self.real = self._select(lambda value: value[1] is not None)
        self._fitting = [
            self._select(lambda b, a=a: self._allows(a, b) and self._allows(b, a))
            for a in self.values
        ]
        """For each value, those that it does not exclude directly."""

    def _select(self, condition: Callable[[Value], bool]) -> int:
        return sum(1 << number for number, value in enumerate(self.values) if condition(value))

    def _allows(self, own: Value, other: Value) -> bool:
        (name, value), (other_name, other_value) = own, other
        if name == other_name:
            return value == other_value
        choice = self.choices[name]
        if value is None:
            return other_value not in choice.conditions.get(other_name, ())
        return other_value in choice.values[value].get(other_name, (other_value,))

    def _complete(self, possible: int, rate: Callable[[int, int], object]) -> int:
        """Return a combination of `possible` values, or 0 if there is none.

        It prefers the values with the highest `rate(value, chosen values)`.
        """
        options = [possible & own for own in self.by_choice]
        if not all(options):
            return 0
        chosen = sum(own for own in options if own.bit_count() == 1)
        narrowed = possible
        for value in list_bits(chosen):
            narrowed &= self._fitting[value]
        if narrowed != possible:
            return self._complete(narrowed, rate)
        if chosen == possible:
            return chosen
        best = max(list_bits(possible & ~chosen), key=lambda value: rate(value, chosen))
        with_best = self._complete(possible & self._fitting[best], rate)
        return with_best or self._complete(possible & ~(1 << best), rate)

    def name_values(self, combination: int) -> dict[str, object]:
        """Return the value of each choice."""
        return dict(self.values[number] for number in list_bits(combination))

    def swap_values(self, combination: int, values: int) -> int:
        """Return a `combination` with other `values`, or 0 if they do not go with the rest."""
        changed = combination & ~sum(own for own in self.by_choice if own & values) | values
        return 0 if any(changed & ~self._fitting[v] for v in list_bits(values)) else changed

    def adapt(self, combination: int, pair: int, generator: random.Random) -> int:
        """Return a combination with a `pair` of values that is close to the given one."""
        first, second = (self._fitting[value] for value in list_bits(pair))
        return self._complete(
            first & second, lambda v, _: (combination >> v & 1, generator.random())
        )

    def cover_pairs(self) -> Iterator[int]:
        """Yield combinations until every pair of values that can occur together has done so."""
        missing = [
            fitting & self.real & ~(1 << value) if self.real >> value & 1 else 0
            for value, fitting in enumerate(self._fitting)
        ]

        def rate(value: int, chosen: int) -> tuple[int, int]:
            return (missing[value] & chosen).bit_count(), missing[value].bit_count()

        while any(missing):
            first = max(range(len(missing)), key=lambda value: rate(value, 0))
            second = max(list_bits(missing[first]), key=lambda value: rate(value, 0))
            combination = self._complete(self._fitting[first] & self._fitting[second], rate)
            done = combination or 1 << first | 1 << second  # other choices may rule out a pair
            for value in list_bits(done):
                missing[value] &= ~done
            if combination:
                yield combination

    def sample(self, seed: int) -> dict[str, object]:
        """Return a random combination."""
        ranks = random.Random(seed).sample(range(len(self.values)), len(self.values))
        return self.name_values(self._complete(self._select(bool), lambda value, _: ranks[value]))


def list_bits(values: int) -> list[int]:
    """Return the positions of a set of `values`."""
    return [number for number, bit in enumerate(reversed(f"{values:b}")) if bit == "1"]
