"""How a result differs from what it was made from, and which data a caller is about to read."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from vsodpipe.updates import remedy
from vsodpipe.updates.plan import UpdatePlan


class Usage(NamedTuple):
    """The data that is read. None stands for all keys or videos."""

    keys: frozenset[str] | None = None
    """`img`, `gt`, `flow`, and the names of maps and attributes."""
    videos: frozenset[str] | None = None

    def reads(self, key: str) -> bool:
        return self.keys is None or key in self.keys

    def add_keys(self, keys: Collection[str]) -> Usage:
        return self if self.keys is None else self._replace(keys=self.keys.union(keys))


@dataclass(frozen=True)
class Change:
    """A reason why a dataset, manifest or store needs an update."""

    reason: str
    commands: Sequence[str]
    """The shell commands of the update. Empty if the result has not recorded them."""
    plan: UpdatePlan | None = None
    """The videos and keys that it concerns; None for all."""
    lost: Sequence[str] = ()
    """The videos that the commands remove, although the user has not asked for that."""

    def outdates(self, usage: Usage) -> bool:
        """Return whether the update would alter the data of `usage`."""
        if self.plan is None:
            return True
        return not self.plan.still_fitting.issuperset(
            self.plan.list_outdated(usage.keys, usage.videos)
        )

    @property
    def has_new_videos(self) -> bool:
        """Whether videos were added, or may have taken the place of stored ones."""
        return self.plan is not None and bool(self.plan.added or self.plan.still_fitting)

    def format_remedy(self, location: str) -> str:
        """Return the end of a message about the result at `location`, which this outdates."""
        return remedy.format_remedy(location, self.lost) if self.commands else remedy.UNRECORDED
