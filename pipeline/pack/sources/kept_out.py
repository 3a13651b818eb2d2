"""Keep the videos of an earlier `pack --remove` out of a store, as `import` does."""

from collections.abc import Callable, Collection
from typing import Any

from vsodpipe.datasets.removal import describe_changed
from vsodpipe.errors import few
from vsodpipe.pack.source import ListContext
from vsodpipe.provenance.records.removed_videos import RemovedVideo


def keep_out(
    videos: Collection[RemovedVideo],
    context: ListContext[Any],
    remedy: str = "add --confirm with its full name",
    *,
    is_alone: bool = False,
    has_changed: Callable[[RemovedVideo], bool] = lambda _: False,
) -> set[RemovedVideo]:
    """Return those of the removed `videos` of a source that stay out, and tell the user.

    They return if the command names no other video (`is_alone`), or confirms them by name. A
    changed source may be an edit or another recording, so its video stays out with a warning.
    """
    if returning := [video for video in videos if is_alone or video.name in context.confirmed]:
        names = few(sorted(video.name for video in returning))
        context.reporter.say(f"note: the store gets back {names}, which --remove had taken out")
    videos = set(videos).difference(returning)
    if changed := set(filter(has_changed, videos)):
        context.reporter.warn(describe_changed("the store", [v.name for v in changed], remedy))
    if others := sorted(video.name for video in videos if video not in changed):
        context.reporter.say(
            f"note: the store stays without {few(others)}, even if the frames are new. "
            f"To undo a --remove, {remedy}."
        )
    return videos
