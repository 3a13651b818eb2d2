"""Group the rows of a txt list into videos. The entry point is `read_list`.

A listed video gets the same name and flow folder as if the user had named its folder. So flow that
was computed for a list also serves the folder and other lists of it, and vice versa. A flat folder
holds the frames of several videos, named VIDEO_NUMBER.
"""

import os
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from pathlib import Path

from vsodpipe import arrays
from vsodpipe.datasets import card, scanning, video_layouts
from vsodpipe.datasets.file_model import DatasetFolder, FrameFiles, VideoFiles
from vsodpipe.datasets.lists.flow_locations import locate_video
from vsodpipe.datasets.lists.paths import list_start_folders
from vsodpipe.datasets.lists.rows import Row, read_rows
from vsodpipe.datasets.naming import flat, folders, frame_names
from vsodpipe.datasets.video_layouts import VideoLayout
from vsodpipe.errors import DataError, counted, few, use_slashes
from vsodpipe.io import images
from vsodpipe.io.text import LIST_SUFFIXES, make_name_key
from vsodpipe.runtime.progress import Reporter

SAMPLED_SIZES = 8
"""Images of a folder whose sizes are read to tell still images from frames."""
MIN_STILL_SIZES = 3
"""Number of different sizes that indicates still images. Two sizes may mean a faulty frame."""


@dataclass(frozen=True, slots=True)
class VideoRows:
    """A video of a list."""

    location: VideoFiles
    """The video's name and flow folder, without frames."""
    folder: Path
    """The folder of its frames."""
    rows: dict[str, Row]
    """By the name of the frame, in order."""
    prefix: str | None = None
    """Which images of `folder` belong to the video.

    None means all. In a flat folder, `cat` means the files `cat_NUMBER`. The empty string marks a
    single still image.
    """


@dataclass(frozen=True)
class FrameList:
    """The dataset that a list names."""

    name: str
    root: str
    """The deepest folder that has all its files."""
    videos: Sequence[VideoRows]

    @property
    def has_flow(self) -> bool:
        """Whether any row names a flow file."""
        return any(row.flow for video in self.videos for row in video.rows.values())

    def make_listed_dataset(self) -> DatasetFolder:
        """Return the videos with exactly the files that the list names."""
        videos = []
        for video in self.videos:
            frames = tuple(
                FrameFiles.from_files(name, {kind: Path(p) for kind, p in row.files().items()})
                for name, row in video.rows.items()
            )
            videos.append(replace(video.location, frames=frames, is_flat=bool(video.prefix)))
        return DatasetFolder(self.name, Path(self.root), tuple(videos))

    def make_whole_dataset(self) -> DatasetFolder:
        """Return the videos with all frames of their folders, listed or not, and no other files.

        Flow is computed for these, so that the flow of a subset never replaces a video's flow.
        """

        @lru_cache(maxsize=1)
        def group_flat_folder(folder: Path) -> dict[str, list[Path]]:
            return flat.group_by_video(folders.list_images(folder), flat.strip_number)

        videos = []
        for video in self.videos:
            files = {name: Path(row.img) for name, row in video.rows.items()}
            if video.prefix is None:
                files = _add_unlisted(files, folders.list_images(video.folder))
            elif video.prefix:
                files = _add_unlisted(files, group_flat_folder(video.folder).get(video.prefix, []))
            frames = tuple(FrameFiles(name, img) for name, img in files.items())
            videos.append(replace(video.location, frames=frames))
        return DatasetFolder(self.name, Path(self.root), tuple(videos))


def _add_unlisted(listed: dict[str, Path], files: Sequence[Path]) -> dict[str, Path]:
    """Add a folder's other `files` to the `listed` frames, and return frame name -> path.

    Nothing is added if the files cannot be sorted into one sequence of frames.
    """
    with suppress(DataError):  # masks may lie between the frames
        return frame_names.sort_frames({*files, *listed.values()})
    return listed


def is_list(name: str | Path) -> bool:
    """Return whether `name` is a local file with the suffix of a list."""
    return Path(name).suffix.lower() in LIST_SUFFIXES and os.path.isfile(name)


