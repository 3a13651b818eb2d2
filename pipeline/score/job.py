"""What `vsodpipe eval` does: scores of saliency maps, with curves and comparisons."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from vsodpipe.errors import UsageError, shell
from vsodpipe.manifest.open import open_manifest
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import (
    attributes,
    curves,
    evaluate,
    match_maps,
    protocols,
    saved,
    significance,
    tables,
)
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.score.protocols import Metric


@dataclass(frozen=True, kw_only=True)
class ScoreOptions(EvalOptions):
    """Which maps to score, how, and what to add."""

    folders: Sequence[Path]
    """Folders or archives of maps: one per method, dataset or video."""
    manifest: Sequence[str]
    masks_as: str | None = None
    """What counts as foreground in the masks; by default it is detected."""
    metric: Sequence[str] = ()
    """The metrics to show and compare; by default those of the protocol."""
    form: str = "table"
    """How the scores are printed: table, json, csv, markdown or latex."""
    workers: int | None = None
    curves: Path | None = None
    """File for a plot of the curves."""
    attributes: Path | None = None
    """List of the attributes of each video, for scores per attribute."""
    compare: bool = False
    """Test whether the first method differs from the others."""


def run(options: ScoreOptions, reporter: Reporter) -> Outcome:
    """Score maps against the masks of manifests; the value is that of `evaluate`."""
    if options.curves is not None:
        curves.check(options.curves)
    metrics = [protocols.metric(name) for name in options.metric]
    lists = attributes.read(options.attributes) if options.attributes else None
    sources = [
        open_manifest(place, reporter, masks_as=options.masks_as) for place in options.manifest
    ]
    folders = match_maps.find(options.folders, sources, reporter)
    if options.compare and len({folder.split.dataset for folder in folders}) == len(folders):
        raise UsageError("--compare needs maps of at least two methods for the same data set.")
    used = [options.of(folder) for folder in folders]
    for metric in metrics:
        if not any(protocol.defines(metric) for protocol in used):
            names = ", ".join(dict.fromkeys(protocol.name for protocol in used))
            raise UsageError(f"--metric {metric.key}: not defined by the protocol {names}.")
    result = evaluate.evaluate(folders, options, reporter)
    if lists is not None:
        attributes.add(result, lists)
    if options.compare:
        result["comparison"] = significance.compare(result, metrics)
    files = saved.save(result)
    if options.curves is not None:
        curves.draw(result, options.curves)
        files.append(options.curves)
    manifests = [word for place in options.manifest for word in ("--manifest", place)]
    report = shell("vsodpipe", "report", *options.folders, *manifests, *options.words)
    return Outcome(
        result,
        tuple(f"wrote {file}" for file in files),
        "" if options.masks_as else report,  # which would read the masks in another way
        shown=_shown(result, options.form, metrics),
    )


def _shown(result: dict[str, Any], form: str, metrics: Sequence[Metric]) -> tuple[Any, ...]:
    """Return the result as texts or tables."""
    texts = {"csv": tables.as_csv, "markdown": tables.as_markdown, "latex": tables.as_latex}
    if form in texts:
        return (texts[form](result, metrics).rstrip("\n"),)
    if form == "json":
        return (json.dumps(result, indent=1),)
    return *tables.terminal(result, metrics), *significance.terminal(result.get("comparison", {}))
