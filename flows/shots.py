"""Detect the cuts of a video, across which flow is meaningless.

`record_changes` compares thumbnails of consecutive frames, and `find_cuts` evaluates the changes. A
cut is a change that is large, and much larger than the changes around it. So fast motion is no cut,
and neither is a flash or a dissolve. In dark footage and between black bars, no change is large;
such a *faint* cut is recognised by the low correlation of the thumbnails.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence

from vsodpipe.io.image_arrays import Image
from vsodpipe.io.video.thumbnails import Change, compare_thumbnails, make_thumbnail
from vsodpipe.runtime.python_call import spell_options

THUMBNAIL = (18, 32)
"""(height, width) at which frames are compared."""
MIN_CUT_CHANGE = 20.0
"""Mean difference of two thumbnails, in grey levels, above which a change counts as large."""
MIN_FAINT_CUT_CHANGE = 3.0
"""Minimum of that difference at a cut between dissimilar thumbnails; noise stays below it."""
MAX_FAINT_CUT_SIMILARITY = 0.5
"""Correlation below which thumbnails are dissimilar."""
MIN_CUT_RATIO = 3
"""Minimum ratio of the difference to each of the two before it and the two after it."""
CUT_CONTEXT = 3
"""Frames on either side of a change that decide whether it is a cut."""


def advise_no_cuts() -> str:
    """Return the sentence that ends each report of cuts."""
    return f"If your videos have no cuts, as in a time lapse, add {spell_options(cuts='none')}."


def find_cuts(changes: Sequence[Change | float]) -> list[int]:
    """Return the indices of the frames that begin a new shot.

    `changes[t]` compares the frames t and t+1. A plain number stands for `Change.level`, the mean
    difference in grey levels; without the correlation, faint cuts are not found. A video of two
    frames has no cut: such pairs are the usual form of flow data, and nothing stands out in them.
    """
    if len(changes) < 2:
        return []
    levels = [change.level if isinstance(change, Change) else change for change in changes]
    cuts = []
    for t, change in enumerate(changes):
        neighbour_levels = (*levels[max(0, t - 2) : t], *levels[t + 1 : t + 3])
        is_faint_cut = isinstance(change, Change) and _is_dissimilar(change)
        stands_out = levels[t] > MIN_CUT_RATIO * max(neighbour_levels)
        if stands_out and (levels[t] > MIN_CUT_CHANGE or is_faint_cut):
            cuts.append(t + 1)
    return cuts


def move_cuts(cuts: Iterable[int], numbers: Sequence[int]) -> tuple[int, ...]:
    """Return the `cuts` of a video as positions among its kept frames, which have these `numbers`.

    Each cut moves to the next kept frame, and counts only if it lies between two kept frames.
    """
    return tuple(sorted({bisect_left(numbers, cut) for cut in cuts} - {0, len(numbers)}))


def number_shots(images: Iterable[Image]) -> Iterator[tuple[int, Image]]:
    """Yield each image with the number of its shot, as soon as the images after it tell that."""
    changes: list[Change] = []
    waiting: deque[Image] = deque()
    shot = 0

    def release_image() -> tuple[int, Image]:
        nonlocal shot
        position = len(changes) + 1 - len(waiting)
        shot += position in find_cuts(changes)
        if position >= CUT_CONTEXT:
            del changes[0]
        return shot, waiting.popleft()

    for image in record_changes(images, changes):
        waiting.append(image)
        if len(waiting) == CUT_CONTEXT:
            yield release_image()
    while waiting:
        yield release_image()


def _is_dissimilar(change: Change) -> bool:
    return change.level > MIN_FAINT_CUT_CHANGE and change.similarity < MAX_FAINT_CUT_SIMILARITY


def record_changes(images: Iterable[Image], changes: list[Change]) -> Iterator[Image]:
    """Yield `images` unchanged, and append to `changes` what `find_cuts` needs."""
    previous = None
    for image in images:
        thumbnail = make_thumbnail(image, THUMBNAIL)
        if previous is not None:
            changes.append(compare_thumbnails(previous, thumbnail))
        previous = thumbnail
        yield image
