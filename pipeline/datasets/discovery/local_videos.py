"""Find the local videos that the user names: datasets, files, folders, globs, patterns, archives.

`find_videos` also looks names up in the data root, whereas `find_for_import` takes only paths. Both
use `find_at_paths`, which expands globs, unpacks archives, and passes folders to `folder_videos`.
"""

import glob
import itertools
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import catalogue, lookup_errors, scanning
from vsodpipe.datasets.discovery import patterns, video_lists, video_patterns
from vsodpipe.datasets.discovery.folder_videos import (
    find_in_folder,
    find_or_advise,
    is_empty_file,
    is_still_image,
    report_reserved_names,
    select_and_report_masks,
)
from vsodpipe.datasets.discovery.recognition import choose_name
from vsodpipe.datasets.file_model import DatasetFolder, VideoFiles
from vsodpipe.datasets.lists import videos as list_videos
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError, UsageError, few, shell, unknown
from vsodpipe.io import archive, images
from vsodpipe.io.files import shorten_path
from vsodpipe.io.text import LIST_SUFFIXES, make_name_key
from vsodpipe.redaction import redact
from vsodpipe.runtime import hints
from vsodpipe.runtime.progress import Reporter


def find_videos(
    names: Sequence[str], root: Path, reporter: Reporter | None = None, *, takes_lists: bool = False
) -> DatasetFolder:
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
        is_dataset = catalogue.is_plain_name(name) and (root / name).exists()
        names_files = Path(name).exists() or glob.has_magic(name) or patterns.is_pattern(name)
        return bool(name) and not is_dataset and names_files

    reporter = reporter or Reporter(quiet=True)
    names = [path for name in names for path in _expand_video_list(name, reporter)]
    lists = [name for name in names if takes_lists and list_videos.is_list(name)]
    if not lists and all(
        name.lower().endswith((".json", *LIST_SUFFIXES)) and Path(name).is_file() for name in names
    ):
        raise UsageError(
            f"{few(names)}: this command reads videos, not a manifest. Name its datasets "
            f"{'or lists ' if takes_lists else ''}instead."
        )
    for name in filter(catalogue.is_plain_name, names):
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
            datasets += find_at_paths(paths, reporter, archive.locate_unpacked)
        else:
            datasets += [catalogue.find(name, root) for name in group]
    if len(datasets) == 1:
        return datasets[0]
    videos = _merge_videos(datasets)
    title = names[0] if len(names) == 1 else f"{len(videos)} videos"
    return DatasetFolder(title, datasets[0].root, videos)


def _expand_video_list(name: str, reporter: Reporter) -> list[str]:
    """Return the files of a local list of videos, or else `name` itself."""
    if "://" in name or not video_lists.is_video_list(name):
        return [name]
    urls = video_lists.read_videos(name, reporter, lambda _: None, has_segments=False)
    if url := next((url for url in urls if "://" in url), None):
        raise UsageError(
            f"{name}: lists {redact(url)}, but only pack reads videos at URLs. Download them, or "
            f"run: {shell('vsodpipe', 'pack', name, *hints.suggest_engine())}"
        )
    return [str(shorten_path(Path(url))) for url in urls]


def _fall_back_to_root(name: str, root: Path) -> str:
    """Return the path or glob `name`, prefixed with the data root if it only matches there."""
    if Path(name).exists() or glob.glob(name, recursive=True):
        return name
    name_in_root = str(root / name)
    return name_in_root if glob.glob(name_in_root, recursive=True) else name


def _merge_videos(datasets: Sequence[DatasetFolder]) -> tuple[VideoFiles, ...]:
    """Return the videos of all `datasets`, without duplicates and with unique names."""
    # The flow folder identifies a video, however the user has named it.
    by_flow_folder: dict[Path, tuple[DatasetFolder, VideoFiles]] = {}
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
) -> DatasetFolder:
    """Return the videos at `paths` with the names that `import` gives them; see `find_at_paths`.

    `cat/video.mp4` and `dog/video.mp4` are called cat and dog, and `a/cat.mp4` and `b/cat.mp4`
    a-cat and b-cat. Raises DataError for a single still image.
    """
    datasets = find_at_paths(paths, reporter, locate_unpacked, force=force)
    videos_by_file = {v.file or v.frames[0].img: v for dataset in datasets for v in dataset.videos}
    name_counts = Counter(video.name for video in videos_by_file.values())
    used_names = set(name_counts)
    videos = []
    for video in videos_by_file.values():
        if video.file is not None and is_still_image(video.file):
            raise DataError(f"{video.file}: is a single image. Choose the folder with frames.")
        if name_counts[video.name] > 1:
            path = video.file or video.frames[0].img.parent
            is_inner = folders.is_inner_name(path)
            name = path.parent.name if is_inner and video.name == path.stem else video.name
            outer_path = path.parent if is_inner and name == path.parent.name else path
            video = replace(video, name=choose_name(name, str(outer_path), used_names))
            used_names.add(video.name)
        videos.append(video)
    return replace(datasets[0], videos=tuple(videos))


