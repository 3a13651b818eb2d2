"""Keep the videos of an earlier `pack --remove` out of a store, as `import` does."""

from collections.abc import Collection
from typing import Any

from vsodpipe.errors import few
from vsodpipe.pack.source import ListContext
from vsodpipe.provenance.records.removed_videos import RemovedVideo


def keep_out(
    videos: Collection[RemovedVideo],
    context: ListContext[Any],
    remedy: str,
    *,
    is_alone: bool = False,
) -> set[RemovedVideo]:
    """Return those of the removed `videos` of a source that stay out, and tell the user.

    They return with `--force`, and if the command names no other video (`is_alone`).
    """
    if not videos:
        return set()
    names = few(sorted(video.name for video in videos))
    if context.is_forced or is_alone:
        context.reporter.say(f"note: the store gets back {names}, which --remove had taken out")
        return set()
    context.reporter.say(
        f"note: the store stays without {names}, even if the frames are new. "
        f"To undo a --remove, {remedy}."
    )
    return set(videos)
