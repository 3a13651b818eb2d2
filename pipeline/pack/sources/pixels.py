"""After packing, checking on a few videos that frames are in order and masks fit their frames.

File names decide both, and can mislead. `datasets.pixels.pixel_check` does the comparison.
"""

from functools import partial
from typing import Any

from vsodpipe.datasets.pixels import pixel_check, pixel_measures
from vsodpipe.manifest import pixels as manifest_pixels
from vsodpipe.manifest.schema import Split
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.sources.memory.source import MemorySource
from vsodpipe.pack.writer import manifest
from vsodpipe.pack.writer.request import PackResult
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
    elif "://" not in result.path and result.frames <= manifest.MAX_FRAMES:
        store = Store(result.path)
        (split,) = describe_store(store).manifest.datasets
        if not split.is_filtered:
            open_video = partial(_open_video, store, split)
            pixel_check.warn_of_dataset(result.path, len(split.videos), open_video, reporter)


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
    )
