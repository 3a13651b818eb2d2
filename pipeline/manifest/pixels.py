"""Run the check of pixels, `datasets.pixel_check`, on the datasets of a manifest."""

from collections.abc import Iterator
from functools import partial

from vsodpipe.datasets import pixel_check
from vsodpipe.manifest import mask_reading
from vsodpipe.manifest.faults import Fault
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.runtime.progress import Reporter


def warn_of_pixels(source: Source, reporter: Reporter) -> None:
    """Warn of the datasets of `source` in which a sample shows that names were read wrongly."""
    for split in source.manifest.datasets:
        own = source.of(split)
        if "://" not in own.location and not split.is_filtered:
            open_video = partial(_open_video, own, split)
            place = own.location if own.store else split.dataset
            pixel_check.warn_of_dataset(place, len(split.videos), open_video, reporter)


def find_faults(source: Source, split: Split) -> Iterator[Fault]:
    """Yield what the pixels show about each video of a dataset. Raises DataError."""
    if split.is_filtered:  # its neighbours may be far apart
        return
    open_video = partial(_open_video, source.of(split), split)
    for finding in pixel_check.judge_each_video(len(split.videos), open_video):
        yield Fault("pixels", f"{split.dataset}/{finding.videos[0]}", finding.text.rstrip("."))


def _open_video(source: Source, split: Split, number: int) -> pixel_check.CheckedVideo:
    video = split.videos[number]
    frames = list(video.frames)
    return pixel_check.CheckedVideo(
        video.name,
        video.size,
        [source.path(frame.img) for frame in frames],
        [frame.gt and source.path(frame.gt) for frame in frames],
        mask_reading.get_mask_reading(split, source.root),
    )
