"""Find a single mask that was saved in another way than the others of its video.

The encoding of a source is inferred from samples, which miss such a mask. It is often the one that
a user has corrected in another program.
"""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import class_values, mask_decoding, mask_values
from vsodpipe.datasets.masks.encoding_detection import UnclearMasksError
from vsodpipe.datasets.masks.mask_decoding import THRESHOLD, WHITE_ON_BLACK, MaskEncoding, Pixels
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.masks.mask_survey import describe_encoding
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes, shorten_location
from vsodpipe.redaction import redact
from vsodpipe.runtime.python_call import spell_options

MAX_FLIPPED_BORDER = 0.8
"""Fraction of the image border that may change sides between two masks of a video."""


class _Outline(NamedTuple):
    file: str
    border: NDArray[np.bool_]
    """Which pixels at the border of the image are foreground."""


class SeriesCheck:
    """Examines the masks of a video in their order.

    Args:
        encoding: That of their source as text. Without one, no check `is_needed`.
        options: The user's options. Nor is one needed if they name the foreground.
    """

    def __init__(self, encoding: str, options: MaskReading | None) -> None:
        self.is_needed = bool(encoding) and not (options and (options.masks_as or options.classes))
        self._encoding = MaskEncoding.parse(encoding) if encoding else WHITE_ON_BLACK
        self._previous: _Outline | None = None

    def add(self, file: str, data: bytes) -> tuple[int, int]:
        """Decode the next mask, and return its (height, width), so that nobody decodes it for that.

        Raises UnclearMasksError if the mask seems inverted or flattened, or would be empty.
        """
        pixels = mask_decoding.decode_pixels(file, data)
        if self._encoding.by == "alpha" and pixels.alpha is None:
            option = f", or if its object fills the frame, add {spell_options(masks_as='alpha')}"
            raise self._make_error(file, "has no transparency", option)
        levels = mask_decoding.pixels_to_levels(pixels, self._encoding)
        if levels.max() <= THRESHOLD and self._hides_object(file, pixels):
            raise self._make_error(file, "seems to have an object, but would be empty")
        if levels.min() <= THRESHOLD:  # else it has no background to compare
            self._compare_border(file, levels)
        return levels.shape[0], levels.shape[1]

    def _compare_border(self, file: str, levels: NDArray[np.uint8]) -> None:
        border = np.concatenate([levels[0], levels[-1], levels[:, 0], levels[:, -1]])
        outline = _Outline(file, border > THRESHOLD)
        previous, self._previous = self._previous, outline
        if previous is None or len(previous.border) != len(outline.border):
            return
        if np.mean(previous.border != outline.border) > MAX_FLIPPED_BORDER:
            odd = max(previous, outline, key=lambda candidate: int(candidate.border.sum()))
            option = spell_options(masks_as=_name_choice(self._encoding))
            alternative = f", or if it shows a close-up, add {option}"
            raise self._make_error(odd.file, "seems to be inverted", alternative)

    def _hides_object(self, file: str, pixels: Pixels) -> bool:
        """Return whether a mask without foreground has two values, both of which fill areas."""
        encoding = self._encoding
        is_uniform = pixels.alpha is None and not np.ptp(pixels.values)
        if is_uniform or encoding.foreground is None or mask_values.is_lossy_file(file):
            return False  # without a level of the foreground, only void can be hidden
        stats = [mask_values.summarise_pixels(file, pixels)]
        histograms = (
            histogram.drop_codes([mask_values.VOID])
            for mask in class_values.drop_void(stats, encoding.named_void)
            for histogram in (mask.values, mask.get_histogram("alpha"))
        )
        return any(len(each.codes) == 2 and each.interior.all() for each in histograms)

    def _make_error(self, file: str, finding: str, alternative: str = "") -> UnclearMasksError:
        return UnclearMasksError(
            f"{redact(shorten_location(file))}: this mask {finding}. Its source is read as "
            f"{describe_encoding(self._encoding)}. Save it like the others{alternative}."
        )


def _name_choice(encoding: MaskEncoding) -> str:
    """Return the value of `--masks-as` that stands for an encoding."""
    if encoding.by == "alpha":
        return "alpha"
    if encoding.foreground is None:
        return "objects"
    return "white" if encoding.background < encoding.foreground else "black"


def check_series(files: Iterable[str], encoding: str, options: MaskReading | None) -> None:
    """Read the masks of a video, and raise the errors of `SeriesCheck.add` but no other."""
    check = SeriesCheck(encoding, options)
    for file in files if check.is_needed else ():
        try:
            check.add(file, read_bytes(file))
        except UnclearMasksError:
            raise
        except DataError:  # the command reports a damaged mask if it uses it
            continue
