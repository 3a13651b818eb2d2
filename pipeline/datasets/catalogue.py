"""Read the datasets of the data root: which videos they have, and the files of each frame.

The data root is the folder of all datasets, `./datasets` by default. `find` returns a `Dataset` of
`VideoFiles`, each with its `FrameFiles`. A `VideoLayout` says where a video's files are, such as
`{video}/RGB` or `JPEGImages/{video}`. Frame, mask and flow are paired by video and frame number,
never by their position in a sorted list.

Besides these nested layouts (`layout_of`, `read_video`), a dataset may be *flat*, with all videos
in one folder (`RGB/bear_00000.jpg`), or have still images (`pictures_of`). `data_root`, `present`
and `list_group` tell which datasets exist. A *group* is all splits of a benchmark, such as `davis`.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe import arrays, environment, record_files
from vsodpipe.datasets.card import PRIVATE_FOLDER, Card, find_card, find_card_among, load_cards
from vsodpipe.datasets.naming import flat, folders, frame_names
from vsodpipe.datasets.naming.folders import NAMES, is_folder, list_entries, list_images
from vsodpipe.errors import (
    KEEP_DATA_ROOT_LOCAL,
    DataError,
    UsageError,
    check_local,
    few,
    shell,
    similar,
    use_slashes,
)
from vsodpipe.io import images as io_images
from vsodpipe.io import video as video_files
from vsodpipe.io.text import make_name_key

_NO_MAPS: Mapping[str, Path] = {}
"""One empty mapping for all frames without maps, which saves memory with millions of frames."""


@dataclass(frozen=True, slots=True)
class FrameFiles:
    """One frame of a video, or a still image; missing inputs are None."""

    name: str
    img: Path
    gt: Path | None = None
    flow: Path | None = None
    maps: Mapping[str, Path] = field(default_factory=lambda: _NO_MAPS, hash=False)
    """Further files by kind, such as depth."""

    @classmethod
    def from_files(cls, name: str, files: Mapping[str, Path]) -> "FrameFiles":
        """Return the frame that has these `files`, by kind."""
        maps = dict(files)
        img, gt, flow = maps.pop("img"), maps.pop("gt", None), maps.pop("flow", None)
        return cls(name, img, gt, flow, maps or _NO_MAPS)

    def files(self) -> dict[str, Path]:
        """Return the frame's files by kind, such as `img` and `gt`."""
        files = {"img": self.img, "gt": self.gt, "flow": self.flow, **self.maps}
        return {kind: file for kind, file in files.items() if file is not None}


@dataclass(frozen=True, slots=True)
class VideoFiles:
    """A video: its frames in order, and the location of its flow, which may not exist yet.

    A video file has no `frames`; `images` decodes it on the fly.
    """

    name: str
    flow_base: Path
    """The flow folder; other formats are beside it, such as FLOW_FLO beside FLOW."""
    flow_inner: str = ""
    """This video's folder inside `flow_base`, such as `480p/bear` in JPEGFlows/480p/bear."""
    frames: tuple[FrameFiles, ...] = ()
    file: Path | None = None
    """The video file; None for a folder of frames."""
    flow_is_here: bool = False
    """Whether flow of any format is directly in `flow_base`."""
    flow_is_elsewhere: bool = False
    """Whether the user chose `flow_base`, which may then have flow of other videos."""
    masks: tuple[Path, ...] = ()
    """The mask files that are not yet paired with frames, after `find(matched=False)`."""
    is_flat: bool = False
    """Whether all videos of the dataset have their flow images directly in `flow_base`."""
    pattern: str = ""
    """The pattern that has named the video, if any."""

    @property
    def flow_folder(self) -> Path:
        """The folder of the flow images."""
        return self.flow_base if self.is_flat else self.flow_base / self.flow_inner

    @property
    def has_flow_images(self) -> bool:
        """Whether the video has flow images, including those of other programs not yet paired."""
        if any(frame.flow for frame in self.frames):
            return True
        return not self.is_flat and bool(list_entries(self.flow_folder))

    def flow_beside(self, suffix: str) -> Path:
        """Return the folder of another flow format, given its `suffix`, such as `_FLO`."""
        if self.flow_is_here or not suffix:
            return self.flow_folder
        return self.flow_base.with_name(self.flow_base.name + suffix) / self.flow_inner

    def images(self, warn: video_files.Warn | None = None) -> Iterator[NDArray[np.uint8]]:
        """Yield the frames as uint8 RGB (H, W, 3), one at a time.

        Damaged frames of a video file are reported to `warn`; without it they raise DataError.
        """
        if self.file is not None:
            yield from video_files.frames(self.file, warn=warn)
        else:
            yield from (io_images.read_image(frame.img) for frame in self.frames)


