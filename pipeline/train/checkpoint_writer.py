"""Write the checkpoints of a running stage while its GPU goes on training (`CheckpointWriter`)."""

from concurrent.futures import Future, ThreadPoolExecutor
from copy import deepcopy
from pathlib import Path
from typing import Any

from torch import Tensor

from vsodpipe.models.weights_io import write_atomically


class CheckpointWriter(ThreadPoolExecutor):
    """A thread that writes one checkpoint at a time. The end of its `with` block waits for it."""

    def __init__(self) -> None:
        super().__init__(1, "checkpoint")
        self._writing: Future[None] | None = None

    def start(self, content: dict[str, Any], file: Path) -> None:
        """Copy `content` to the host, as the next step changes its tensors, and begin to write."""
        self.finish()
        copies = {id(tensor): tensor.to("cpu", copy=True) for tensor in _list_tensors(content)}
        self._writing = self.submit(write_atomically, deepcopy(content, copies), file)

    def finish(self) -> None:
        """Wait until the last checkpoint is on the disk; raise its error, such as a full disk."""
        writing, self._writing = self._writing, None
        if writing is not None:
            writing.result()

    def check(self) -> None:
        """Raise the error of the last checkpoint if it has failed, without waiting."""
        if self._writing is not None and self._writing.done():
            self.finish()


def _list_tensors(value: object) -> list[Tensor]:
    if isinstance(value, dict):
        return [tensor for part in value.values() for tensor in _list_tensors(part)]
    return [value] if isinstance(value, Tensor) else []
