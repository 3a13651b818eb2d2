"""Fetching ahead when the frames of a remote shard are read one by one, in their order.

A frame that follows the previous one in its file is fetched together with the next frames, and each
such *block* is longer than the one before. So random access costs no further bytes.
"""

import os
import threading
import weakref
from collections import deque
from concurrent.futures import Future
from dataclasses import dataclass

from vsodpipe.errors import DataError
from vsodpipe.store.fetch import Files
from vsodpipe.store.shards import Data

GROWTH = 8
"""The bytes of a block, relative to those of the request before it."""
MAX_BLOCK_BYTES = 16 * 2**20
"""Maximum size of a block, unless one frame is larger."""
MAX_BLOCKS = 8
"""Blocks that a process keeps, of all its stores together."""
MAX_SINGLE_READS = 64
"""Reads of single frames that are remembered, to recognise the frame after them."""


@dataclass(frozen=True)
class _Request:
    """The bytes `start` to `end` - 1 of a file."""

    files: weakref.ref[Files]
    name: str
    start: int
    end: int
    data: Future[Data | None] | None = None
    """Only a block has this. Its result is None if the request has failed."""


class _RecentRequests:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.lock = threading.Lock()
        self.blocks: deque[_Request] = deque(maxlen=MAX_BLOCKS)
        self.single_reads: deque[_Request] = deque(maxlen=MAX_SINGLE_READS)


_recent = _RecentRequests()
if hasattr(os, "register_at_fork"):  # a child lacks the threads that are fetching
    os.register_at_fork(after_in_child=_recent.reset)


def read_frame_range(files: Files, name: str, start: int, end: int, limit: int) -> Data:
    """Return the bytes of one frame; nothing is fetched beyond the byte `limit` of its file.

    Any thread may call this. Errors are those of `Files.read_ranges`.
    """
    request, is_new = _find_request(files, name, start, end, limit)
    if request.data is not None:
        if is_new:
            block = None
            try:
                (block,) = files.read_ranges([(name, request.start, request.end)])
            except DataError:
                pass  # the file may end too early for the block, and still have this frame
            finally:
                request.data.set_result(block)
        if (block := request.data.result()) is not None:
            return memoryview(block)[start - request.start : end - request.start]
    return files.read_ranges([(name, start, end)])[0]


def forget_blocks(files: Files) -> None:
    """Drop what was fetched ahead of these `files`, since it may be damaged or outdated."""
    with _recent.lock:
        kept = [block for block in _recent.blocks if block.files() is not files]
        _recent.blocks = deque(kept, maxlen=MAX_BLOCKS)


def _find_request(
    files: Files, name: str, start: int, end: int, limit: int
) -> tuple[_Request, bool]:
    """Return the request that covers a frame, and whether the caller has to send it."""
    with _recent.lock:
        previous_bytes = 0
        for request in (*_recent.blocks, *_recent.single_reads):
            if request.name != name or request.files() is not files or start < request.start:
                continue
            if request.data is not None and end <= request.end:
                return request, False
            if start <= request.end < end:  # the frames of a group of H.264 overlap
                previous_bytes = max(previous_bytes, request.end - request.start)
        block_end = min(limit, start + min(GROWTH * previous_bytes, MAX_BLOCK_BYTES))
        if block_end <= end:
            _recent.single_reads.append(_Request(weakref.ref(files), name, start, end))
            return _recent.single_reads[-1], True
        _recent.blocks.append(_Request(weakref.ref(files), name, start, block_end, Future()))
        return _recent.blocks[-1], True
