"""Packing videos into a store, step by step; the client's side of the job."""

import json
import math
import os
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

from vsodpipe.errors import DataError, counted, few, unwritable
from vsodpipe.flows import Engine
from vsodpipe.io import derived
from vsodpipe.io.files import is_leftover
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features import feature_index
from vsodpipe.pack.videos import commit, naming, sources
from vsodpipe.pack.videos import journal as journal_files
from vsodpipe.pack.videos.encode import ShardWriter
from vsodpipe.pack.videos.journal import Journal
from vsodpipe.pack.videos.labels import MaskSource
from vsodpipe.pack.videos.layout import Layout, read_capacities
from vsodpipe.pack.videos.scan import Request, Scanner
from vsodpipe.pack.videos.scanned import BadVideo, ScannedVideo
from vsodpipe.pack.videos.settings import Settings
from vsodpipe.pack.videos.sources import VideoSource
from vsodpipe.pack.videos.tasks import TaskPlanner
from vsodpipe.runtime import locks
from vsodpipe.runtime.cluster import Cluster
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import schema
from vsodpipe.store.zarr_format import ROOT

T = TypeVar("T")

MIN_TASKS = 256
"""Tasks into which work is split before any task gets several videos or shards."""
MAX_VIDEOS_PER_TASK = 64
"""Maximum videos that one task scans."""
MAX_SHARDS_PER_TASK = 4
"""Maximum shards that one task writes. A worker uploads one while it computes the next."""


@dataclass(frozen=True, kw_only=True)
class VideoPack:
    """What to pack, and where."""

    url: str
    dataset: str
    split: str | None
    sources: Sequence[VideoSource]
    settings: Settings
    masks: MaskSource = MaskSource()
    get_engine: Callable[[], Engine] | None = None
    """Returns the engine of the process that calls it."""
    keep_unlisted: bool = True
    """Whether to keep videos of the store that are not among the `sources`."""
    skip_bad: bool = False
    force: bool = False


@dataclass(frozen=True)
class PackedVideos:
    """The store after a job."""

    attributes: dict[str, Any]
    layout: Layout
    computed: list[ScannedVideo]
    """The videos whose frames were not in the store before."""
    skipped: list[BadVideo]
    unlisted: int
    """Videos of the store that were not among the sources."""


def pack_videos(job: VideoPack, cluster: Cluster, reporter: Reporter) -> PackedVideos:
    """Add the videos that the store lacks, replace those that have changed, and keep the rest.

    Raises DataError for a bad video unless `skip_bad`, for a store with other settings unless
    `force`, and for a folder that is no store.
    """
    url = job.url if "://" in job.url else os.path.abspath(job.url)
    output = OutputFolder(url)
    journal = Journal(output, f"{job.settings.stride}-{job.settings.fps}")
    with _hold_store(job.url, reporter):
        commit.finish_commit(journal)
        files = set(output.list_files())
        attributes = _read_attributes(job, output, files)
        stored = _open_stored(job, output, attributes, files)
        owner = secrets.token_bytes(16)
        listed, skipped = _scan_videos(job, journal, stored.videos, files, cluster, reporter)
        videos = naming.merge_videos(stored.videos, listed, job.keep_unlisted)
        sources.check_count(len(videos))
        layout = Layout(videos, job.settings)
        layout.check_size()
        noted = [{"video": bad.url, "reason": bad.reason} for bad in skipped]
        if videos != stored.videos or noted != attributes.get("skipped"):
            feature_arrays = feature_index.list_arrays(output)
            output.write(journal_files.OWNER, owner)
            journal.save_order([video.url for video in videos])
            _write_shards(job, journal, layout, stored, attributes, cluster, reporter)
            final = commit.Commit(
                journal=journal,
                owner=owner,
                dataset=job.dataset,
                split=job.split,
                settings=job.settings,
                videos=videos,
                skipped=skipped,
                stored=stored.videos,
                capacities=read_capacities(group for group, _ in layout.groups),
            )
            list(cluster.map_unordered(commit.commit_store, [final]))
            feature_index.register_kept_arrays(output, feature_arrays)
            feature_index.report_dropped_arrays(output, feature_arrays, reporter)
            attributes = json.loads(output.read(ROOT) or b"")["attributes"]
        else:  # a job may have been killed while it cleaned up
            journal.discard()
    contents = {(video.name, video.frames.content) for video in stored.videos}
    computed = [video for video in videos if (video.name, video.frames.content) not in contents]
    return PackedVideos(attributes, layout, computed, skipped, len(videos) - len(listed))


@contextmanager
def _hold_store(url: str, reporter: Reporter) -> Iterator[None]:
    """Lock a local store during the block; a folder that stays empty is removed."""
    if "://" in url:
        yield
        return
    folder = Path(url)
    if folder.exists() and not folder.is_dir():
        raise DataError(f"{url}: already exists and is not a store. Use --out.")
    with ExitStack() as stack:
        try:
            folder.mkdir(parents=True, exist_ok=True)
            stack.enter_context(locks.hold_lock(folder, reporter.say))
        except OSError as error:
            raise unwritable(folder, error) from error
        try:
            yield
        finally:
            if not any(folder.iterdir()):
                folder.rmdir()


def _read_attributes(job: VideoPack, output: OutputFolder, files: set[str]) -> dict[str, Any]:
    """Return the attributes of the store, empty if it is new. Raises DataError for other files."""
    if ROOT not in files:
        is_ours = any(file.startswith(f"{journal_files.FOLDER}/") for file in files)
        if is_ours or all(map(is_leftover, files)):
            return {}
    try:
        attributes = json.loads(output.read(ROOT) or b"")["attributes"]
        if attributes["schema"]["name"] == schema.SCHEMA:
            return dict(attributes)
    except (ValueError, KeyError, TypeError):
        pass
    raise DataError(f"{job.url}: already exists and is not a store. Use --out.")


