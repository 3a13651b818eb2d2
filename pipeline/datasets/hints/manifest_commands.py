"""The command that writes a manifest again, with the options that the user gave it.

Flow comes before manifests, but has to name the next command. So this reads their plain JSON.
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
"""Enough of a manifest to hold all that comes before its datasets."""
_PROGRAM = ["vsodpipe", "manifest"]


def read_head(file: Path) -> dict[str, Any]:
    """Return what a manifest has before its datasets; empty for any other file."""
    with suppress(OSError, ValueError, RecursionError), open(file, "rb") as opened:
        start = opened.read(_HEAD_BYTES).partition(b'"datasets":')[0]
        head = json.loads(start.rstrip(b", \r\n") + b"}")
        return head if isinstance(head.get("root"), str) else {}
    return {}


def list_out_option(folder: Path) -> tuple[object, ...]:
    """Return the `--out` option of `vsodpipe manifest`, () if `folder` is the default."""
    folder = shorten_path(folder)
    return () if folder == MANIFESTS else ("--out", folder)


def split_commands(made_by: object) -> list[list[str]]:
    """Return the words of each command in `made_by`; none unless all are `vsodpipe manifest`.

    No other command is ever proposed because a file has it.
    """
    with suppress(ValueError):
        words = shlex.split(made_by) if isinstance(made_by, str) else []
        commands = [list(part) for is_link, part in groupby(words, "&&".__eq__) if not is_link]
        return commands if all(command[:2] == _PROGRAM for command in commands) else []
    return []


def format_rewrite(file: Path) -> str:
    """Return the commands that write a selection again, after the manifests that it is made of.

    Empty for a manifest of complete datasets.
    """
    if not split_commands(read_head(file).get("made_by")):
        return ""
    return " && ".join(_list_commands(file, set()))


def list_commands(file: Path) -> list[str]:
    """Return the commands that write any manifest again, after those that it is made of."""
    return list(_list_commands(file, set()))


def format_update(file: Path, root: Path) -> str:
    """Return the commands that write any manifest again, whose datasets are in the data `root`."""
    out = list_out_option(file.parent) if file.suffix == ".json" else ()
    if "converted_by" in read_head(file):
        return " && ".join(list_commands(file))
    return format_rewrite(file) or shell(*_PROGRAM, *out, *catalogue.data_option(root))


def format_conversion(lists: Sequence[Path]) -> str:
    """Return the command that writes the manifest of `lists`, without replacing them."""
    is_taken = any(os.path.realpath(file.parent) == os.path.realpath(MANIFESTS) for file in lists)
    return shell(*_PROGRAM, *lists, *(("--out", MANIFESTS / "with_flow") if is_taken else ()))


def _list_commands(file: Path, visited: set[str]) -> Iterator[str]:
    if os.path.realpath(file) in visited:
        return
    visited.add(os.path.realpath(file))
    head = read_head(file)
    out = list_out_option(file.parent)
    if "made_by" not in head and (conversions := split_commands(head.get("converted_by"))):
        yield from (shell(*words, *out) for words in conversions)
    elif head and "made_by" not in head:
        root = _locate_root(file, head)
        if "store" in head:
            yield shell(*_PROGRAM, root, *out)
        else:
            yield shell(*_PROGRAM, head.get("name"), *out, *catalogue.data_option(root))
    for words in split_commands(head.get("made_by")):
        for name in takewhile(lambda word: not word.startswith("--"), words[2:]):
            if (parent := _find_manifest(name)) is not None:
                yield from _list_commands(parent, visited)
        yield shell(*words, *out)


def _find_manifest(name: str) -> Path | None:
    """Return the manifest that an argument stands for; None for a dataset or anything else."""
    if name.endswith(".json"):
        return Path(name)
    file = MANIFESTS / f"{name}.json"
    # the complete manifest of a group has its name, but the name stands for the datasets
    return file if catalogue.is_bare(name) and "made_by" in read_head(file) else None


def _locate_root(file: Path, head: dict[str, Any]) -> str:
    root: str = head["root"]
    return root if "://" in root else str(shorten_path(Path(os.path.realpath(file.parent / root))))


def propose_update(datasets: Collection[str], root: Path) -> str:
    """Return the command that puts the new flow of `datasets` in `root` into a manifest.

    If the latest manifest of them is a selection or a split, the user is still at work on that.
    """
    files = []
    for file in MANIFESTS.glob("*.json"):
        with suppress(OSError):  # a dangling link
            files.append((file.stat().st_mtime_ns, file))
    latest = (file for _, file in sorted(files, reverse=True) if lists_any(file, datasets, root))
    rewrite = next(map(format_rewrite, latest), "")
    return rewrite or shell(*_PROGRAM, *catalogue.data_option(root))


def lists_any(file: Path, datasets: Collection[str], root: Path) -> bool:
    """Return whether a manifest has files of any of `datasets` in the data root `root`."""
    head = read_head(file)
    if not head or "store" in head:
        return False
    if not Path(os.path.realpath(root)).is_relative_to(
        os.path.realpath(file.parent / head["root"])
    ):
        return False
    with suppress(OSError, ValueError, RecursionError, KeyError, TypeError, AttributeError):
        splits = json.loads(file.read_bytes())["datasets"]
        return any((split.get("origin") or split["dataset"]) in datasets for split in splits)
    return False
