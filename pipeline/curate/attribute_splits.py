"""Splits that attributes decide: `--hold-out EXPRESSION`, and the subjects of `--by`.

A *subject* is a value of the attribute of `--by`, such as a patient.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from vsodpipe.attribute_names import name_flag
from vsodpipe.attribute_table import Value, format_value
from vsodpipe.errors import DataError, UsageError, counted, few, shell
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import selection, where
from vsodpipe.stats.subjects import VideoKey, find_subjects
from vsodpipe.stats.video_attributes import VideoAttributes

TEST_VALUES = ("test", "testing")
"""The values by which tables mark test data, which must not become training data."""


def require_subjects(
    splits: Sequence[Split], name: str, attributes: VideoAttributes
) -> dict[VideoKey, str]:
    """Return the subject of each video. Raises DataError for a video without one."""
    attributes.require_name("--by", name)
    subjects = find_subjects(splits, name, attributes)
    if lacking := _list_videos_without(splits, subjects):
        raise DataError(
            f"--by {name}: is missing for {counted(len(lacking), 'video')} ({few(lacking, 3)}). "
            f"Complete the table, or leave them out with --where {name_flag(name)}"
        )
    return subjects


def _list_videos_without(splits: Sequence[Split], subjects: Mapping[VideoKey, str]) -> list[str]:
    return [v.name for s in splits for v in s.videos if (s.dataset, v.name) not in subjects]


def choose_by_expression(
    source: Source,
    splits: Sequence[Split],
    expression: where.Expression,
    attributes: VideoAttributes,
    reporter: Reporter,
) -> dict[str, set[str]]:
    """Return the videos of each of the `splits` for which `expression` holds.

    Raises UsageError if it is about frames, and DataError if it leaves a side empty, or if test
    videos or videos without a value would become training data.
    """
    title = f"--hold-out {expression.text!r}"
    if not where.is_about_videos(expression):
        raise UsageError(
            f"{title}: splits whole videos, so it takes only attributes, dataset and video. To "
            "select frames, use --where."
        )
    training = replace(source, manifest=source.manifest.model_copy(update={"datasets": splits}))
    chosen = selection.evaluate_videos(training, expression)
    if all(chosen.values()) or not any(chosen.values()):
        share = "all" if any(chosen.values()) else "none"
        raise DataError(
            f"{title}: holds for {share} of the {counted(len(chosen), 'video')}, so one side would "
            "be empty. Change it."
        )
    for name in expression.attributes:
        counts = Counter(
            attributes.get_value(name, *key) for key, is_chosen in chosen.items() if not is_chosen
        )
        _check_training_values(expression, name, counts)
        shares = [f"{format_value(v)} ({n})" for v, n in counts.most_common() if v is not None]
        if shares:
            reporter.say(f"the training videos have {name} = {few(shares, 10)}")
    return {s.dataset: {v.name for v in s.videos if chosen[s.dataset, v.name]} for s in splits}


def _check_training_values(
    expression: where.Expression, name: str, counts: Mapping[Value | None, int]
) -> None:
    """Raise DataError unless videos with these values of an attribute are surely for training."""
    title = f"--hold-out {expression.text!r}"
    flag = name_flag(name)
    if None in counts and flag not in expression.attributes:
        explicit = shell("--hold-out", f"{flag} and ({expression.text})")
        raise DataError(
            f"{title}: {name} is missing for {counted(counts[None], 'video')}. Leave them out "
            f"with --where {flag}, or train on them with {explicit}"
        )
    for value, count in counts.items():
        if isinstance(value, str) and value.casefold() in TEST_VALUES:
            condition = f"{name} != {value!r}"
            raise DataError(
                f"{title}: would train on {counted(count, 'video')} whose {name} is {value}. "
                f'Leave them out with --where "{condition}"'
            )


def warn_of_unknown_subjects(source: Source, name: str, reporter: Reporter) -> None:
    """Warn of videos without a subject, such as those of a dataset that is joined to a split."""
    attributes = VideoAttributes(list_datasets(source))
    splits = source.manifest.datasets
    if lacking := _list_videos_without(splits, find_subjects(splits, name, attributes)):
        reporter.warn(
            f"no {name} is known for {counted(len(lacking), 'video')} ({few(lacking, 3)}), so "
            "nothing shows that the splits have different ones. Complete the table."
        )
