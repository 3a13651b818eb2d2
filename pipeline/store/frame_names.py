"""The names of a store's frames, which stay in their table until they are asked for."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Self, overload

import numpy as np
from numpy.typing import NDArray

from vsodpipe.manifest.validation import MAX_NAME, check_plain_text, check_single_name

_USUAL = bytes([0, *range(ord(" "), ord("~") + 1)]).translate(None, b"/\\")
"""The bytes that make no name invalid, except for dots at its start. Zeros pad the names."""


class FrameNames(Sequence[str]):
    """Names from a `table` of UTF-8, uint8 (frames, bytes), whose rows are padded with zeros."""

    __slots__ = ("table",)

    def __init__(self, table: NDArray[np.uint8]) -> None:
        self.table = table

    def __len__(self) -> int:
        return len(self.table)

    @overload
    def __getitem__(self, index: int) -> str: ...
    @overload
    def __getitem__(self, index: slice) -> Self: ...
    def __getitem__(self, index: int | slice) -> str | Self:
        if isinstance(index, slice):
            return type(self)(self.table[index])
        return self.table[index].tobytes().rstrip(b"\0").decode(errors="replace")

    def __iter__(self) -> Iterator[str]:
        rows = np.ascontiguousarray(self.table).view(f"S{self.table.shape[1]}")
        text = b"\0".join([*rows.ravel().tolist(), b""]).decode(errors="replace")
        return iter(text.split("\0")[:-1])

    def check(self) -> None:
        """Raise ValueError unless every name can be that of a file, as `unpack` makes it one."""
        table = self.table
        is_usual = (
            0 < table.shape[1] <= MAX_NAME
            and not table.tobytes().translate(None, _USUAL)
            and not np.isin(table[:, 0], [0, ord(".")]).any()
            and not any((before < after).any() for before, after in pairwise(table.T != 0))
        )
        for index in () if is_usual else range(len(table)):
            check_single_name(check_plain_text(self[index]))
