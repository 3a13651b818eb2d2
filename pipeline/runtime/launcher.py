"""How torchrun or Slurm's srun has started this process. Only `read_launch` reads their variables.

A *rank* is one process of a distributed training. The *tasks* of srun are ranks only if the job
script has exported MASTER_ADDR, MASTER_PORT and their number as WORLD_SIZE.
"""

import os
import re
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Launch:
    """The place of this process among those that were started with it."""

    launcher: Literal["torchrun", "srun"] | None = None
    """A program that sets RANK counts as torchrun, unless it only numbers the tasks of srun."""
    rank: int = 0
    world_size: int = 1
    """The ranks that train together; 1 for an independent process."""
    local_rank: int = 0
    """The index among the processes of this node, whether they are ranks or independent."""
    local_processes: int = 1
    independent_tasks: int = 1
    """The tasks of srun, if they are no ranks."""
    unused_world_size: int = 1
    """The value of WORLD_SIZE, if this process is no rank."""
    node_gpus: int = 0
    """For a rank of srun, the GPUs of all tasks of its node; 0 if Slurm does not say."""


def read_launch() -> Launch:
    """Return what the environment says. Missing and malformed variables are no error."""
    world_size = _read_number("WORLD_SIZE")
    local_task = _read_number("SLURM_LOCALID")
    # SLURM_NTASKS would not do: the job script has it too, and is a single process.
    tasks = _read_number("SLURM_STEP_NUM_TASKS")
    local_tasks = _count_node_tasks(
        os.environ.get("SLURM_STEP_TASKS_PER_NODE", ""), _read_number("SLURM_NODEID")
    )
    node_gpus = _read_number("SLURM_GPUS_ON_NODE")
    if 0 <= (rank := _read_number("RANK", default=-1)) < world_size:
        local_rank = _read_number("LOCAL_RANK", default=local_task)
        local_ranks = _read_number("LOCAL_WORLD_SIZE")
        if 1 < tasks == world_size and not local_ranks:  # a wrapper has copied SLURM_PROCID
            return Launch("srun", rank, tasks, local_rank, local_tasks, node_gpus=node_gpus)
        return Launch("torchrun", rank, world_size, local_rank, local_ranks or 1)

    if tasks <= 1:
        return Launch(unused_world_size=world_size or 1)
    if tasks == world_size and os.environ.get("MASTER_ADDR") and os.environ.get("MASTER_PORT"):
        rank = _read_number("SLURM_PROCID")
        return Launch("srun", rank, tasks, local_task, local_tasks, node_gpus=node_gpus)
    return Launch(
        "srun",
        local_rank=local_task,
        local_processes=local_tasks,
        independent_tasks=tasks,
        unused_world_size=world_size or 1,
    )


def _read_number(name: str, default: int = 0) -> int:
    value = os.environ.get(name, "").strip()
    return int(value) if value.isdecimal() else default


def _count_node_tasks(tasks_per_node: str, node: int) -> int:
    """Return the tasks of a node. Slurm writes `4(x2),3` for nodes with 4, 4 and 3 tasks."""
    counts: list[int] = []
    for tasks, repeats in re.findall(r"([1-9]\d*)(?:\(x(\d+)\))?", tasks_per_node):
        counts += [int(tasks)] * int(repeats or 1)
    return counts[node] if node < len(counts) else 1
