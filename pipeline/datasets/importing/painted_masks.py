"""Check the masks that the user has painted in an imported dataset."""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.datasets.masks.mask_values import compute_stats
from vsodpipe.errors import DataError
from vsodpipe.io import derived, images
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.inventory import Inventory

MAX_CHECKED_MASKS = 256
"""Painted masks that are read; of more, an even sample."""
MAX_LABEL_VALUES = 4
"""Grey levels up to which a mask holds labels, and not the noise of a lossy format."""


def check_painted_masks(masks: Sequence[str]) -> None:
    """Raise DataError if a painted one among a dataset's `masks` has an object, but reads as empty.

    A survey takes only a sample of all masks, and so would miss a few in another colour.
    """
    for file in images.sample_evenly(list(_list_painted(masks)), MAX_CHECKED_MASKS):
        stats = compute_stats(file)
        value_count = len(stats.values.codes)
        has_object = value_count > 1 and (stats.is_coloured or value_count <= MAX_LABEL_VALUES)
        if has_object and not stats.measure_foreground(WHITE_ON_BLACK):
            raise DataError(
                f"{file}: would count as empty, since the masks of an imported dataset are white "
                "on black. Paint its object in white."
            )


def _list_painted(masks: Sequence[str]) -> Iterator[str]:
    by_folder = defaultdict(list)
    for file in masks:
        if not os.path.islink(file):
            by_folder[os.path.dirname(file)].append(file)
    digests = iter(compute_digests(file for files in by_folder.values() for file in files))
    for folder, files in by_folder.items():
        record = None
        with suppress(DataError):
            record = derived.read_record(Path(folder, record_files.CONVERTED_MASKS))
        written = Inventory.parse(record.made) if record else Inventory()
        for file, digest in zip(files, digests, strict=False):
            name = os.path.basename(file)
            if record and written is None:  # of an earlier release
                is_written = name in record.inputs
            else:
                is_written = written is not None and written.has_content(name, digest)
            if not is_written:
                yield file
