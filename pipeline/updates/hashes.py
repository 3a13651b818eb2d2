"""Compute the hashes of a `VideoEntry` from files. Unchanged files are not read again."""

import hashlib
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from vsodpipe.io import remote
from vsodpipe.io.fingerprints import compute_digests

_LAST_NUMBER = re.compile(r"([0-9]+)[^0-9]*$")


def hash_images(files: Mapping[str, Path | str]) -> dict[str, str]:
    """Return `VideoEntry.images`, given frame name -> image. Raises DataError."""
    return dict(zip(files, map(hash_image, files, compute_digests(files.values())), strict=True))


def hash_image(name: str, digest: str) -> str:
    return hash_texts([f"{name}/{digest}"])[:8]


def hash_labels(groups: Sequence[Iterable[str]], stamps: Mapping[str, str] = {}) -> list[str]:
    """Return a hash of each group of masks or maps, or "" for an empty group. Raises DataError.

    It covers the content and the number of each file, and so outlasts the renaming of a video. The
    stamp of a remote file stands for its content, and costs a request unless `stamps` has it.
    """
    file_lists = [list(group) for group in groups]
    local_files = [file for files in file_lists for file in files if "://" not in file]
    digests = dict(zip(local_files, compute_digests(local_files), strict=True))

    def describe_file(file: str) -> str:
        number = _LAST_NUMBER.search(os.path.splitext(os.path.basename(file.partition("?")[0]))[0])
        content = digests.get(file) or stamps.get(file) or remote.read_status(file).stamp
        return f"{number[1] if number else ''}/{content}"

    return [hash_texts(map(describe_file, files)) if files else "" for files in file_lists]


def hash_texts(texts: Iterable[str]) -> str:
    """Return a hash of some `texts`, whatever their order."""
    data = "\n".join(sorted(texts)).encode(errors="surrogateescape")
    return hashlib.sha256(data).hexdigest()[:16]
