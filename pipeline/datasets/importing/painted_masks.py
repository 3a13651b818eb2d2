"""Check the masks that the user has painted in an imported dataset."""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe import arrays, record_files
from vsodpipe.datasets import array_files
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, read_mask
from vsodpipe.datasets.masks.mask_survey import survey_masks
from vsodpipe.datasets.masks.mask_values import compute_stats
from vsodpipe.errors import DataError, counted
from vsodpipe.io import derived, images
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.inventory import FileInventory
from vsodpipe.runtime.python_call import spell_options

MAX_CHECKED_MASKS = 256
"""Painted masks that are read; of more, an even sample."""
MAX_SHARE_DIFFERENCE = 0.01
"""Share of the pixels by which two readings of a mask may differ, as at soft edges."""


def check_painted_masks(masks: Sequence[str]) -> None:
    """Raise DataError if a painted one among a dataset's `masks` would not count as it is meant.

    A survey takes only a sample of all masks, and so would miss a few in another style.
    """
    for file in images.sample_evenly(list(_list_painted(masks)), MAX_CHECKED_MASKS):
        share = compute_stats(file).measure_foreground(WHITE_ON_BLACK)
        meant_share = share
        with suppress(DataError):  # it has no clear style
            meant_share = survey_masks([file]).foreground
        if abs(share - meant_share) > MAX_SHARE_DIFFERENCE or (meant_share and not share):
            raise DataError(
                f"{file}: would count as {share:.0%} foreground, since the masks of an imported "
                "dataset are white on black, without transparency. Save it that way, or add "
                f"{spell_options(masks_as='white')} if that share is right."
            )
        _check_void(Path(file))


def _check_void(mask: Path) -> None:
    """Raise DataError if the object of a painted mask lies on pixels that count as unlabelled."""
    void_array = arrays.TABLE["ignore"]
    void_file = mask.parent.with_name(void_array.folder) / f"{mask.stem}.png"
    if not void_file.is_file():
        return
    is_void = array_files.read_array(void_array, void_file).astype(bool)
    is_object = read_mask(mask, WHITE_ON_BLACK)
    if is_void.shape == is_object.shape and (count := int((is_void & is_object).sum())):
        raise DataError(
            f"{mask}: its object covers {counted(count, 'void pixel')}, which training and "
            f"evaluation would ignore. Paint these pixels black in {void_file}."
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
        written = FileInventory.parse(record.made) if record else FileInventory()
        for file, digest in zip(files, digests, strict=False):
            name = os.path.basename(file)
            if record and written is None:  # of an earlier release
                is_written = name in record.inputs
            else:
                is_written = written is not None and written.has_content(name, digest)
            if not is_written:
                yield file
