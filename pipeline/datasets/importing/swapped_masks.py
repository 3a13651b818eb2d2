"""Stop an import, before it writes anything, if videos have each other's masks.

`pixels.pixel_check` does the comparison. This module reads frames and masks from their sources.
"""

from collections.abc import Collection, Sequence
from functools import cache
from pathlib import Path

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.importing import mask_rules
from vsodpipe.datasets.importing.dataset_plan import ImportPlan
from vsodpipe.datasets.importing.frame_labels import FrameLabeller
from vsodpipe.datasets.importing.own_writer import Batch
from vsodpipe.datasets.masks import mask_decoding, source_encoding
from vsodpipe.datasets.pixels import pixel_check
from vsodpipe.datasets.pixels.pixel_measures import PROBES, CheckedVideo, Image, VideoPixels
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.video import recording, video_index
from vsodpipe.updates.record import FRAMES, MASKS


def require_own_masks(
    dataset_dir: Path, import_plan: ImportPlan, batches: Sequence[Batch], confirmed: Collection[str]
) -> None:
    """Raise UnconfirmedError for swapped masks among the videos with new frames or masks."""
    accepted = {entry.name for entry in import_plan.recorded if not entry.is_removed}
    accepted.difference_update(import_plan.plan.list_outdated([MASKS]))
    videos = [(v, batch) for batch in batches for v in batch.videos if v.name not in accepted]
    with video_index.keep_decoders_open():
        pixel_check.require_own_masks(
            str(dataset_dir), len(videos), lambda n: _open_video(*videos[n]), confirmed
        )


def _open_video(video: FoundVideo, batch: Batch) -> CheckedVideo | None:
    """Return a video with its masks paired as the import will pair them; None if it has none."""
    if not (video.masks or video.has_masks):
        return None
    stride = batch.settings.require_stride()
    if video.frames:
        frames = batch.frames[video.name]
        size = images.image_size(frames[0].img)
    else:
        length = len(recording.read_exact_times(video.path)) or video_files.length(video.path)
        names = {f"{n:05d}": Path(f"{n:05d}.jpg") for n in range(0, length, stride)}
        frames = FrameLabeller({}, None).label_decoded(video, length, names)
        size = video_files.size(video.path)

    @cache
    def survey_encoding() -> mask_decoding.MaskEncoding:
        sample = images.sample_evenly([mask for frame in frames for mask in frame.masks], PROBES)
        convention = video.convention
        is_drawn = bool(video.masks and video.masks.is_drawn)
        return source_encoding.survey_video(
            sample, convention.encoding, convention.options, is_drawn=is_drawn, is_part=True
        ).encoding

    def read(position: int, array: str) -> Image:
        frame = frames[position]
        if array != FRAMES:
            levels = mask_rules.read_mask_of_size(survey_encoding(), frame.masks, size)
            return (levels > mask_decoding.THRESHOLD).astype(levels.dtype)
        if video.frames:
            return images.read_image(frame.img)
        (image,) = video_index.read_frames(video.path, [position * stride], None)
        return image

    masks = [str(frame.masks[0]) if frame.masks else None for frame in frames]
    stems = [frame.stem for frame in frames]
    return CheckedVideo(video.name, size, stems, masks, pixels=VideoPixels(read))