def _expand_group(name: str, root: Path) -> list[str]:
    """Return the datasets of the group `name`, such as davis; else only `name`."""
    if not catalogue.is_plain_name(name) or (root / name).exists() or Path(name).exists():
        return [name]
    return catalogue.list_group(name, root) or [name]


def keep_videos(dataset: DatasetFolder, names: Sequence[str]) -> DatasetFolder:
    """Return `dataset` with only these videos. Raises UsageError for an unknown name."""
    videos = {make_name_key(video.name): video for video in dataset.videos}
    selected_keys = [make_name_key(name) for name in names]
    for key, name in zip(selected_keys, names, strict=True):
        if key not in videos:
            raise unknown(f"video of {dataset.name}", name, videos)
    return replace(dataset, videos=tuple(v for key, v in videos.items() if key in selected_keys))


def _make_unique_names(pairs: Sequence[tuple[DatasetFolder, VideoFiles]]) -> list[str]:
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
        reporter.say(f"note: left out earlier results and small copies: {names}")
    return [path for path in paths if path not in skipped_paths]


def find_at_paths(
    paths: Sequence[str | Path],
    reporter: Reporter,
    locate_unpacked: Callable[[Path], Path],
    *,
    force: bool = False,
) -> list[DatasetFolder]:
    """Return the videos at `paths`, with a DatasetFolder for each file, folder or layout.

    Raises UsageError for a glob without a match, and DataError for a path without videos.

    Args:
        paths: Files, folders, globs, patterns or archives. Numbered images of one folder form
            one video.
        reporter: Receives notes on what was assumed or left out.
        locate_unpacked: Returns the folder into which an archive is unpacked.
        force: Unpack archives again, even if that was done before.
    """
    datasets: list[DatasetFolder] = []
    matches: list[Path] = []
    for source in map(str, paths):
        if not patterns.is_pattern(source):
            matches += (Path(path).absolute() for path in _expand_glob(source, reporter))
        elif "://" in source:
            raise UsageError(f"{source}: expected local files. Download them first.")
        else:
            datasets.append(
                video_patterns.find_local_videos(patterns.PathPattern(source), reporter)
            )
    matches = drop_results_and_proxies(matches, reporter)
    masks = select_and_report_masks(matches, reporter)
    matches = [path for path in matches if path not in masks]
    clips = _group_images_into_clips(matches, reporter)
    # From here on, the folder stands for all images of such a clip.
    for number, path in enumerate(matches):
        if path.parent in clips and images.is_image_file(path):
            matches[number] = path.parent
    for path in dict.fromkeys(matches):
        lookup_errors.check_not_store(shorten_path(path))
        if path in clips:
            datasets.append(clips[path])
        elif archive.is_archive(path):
            folder = archive.choose_target(locate_unpacked(path))
            archive.extract_archive(path, folder, reporter, force=force)
            datasets += find_in_folder(folder, archive.strip_suffixes(path), reporter)
        elif folders.is_folder(path):
            datasets += find_or_advise(path, reporter)
        else:
            datasets.append(catalogue.find(str(path), path.parent))
    names_by_range: dict[str, list[str]] = {}
    for dataset in datasets:
        for video in dataset.videos:
            has_pixels = video.frames and not is_empty_file(video.frames[0].img)
            if has_pixels and (levels := images.levels(video.frames[0].img)):
                names_by_range.setdefault(str(levels), []).append(video.name)
    for level_range, names in names_by_range.items():
        reporter.say(f"note: {few(names)}: the images {level_range}")
    return datasets


def _expand_glob(source: str, reporter: Reporter) -> list[str]:
    """Return the path `source`, or those that match it as a glob, in natural order."""
    if Path(source).exists():
        return [source]
    if not glob.has_magic(source):
        raise DataError(f"{source}: no such file or folder. Check the path.")
    # skip results that an earlier run wrote next to the videos
    matches = glob.glob(source, recursive=True)
    skipped = set(filter(folders.is_mask_or_result, map(Path, matches)))
    report_reserved_names(skipped, reporter)
    matches = [path for path in matches if Path(path) not in skipped]
    if not matches:
        raise UsageError(
            f"{source}: no video or folder matches. Check the path, and quote the glob."
        )
    return sorted(matches, key=images.natural_key)


def _group_images_into_clips(
    paths: Sequence[Path], reporter: Reporter
) -> dict[Path, DatasetFolder]:
    """Return a video for each folder of which several numbered images are named."""
    images_by_folder: dict[Path, list[Path]] = {}
    for path in filter(is_still_image, dict.fromkeys(paths)):
        images_by_folder.setdefault(path.parent, []).append(path)
    clips = {}
    for folder, files in images_by_folder.items():
        count = len(files)
        if count > 1 and len(frame_names.parse_frame_numbers(path.stem for path in files)) == count:
            clips[folder] = scanning.make_one_video_dataset(
                folder, frame_names.sort_frames(files), folder.name
            )
            reporter.say(f"note: {folder}: {count} images are read as one video")
    return clips
