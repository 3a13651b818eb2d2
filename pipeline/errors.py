"""Exceptions and the exit codes they lead to.

    VsodpipeError                exit 1   the work failed
    ├── UsageError               exit 2   unknown name, option or recipe key
    ├── DataError                exit 2   a file or folder is missing or invalid
    │   └── MissingFileError     exit 2   there is no file at a URL
    ├── RemoteError              exit 1   a server is unavailable, or a file changed while read
    │   └── RefusedError         exit 2   a server refuses the request
    ├── WeightsError             exit 2   weights are missing or do not match the network
    └── Interrupted              exit 130 stopped by the user

A message says what failed, what was expected, where, and what to do next. The URLs in it are
redacted.
"""

import errno
import os
import re
import shlex
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from numbers import Integral
from pathlib import Path, PurePath
from typing import Any
from urllib.parse import unquote

from vsodpipe.redaction import redact

_STORE_ROOT = re.compile(r"vsodpipe-store://[0-9a-f]{16}@([\w.~%-]*[\w~%-])")
"""The internal URL below which the frames of a store are files."""
_URL_START = re.compile(r"(?:[^=/]*=)?(?P<scheme>[A-Za-z][\w+.:-]+:)/(?P<second_slash>/)?")
"""The start of a URL, also in NAME=URL. A drive of Windows has only one letter."""

DOWNLOAD_FIRST = "Download it first."
"""The remedy for a URL in place of a file to read."""
WRITE_LOCALLY = "Write to a local path, and upload the result afterwards."
"""The remedy for a URL in place of a file to write."""
KEEP_DATA_ROOT_LOCAL = "Name a local data root, and give the URL of a store in place of a dataset."
"""The remedy for a URL in place of the data root."""


class VsodpipeError(Exception):
    """Base class of the errors that this package defines.

    The message is one line with the cause and a remedy. The subclasses in `vsodpipe.errors` are
    `UsageError`, `DataError`, `WeightsError` and `RemoteError`.

    Args:
        *args: The message.
        path: The file or folder that could not be read, if that is the cause.

    Examples:
        >>> import vsodpipe as vp
        >>> try:
        ...     vp.VideoDataset("no_such_dataset")
        ... except vp.VsodpipeError as error:
        ...     print(error.exit_code)
        2
    """

    exit_code = 1

    def __init__(self, *args: object, path: object = None) -> None:
        self.path = None if path is None else str(path)
        super().__init__(
            *(redact(_name_stores(arg)) if isinstance(arg, str) else arg for arg in args)
        )


def _name_stores(message: str) -> str:
    """Return `message` with the path or URL of each store in place of its internal one."""
    return _STORE_ROOT.sub(lambda root: unquote(root[1]), message)


class UsageError(VsodpipeError):
    """An unknown name, option or recipe key, or one that cannot be used here."""

    exit_code = 2


class DataError(VsodpipeError):
    """A file or folder is missing or invalid."""

    exit_code = 2


class MissingFileError(DataError):
    """There is no file at a URL: its server says so."""


class RemoteError(VsodpipeError):
    """A remote file cannot be read or written now. It is no DataError: the file may be fine."""


class RefusedError(RemoteError):
    """A server refuses a request, so that repeating it does not help."""

    exit_code = 2


class WeightsError(VsodpipeError):
    """Weights are missing or do not match the network."""

    exit_code = 2


class Interrupted(VsodpipeError):
    """Stopped by the user; the message says how to continue."""

    exit_code = 130


_SYSTEM_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EMFILE)
"""Write errors that the system causes, not a wrong path."""
_IN_USE_WINERRORS = (5, 32)
"""ERROR_ACCESS_DENIED and ERROR_SHARING_VIOLATION."""
IS_WINDOWS = os.name == "nt"
_QUOTED_PART = re.compile(r"""\$'([^']*)'|'[^']*'|"(?:[^"\\]|\\.)*\"""")
"""Group 1 is the text of `$'...'`. The other quotes match so that their contents do not."""
_PLAIN_WINDOWS_WORD = re.compile(r"[\w+=:./-]+")
"""What cmd.exe and PowerShell pass on without quotes."""


def unwritable(path: object, error: OSError) -> VsodpipeError:
    """Return the error for a `path` that could not be written because of `error`."""
    in_the_way = error.errno in (errno.EEXIST, errno.ENOTDIR)
    reason = "a file is in the way" if in_the_way else error.strerror or error
    message = f"{path}: cannot be written: {reason}."
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return VsodpipeError(f"{message} Free some space and run again.")
    if error.errno in _SYSTEM_ERRNOS:
        return VsodpipeError(f"{message} Fix this and run again.")
    if error.errno == errno.ENAMETOOLONG:  # results are named after their input
        return DataError(f"{message} Give the input a shorter name.")
    if is_in_use(error):
        return DataError(
            f"{message} Close the programs that have it open, or check the permissions, and run "
            "again."
        )
    remedy = "Choose" if in_the_way else "Check the permissions, or choose"
    return DataError(f"{message} {remedy} another folder.")


def format_notes(error: BaseException) -> str:
    """Return the notes of `error`, such as where it was raised, each after a comma."""
    return "".join(f", {note}" for note in getattr(error, "__notes__", ()))


def is_in_use(error: OSError) -> bool:
    """Return whether `error` is one that Windows gives for a file that a program has open."""
    return getattr(error, "winerror", None) in _IN_USE_WINERRORS


