"""The parts of a frame that the head of `objects` looks at from nearer by."""

from dataclasses import dataclass

from torch import Tensor


@dataclass(frozen=True)
class Window:
    """A part of a frame: `height` and `width` are shares of it, `top` and `left` of the rest."""

    top: float
    left: float
    height: float
    width: float

    @property
    def side(self) -> float:
        """The longer share, that of a window with the shape of the frame."""
        return max(self.height, self.width)

    def slices(self, height: int, width: int) -> tuple[slice, slice]:
        """Return the rows and columns of the window in a picture of this size."""
        rows, cols = round(self.height * height), round(self.width * width)
        top, left = round(self.top * (height - rows)), round(self.left * (width - cols))
        return slice(top, top + rows), slice(left, left + cols)


WHOLE = Window(0, 0, 1, 1)


def window(marked: Tensor, *, framed: bool = False) -> Window | None:
    """Return a window at least half as large again as what is `marked` (1, h, w).

    Around small things it is square if they fit; a large one, and any that is `framed`, has the
    shape of the frame. None if that is nearly the whole frame, or if nothing is marked.
    """
    rows, cols = (span(marked[0].sum(axis)) for axis in (1, 0))
    if rows is None or cols is None:
        return None
    side = max(1.5 * (rows[1] - rows[0]), 1.5 * (cols[1] - cols[0]), 0.3)
    if side > 0.85:
        return None
    sides, least = marked.shape[1:], side if framed else 1.4 * side - 0.35
    shares = [
        min(side, max(1.5 * (high - low), side * min(sides) / length, least))
        for (low, high), length in zip((rows, cols), sides, strict=True)
    ]
    top, left = (
        min(max(sum(ends) - share, 0) / 2, 1 - share) / (1 - share)
        for ends, share in zip((rows, cols), shares, strict=True)
    )
    return Window(top, left, *shares)


def span(counts: Tensor) -> tuple[float, float] | None:
    """Return where the middle 98 % of `counts` lie, as shares; None if there are too few."""
    total = counts.cumsum(0)
    if total[-1] < 12:
        return None
    low, high = (int((total < share * total[-1]).sum()) for share in (0.01, 0.99))
    return low / len(counts), (high + 1) / len(counts)