def _open_stored(
    job: VideoPack, output: OutputFolder, attributes: dict[str, Any], files: set[str]
) -> Layout:
    """Return the layout of the existing store; an empty one if there is none, or with `force`."""
    if not attributes or job.force:
        return Layout([], job.settings)
    record = derived.parse_record(
        attributes.get("packed_from"), job.url, "Use --force to replace it."
    )
    settings = {key: value for key, value in record.settings.items() if key != "dataset"}
    wanted = derived.Record(record.made_by, job.settings.as_record(), {})
    derived.can_reuse_record(job.url, replace(record, settings=settings, inputs={}), wanted)
    stored = Layout(
        commit.load_videos(output), job.settings, read_capacities(_read_groups(attributes))
    )
    for shard in stored.shards:
        for file in set(commit.name_files(shard, stored.arrays)) - files:
            raise DataError(f"{job.url}/{file}: missing. Restore it, or pack anew with --force.")
    return stored


def _scan_videos(
    job: VideoPack,
    journal: Journal,
    stored: Sequence[ScannedVideo],
    files: set[str],
    cluster: Cluster,
    reporter: Reporter,
) -> tuple[list[ScannedVideo], list[BadVideo]]:
    """Return the listed videos that are good, in the order in which they came, and the bad ones."""
    scans = journal.load_scans(files)
    for video in stored:
        scans.setdefault(video.url, []).append(video)
    results: dict[str, ScannedVideo | BadVideo] = {}
    requests: list[Request] = []
    for source in job.sources:
        earlier = scans.get(source.url, [])
        known = next((scan for scan in reversed(earlier) if scan.stamp == source.stamp), None)
        if known is not None and job.masks.folder is None and not source.frames:
            results[source.url] = replace(known, name=source.name)
        else:
            requests.append((source, known or (earlier[-1] if earlier else None)))
    scanner = Scanner(journal, job.settings, job.masks, job.skip_bad)
    batches = _split_tasks(requests, MAX_VIDEOS_PER_TASK)
    with (
        reporter.task(f"scan {job.dataset}", len(job.sources), "video", len(results)) as counter,
        closing(cluster.map_unordered(scanner, batches, advance=counter.advance)) as scanned,
    ):
        for batch in scanned:
            for result in batch:
                if isinstance(result, BadVideo) and not job.skip_bad:
                    raise DataError(f"{result.reason} To go on without bad videos: --skip-bad.")
                results[result.url] = result
    planned = {url: place for place, url in enumerate(journal.load_order())}
    urls = sorted((source.url for source in job.sources), key=lambda u: planned.get(u, math.inf))
    ordered = [results[url] for url in urls]
    good = [result for result in ordered if isinstance(result, ScannedVideo)]
    bad = [result for result in ordered if isinstance(result, BadVideo)]
    _check_scans(job, good, bad, has_stored=bool(stored))
    return good, bad


def _check_scans(
    job: VideoPack, good: Sequence[ScannedVideo], bad: Sequence[BadVideo], *, has_stored: bool
) -> None:
    """Raise DataError if the store would be empty, or if `--masks` matches no video."""
    if not good and not (has_stored and job.keep_unlisted):
        raise DataError(f"none of {counted(len(bad), 'video')} can be packed: {bad[0].reason}")
    if job.masks.folder is not None and not any("gt" in video.labels.arrays for video in good):
        names = few([video.name for video in good])
        raise DataError(
            f"--masks {job.masks.folder}: has no folder of images named like a video ({names}). "
            "For the exports of labelling tools, use vsodpipe import --own, then pack its dataset."
        )


def _write_shards(
    job: VideoPack,
    journal: Journal,
    layout: Layout,
    stored: Layout,
    attributes: dict[str, Any],
    cluster: Cluster,
    reporter: Reporter,
) -> None:
    """Write the shards that neither the store nor an interrupted job has."""
    unchanged = {shard.key for shard in stored.shards}
    notes = {journal.name_note(s.key): s for s in layout.shards if s.key not in unchanged}
    finished = {
        file for file in journal.output.list_files() if file.startswith(journal_files.NOTES)
    }
    # those of an earlier plan, whose shards are about to be overwritten
    journal.output.remove(sorted(finished - notes.keys()))
    occupied = {group.path: group.shards for group in _read_groups(attributes)}
    planner = TaskPlanner(layout, stored, occupied)
    missing = [shard for note, shard in notes.items() if note not in finished]
    batches = _split_tasks([planner.plan_task(shard) for shard in missing], MAX_SHARDS_PER_TASK)
    fingerprint = str(attributes.get("fingerprint"))
    writer = ShardWriter(journal, job.settings, layout.arrays, job.get_engine, fingerprint)
    total = layout.offsets[-1]
    finished_frames = total - sum(shard.frames for shard in missing)
    with reporter.task(f"pack {job.dataset}", total, "frame", finished_frames) as counter:
        for _ in cluster.map_unordered(writer, batches, advance=counter.advance):
            pass


def _read_groups(attributes: dict[str, Any]) -> list[schema.SizeGroup]:
    """Return the groups of a store; none if it is corrupt, which `force` may replace."""
    try:
        return [schema.SizeGroup(**values) for values in attributes.get("groups", ())]
    except (ValueError, TypeError):
        return []


def _split_tasks(items: Sequence[T], most: int) -> list[Sequence[T]]:
    """Split `items` into tasks of at most `most`, and into MIN_TASKS or more if possible."""
    size = max(1, min(most, len(items) // MIN_TASKS))
    return [items[start : start + size] for start in range(0, len(items), size)]
