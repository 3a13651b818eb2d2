"""Find the local videos that the user names: datasets, files, folders, globs, patterns, archives.

`find_videos` also looks names up in the data root, whereas `find_for_import` takes only paths. Both
use `find_at_paths`, which decides whether a folder is one video, a dataset in a known layout, or a
collection of videos.
"""

import glob
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import Dataset, VideoFiles
from vsodpipe.datasets.discovery import advice, mask_siblings, patterns, roboflow, video_patterns
from vsodpipe.datasets.lists import videos as list_videos
from vsodpipe.datasets.naming import flat, folders, frame_names
from vsodpipe.errors import DataError, UsageError, few, unknown
from vsodpipe.io import archive, images
from vsodpipe.io.files import shorten_path
from vsodpipe.io.text import LIST_SUFFIXES, make_name_key
from vsodpipe.io.video import stacks
from vsodpipe.runtime.progress import Reporter


def find_videos(
    names: Sequence[str], root: Path, reporter: Reporter | None = None, *, takes_lists: bool = False
) -> Dataset:
    """Return the named videos as one dataset, in order and without duplicates.

    Videos with the same name get parts of their path as a prefix. Raises the errors of
    `catalogue.find` and `find_at_paths`.

    Args:
        names: Datasets or groups of the data root, files, folders, patterns, globs or archives.
            An archive is unpacked into a folder beside it.
        root: The data root. Globs without a match in the working folder are also tried here.
        reporter: Receives notes on what was assumed or left out.
        takes_lists: Also accept txt lists of frames. Their videos are returned with all frames.
    """

    def is_path(name: str) -> bool:
        is_dataset = catalogue.is_bare(name) and (root / name).exists()
        names_files = Path(name).exists() or glob.has_magic(name) or patterns.is_pattern(name)
        return bool(name) and not is_dataset and names_files

    reporter = reporter or Reporter(quiet=True)
    lists = [name for name in names if takes_lists and list_videos.is_list(name)]
    if not lists and all(
        name.lower().endswith((".json", *LIST_SUFFIXES)) and Path(name).is_file() for name in names
    ):
        raise UsageError(
            f"{few(names)}: this command reads videos, not a manifest. Name its datasets "
            f"{'or lists ' if takes_lists else ''}instead."
        )
    for name in filter(catalogue.is_bare, names):
        dataset = root / name
        path = Path(name)
        if dataset.is_dir() and path.exists() and not path.samefile(dataset):
            reporter.say(f"note: using the dataset {dataset}; for the folder here, write ./{name}")
    datasets = [list_videos.read_whole_videos(Path(name), root, reporter) for name in lists]
    video_names = (name for name in names if name not in lists)
    expanded_names = (dataset for name in video_names for dataset in _expand_group(name, root))
    # Consecutive paths are searched together, because they may be the frames of one video.
    for are_paths, group in itertools.groupby(expanded_names, is_path):
        if are_paths:
            paths = [_fall_back_to_root(name, root) for name in group]
            datasets += find_at_paths(
                paths, reporter, lambda file: file.with_name(f"{file.name}_FILES")
            )
        else:
            datasets += [catalogue.find(name, root) for name in group]
    if len(datasets) == 1:
        return datasets[0]
    videos = _merge_videos(datasets)
    title = names[0] if len(names) == 1 else f"{len(videos)} videos"
    return Dataset(title, datasets[0].root, videos)


def _fall_back_to_root(name: str, root: Path) -> str:
    """Return the path or glob `name`, prefixed with the data root if it only matches there."""
    if Path(name).exists() or glob.glob(name, recursive=True):
        return name
    name_in_root = str(root / name)
    return name_in_root if glob.glob(name_in_root, recursive=True) else name


def _merge_videos(datasets: Sequence[Dataset]) -> tuple[VideoFiles, ...]:
    """Return the videos of all `datasets`, without duplicates and with unique names."""
    # The flow folder identifies a video, however the user has named it.
    by_flow_folder: dict[Path, tuple[Dataset, VideoFiles]] = {}
    for dataset in datasets:
        for video in dataset.videos:
            flow_folder = (video.flow_base / video.flow_inner).absolute()
            if flow_folder in by_flow_folder and video.frames:
                _, earlier_video = by_flow_folder[flow_folder]
                _check_same_pattern(earlier_video, video)
            by_flow_folder[flow_folder] = dataset, video
    pairs = list(by_flow_folder.values())
    names = _make_unique_names(pairs)
    return tuple(replace(video, name=name) for name, (_, video) in zip(names, pairs, strict=True))