@dataclass(frozen=True, slots=True)
class Dataset:
    """A dataset of the data root (`DAVIS_train`), or an ad-hoc folder or video file."""

    name: str
    root: Path
    videos: tuple[VideoFiles, ...]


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


def _expand_pattern(pattern: str, folder: Path, video: str) -> tuple[Path, str]:
    """Split a layout's folder for one video into (folder of this kind of file, path inside it).

    `{video}/GT` gives `(folder/bear/GT, "")`, and `Annotations/480p/{video}` gives
    `(folder/Annotations, "480p/bear")`.
    """
    first, _, rest = pattern.partition("/")
    if first == "{video}":
        return folder / video / rest, ""
    return folder / first, rest.format(video=video)


DEMO_HINT = "To try all steps without data, run vsodpipe demo."
LAYOUTS = tuple(VideoLayout(**layout) for layout in NAMES["layouts"])
"""The common layouts; vsodpipe writes the first."""

SPLITS = ("train", "val", "test")
"""Name endings that group datasets without a card, in manifest order."""

RESOLUTIONS = ("JPEGImages/480p", "JPEGImages/Full-Resolution", "JPEGImages/1080p")
"""Folders of DAVIS that hold the videos, and are not videos themselves."""


def data_root(data: Path | None) -> Path:
    """Return the data root: `data`, else $VSODPIPE_DATA, else ./datasets."""
    if data is not None:
        return data
    configured = environment.DATA.read() or "datasets"
    check_local(environment.DATA.name, configured, KEEP_DATA_ROOT_LOCAL)
    return Path(configured).expanduser()


def data_option(root: str | Path) -> tuple[str, ...]:
    """Return the `--data` option for a suggested command, () if `root` is the default."""
    root = str(root)
    is_default = "://" in root or Path(root).resolve() == data_root(None).resolve()
    return () if is_default else ("--data", use_slashes(root))


def cards_root(root: str) -> Path:
    """Return the data root whose private cards apply to the data below `root`, a folder or URL.

    This is `root` itself if it has any, else the default data root.
    """
    if "://" not in root and (Path(root) / PRIVATE_FOLDER).is_dir():
        return Path(root)
    return data_root(None)


def present(root: Path) -> list[str]:
    """Return the names of the datasets in the data root `root`, in natural order."""
    names = (path.name for path in list_entries(root) if is_dataset(path))
    return sorted(names, key=io_images.natural_key)


def is_dataset(folder: Path) -> bool:
    """Return whether `folder` is a dataset of videos or of still images."""
    try:
        return is_of_pictures(folder, folder.name) or has_videos(folder)
    except DataError:  # unreadable; commands that use it report this
        return True


def group_in(cards: Mapping[str, Card], dataset: str) -> tuple[str, str | None]:
    """Return (group, split) by the card or the name's ending: (davis, train) for DAVIS_train."""
    if card_and_split := find_card_among(dataset, cards):
        card, split = card_and_split
        return card.key, split
    stem, _, end = dataset.lower().rpartition("_")
    return (stem or end, end) if end in SPLITS else (dataset.lower(), None)


def list_group(group: str, root: Path) -> list[str]:
    """Return the folders of `root` that are splits of a group: DAVIS_train and more for davis."""
    cards = load_cards(root)
    groups = {name: group_in(cards, name) for name in present(root)}
    return [name for name, (key, split) in groups.items() if split and key == group]


def has_videos(folder: Path) -> bool:
    """Return whether `folder` is a dataset of videos, nested or flat."""
    return layout_of(folder) is not None or flat.find_frame_folder(folder) is not None


