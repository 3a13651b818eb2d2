"""Running tasks in this process, in local workers, or on a dask cluster.

If a worker dies or expires, its task runs again on another one. The job fails once a task has lost
four workers while nothing advanced. A task may thus run twice, but its result is returned once.
"""

from __future__ import annotations

import logging
import pickle
import re
import secrets
import threading
import time
from asyncio import CancelledError
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

from vsodpipe.errors import UsageError, VsodpipeError, format_notes
from vsodpipe.runtime import allocator, cores, task_messages, worker_errors
from vsodpipe.runtime.background import check_cancelled, map_in_threads
from vsodpipe.runtime.cluster_watch import ClusterWatch, describe_workers
from vsodpipe.runtime.global_state import hide_main_script, keep_variables
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.signals import ignore_interrupt

if TYPE_CHECKING:
    from dask.distributed import Client, Future, Worker

log = logging.getLogger(__name__)

Advance = Callable[[], None]
CoreShare = int | Mapping[str | None, int]
"""The cores of each task on `local:N`; on other clusters, the tasks that each host runs at once."""

LOOPBACK = "127.0.0.1"
"""Where a local cluster listens: its web servers have no authentication."""
MIN_TASKS = 256
"""Tasks into which work is split before any task gets several videos or shards."""

_REPORT_SECONDS = 0.2
"""Interval between progress reports of a task."""
_CLEANUP_SECONDS = 3
"""Longest wait for cancelled tasks to remove their partial files."""
_MAX_INLINE_BYTES = 2**20
"""Size of a pickled function up to which each task carries its own copy."""


@dataclass
class _RunningTask:
    """A task on a worker, and where it reports."""

    worker: Worker
    topic: str
    share: CoreShare
    resources: ExitStack
    """What is released when the task ends."""
    has_reserved_worker: bool = False


_running_task: ContextVar[_RunningTask | None] = ContextVar("running_task", default=None)
"""The task of this thread. Threads that it starts may report in a copy of its context."""
_reported = threading.local()
"""On a worker: the topic and `device` that this thread has reported last."""
_worker_locks: WeakKeyDictionary[Worker, threading.Lock] = WeakKeyDictionary()
"""Held by the task that has reserved a worker."""


def map_unordered[R, T](
    function: Callable[..., R],
    items: Iterable[T],
    cluster: str | None = None,
    *,
    advance: Advance | None = None,
    say: Callable[[str], None] = lambda _: None,
    threads: int = 1,
) -> Generator[R]:
    """Yield `function(item)` for each item, in order of completion.

    `cluster` is None (run here, in so many `threads`), `local:N` (N worker processes on this
    machine) or the address of a dask scheduler. With `advance`, tasks are called as
    `function(item, advance)`, and each call of `advance` on a worker is repeated here. The first
    error is raised here; it cancels waiting tasks, and running ones at their next `advance`. Raises
    UsageError for an invalid `cluster`.
    """
    with Cluster(cluster, say) as workers:
        yield from workers.map_unordered(function, items, advance=advance, threads=threads)


class Cluster(ExitStack):
    """Runs several rounds of tasks on the same workers, which start with the first task.

    `where` and `say` are `cluster` and `say` of `map_unordered`.
    """

    def __init__(self, where: str | None, say: Callable[[str], None]) -> None:
        super().__init__()
        self._where = where
        self._say = say
        self._connection: tuple[Client, ClusterWatch] | None = None
        self._inbox = _Inbox(say)

    @property
    def has_workers(self) -> bool:
        """Whether tasks run in other processes, and not here."""
        return self._where is not None

    def map_unordered[R, T](
        self,
        function: Callable[..., R],
        items: Iterable[T],
        *,
        advance: Advance | None = None,
        list_files: Callable[[T], Iterable[object]] = lambda _: (),
        threads: int = 1,
    ) -> Generator[R]:
        """Yield `function(item)` for each item; see the function `map_unordered`.

        `list_files` gives the files and folders that a task reads. Raises UsageError if this
        process has one that its worker lacks, which the task might take for bad or absent data.
        """
        if self._where is None:
            run_task = _bind_advance(function, advance)
            if threads == 1:
                for item in items:  # `map` would end at a StopIteration of the task
                    yield run_task(item)
            else:
                with map_in_threads(run_task, items, threads) as results:
                    yield from results
            return
        tasks = list(items)
        if not tasks:
            return
        if self._connection is None:
            client = self.enter_context(_connect_client(self._where, self._say))
            address = None if parse_local_workers(self._where) else self._where
            self._connection = client, ClusterWatch(client, address, self._say)
        client, watch = self._connection
        files: list[list[str] | None] = [None] * len(tasks)
        if not parse_local_workers(self._where):
            files = [worker_errors.select_local_files(list_files(task)) for task in tasks]
        with _translate_cluster_errors(client, self._where), watch.keep_watching():
            share = divide_cores(self._where)[0] or _count_host_tasks(client)
            yield from _run_tasks(
                client, function, tasks, files, advance, watch, share, self._inbox
            )


