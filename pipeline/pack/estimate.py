"""Estimating the size and duration of a pack, for `--dry-run`."""

import math
import time
from dataclasses import dataclass

from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest.schema import Split
from vsodpipe.pack import plan as pack_plan
from vsodpipe.pack import shard
from vsodpipe.pack.settings import PackSettings
from vsodpipe.store import schema, shards

MEASURED_FRAMES = 4
"""Frames that are encoded to measure size and time."""


@dataclass(frozen=True)
class PackEstimate:
    """What a pack would write."""

    frames: int
    arrays: tuple[str, ...]
    bytes: int
    files: int
    seconds: float
    """With one process, extrapolated from the measured frames."""
    measured: int
    """Number of frames that were measured."""


def estimate_pack(split: Split, root: str, options: PackSettings) -> PackEstimate:
    """Return what `pack` would write for the same arguments, measured on the first frames."""
    plan = pack_plan.make_plan(split, root, options)
    task = next(plan.tasks(OutputFolder("")))
    entries = task.entries[:MEASURED_FRAMES]
    started = time.perf_counter()
    chunks = [shard.encode(task, entry, array)[0] for entry in entries for array in plan.arrays]
    seconds_per_frame = (time.perf_counter() - started) / len(entries)
    bytes_per_frame = sum(len(chunk) for chunk in chunks if chunk) / len(entries)
    pixels = sum(group.frames * math.prod(group.size) for group in plan.groups)
    equivalent_frames = pixels / math.prod(task.group.size)  # of the size that was measured
    index_bytes = sum(group.shards * shards.count_index_bytes(group.shard) for group in plan.groups)
    zarr_files = plan.shards * len(plan.arrays) + 2 * len(schema.TABLES)
    return PackEstimate(
        frames=len(plan.entries),
        arrays=plan.arrays,
        bytes=round(bytes_per_frame * equivalent_frames) + index_bytes * len(plan.arrays),
        files=1 if options.container == "hdf5" else zarr_files,
        seconds=seconds_per_frame * equivalent_frames,
        measured=len(entries),
    )
