"""The worker processes of `VideoLoader(num_workers=N)`, built on torch's DataLoader.

`Workers.load_batches` sends each worker the visits of a batch (which samples, with which seeds).
The batch comes back as a `Parcel` in shared memory; see `handover.py`. A dead worker or full shared
memory becomes an error with a remedy.
"""

import math
import multiprocessing
import pickle
import signal
import threading
import warnings
from collections import deque
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing
from functools import cache
from multiprocessing import connection
from multiprocessing.context import BaseContext
from multiprocessing.process import BaseProcess
from typing import Any
from weakref import WeakSet

import torch
from torch.utils.data import DataLoader, Dataset

from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.runtime import allocator
from vsodpipe.stream.batching.buffers import map_in_order
from vsodpipe.stream.batching.handover import (
    MAX_LENT,
    SHARED_FOLDER,
    Packer,
    Parcel,
    SharedMemoryFull,
    Unpacker,
)
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.sampling.anchor_table import Visit

BATCHES_AHEAD = 2
"""Batches that each worker prepares ahead."""
_UNPACKED_AHEAD = 1
"""Batches that a thread of the main process unpacks ahead, as that may be a copy."""
_EXIT_SECONDS = 0.5
"""Time that a dying worker gets to end, after its connection has failed."""

_all_processes: WeakSet[BaseProcess] = WeakSet()
"""The workers of all loaders."""


_Result = Parcel | VsodpipeError | SharedMemoryFull
"""What a worker sends. Errors are returned, since torch adds a traceback to raised errors."""


class _Batches(Dataset[_Result]):
    """What a worker runs: its index is the visits of a batch."""

    def __init__(self, dataset: VideoDataset) -> None:
        self._dataset = dataset
        self._packer = Packer()

    def __getitem__(self, visits: list[Visit]) -> _Result:
        self._dataset.write_results_to(self._packer.take)
        try:
            self._packer.begin()
            return self._packer.pack(self._dataset.begin_batch(visits)())
        except (VsodpipeError, SharedMemoryFull) as error:
            return error


class _Steps:
    """The sampler of the DataLoader: the visits of the current loop."""

    visits: Iterable[list[Visit]] = ()

    def __iter__(self) -> Iterator[list[Visit]]:
        return iter(self.visits)


def _prepare_worker(number: int) -> None:
    # a terminal sends Ctrl-C to all processes, and the script may catch it and go on
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    allocator.reuse_memory()