def find(
    name: str, root: Path, *, matched: bool = True, faults: dict[str, str] | None = None
) -> Dataset:
    """Return the dataset `name` in `root`, or else the folder or video file at the path `name`.

    Args:
        name: A dataset or a path. `./cam` is always a path.
        root: The data root.
        matched: Whether to pair masks with frames. If not, the videos at a path list their masks in
            `VideoFiles.masks`.
        faults: If given, videos whose files do not match are left out, and this dict receives video
            name -> error message.

    Raises UsageError if nothing is found, and DataError if files do not match.
    """
    if not name:
        raise UsageError("'': expected the name of a dataset, or a path.")
    path = Path(name)
    if is_bare(name):
        folder = in_root(path.name, root)
        if is_folder(folder) and not folders.is_store(folder):
            return _scan_folder(folder, path.name, faults=faults)
    if path.name in ("", ".."):  # these paths do not end in a name
        path = path.resolve()
    check_is_files(path)
    if is_folder(path):
        return _scan_folder(path, path.name, matched, faults)
    if os.path.isfile(path):
        flow = folders.name_flow_beside(path)
        return Dataset(path.stem, path.parent, (VideoFiles(path.stem, flow, file=path),))

    # Nothing was found. A store of this name gets a more helpful error.
    if is_bare(name):
        for suffix in ("", *folders.STORE_SUFFIXES):
            check_is_files(root / f"{path.name}{suffix}")
    stores = (path.name for path in list_entries(root) if folders.is_store(path))
    raise make_not_found_error(name, root, [*present(root), *sorted(stores)])


def check_is_files(path: Path) -> None:
    """Raise UsageError if `path` is a store, where videos are needed as files."""
    if folders.is_store(path):
        raise make_store_error(str(path))


def make_store_error(url: str) -> UsageError:
    """Return the error for a store in a command that needs image or video files."""
    return UsageError(
        f"{url}: is a store, and this command needs files. Name its videos instead, or the "
        f"folder that this writes: {shell('vsodpipe', 'unpack', url, '--out', 'unpacked')}"
    )


def in_root(name: str, root: Path) -> Path:
    """Return the folder of the dataset `name` in `root`, whatever its Unicode normalisation."""
    if name.isascii() or (root / name).exists():
        return root / name
    matches = (
        path for path in list_entries(root) if make_name_key(path.name) == make_name_key(name)
    )
    return next(matches, root / name)


def is_bare(name: str) -> bool:
    """Return whether `name` may be a dataset: a single name, not a path."""
    last_part = Path(name).name
    return name.rstrip("/") == last_part and last_part != ".."


def make_not_found_error(name: str, root: Path, in_data_root: Iterable[str]) -> UsageError:
    """Return the error for an unknown dataset, with advice on how to get it.

    `in_data_root` are the names of the datasets and stores that `root` does have.
    """
    if "://" in name and name.rstrip("/").endswith(folders.STORE_SUFFIXES):
        return make_store_error(name)
    if "://" in name:
        return UsageError(f"{name}: expected a local file or folder. Download it first.")
    installed = list(in_data_root)
    content = (
        f"In {root}: {', '.join(installed)}."
        if installed
        else f"The data root {root} has no datasets. {DEMO_HINT}"
    )
    official_names: set[str] = set()
    for card in load_cards(root).values():
        datasets = {card.get_dataset_name(split) for split in card.splits}
        is_group = name.lower() in (card.key.lower(), card.name.lower())
        if name in datasets or (is_group and datasets.isdisjoint(installed)):
            download = f" ({card.download})" if card.download else ""
            return UsageError(
                f"dataset {name} is not in {root}. Get it from {card.home}{download}, then: "
                f"{shell('vsodpipe', 'import', card.key, 'FOLDER')}. {content}"
            )
        official_names |= datasets
    if "/" in name or Path(name).suffix:
        return UsageError(f"{name}: no such file or folder. Check the path. {content}")
    hint = similar(name, sorted(official_names | set(installed)))
    return UsageError(
        f"unknown dataset {name!r}.{hint} {content} To see all that can be imported, run: "
        "vsodpipe datasets"
    )


def layout_of(folder: Path) -> VideoLayout | None:
    """Return the first layout in which `folder` has a video.

    Besides `LAYOUTS`, this may be `frames/VIDEO` and `masks/VIDEO` with any usual names.
    """
    for layout in LAYOUTS:
        if video_names(folder, layout):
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


def _list_nested_folders(folder: Path, kind: str) -> list[str]:
    """Return the names of the folders of a `kind` in `folder` that have a non-empty subfolder."""
    candidates = folders.list_folders_of_kind(folder, kind)
    return [path.name for path in candidates if any(map(list_entries, list_entries(path)))]


def video_names(folder: Path, layout: VideoLayout) -> list[str]:
    """Return the names of the videos of `layout` in `folder`, in natural order."""
    names = _list_video_folders(folder, layout)
    return [n for n in names if layout.img.format(video=n) not in RESOLUTIONS]


