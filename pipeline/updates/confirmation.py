"""Stop an update whose frames and labels may have parted, until the user confirms it."""

import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import pairwise

from vsodpipe.errors import DataError, few, shell
from vsodpipe.updates.name_patterns import NamePatterns
from vsodpipe.updates.plan import IS_ABSENT

MAX_EXPLAINED = 10
"""Videos whose reasons the error gives."""
MAX_NAMED = 40
"""Videos that a printed command names one by one; for more, it has `*`."""
ABSENT = "which its sources no longer have"
"""The words by which a server knows the line of `describe_absent`."""
OVERWRITTEN = (
    "would get the values of the video that has its path now (after a renaming, first update "
    "without --attributes)"
)
"""The reason in a command that names only a table, and so follows no video to its new path."""
_REMEDY = "If they are right as they are"


class UnconfirmedError(DataError):
    """Some `videos` need `--confirm`. `propose_confirming` completes the message."""

    videos: Sequence[str] = ()


def require_confirmation(
    result: str,
    parted: Mapping[str, str],
    patterns: Iterable[str],
    list_aliases: Callable[[str], Collection[str]],
) -> None:
    """Raise UnconfirmedError unless the `patterns` of `--confirm` match all `parted` videos.

    `list_aliases` returns what else a video may be called, given its stored name.
    """
    confirmed = NamePatterns(patterns)
    names = [name for name in parted if not confirmed.matches(name, *list_aliases(name))]
    if not names:
        return
    reasons = [f"{name} {parted[name]}" for name in names[:MAX_EXPLAINED]]
    if len(names) > MAX_EXPLAINED:
        reasons.append(f"{len(names) - MAX_EXPLAINED} further videos are in doubt")
    remedy = "Put the masks, maps and rows of each video under its present name"
    if any(parted[name].startswith(IS_ABSENT) for name in names):
        remedy += ", or drop an absent one with --remove"
    error = UnconfirmedError(
        f"{result}: stays as it is, since frames and labels may have parted: {'; '.join(reasons)}. "
        f"{remedy}."
    )
    error.videos = names
    raise error


@contextmanager
def propose_confirming(format_command: Callable[[Sequence[str]], str]) -> Iterator[None]:
    """Add to an UnconfirmedError of the block the whole command, given its further patterns."""
    try:
        yield
    except UnconfirmedError as error:
        command = format_command(error.videos if len(error.videos) <= MAX_NAMED else ["*"])
        raise DataError(f"{error} {_REMEDY}: {command}") from error


def split_remedy(message: str) -> tuple[str, list[str]]:
    """Return a message up to the command of `propose_confirming`, and what that command confirms.

    A server reads its jobs' errors so, as their commands have paths of its own.
    """
    start, lead, command = message.partition(f"{_REMEDY}: ")
    words = pairwise(shlex.split(command))
    return start + lead, [value for flag, value in words if flag == "--confirm"]


def require_own_class(
    result: str, videos: Sequence[str], old: str, patterns: Iterable[str]
) -> None:
    """Raise UnconfirmedError for new `videos` whose `--class` differs from the `old` options."""
    confirmed = NamePatterns(patterns)
    if names := [name for name in videos if not confirmed.matches(name)]:
        error = UnconfirmedError(
            f"{result}: stays as it is, since its videos have {old}, and {few(names)} would get "
            "other classes. Leave out --class, or first repeat the command of the earlier videos "
            "with the new one."
        )
        error.videos = names
        raise error


def refuse_second_reading(result: str, absent: Sequence[str]) -> None:
    """Raise DataError for `absent` videos, which a changed `--class` or the like cannot reach."""
    if absent:
        raise DataError(
            f"{result}: stays as it is, since the masks of {few(absent)} would keep their old "
            "options, unlike the others. Restore the files of these videos, or first drop them "
            "with --remove."
        )


def refuse_unreached_masks(result: str, videos: Sequence[str]) -> None:
    """Raise DataError for the `videos` that a `--masks` for a whole result would leave out."""
    if videos:
        raise DataError(
            f"{result}: stays as it is, since --masks cannot reach {few(videos)}, whose whole "
            "source is gone. Restore it, or put the new masks in place of the old ones and run "
            "vsodpipe update. To change only the other videos, name their sources."
        )


def describe_gone(sources: Sequence[str]) -> str:
    """Return the end of the line of an update that has not found some `sources`."""
    verb = "is" if len(sources) == 1 else "are"
    return f"keeps what it has from {few(sources)}, which {verb} gone"


def describe_absent(result: str, names: Sequence[str], command: Sequence[object]) -> str:
    """Return the line that names absent videos, with the `command` completed to remove them."""
    words = [word for name in names[:MAX_NAMED] for word in ("--remove", name)]
    which = "them" if len(names) <= MAX_NAMED else f"the first {MAX_NAMED}"
    return f"{result} keeps {few(names)}, {ABSENT}. To remove {which}: {shell(*command, *words)}"
