"""Run `pixel_check` on the datasets of a manifest.

Frames are ordered and paired with masks by their file names. The pixels show where that went wrong,
as with shuffled frames or masks of other frames. `warn_of_files` checks a sample of the videos, and
`curate.check` checks all of them for `manifest --check`.
"""

from functools import partial

from vsodpipe.datasets.pixels import pixel_check, pixel_measures
from vsodpipe.manifest import mask_encodings
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import full_path
from vsodpipe.runtime.progress import Reporter


def warn_of_files(split: Split, root: str, reporter: Reporter) -> None:
    """Warn if a sample of a local dataset has frames that seem wrongly ordered or paired."""
    if "://" not in root and not split.is_filtered:
        open_video = partial(make_checked_video, split, root)
        pixel_check.warn_of_dataset(split.dataset, len(split.videos), open_video, reporter)


def make_checked_video(split: Split, root: str, video_index: int) -> pixel_measures.CheckedVideo:
    """Return the image and mask paths of a video in the form that `pixel_check` takes."""
    video = split.videos[video_index]
    frames = list(video.frames)
    return pixel_measures.CheckedVideo(
        video.name,
        video.size,
        [full_path(root, frame.img) for frame in frames],
        [full_path(root, frame.gt) if frame.gt else None for frame in frames],
        mask_encodings.find_encoding(split, root),
    )
