"""`LabelReview`: the filter of `--class`, and the warnings that come up while labels are read.

The readers in `annotation_masks` fill one review for each source of labels. `report` then prints
each kind of finding once, not once for each frame.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.masks.mask_options import are_values
from vsodpipe.errors import DataError, few
from vsodpipe.io import text
from vsodpipe.runtime.progress import Reporter


@dataclass
class LabelReview:
    """Collects findings while labels are read.

    `label in review` returns whether a class is selected, and also adds it to `seen_classes`.
    """

    selected_classes: Sequence[str] = ()
    """The classes of `--class`; all classes count if there are none."""
    seen_classes: set[str] = field(default_factory=set)
    """The classes in the files."""
    untracked_classes: set[str] = field(default_factory=set)
    """Classes of which a frame has several shapes without the ID of a track."""
    covered_frames: list[str] = field(default_factory=list)
    """Frames in which shapes of the background hide all objects."""
    overlapping_files: list[str] = field(default_factory=list)
    """The name of the label file of each frame in which objects overlap."""
    unread_files: dict[Path, str] = field(default_factory=dict)
    """File -> why it gives no mask; an empty reason is not reported."""
    assumptions: list[str] = field(default_factory=list)
    """Warnings on how ambiguous labels were read."""
    omits_empty: bool = False
    """Whether the format cannot tell a frame without objects from a frame without labels."""
    cvat_videos: set[Path] = field(default_factory=set)
    """The exports whose images CVAT has taken from a video."""

    def __contains__(self, label: object) -> bool:
        """Return whether a class is selected, and remember that the labels have this class."""
        self.seen_classes.add(str(label))
        if not self.selected_classes:
            return True
        return normalise_label(str(label)) in map(normalise_label, self.selected_classes)

    def report(self, source: str, reporter: Reporter) -> None:
        """Print the findings. Raises DataError if `source` has none of the selected classes."""
        files_by_reason: dict[str, list[str]] = {}
        for file, reason in self.unread_files.items():
            if reason:
                files_by_reason.setdefault(reason, []).append(str(file))
        for reason, files in files_by_reason.items():
            reporter.warn(f"{few(files, 3)}: not read: {reason}.")
        seen_classes = sorted(self.seen_classes - {""})
        selected_classes = set(map(normalise_label, self.selected_classes))
        if not self.seen_classes and are_values(self.selected_classes):
            selected_classes = set()  # they are applied when the masks are decoded
        if selected_classes and selected_classes.isdisjoint(map(normalise_label, seen_classes)):
            classes = f"only {few(seen_classes)}" if seen_classes else "no names of classes"
            raise DataError(f"--class {' '.join(self.selected_classes)}: {source} has {classes}.")
        if len(seen_classes) > 1 and not self.selected_classes:
            reporter.say(
                f"note: {source}: objects of {few(seen_classes)}. To use only one, add --class."
            )
        for assumption in dict.fromkeys(self.assumptions):
            reporter.warn(f"{source}: {assumption}")
        if self.covered_frames:
            reporter.warn(
                f"{source}: shapes of the background hide all objects in "
                f"{few(self.covered_frames)}. Move these shapes below the objects, or delete them."
            )
        if self.overlapping_files:
            names = list(dict.fromkeys(self.overlapping_files))
            reporter.warn(f"{source}: {objects.describe_overlap(names)}")
        if self.untracked_classes:
            reporter.say(
                f"note: {source}: shapes of {few(sorted(self.untracked_classes))} have no track or "
                "group, so those of one class get one object ID."
            )


def normalise_label(label: str) -> str:
    """Return the name of a class in the form in which names are compared."""
    return text.make_name_key(label).casefold()
