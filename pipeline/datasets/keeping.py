"""The gate before an update drops or replaces stored videos: no update destroys the only copy.

`pack` and `import` list these videos under their lock, and pass them to `release_videos`:

    the user has given the frames up                  they go
    their source exists unchanged, or it is a cache   they go, and are counted
    they may exist nowhere else                       they are set aside first

The frames that a server has received pass the same gate, since `io.links` first hands them to the
dataset that links to them.
"""

import hashlib
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from rich import filesize

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError, counted, few, unwritable
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter

ANY_CONTENT = "?" * 8
"""In place of a hash, this makes `name_aside` a glob for all that a result has set aside."""


class OutgoingVideo(NamedTuple):
    """A stored video whose frames an update is about to drop or replace."""

    name: str
    is_given_up: bool
    is_recoverable: Callable[[], bool]
    """Returns whether its frames can be made again. It may read all source files."""

    def is_endangered(self) -> bool:
        return not (self.is_given_up or self.is_recoverable())


class SetAside(NamedTuple):
    """A store or dataset folder with the old videos of a result."""

    location: str
    bytes: int
    command: str
    """A shell command that uses the old and the new videos together."""


def release_videos(
    result: str,
    videos: Iterable[OutgoingVideo],
    set_aside: Callable[[Sequence[str]], SetAside],
    reporter: Reporter,
) -> None:
    """Make it safe to drop `videos` from a store or dataset.

    If `set_aside` fails, this raises VsodpipeError, and the caller must leave `result` as it is.
    """
    recoverable: list[str] = []
    endangered: list[str] = []
    for video in videos:
        if video.is_endangered():
            endangered.append(video.name)
        elif not video.is_given_up:
            recoverable.append(video.name)
    if endangered:
        subject = f"the old frames of {counted(len(endangered), 'video')} ({few(endangered)})"
        try:
            aside = set_aside(endangered)
        except (VsodpipeError, OSError) as error:
            cause = error
            if not isinstance(cause, VsodpipeError):
                cause = unwritable(cause.filename or record_files.SET_ASIDE, cause)
            refusal = VsodpipeError(
                f"{result}: stays as it is, since {subject} may exist nowhere else, and cannot be "
                f"set aside: {cause} To give them up, take them out with --remove first."
            )
            refusal.exit_code = cause.exit_code
            raise refusal from error
        reporter.warn(
            f"{result}: {subject} may exist nowhere else, so they are set aside in "
            f"{shorten_location(aside.location)} ({filesize.decimal(aside.bytes)}). Delete that "
            f"if you do not need them. To use old and new videos together: {aside.command}"
        )
    if recoverable:
        reporter.say(
            f"note: {result}: drops or replaces {counted(len(recoverable), 'video')} that can be "
            f"made again: {few(recoverable)}"
        )


def warn_of_old_maps(key: str, videos: Sequence[str], reporter: Reporter) -> None:
    """Warn that `videos`, if there are any, have new frames but the same files of a map."""
    if videos:
        reporter.warn(
            f"the frames of {few(videos)} have changed, but not the files of --map {key}. If these "
            "are other videos now, replace those files too, and repeat the command."
        )


def hash_content(fingerprints: object) -> str:
    """Return the hash for `name_aside`. A repeated update thus finds its earlier copy."""
    return hashlib.sha256(ascii(fingerprints).encode()).hexdigest()[: len(ANY_CONTENT)]


def name_aside(result_name: str, content_hash: str, age: str = "old") -> str:
    """Return where videos are set aside, relative to the folder in which their result lies.

    The name ends like that of the result, which says its split, as in `cars_val.zarr`.
    """
    return f"{record_files.SET_ASIDE}/{age}-{content_hash}_{result_name}"
