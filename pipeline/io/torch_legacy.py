"""Checkpoints in the format from before torch 1.6.

This module uses a private class of torch. It is imported only for such a file, so that a change
of that class cannot keep other weights from loading.
"""

import os
from io import BufferedReader
from pickle import UnpicklingError
from typing import Any

import torch
from torch import UntypedStorage
from torch._weights_only_unpickler import Unpickler
from torch.storage import TypedStorage

_LEGACY_MAGIC = 0x1950A86A20F9469CFC6C
"""The number at the start of files from before torch 1.6."""


class _LegacyUnpickler(Unpickler):
    """Reads files from before torch 1.6, as many published weights are.

    Since 2.16 torch itself loads them only with `weights_only=False`, which can run code.
    """

    def __init__(self, stream: BufferedReader, storages: dict[str, TypedStorage]) -> None:
        super().__init__(stream, encoding="utf-8")
        self.storages = storages
        self.bytes_left = os.fstat(stream.fileno()).st_size

    def persistent_load(self, pid: Any) -> TypedStorage:
        """Return the storage of a tensor; its values follow at the end of the file."""
        _, kind, key, _, count, view = pid
        if key not in self.storages:
            self.bytes_left -= count * kind.dtype.itemsize
            if view or self.bytes_left < 0:
                raise UnpicklingError("the tensors do not fit the file")
            memory = UntypedStorage(count * kind.dtype.itemsize)
            self.storages[key] = TypedStorage(wrap_storage=memory, dtype=kind.dtype, _internal=True)
        return self.storages[key]


def load_legacy_format(stream: BufferedReader) -> Any:
    """Return the tensors and plain values in an open file. Raises UnpicklingError."""
    storages: dict[str, TypedStorage] = {}
    magic, _version, _c_types, content, order = (
        _LegacyUnpickler(stream, storages).load() for _ in range(5)
    )
    if magic != _LEGACY_MAGIC:
        raise UnpicklingError("not a file from torch.save")
    for key in order:
        count = int.from_bytes(stream.read(8), "little")
        memory = storages[key].untyped()
        values = torch.empty(0, dtype=torch.uint8).set_(memory).numpy().data
        if count != len(storages[key]) or stream.readinto(values) != len(memory):
            raise UnpicklingError("the file is corrupt or cut short")
    return content
