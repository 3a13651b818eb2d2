"""Multi-GPU training (DDP) with torchrun or srun, or training in a single process.

    torchrun --nproc-per-node 2 -- $(which vsodpipe) train dbsnet --manifest manifests/davis.json

Every rank trains on its share of each batch; only rank 0 reads and writes the run folder.
Call `assign_device`, then enter `join_process_group`, which yields a `Distributed`. All ranks must
call its methods together; in a single process, they need no communication. Nodes need no shared
disk: `share_checkpoints` broadcasts what rank 0 has read, and `check_agreement` compares the rest.
"""

import itertools
import re
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import cache
from typing import Any

import torch
from torch import distributed

from vsodpipe import models
from vsodpipe.errors import UsageError, VsodpipeError, few
from vsodpipe.io import derived
from vsodpipe.io.files import summarise_error
from vsodpipe.models import recipe
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.runtime.launcher import read_launch
from vsodpipe.runtime.python_call import spell_options

MAX_BARRIER_WAIT = timedelta(days=30)
"""Longest wait at a barrier: rank 0 may pack a store meanwhile, and torch would allow 30 minutes.
A rank that dies ends the wait at once."""
_CLOSED_CONNECTION = re.compile("(closed|reset) by (remote )?peer|broken pipe", re.IGNORECASE)
"""What Gloo says when the process at the other end is gone."""
_training_numbers = itertools.count()


@dataclass(frozen=True)
class Distributed:
    """The world size and the rank of this process; see `join_process_group`."""

    rank: int = 0
    world: int = 1
    barrier_group: Any = None
    """The gloo group for barriers and Python objects, with the timeout `MAX_BARRIER_WAIT`."""

    @property
    def is_main(self) -> bool:
        """Whether this process reads and writes the run folder."""
        return self.rank == 0

    def all_reduce_mean(self, values: list[float]) -> list[float]:
        """Return the means over all ranks."""
        if self.world == 1:
            return values
        # on the CPU with gloo; nccl would block until the GPU is done
        tensor = torch.tensor(values, dtype=torch.float64)
        distributed.all_reduce(tensor)
        return [float(value) for value in (tensor / self.world).tolist()]

    def gather(self, value: Any) -> list[Any]:
        """Return the values of all ranks, in order."""
        if self.world == 1:
            return [value]
        values: list[Any] = [None] * self.world
        distributed.all_gather_object(values, value, self.barrier_group)
        return values

    @contextmanager
    def fail_together(self) -> Iterator[None]:
        """If the block raises a VsodpipeError on any rank, all ranks raise that.

        The ranks wait for each other at the end of the block, and must not do so within it.
        """
        try:
            yield
        except VsodpipeError as error:
            prefix = "" if self.is_main else f"rank {self.rank} on {socket.gethostname()}: "
            self._raise_first_failure((error.exit_code, f"{prefix}{error}"))
            raise
        self._raise_first_failure(None)

    def _raise_first_failure(self, local_failure: tuple[int, str] | None) -> None:
        """Exchange failures between all ranks, and raise that of the lowest rank, if any.

        `local_failure` is (exit code, message), or None if this rank has succeeded.
        """
        failures = [failure for failure in self.gather(local_failure) if failure is not None]
        if not failures:
            return
        if local_failure is not None and self.is_main:
            return  # the caller re-raises the original exception, which keeps its class
        exit_code, message = failures[0]
        error_class = UsageError if exit_code == UsageError.exit_code else VsodpipeError
        raise error_class(message)

    def run_on_main[T](self, function: Callable[[], T]) -> T:
        """Call `function` on rank 0 only; all ranks get its result, or its VsodpipeError."""
        with self.fail_together():
            results: list[Any] = [function() if self.is_main else None]
        if self.world > 1:
            distributed.broadcast_object_list(results, src=0, group=self.barrier_group)
        result: T = results[0]
        return result

    def barrier(self) -> None:
        """Wait until all ranks are here."""
        if self.world > 1:
            distributed.barrier(self.barrier_group)


def assign_device(device: str) -> str:
    """Return the device of this process: each rank has its own GPU."""
    launch = read_launch()
    if launch.world_size == 1 or device == "cpu":
        return device
    if not device.startswith("cuda"):
        raise UsageError(f"device {device}: {launch.launcher} only supports cuda and cpu.")
    if ":" in device:
        raise UsageError(
            f"device {device}: {launch.launcher} assigns the GPUs. Use "
            f"{spell_options(device='cuda')}."
        )
    count = torch.cuda.device_count()
    # With --gpus-per-task, a task sees only its own GPU. With --gres=gpu:1, all see the same one.
    has_too_few_gpus = 0 < launch.node_gpus < launch.local_processes
    if launch.launcher == "srun" and count == 1 and not has_too_few_gpus:
        return "cuda:0"
    if launch.local_rank >= count:
        option = "--ntasks-per-node" if launch.launcher == "srun" else "--nproc-per-node"
        raise UsageError(
            f"{launch.launcher} started more processes than there are GPUs ({count}). "
            f"Lower {option}."
        )
    return f"cuda:{launch.local_rank}"