def _check_same_pattern(first: VideoFiles, second: VideoFiles) -> None:
    """Raise UsageError if two patterns give one name to different frames of a folder."""
    if first.pattern != second.pattern:
        raise UsageError(
            f"two videos are called {first.name}: those of {first.frames[0].img} and of "
            f"{second.frames[0].img}. Name both with one pattern, with {{video}} where they differ."
        )


def find_for_import(
    paths: Sequence[str], reporter: Reporter, locate_unpacked: Callable[[Path], Path], force: bool
) -> Dataset:
    """Return the videos at `paths` with the names that `import` gives them; see `find_at_paths`.

    `cat/video.mp4` and `dog/video.mp4` are called cat and dog. Raises UsageError for other videos
    with the same name, and DataError for a single still image.
    """
    datasets = find_at_paths(paths, reporter, locate_unpacked, force=force)
    videos_by_file = {v.file or v.frames[0].img: v for dataset in datasets for v in dataset.videos}
    name_counts = Counter(video.name for video in videos_by_file.values())
    videos: dict[str, tuple[Path, VideoFiles]] = {}
    for video in videos_by_file.values():
        if video.file is not None and _is_still_image(video.file):
            raise DataError(f"{video.file}: is a single image. Choose the folder with frames.")
        path = video.file or video.frames[0].img.parent
        if name_counts[video.name] > 1 and video.name == path.stem and folders.is_inner_name(path):
            video = replace(video, name=path.parent.name)
        if video.name in videos:
            raise UsageError(
                f"two videos are called {video.name}: {videos[video.name][0]} and {path}. Rename "
                "one, or import them as two datasets."
            )
        videos[video.name] = path, video
    return replace(datasets[0], videos=tuple(video for _, video in videos.values()))


def _expand_group(name: str, root: Path) -> list[str]:
    """Return the datasets of the group `name`, such as davis; else only `name`."""
    if not catalogue.is_bare(name) or (root / name).exists() or Path(name).exists():
        return [name]
    return catalogue.list_group(name, root) or [name]


def keep_videos(dataset: Dataset, names: Sequence[str]) -> Dataset:
    """Return `dataset` with only these videos. Raises UsageError for an unknown name."""
    videos = {make_name_key(video.name): video for video in dataset.videos}
    selected_keys = [make_name_key(name) for name in names]
    for key, name in zip(selected_keys, names, strict=True):
        if key not in videos:
            raise unknown(f"video of {dataset.name}", name, videos)
    return replace(dataset, videos=tuple(v for key, v in videos.items() if key in selected_keys))


def _make_unique_names(pairs: Sequence[tuple[Dataset, VideoFiles]]) -> list[str]:
    """Return a unique name for each video, with as many parent folders as needed."""
    names = [video.name for _, video in pairs]
    paths = []
    for dataset, video in pairs:
        folder = dataset.root.absolute()
        is_alone = len(dataset.videos) == 1 and folder.name == video.name
        video_folder = folder if is_alone else folder / video.name
        paths.append((video.file or video_folder).absolute())
    return folders.make_unique_names(names, paths)


def drop_results_and_proxies(paths: Sequence[Path], reporter: Reporter) -> list[Path]:
    """Return `paths` without earlier results and small copies, which an unquoted `*` matches."""
    results = [path for path in paths if ".vsod." in path.name or folders.has_record(path)]
    skipped_paths = set(folders.find_proxies(paths))
    if len(results) < len(paths):  # a user who names only results means them
        skipped_paths.update(results)
    if skipped_paths:
        names = few(sorted(path.name for path in skipped_paths))
        reporter.warn(f"left out earlier results and small copies: {names}")
    return [path for path in paths if path not in skipped_paths]