def _list_video_folders(folder: Path, layout: VideoLayout) -> list[str]:
    """Return the names whose image folder in `layout` exists, in natural order."""
    parent, _, after = layout.img.partition("{video}")
    inner = after.strip("/")
    video_folders = (path for path in list_entries(folder / parent) if is_folder(path / inner))
    # saliency maps may be next to the frames
    names = (path.name for path in video_folders if inner or not folders.has_record(path))
    return sorted(names, key=io_images.natural_key)


def _scan_folder(
    folder: Path, name: str, matched: bool = True, faults: dict[str, str] | None = None
) -> Dataset:
    """Detect the layout of `folder` and return its videos. Raises DataError if it has none."""
    marker = folder / record_files.UNFINISHED_IMPORT
    if marker.is_file():
        raise DataError(
            f"{folder}: the import did not finish, so videos may be missing. Run it again, or "
            f"delete {marker} to use the dataset as it is."
        )
    if is_of_pictures(folder, name):
        return Dataset(name, folder, pictures_of(folder))
    if frame_folder := flat.find_frame_folder(folder):
        return Dataset(name, folder, _read_flat_videos(frame_folder, matched, faults))
    if layout := layout_of(folder):
        names = video_names(folder, layout)
        _check_is_one_dataset(folder, names)
        _check_single_layout(folder, layout, names)
        read = partial(read_video, folder, layout, matched=matched)
        return Dataset(name, folder, _read_videos_noting_faults(names, read, faults))
    if frames := folders.list_frames(folder):
        return of_frames(folder, frames, name)
    for layout in LAYOUTS:  # one video of a dataset, such as DAVIS_train/bear
        inner = layout.img.removeprefix("{video}/")
        if inner != layout.img and folders.list_frames(folder / inner):
            return Dataset(name, folder, (read_video(folder.parent, layout, folder.name),))
    patterns = ", ".join([*(layout.img for layout in LAYOUTS), "frames/{video}"])
    raise DataError(
        f"{folder}: no frames found. Expected images in the folder itself or in {patterns}."
    )


def _read_videos_noting_faults(
    names: Iterable[str], read: Callable[[str], VideoFiles], faults: dict[str, str] | None
) -> tuple[VideoFiles, ...]:
    """Call `read` for each video name, and return the videos.

    If `faults` is a dict, a DataError is noted there under the video's name instead of raised.
    """
    videos = []
    for name in names:
        try:
            videos.append(read(name))
        except DataError as error:
            if faults is None:
                raise
            faults[name] = str(error)
    return tuple(videos)


def _read_flat_videos(
    frame_folder: Path, matched: bool, faults: dict[str, str] | None
) -> tuple[VideoFiles, ...]:
    """Return the videos of a flat dataset. `matched` and `faults` are as in `find`."""
    folder = frame_folder.parent
    if layout := layout_of(folder):
        nested = layout.img.format(video=video_names(folder, layout)[0])
        raise DataError(
            f"{folder}: has frames in {frame_folder.name}, and also in {nested}. Use one layout "
            "for all, or move them away."
        )
    frames = flat.list_frames(frame_folder)
    kinds = ["gt", *dict(folders.list_map_folders(folder))]
    files_by_kind = {kind: flat.list_files(folder, kind, frames) for kind in kinds}
    flow_base = flat.find_flow_folder(folder)
    flows = flat.group_by_video(list_images(flow_base))

    def read(name: str) -> VideoFiles:
        masks_and_maps = {kind: by_video.get(name, []) for kind, by_video in files_by_kind.items()}
        masks = () if matched else tuple(masks_and_maps.pop("gt"))
        has_record = folders.locate_flow_record(flow_base, name).is_file()
        flow_files = flows.get(name, []) if has_record else []  # else it may be incomplete
        paired = _pair_frame_files(
            frame_names.sort_frames(frames[name]), masks_and_maps, flow_files
        )
        return VideoFiles(name, flow_base, name, paired, masks=masks, is_flat=True)

    return _read_videos_noting_faults(frames, read, faults)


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


def of_frames(folder: Path, frames: dict[str, Path], name: str) -> Dataset:
    """Return a dataset with one video, called `name`, made of these `frames` of `folder`."""
    flow = folders.name_flow_beside(folder)
    files = _pair_frame_files(frames, folders.list_maps(folder), _list_flow_files(flow))
    return Dataset(name, folder, (VideoFiles(name, flow, frames=files),))


def is_of_pictures(folder: Path, name: str) -> bool:
    """Return whether `folder` has still images, according to the card of the dataset `name`."""
    card_and_split = find_card(name, folder.parent)
    if card_and_split is None:
        return False
    card, _ = card_and_split
    return card.kind == "image" and bool(list_images(folder / "RGB"))


