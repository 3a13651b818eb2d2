"""Splits that attributes decide: `--hold-out EXPRESSION`, and the subjects of `--by`.

A *subject* is a value of the attribute of `--by`, such as a patient.
"""

import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from vsodpipe.attribute_names import name_flag
from vsodpipe.attribute_table import Value, format_value
from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import selection, where
from vsodpipe.stats.leaks import VideoKey
from vsodpipe.stats.video_attributes import VideoAttributes


def find_subjects(
    splits: Sequence[Split], name: str, attributes: VideoAttributes
) -> dict[VideoKey, str]:
    """Return the subject of each video. Raises DataError for a video without one."""
    attributes.require_name("--by", name)
    values = _list_values(splits, name, attributes)
    if lacking := [video for (_, video), value in values.items() if value is None]:
        raise DataError(
            f"--by {name}: is missing for {counted(len(lacking), 'video')} ({few(lacking, 3)}). "
            f"Complete the table, or leave them out with --where {name_flag(name)}"
        )
    return {key: _name_subject(value) for key, value in values.items() if value is not None}


def _list_values(
    splits: Sequence[Split], name: str, attributes: VideoAttributes
) -> dict[VideoKey, Value | None]:
    keys = ((split.dataset, video.name) for split in splits for video in split.videos)
    return {key: attributes.get_value(name, *key) for key in keys}


def _name_subject(value: Value) -> str:
    return format_value(int(value) if isinstance(value, float) and value.is_integer() else value)


def choose_by_expression(
    source: Source,
    splits: Sequence[Split],
    expression: where.Expression,
    attributes: VideoAttributes,
    reporter: Reporter,
) -> dict[str, set[str]]:
    """Return the videos of each of the `splits` for which `expression` holds.

    Raises UsageError if it is about frames, and DataError if it leaves a side empty.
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
        values = _list_values(splits, name, attributes)
        counts = Counter(values[key] for key, is_chosen in chosen.items() if not is_chosen)
        if missing_count := counts.pop(None, 0):
            reporter.warn(f"{counted(missing_count, 'video')} without {name} are for training.")
        shares = [f"{format_value(v)} ({n})" for v, n in counts.most_common() if v is not None]
        if shares:
            reporter.say(f"the training videos have {name} = {few(shares, 10)}")
    held_out = {s.dataset: {v.name for v in s.videos if chosen[s.dataset, v.name]} for s in splits}
    _warn_of_parted_recordings(splits, held_out, reporter)
    return held_out


def _warn_of_parted_recordings(
    splits: Sequence[Split], held_out: Mapping[str, Collection[str]], reporter: Reporter
) -> None:
    sides = defaultdict(set)
    for split in splits:
        for video in (video for video in split.videos if video.recording):
            sides[str(video.recording)].add(video.name in held_out[split.dataset])
    if parted := [recording for recording, found in sides.items() if len(found) > 1]:
        reporter.warn(f"train and val both have segments of {few(parted)}, as the table says.")


def check_subjects_whole(
    name: str, subjects: Mapping[VideoKey, str], held_out: Mapping[str, Collection[str]]
) -> None:
    """Raise DataError if a subject has videos on both sides."""
    sides = defaultdict(set)
    for (dataset, video), subject in subjects.items():
        sides[subject].add(video in held_out[dataset])
    if parted := [subject for subject, found in sides.items() if len(found) > 1]:
        raise DataError(
            f"--by {name}: train and val would both have {few(parted)}. Correct the table or "
            "--hold-out, or remove --by."
        )


def find_parted_subjects(
    splits: Sequence[Split], name: str, attributes: VideoAttributes
) -> Iterator[tuple[str, str]]:
    """Yield a video of each subject that is in several splits, and where the subject is else."""
    places: dict[str, dict[str | None, str]] = defaultdict(dict)
    for split in splits:
        for (dataset, video), value in _list_values([split], name, attributes).items():
            if value is not None:
                places[_name_subject(value)].setdefault(split.split, f"{dataset}/{video}")
    for subject, place_by_split in places.items():
        first, *others = place_by_split.values()
        for other in others:
            yield other, f"has the {name} {subject}, like {first}"


def warn_of_subjects(source: Source, name: str, reporter: Reporter) -> None:
    """Warn of subjects that are in several splits, and of subjects that may be the same."""
    attributes = VideoAttributes(list_datasets(source), Reporter(quiet=True))
    splits = source.manifest.datasets
    if leaks := [" ".join(leak) for leak in find_parted_subjects(splits, name, attributes)]:
        reporter.warn(
            f"{few(leaks, 3)}. Leave one of them out. Or join the data before it is split, by "
            f"naming its stores or datasets together with --hold-out and --by {name}."
        )
    values = _list_values(splits, name, attributes)
    if lacking := [video for (_, video), value in values.items() if value is None]:
        reporter.warn(
            f"no {name} is known for {counted(len(lacking), 'video')} ({few(lacking, 3)}), so "
            "nothing shows that the splits have different ones. Complete the table."
        )
    spellings = defaultdict(set)
    for subject in (_name_subject(value) for value in values.values() if value is not None):
        spellings[_simplify_spelling(subject)].add(subject)
    groups = sorted(sorted(map(ascii, group)) for group in spellings.values() if len(group) > 1)
    if groups:
        reporter.warn(
            f"--by {name} takes {few([' and '.join(group) for group in groups], 3)} for different "
            "values. If they are the same, spell them alike in the table."
        )


def _simplify_spelling(subject: str) -> str:
    """Return a text without its letter case, its Unicode form, and the leading zeros of numbers."""
    return re.sub(r"(?<![0-9.])0+(?=[0-9])", "", unicodedata.normalize("NFKC", subject).casefold())
