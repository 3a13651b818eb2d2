"""Name the masks and maps that `import`, `pack` and `write_store` leave out or delete."""

from collections.abc import Iterable
from typing import NamedTuple

from vsodpipe.datasets.frame_selection import ANY_FRAME_FLAG
from vsodpipe.errors import counted, few
from vsodpipe.runtime.progress import Reporter


class ArrayCount(NamedTuple):
    """Numbers of frames, for the masks (`gt`) or for one map of a video."""

    video: str
    key: str
    given: int = 0
    """The frames for which the command got the array."""
    stored: int = 0
    """Those of them that are stored."""
    deleted: int = 0
    """The frames that had the array before the command, and now lack it."""


def report_losses(counts: Iterable[ArrayCount], reporter: Reporter) -> None:
    """Say once for each array what was given but not stored, and warn of what was deleted."""
    by_key: dict[str, list[ArrayCount]] = {}
    for count in counts:
        by_key.setdefault(count.key, []).append(count)
    for key, video_counts in by_key.items():
        noun = "mask" if key == "gt" else f"{key} map"
        if skipped := {c.video: c.given - c.stored for c in video_counts if c.given > c.stored}:
            reporter.say(
                f"note: {counted(sum(skipped.values()), noun)} left out, as {ANY_FRAME_FLAG} skips "
                f"their frames (in {few([*skipped])})."
            )
        if deleted := {c.video: c.deleted for c in video_counts if c.deleted}:
            reporter.warn(
                f"{counted(sum(deleted.values()), 'frame')} lost the {noun} that was stored (in "
                f"{few([*deleted])}), as the new {noun}s of a video replace all earlier ones. To "
                "keep these, pass them too."
            )
