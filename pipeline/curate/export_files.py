"""Write one file of an export, or compare an existing file with what would be written."""

import filecmp
import io
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from vsodpipe.curate.export_plan import PlannedFile, StoredImage
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.io import images, sync
from vsodpipe.io.files import get_partial_path, read_bytes, replace_atomically, write_bytes
from vsodpipe.io.fingerprints import digest_bytes, read_digests
from vsodpipe.manifest.layouts.table import MaskReading


def write_file(target: Path, planned: PlannedFile, announce: Callable[[str], None]) -> str:
    """Write a file; return its kind: linked, converted, indexed, lists or stored.

    `announce` gets the digest of its content before it is written.
    """
    data = _render_content(planned, target.suffix)
    announce(read_digests([str(planned.source)])[0] if data is None else digest_bytes(data))
    target.unlink(missing_ok=True)  # it may be a link to the user's own file
    if data is None:
        _link_or_copy(os.path.realpath(str(planned.source)), target, planned.is_mask)
        return "linked"
    write_bytes(target, data)
    if isinstance(planned.source, Path):
        return "indexed" if planned.reading == "indices" else "converted"
    return "lists" if isinstance(planned.source, str) else "stored"


def _link_or_copy(source: str, target: Path, is_mask: bool) -> None:
    """Make a hard link, which is whole at once and so waits for no disk, or else a copy.

    Masks are always copied, because users paint them in place.
    """
    if not is_mask:
        with suppress(OSError):
            sync.make_folders(target.parent)
            os.link(source, target)
            get_partial_path(target).unlink(missing_ok=True)  # of an interrupted copy
            return
    with replace_atomically(target) as partial:
        shutil.copy2(source, partial)


def is_current(target: Path, planned: PlannedFile) -> bool:
    """Return whether an existing file can stay as it is."""
    if target.is_symlink() or not _has_content(target, planned):
        return False
    source = planned.source
    return not (planned.is_mask and isinstance(source, Path) and target.samefile(source))


def is_link_to(target: Path, planned: PlannedFile) -> bool:
    """Return whether `target` is only a link to the planned file, as in an export by 0.9."""
    is_link = target.is_symlink() or target.stat().st_nlink > 1
    return is_link and _has_content(target, planned._replace(encoding=None))


def _has_content(target: Path, planned: PlannedFile) -> bool:
    """Return whether a file of an earlier export is what this one would write."""
    source = planned.source
    if isinstance(source, Path) and not (target.exists() and source.exists()):
        return False
    data = _render_content(planned, target.suffix)
    if data is not None:
        return read_bytes(target) == data
    return target.samefile(str(source)) or filecmp.cmp(target, str(source), shallow=False)


def _render_content(planned: PlannedFile, suffix: str) -> bytes | None:
    """Return the content of a file with this `suffix`; None if its source can be linked."""
    source, encoding, reading = planned
    if isinstance(source, str):
        return source.encode()
    if isinstance(source, StoredImage):
        if source.kind == "gt":
            return _encode_mask(source.dataset.read_mask(source.frame), reading)
        image = source.dataset.read_image(source.frame, source.kind)
        return images.encode_jpeg(image) if suffix == ".jpg" else images.encode_png(image)
    expects_same_levels = reading == "grey" and encoding == mask_decoding.WHITE_ON_BLACK
    if encoding is None or (expects_same_levels and mask_decoding.is_grey_png(source)):
        return None
    return _encode_mask(mask_decoding.read_mask(source, encoding), reading)


def _encode_mask(foreground: NDArray[np.bool_], reading: MaskReading) -> bytes:
    mask = foreground.astype(np.uint8)
    if reading == "grey":
        return images.encode_png(mask * 255)
    image = Image.fromarray(mask)
    image.putpalette([0, 0, 0, 255, 255, 255])  # so that a reader of grey levels sees it too
    content = io.BytesIO()
    image.save(content, "PNG", bits=8)
    return content.getvalue()