class _Inbox:
    """Shows each message of the workers once, as a task of this process would show it."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._show: dict[str, Callable[[str], None]] = {
            "log": log.warning,
            "warning": Reporter().warn,
            "note": say,
        }
        self._shown: set[tuple[str, str]] = set()
        self._lock = threading.Lock()

    def receive(self, kind: str, text: str) -> None:
        with self._lock:
            if (kind, text) not in self._shown:
                self._shown.add((kind, text))
                self._show[kind](text)


def _bind_advance[R](function: Callable[..., R], advance: Advance | None) -> Callable[[object], R]:
    """Return `function` as a task of this process, whose threads call `advance` in turn."""
    lock = threading.Lock()

    def advance_in_turn() -> None:
        check_cancelled()
        if advance is not None:
            with lock:
                advance()

    def run_task(item: object) -> R:
        return function(item) if advance is None else function(item, advance_in_turn)

    return run_task


def split_tasks[T](items: Sequence[T], max_items: int) -> list[Sequence[T]]:
    """Split `items` into batches of at most `max_items`, to send to workers.

    The batches are smaller if there would otherwise be fewer than MIN_TASKS.
    """
    batch_size = max(1, min(max_items, len(items) // MIN_TASKS))
    return [items[start : start + batch_size] for start in range(0, len(items), batch_size)]


def _count_host_tasks(client: Client) -> dict[str | None, int]:
    """Return how many tasks the workers of each host run at once."""
    tasks: Counter[str | None] = Counter()
    for address, count in client.nthreads().items():
        tasks[urlsplit(address).hostname] += count
    return dict(tasks)


def _run_tasks[R, T](
    client: Client,
    function: Callable[..., R],
    items: list[T],
    files: list[list[str] | None],
    advance: Advance | None,
    watch: ClusterWatch,
    share: CoreShare,
    inbox: _Inbox,
) -> Iterator[R]:
    """Submit one task per item and yield the results; cancel the rest after an error."""
    from dask.distributed import KilledWorker, as_completed

    units_by_task = [0] * len(items)
    finished_count = 0
    options: dict[str, Any] = {
        "function": _send_function(client, function),
        "topic": _subscribe_to_reports(client, advance, watch, inbox, units_by_task),
        "has_progress": advance is not None,
        "share": share,
    }
    # future -> the number of its task, and the progress of the job at its submission
    futures: dict[Future[Any], tuple[int, int]] = {}
    completed = as_completed()

    def measure_progress() -> int:
        return finished_count + sum(units_by_task)

    def submit(numbers: Sequence[int]) -> None:
        progress = measure_progress()
        arguments = numbers, [items[n] for n in numbers], [files[n] for n in numbers]
        new_futures = client.map(_run_on_worker, *arguments, key="vsodpipe", pure=False, **options)
        for number, future in zip(numbers, new_futures, strict=True):
            futures[future] = number, progress
        completed.update(new_futures)

    submit(range(len(items)))
    try:
        for future in completed:
            # Without a future, dask forgets a task, and does not repeat it when its worker expires.
            number, progress_at_start = futures.pop(future)
            try:
                result, messages = future.result()
            except KilledWorker:
                if measure_progress() == progress_at_start:
                    raise
                submit([number])
                continue
            watch.check_versions()  # of the workers that have joined since
            finished_count += 1
            for message in messages:
                inbox.receive(*message)
            if isinstance(result, worker_errors.Failure):
                raise result.explain()
            yield result
        watch.report_devices()
    except BaseException:
        if client.status == "running":
            client.cancel(list(futures), force=True)
            deadline = time.monotonic() + _CLEANUP_SECONDS
            while time.monotonic() < deadline and any(client.processing().values()):
                time.sleep(0.1)
        raise


def _send_function(client: Client, function: Callable[..., Any]) -> object:
    """Return `function` pickled; for a large one, such as with a network, a future of that.

    A worker fetches a future once. Unlike scattered data, it survives the death of its worker.
    """
    import dask
    from distributed.protocol.pickle import dumps

    pickled = dumps(function)
    if len(pickled) <= _MAX_INLINE_BYTES:
        return pickled
    with dask.config.set({"distributed.admin.large-graph-warning-threshold": 2 * len(pickled)}):
        return client.submit(bytes, pickled, key=f"function-{secrets.token_hex(16)}")


@contextmanager
def _translate_cluster_errors(client: Client, cluster: str) -> Iterator[None]:
    """Raise VsodpipeError, with a remedy, for errors of the cluster itself."""
    from dask.distributed import KilledWorker

    try:
        yield
    except KilledWorker as error:
        limit = ""
        if not parse_local_workers(cluster):
            limit = ", and start them with --memory-limit 0. If they expire, give them more time"
        raise VsodpipeError(
            f"cluster: four workers died running the same task, the last at "
            f"{error.last_worker.address}, and nothing advanced meanwhile. If they are out of "
            f"memory, use fewer workers{limit}."
        ) from error
    except (Exception, CancelledError) as error:
        if client.status != "running" and not isinstance(error, VsodpipeError):
            raise VsodpipeError(
                f"--cluster {cluster}: lost the connection to the scheduler. Restart it and run "
                "again: finished work is kept."
            ) from error
        if isinstance(error, ImportError):
            raise VsodpipeError(
                f"--cluster {cluster}: a module is missing on a worker ({error})"
                f"{format_notes(error)}. Install the same version of vsodpipe there."
            ) from error
        raise


def _subscribe_to_reports(
    client: Client, advance: Advance | None, watch: ClusterWatch, inbox: _Inbox, counts: list[int]
) -> str:
    """Return a new topic on which tasks report their progress, their device and messages.

    `counts` gets the most units that each task has reported.
    """
    topic = f"vsodpipe-{secrets.token_hex(8)}"

    def receive(event: tuple[float, dict[str, Any]]) -> None:
        report = event[1]
        if "device" in report:
            watch.note_device(report["address"], report["device"])
        elif "message" in report:
            inbox.receive(*report["message"])
        elif advance is not None:
            number = report["task"]
            for _ in range(report["count"] - counts[number]):  # a second try starts from 0
                advance()
            counts[number] = max(report["count"], counts[number])

    client.subscribe_topic(topic, receive)
    return topic


def _run_on_worker(
    number: int, item: Any, files: list[str] | None, *, share: CoreShare, topic: str, **options: Any
) -> tuple[Any, list[task_messages.Message]]:
    """Return the result and the messages of a task.

    It reads `files` of the client; these are None on a worker of `local:N`.
    """
    from dask.distributed import get_worker

    worker = get_worker()
    task = partial(_run_and_report, number, item, topic=topic, **options)
    task_cores = max(1, _count_worker_cores(worker, share) // worker.state.nthreads)
    with cores.use_cores(task_cores), ExitStack() as resources:
        _running_task.set(_RunningTask(worker, topic, share, resources))
        outbox = task_messages.Outbox(topic, lambda m: worker.log_event(topic, {"message": m}))
        with task_messages.open_outbox(outbox):
            result = task() if files is None else worker_errors.run_checked(task, files)
    return result, outbox.messages


def _count_worker_cores(worker: Worker, share: CoreShare) -> int:
    """Return the cores of all tasks of a worker together."""
    if isinstance(share, int):
        return share
    own_tasks = worker.state.nthreads
    # a host that has joined since the tasks were submitted is not listed
    return cores.share_machine(own_tasks, share.get(urlsplit(worker.address).hostname, own_tasks))


def reserve_worker(use_threads: Callable[[int], AbstractContextManager[None]]) -> None:
    """On a worker, give this task all cores until it ends; other tasks that ask wait meanwhile.

    `use_threads(cores)` is entered for that time, to tell a library the number of cores.
    """
    task = _running_task.get()
    if task is None or task.has_reserved_worker:
        return
    worker_cores = _count_worker_cores(task.worker, task.share)
    task.resources.enter_context(_worker_locks.setdefault(task.worker, threading.Lock()))
    task.resources.enter_context(cores.use_cores(worker_cores))
    task.resources.enter_context(use_threads(worker_cores))
    task.has_reserved_worker = True


def _run_and_report(
    number: int, item: Any, *, function: bytes, topic: str, has_progress: bool
) -> Any:
    """Run a task on a worker, and report its progress from there."""
    from dask.distributed import get_worker

    run = pickle.loads(function)  # from the client, like every task of dask
    worker = get_worker()
    if not has_progress:
        return run(item)
    key = worker.get_current_task()
    count = 0
    reported = time.monotonic()

    def advance() -> None:
        nonlocal count, reported
        count += 1
        if time.monotonic() - reported > _REPORT_SECONDS:
            task = worker.state.tasks.get(key)
            if task is None or task.state == "cancelled":
                raise VsodpipeError("cluster: this task was cancelled.")
            reported = time.monotonic()
            worker.log_event(topic, {"task": number, "count": count})

    result = run(item, advance)
    worker.log_event(topic, {"task": number, "count": count})
    return result


def report_device(device: str) -> None:
    """In a task on a worker, tell the client that it computes on `device`; else do nothing."""
    task = _running_task.get()
    if task is not None and getattr(_reported, "device", None) != (task.topic, device):
        _reported.device = task.topic, device
        task.worker.log_event(task.topic, {"address": task.worker.address, "device": device})


def warn_client(message: str) -> None:
    """Log a warning about the machine, which names the worker if a task on one gives it."""
    task = _running_task.get()
    log.warning(message if task is None else f"worker {task.worker.address}: {message}")


def get_worker_number() -> int | None:
    """Return the number at the end of this worker's name, None if there is none.

    Workers of `local:N` are named 0 to N-1, those of `dask worker --name NAME --nworkers N` NAME-0
    to NAME-(N-1).
    """
    from dask.distributed import get_worker

    try:
        name = str(get_worker().name)
    except ValueError:
        return None
    match = re.search(r"(?:^|\D)(\d+)$", name)
    return int(match[1]) if match and "://" not in name else None  # not the port of an address


def divide_cores(cluster: str) -> tuple[int | None, int]:
    """Return the cores per worker and N for `local:N`; None and 1 for other clusters."""
    workers = parse_local_workers(cluster)
    return (None, 1) if workers is None else (cores.share_cores(workers), workers)


def check_cluster(cluster: str | None) -> None:
    """Raise UsageError for a `cluster` that `map_unordered` does not accept."""
    if cluster is not None:
        parse_local_workers(cluster)


def check_scheduler(cluster: str | None) -> None:
    """Raise VsodpipeError if `cluster` is an address at which no scheduler answers."""
    if cluster is not None and not parse_local_workers(cluster):
        with _connect_client(cluster, lambda _: None):
            pass


def parse_local_workers(cluster: str) -> int | None:
    """Return N for `local:N`, None for an address. Raises UsageError for anything else."""
    kind, _, rest = cluster.partition(":")
    if kind == "local" and re.fullmatch("[1-9][0-9]{0,3}", rest):
        return int(rest)
    if kind in ("tcp", "tls", "ws", "wss", "ucx") and rest.startswith("//"):
        return None
    raise UsageError(f"--cluster {cluster}: expected local:N with N workers, or tcp://HOST:PORT.")


@contextmanager
def _connect_client(cluster: str, say: Callable[[str], None]) -> Iterator[Client]:
    """Yield a dask client: start a local cluster, or connect to a scheduler."""
    import dask
    from dask.distributed import Client, LocalCluster

    if count := parse_local_workers(cluster):
        settings = {
            # busy workers would count as dead, and their tasks would run twice
            "distributed.scheduler.worker-ttl": None,
            # on a busy machine, a dead worker's replacement takes longer than the 15 s after which
            # dask gives it up for good
            "distributed.deploy.lost-worker-timeout": "1 day",
        }
        # Dask sets these in this process, whenever it starts or replaces a worker.
        variables = [*dask.config.get("distributed.nanny.pre-spawn-environ"), "PYTHONHASHSEED"]
        with (
            hide_main_script(),
            keep_variables(variables),
            dask.config.set(settings),
            LocalCluster(
                n_workers=count,
                threads_per_worker=1,
                host=LOOPBACK,
                dashboard_address=f"{LOOPBACK}:0",
                worker_dashboard_address=f"{LOOPBACK}:0",
                silence_logs=logging.CRITICAL,
                memory_limit=None,  # tasks plan their own memory; dask would kill them
                preload=[allocator.__name__],
            ) as local,
            Client(local) as client,
        ):
            client.register_worker_callbacks(partial(ignore_interrupt, 0))  # the parent handles it
            say(describe_workers(count, local.scheduler_address, client.dashboard_link))
            yield client
        return
    with ExitStack() as stack:
        logger = logging.getLogger("distributed.client")
        stack.callback(logger.setLevel, logger.level)
        logger.setLevel(logging.CRITICAL)  # we report its failures ourselves
        yield stack.enter_context(_connect_to_scheduler(cluster))


def _connect_to_scheduler(cluster: str) -> Client:
    from dask.distributed import Client

    try:
        return Client(cluster, timeout=10)
    except ValueError as error:
        raise UsageError(f"--cluster {cluster}: expected local:N or tcp://HOST:PORT.") from error
    except OSError as error:
        raise VsodpipeError(
            f"--cluster {cluster}: no dask scheduler is running there. Start one: dask scheduler"
        ) from error
