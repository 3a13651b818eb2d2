"""The frames of a stored video as a manifest lists them, without an object for each."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Self, overload

import numpy as np
from numpy.typing import NDArray

from vsodpipe.manifest.schema import Frame, FrameColumns, arrange_fields
from vsodpipe.store.tables import FrameNames


class StoredFrames(FrameColumns):
    """The frames `names` of a `video`. `present` says for each kind which of them have it."""

    __slots__ = ("_present", "_video", "names")

    def __init__(
        self, video: str, names: FrameNames, present: Mapping[str, NDArray[np.bool_]]
    ) -> None:
        self._video = video
        self.names = names
        self._present = present

    def __len__(self) -> int:
        return len(self.names)

    @overload
    def __getitem__(self, index: int) -> Frame: ...
    @overload
    def __getitem__(self, index: slice) -> tuple[Frame, ...]: ...
    def __getitem__(self, index: int | slice) -> Frame | tuple[Frame, ...]:
        if isinstance(index, slice):
            return tuple(self[position] for position in range(len(self))[index])
        name = self.names[index]
        kinds = (kind for kind, flags in self._present.items() if flags[index])
        return Frame.from_files(name, {kind: f"{self._video}/{kind}/{name}.png" for kind in kinds})

    def __iter__(self) -> Iterator[Frame]:
        return (Frame(**row) for row in self.list_rows())

    def __eq__(self, other: object) -> bool:
        if isinstance(other, StoredFrames) and np.array_equal(self.names.table, other.names.table):
            return self._video == other._video and all(
                np.array_equal(self.list_present(kind), other.list_present(kind))
                for kind in {*self._present, *other._present}
            )
        if not isinstance(other, Sequence) or len(self) != len(other):
            return False
        return tuple(self) == tuple(other)

    def select(self, positions: Sequence[int]) -> Self:
        """See `FrameColumns`."""
        rows = np.asarray(positions, np.int64)
        present = {kind: flags[rows] for kind, flags in self._present.items()}
        return type(self)(self._video, FrameNames(self.names.table[rows]), present)

    def list_names(self) -> list[str]:
        """See `FrameColumns`."""
        return list(self.names)

    def list_present(self, kind: str) -> NDArray[np.bool_]:
        """See `FrameColumns`."""
        return self._present[kind] if kind in self._present else np.zeros(len(self), bool)

    def list_kinds(self) -> tuple[str, ...]:
        """See `FrameColumns`."""
        return tuple(kind for kind, flags in self._present.items() if flags.any())

    def list_rows(self) -> list[dict[str, Any]]:
        """See `FrameColumns`."""
        names = self.list_names()
        rows: list[dict[str, str]] = [{} for _ in names]
        for kind, flags in self._present.items():
            folder = f"{self._video}/{kind}"
            for row, name, is_present in zip(rows, names, flags.tolist(), strict=True):
                if is_present:
                    row[kind] = f"{folder}/{name}.png"
        return list(map(arrange_fields, names, rows, strict=True))
