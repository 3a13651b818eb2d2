"""Which part of each batch a process takes in multi-GPU training (DDP)."""

import logging
import math
import os
from dataclasses import dataclass

import torch

from vsodpipe.errors import UsageError

log = logging.getLogger(__name__)


def is_distributed() -> bool:
    """Return whether this process has joined a process group."""
    return torch.distributed.is_available() and torch.distributed.is_initialized()


@dataclass
class Ranks:
    """Rank and world size: as the user has named them, or else from `torch.distributed`."""

    named_rank: int | None = None
    named_world_size: int | None = None
    batch_name: str = "batch_size"
    """The name of the batch size in error messages."""
    remedy: str = "Use a multiple of {ranks}, or world_size=1 to get all samples in this process."
    """Advice for an indivisible batch; may use `{ranks}` and `{batch}`, the next valid size."""
    has_warned: bool = False

    @property
    def world_size(self) -> int:
        """Number of ranks."""
        if self.named_world_size is not None:
            return self.named_world_size
        return torch.distributed.get_world_size() if is_distributed() else 1

    @property
    def rank(self) -> int:
        """Rank of this process."""
        if self.named_rank is not None:
            return self.named_rank
        return torch.distributed.get_rank() if self.world_size > 1 and is_distributed() else 0

    def check_batch(self, batch_size: int) -> None:
        """Raise UsageError if the ranks cannot share a batch equally, or the rank is invalid."""
        world_size = self.world_size
        if batch_size % world_size:
            next_valid_batch = math.ceil(batch_size / world_size) * world_size
            remedy = self.remedy.format(ranks=world_size, batch=next_valid_batch)
            raise UsageError(
                f"{self.batch_name}: {batch_size} samples per step cannot be divided among "
                f"{world_size} ranks. {remedy}"
            )
        if not 0 <= self.rank < world_size:
            raise UsageError(f"rank: expected 0 to {world_size - 1}, got {self.rank}.")

    def find_positions(self, step: int, batch_size: int, epoch_length: int) -> range:
        """Return the positions in the epoch's order that this rank loads at `step`.

        With a batch size of 8 and two ranks, rank 1 gets 4..7 at step 0, and 12..15 at step 1. All
        ranks get equally many, so the last step may pass `epoch_length`; those positions are
        padding.
        """
        start = step * batch_size
        samples_per_rank = math.ceil(min(batch_size, epoch_length - start) / self.world_size)
        return range(
            start + self.rank * samples_per_rank, start + (self.rank + 1) * samples_per_rank
        )

    def warn_of_assumptions(self, batch_size: int) -> None:
        """Warn once of what was assumed about the ranks of a distributed job."""
        if self.has_warned:
            return
        self.has_warned = True
        if is_distributed():
            if self.named_world_size is None and self.world_size > 1 and self.rank == 0:
                log.warning(
                    f"VideoLoader: each of the {self.world_size} ranks of torch.distributed gets "
                    f"{batch_size // self.world_size} samples of a batch of {batch_size}. With "
                    "world_size=1, a process gets all samples."
                )
        elif self.named_rank is None and self.world_size > 1:
            log.warning("VideoLoader: world_size is given without a rank, so this is rank 0.")
        elif self.named_world_size is None and os.environ.get("WORLD_SIZE", "1") not in ("", "1"):
            log.warning(
                "VideoLoader: WORLD_SIZE is set, but torch.distributed is not initialised, so "
                "every process gets all samples. Initialise it, or pass rank and world_size."
            )
