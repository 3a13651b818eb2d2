"""Evaluate the saliency maps of one method, or reuse its scores while they are valid."""

import json
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.run.options import RunOptions
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import job as score_job
from vsodpipe.score import match_maps, saved
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.results import DatasetResult, EvalResult


@dataclass(frozen=True)
class Evaluation:
    """The result of one method on one dataset."""

    method: str
    folder: Folder
    scores: DatasetResult


def locate_scores(method: str, options: RunOptions) -> Path:
    """Return the file with the result of `vsodpipe eval` for `method`."""
    return options.folder / "scores" / f"{method.replace(' ', '-')}.json"


def load_evaluations(
    method: str, places: list[Path], source: Source, options: RunOptions, reporter: Reporter
) -> list[Evaluation] | None:
    """Return the saved results for the maps in `places`; None unless all are still valid."""
    evaluations = []
    for folder in match_maps.find_folders(places, [source]):
        scores = saved.load(folder, EvalOptions().of(folder), reporter)  # those of a run
        scores = scores or _load_scores(locate_scores(method, options), folder, reporter)
        if scores is None:
            return None
        marked = EvalOptions(allow_outdated=options.allow_outdated).mark(scores)
        evaluations.append(Evaluation(method, folder, marked))
    return evaluations


def evaluate_maps(
    method: str, places: list[Path], source: Source, options: RunOptions, reporter: Reporter
) -> list[Evaluation]:
    """Return the results for the maps in `places`, one folder for each dataset of `source`."""
    if evaluations := load_evaluations(method, places, source, options, reporter):
        return evaluations
    job = score_job.ScoreOptions(
        folders=places,
        manifest=[str(source.file)],
        form="json",
        workers=options.workers,
        allow_outdated=options.allow_outdated,
    )
    result: EvalResult = score_job.run(job, reporter).value
    write_bytes(locate_scores(method, options), json.dumps(result, indent=1).encode() + b"\n")
    (scores,) = result["methods"].values()
    return [
        Evaluation(method, folder, scores["datasets"][folder.dataset.name])
        for folder in match_maps.find_folders(places, [source])
    ]


def _load_scores(file: Path, folder: Folder, reporter: Reporter) -> DatasetResult | None:
    """Return the scores in `file`, unless maps, masks or protocol have changed."""
    protocol = json.loads(json.dumps(EvalOptions().of(folder).facts()))
    scores = None
    with suppress(DataError, KeyError, TypeError, ValueError, AttributeError):  # missing or corrupt
        (method,) = saved.read_result(file)["methods"].values()
        candidate = method["datasets"][folder.dataset.name]
        record = saved.build_record(folder)  # without inputs, a change would not show
        if candidate["protocol"] == protocol and candidate["record"] == record and record["inputs"]:
            scores = candidate
    if scores is None:
        return None
    return {**scores, "notes": saved.collect_notes(folder, reporter)}
