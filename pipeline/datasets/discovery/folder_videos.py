"""Find the videos in a local folder: one video, a dataset in a known layout, or a collection.

The entry point is `find_in_folder`; `find_or_advise` also proposes a path pattern if that fails. A
*clip* here is a video that is a folder of frames.
"""

import os
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path

from PIL import ExifTags, Image

from vsodpipe.datasets import catalogue, scanning, video_layouts
from vsodpipe.datasets.discovery import advice, locations, roboflow
from vsodpipe.datasets.file_model import DatasetFolder
from vsodpipe.datasets.masks.mask_values import compute_stats
from vsodpipe.datasets.naming import flat, folders
from vsodpipe.datasets.pixels import pixel_measures
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import images
from vsodpipe.io import video as video_decoding
from vsodpipe.io.video import stacks
from vsodpipe.runtime.progress import Reporter

_CAMERA_NAME = re.compile(r"(IMG|_MG|_?DSC[FN]?|DJI|GOPR|G|PXL|PICT|MVIMG|P)_?[0-9]{4,}")
"""How cameras begin the names of photos. Programs that extract frames write no capitals."""
_CAMERA_FRAME = re.compile(r"_?[A-Z]+_?[0-9]{4,5}[-_.][A-Za-z_-]*[0-9]{3,}")
"""A camera's short name of a video, followed by a frame number, as in DJI_0042_0007."""
_ALBUM = re.compile(r"[1-9][0-9]{2}[A-Z_][0-9A-Z_]{4}|THMBNL|Screenshots")
"""A camera's folder of photos, such as 100MEDIA, of thumbnails, or of screenshots."""
_CARD_FOLDERS = frozenset({"DCIM", "PRIVATE", "AVCHD", "BDMV", "M4ROOT"})
"""The folders of a camera's card that lie above those with its videos."""
_MASK_NAME = re.compile(r"(.+)(?:[_-]masks?|_gt|_GT)")
_SAMPLED_IMAGES = 3


def find_or_advise(folder: Path, reporter: Reporter) -> list[DatasetFolder]:
    """Return the videos of a folder. If that fails, add a proposed pattern to the DataError."""
    try:
        return find_in_folder(folder, folder.name, reporter)
    except DataError as error:
        if not str(error).endswith("."):  # the message already ends with a command or pattern
            raise
        raise DataError(f"{error}{advice.propose_video_pattern(folder)}") from error


def find_in_folder(folder: Path, name: str, reporter: Reporter) -> list[DatasetFolder]:
    """Return the videos of a folder, which has frames, a known layout, or several videos.

    If the folder is a single video, the video is called `name`. Raises DataError without videos.
    """
    if scanning.has_still_images(folder, folder.name):
        return [catalogue.find(str(folder), folder.parent)]
    if export := roboflow.find_clips(folder, name, reporter):
        return [export]
    if flat.find_frame_folder(folder):  # the frames of all videos share one folder
        return [catalogue.find(str(folder), folder.parent, matched=False)]
    entries = sorted(folders.list_entries(folder), key=lambda path: images.natural_key(path.name))
    masks = select_and_report_masks(entries, reporter)
    sidecars = {path for path in entries if path not in masks and _is_sidecar(path)}
    entries = [path for path in entries if path not in masks and path not in sidecars]
    stills = [path for path in entries if is_still_image(path)]
    photos: list[Path] = []
    if has_photos_beside_videos(folder):
        photos, stills = stills, []
        entries = sorted({*entries} - {*photos}, key=lambda path: images.natural_key(path.name))
    not_videos = {*stills, *folders.find_proxies(entries)}
    suffixes = images.VIDEO_SUFFIXES | images.IMAGE_SUFFIXES
    video_files = [
        path
        for path in entries
        if path not in not_videos and path.suffix.lower() in suffixes and path.is_file()
    ]
    clips = {
        path: frame_folder
        for path in entries
        if (frame_folder := folders.find_frame_folder(path)) and not has_photos_beside_videos(path)
    }
    # A camera puts photos into folders beside those with its videos.
    albums = [path for path in clips if folder.name == "DCIM" or _ALBUM.fullmatch(path.name)]
    if albums and any(has_video_files(path) for path in entries if path not in clips):
        photos += [image for path in albums for image in folders.list_images(path)]
        clips = {path: frames for path, frames in clips.items() if path not in albums}
        entries = [path for path in entries if path not in albums]
    if photos:
        names = few([path.relative_to(folder).as_posix() for path in photos], 3)
        reporter.say(
            f"note: {folder}: left out {counted(len(photos), 'photo')} beside the videos: {names}. "
            "If they are frames, name them with a glob, or move the videos away."
        )
    image_folders = [path for path in clips if folders.guess_kind(path) == "img"]

    frame_folder = None
    hidden_videos: list[Path] = []
    if stills:
        frame_folder = folders.find_frame_folder(folder)
    elif len(image_folders) == 1:  # such as RGB or images
        frame_folder = image_folders[0]
    if frame_folder and len(folders.list_images(frame_folder)) >= len(video_files):
        # The folder is one video.
        used_entries = {*stills, frame_folder}
        datasets = [_load_clip(frame_folder, folder, name)]
        if frame_folder == folder:  # maps are only read beside a folder such as RGB
            maps = [path for path in sidecars if folders.guess_kind(path) not in ("gt", "flow")]
            report_reserved_names(maps, reporter)
    elif video_layouts.detect_layout(folder):
        # The folder is a dataset in a known layout. Its masks are matched to frames later.
        used_entries = {*entries}
        datasets = [catalogue.find(str(folder), folder.parent, matched=False)]
        datasets += [catalogue.find(str(path), folder) for path in video_files]
    elif video_files or clips:
        # Each video file and each folder of frames is a video.
        report_reserved_names(sidecars, reporter)
        used_entries = {*video_files, *clips}
        datasets = []
        for path in entries:
            if path in clips:
                datasets.append(_load_clip(clips[path], path, path.name))
                hidden_videos += _list_video_files(path)
            elif path in used_entries:
                datasets.append(catalogue.find(str(path), folder))
    else:
        report_reserved_names(sidecars, reporter)
        return _search_one_level_down(folder, entries, reporter)
    _report_ignored(folder, [*entries, *hidden_videos], used_entries, reporter)
    return datasets


