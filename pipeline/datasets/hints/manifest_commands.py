"""Reconstruct the `vsodpipe manifest` command that rewrites a manifest, for hints in messages.

A selection (a manifest of `--name`, with some videos or several datasets) records its commands in
`made_by`, and a manifest of txt lists in `converted_by`. For any other manifest, the command
follows from its name and root. `list_commands` handles all three cases.

`flows` needs these hints but may not import `manifest`, so this module reads the JSON itself.
"""

import json
import os
import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import groupby, takewhile
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import shell
from vsodpipe.io.files import shorten_path

MANIFESTS = Path("manifests")
"""The default folder of manifests."""
_HEAD_BYTES = 2**15
"""Bytes that are read of a manifest: enough for all fields before `datasets`."""
_PROGRAM = ["vsodpipe", "manifest"]


ManifestHead = dict[str, Any]
"""The unvalidated fields before `datasets`: version, name, root, store, made_by, converted_by."""


def read_head(file: Path) -> ManifestHead:
    """Return the fields of a manifest before `datasets`; empty if `file` is not a manifest."""
    with suppress(OSError, ValueError, RecursionError), open(file, "rb") as stream:
        # `datasets` is the last field and can take hundreds of MB: cut it off and close the object.
        start = stream.read(_HEAD_BYTES).partition(b'"datasets":')[0]
        head: ManifestHead = json.loads(start.rstrip(b", \r\n") + b"}")
        return head if isinstance(head.get("root"), str) else {}
    return {}


def list_out_option(folder: Path) -> tuple[object, ...]:
    """Return the `--out` option of `vsodpipe manifest`, () if `folder` is the default."""
    folder = shorten_path(folder)
    return () if folder == MANIFESTS else ("--out", folder)


def split_commands(made_by: object) -> list[list[str]]:
    """Split recorded commands, joined by `&&`, into the words of each command.

    The result is empty unless all are `vsodpipe manifest`, so that a stranger's manifest cannot
    make vsodpipe propose other commands.
    """
    with suppress(ValueError):
        words = shlex.split(made_by) if isinstance(made_by, str) else []
        groups = groupby(words, lambda word: word == "&&")
        commands = [list(group) for is_separator, group in groups if not is_separator]
        return commands if all(command[:2] == _PROGRAM for command in commands) else []
    return []


def format_rewrite(file: Path) -> str:
    """Return `list_commands` as one shell line for a selection; empty for other manifests."""
    if not split_commands(read_head(file).get("made_by")):
        return ""
    return " && ".join(_list_commands(file, set()))


def list_commands(file: Path) -> list[str]:
    """Return the commands that rewrite the input manifests of `file`, and then `file` itself."""
    return list(_list_commands(file, set()))


def format_update(file: Path, root: Path) -> str:
    """Return a shell line that rewrites any manifest whose datasets are in the data root `root`."""
    out_option = list_out_option(file.parent) if file.suffix == ".json" else ()
    if "converted_by" in read_head(file):
        return " && ".join(list_commands(file))
    return format_rewrite(file) or shell(*_PROGRAM, *out_option, *catalogue.data_option(root))


def format_conversion(lists: Sequence[Path]) -> str:
    """Return the command that writes the manifest of `lists`, without replacing them."""
    would_overwrite = any(
        os.path.realpath(file.parent) == os.path.realpath(MANIFESTS) for file in lists
    )
    out_option = ("--out", MANIFESTS / "with_flow") if would_overwrite else ()
    return shell(*_PROGRAM, *lists, *out_option)


def _list_commands(file: Path, visited: set[str]) -> Iterator[str]:
    if os.path.realpath(file) in visited:
        return
    visited.add(os.path.realpath(file))
    head = read_head(file)
    out_option = list_out_option(file.parent)
    if "made_by" in head:
        for words in split_commands(head["made_by"]):
            input_names = takewhile(lambda word: not word.startswith("--"), words[2:])
            for name in input_names:
                input_file = _find_manifest(name)
                if input_file is not None:
                    yield from _list_commands(input_file, visited)
            yield shell(*words, *out_option)
    elif conversions := split_commands(head.get("converted_by")):
        for words in conversions:
            yield shell(*words, *out_option)
    elif "store" in head:
        yield shell(*_PROGRAM, _locate_root(file, head), *out_option)
    elif head:
        data_option = catalogue.data_option(_locate_root(file, head))
        yield shell(*_PROGRAM, head.get("name"), *out_option, *data_option)


def _find_manifest(name: str) -> Path | None:
    """Return the manifest that an argument stands for; None for a dataset or anything else."""
    if name.endswith(".json"):
        return Path(name)
    file = MANIFESTS / f"{name}.json"
    # `davis` means the datasets, not davis.json. Only a selection's name means its manifest.
    return file if catalogue.is_bare(name) and "made_by" in read_head(file) else None


def _locate_root(file: Path, head: ManifestHead) -> str:
    root: str = head["root"]
    return root if "://" in root else str(shorten_path(Path(os.path.realpath(file.parent / root))))


def propose_update(datasets: Collection[str], root: Path) -> str:
    """Return the command that puts the new flow of `datasets` in `root` into a manifest.

    If the newest manifest of these datasets is a selection, the command rewrites that selection,
    since the user is probably working with it.
    """
    files = []
    for file in MANIFESTS.glob("*.json"):
        with suppress(OSError):  # a dangling link
            files.append((file.stat().st_mtime_ns, file))
    rewrite = ""
    for _, file in sorted(files, reverse=True):
        if lists_any(file, datasets, root):
            rewrite = format_rewrite(file)
            break
    return rewrite or shell(*_PROGRAM, *catalogue.data_option(root))


def lists_any(file: Path, datasets: Collection[str], root: Path) -> bool:
    """Return whether a manifest has files of any of `datasets` in the data root `root`."""
    head = read_head(file)
    if not head or "store" in head:
        return False
    manifest_root = os.path.realpath(file.parent / head["root"])
    if not Path(os.path.realpath(root)).is_relative_to(manifest_root):
        return False
    with suppress(OSError, ValueError, RecursionError, KeyError, TypeError, AttributeError):
        splits = json.loads(file.read_bytes())["datasets"]
        return any((split.get("origin") or split["dataset"]) in datasets for split in splits)
    return False
