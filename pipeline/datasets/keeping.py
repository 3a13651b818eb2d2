"""The gate before an update drops or replaces stored videos: no update destroys the only copy.

`pack` and `import` list these videos under their lock, and pass them to `release_videos`:

    the user has given the frames up                  they go
    their source exists unchanged, or it is a cache   they go, and are counted
    they may exist nowhere else                       they are set aside first

The frames that a server has received pass the same gate, since `io.links` first hands them to the
dataset that links to them.
"""

import glob
import hashlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from rich import filesize

from vsodpipe import record_files
from vsodpipe.errors import DataError, VsodpipeError, counted, few, shell, unwritable
from vsodpipe.io import derived, set_aside
from vsodpipe.io.files import shorten_location
from vsodpipe.io.fingerprints import combine_digests
from vsodpipe.io.inventory import KEY, FileInventory, digest_files
from vsodpipe.io.replacement import Files, OldResult
from vsodpipe.runtime.option_fields import format_flags
from vsodpipe.runtime.progress import Reporter

_HASH_CHARACTERS = 8


class OutgoingVideo(NamedTuple):
    """A stored video whose frames an update is about to drop or replace."""

    name: str
    is_given_up: bool
    is_recoverable: Callable[[], bool]
    """Returns whether its frames can be made again. It may read all source files."""
    has_successor: bool = True
    """Whether a video of its name takes its place. `--force` gives up only such a video."""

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
    copy_aside: Callable[[Sequence[str]], SetAside],
    reporter: Reporter,
) -> None:
    """Make it safe to drop `videos` from a store or dataset.

    If `copy_aside` fails, this raises VsodpipeError, and the caller must leave `result` as it is.
    """
    recoverable: list[str] = []
    endangered: list[str] = []
    replaced = set()
    for video in videos:
        if video.has_successor:
            replaced.add(video.name)
        if video.is_endangered():
            endangered.append(video.name)
        elif not video.is_given_up:
            recoverable.append(video.name)
    if endangered:
        subject = f"the old frames of {counted(len(endangered), 'video')} ({few(endangered)})"
        try:
            aside = copy_aside(endangered)
        except (VsodpipeError, OSError) as error:
            cause = error
            if not isinstance(cause, VsodpipeError):
                cause = unwritable(cause.filename or record_files.SET_ASIDE, cause)
            remedy = "add --force"
            if dropped := [name for name in endangered if name not in replaced]:
                remedy = f"add {shell(*format_flags({'remove': dropped}))}"
                remedy += " --force" if len(dropped) < len(endangered) else ""
            refusal = VsodpipeError(
                f"{result}: stays as it is, since {subject} may exist nowhere else, and cannot be "
                f"set aside: {cause} To give them up, {remedy}."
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


def describe_old_flow(record_file: Path, files: Files) -> OldResult:
    """Return which of the `files` of a video's flow `vsodpipe flow` has written.

    Earlier releases have recorded one hash of all these files. If it fits, none was edited.
    """
    record = derived.Record("", {}, {})
    with suppress(DataError):
        record = derived.read_record(record_file) or record
    if KEY in record.made:
        return derived.describe_old_result(record_file, ())
    flow_files = {name: file for name, file in files.items() if _is_flow_file(name, record)}
    digests = digest_files(flow_files)
    if combine_digests(digests) == record.made.get("content"):
        return OldResult(inventory=FileInventory.take(flow_files, digests))
    return OldResult(is_doubtful=flow_files.__contains__)


def _is_flow_file(name: str, record: derived.Record) -> bool:
    path = Path(name)
    if path.parts[0].endswith(".zarr"):
        return not path.name.startswith(".")
    is_frame = path.stem in record.inputs or path.stem.isdecimal() or not record.inputs
    return is_frame and path.suffix in (".jpg", ".png", ".flo")


def name_aside(result_name: str, fingerprints: object, kind: str = "old") -> str:
    """Return where videos or labels are set aside, relative to the folder of their result.

    The name has a hash of their `fingerprints`, so that a repeated update finds its earlier copy.
    """
    content_hash = hashlib.sha256(ascii(fingerprints).encode()).hexdigest()[:_HASH_CHARACTERS]
    return set_aside.name_aside(result_name, kind, content_hash)


def match_old_videos(result_name: str) -> str:
    """Return a glob for all videos that a result has set aside, with or without a date."""
    any_hash = "[0-9a-f]" * _HASH_CHARACTERS
    return f"{record_files.SET_ASIDE}/old-*{any_hash}_{glob.escape(result_name)}"


def prepare_aside_root(folder: str) -> None:
    """Do `set_aside.prepare_aside_root`, unless the `folder` is a URL. Raises VsodpipeError."""
    if "://" not in folder:
        try:
            set_aside.prepare_aside_root(Path(folder))
        except OSError as error:
            raise unwritable(Path(folder, record_files.SET_ASIDE), error) from error
