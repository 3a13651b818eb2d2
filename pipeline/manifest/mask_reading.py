"""Decide how the masks of a dataset are read, and report it."""

from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from pathlib import Path

import numpy as np

from vsodpipe.datasets.card import Card
from vsodpipe.datasets.importing.data_folder import is_imported
from vsodpipe.datasets.masks import cut_outs, mask_survey
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.manifest.schema import Source, Split, Video, full_path
from vsodpipe.runtime.progress import Reporter


def choose_encoding(
    videos: Sequence[Video],
    root: str | Path,
    choice: str | None,
    card: Card | None = None,
    *,
    imported: bool = False,
) -> str | None:
    """Return the value of `Split.masks` for `videos` below `root`; None without masks.

    `choice` is a value of `--masks-as`, `card` that of the dataset.
    `imported` masks are white on black. Raises DataError if the masks are ambiguous.
    """
    masked = [frame for video in videos for frame in video.frames if frame.gt]
    if not masked:
        return None
    soft = card is not None and any(layout.mask == "soft" for layout in card.layouts)
    masks = list_masks(videos, str(root))
    frames = [full_path(str(root), frame.img) for frame in masked]
    survey = mask_survey.survey_masks(
        masks,
        choice=choice,
        expected=WHITE_ON_BLACK if imported or soft else None,
        official=card is not None,
        image_files=frames,
    )
    if cut_outs.is_lossy(survey.reading):
        iou = cut_outs.measure_threshold_iou(masks, frames, survey.reading)
        if iou < cut_outs.MIN_IOU:
            raise DataError(
                f"{Path(masks[0]).parent}: the masks are cut-outs in a lossy format (JPEG, WebP), "
                f"whose noise hides parts of the objects (IoU {iou:.2f}). An import compares them "
                "with their frames and saves them as PNG: vsodpipe import --own NAME FOLDER"
            )
    return str(survey.reading)


def override_encoding(source: Source, choice: str | None) -> Source:
    """Return the manifest with masks read as `choice`; unchanged if that is None."""
    if choice is None:
        return source
    manifest = source.manifest.updated(
        lambda split: {"masks": choose_encoding(split.videos, source.of(split).root, choice)}
    )
    return replace(source, manifest=manifest)


def get_mask_reading(split: Split, root: str) -> MaskEncoding:
    """Return how the masks of `split` are read: by its manifest, else by looking at the files."""
    if split.masks is not None:
        return MaskEncoding.parse(split.masks)
    return _detect_encoding(tuple(list_masks(split.videos, root)))


@lru_cache(maxsize=8)
def _detect_encoding(paths: tuple[str, ...]) -> MaskEncoding:
    return mask_survey.survey_masks(paths).reading


def list_masks(videos: Sequence[Video], root: str) -> list[str]:
    """Return the paths or URLs of all masks, in order."""
    return [full_path(root, frame.gt) for video in videos for frame in video.frames if frame.gt]


def is_encoding_known(source: Source, split: Split) -> bool:
    """Return whether an earlier command has detected, and so reported, how the masks are read.

    That is `import`, `pack`, or the `manifest` that has written the file of `source`.
    """
    place = source.of(split)
    if place.store is not None:
        return True
    if not source.is_built and not str(source.file).lower().endswith(LIST_SUFFIXES):
        return split.masks is not None
    is_as_imported = split.masks == str(WHITE_ON_BLACK)
    return is_as_imported and is_imported(Path(place.root, split.original_name))


def report_masks(
    split: Split, root: str, reporter: Reporter, *, is_settled: bool = True, is_known: bool = False
) -> None:
    """Report how the masks of `split` are read and their share of foreground.

    Unless that `is_settled`, by the user or an earlier command, also what is doubtful about it.
    If it `is_known`, only warnings are printed.
    """
    annotated = [video.list_present("gt") for video in split.videos]
    starts = np.cumsum([0, *map(np.count_nonzero, annotated)])
    total = int(starts[-1])
    masks = []
    for index in images.spaced(range(total), mask_survey.SAMPLE_SIZE):  # a store has millions
        number = int(np.searchsorted(starts, index, "right")) - 1
        position = int(np.flatnonzero(annotated[number])[index - starts[number]])
        masks.append(full_path(root, str(split.videos[number].frames[position].gt)))
    if masks:
        encoding = get_mask_reading(split, root)
        survey = mask_survey.measure_masks(masks, encoding, is_settled=is_settled)
        survey = replace(survey, exact=len(masks) == total)
        mask_survey.report_surveys(split.dataset, [survey], reporter, is_known=is_known)
