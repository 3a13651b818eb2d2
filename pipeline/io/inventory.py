"""The files that a command has written into a result folder, to tell them from the user's.

The record of a result keeps the inventory as one string. It has a *mark* for each file, which is a
short hash of path and content. So an added file and an edited file look alike: both lack a mark.
"""

import base64
import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io.files import is_leftover, read_link
from vsodpipe.io.fingerprints import read_digests

KEY = "written"
"""The key of the inventory in the section `made` of a record."""
MARK_BYTES = 6
"""The size of a mark. Among a million marks, an edit goes unnoticed once in 280 million times."""
_MARK_CHARACTERS = MARK_BYTES * 4 // 3
_WORK_FILES = (record_files.LOCK, record_files.PLAN, record_files.JOURNAL)


def index_files(folder: Path, record_name: str = "") -> dict[str, Path]:
    """Return relative path -> file or link below `folder`, without its record and temporary files.

    Links to folders are not followed.
    """
    files = {}
    for parent, subfolders, names in os.walk(folder):
        subfolders[:] = [name for name in subfolders if not is_leftover(name)]
        links = [name for name in subfolders if os.path.islink(os.path.join(parent, name))]
        prefix = Path(parent).relative_to(folder).as_posix() + "/"
        for name in (*names, *links):
            if not is_leftover(name) and name not in _WORK_FILES:
                files[(prefix + name).removeprefix("./")] = Path(parent, name)
    files.pop(record_name, None)
    return dict(sorted(files.items()))


def digest_files(files: Mapping[str, Path]) -> dict[str, str]:
    """Return name -> digest of the content, for those of `files` that can be read."""
    with suppress(DataError):
        return dict(zip(files, read_digests([*files.values()]), strict=True))
    digests = {}
    for name, file in files.items():
        with suppress(DataError):
            (digests[name],) = read_digests([file])
    return digests


@dataclass(frozen=True)
class FileInventory:
    """The marks of the files of one result. A link has one for its content, and one for itself."""

    marks: frozenset[str] = frozenset()

    @classmethod
    def take(
        cls, files: Mapping[str, Path], digests: Mapping[str, str] | None = None
    ) -> FileInventory:
        """Return the inventory of `files`, by relative path. `digests` saves reading them."""
        digests = digest_files(files) if digests is None else digests
        links = {name: read_link(file) for name, file in files.items() if file.is_symlink()}
        return cls(frozenset(_mark(*item) for item in (*digests.items(), *links.items())))

    @classmethod
    def parse(cls, made: Mapping[str, Any]) -> FileInventory | None:
        """Return the inventory in the section `made` of a record; None for earlier releases."""
        text = made.get(KEY)
        if not isinstance(text, str):
            return None
        starts = range(0, len(text), _MARK_CHARACTERS)
        return cls(frozenset(text[start : start + _MARK_CHARACTERS] for start in starts))

    def dump(self) -> str:
        """Return the value of `KEY`."""
        return "".join(sorted(self.marks))

    def has_content(self, name: str, digest: str | None) -> bool:
        """Return whether the file `name` was written with the content that has this digest."""
        return digest is not None and _mark(name, digest) in self.marks

    def has_link(self, name: str, link: Path) -> bool:
        """Return whether the file `name` was written as a link to where `link` leads."""
        return _mark(name, read_link(link)) in self.marks


def _mark(name: str, content: str) -> str:
    text = f"{name}\0{content}".encode(errors="surrogateescape")
    return base64.b64encode(hashlib.blake2b(text, digest_size=MARK_BYTES).digest()).decode()
