"""The scores that the papers of the networks report."""

import csv
import io
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.io.text import read_toml
from vsodpipe.run.options import Network


@dataclass(frozen=True)
class Quote:
    """The published scores of a network on a dataset."""

    method: str
    dataset: str
    source: str
    scores: dict[str, float]
    """By the key of the metric; the paper's headline comes first."""


def find_quote(network: Network, dataset: str) -> Quote | None:
    """Return the published scores of `network` on `dataset`; None if papers.toml has none."""
    key = f"{network.model} {network.task}" if network.task else network.model
    paper = read_toml(Path(__file__).with_suffix(".toml")).get(key, {})
    if not isinstance(paper.get(dataset), dict):
        return None
    return Quote(network.name, dataset, paper["source"], paper[dataset])


def format_csv(quotes: Sequence[Quote]) -> str:
    """Return `quotes` as a file for `vsodpipe report --quoted`."""
    metrics = list(dict.fromkeys(key for quote in quotes for key in quote.scores))
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(["method", "dataset", "source", *metrics])
    for quote in quotes:
        scores = (quote.scores.get(key, "") for key in metrics)
        writer.writerow([f"{quote.method} (paper)", quote.dataset, quote.source, *scores])
    return text.getvalue()
