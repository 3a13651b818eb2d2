"""Read a video without any object by the encoding of its source.

Blank masks cannot tell their encoding: all white is an object in one convention, and background in
another. Nor can masks that have only void pixels, which look like an object. `find_blank_encoding`
asks the other videos of the source. It only ever takes foreground away, and only if each value of
the masks is background or void in the others, so a source may still mix encodings.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.masks import class_values
from vsodpipe.datasets.masks.encoding_detection import UnclearMasksError, detect_encoding
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.masks.mask_survey import SAMPLE_SIZE, survey_masks
from vsodpipe.datasets.masks.mask_values import MaskStats, compute_stats, merge_histograms
from vsodpipe.errors import DataError, few
from vsodpipe.io import images

MAX_VOID_RATIO = 2
"""White beside the background is void if it covers at most this many times as much of a frame as
void does in the other videos. More is an object in white on black."""
_WHITES = (255, 2**16 - 1)


class MaskSample(NamedTuple):
    """Masks of a video or recording, with the encoding that they show by themselves."""

    encoding: MaskEncoding
    files: Sequence[str | Path]


class BlankEncoding(NamedTuple):
    """The result of `SourceEncodings.find_blank_encoding`."""

    encoding: MaskEncoding | None = None
    """The encoding to take; None if the masks keep their own."""
    is_doubtful: bool = False
    """Whether only the size of their white area has decided between void and object."""


class SourceEncodings:
    """The encodings of the videos of one source, the most frequent first."""

    def __init__(self, samples: Sequence[MaskSample]) -> None:
        self._samples = samples
        self._encodings = [e for e, _ in Counter(s.encoding for s in samples).most_common()]
        self._void_shares: dict[MaskEncoding, float] = {}

    def find_blank_encoding(self, masks: MaskSample) -> BlankEncoding:
        """Return the encoding by which `masks` have no object, although their own finds one."""
        others = [e for e in self._encodings if _may_be_blank(masks.encoding, e)]
        stats = _sample_stats(masks) if others else []
        for encoding in others:
            values = _list_values(masks.encoding, stats, encoding)
            if not values or not values <= {encoding.background, encoding.void}:
                continue
            if encoding.void not in values or encoding.void not in _WHITES:
                return BlankEncoding(encoding)
            void_share = self._measure_source_void(encoding)
            own_share = _measure_void(stats, encoding)
            if not own_share:  # white fills whole frames, which are void more often than an object
                if void_share or encoding == self._encodings[0]:
                    return BlankEncoding(encoding)
            elif void_share:
                is_void = own_share <= MAX_VOID_RATIO * void_share
                return BlankEncoding(encoding if is_void else None, is_doubtful=True)
        return BlankEncoding()

    def _measure_source_void(self, encoding: MaskEncoding) -> float:
        if encoding not in self._void_shares:
            files = [file for s in self._samples if s.encoding == encoding for file in s.files]
            stats = _sample_stats(MaskSample(encoding, files))
            self._void_shares[encoding] = _measure_void(stats, encoding)
        return self._void_shares[encoding]


def _may_be_blank(own: MaskEncoding, other: MaskEncoding) -> bool:
    """Return False if masks with the encoding `own` are surely not blank ones of `other`."""
    if own == other or own.classes or other.classes or own.named_void != other.named_void:
        return False
    if own.void is not None:  # it is only detected beside an object
        return False
    return other.void is not None or other.by == "alpha" or other.background != 0


def detect_recording_encoding(
    files: Sequence[str], reading: MaskReading | None
) -> MaskEncoding | None:
    """Return the encoding of all masks of a recording; None if they show none."""
    with suppress(DataError):  # masks outside the segments may be of any kind
        with suppress(UnclearMasksError):
            return survey_masks(files, reading=reading).encoding
        # Many masks with only void look like a second encoding, unless objects have that void too.
        void = class_values.parse_void(reading or MaskReading())
        stats = _sample_stats(MaskSample(MaskEncoding("grey", named_void=void), files))
        if stats and not (reading and reading.masks_as):
            encoding, _ = detect_encoding(stats, choice=None, are_saliency_maps=False)
            if _measure_void([s for s in stats if s.measure_foreground(encoding)], encoding):
                return replace(encoding, named_void=void)
    return None


def is_blank(masks: MaskSample, encoding: MaskEncoding) -> bool:
    """Return whether `masks` have an object by their own encoding, but none by `encoding`."""
    if not _may_be_blank(masks.encoding, encoding):
        return False
    values = _list_values(masks.encoding, _sample_stats(masks), encoding)
    return bool(values) and values <= {encoding.background, encoding.void}


def describe_doubt(videos: Sequence[str], as_void: bool) -> str:
    """Return the warning for `videos` whose result `is_doubtful`."""
    reading = "void, so they have no object" if as_void else "an object"
    remedy = "give them a dataset or store of their own" if as_void else "add --void 255"
    return (
        f"the masks of {few(videos)} have only black and white, and white is void in other videos. "
        f"By its size, it is read as {reading}. If that is wrong, {remedy}."
    )


def _sample_stats(masks: MaskSample) -> list[MaskStats]:
    """Return the statistics of some files; none if they were deleted after packing."""
    with suppress(DataError):
        stats = [compute_stats(file) for file in images.sample_evenly(masks.files, SAMPLE_SIZE)]
        return class_values.drop_void(stats, masks.encoding.named_void)
    return []


def _list_values(own: MaskEncoding, stats: Sequence[MaskStats], other: MaskEncoding) -> set[int]:
    """Return the values of masks as `other` sees them; none if `own` finds no foreground."""
    if not any(mask.measure_foreground(own) for mask in stats):
        return set()
    return set(merge_histograms([mask.get_histogram(other.by) for mask in stats]).codes.tolist())


def _measure_void(stats: Sequence[MaskStats], encoding: MaskEncoding) -> float:
    """Return the largest fraction of void pixels in a mask that is not void altogether."""
    histograms = (mask.get_histogram(encoding.by) for mask in stats)
    shares = (h.pixels[h.codes == encoding.void].sum() / h.pixels.sum() for h in histograms)
    return max((float(share) for share in shares if share < 1), default=0.0)
