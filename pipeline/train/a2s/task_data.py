"""Choose the datasets on which each task of A2S-v2 trains, and those on which it is tested.

As for the other networks, these are the user's choice, else the published datasets, else the
training splits of the manifest.
"""

from collections.abc import Collection, Mapping, Sequence

from vsodpipe.errors import DataError
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.models.networks._a2s_tasks import TASKS, parse_tasks

TaskDatasets = Mapping[str, tuple[str, ...]]
"""Task letter -> the names of its training sets, of which the manifest may lack some."""


def list_published_sets(code: str) -> TaskDatasets:
    """Return the authors' training sets for the tasks of `code`, such as `o` or `cdot`."""
    return {letter: task.train for letter, task in TASKS.items() if task in parse_tasks(code)}


def choose_training_sets(
    source: Source, published: TaskDatasets, chosen: Sequence[str] | None = None
) -> TaskDatasets:
    """Return the training sets of those `published` tasks for which the manifest has any.

    `chosen` is the user's `data.datasets`; if empty, it stands for all training splits. Raises
    DataError if no task has data.
    """
    present = set(source.names())
    by_task = {letter: names for letter, names in published.items() if present.intersection(names)}
    if by_task and chosen is None:
        return by_task
    splits = source.manifest.datasets
    if chosen:
        training = [source.split(name) for name in chosen if name in present]
    else:
        training = [split for split in splits if split.split == "train"]
        training = training or [split for split in splits if split.split is None]
        usable = [s for s in training if any(_has_inputs(s, letter) for letter in published)]
        # If videos only lack their flow, a later check says how to compute it.
        training = usable or [s for s in training if "o" in published and not s.is_still]
    if not training:
        wanted = chosen or [name for names in published.values() for name in names]
        raise DataError(
            f"{source.file}: task {''.join(published)} trains on {', '.join(wanted)}; the manifest "
            f"has {', '.join(source.names())}. Add a training split with the inputs of the task "
            "(for vsodpipe run: --with NAME)."
        )
    tasks = {split.dataset: _choose_task(split, published) for split in training}
    return {
        letter: tuple(name for name, task in tasks.items() if task == letter)
        for letter in published
        if letter in tasks.values()
    }


def list_test_sets(source: Source, letter: str, training: Collection[str]) -> list[str]:
    """Return the published test sets of a task, or else those beside the user's `training` sets."""
    published = [name for name in TASKS[letter].test if name in source.names()]
    if published or set(training) <= set(TASKS[letter].train):
        return published
    return [
        split.dataset
        for split in source.manifest.datasets
        if split.split != "train" and split.dataset not in training and _has_inputs(split, letter)
    ]


def _choose_task(split: Split, published: TaskDatasets) -> str:
    """Return the task that names a dataset, or else the one that uses most of its inputs."""

    def rank_task(letter: str) -> tuple[bool, bool, bool]:
        is_named = split.dataset in published[letter]
        return is_named, _has_inputs(split, letter), TASKS[letter].second is not None

    return max(published, key=rank_task)


def _has_inputs(split: Split, letter: str) -> bool:
    second = TASKS[letter].second
    return second is None or split.has_any(second)