def unknown(kind: str, name: object, known: Iterable[str]) -> UsageError:
    """Return the error for an unknown `name` of some `kind`, such as "engine".

    The message lists the `known` names and suggests the most similar one.
    """
    names = sorted(known)
    hint = similar(name, names)
    return UsageError(f"unknown {kind} {name!r}.{hint} Known: {few(names, 60) or 'none'}.")


def similar(name: object, names: Sequence[str]) -> str:
    """Return ` Did you mean X?` for the one of `names` most similar to `name`, else ""."""
    closest = get_close_matches(str(name).lower(), [n.lower() for n in names], n=1, cutoff=0.5)
    return next((f" Did you mean {n}?" for n in names if closest and n.lower() == closest[0]), "")


def check_whole(name: str, value: object, least: int) -> None:
    """Raise UsageError unless `value`, the argument `name`, is an integer of at least `least`."""
    if not isinstance(value, Integral) or isinstance(value, bool) or value < least:
        raise UsageError(f"{name}: expected an integer of at least {least}, got {value!r}.")


def check_path(name: str, value: object, expected: str) -> None:
    """Raise UsageError unless `value`, the argument `name`, is a path.

    `expected` describes the file in the message.
    """
    if not isinstance(value, (str, os.PathLike)) or not isinstance(os.fspath(value), str):
        raise UsageError(f"{name}: expected {expected}, got {value!r}.")


def check_local(name: str, path: str | os.PathLike[str], remedy: str = DOWNLOAD_FIRST) -> None:
    """Raise UsageError with `remedy` if `path`, the value of argument `name`, is a URL."""
    text = os.fspath(path)
    url = _URL_START.match(text)
    # `Path` drops the second slash, but a folder such as `s3:` may really exist
    if url and (url["second_slash"] or not os.path.isdir(url["scheme"])):
        raise UsageError(f"{name} {text}: expected a local path, not a URL. {remedy}")


def check_suffix(option: str, file: Path, suffixes: Sequence[str]) -> None:
    """Raise UsageError unless `file`, the value of `option`, ends in one of `suffixes`."""
    if file.suffix.lower() not in suffixes:
        raise UsageError(f"{option} {file}: expected a file ending in {', '.join(suffixes)}.")


def names_of(name: str, value: Any, example: str) -> list[str]:
    """Return `value`, one string or several, as a list.

    Raises UsageError for anything else, with the argument's `name` and a valid `example`.
    """
    names = [value] if isinstance(value, str) else value
    if not isinstance(names, Iterable) or not all(isinstance(item, str) for item in names):
        raise UsageError(f"{name}: expected strings, such as {example}, got {value!r}.")
    return list(names)


def few(names: Sequence[str], most: int = 5) -> str:
    """Join up to `most` of the `names` for a message: `a, b and 3 more`."""
    more = f" and {len(names) - most} more" if len(names) > most else ""
    return ", ".join(names[:most]) + more


def counted(number: int, noun: str, verb: str = "") -> str:
    """Return `number` and `noun` in singular or plural: `1 frame`, `2 frames`.

    A `verb`, given in the plural, follows in the same number: `1 frame has`, `2 frames have`.
    """
    subject = f"{number} {noun}" if number == 1 else f"{number} {noun}s"
    if verb and number == 1:
        verb = {"are": "is", "have": "has", "match": "matches"}.get(verb, f"{verb}s")
    return f"{subject} {verb}" if verb else subject


def format_share(number: int, total: int, noun: str) -> str:
    """Return `2 of these 3 videos`, or `this video` if there is only one."""
    return f"this {noun}" if number == total == 1 else f"{number} of these {total} {noun}s"


def use_slashes(path: str) -> str:
    """Return a path of this system with `/` between its parts, as in URLs and manifests."""
    is_verbatim = path.startswith("\\\\?\\")  # such a path of Windows allows no slashes
    return path.replace("\\", "/") if IS_WINDOWS and not is_verbatim else path


def has_drive(name: str) -> bool:
    """Return whether this system reads `name` as a path on a drive, as Windows does with `d:a`."""
    return IS_WINDOWS and name[1:2] == ":"


def shell(*words: object) -> str:
    """Join `words` to a shell command, quoted and with unprintable characters escaped.

    Every command in a message or record is written with this function, which redacts its URLs.
    """
    texts = [redact(word.as_posix() if isinstance(word, PurePath) else str(word)) for word in words]
    quote = _quote_for_windows if IS_WINDOWS else shlex.quote
    return " ".join(quote(text) if text.isprintable() else _escape_word(text) for text in texts)


def split_shell(line: str) -> list[str]:
    """Return the words of a line that `shell` has written. Raises ValueError for an open quote."""

    def unescape(part: re.Match[str]) -> str:
        if part[1] is None:
            return part[0]
        data = part[1].encode().decode("unicode_escape").encode("latin-1")
        return shlex.quote(os.fsdecode(data))

    return shlex.split(_QUOTED_PART.sub(unescape, line))


def _quote_for_windows(word: str) -> str:
    """Quote a word in double quotes, as cmd.exe keeps single ones. `shlex.split` reads it, too."""
    if _PLAIN_WINDOWS_WORD.fullmatch(word):
        return word
    # backslashes only escape if a quote follows them
    escaped = re.sub(r'(\\+)(?="|\Z)', r"\1\1", word).replace('"', '\\"')
    return f'"{escaped}"'


def _escape_word(word: str) -> str:
    """Quote a word as `$'...'`, in which the shell expands escape sequences."""
    characters = (
        chr(byte) if 32 <= byte < 127 and byte not in b"'\\" else f"\\x{byte:02x}"
        for byte in os.fsencode(word)
    )
    return f"$'{''.join(characters)}'"