def _search_one_level_down(
    folder: Path, entries: Sequence[Path], reporter: Reporter
) -> list[DatasetFolder]:
    """Return the videos in the subfolders of a folder whose own `entries` are no videos."""
    subfolders = [path for path in entries if folders.is_folder(path)]
    layout = video_layouts.CLASS_LAYOUT
    if folder.name == "JPEGImages" and any(
        video_layouts.list_class_videos(folder.parent, layout, path.name) for path in subfolders
    ):
        return [scanning.scan_dataset(folder.parent, folder.parent.name, pair_masks=False)]
    if len(subfolders) == 1:  # as in most archives
        _report_ignored(folder, entries, subfolders, reporter)
        return find_in_folder(subfolders[0], subfolders[0].name, reporter)
    class_folders = [path for path in subfolders if has_video_files(path)]  # as in Kinetics
    if folder / "CLIP" in class_folders and folder.name == "M4ROOT":  # SUB has small copies
        class_folders = [folder / "CLIP"]
    if not class_folders:
        raise DataError(
            f"{folder}: no videos found. Expected frames, video files, or folders of frames."
            f"{folders.suggest_conversion(folder)}"
        )
    _report_ignored(folder, entries, class_folders, reporter)
    datasets = []
    for path in class_folders:
        datasets += find_in_folder(path, path.name, reporter)
    return datasets


def _report_ignored(
    folder: Path, entries: Sequence[Path], used_entries: Collection[Path], reporter: Reporter
) -> None:
    if ignored := [p.relative_to(folder).as_posix() for p in entries if p not in used_entries]:
        reporter.say(f"note: {folder}: left out: {few(ignored)}. Name them to use them, too.")


def report_reserved_names(skipped: Collection[Path], reporter: Reporter) -> None:
    """Name those `skipped` paths that would be videos, were they not called like masks or maps."""

    def is_video(path: Path) -> bool:
        if ".vsod." in path.name or folders.has_record(path):
            return False
        return images.is_video_file(path) or bool(folders.find_frame_folder(path))

    def holds_videos(path: Path) -> bool:
        if ".vsod." in path.name or not folders.is_folder(path) or folders.has_record(path):
            return False
        if folders.guess_kind(path) in ("gt", "flow"):  # these have a subfolder for each video
            return bool(_list_video_files(path))
        return any(map(is_video, folders.list_entries(path)))

    videos = [str(path) for path in sorted(skipped) if is_video(path) or holds_videos(path)]
    if videos:
        reporter.say(
            f"note: left out of the videos, since such names stand for masks, flow or maps: "
            f"{few(videos)}. If one is a video, rename it, or name it by itself."
        )


def has_photos_beside_videos(folder: Path) -> bool:
    """Return whether a folder has video files, and images that are not the frames of a video."""
    videos = _list_video_files(folder)
    stills = list(filter(is_still_image, folders.list_images(folder))) if videos else []
    if not stills:
        return False
    video_stems = {path.stem for path in videos}
    are_thumbnails = all(path.stem in video_stems for path in stills)
    is_too_short = len(stills) < max(2, len(videos))
    return is_too_short or are_thumbnails or _are_from_camera(stills, video_stems)


