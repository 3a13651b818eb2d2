"""Checking on a few videos that frames are in order and masks fit their frames.

File names decide both, and can mislead. `datasets.pixels.pixel_check` does the comparison.
Swapped masks stop the command before it writes, and other faults get a warning afterwards.
Computed flow is checked for still frames.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.pixels import pixel_check, pixel_measures
from vsodpipe.flows.still_frames import StillFrames
from vsodpipe.io import conversion_loss, images
from vsodpipe.io.video import video_index
from vsodpipe.manifest import pixels as manifest_pixels
from vsodpipe.manifest.schema import Split
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.source import PackSource, PackVideo
from vsodpipe.pack.sources.copied import CopiedSource
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.sources.mapped_video import get_scan
from vsodpipe.pack.sources.memory.scan import MemoryVideo
from vsodpipe.pack.sources.memory.source import MemorySource
from vsodpipe.pack.writer import manifest
from vsodpipe.pack.writer.request import PackResult
from vsodpipe.pack.writer.rows import Row
from vsodpipe.resolve import store_inputs
from vsodpipe.resolve.stores import describe_store
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


def require_own_masks[V: PackVideo](
    url: str,
    confirmed: Collection[str],
    source: PackSource[V],
    mapped_source: PackSource[V],
    videos: Sequence[V],
) -> None:
    """Raise UnconfirmedError if some `videos` have each other's masks.

    Masks are checked where they enter a project: not in the copy of a store, nor after an import.
    `mapped_source` is `source` with the maps of `--map`, and reads the `videos`.
    """
    if isinstance(source, (MemorySource, CopiedSource)):
        return

    def open_video(number: int) -> pixel_measures.CheckedVideo | None:
        video = videos[number]
        masks = _list_masks(source, video)
        mask = next(filter(None, masks), None)
        if mask is None or Path(mask).with_name(record_files.CONVERTED_MASKS).is_file():
            return None
        pixels = pixel_measures.VideoPixels(partial(_read_native, mapped_source, video))
        return pixel_measures.CheckedVideo(
            video.name, video.size, video.list_names(), masks, pixels=pixels
        )

    with video_index.keep_decoders_open():
        pixel_check.require_own_masks(url, len(videos), open_video, confirmed)


def _list_masks(source: PackSource[Any], video: PackVideo) -> list[str | None]:
    """Return a mask file for each frame that has one; nothing for a video without masks."""
    files: Mapping[str, Sequence[Any]] = {}
    if isinstance(source, FileSource):
        files = source.list_files(video.name)
    elif scan := get_scan(video):
        files = scan.labels.list_files()
    return [file[0] if isinstance(file, list) else file for file in files.get("gt", ())]


def _read_native[V: PackVideo](
    source: PackSource[V], video: V, position: int, array: str
) -> pixel_measures.Image:
    """Return `img` or `gt` of a frame from its source, at the native size."""
    row: Row = {}
    for reader in source.plan_readers(video, position, position + 1, [array]):
        for read_row in reader.read_rows(source.context, video.size, reader.decode_frames()):
            row |= read_row()
    value = row[array].value
    return images.decode_image(video.name, value) if isinstance(value, bytes) else value


def warn_of_pixels(source: PackSource[Any], result: PackResult, reporter: Reporter) -> None:
    """Warn if the pixels contradict the frame order or the mask pairing.

    A dataset is checked on its files, and decoded videos in their store, if that is local.
    """
    if isinstance(source, MemorySource):  # arrays have no file names that could mislead
        return
    if isinstance(source, FileSource):
        manifest_pixels.warn_of_files(source.listed.split, source.listed.root, reporter)
        dataset = source.listed
        if result.computed and dataset.has_local_files:
            frames = ((v.name, v.frames[len(v.frames) // 2]) for v in dataset.videos)
            files = ((name, dataset.locate_file(frame.img)) for name, frame in frames)
            conversion_loss.warn_of_conversion(files, reporter.warn)
    elif "://" not in result.path and result.frames <= manifest.MAX_FRAMES:
        store = Store(result.path)
        (split,) = describe_store(store).manifest.datasets
        if not split.is_filtered:
            open_video = partial(_open_video, store, split)
            pixel_check.warn_of_dataset(result.path, len(split.videos), open_video, reporter)


def warn_of_flow(result: PackResult, reporter: Reporter) -> None:
    """Warn if a store has flow of two sources."""
    if warning := store_inputs.describe_mixed_flow(result.metadata):
        reporter.warn(warning)


def warn_of_still_frames(
    source: PackSource[Any], result: PackResult, options: PackOptions, reporter: Reporter
) -> None:
    """Warn if flow images that this command has computed show no motion."""
    still_frames = StillFrames()
    still_frames.add(result.still_frames)
    if isinstance(source, MemorySource):  # iterators get their flow before the writer starts
        for video in source.scanned.values():
            if isinstance(video, MemoryVideo) and video.chunks is not None:
                still_frames.add(video.chunks.still_frames)
    if still_frames.still:
        fewer_frames = "a lower --fps" if options.fps else "a larger --stride"
        vectors = "" if options.network else ", or with --flow vectors if your network takes them"
        # With force, `write_store` keeps only the videos of that call.
        again = "Write all videos again" if isinstance(source, MemorySource) else "Run again"
        remedy = f"{again} with --force, and with {fewer_frames} to skip frames{vectors}."
        reporter.warn(f"{still_frames.format_warning()} {remedy}")


def _open_video(store: Store, split: Split, number: int) -> pixel_measures.CheckedVideo:
    """Return video `number` of the store in the form that `pixel_check` reads."""
    video = split.videos[number]
    frames = list(video.frames)
    (height, width, _), _ = store.frame_shape("img", int(store.offsets[number]))
    return pixel_measures.CheckedVideo(
        video.name,
        (height, width),
        [frame.img for frame in frames],
        [frame.gt for frame in frames],
        pixels=pixel_measures.VideoPixels(partial(store.read, number), store.fingerprint),
        is_file=f"{store.videos[number]}/img" not in store.record.inputs,
    )
