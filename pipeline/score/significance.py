"""Compare two methods video by video: is their difference significant?

A paired permutation test: if the methods were equally good, each difference could as well have the
opposite sign. p is the fraction of sign patterns whose mean difference is at least as large as the
observed one, in either direction: of all patterns for up to 20 videos, else of 100 000 random ones
(with a fixed seed).
"""

from collections.abc import Iterator, Mapping, Sequence

import numpy as np
from numpy.typing import NDArray
from rich.table import Table

from vsodpipe.runtime.tables import make_table
from vsodpipe.score import tables
from vsodpipe.score.protocols import Metric
from vsodpipe.score.results import EvalResult, MethodComparison, MetricComparison, MetricRow

MAX_EXACT_VIDEOS = 20
"""Number of videos up to which all sign patterns are tried (a million)."""
RANDOM_PATTERNS = 100_000
"""Sign patterns that are sampled for more videos."""
_BATCHES = 100
"""They are sampled in this many batches, which bounds the memory."""
MIN_VIDEOS = 6
"""With fewer videos, p is at least 2 / 2^5 and so never below 0.05. Tables then leave it out."""
_HEADINGS = ("metric", "first", "other", "difference", "better", "worse")


def compare_methods(
    result: EvalResult, chosen: Sequence[Metric] = ()
) -> dict[str, list[MethodComparison]]:
    """Compare the first method of each dataset with the others; return the tests by dataset."""
    pairs: dict[str, list[MethodComparison]] = {}
    for dataset, methods in tables.group_by_dataset(result).items():
        (first, scored), *rivals = methods.items()
        for name, rival in rivals:
            compared = (
                _compare_metric(metric, scored["videos"], rival["videos"])
                for metric in tables.choose_columns(scored, chosen)
            )
            rows = [row for row in compared if row is not None]
            pairs.setdefault(dataset, []).append({"first": first, "other": name, "rows": rows})
    return pairs


def can_be_significant(pair: MethodComparison) -> bool:
    """Return whether two methods share enough videos for a p below 0.05."""
    return any(row["videos"] >= MIN_VIDEOS for row in pair["rows"])


def compute_p_value(differences: NDArray[np.float64]) -> float:
    """Return p of the paired permutation test for `differences` (n,), 0 < p <= 1.

    For the exact test of 20 videos, as in DAVIS, `scipy.stats.permutation_test` takes 90 times as
    long: seconds for each metric of each pair of methods.
    """
    n = differences.size
    observed = abs(differences.sum())
    # tolerance, as the order of a sum affects its last bits
    limit = observed - 1e-12 * max(1.0, float(np.abs(differences).sum()))
    if n <= MAX_EXACT_VIDEOS:
        halves = (
            _sum_sign_patterns(differences[: n // 2]),
            _sum_sign_patterns(differences[n // 2 :]),
        )
        return float(np.mean(np.abs(np.add.outer(*halves)) >= limit))
    rng = np.random.default_rng(0)
    hits = 1  # the observed pattern counts as one sample
    for _ in range(_BATCHES):
        signs = rng.integers(0, 2, (RANDOM_PATTERNS // _BATCHES, n)) * 2.0 - 1.0
        hits += int(np.count_nonzero(np.abs(signs @ differences) >= limit))
    return hits / (RANDOM_PATTERNS + 1)


def format_tables(
    comparison: Mapping[str, list[MethodComparison]], form: str, percent: bool
) -> Iterator[Table | str]:
    """Yield a table for each pair of methods, for the terminal, or in markdown or latex."""
    for title, headings, rows in _list_pairs(comparison, percent):
        if form == "markdown":
            yield tables.join_markdown_rows(title, headings, rows)
        elif form == "latex":
            escaped_rows = [[tables.escape_latex(cell) for cell in row] for row in rows]
            yield tables.join_latex_rows(title, headings, escaped_rows)
        else:
            table = make_table(title, headings[:1], headings[1:])
            for row in rows:
                table.add_row(*row)
            yield table


def summarise_pairs(comparison: Mapping[str, list[MethodComparison]], percent: bool) -> list[str]:
    """Return a line for each pair of methods, as CSV has no room for a second table."""
    lines = []
    for title, _, rows in _list_pairs(comparison, percent):
        tests = (
            f"{metric} differs by {gap}" + (f", p = {p[0]}" if p else "")
            for metric, _, _, gap, _, _, *p in rows
        )
        lines.append(f"{title}: {'; '.join(tests)}")
    return lines


def _list_pairs(
    comparison: Mapping[str, list[MethodComparison]], percent: bool
) -> Iterator[tuple[str, Sequence[str], list[list[str]]]]:
    """Yield the title, the headings and the rows of cells for each pair of methods."""
    for dataset, pairs in comparison.items():
        for pair in pairs:
            has_p = can_be_significant(pair)
            rows = []
            for row in pair["rows"]:
                scale = tables.get_column(row["metric"], percent).scale
                values = (row["first"], row["other"], row["difference"])
                numbers = [tables.format_metric(value, scale) for value in values]
                counts = (str(row["better"]), str(row["worse"]))
                p = [f"{row['p']:.4f}"] if has_p else []
                rows.append([row["heading"], *numbers, *counts, *p])
            title = f"{dataset}: {pair['first']} vs {pair['other']}, per video"
            title += "" if has_p else f" (a p-value needs {MIN_VIDEOS} videos)"
            yield tables.escape_name(title), (*_HEADINGS, "p") if has_p else _HEADINGS, rows


def _compare_metric(
    metric: Metric, first: Mapping[str, MetricRow], other: Mapping[str, MetricRow]
) -> MetricComparison | None:
    """Compare two methods, given their rows by video; None if no video has both values."""
    pairs = [
        (first[video][metric.key], other[video][metric.key])
        for video in first
        if video in other
        and first[video].get(metric.key) is not None
        and other[video].get(metric.key) is not None
    ]
    if not pairs:
        return None
    ours, theirs = np.array(pairs, np.float64).T
    gain = theirs - ours if metric.less else ours - theirs
    return {
        "metric": metric.key,
        "heading": metric.heading,
        "videos": len(pairs),
        "first": float(ours.mean()),
        "other": float(theirs.mean()),
        "difference": float(ours.mean() - theirs.mean()),
        "better": int((gain > 0).sum()),
        "worse": int((gain < 0).sum()),
        "p": compute_p_value(ours - theirs),
    }


def _sum_sign_patterns(values: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the sums of `values` (n,) for all 2^n sign patterns."""
    sums = np.zeros(1)
    for value in values:
        sums = np.concatenate([sums + value, sums - value])
    return sums
