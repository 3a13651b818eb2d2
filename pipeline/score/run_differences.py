"""What differs between two runs, and which runs differ only in their seed."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rich.table import Table

from vsodpipe.errors import few
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.tables import make_table
from vsodpipe.score.experiments import Experiment
from vsodpipe.score.results import RunComparison
from vsodpipe.score.tables import escape_name

KINDS = ("data", "flow", "code", "weights", "recipe")
"""The kinds of differences, in the order of a table."""


class RunDifference(NamedTuple):
    """A fact with its values in two runs; a dash if one of them lacks it."""

    kind: str
    name: str
    first: str
    other: str

    @property
    def is_seed(self) -> bool:
        """Whether this is the recipe key `seed` of any stage."""
        return self.kind == "recipe" and self.name.rpartition(": ")[2] == "seed"


def list_differences(first: Experiment, other: Experiment) -> list[RunDifference]:
    """Return all that differs between two runs. Stages are paired from the last one backwards."""
    differences = _compare_facts(first, other)
    count = max(len(first.stages), len(other.stages))
    for position in range(-count, 0):
        name, stage = _get_stage(first, position)
        other_name, other_stage = _get_stage(other, position)
        prefix = f"{name or other_name}: " if count > 1 else ""
        for difference in _compare_facts(stage, other_stage):
            if (name and other_name) or difference.kind == "data":
                differences.append(difference._replace(name=prefix + difference.name))
    is_explained = any(difference.kind in ("data", "flow") for difference in differences)
    if first.manifest_hash != other.manifest_hash and not is_explained:
        name = "training sets of the manifest"
        differences.append(RunDifference("data", name, first.manifest_hash, other.manifest_hash))
    return sorted(differences, key=lambda difference: KINDS.index(difference.kind))


def _get_stage(experiment: Experiment, position: int) -> tuple[str, Experiment]:
    """Return name and facts of the stage at a negative `position`; empty if there is none."""
    stages = list(experiment.stages.items())
    return stages[position] if -position <= len(stages) else ("", Experiment())


def _compare_facts(first: Experiment, other: Experiment) -> list[RunDifference]:
    keys = [*(first.facts | other.facts), *(key for key in first.details if key in other.details)]
    values = first.facts | first.details
    other_values = other.facts | other.details
    facts = [RunDifference(*key, values.get(key, "-"), other_values.get(key, "-")) for key in keys]
    return [fact for fact in facts if fact.first != fact.other]


def compare_runs(experiments: Mapping[str, Experiment]) -> list[RunComparison]:
    """Return the `rows` of differences between the `first` run and each `other`, as JSON values."""
    names = list(experiments)
    pairs: list[RunComparison] = []
    for other in names[1:]:
        differences = list_differences(experiments[names[0]], experiments[other])
        rows = [difference._asdict() for difference in differences]
        pairs.append({"first": names[0], "other": other, "rows": rows})
    return pairs


def summarise_pair(pair: RunComparison) -> str:
    """Return one line on a pair of `compare_runs`, with the names of what differs."""
    names = ", ".join(f"{row['name']} ({row['kind']})" for row in pair["rows"])
    finding = f"differ in {names}" if names else "have the same data, flow, code and recipe"
    return escape_name(f"{pair['first']} and {pair['other']} {finding}")


def make_terminal_table(pair: RunComparison) -> Table | str:
    """Return a table of a pair of `compare_runs`, or a line if nothing differs."""
    if not pair["rows"]:
        return summarise_pair(pair)
    names = [escape_name(name) for name in (pair["first"], pair["other"])]
    table = make_table("What differs", ["kind", "name", *names], [])
    for row in pair["rows"]:
        table.add_row(*map(escape_name, row.values()))
    return table


def group_by_seed(
    methods: Sequence[str], experiments: Mapping[str, Experiment], reporter: Reporter
) -> list[list[str]]:
    """Return the `methods` in groups, within which any two differ in their seed and nothing else.

    A note names runs with one recipe and different seeds that stay apart.
    """

    def is_other_seed(first: str, other: str) -> bool:
        if first not in experiments or other not in experiments:
            return False
        differences = list_differences(experiments[first], experiments[other])
        return bool(differences) and all(difference.is_seed for difference in differences)

    groups: list[list[str]] = []
    for method in methods:
        for group in groups:
            if all(is_other_seed(member, method) for member in group):
                group.append(method)
                break
        else:
            groups.append([method])
    for method, *others in groups:
        if method in experiments and not others:
            _explain_single_run(method, experiments, reporter)
    return groups


def _explain_single_run(
    method: str, experiments: Mapping[str, Experiment], reporter: Reporter
) -> None:
    """Say why a run is not averaged with an earlier one whose recipe differs only in the seed."""
    names = list(experiments)
    for earlier in names[: names.index(method)]:
        differences = list_differences(experiments[earlier], experiments[method])
        rest = [difference for difference in differences if not difference.is_seed]
        if 0 < len(rest) < len(differences) and all(d.kind != "recipe" for d in rest):
            facts = few([f"{difference.name} ({difference.kind})" for difference in rest])
            reporter.say(f"note: {method} is not averaged with {earlier}: they differ in {facts}")
            return
