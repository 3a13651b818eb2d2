"""What a check of sources finds: the outdated data, the reason, and the remedy."""

from collections.abc import Sequence
from typing import NamedTuple


class Change(NamedTuple):
    """How a dataset or store is outdated."""

    location: str
    """The path of the outdated dataset, manifest or store, as messages show it."""
    reason: str
    commands: list[str]
    """Shell commands that update the data. Empty if the original command is unknown."""
    contradicts_folder: bool = False
    """Whether the store contradicts the dataset folder beside it. Loading then raises an error."""
    removed: Sequence[str] = ()
    """The videos that the commands take out of a dataset."""
    has_remedy: bool = False
    """Whether the `reason` ends with what to do, in place of `commands`."""

    def __str__(self) -> str:
        if self.has_remedy:
            return f"{self.location}: {self.reason}"
        return f"{self.location}: {self.reason}. {format_commands(self.commands)}"


def format_commands(commands: Sequence[str]) -> str:
    """Return the sentence of a message that proposes `commands`, or general advice if empty."""
    return f"Run: {' && '.join(commands)}" if commands else "Pack it again as you did before."
