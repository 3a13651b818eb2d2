"""The optional tables of a store, for one video: the times of its frames, and its flow's status.

They say more about the stored frames, and change none. So they count for no fingerprint and no
format version, and an update can add them to an older store.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Self

import numpy as np
from numpy.typing import ArrayLike, NDArray

from vsodpipe.arrays import VECTOR_ARRAYS
from vsodpipe.store import schema
from vsodpipe.store.tables import StoreTables

_END_FRAMES = {"flow": -1, "flow_backward": 0}


@dataclass(frozen=True, slots=True)
class FrameFacts:
    """The rows of a video in these tables, as bytes, which compare. Empty if nothing is known."""

    times: bytes = b""
    flow_status: bytes = b""

    @classmethod
    def from_store(cls, store: StoreTables, video: int) -> Self:
        statuses = store.get_table(schema.FLOW_STATUS, video)
        return cls(
            encode_times(store.get_table(schema.TIME, video)),
            statuses.tobytes() if statuses is not None and statuses.any() else b"",
        )

    def get_end_status(self, key: str) -> int:
        """Return what `encode_ends` was given for `key`; 0 if nothing."""
        if not self.flow_status or key not in VECTOR_ARRAYS:
            return 0
        return int(self.to_tables()[schema.FLOW_STATUS][_END_FRAMES[key], VECTOR_ARRAYS.index(key)])

    def to_tables(self) -> schema.Tables:
        tables: schema.Tables = {}
        if self.times:
            tables[schema.TIME] = np.frombuffer(self.times, np.float64)
        if self.flow_status:
            statuses = np.frombuffer(self.flow_status, np.uint8)
            tables[schema.FLOW_STATUS] = statuses.reshape(-1, len(VECTOR_ARRAYS))
        return tables


def encode_times(times: ArrayLike | None) -> bytes:
    """Return `FrameFacts.times` for seconds. A video has all of its times or none."""
    seconds = np.asarray(() if times is None else times, np.float64)
    return b"" if np.isnan(seconds).any() else seconds.tobytes()


def encode_statuses(statuses_by_key: Mapping[str, NDArray[Any]], length: int) -> bytes:
    """Return `FrameFacts.flow_status` for the `shot_ends.FlowStatus` of flow and flow_backward."""
    table = np.zeros((length, len(VECTOR_ARRAYS)), np.uint8)
    for key, statuses in statuses_by_key.items():
        table[:, VECTOR_ARRAYS.index(key)] = statuses
    return table.tobytes() if table.any() else b""


def encode_ends(status_by_key: Mapping[str, int], length: int) -> bytes:
    """Do the same for only the last frame of flow, and the first frame of flow_backward."""
    statuses_by_key = {key: np.zeros(length, np.uint8) for key in status_by_key}
    for key, statuses in statuses_by_key.items():
        statuses[_END_FRAMES[key]] = status_by_key[key]
    return encode_statuses(statuses_by_key, length)


def join_tables(tables_by_video: Sequence[schema.Tables], offsets: Sequence[int]) -> schema.Tables:
    """Return the optional tables of a store, without those of which no video has anything."""
    times = np.full(offsets[-1], np.nan)
    statuses = np.zeros((offsets[-1], len(VECTOR_ARRAYS)), np.uint8)
    for start, video_tables in zip(offsets, tables_by_video, strict=False):
        for name, table in ((schema.TIME, times), (schema.FLOW_STATUS, statuses)):
            if (rows := video_tables.get(name)) is not None:
                table[start : start + len(rows)] = rows
    tables: schema.Tables = {}
    if not np.isnan(times).all():
        tables[schema.TIME] = times
    if statuses.any():
        tables[schema.FLOW_STATUS] = statuses
    return tables
