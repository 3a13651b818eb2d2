"""Detect how a dataset arranges its videos in folders, such as `bear/RGB` or `JPEGImages/bear`.

The entry point is `detect_layout`, which returns a `VideoLayout`; `list_video_names` then lists the
videos. Throughout, `folder` is the top folder of a dataset.
"""

from dataclasses import dataclass
from pathlib import Path

from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.naming.folders import NAMES, is_folder, list_entries, list_images
from vsodpipe.errors import DataError, few
from vsodpipe.io import images as io_images

RESOLUTIONS = ("JPEGImages/480p", "JPEGImages/Full-Resolution", "JPEGImages/1080p")
"""Folders of DAVIS that hold the videos, and are not videos themselves."""


@dataclass(frozen=True, slots=True)
class VideoLayout:
    """The folders of a video's frames, masks and flow in a dataset, as in `{video}/RGB`."""

    img: str
    gt: str | None
    flow: str

    def mask_folder(self, folder: Path, video: str) -> Path | None:
        """Return the folder of a video's masks in `folder`; None if the layout has no masks.

        If the usual folder is missing, one with a similar name is used, such as
        `Annotations_unsupervised` or `masks`. Raises DataError if several of these have masks.
        """
        if self.gt is None:
            return None
        base, inner = _expand_pattern(self.gt, folder, video)
        if is_folder(base):
            return base / inner
        candidates = sorted(
            p for p in folders.list_folders_of_kind(base.parent, "gt") if list_images(p / inner)
        )
        if len(candidates) > 1:
            raise DataError(
                f"{base.parent}: has masks in {few([path.name for path in candidates])}. Rename "
                f"the right folder to {base.name}."
            )
        return (candidates[0] if candidates else base) / inner

    def flow_place(self, folder: Path, video: str) -> tuple[Path, str]:
        """Return the flow folder of a video in `folder`, and the path inside it.

        If the usual folder does not exist, one with a similar name is used, such as `optical_flow`.
        """
        base, inner = _expand_pattern(self.flow, folder, video)
        if not base.exists():
            alternatives = folders.list_folders_of_kind(base.parent, "flow")
            base = alternatives[0] if len(alternatives) == 1 else base
        return base, inner


LAYOUTS = tuple(VideoLayout(**layout) for layout in NAMES["layouts"])
"""The common layouts; vsodpipe writes the first."""
(CLASS_LAYOUT,) = (layout for layout in LAYOUTS if layout.img == "JPEGImages/{video}")
"""The layout whose videos may lie in a folder for each class."""


def detect_layout(folder: Path) -> VideoLayout | None:
    """Return the first layout in which `folder` has a video.

    Besides `LAYOUTS`, this may be `frames/VIDEO` and `masks/VIDEO` with any usual names.
    """
    if not any(map(is_folder, list_entries(folder))):  # spares each folder of frames the search
        return None
    for layout in LAYOUTS:
        if list_video_names(folder, layout):
            return layout
    frame_dirs = _list_nested_folders(folder, "img")
    mask_dirs = _list_nested_folders(folder, "gt")
    flow_dirs = _list_nested_folders(folder, "flow")
    if len(frame_dirs) != 1 or not any(map(list_images, list_entries(folder / frame_dirs[0]))):
        return None
    for names in (mask_dirs, flow_dirs):
        if len(names) > 1:
            raise DataError(f"{folder}: expected only one of {few(names)}. Move the others away.")
    gt = f"{mask_dirs[0]}/{{video}}" if mask_dirs else None
    flow_dir = flow_dirs[0] if flow_dirs else "FLOW"
    return VideoLayout(f"{frame_dirs[0]}/{{video}}", gt, f"{flow_dir}/{{video}}")


def list_video_names(folder: Path, layout: VideoLayout) -> list[str]:
    """Return the names of the videos of `layout` in `folder`, in natural order."""
    names = _list_video_folders(folder, layout)
    return [n for n in names if layout.img.format(video=n) not in RESOLUTIONS]


def list_class_videos(folder: Path, layout: VideoLayout, name: str) -> list[str]:
    """Return `NAME/VIDEO` for each video, if the folder `name` is that of a class; else nothing.

    YouTube-Objects has its frames in `JPEGImages/CLASS/VIDEO`, where others have JPEGImages/VIDEO.
    """
    class_folder = folder / layout.img.format(video=name)
    entries = list_entries(class_folder) if layout == CLASS_LAYOUT else []
    if any(map(io_images.is_image_file, entries)):
        return []
    videos = (path for path in entries if list_images(path) and not folders.has_record(path))
    return sorted(filter(None, map(get_class_path, videos)), key=io_images.natural_key)


