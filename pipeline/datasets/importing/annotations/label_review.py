"""The classes to read from a source of labels, and what to tell the user about that source."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe.datasets.masks import objects
from vsodpipe.errors import DataError, few
from vsodpipe.io import text
from vsodpipe.runtime.progress import Reporter


@dataclass
class LabelReview:
    """Collects findings while labels are read. `label in review` says whether a class is chosen."""

    chosen: Sequence[str] = ()
    """The classes of `--class`; all classes count if there are none."""
    seen: set[str] = field(default_factory=set)
    """The classes in the files."""
    untracked: set[str] = field(default_factory=set)
    """Classes of which a frame has several shapes without the ID of a track."""
    covered: list[str] = field(default_factory=list)
    """Frames in which shapes of the background hide all objects."""
    overlapping: list[str] = field(default_factory=list)
    """The name of the label file of each frame in which objects overlap."""
    unread: dict[Path, str] = field(default_factory=dict)
    """File -> why it gives no mask; an empty reason is not reported."""
    assumptions: list[str] = field(default_factory=list)
    omits_empty: bool = False
    """Whether the format cannot tell a frame without objects from a frame without labels."""

    def __contains__(self, label: object) -> bool:
        self.seen.add(str(label))
        return not self.chosen or normalise_label(str(label)) in map(normalise_label, self.chosen)

    def report(self, source: str, reporter: Reporter) -> None:
        """Report the findings. Raises DataError if `source` has none of the chosen classes."""
        for reason in filter(None, dict.fromkeys(self.unread.values())):
            files = [str(file) for file in self.unread if self.unread[file] == reason]
            reporter.warn(f"{few(files, 3)}: not read: {reason}.")
        seen = sorted(self.seen - {""})
        chosen = set(map(normalise_label, self.chosen))
        if chosen and chosen.isdisjoint(map(normalise_label, seen)):
            classes = f"only {few(seen)}" if seen else "no names of classes"
            raise DataError(f"--class {' '.join(self.chosen)}: {source} has {classes}.")
        if len(seen) > 1 and not self.chosen:
            reporter.say(f"note: {source}: objects of {few(seen)}. To use only one, add --class.")
        for assumption in dict.fromkeys(self.assumptions):
            reporter.warn(f"{source}: {assumption}")
        if self.covered:
            reporter.warn(
                f"{source}: shapes of the background hide all objects in {few(self.covered)}. "
                "Move these shapes below the objects, or delete them."
            )
        if self.overlapping:
            names = list(dict.fromkeys(self.overlapping))
            reporter.warn(f"{source}: {objects.describe_overlap(names)}")
        if self.untracked:
            reporter.say(
                f"note: {source}: shapes of {few(sorted(self.untracked))} have no track or group, "
                "so those of one class get one object ID."
            )


def normalise_label(label: str) -> str:
    """Return the name of a class in the form in which names are compared."""
    return text.make_name_key(label).casefold()
