"""Hand a copy in `.sources` to the datasets that link to it, before it is deleted or replaced.

Imports link to the frames and flow of unpacked archives, and to those that a server has received.
Such a copy may be the only one. Once a dataset has the file itself, `datasets.keeping` protects it.
"""

import os
import shutil
from collections.abc import Iterable
from functools import lru_cache
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.io.files import replace_atomically
from vsodpipe.runtime.stamps import Stamp, read_stamp


def hand_over_files(root: Path, files: Iterable[Path]) -> None:
    """Replace each link to one of `files` by that file, in all datasets of the data root."""
    real_files = [os.path.realpath(file) for file in files if os.path.isfile(file)]
    for name in os.listdir(root) if real_files else ():
        dataset = Path(os.path.abspath(root), name)
        if name.startswith(".") or name.endswith(".zarr") or not os.path.isdir(dataset):
            continue
        is_changing = os.path.exists(dataset / record_files.UNFINISHED_IMPORT)
        index_links = _index_links.__wrapped__ if is_changing else _index_links
        links_by_file = index_links(dataset, read_stamp(dataset))
        for file in real_files:
            for link in links_by_file.get(file, ()):
                if os.path.realpath(link) == file:
                    with replace_atomically(Path(link)) as draft:
                        share_file(file, draft)


def hand_over_folder(folder: Path) -> None:
    """Do the same for all files of a folder, if it lies in `.sources` of a data root."""
    for parent in folder.absolute().parents:
        if parent.name == record_files.SOURCES_FOLDER:
            hand_over_files(parent.parent, folder.rglob("*"))


def is_own_copy(file: Path) -> bool:
    """Return whether `file`, or what it links to, lies in `.sources`, where no user would look."""
    return record_files.SOURCES_FOLDER in Path(os.path.realpath(file)).parts


def share_file(source: str | Path, target: Path) -> None:
    """Give a file a second name, or copy it on a file system without hard links."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)


@lru_cache(maxsize=256)
def _index_links(dataset: Path, _stamp: Stamp | None) -> dict[str, list[str]]:
    """Return file in `.sources` -> the links to it.

    A client deletes thousands of copies one by one, hence the cache. Each import changes the time
    of the dataset's folder.
    """
    sources = os.path.join(os.path.realpath(dataset.parent / record_files.SOURCES_FOLDER), "")
    links_by_file: dict[str, list[str]] = {}
    for parent, _, names in os.walk(dataset):
        for link in filter(os.path.islink, (os.path.join(parent, name) for name in names)):
            if (file := os.path.realpath(link)).startswith(sources):
                links_by_file.setdefault(file, []).append(link)
    return links_by_file