def get_class_path(frames: Path) -> str:
    """Return `CLASS/VIDEO` for the folder of frames `JPEGImages/CLASS/VIDEO`; else empty."""
    top, class_name = frames.parent.parent.name, frames.parent.name
    is_class = top == "JPEGImages" and f"{top}/{class_name}" not in RESOLUTIONS
    return f"{class_name}/{frames.name}" if is_class and not folders.guess_kind(frames) else ""


def locate_in_layout(frames: Path) -> tuple[Path, VideoLayout, str] | None:
    """Return (dataset folder, layout, video name) for a folder of frames; None in no layout.

    For example, `DAVIS/bear/RGB` is the video `bear` of `DAVIS`, in the layout `{video}/RGB`.
    """
    for layout in LAYOUTS:
        pattern = layout.img.split("/")
        if len(frames.parents) >= len(pattern):
            folder = frames.parents[len(pattern) - 1]
            name = frames.relative_to(folder).parts[pattern.index("{video}")]
            if folder / layout.img.format(video=name) == frames:
                return folder, layout, name
    return None


def check_single_layout(folder: Path, layout: VideoLayout, names: list[str]) -> None:
    """Raise DataError if there are images in other layouts, which would be ignored."""
    used_folders = {layout.img.format(video=name) for name in names}
    candidates = []
    for alternative in LAYOUTS:
        # DAVIS has the same videos in several resolutions
        is_resolution = alternative.img.removesuffix("/{video}") in RESOLUTIONS
        for name in _list_video_folders(folder, alternative):
            if name not in names or not is_resolution:
                candidates.append(alternative.img.format(video=name))
    if layout.img.startswith("{video}"):
        # a video may be called JPEGImages, and its folders are then no videos
        candidates = [
            subfolder
            for subfolder in candidates
            if Path(subfolder).parts[0] not in names
            or not _is_mask_map_or_flow_folder(Path(subfolder), layout)
        ]
        siblings = (path for path in list_entries(folder) if not folders.is_mask_or_result(path))
        candidates += [path.name for path in siblings if path.name not in names]
    ignored = [
        subfolder
        for subfolder in candidates
        if subfolder not in used_folders and list_images(folder / subfolder)
    ]
    if ignored:
        raise DataError(
            f"{folder}: the videos are in {layout.img}, but there are also images in "
            f"{few(ignored, 3)}. Use one layout for all, or move them away."
        )


def _expand_pattern(pattern: str, folder: Path, video: str) -> tuple[Path, str]:
    """Split a layout's folder for one video into (folder of this kind of file, path inside it).

    `{video}/GT` gives `(folder/bear/GT, "")`, and `Annotations/480p/{video}` gives
    `(folder/Annotations, "480p/bear")`.
    """
    first, _, rest = pattern.partition("/")
    if first == "{video}":
        return folder / video / rest, ""
    return folder / first, rest.format(video=video)


def _list_nested_folders(folder: Path, kind: str) -> list[str]:
    """Return the names of the folders of a `kind` in `folder` that have a non-empty subfolder."""
    candidates = folders.list_folders_of_kind(folder, kind)
    return [path.name for path in candidates if any(map(list_entries, list_entries(path)))]


def _list_video_folders(folder: Path, layout: VideoLayout) -> list[str]:
    """Return the names whose image folder in `layout` exists, in natural order."""
    parent, _, after = layout.img.partition("{video}")
    inner = after.strip("/")
    video_folders = (path for path in list_entries(folder / parent) if is_folder(path / inner))
    # saliency maps may be next to the frames
    names = (path.name for path in video_folders if inner or not folders.has_record(path))
    return sorted(names, key=io_images.natural_key)


def _is_mask_map_or_flow_folder(subfolder: Path, layout: VideoLayout) -> bool:
    """Return whether `subfolder` is named like a video's folder of masks, maps or flow."""
    is_other_kind = folders.guess_kind(subfolder) not in (None, "img")
    return is_other_kind or subfolder.name.startswith(Path(layout.flow).name)
