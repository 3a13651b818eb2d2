"""The names of a store's frames, which stay in their table until they are asked for."""

from collections.abc import Iterator, Sequence
from typing import Self, overload

import numpy as np
from numpy.typing import NDArray

from vsodpipe.manifest.schema import MAX_NAME, one_part, plain

_IS_UNUSUAL = np.ones(256, bool)
"""For each byte, whether a name that has it may be invalid. Zeros pad the names."""
_IS_UNUSUAL[[0, *range(ord(" "), ord("~") + 1)]] = False
_IS_UNUSUAL[[ord("/"), ord("\\")]] = True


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
        return (name.decode(errors="replace") for name in rows.ravel().tolist())

    def check(self) -> None:
        """Raise ValueError unless every name can be that of a file, as `unpack` makes it one."""
        table = self.table
        width = table.shape[1]
        if not 0 < width <= MAX_NAME:
            suspects = np.arange(len(table))
        else:
            is_suspect = _IS_UNUSUAL[table]
            is_suspect[:, 0] |= (table[:, 0] == 0) | (table[:, 0] == ord("."))
            is_suspect[:, 1:] |= (table[:, :-1] == 0) & (table[:, 1:] != 0)
            suspects = np.unique(np.flatnonzero(is_suspect) // width)
        for index in suspects.tolist():
            one_part(plain(self[index]))
