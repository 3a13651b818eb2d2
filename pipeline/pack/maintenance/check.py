"""`store --check`: verifying the checksums of a store, and comparing it with its source files."""

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from operator import call
from pathlib import Path

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import remote
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.maintenance import damage
from vsodpipe.pack.sources.source_check import SourceChecker, SourceComparison
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.provenance import map_changes, video_places
from vsodpipe.provenance.records import stored_maps
from vsodpipe.provenance.records.source_list import is_from_videos
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import spare_metadata
from vsodpipe.store.reader import Store
from vsodpipe.updates.plan import UpdatePlan

FRAMES_PER_TASK = 32
"""Frames in one task of the thread pool, so that all threads share a long video."""
BYTES_PER_TASK = 32 * 2**20
"""Average size of the frames of a task at most, since they are read at once."""


@dataclass
class CheckResult(SourceComparison):
    """The faults that `check_store` has found, and how many source files and chunks it has read."""

    chunks: int = 0
    """The number of verified chunks. A chunk is one array of one frame."""


@dataclass
class _TaskResult(CheckResult):
    """What one task has found."""

    frames: int = 0
    damaged: set[str] = field(default_factory=set)
    """The files of damaged shards."""


def open_checked_store(url: str) -> Store:
    """Open a store. Raises DamagedMetadataError for all that can be repaired without sources."""
    store = Store(url, allow_damage=True)
    spare_metadata.check_metadata(url)
    if store.container == "zarr" and not remote.is_web_url(url):
        for file, _ in damage.complete_shards(OutputFolder(url)):
            raise spare_metadata.DamagedMetadataError(url, file)
    return Store(url)


def check_store(store: Store, root: Path, reporter: Reporter) -> tuple[CheckResult, str]:
    """Verify the checksums of all frames, and those of the source files on this machine.

    Returns the result, and the remedy if there are faults. `root` is the data root. Damaged shards
    are noted in the store, for the next `pack`.
    """
    result = CheckResult()
    source_checker = None if store.is_from_arrays else SourceChecker(store, root, reporter)
    damaged: set[str] = set()
    max_frame_pixels = max(math.prod(store.size(number)) for number in range(len(store.videos)))
    threads = choose_threads(THREAD_BYTES_PER_PIXEL * max_frame_pixels)
    with (
        reporter.task(f"check {store.url}", len(store), "frame") as counter,
        map_in_threads(call, _list_tasks(store, source_checker), threads) as task_results,
    ):
        for task_result in task_results:
            result.sources += task_result.sources
            result.chunks += task_result.chunks
            result.faults += task_result.faults
            damaged |= task_result.damaged
            counter.advance(task_result.frames)
    result.faults += _list_changed_maps(store)
    result.faults = list(dict.fromkeys(result.faults))  # the frames of a shard share its fault
    remedy = _record_damage(store, damaged, reporter) if result.faults else ""
    return result, remedy


def _list_changed_maps(store: Store) -> list[str]:
    """Return a fault for each video whose files of `--map` have changed."""
    plan = UpdatePlan()
    with suppress(DataError):  # `SourceChecker` reports a damaged list of sources
        if stored_maps.read_stored_maps(store.metadata):
            videos = video_places.locate_decoded(store) if is_from_videos(store) else []
            map_changes.add_changed_maps(store, videos, plan)
    return [f"{name}: its maps have changed since packing." for name in plan.list_outdated()]


def _list_tasks(
    store: Store, source_checker: SourceChecker | None
) -> Iterator[Callable[[], _TaskResult]]:
    """Yield functions for the thread pool: each checks a video's sources, or some stored frames."""
    length = max(1, min(FRAMES_PER_TASK, BYTES_PER_TASK * len(store) // store.nbytes))
    for number in range(len(store.videos)):
        if source_checker is not None:
            yield partial(_compare_video, source_checker, number)
        indices = range(store.offsets[number], store.offsets[number + 1])
        for start in range(0, len(indices), length):
            yield partial(_check_frames, store, indices[start : start + length])


def _compare_video(source_checker: SourceChecker, number: int) -> _TaskResult:
    task_result = _TaskResult()
    source_checker.compare_video(number, task_result)
    return task_result


def _check_frames(store: Store, indices: range) -> _TaskResult:
    """Read all arrays of the frames at `indices`, which verifies their checksums."""
    task_result = _TaskResult(frames=len(indices))
    with suppress(DataError):  # then only single frames tell what is damaged
        task_result.chunks = len(store.read_chunks(dict.fromkeys(store.arrays, indices)))
        return task_result
    for index in indices:
        for array in store.arrays:
            try:
                task_result.chunks += store.chunk(index, array) is not None
            except DataError as error:
                task_result.faults.append(str(error))
                task_result.damaged.add(damage.locate_shard_file(store, index, array))
    return task_result


def _record_damage(store: Store, damaged: set[str], reporter: Reporter) -> str:
    """Record the `damaged` shard files for the next `pack`, and return the advice for the user.

    Without damaged files, the faults lie in the sources. Only a writable zarr store is repairable.
    """
    if not damaged:
        return "Run its vsodpipe pack command again: it updates the store."
    if store.container == "zarr" and not remote.is_web_url(store.url):
        try:
            PackJournal(OutputFolder(store.url)).save_damaged(damaged)
            return store.choose_remedy(
                "Run its vsodpipe pack command again: it rebuilds the damaged shards. If train has "
                "packed the store, the next training does that.",
                "the same videos: it rebuilds the damaged shards",
            )
        except VsodpipeError as error:
            reporter.warn(f"the damaged shards are not noted for pack: {error}")
    return store.choose_remedy("Copy it again, or re-pack it with --force.", "force=True")
