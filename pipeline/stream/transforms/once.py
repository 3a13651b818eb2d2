"""Checks and warnings that happen once, however many worker processes load a dataset."""

import ctypes
import logging
import secrets
import tempfile
from multiprocessing import context, sharedctypes
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.runtime import locks

log = logging.getLogger(__name__)


class Once:
    """A flag in shared memory, used as `if once.claim(): ...`.

    It also holds if a DataLoader starts new workers in every epoch. With `has_happened=True`, no
    claim succeeds.
    """

    def __init__(self, has_happened: bool = False) -> None:
        self._has_happened = sharedctypes.RawValue(ctypes.c_bool, has_happened)
        self._lock_name = f"vsodpipe-{secrets.token_hex(8)}{record_files.LOCK}"

    def __reduce_ex__(self, protocol: Any) -> Any:
        """Share the flag with a worker that is starting; any other copy gets a flag of its own."""
        if context.get_spawning_popen() is None:  # shared memory only goes to a new process
            return type(self), (self._has_happened.value,)
        return super().__reduce_ex__(protocol)

    @property
    def has_happened(self) -> bool:
        """Whether any process has claimed the flag."""
        return bool(self._has_happened.value)

    def claim(self) -> bool:
        """Return True to the first caller in any process."""
        if self._has_happened.value:
            return False
        # Workers reach their first batch together. A file lock, unlike a lock of multiprocessing,
        # works with every start method, and is released if its worker is killed.
        with locks.hold_lock(Path(tempfile.gettempdir(), self._lock_name)):
            is_first = not self._has_happened.value
            self._has_happened.value = True
        return is_first


class WarnOnce:
    """A callable that logs `message` at its first call. Keywords fill the message's fields."""

    def __init__(self, message: str) -> None:
        self._message = message
        self._once = Once()

    def __call__(self, **details: str) -> None:
        if self._once.claim():
            log.warning(self._message.format(**details))
