"""After packing, checking on a few videos that frames are in order and masks fit their frames.

File names decide both, and can mislead. `datasets.pixels.pixel_check` does the comparison.
Given flow is compared with its frames too, by `flows.foreign.vector_check`. Computed flow is
checked for still frames.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np

from vsodpipe.arrays import VECTOR_ARRAYS
from vsodpipe.datasets.pixels import pixel_check, pixel_measures
from vsodpipe.errors import DataError
from vsodpipe.flows.files import STEPS
from vsodpipe.flows.foreign import vector_check
from vsodpipe.flows.records.record import is_given
from vsodpipe.flows.still_frames import StillFrames
from vsodpipe.io import conversion_loss, images
from vsodpipe.manifest import pixels as manifest_pixels
from vsodpipe.manifest.schema import Split
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.sources.memory.scan import MemoryVideo
from vsodpipe.pack.sources.memory.source import MemorySource
from vsodpipe.pack.writer import manifest
from vsodpipe.pack.writer.request import PackResult
from vsodpipe.pack.writer.rows import resize_frame, scale_flow
from vsodpipe.resolve import store_inputs
from vsodpipe.resolve.stores import describe_store
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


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
    """Warn if a store has flow of two sources. Raises DataError for given vectors that misfit."""
    if warning := store_inputs.describe_mixed_flow(result.metadata):
        reporter.warn(warning)
    record = result.metadata["flow_vectors"]["record"]
    if result.written_arrays and {"img", *VECTOR_ARRAYS}.isdisjoint(result.written_arrays):
        return  # only labels have changed
    if is_given(record) and "made_from" not in record:  # else they were checked in their dataset
        store = Store(result.path)
        for key in (key for key in VECTOR_ARRAYS if key in store.arrays):
            try:
                vector_check.check_vectors(result.path, _sample_pairs(store, key), reporter, key)
            except DataError as error:
                raise DataError(f"{error} Until then, the store has the wrong vectors.") from error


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
        reporter.warn(still_frames.format_warning(remedy))


def _sample_pairs(store: Store, key: str) -> Iterator[vector_check.FramePair]:
    """Yield a few frames with their vectors, at the native size, where axes can be swapped."""
    for index in images.sample_evenly(range(len(store)), vector_check.SAMPLED_PAIRS):
        video = int(np.searchsorted(store.offsets, index, "right")) - 1
        frame_count = len(store.frames(video))
        if frame_count < 2:
            continue
        frame = min(index - int(store.offsets[video]), frame_count - 2)
        pair = (frame, frame + 1) if key == "flow" else (frame + 1, frame)
        size = store.size(video)
        first, second = (resize_frame(store.read(video, n, "img"), size) for n in pair)
        flow = np.dstack(tuple(store.read(video, pair[0], key))) / np.float32(STEPS)
        native_flow = scale_flow(resize_frame(flow, size), flow.shape[:2])
        yield vector_check.FramePair(first, second, native_flow)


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
        stored=pixel_measures.StoredVideo(store.fingerprint, partial(store.read, number)),
        is_file=f"{store.videos[number]}/img" not in store.record.inputs,
    )
