"""Compute the hashes of a `VideoEntry` from files. Unchanged files are not read again."""

import hashlib
import os
import re
import zlib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import numpy as np

from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.fingerprints import combine_digests, compute_digests

MARKS = 32
"""The files of a label by which it is recognised after others have changed."""
SAMPLED_LABELS = 3
"""The files of a label, besides its first, that are recognised after they were saved again."""
_LAST_NUMBER = re.compile(r"([0-9]+)[^0-9]*$")


def hash_folders(folders: Sequence[Mapping[str, Path | str]]) -> list[tuple[str, dict[str, str]]]:
    """Return `content` and `images` of each folder, given frame name -> image.

    Both are empty for a folder with an unreadable image, which is reported once it is decoded.
    """
    try:
        digests = iter(compute_digests(file for files in folders for file in files.values()))
    except DataError:
        if len(folders) == 1:
            return [("", {})]
        return [hashes for files in folders for hashes in hash_folders([files])]
    return [hash_digests(dict(zip(files, digests, strict=False))) for files in folders]


def hash_digests(digests: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """Do the same for one folder, given frame name -> digest."""
    content = combine_digests({str(n): digest for n, digest in enumerate(digests.values())})
    return content, {name: hash_texts([f"{name}/{digest}"])[:8] for name, digest in digests.items()}


def hash_labels(groups: Sequence[Sequence[str]]) -> list[str]:
    """Return a hash of each group of local masks or maps; "" for an empty one. Raises DataError.

    Its first word covers the content and the number of each file, and so outlasts the renaming of a
    video. The other words stand for single files.
    """
    digests = iter(compute_digests(file for files in groups for file in files))
    return [_hash_label(files, [next(digests) for _ in files]) if files else "" for files in groups]


def _hash_label(files: Sequence[str], digests: Sequence[str]) -> str:
    numbers = list(map(_read_number, files))
    if len(set(numbers)) < len(numbers):  # a frame has several files, whose order tells the objects
        ranks = {file: rank for rank, file in enumerate(sorted(files))}
        numbers = [f"{ranks[file]} {n}" for file, n in zip(files, numbers, strict=True)]
    whole = hash_texts(f"{number}/{d}" for number, d in zip(numbers, digests, strict=True))
    # A file that is repeated, such as a blank mask, is also found in other videos.
    telling = (d for d, count in Counter(digests).items() if count == 1 or 2 * count >= len(files))
    marks = sorted(digest[-6:] for digest in telling)
    return " ".join([whole, *marks[:MARKS]])


def _read_number(file: str) -> str:
    number = _LAST_NUMBER.search(os.path.splitext(os.path.basename(file))[0])
    return number[1] if number else ""


def hash_pixels(files: Iterable[str]) -> str:
    """Return a word for the pixels of each of a few local masks or maps, unless it is blank."""
    local = sorted(file for file in files if "://" not in file)
    sample = dict.fromkeys([*local[:1], *images.sample_evenly(local, SAMPLED_LABELS)])
    return " ".join(filter(None, map(_hash_image, sample)))


def _hash_image(file: str) -> str:
    # Files of arrays are saved in one way only, and a bad image is reported once it is read.
    with suppress(DataError), images.opened(file, Path(file)) as image:
        is_deep = image.mode.startswith(("I", "F"))
        pixels = np.asarray(image.convert("F" if is_deep else "RGBA")).view(np.uint32)
        if pixels.min() < pixels.max():
            return f"{zlib.crc32(pixels.tobytes()):08x}"
    return ""


def hash_all_pixels(files: Sequence[str]) -> str:
    """Return a hash of the order, numbers and pixels of local masks; empty if one is unreadable.

    The order tells the objects of a frame apart, whatever the video is called.
    """
    with suppress(DataError):
        texts = (f"{n} {_read_number(f)} {_hash_mask(f)}" for n, f in enumerate(sorted(files)))
        return hash_texts(texts) if files else ""
    return ""


def _hash_mask(file: str) -> str:
    """Return the same text for a grey mask in any format. The indices of a palette count."""
    with images.opened(file, Path(file)) as image:
        indices = zlib.crc32(image.tobytes()) if image.mode == "P" else 0
        if image.mode.startswith(("I", "F")):
            pixels = np.asarray(image.convert("F"))
        elif image.mode in ("1", "L") and not image.has_transparency_data:
            pixels = np.asarray(image.convert("L"))
        else:
            pixels = np.asarray(image.convert("RGBA"))
            if pixels[..., 3].min() == 255 and (pixels[..., 1:3] == pixels[..., :1]).all():
                pixels = pixels[..., 0]
    return f"{pixels.shape} {indices} {zlib.crc32(pixels.tobytes())}"


def hash_texts(texts: Iterable[str]) -> str:
    """Return a hash of some `texts`, whatever their order."""
    data = "\n".join(sorted(texts)).encode(errors="surrogateescape")
    return hashlib.sha256(data).hexdigest()[:16]