def pictures_of(folder: Path) -> tuple[VideoFiles, ...]:
    """Return each still image in `folder` as a video of one frame, with its own size and flow."""
    files_by_kind: dict[str, dict[str, Path]] = {}
    for kind in ("img", "gt", *dict(folders.list_map_folders(folder))):
        kind_folder = folder / arrays.get_file_array(kind).folder
        files = list_images(kind_folder)
        file_by_stem = {path.stem: path for path in files}
        if len(file_by_stem) < len(files):
            raise DataError(f"{kind_folder}: two images have the same name. Remove one.")
        # The images come first and match themselves. Masks and maps are then matched to them.
        matches = frame_names.match_names(
            files_by_kind.get("img", file_by_stem), file_by_stem, stills=True
        ).frames
        files_by_kind[kind] = {
            frame_name: file_by_stem[name] for name, frame_name in matches.items()
        }
    names_with_flow = {path.name for path in list_entries(folder / "FLOW")}
    videos = []
    for image_name in sorted(files_by_kind["img"], key=io_images.natural_key):
        flow_folder = folder / "FLOW" / image_name
        frame_files = {
            kind: by_name[image_name]
            for kind, by_name in files_by_kind.items()
            if image_name in by_name
        }
        if image_name in names_with_flow and (flows := _list_flow_files(flow_folder)):
            frame_files["flow"] = flows[0]
        frame = FrameFiles.from_files(image_name, frame_files)
        videos.append(VideoFiles(image_name, folder / "FLOW", image_name, (frame,)))
    return tuple(videos)


def _check_is_one_dataset(folder: Path, names: list[str]) -> None:
    """Raise DataError if what look like the videos of `folder` are flat datasets."""
    for name in names:
        if flat.is_split_name(name) and flat.has_several_videos(folder / name):
            raise DataError(
                f"{folder}: holds datasets, not videos. Name one: {shell(name, '--data', folder)}"
            )


def _check_single_layout(folder: Path, layout: VideoLayout, names: list[str]) -> None:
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


def _is_mask_map_or_flow_folder(subfolder: Path, layout: VideoLayout) -> bool:
    """Return whether `subfolder` is named like a video's folder of masks, maps or flow."""
    is_other_kind = folders.guess_kind(subfolder) not in (None, "img")
    return is_other_kind or subfolder.name.startswith(Path(layout.flow).name)


def read_video(folder: Path, layout: VideoLayout, name: str, matched: bool = True) -> VideoFiles:
    """List the files of one video. Raises DataError if they do not match its frames.

    Args:
        folder: The folder of the dataset.
        layout: The layout of the dataset.
        name: The name of the video.
        matched: Whether to pair masks with frames. If not, they are listed in `VideoFiles.masks`.
    """
    frame_folder = folder / layout.img.format(video=name)
    frames = folders.list_frames(frame_folder)
    if not frames:
        raise DataError(f"{frame_folder}: no frames found. Add them, or remove the folder.")
    top_folder = layout.img.split("/")[0]
    masks_and_maps = (
        folders.list_maps(frame_folder)
        if top_folder == "{video}"
        else folders.list_maps(folder / top_folder, name)
    )
    mask_folder = layout.mask_folder(folder, name)
    masks = list_images(mask_folder) if mask_folder else []
    if matched:
        masks_and_maps["gt"] = masks
        masks = []
    flow_base, flow_inner = layout.flow_place(folder, name)
    files = _pair_frame_files(frames, masks_and_maps, _list_flow_files(flow_base / flow_inner))
    return VideoFiles(name, flow_base, flow_inner, files, masks=tuple(masks))


def _pair_frame_files(
    frames: dict[str, Path], masks_and_maps: dict[str, list[Path]], flows: list[Path]
) -> tuple[FrameFiles, ...]:
    """Pair the `frames` of a video with their masks, maps and flow images."""
    paired = {"img": frames}
    for kind, files in (*masks_and_maps.items(), ("flow", flows)):
        noun = "mask" if kind == "gt" else f"{arrays.get_file_array(kind).key} image"
        paired[kind] = frame_names.pair_files(frames, files, noun)
    return tuple(
        FrameFiles.from_files(
            name, {kind: by_frame[name] for kind, by_frame in paired.items() if name in by_frame}
        )
        for name in frames
    )


def _list_flow_files(folder: Path) -> list[Path]:
    """Return the flow images of a folder; none if it has no record, as it may be incomplete."""
    files = list_images(folder)
    return files if files and (folder / record_files.FLOW).is_file() else []