class Workers:
    """`count` processes that load batches of `dataset`. They end with this object."""

    def __init__(
        self, dataset: VideoDataset, count: int, context: str | BaseContext | None
    ) -> None:
        self._setup = (dataset, dataset.transform, count)
        self._count = count
        self._unpacker = Unpacker(count * (BATCHES_AHEAD + 2) + MAX_LENT)
        self._is_interrupted = False
        """Whether Ctrl-C came during an exchange with the workers, which may be half done."""
        self._steps = _Steps()
        self._processes: list[BaseProcess] = []
        self._loader = DataLoader(
            _Batches(dataset),
            batch_size=None,
            sampler=self._steps,
            num_workers=count,
            worker_init_fn=_prepare_worker,
            multiprocessing_context=context,
            generator=torch.Generator(),  # or it would draw from the caller's
            prefetch_factor=BATCHES_AHEAD,
            persistent_workers=True,
        )

    def is_usable(self, dataset: VideoDataset, count: int) -> bool:
        """Return whether these are `count` living workers with this dataset and its transform."""
        is_alive = all(process.is_alive() for process in self._processes)
        is_same = self._setup == (dataset, dataset.transform, count)
        return is_alive and is_same and not self._is_interrupted

    def load_batches(self, visits: Iterable[list[Visit]]) -> Generator[Any, None, None]:
        """Yield the batch of each list of `visits`. Raises VsodpipeError if a worker dies.

        Another loop may use the workers in between; the batches that this drops are loaded again.
        """
        remaining = iter(visits)
        pending: deque[list[Visit]] = deque()

        def list_steps() -> Iterator[list[Visit]]:
            yield from list(pending)
            for step in remaining:
                pending.append(step)
                yield step

        try:
            if not self._processes:
                self._start_processes()
            while True:
                self._steps.visits = steps = list_steps()
                batches = map_in_order(self._unpack, self._loader, 1, _UNPACKED_AHEAD)
                with closing(batches):
                    for batch in batches:
                        pending.popleft()
                        yield batch
                        self._check_alive(0)
                        if self._steps.visits is not steps:  # another loop has used the workers
                            break
                    else:
                        return
        except KeyboardInterrupt:
            self._is_interrupted = True
            raise
        except (RuntimeError, OSError, EOFError):
            self._check_alive(_EXIT_SECONDS)
            raise

    def _start_processes(self) -> None:
        existing_children = multiprocessing.active_children()
        try:
            with warnings.catch_warnings():
                warnings.filterwarnings("ignore", "Got pickle error")
                iter(self._loader)
        except (pickle.PicklingError, AttributeError, TypeError) as error:
            raise UsageError(
                f"num_workers: the dataset cannot be sent to a new process: {error}. Define its "
                "transform and clip_sampler at the top level of a module, or use num_workers=0."
            ) from error
        except BrokenPipeError:
            raise _explain_exit(1) from None
        self._processes = [
            p for p in multiprocessing.active_children() if p not in existing_children
        ]
        _all_processes.update(self._processes)
        if hasattr(signal, "SIGCHLD") and threading.current_thread() is threading.main_thread():
            _defer_deaths()

    def _unpack(self, parcel: _Result) -> Any:
        if isinstance(parcel, SharedMemoryFull):
            raise _explain_full_memory(parcel.size, self._count)
        if isinstance(parcel, VsodpipeError):
            raise parcel
        return self._unpacker.unpack(parcel)

    def _check_alive(self, seconds: float) -> None:
        """Raise VsodpipeError if a worker has ended, or does within `seconds`."""
        ended_sentinels = connection.wait(
            [process.sentinel for process in self._processes], seconds
        )
        for process in self._processes:
            if process.sentinel in ended_sentinels:
                process.join()
                raise _explain_exit(process.exitcode or 0) from None


@cache
def _defer_deaths() -> None:
    """Silence torch's SIGCHLD handler for our workers; the next batch reports a dead worker.

    That handler would raise its error anywhere, for example while a checkpoint is written.
    """
    handler = signal.getsignal(signal.SIGCHLD)
    if not callable(handler):
        return

    def handle_exit(number: int, frame: Any) -> None:
        try:
            handler(number, frame)
        except RuntimeError as error:
            if not any(f"(pid {process.pid})" in str(error) for process in _all_processes):
                raise

    signal.signal(signal.SIGCHLD, handle_exit)


def _explain_full_memory(batch_bytes: int, workers: int) -> VsodpipeError:
    """Return the error for shared memory without room for the batches of so many workers."""
    # a worker keeps its blocks, and the batches that the caller holds may all come from one
    needed_mb = math.ceil(workers * (BATCHES_AHEAD + 2 + MAX_LENT) * batch_bytes / 2**20)
    return VsodpipeError(
        f"VideoLoader: {SHARED_FOLDER} is full. With num_workers={workers}, batches of "
        f"{batch_bytes / 2**20:.1f} MB need up to {needed_mb} MB of it. Enlarge it, as with docker "
        f"run --shm-size={needed_mb}m for this loader alone, or use num_workers=0."
    )


def _explain_exit(code: int) -> VsodpipeError:
    """Return the error for a worker with this exit code, which is negative after a signal."""
    if code < 0:
        return VsodpipeError(
            f"VideoLoader: a worker process died ({signal.strsignal(-code)}), perhaps for lack of "
            "memory or of space in /dev/shm. Lower num_workers, or use num_workers=0."
        )
    return VsodpipeError(
        f"VideoLoader: a worker process ended with exit code {code}. Unless workers are forked, "
        'they import your script: put its work below if __name__ == "__main__", or use '
        "num_workers=0."
    )