def _are_from_camera(files: Sequence[Path], video_stems: Collection[str]) -> bool:
    """Return whether most of some images have a camera's names, or its make in their EXIF data."""

    def is_photo(file: Path) -> bool:
        endings = (file.stem.removeprefix(s) for s in video_stems if file.stem.startswith(s))
        is_named_after_video = any(re.fullmatch(r"[-_. ].*[0-9]|[0-9]{3,}", e) for e in endings)
        if is_named_after_video or _CAMERA_FRAME.fullmatch(file.stem):
            return False
        if _CAMERA_NAME.match(file.stem):
            return True
        with suppress(OSError, ValueError, Image.DecompressionBombError), Image.open(file) as image:
            return ExifTags.Base.Make in image.getexif()
        return False

    sample = images.sample_evenly(sorted(files), _SAMPLED_IMAGES)
    return 2 * sum(map(is_photo, sample)) > len(sample)


def _list_video_files(folder: Path) -> list[Path]:
    """Return the video files directly in `folder`, except masks, results and small copies."""
    entries = folders.list_entries(folder)
    videos = [path for path in entries if images.is_video_file(path) and not _is_sidecar(path)]
    return sorted({*videos} - folders.find_proxies(videos))


def has_video_files(folder: Path, depth: int = 1) -> bool:
    """Return whether `folder` has video files, within `depth` levels; masks and results aside.

    The upper folders of a camera's card, such as DCIM, do not count as levels.
    """
    if _list_video_files(folder):
        return True
    if folder.name in _CARD_FOLDERS:
        depth += 1
    paths = folders.list_entries(folder)
    return depth > 1 and any(has_video_files(p, depth - 1) for p in paths if not _is_sidecar(p))


def count_video_files(folder: str) -> int:
    """Return how many files in the top two levels of a folder are videos, by their names alone.

    Whatever may be a frame, a mask, a result or a small copy is left out. Unlike a search, this
    takes only a second for hundreds of thousands of files.
    """
    suffixes = images.VIDEO_SUFFIXES - {".gif", ".lrv"}
    count = 0
    for parent, subfolders, files in os.walk(folder):
        is_top = parent == folder
        subfolders[:] = [n for n in subfolders if is_top and not _is_sidecar(Path(parent, n))]
        names = (os.path.splitext(file) for file in files if not folders.is_hidden(file))
        stems = (stem for stem, suffix in names if suffix.lower() in suffixes)
        count += sum(not (".vsod" in stem or _MASK_NAME.fullmatch(stem)) for stem in stems)
    return count


def select_and_report_masks(paths: Sequence[Path], reporter: Reporter) -> set[Path]:
    """Return and report the result of `select_masks`."""
    masks = select_masks(paths)
    if masks:
        reporter.say(f"note: these are masks, not videos: {few(sorted(p.name for p in masks))}")
    return masks


def select_masks(paths: Collection[Path]) -> set[Path]:
    """Return the `paths` that are masks of another path, as `cat_mask` of `cat`."""
    videos = set(map(locations.strip_video_suffix, paths))
    return {path for path in paths if locate_masked_video(path) in videos and shows_masks(path)}


def locate_masked_video(path: Path) -> Path | None:
    """Return `cat` for a path such as `cat_mask` or `cat_gt.mp4`; None for other names."""
    match = _MASK_NAME.fullmatch(locations.strip_video_suffix(path).name)
    return path.parent / match[1] if match else None


def shows_masks(path: Path) -> bool:
    """Return whether a folder or video has few grey levels or transparent parts, as masks have.

    The name does not tell, because `face_mask` may well be a real video.
    """
    files = images.sample_evenly(sorted(folders.list_images(path)), _SAMPLED_IMAGES)
    is_video = path.suffix.lower() in images.VIDEO_SUFFIXES
    with suppress(DataError):  # reported when it is read as a video
        frames = video_decoding.frames(path) if is_video else map(images.read_image, files)
        counts = [pixel_measures.count_levels(frame) for frame in islice(frames, _SAMPLED_IMAGES)]
        if counts and None not in counts:  # None: too many levels for a mask
            return True
        return any(len(compute_stats(file).get_histogram("alpha").codes) > 1 for file in files)
    return False


def is_still_image(path: Path) -> bool:
    """Return whether a file is an image with a single frame."""
    is_image = images.is_image_file(path) and path.is_file()
    return is_image and (is_empty_file(path) or not stacks.is_stack(path))


def is_empty_file(path: Path) -> bool:
    """Return whether a file has no bytes. Only a command that reads its video reports that."""
    return path.is_file() and not path.stat().st_size


def _is_sidecar(path: Path) -> bool:
    """Return whether a file or folder comes with videos but is none: masks, flow, a document."""
    if folders.is_mask_or_result(path) or path.suffix.lower() in folders.DOCUMENT_SUFFIXES:
        return True
    kind = folders.guess_kind(path)
    return kind not in (None, "img") and folders.is_folder(path)


def _load_clip(frame_folder: Path, folder: Path, name: str) -> DatasetFolder:
    """Return a dataset with the root `folder` and one video: the images in `frame_folder`."""
    (video,) = catalogue.find(str(frame_folder), folder).videos
    return DatasetFolder(name, folder, (replace(video, name=name),))
