"""Create and cache flow engines on the workers of a dask cluster.

The client sends an `EngineSpec` instead of an engine. Each worker builds an engine from it, on its
share of the GPUs and memory, and keeps that for the next video of the same job. `require_engine`
also checks that the engine's fingerprint (all settings that affect the flow) equals the client's.
"""

import socket
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from vsodpipe import flows
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.io.precision import are_equivalent
from vsodpipe.runtime import cluster, engine_code


@dataclass(frozen=True)
class EngineSpec:
    """Name and options of an engine, from which each worker creates its own."""

    name: str
    options: Mapping[str, Any] = field(default_factory=dict)
    threads: int | None = None
    """Threads per engine; None for the cores of its worker."""
    workers_per_machine: int = 1
    """Workers per machine, which share the memory of its CPU or GPUs."""
    job: str = ""
    """Differs between jobs, since code or weights may have changed from one to the next."""
    code_hash: str = ""
    """The client's result of `engine_code.hash_own_code`."""


# Engines need not be thread-safe. One with a device plans with all memory of that, so the tasks of
# a worker take turns with it. Of any other engine, each thread has its own.
_worker_states: dict[int | None, dict[str, Any]] = {}
_thread_state = threading.local()
# Preparing a job and recording its imports both work on `sys.modules`, which threads share.
_creation_lock = threading.Lock()


def get_engine(spec: EngineSpec) -> flows.Engine:
    """Return the cached engine of this worker, and tell the client on which device it computes."""
    key = repr((spec.name, sorted(spec.options.items()), spec.threads, spec.job))
    if "device" in spec.options:
        cluster.reserve_worker(_use_torch_threads)
        state = _worker_states.setdefault(cluster.get_worker_number(), {})
    else:
        state = vars(_thread_state)
    if state.get("key") != key:
        state.clear()  # frees the memory of the last job's engine
        with _creation_lock:
            engine_code.prepare_job(spec.name, spec.job, spec.code_hash)
            with engine_code.record_imports(spec.name):
                state["engine"], state["device"] = _create_engine(spec)
        state["key"] = key
    if state["device"] is not None:
        cluster.report_device(state["device"])
    engine: flows.Engine = state["engine"]
    return engine


@contextmanager
def _use_torch_threads(count: int) -> Iterator[None]:
    """Set torch's threads during the block, since dask starts its workers with a single one."""
    import torch

    previous_count = torch.get_num_threads()
    torch.set_num_threads(count)
    try:
        yield
    finally:
        torch.set_num_threads(previous_count)


def _create_engine(spec: EngineSpec) -> tuple[flows.Engine, str | None]:
    """Return a new engine and its device. The device is None if the engine has no such option."""
    settings = dict(spec.options)
    if spec.threads is not None:
        import cv2

        cv2.setNumThreads(spec.threads)
    if "device" in settings:
        settings["device"] = choose_device(str(settings["device"]), spec.threads)
        sharers = _count_sharers(
            str(spec.options["device"]), settings["device"], spec.workers_per_machine
        )
        if sharers > 1 and "memory" in flows.options(spec.name):
            # otherwise each would plan with all free memory
            settings.setdefault("memory", _get_memory_budget(settings["device"]) / sharers)
    engine = flows.create(spec.name, **settings)
    engine.say = cluster.warn_client  # the engine reports, for example, that memory is short
    return engine, settings.get("device")


def _count_sharers(requested_device: str, device: str, worker_count: int) -> int:
    """Return how many workers of this machine share `device`, the result of `choose_device`."""
    import torch

    device_type, _, gpu_index = device.partition(":")
    if device_type != "cuda" or not gpu_index or requested_device == device:
        return worker_count  # all workers use the same device
    # GPUs are assigned round-robin: with 5 workers and 2 GPUs, cuda:1 has the workers 1 and 3.
    return len(range(int(gpu_index), worker_count, torch.cuda.device_count()))


def require_engine(spec: EngineSpec, fingerprint: Mapping[str, object]) -> flows.Engine:
    """Return the engine of this worker. Raises VsodpipeError if it differs from the client's."""
    engine = get_engine(spec)
    if not are_equivalent(engine.fingerprint, fingerprint):
        raise VsodpipeError(
            f"cluster: the engine of a worker is {engine.fingerprint}, expected {fingerprint}. "
            "Install the same packages and weights there, and restart the workers. Or set "
            "--weights and --precision."
        )
    return engine


def choose_device(name: str, threads: int | None) -> str:
    """Resolve the device `name` on this worker, and set torch's number of threads if given.

    Plain "cuda" becomes one of the machine's GPUs, round-robin by the worker's number.
    """
    import torch

    from vsodpipe.runtime.devices import resolve_device

    if threads is not None:
        torch.set_num_threads(threads)
    try:
        device = resolve_device(name)
    except UsageError as error:
        raise UsageError(f"cluster: worker on {socket.gethostname()}: {error}") from error
    number = cluster.get_worker_number()
    if device != "cuda" or number is None:
        return device
    return f"cuda:{number % torch.cuda.device_count()}"


def _get_memory_budget(device: str) -> float:
    """Return the memory in GiB that a single engine on `device` would use."""
    from vsodpipe.flows.engines.raft.memory import get_memory_budget  # imports torch

    return get_memory_budget(device, None) / 2**30