def read_list(
    file: Path, data: Path | None, reporter: Reporter, start: Path | None = None
) -> FrameList:
    """Read a list of frames as a dataset. Raises DataError for invalid rows and missing files.

    Args:
        file: The list. Its stem becomes the name of the dataset.
        data: The data root, for its private cards. If a card has a dataset of that name, the
            card gives its spelling and says whether it has still images.
        reporter: Receives notes on what was assumed.
        start: The folder from which relative paths start. By default, the first frame is searched
            from the list's folder, the folders above it, and the working folder.
    """
    roots = [start] if start is not None else list_start_folders(file)
    rows = _add_void(read_rows(file, roots, reporter))
    official_datasets = {}
    for dataset_card in card.load_cards(data).values():
        for split in dataset_card.splits:
            official_name = dataset_card.get_dataset_name(split)
            official_datasets[official_name.lower()] = official_name, dataset_card.kind
    name, kind = official_datasets.get(file.stem.lower(), (file.stem, ""))
    videos = group_rows(file, rows, reporter, are_stills=kind == "image")
    return FrameList(name, _find_common_folder(file, rows), videos)


def _add_void(rows: list[Row]) -> list[Row]:
    """Add the void pixels that `import` or `unpack` has written beside the listed masks."""
    if any(kind == "ignore" for row in rows for kind, _ in row.maps):  # a column has them
        return rows

    @cache
    def index_void(mask_folder: str) -> dict[str, str]:
        folder = Path(mask_folder).parent / arrays.TABLE["ignore"].folder
        return {file.stem: file.as_posix() for file in folders.list_images(folder)}

    def complete_row(row: Row) -> Row:
        mask_folder, mask_name = os.path.split(row.gt)
        void = index_void(mask_folder).get(os.path.splitext(mask_name)[0]) if row.gt else None
        return row._replace(maps=(*row.maps, ("ignore", void))) if void else row

    return list(map(complete_row, rows))


def read_whole_videos(file: Path, data: Path, reporter: Reporter) -> DatasetFolder:
    """Return the videos of a list for computing their flow; see `FrameList.make_whole_dataset`."""
    frame_list = read_list(file, data, reporter)
    whole_dataset = frame_list.make_whole_dataset()
    frame_count = sum(len(video.frames) for video in whole_dataset.videos)
    unlisted_count = frame_count - sum(len(video.rows) for video in frame_list.videos)
    if unlisted_count:
        reporter.say(
            f"note: {file}: flow leads to the next frame of a video, and is also computed for "
            f"{counted(unlisted_count, 'frame')} that the list leaves out"
        )
    for video in frame_list.videos:
        flow = next((row.flow for row in video.rows.values() if row.flow), None)
        if flow and Path(flow).parent != video.location.flow_folder:
            reporter.warn(
                f"{file}: names other flow, such as {flow}. For the new flow, remove that column."
            )
            break
    return whole_dataset


def _find_common_folder(file: Path, rows: Sequence[Row]) -> str:
    try:
        common = os.path.commonpath(
            {os.path.dirname(path) for row in rows for path in row.files().values()}
        )
    except ValueError as error:
        raise DataError(f"{file}: its files are on several drives. Move them to one.") from error
    return use_slashes(common)


def group_rows(
    file: Path, rows: Sequence[Row], reporter: Reporter, *, are_stills: bool = False
) -> list[VideoRows]:
    """Return the videos of the `rows` of the list `file`, in the order in which they appear.

    Raises DataError for a frame that is listed twice.
    """
    by_folder: dict[str, list[Row]] = {}
    for row in rows:
        by_folder.setdefault(os.path.dirname(row.img), []).append(row)
    find_layout = cache(video_layouts.detect_layout)
    videos: list[VideoRows] = []
    mixed_size_folders = []
    for path, folder_rows in by_folder.items():
        folder = Path(path)
        by_name = _index_by_frame_name(file, folder_rows)
        if are_stills or scanning.has_still_images(folder.parent, folder.parent.name):
            videos += _list_stills(folder, by_name)
            continue
        folder_videos = list(_split_into_videos(folder, by_name, file.stem, find_layout))
        if _has_many_sizes(max(folder_videos, key=lambda video: len(video.rows))):
            mixed_size_folders.append(path)
            folder_videos = _list_stills(folder, by_name)
        videos += folder_videos
    if mixed_size_folders:
        reporter.say(
            f"note: {file}: read as still images, as their sizes differ: "
            f"{few(mixed_size_folders, 3)}"
        )
    positions = {row.img: position for position, row in enumerate(rows)}
    videos.sort(key=lambda video: min(positions[row.img] for row in video.rows.values()))
    return _name_videos(file, videos, reporter)


def _index_by_frame_name(file: Path, rows: Sequence[Row]) -> dict[str, Row]:
    """Return the rows by the stem of their image. Raises DataError for a repeated stem."""
    names = [os.path.splitext(os.path.basename(row.img))[0] for row in rows]
    ((name, count),) = Counter(names).most_common(1)
    if count > 1:
        raise DataError(f"{file}: name {name!r} appears {count} times in a video. Fix its rows.")
    return dict(zip(names, rows, strict=True))


