"""The worker processes of `VideoLoader(num_workers=N)`, built on torch's DataLoader.

The entry point is `Workers.load_batches`. It sends a worker the *visits* of a batch, each a
sample's number with its random seed. The batch comes back in shared memory; see `handover.py`. A
dead worker or full shared memory becomes an error with a remedy.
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
from rich import filesize
from torch.utils.data import DataLoader, Dataset

from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.runtime import allocator
from vsodpipe.runtime.own_code import call_in_loop
from vsodpipe.stream.batching.buffers import map_in_order, pin_batches
from vsodpipe.stream.batching.handover import (
    MAX_VIEWED_BATCHES,
    SHARED_FOLDER,
    BatchReceiver,
    BatchSender,
    SharedBatch,
    SharedMemoryFull,
)
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.sampling.anchor_table import Visit

BATCHES_AHEAD = 2
"""Batches that each worker prepares ahead."""
_RESTORED_AHEAD = 1
"""Batches that a thread of the main process restores ahead, as that may be a copy."""
_EXIT_SECONDS = 0.5
"""Time that a dying worker gets to end, after its connection has failed."""

_all_processes: WeakSet[BaseProcess] = WeakSet()
"""The workers of all loaders."""


_Result = SharedBatch | VsodpipeError | SharedMemoryFull
"""What a worker sends. Errors are returned, since torch adds a traceback to raised errors."""


class _WorkerDataset(Dataset[_Result]):
    """The dataset that a worker runs. It is indexed by a list of visits, and gives their batch."""

    def __init__(self, dataset: VideoDataset) -> None:
        self._dataset = dataset
        self._sender = BatchSender()

    def __getitem__(self, visits: list[Visit]) -> _Result:
        self._dataset.write_results_to(self._sender.allocate)
        try:
            self._sender.begin()
            finish_batch = call_in_loop("dataset", self._dataset.begin_batch, visits)
            return self._sender.share(call_in_loop("dataset", finish_batch))
        except (VsodpipeError, SharedMemoryFull) as error:
            return error


class _VisitSampler:
    """The sampler of the DataLoader. Each loop replaces `visits`, while the workers live on."""

    visits: Iterable[list[Visit]] = ()

    def __iter__(self) -> Iterator[list[Visit]]:
        return iter(self.visits)


def _prepare_worker(worker_id: int) -> None:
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
        self._receiver = BatchReceiver(count * (BATCHES_AHEAD + 2) + MAX_VIEWED_BATCHES)
        self._is_interrupted = False
        """Whether Ctrl-C came during an exchange with the workers, which may be half done."""
        self._sampler = _VisitSampler()
        self._processes: list[BaseProcess] = []
        self._loader = DataLoader(
            _WorkerDataset(dataset),
            batch_size=None,
            sampler=self._sampler,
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

    def load_batches(self, visits: Iterable[list[Visit]], pin_memory: bool) -> Generator[Any]:
        """Yield the batch of each list of `visits`. Raises VsodpipeError if a worker dies.

        A nested loop over the same loader resets the DataLoader, which discards the prefetched
        batches. This loop then requests those batches again.
        """
        remaining = iter(visits)
        pending: deque[list[Visit]] = deque()  # sent to the workers, but not yet yielded

        def list_steps() -> Iterator[list[Visit]]:
            yield from list(pending)
            for step in remaining:
                pending.append(step)
                yield step

        try:
            if not self._processes:
                self._start_processes()
            while True:
                self._sampler.visits = steps = list_steps()
                restore = pin_batches(self._restore_or_raise, pin_memory)
                batches = map_in_order(restore, self._loader, threads=1, depth=_RESTORED_AHEAD)
                with closing(batches):
                    for batch in batches:
                        pending.popleft()
                        yield batch
                        self._check_alive(seconds=0)
                        if self._sampler.visits is not steps:  # another loop has used the workers
                            break
                    else:  # all batches were yielded
                        return
        except KeyboardInterrupt:
            self._is_interrupted = True
            raise
        except RuntimeError, OSError, EOFError:
            self._check_alive(_EXIT_SECONDS)
            raise

    def _start_processes(self) -> None:
        """Start the workers, and remember their processes to notice if one dies."""
        existing_children = multiprocessing.active_children()
        try:
            with warnings.catch_warnings():
                warnings.filterwarnings("ignore", "Got pickle error")
                iter(self._loader)  # starts the persistent workers
        except (pickle.PicklingError, AttributeError, TypeError) as error:
            raise UsageError(
                f"num_workers: the dataset cannot be sent to a new process: {error}. Define its "
                "transform and clip_sampler at the top level of a module, or use num_workers=0."
            ) from error
        except BrokenPipeError:
            raise _explain_exit(code=1) from None
        self._processes = [
            p for p in multiprocessing.active_children() if p not in existing_children
        ]
        _all_processes.update(self._processes)
        if hasattr(signal, "SIGCHLD") and threading.current_thread() is threading.main_thread():
            _silence_sigchld_errors()

    def _restore_or_raise(self, result: _Result) -> Any:
        """Return the batch that a worker has sent, or raise the error that it has sent instead."""
        if isinstance(result, SharedMemoryFull):
            raise _explain_full_memory(result.size, self._count)
        if isinstance(result, VsodpipeError):
            raise result
        return self._receiver.restore(result)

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
def _silence_sigchld_errors() -> None:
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
    needed_mb = math.ceil(workers * (BATCHES_AHEAD + 2 + MAX_VIEWED_BATCHES) * batch_bytes / 2**20)
    return VsodpipeError(
        f"VideoLoader: {SHARED_FOLDER} is full. With num_workers={workers}, batches of "
        f"{filesize.decimal(batch_bytes)} need up to {filesize.decimal(needed_mb * 2**20)} of it. "
        f"Enlarge it, as with docker run --shm-size={needed_mb}m for this loader alone, or use "
        "num_workers=0."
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
        'they import your script: put its work below if __name__ == "__main__". In a notebook, '
        "import the transform from a file. Or use num_workers=0."
    )
