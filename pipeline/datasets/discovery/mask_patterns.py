"""Find each video's masks if `--masks` is a pattern, such as `labels/{video}/{frame}.json`.

The entry point is `find_masks`. Label files among the matches are rendered to temporary mask
images. `make_no_masks_error` proposes a pattern for a folder in which none could be inferred.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from vsodpipe.datasets.discovery import advice, locations, patterns
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest, MaskSource
from vsodpipe.datasets.discovery.matching import Matcher
from vsodpipe.datasets.discovery.patterns import PathPattern, PatternFile
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks, label_files, yolo
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.label_targets import LabelTargets
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter

_MASK_SUFFIXES = {
    *images.IMAGE_SUFFIXES,
    *annotation_masks.LABEL_SUFFIXES,
    *array_masks.ARRAY_SUFFIXES,
    yolo.SUFFIX,
}


def find_masks(
    pattern: PathPattern,
    videos: Sequence[FoundVideo],
    names: VideoNames,
    request: MaskRequest,
    reporter: Reporter,
) -> dict[str, FileSet]:
    """Return a dict from each video's URL to its masks. Raises UsageError and DataError.

    Args:
        pattern: The value of `--masks`. With {frame}, each match is a mask image or the label file
            of one frame. Without it, each match holds all masks of a video.
        videos: The videos.
        names: Their index.
        request: The selected classes, and the folder for temporary masks.
        reporter: Receives warnings.
    """
    if pattern.has("object") and not pattern.has("frame"):
        raise UsageError(f"{pattern}: has {{object}}, but no {{frame}}. Add that.")
    targets = LabelTargets(videos, names)
    files_by_url, unused_files = pattern.assign_to_videos(
        names.aliases, lambda url: [f.name for f in targets.videos[url].frames], names.neighbours
    )
    if request.is_required and not files_by_url:
        raise pattern.make_no_video_error([video.name for video in videos])
    if unused_files and request.is_required:
        reporter.warn(pattern.describe_unused(unused_files))
    review = LabelReview(request.classes)
    masks = {}
    for video in videos:
        if video.url not in files_by_url:
            continue
        files = files_by_url[video.url]
        if not pattern.has("frame"):  # then a video has exactly one match
            masks[video.url] = _read_whole_video(video, files[0].file, request, reporter)
            continue
        has_both_kinds = len({locations.is_image_file(entry.file) for entry in files}) > 1
        if has_both_kinds and not pattern.has("object"):
            reporter.warn(
                f"{pattern}: {video.name} has both mask images and label files, which may give an "
                "object different IDs. To read one kind, write its extension into the pattern."
            )
        own = _read_frames(pattern, files, partial(targets.read_size, video), request, review)
        if own.placed:
            masks[video.url] = own
    if pattern.has("frame"):
        review.report(str(pattern), reporter)
    return masks


def _read_frames(
    pattern: PathPattern,
    files: Sequence[PatternFile],
    read_size: Callable[[], tuple[int, int]],
    request: MaskRequest,
    review: LabelReview,
) -> FileSet:
    """Return the masks of one video, whose `files` are the mask images or labels of frames."""
    mask_files = [entry for entry in files if locations.is_image_file(entry.file)]
    labels = {entry.file: entry for entry in files if not locations.is_image_file(entry.file)}
    origins = _convert_labels(labels, read_size(), request, review) if labels else {}
    # A rendered mask takes over the frame and object of its label file.
    mask_files += (labels[origin]._replace(file=mask) for mask, origin in origins.items())
    return FileSet(
        placed=tuple(mask_files),
        source=pattern.text,
        is_named=True,
        origins=origins,
        label_files=frozenset(map(Path, origins.values())),
        omits_empty=review.omits_empty,
        has_class_names=bool(review.seen_classes),
    ).add_stamps({entry.file: pattern.stamps.get(entry.file) for entry in mask_files})


def _convert_labels(
    files: Collection[str], size: tuple[int, int], request: MaskRequest, review: LabelReview
) -> dict[str, str]:
    """Render label files to masks of this (height, width); return mask path -> label file."""
    _check_local(next(iter(files)))
    masks = annotation_masks.read_frame_labels(list(map(Path, files)), size, review)
    origins = annotation_masks.write_masks(request.choose_work_folder(), masks)
    original_spelling = {Path(file): file for file in files}
    return {str(mask): original_spelling[origin] for mask, origin in origins.items()}


def _read_whole_video(
    video: FoundVideo, file: str, request: MaskRequest, reporter: Reporter
) -> FileSet:
    """Return the masks in `file`: a folder, export, array or mask video of the whole `video`."""
    _check_local(file)
    names = VideoNames.from_videos([video], has_neighbours=False)
    source = MaskSource(file, [video], names, request, reporter)
    if not (masks := source.assign(video.url, is_private=True)):
        raise DataError(
            f"{shorten_location(file)}: is no folder, export, array or video of masks. For the "
            "mask of one frame, add {frame} to the pattern."
        )
    return masks[video.url]


def _check_local(file: str) -> None:
    if "://" in file:
        raise DataError(f"{file}: only mask images are read from URLs. Download the labels first.")


def make_no_masks_error(
    videos: Sequence[FoundVideo], names: VideoNames, request: MaskRequest
) -> DataError:
    """Return the error for a value of `--masks` that has no masks of the `videos`."""
    source = request.source or ""
    if patterns.is_pattern(source):
        return DataError(
            f"{shorten_location(source)}: no masks found in its files; "
            f"{label_files.OTHER_FORMAT_REMEDY}."
        )
    if "://" in source:
        remedy = " Exports of labelling tools have to be on this machine."
    else:
        remedy = folders.suggest_conversion(Path(source))
        all_names = {*names.index, *names.neighbours}
        works = partial(_try_pattern, videos, names, request)
        if pattern := advice.propose_label_pattern(Path(source), all_names, _MASK_SUFFIXES, works):
            remedy += f" A pattern can name other files: --masks {pattern}"
    return DataError(
        f"{shorten_location(source)}: no masks found. Expected a folder of images for each video "
        f"({few([video.name for video in videos])}), the images of the only video, or the export "
        f"of a labelling tool with polygons or masks of these videos.{remedy}"
    )


def _try_pattern(
    videos: Sequence[FoundVideo], names: VideoNames, request: MaskRequest, text: str
) -> bool:
    """Return whether a pattern gives readable masks to frames of the videos."""
    with suppress(DataError, UsageError):
        request = replace(request, source=text)
        masks = find_masks(PathPattern(text), videos, names, request, advice.TrialReporter())
        labelled = [video for video in videos if video.url in masks]
        for video in (video for video in labelled if "://" not in video.url):
            matcher = Matcher.from_video(video, masks[video.url])
            frames = matcher.frames or video_files.length(video.path)
            replace(matcher, frames=frames).match("{frame}")
        for video in labelled[:1]:
            files = masks[video.url].list_files()
            mask_survey.survey_masks(files, official=True, sample_size=3)  # refuses photos
            return images.image_size(files[0]) == LabelTargets(videos, names).read_size(video)
    return False
