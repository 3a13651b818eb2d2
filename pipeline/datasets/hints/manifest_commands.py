"""The command that a manifest has recorded, which `update` runs whenever it is outdated.

A selection has its commands in `made_by`, and a manifest of lists or of a published layout in
`converted_by`. For whole datasets and stores, `name` and `root` are the arguments of the command.

`flows` needs these hints but may not import `manifest`, so this module reads the JSON itself.
"""

import json
import os
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import groupby, pairwise, takewhile
from pathlib import Path
from typing import Any, BinaryIO, TypedDict, cast, get_origin, get_type_hints

from vsodpipe.datasets import catalogue
from vsodpipe.errors import shell, split_shell, use_slashes
from vsodpipe.io.files import shorten_path
from vsodpipe.updates import remedy

MANIFESTS = Path("manifests")
"""The default folder of manifests."""
_HEAD_BYTES = 2**15
"""Bytes that are read first of a manifest: usually enough for all fields before `datasets`."""
_TAIL_BYTES = 64
_MANIFEST_COMMAND = ["vsodpipe", "manifest"]
_FIELD_START = re.compile(r'\s*[{,]\s*("(?:[^"\\]|\\.)*")\s*:\s*')
"""Matches a JSON object up to the value of its next field. Group 1 is the key."""


class ManifestHead(TypedDict, total=False):
    """The fields of a manifest besides `datasets`; see `manifest.schema`."""

    version: int
    name: str
    root: str
    store: str
    made_by: str
    made_with: dict[str, Any]
    converted_by: str


_HEAD_TYPES = {key: get_origin(kind) or kind for key, kind in get_type_hints(ManifestHead).items()}


def read_head(file: Path) -> ManifestHead:
    """Return the fields of a manifest besides `datasets`; empty if `file` is not a manifest."""
    with suppress(OSError, ValueError, RecursionError), open(file, "rb") as stream:
        values = _read_leading_fields(stream)
        if values is None:
            stream.seek(0)
            values = json.load(stream)
        if isinstance(values, dict) and isinstance(values.get("root"), str):
            keys = (key for key, kind in _HEAD_TYPES.items() if isinstance(values.get(key), kind))
            return cast(ManifestHead, {key: values[key] for key in keys})
    return {}


def _read_leading_fields(stream: BinaryIO) -> dict[str, Any] | None:
    """Return the fields before `datasets`, which can take hundreds of MB and is not parsed.

    Returns None if there may be further fields, as after a formatter has sorted the keys.
    """
    start = stream.read(_HEAD_BYTES)
    text = start.decode(json.detect_encoding(start), errors="replace")
    values: dict[str, Any] = {}
    position = 0
    while field := _FIELD_START.match(text, position):
        key = json.loads(field[1])
        if key == "datasets":  # the only list in a manifest, and so the last if a list ends it
            stream.seek(max(0, stream.seek(0, os.SEEK_END) - _TAIL_BYTES))
            return values if b"".join(stream.read().split()).endswith(b"]}") else None
        if key not in _HEAD_TYPES:  # some other JSON file, which may be large too
            return {}
        try:
            values[key], position = json.JSONDecoder().raw_decode(text, field.end())
        except ValueError:  # the value goes on behind `start`
            return None
    return None if values else {}


def list_out_option(folder: Path) -> tuple[object, ...]:
    """Return the `--out` option of `vsodpipe manifest`, () if `folder` is the default."""
    folder = shorten_path(folder)
    return () if folder == MANIFESTS else ("--out", folder)


def split_commands(made_by: object) -> list[list[str]]:
    """Split recorded commands, joined by `&&`, into the words of each command.

    The result is empty unless all are `vsodpipe manifest` without `--out`, so that a stranger's
    manifest cannot make `update` run other commands, or write elsewhere.
    """
    with suppress(ValueError):
        words = split_shell(made_by) if isinstance(made_by, str) else []
        groups = groupby(words, lambda word: word == "&&")
        commands = [list(group) for is_separator, group in groups if not is_separator]
        has_out = any(word.partition("=")[0] == "--out" for word in words)
        if not has_out and all(command[:2] == _MANIFEST_COMMAND for command in commands):
            return commands
    return []


def list_commands(file: Path) -> list[str]:
    """Return the commands that rewrite the input manifests of `file`, and then `file` itself.

    A manifest that was copied or renamed has none, since they would overwrite another file.
    """
    commands = list(_walk_commands(file, visited=set()))
    if not (commands and commands[-1][1]):
        return []
    return [shell(*words) for words, is_own in commands if is_own]


def list_recorded_words(file: Path) -> list[list[str]]:
    """Return the words of the commands that have made `file` and its input manifests."""
    return [words for words, _ in _walk_commands(file, visited=set())]


def format_command(file: Path) -> str:
    """Return these commands as one shell line; empty if `file` is no manifest."""
    return " && ".join(list_commands(file))