def _sort_rows(rows: Mapping[str, Row]) -> dict[str, Row]:
    """Return the rows of a video sorted by number, or by name without numbers."""
    names = list(frame_names.parse_frame_numbers(rows))
    if len(names) < len(rows):
        names = sorted(rows, key=images.natural_key)
    return {name: rows[name] for name in names}


def _list_stills(folder: Path, rows: Mapping[str, Row]) -> list[VideoRows]:
    """Return a video of one frame for each row."""
    flow = folder.with_name("FLOW") if folder.name == "RGB" else folders.locate_flow_beside(folder)
    return [
        VideoRows(VideoFiles(name, flow, name), folder, {name: row}, prefix="")
        for name, row in rows.items()
    ]


def _has_many_sizes(video: VideoRows) -> bool:
    """Return whether sampled frames have so many sizes that they must be still images."""
    with suppress(DataError):  # reported where its pixels are needed
        sample = images.sample_evenly(list(video.rows.values()), SAMPLED_SIZES)
        return len({images.image_size(Path(row.img)) for row in sample}) >= MIN_STILL_SIZES
    return False


def _split_into_videos(
    folder: Path,
    rows: Mapping[str, Row],
    dataset: str,
    find_layout: Callable[[Path], VideoLayout | None],
) -> Iterator[VideoRows]:
    """Yield the videos of one folder: one for each name prefix if it is flat, else just one."""
    all_have_prefix = all(flat.strip_number(name) for name in rows)
    if all_have_prefix:
        by_video = flat.group_by_video((Path(row.img) for row in rows.values()), flat.strip_number)
        is_flat = (
            folders.guess_kind(folder) == "img" and flat.find_frame_folder(folder.parent) == folder
        )
        is_dataset = len(by_video) > 1 and folder.parent.name.lower() == dataset.lower()
        has_several = flat.are_frames(by_video) and flat.are_several_videos(by_video)
        if is_flat or is_dataset or has_several:
            flow_beside = folders.locate_flow_beside(folder)
            flow_folder = flat.find_flow_folder(folder.parent) if is_flat else flow_beside
            for name, files in by_video.items():
                video_rows = _sort_rows({file.stem: rows[file.stem] for file in files})
                yield VideoRows(
                    VideoFiles(name, flow_folder, name, is_flat=is_flat),
                    folder,
                    video_rows,
                    prefix=name,
                )
            return
    yield VideoRows(locate_video(folder, find_layout), folder, _sort_rows(rows))


def _choose_naming_paths(videos: Sequence[VideoRows]) -> list[Path]:
    """Return the path after which each video is named, such as `cat` for frames in `cat/RGB`."""
    name_counts = Counter(video.location.name for video in videos)
    parent_counts = Counter(video.folder.parent.name for video in videos)
    video_paths = []
    for video in videos:
        folder = video.folder
        if video.prefix is not None:
            video_paths.append(folder / video.location.name)
            continue
        is_inside_video = folder.name != video.location.name
        has_unique_parent = bool(folder.parent.name) and parent_counts[folder.parent.name] == 1
        if has_unique_parent and not video.location.flow_inner:
            # `cat/left` is named cat if its masks are in a sibling folder, or if several videos
            # would be called left.
            masks = (Path(row.gt).parent for row in video.rows.values() if row.gt)
            mask_folder = next(masks, folder)
            is_beside = mask_folder != folder and mask_folder.parent == folder.parent
            is_inside_video |= is_beside or name_counts[folder.name] > 1
        video_paths.append(folder.parent if is_inside_video else folder)
    return video_paths


def _name_videos(file: Path, videos: Sequence[VideoRows], reporter: Reporter) -> list[VideoRows]:
    """Give the videos unique names, using their parent folders. Raises DataError if that fails."""
    video_paths = _choose_naming_paths(videos)
    base_names = [make_name_key(path.name) for path in video_paths]
    names = folders.make_unique_names(base_names, video_paths)
    renamed_videos = {
        new: v for v, old, new in zip(videos, base_names, names, strict=True) if old != new
    }
    for video in renamed_videos.values():
        # the flow of a flat folder is recorded under the name of its video
        if video.location.is_flat or len(set(names)) < len(names):
            raise DataError(
                f"{file}: two videos are called {video.location.name}, one of them in "
                f"{video.folder}. Use two lists."
            )
    if renamed_videos:
        reporter.say(
            f"note: {file}: videos of the same name are called {few(list(renamed_videos))}"
        )
    return [
        replace(v, location=replace(v.location, name=n)) for v, n in zip(videos, names, strict=True)
    ]
