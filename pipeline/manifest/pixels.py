"""Run the check of pixels, `datasets.pixels.pixel_check`, on the datasets of a manifest."""

from collections.abc import Iterator
from functools import partial

from vsodpipe.datasets.pixels import pixel_check
from vsodpipe.manifest import mask_reading
from vsodpipe.manifest.faults import Fault
from vsodpipe.manifest.schema import Source, Split, full_path
from vsodpipe.runtime.progress import Reporter


def warn_of_files(split: Split, root: str, reporter: Reporter) -> None:
    """Warn if a sample of the local files of a dataset shows that names were read wrongly."""
    if "://" not in root and not split.is_filtered:
        open_video = partial(_open_video, split, root)
        pixel_check.warn_of_dataset(split.dataset, len(split.videos), open_video, reporter)


def find_faults(source: Source, split: Split) -> Iterator[Fault]:
    """Yield what the pixels show about each video of a dataset. Raises DataError."""
    if split.is_filtered:  # its neighbours may be far apart
        return
    source = source.of(split)
    open_video = partial(_open_video, split, source.root)
    for finding in pixel_check.judge_each_video(len(split.videos), open_video):
        text = finding.text.replace(source.path(""), source.format_path("")).rstrip(".")
        yield Fault("pixels", f"{split.dataset}/{finding.videos[0]}", text)


def _open_video(split: Split, root: str, number: int) -> pixel_check.CheckedVideo:
    video = split.videos[number]
    frames = list(video.frames)
    return pixel_check.CheckedVideo(
        video.name,
        video.size,
        [full_path(root, frame.img) for frame in frames],
        [frame.gt and full_path(root, frame.gt) for frame in frames],
        mask_reading.get_mask_reading(split, root),
    )