def find_at_paths(
    paths: Sequence[str | Path],
    reporter: Reporter,
    locate_unpacked: Callable[[Path], Path],
    *,
    force: bool = False,
) -> list[Dataset]:
    """Return the videos at `paths`, with a Dataset for each file, folder or layout.

    Raises UsageError for a glob without a match, and DataError for a path without videos.

    Args:
        paths: Files, folders, globs, patterns or archives. Numbered images of one folder form
            one video.
        reporter: Receives notes on what was assumed or left out.
        locate_unpacked: Returns the folder into which an archive is unpacked.
        force: Unpack archives again, even if that was done before.
    """
    datasets: list[Dataset] = []
    matches: list[Path] = []
    for source in map(str, paths):
        if not patterns.is_pattern(source):
            matches += (Path(path).absolute() for path in _expand_glob(source))
        elif "://" in source:
            raise UsageError(f"{source}: expected local files. Download them first.")
        else:
            datasets.append(
                video_patterns.find_local_videos(patterns.PathPattern(source), reporter)
            )
    matches = drop_results_and_proxies(matches, reporter)
    masks = _select_masks(matches, reporter)
    matches = [path for path in matches if path not in masks]
    clips = _group_images_into_clips(matches, reporter)
    # From here on, the folder stands for all images of such a clip.
    for number, path in enumerate(matches):
        if path.parent in clips and path.suffix.lower() in images.IMAGE_SUFFIXES:
            matches[number] = path.parent
    for path in dict.fromkeys(matches):
        catalogue.check_is_files(shorten_path(path))
        if path in clips:
            datasets.append(clips[path])
        elif archive.is_archive(path):
            folder = archive.choose_target(locate_unpacked(path))
            archive.extract_archive(path, folder, reporter, force=force)
            datasets += _find_in_folder(folder, archive.strip_suffixes(path), reporter)
        elif folders.is_folder(path):
            datasets += _find_or_advise(path, reporter)
        else:
            datasets.append(catalogue.find(str(path), path.parent))
    for dataset in datasets:
        for video in dataset.videos:
            if video.frames and (level_note := images.levels(video.frames[0].img)):
                reporter.say(f"note: {video.name}: the images {level_note}")
    return datasets


def _select_masks(paths: Sequence[Path], reporter: Reporter) -> set[Path]:
    """Return and report the `paths` that are masks of another path, as `cat_mask` of `cat`."""
    masks = mask_siblings.select_masks(paths)
    if masks:
        reporter.say(f"note: these are masks, not videos: {few(sorted(p.name for p in masks))}")
    return masks


def _expand_glob(source: str) -> list[str]:
    """Return the path `source`, or those that match it as a glob, in natural order."""
    if Path(source).exists():
        return [source]
    if not glob.has_magic(source):
        raise DataError(f"{source}: no such file or folder. Check the path.")
    # skip results that an earlier run wrote next to the videos
    matches = [
        p for p in glob.glob(source, recursive=True) if not folders.is_mask_or_result(Path(p))
    ]
    if not matches:
        raise UsageError(
            f"{source}: no video or folder matches. Check the path, and quote the glob."
        )
    return sorted(matches, key=images.natural_key)


def _is_still_image(path: Path) -> bool:
    """Return whether a file is an image with a single frame."""
    is_image = path.suffix.lower() in images.IMAGE_SUFFIXES and path.is_file()
    return is_image and not stacks.is_stack(path)


def _group_images_into_clips(paths: Sequence[Path], reporter: Reporter) -> dict[Path, Dataset]:
    """Return a video for each folder of which several numbered images are named."""
    images_by_folder: dict[Path, list[Path]] = {}
    for path in filter(_is_still_image, dict.fromkeys(paths)):
        images_by_folder.setdefault(path.parent, []).append(path)
    clips = {}
    for folder, files in images_by_folder.items():
        count = len(files)
        if count > 1 and len(frame_names.parse_frame_numbers(path.stem for path in files)) == count:
            clips[folder] = catalogue.of_frames(folder, frame_names.sort_frames(files), folder.name)
            reporter.say(f"note: {folder}: {count} images are read as one video")
    return clips


def _find_or_advise(folder: Path, reporter: Reporter) -> list[Dataset]:
    """Return the videos of a folder. If that fails, add a proposed pattern to the DataError."""
    try:
        return _find_in_folder(folder, folder.name, reporter)
    except DataError as error:
        if not str(error).endswith("."):  # the message already ends with a command or pattern
            raise
        raise DataError(f"{error}{advice.propose_video_pattern(folder)}") from error


