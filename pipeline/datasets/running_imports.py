"""Let a command wait for an import that is writing a dataset which the command may read."""

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.naming.folders import STORE_SUFFIXES
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.runtime import locks

_INDIRECT_SUFFIXES = (".json", *LIST_SUFFIXES, *STORE_SUFFIXES)
"""Those of the files that may lead to any dataset."""


def wait_for_imports(names: Sequence[str], data: Path | None, say: Callable[[str], None]) -> None:
    """Wait until no import writes a dataset of `names`, or any dataset if there are no names.

    An import holds the lock of its data root. The mark that a killed one leaves stops the reader.
    """
    root = catalogue.data_root(data)
    folders = [*root.glob("*/"), *(Path(name) for name in names if "://" not in name)]
    for folder in folders:
        if os.path.isfile(folder / record_files.UNFINISHED_IMPORT) and (
            not names or any(_may_read(name, folder) for name in names)
        ):
            with locks.hold_lock(Path(os.path.abspath(folder)).parent, say):
                pass


def _may_read(name: str, folder: Path) -> bool:
    """Return whether the argument `name` may stand for the dataset in `folder`, or a part of it."""
    group, _ = catalogue.get_group_and_split(catalogue.load_cards(folder.parent), folder.name)
    return (
        name.lower() in (folder.name.lower(), group)
        or Path(name).suffix.lower() in _INDIRECT_SUFFIXES
        or Path(os.path.realpath(name)).is_relative_to(os.path.realpath(folder))
        or Path(name).parts[:1] == (folder.name,)
    )