def propose_rewriting(file: Path | None) -> str:
    """Return the last sentence of a message about an outdated manifest; None is one at a URL."""
    return remedy.format_remedy(file) if file and list_commands(file) else remedy.UNRECORDED


def find_other_project(file: Path) -> Path | None:
    """Return the project of a manifest, unless its recorded commands work in this folder.

    Their names and paths are those of the project, and could mean other data here.
    """
    head = read_head(file)
    folder = Path(os.path.realpath(file.parent))
    if folder.name != MANIFESTS.name or folder == Path(os.path.realpath(MANIFESTS)):
        return None
    if not (commands := split_commands(head.get("made_by") or head.get("converted_by"))):
        return None
    root = (folder / head["root"]).resolve()
    named_roots = (Path(value) for flag, value in pairwise(commands[-1]) if flag == "--data")
    if any(named.resolve() == root for named in named_roots):
        return None
    return folder.parent if root.is_relative_to(folder.parent) else None


def find_selection(datasets: Collection[str], root: Path) -> Path | None:
    """Return the newest selection in the default folder that has files of these `datasets`."""
    selections = [file for file in MANIFESTS.glob("*.json") if "made_by" in read_head(file)]
    selections.sort(key=lambda file: file.stat().st_mtime_ns, reverse=True)
    return next((file for file in selections if _has_any_dataset(file, datasets, root)), None)


def _has_any_dataset(file: Path, datasets: Collection[str], root: Path) -> bool:
    """Return whether a manifest lists the folder of any of `datasets` in the data root `root`."""
    head = read_head(file)
    if "store" in head or not root.resolve().is_relative_to((file.parent / head["root"]).resolve()):
        return False
    with suppress(OSError, ValueError, RecursionError, KeyError, TypeError, AttributeError):
        splits = json.loads(file.read_bytes())["datasets"]
        # A split that is held out has its own name, and its `origin` has the files.
        return any((split.get("origin") or split["dataset"]) in datasets for split in splits)
    return False


def format_conversion(lists: Sequence[Path]) -> str:
    """Return the command that converts txt `lists` to a manifest.

    If a list lies in the default output folder, the command writes to a subfolder, so that the list
    is not overwritten.
    """
    would_overwrite = any(
        os.path.realpath(file.parent) == os.path.realpath(MANIFESTS) for file in lists
    )
    out_option = ("--out", MANIFESTS / "with_flow") if would_overwrite else ()
    return shell(*_MANIFEST_COMMAND, *lists, *out_option)


def _walk_commands(file: Path, visited: set[str]) -> Iterator[tuple[list[str], bool]]:
    """Yield the commands that rewrite `file`, after those of the manifests that it was made from.

    Each comes with whether it writes the file that has recorded it.
    `visited` collects the real paths of the manifests, so that each is handled only once.
    """
    if os.path.realpath(file) in visited:
        return
    visited.add(os.path.realpath(file))
    head = read_head(file)
    out_option = [use_slashes(str(word)) for word in list_out_option(file.parent)]
    is_own = head.get("name") == file.stem
    if "made_by" in head:  # a selection
        for words in split_commands(head["made_by"]):
            names = takewhile(lambda word: not word.startswith("--"), words[2:])
            for input_file in find_manifests(names):
                yield from _walk_commands(input_file, visited)
            yield [*words, *out_option], is_own and _list_names(words) <= {file.stem}
    elif conversions := split_commands(head.get("converted_by")):  # made from lists or a layout
        for words in conversions:
            yield [*words, *out_option], is_own and not _list_names(words)
    elif "store" in head:  # the manifest of a store, whose root is that store
        yield [*_MANIFEST_COMMAND, _locate_root(file, head), *out_option], is_own
    elif head:  # the manifest of dataset folders
        data_option = catalogue.data_option(_locate_root(file, head))
        yield [*_MANIFEST_COMMAND, str(head.get("name")), *out_option, *data_option], is_own


def _list_names(words: Sequence[str]) -> set[str]:
    """Return the values of `--name` in a command."""
    joined = {word.removeprefix("--name=") for word in words if word.startswith("--name=")}
    return joined | {value for flag, value in pairwise(words) if flag == "--name"}


def find_manifests(names: Iterable[str]) -> list[Path]:
    """Return the manifests among the arguments of a `vsodpipe manifest` command."""
    return list(filter(None, map(_find_manifest, names)))


def _find_manifest(name: str) -> Path | None:
    """Return the manifest that an argument stands for; None for a dataset or anything else."""
    if name.endswith(".json"):
        return Path(name)
    file = MANIFESTS / f"{name}.json"
    # `davis` means the datasets, not davis.json. Only a selection's name means its manifest.
    return file if catalogue.is_plain_name(name) and "made_by" in read_head(file) else None


def _locate_root(file: Path, head: ManifestHead) -> str:
    """Return the URL or path of a manifest's `root`, which is recorded relative to its `file`."""
    root: str = head["root"]
    return root if "://" in root else str(shorten_path(Path(os.path.realpath(file.parent / root))))