def _find_in_folder(folder: Path, name: str, reporter: Reporter) -> list[Dataset]:
    """Return the videos of a folder, which has frames, a known layout, or several videos.

    If the folder is a single video, the video is called `name`. Raises DataError without videos.
    """
    if catalogue.is_of_pictures(folder, folder.name):
        return [catalogue.find(str(folder), folder.parent)]
    if export := roboflow.find_clips(folder, name, reporter):
        return [export]
    if flat.find_frame_folder(folder):  # the frames of all videos share one folder
        return [catalogue.find(str(folder), folder.parent, matched=False)]
    entries = sorted(folders.list_entries(folder), key=lambda path: images.natural_key(path.name))
    masks = _select_masks(entries, reporter)
    entries = [path for path in entries if path not in masks and not _is_sidecar(path)]
    stills = [path for path in entries if _is_still_image(path)]
    not_videos = {*stills, *folders.find_proxies(entries)}
    suffixes = images.VIDEO_SUFFIXES | images.IMAGE_SUFFIXES
    video_files = [
        path
        for path in entries
        if path not in not_videos and path.suffix.lower() in suffixes and path.is_file()
    ]
    clips = {
        path: frame_folder for path in entries if (frame_folder := folders.find_frame_folder(path))
    }
    image_folders = [path for path in clips if folders.guess_kind(path) == "img"]

    frame_folder = None
    if stills:
        frame_folder = folders.find_frame_folder(folder)
    elif len(image_folders) == 1:  # such as RGB or images
        frame_folder = image_folders[0]
    if frame_folder and len(folders.list_images(frame_folder)) >= len(video_files):
        # The folder is one video.
        used_entries = {*stills, frame_folder}
        datasets = [_load_clip(frame_folder, folder, name)]
    elif catalogue.layout_of(folder):
        # The folder is a dataset in a known layout. Its masks are matched to frames later.
        used_entries = {*entries}
        datasets = [catalogue.find(str(folder), folder.parent, matched=False)]
        datasets += [catalogue.find(str(path), folder) for path in video_files]
    elif video_files or clips:
        # Each video file and each folder of frames is a video.
        used_entries = {*video_files, *clips}
        datasets = []
        for path in entries:
            if path in clips:
                datasets.append(_load_clip(clips[path], path, path.name))
            elif path in used_entries:
                datasets.append(catalogue.find(str(path), folder))
    else:
        return _search_one_level_down(folder, entries, reporter)
    _report_ignored(folder, entries, used_entries, reporter)
    return datasets


def _search_one_level_down(
    folder: Path, entries: Sequence[Path], reporter: Reporter
) -> list[Dataset]:
    """Return the videos in the subfolders of a folder whose own `entries` are no videos."""
    subfolders = [path for path in entries if folders.is_folder(path)]
    if len(subfolders) == 1:  # as in most archives
        return _find_in_folder(subfolders[0], subfolders[0].name, reporter)
    class_folders = [path for path in subfolders if has_video_files(path)]  # as in Kinetics
    if not class_folders:
        raise DataError(
            f"{folder}: no videos found. Expected frames, video files, or folders of frames."
            f"{folders.suggest_conversion(folder)}"
        )
    _report_ignored(folder, entries, class_folders, reporter)
    datasets = []
    for path in class_folders:
        datasets += _find_in_folder(path, path.name, reporter)
    return datasets


def _report_ignored(
    folder: Path, entries: Sequence[Path], used_entries: Collection[Path], reporter: Reporter
) -> None:
    if ignored := [path.name for path in entries if path not in used_entries]:
        reporter.say(f"note: {folder}: left out: {few(ignored)}. Name them to use them, too.")


def has_video_files(folder: Path, depth: int = 1) -> bool:
    """Return whether `folder` has video files, within `depth` levels; masks and results aside."""
    paths = folders.list_entries(folder)
    suffixes = images.VIDEO_SUFFIXES
    if any(path.suffix.lower() in suffixes and not _is_sidecar(path) for path in paths):
        return True
    return depth > 1 and any(has_video_files(p, depth - 1) for p in paths if not _is_sidecar(p))


def _is_sidecar(path: Path) -> bool:
    """Return whether a file or folder comes with videos but is none: masks, flow, a document."""
    if folders.is_mask_or_result(path) or path.suffix.lower() in folders.DOCUMENT_SUFFIXES:
        return True
    kind = folders.guess_kind(path)
    return kind not in (None, "img") and folders.is_folder(path)


def _load_clip(frame_folder: Path, folder: Path, name: str) -> Dataset:
    """Return a dataset with the root `folder` and one video: the images in `frame_folder`."""
    (video,) = catalogue.find(str(frame_folder), folder).videos
    return Dataset(name, folder, (replace(video, name=name),))