def explain_independence() -> str:
    """Return how to start one training, if this process may be meant as a rank but is none."""
    launch = read_launch()
    tasks = launch.independent_tasks
    ranks = tasks if tasks > 1 else launch.unused_world_size
    if ranks == 1:
        return ""
    torchrun = f"torchrun --standalone --nproc-per-node {ranks} -- $(which vsodpipe) train ..."
    if tasks == 1:
        return (
            f"WORLD_SIZE is {ranks}, but this process has no rank, so it trains alone. For "
            f"{ranks} ranks, start it with srun -n {ranks}, or run: {torchrun}"
        )
    return (
        f"Slurm's {tasks} tasks train independently. For one training, export MASTER_ADDR, "
        f"MASTER_PORT and WORLD_SIZE={tasks} before srun, or run in a single task: {torchrun}"
    )


def is_communication_error(error: BaseException) -> bool:
    """Return whether `error` comes from the backend that connects the ranks."""
    if not isinstance(error, RuntimeError):
        return False
    if not distributed.is_initialized() or distributed.get_world_size() == 1:
        return False
    return isinstance(error, distributed.DistError) or "gloo" in str(error).lower()


def explain_communication_error(error: BaseException, resuming: str = "") -> VsodpipeError:
    """Turn an error of NCCL or Gloo into a VsodpipeError with the likely cause.

    `resuming` is a sentence to append, on how to continue the run.
    """
    quote = " ".join(str(error).split()).rstrip(".")
    if "nccl" in quote.lower():
        explanation = (
            f"NCCL failed ({quote}). NCCL_DEBUG=INFO prints its reasons. In a container, it needs "
            "more shared memory than the default, such as docker run --shm-size 1g."
        )
    elif _CLOSED_CONNECTION.search(quote):
        explanation = f"another process died ({quote}). Its output says why."
    else:
        explanation = f"the ranks cannot communicate ({quote}). See the output of the others."
    return VsodpipeError(f"{explanation} {resuming}".rstrip())


@contextmanager
def join_process_group(device: str) -> Iterator[Distributed]:
    """Connect the ranks of torchrun or srun (nccl on GPUs, gloo on CPUs).

    A GPU must be the current device.
    """
    launch = read_launch()
    if launch.world_size == 1:
        yield Distributed()
        return
    backend = "cpu:gloo,cuda:nccl" if device.startswith("cuda") else "gloo"
    try:
        store = _connect_store(launch.rank, launch.world_size)
    except (ValueError, distributed.DistError) as error:
        raise VsodpipeError(
            f"rank {launch.rank} of {launch.world_size} cannot join the others "
            f"({summarise_error(error)}). Set MASTER_ADDR to the node of rank 0, and MASTER_PORT "
            "to a free port there."
        ) from error
    # A second training of these processes must not find the addresses of the first.
    store = distributed.PrefixStore(f"vsodpipe-{next(_training_numbers)}", store)
    distributed.init_process_group(
        backend, store=store, rank=launch.rank, world_size=launch.world_size
    )
    try:
        group = distributed.new_group(backend="gloo", timeout=MAX_BARRIER_WAIT)
        yield Distributed(distributed.get_rank(), distributed.get_world_size(), group)
    finally:
        distributed.destroy_process_group()


@cache
def _connect_store(rank: int, world_size: int) -> Any:
    """Return the key-value store at MASTER_ADDR, through which the ranks find each other."""
    store, _, _ = next(distributed.rendezvous("env://", rank, world_size))
    return store


def share_checkpoints(
    ranks: Distributed, read: Callable[[], Sequence[Checkpoint]]
) -> list[Checkpoint]:
    """Call `read` on rank 0 only, and return its checkpoints on every rank."""
    if ranks.world == 1:
        return list(read())
    payloads = ranks.run_on_main(
        lambda: [{**vars(saved), "stage": recipe.to_dict(saved.stage)} for saved in read()]
    )
    for values in payloads:
        values["stage"] = parse_stage(values["model"], values["stage"])
    return [Checkpoint(**values) for values in payloads]


def parse_stage(model: str, values: Mapping[str, Any]) -> recipe.Stage:
    """Return a stage that another rank has sent.

    Stages are sent as dicts, since the module of a user's network may have another name on each
    node.
    """
    return recipe.stage_from_dict(values, models.load(model).Options)


def check_agreement(
    ranks: Distributed, subject: str, local_values: dict[str, Any], remedy: str
) -> None:
    """Raise UsageError on all ranks if the `local_values` of any rank differ from rank 0's."""
    main_values, *other_values = ranks.gather(local_values)
    for rank, values in enumerate(other_values, 1):
        if changed_keys := derived.list_changed_keys(values, main_values):
            changes = few(
                [derived.describe_change(key, values, main_values) for key in changed_keys]
            )
            raise UsageError(
                f"rank {rank} differs from rank 0 in the {subject}: {changes}. {remedy}"
            )
