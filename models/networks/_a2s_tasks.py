"""The four tasks of A2S-v2, with the authors' codes for tasks and datasets.

c is RGB, d RGB-D, o video (o for optical flow), t RGB-T. `cdot` trains stage 1 on all of them. Two
letters select datasets: the task, and r for training or e for testing, such as `de`.
"""

import tomllib
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from pydantic import TypeAdapter

from vsodpipe.errors import unknown


@dataclass(frozen=True, kw_only=True)
class A2STask:
    """One task: its training and test data, and the network of stage 2."""

    second: str | None = None
    """Sample key of the second input besides RGB."""
    network: str
    """Network of stage 2; stage 1 is always a2s."""
    train: tuple[str, ...]
    test: tuple[str, ...]


TASKS = TypeAdapter(dict[str, A2STask]).validate_python(
    tomllib.loads(Path(__file__).with_name("a2s_tasks.toml").read_text("utf-8"))
)
"""Task letter -> task, in the order used for joint training."""


def parse_tasks(code: str) -> tuple[A2STask, ...]:
    """Return the tasks of `code`, one letter each (`o`, `cdot`), in the fixed order.

    Raises UsageError for an empty code and for unknown or repeated letters.
    """
    if not code or not set(code) <= set(TASKS) or len(set(code)) < len(code):
        raise unknown("task", code, (*TASKS, "".join(TASKS)))
    return tuple(task for letter, task in TASKS.items() if letter in code)


def expand_dataset_code(code: str) -> tuple[str, ...]:
    """Return the datasets of a two-letter code, such as `cr`; empty for other names."""
    if len(code) != 2 or code[0] not in TASKS or code[1] not in "re":
        return ()
    task = TASKS[code[0]]
    return task.train if code[1] == "r" else task.test


def name_pseudo_dataset(dataset: str, beside: Collection[str] = ()) -> str:
    """Return the name of a training set with pseudo labels (DUTS_train: DUTS_pseudo).

    The whole name is kept if the datasets that are labelled `beside` it would share a name.
    """
    stems = {name: name.rpartition("_")[0] or name for name in (dataset, *beside)}
    is_unique = len(set(stems.values())) == len(stems)
    return f"{stems[dataset] if is_unique else dataset}_pseudo"
