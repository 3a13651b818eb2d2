"""`store --check`: verifying the checksums of a store, and comparing it with its source files."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError, VsodpipeError, counted, shell
from vsodpipe.io import remote
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest.build import split_of
from vsodpipe.pack import damage
from vsodpipe.pack.journal import PackJournal
from vsodpipe.pack.settings import parse_settings
from vsodpipe.pack.sources import file_rows, scan
from vsodpipe.pack.sources.files import FileSource
from vsodpipe.pack.sources.scanned import ScannedVideo, decompress
from vsodpipe.pack.sources.videos import load_scanned_videos
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store

FrameSources = Mapping[str, Sequence[file_rows.FrameFile]]
"""Array -> the source of each frame of a video."""


@dataclass
class CheckResult:
    """Result of a check."""

    chunks: int = 0
    """Frames checked in the store, over all arrays."""
    sources: int = 0
    """Source files compared; 0 if they are not available."""
    faults: list[str] = field(default_factory=list)


def check_store(store: Store, root: Path, reporter: Reporter) -> tuple[CheckResult, str]:
    """Verify the checksums of all frames, and those of the source files on this machine.

    Returns the result, and the remedy if there are faults. `root` is the data root. Damaged shards
    are noted in the store, for the next `pack`.
    """
    result = CheckResult()
    is_decoded = parse_settings(store.attributes, store.url).source == "videos"
    source = None if is_decoded else _find_file_source(store, root, reporter)
    videos = _find_decoded_videos(store, reporter) if is_decoded else {}
    damaged: set[str] = set()
    with reporter.task(f"check {store.url}", len(store), "frame") as counter:
        for number, name in enumerate(store.videos):
            files: FrameSources = {}
            if source is not None:
                files = {a: [None] * len(store.frames(number)) for a in store.arrays}
                files = {**files, **source.list_files(name)}
            elif name in videos:
                files = _compare_video(videos[name], result)
            _compare_frame_sources(store, number, files, result)
            for index in range(store.offsets[number], store.offsets[number + 1]):
                for array in store.arrays:
                    try:
                        result.chunks += store.chunk(index, array) is not None
                    except DataError as error:
                        result.faults.append(str(error))
                        damaged.add(damage.name_shard_file(store, index, array))
                counter.advance()
    result.faults = list(dict.fromkeys(result.faults))  # the frames of a shard share its fault
    return result, _prepare_repair(store, damaged, reporter) if result.faults else ""


def _prepare_repair(store: Store, damaged: set[str], reporter: Reporter) -> str:
    """Note the `damaged` files in the store, and return the remedy for its faults."""
    if not damaged:
        return "Run its vsodpipe pack command again: it updates the store."
    if store.container == "zarr" and not remote.is_web_url(store.url):
        try:
            PackJournal(OutputFolder(store.url)).save_damaged(damaged)
            return "Run its vsodpipe pack command again: it rebuilds the damaged shards."
        except VsodpipeError as error:
            reporter.warn(f"the damaged shards are not noted for pack: {error}")
    return "Copy it again, or re-pack it with --force."


def _compare_frame_sources(
    store: Store, video: int, files: FrameSources, result: CheckResult
) -> None:
    """Compare the checksums of the source `files` of a video with those in the store."""
    vectors = file_rows.VectorFiles(files.get("flow", ()))
    for frame, name in enumerate(store.frames(video)):
        checksums = store.source_crc32c[store.offsets[video] + frame]
        for array, checksum in zip(store.arrays, checksums, strict=True):
            if array not in files:
                continue
            try:
                crc = file_rows.compute_source_crc(array, files[array][frame], name, vectors)
            except DataError as error:
                result.faults.append(str(error))
                continue
            result.sources += crc != 0
            if crc != checksum:
                place = f"{store.dataset}/{store.videos[video]}/{name}"
                result.faults.append(f"{place}: {array} has changed since packing.")


def _compare_video(video: ScannedVideo, result: CheckResult) -> FrameSources:
    """Compare the file or the frames of a decoded video; return its labels on this machine."""
    frames = [file for _, file in decompress(video.frames.files)] if video.frames.files else []
    try:
        if frames:
            (content,) = compute_fingerprints([{str(n): file for n, file in enumerate(frames)}])
        else:
            content = scan.hash_file(video.url)
        result.sources += len(frames) or 1
        if content != video.frames.content:
            result.faults.append(f"{video.url}: has changed since packing.")
    except DataError as error:
        result.faults.append(str(error))
    labels = video.labels.list_files()
    return {array: files for array, files in labels.items() if "://" not in str(files)}


def _find_decoded_videos(store: Store, reporter: Reporter) -> dict[str, ScannedVideo]:
    """Return the videos of the store whose sources are on this machine, by their names."""
    try:
        videos = load_scanned_videos(store.url) if store.container == "zarr" else []
    except DataError as error:
        reporter.warn(f"checking only the store, without its source files: {error}")
        return {}
    present = {v.name: v for v in videos if os.path.isfile(v.url) or os.path.isdir(v.url)}
    if absent := len(store.videos) - len(present):
        reporter.say(f"note: the sources of {counted(absent, 'video')} are not on this machine")
    return present


def _find_file_source(store: Store, root: Path, reporter: Reporter) -> FileSource | None:
    """Return the source files of the store, None if they are not in the data root."""
    settings = parse_settings(store.attributes, store.url)
    try:
        dataset = catalogue.find(store.dataset, root)
    except (UsageError, DataError) as error:
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    split = split_of(dataset, root, reporter)
    source = FileSource(split, str(root.resolve()), settings)
    try:
        source.list_files(split.videos[0].name)
    except DataError as error:  # raw flow is often deleted after packing
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    skipped = {bad["video"] for bad in store.attributes.get("skipped", ())}
    listed = [
        (video.name, [frame.name for frame in video.frames])
        for video in split.videos
        if video.name in store.videos or f"{store.dataset}/{video.name}" not in skipped
    ]
    if listed != [(name, store.frames(number)) for number, name in enumerate(store.videos)]:
        raise DataError(
            f"{store.url}: its frames differ from those in {root / store.dataset}. "
            f"Run: {shell('vsodpipe', 'pack', store.dataset)}"
        )
    return source
