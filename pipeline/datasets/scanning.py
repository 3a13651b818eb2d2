"""Scan a dataset folder, and pair each frame with its mask, flow and maps (such as depth).

The entry point is `scan_dataset`. A dataset has one of three forms:

    nested    a folder for each video, as `bear/RGB/00000.jpg` (see `video_layouts`)
    flat      all videos in one folder, as `RGB/bear_00000.jpg`
    stills    unrelated images, each of which counts as a video of one frame

Files are paired by video and frame number, never by their position in a sorted list. The files of
each kind follow one pattern in all videos, which `pairing` infers as for an import.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from vsodpipe import arrays, record_files
from vsodpipe.datasets.card import find_card
from vsodpipe.datasets.file_model import DatasetFolder, FrameFiles, VideoFiles
from vsodpipe.datasets.naming import flat, folders, frame_names
from vsodpipe.datasets.naming.folders import list_entries, list_images
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.datasets.video_layouts import (
    LAYOUTS,
    VideoLayout,
    check_single_layout,
    detect_layout,
    list_class_videos,
    list_video_names,
)
from vsodpipe.errors import DataError, shell
from vsodpipe.io import images as io_images

DAVIS_FOLDERS = {"img": "JPEGImages", "gt": "Annotations", "flow": "JPEGFlows"}
MIN_STILL_SIZES = 3
"""Sizes among images that show them to be no video; two may be a video with a faulty frame."""
MEASURED_STILLS = 16
"""Images whose headers are read for that."""


class _Listing(NamedTuple):
    """A video whose files are listed, but not yet paired with its frames."""

    video: VideoFiles
    frames: dict[str, Path]
    files: dict[str, list[Path]]
    """Its masks, maps and flow images, by kind."""


def scan_dataset(
    folder: Path, name: str, pair_masks: bool = True, faults: dict[str, str] | None = None
) -> DatasetFolder:
    """Detect the layout of `folder` and return its videos. Raises DataError if it has none.

    Args:
        folder: The folder of a dataset, or of a single video.
        name: The name for the dataset.
        pair_masks: If False, the masks of nested and flat datasets are not paired with frames, but
            listed in `VideoFiles.masks`.
        faults: If given, videos whose files do not match are left out, and this dict receives video
            name -> error message.
    """
    marker = folder / record_files.UNFINISHED_IMPORT
    if marker.is_file():
        raise DataError(
            f"{folder}: the import did not finish, so videos may be missing. Run it again, or "
            f"delete {marker} to use the dataset as it is."
        )
    if has_still_images(folder, name):
        return DatasetFolder(name, folder, scan_still_images(folder))
    if frame_folder := flat.find_frame_folder(folder):
        return DatasetFolder(name, folder, _scan_flat_videos(frame_folder, pair_masks, faults))
    if layout := detect_layout(folder):
        names = list_video_names(folder, layout)
        _check_is_one_dataset(folder, names)
        check_single_layout(folder, layout, names)
        videos = _scan_nested_videos(folder, layout, names, pair_masks, faults)
        return DatasetFolder(name, folder, videos)
    if frames := folders.index_frames(folder):
        return make_one_video_dataset(folder, frames, name)
    for layout in LAYOUTS:  # one video of a dataset, such as DAVIS_train/bear
        inner = layout.img.removeprefix("{video}/")
        if inner != layout.img and folders.index_frames(folder / inner):
            return DatasetFolder(name, folder, (scan_video(folder.parent, layout, folder.name),))
    patterns = ", ".join([*(layout.img for layout in LAYOUTS), "frames/{video}"])
    raise DataError(
        f"{folder}: no frames found. Expected images in the folder itself or in {patterns}."
    )


def scan_video(folder: Path, layout: VideoLayout, name: str) -> VideoFiles:
    """Return one video of the dataset in `folder`. Raises DataError if its files do not match."""
    (video,) = _pair_videos(folder, {name: _list_video(folder, layout, name, pair_masks=True)})
    return video


def _list_video(folder: Path, layout: VideoLayout, name: str, pair_masks: bool) -> _Listing:
    """List the files of one video. `pair_masks` is as in `scan_dataset`."""
    frame_folder = folder / layout.img.format(video=name)
    frames = folders.index_frames(frame_folder)
    if not frames:
        raise DataError(f"{frame_folder}: no frames found. Add them, or remove the folder.")
    top_folder = layout.img.split("/")[0]
    masks_and_maps = (
        folders.index_maps_by_kind(frame_folder)
        if top_folder == "{video}"
        else folders.index_maps_by_kind(folder / top_folder, name)
    )
    mask_folder = layout.mask_folder(folder, name)
    masks = list_images(mask_folder) if mask_folder else []
    if pair_masks:
        masks_and_maps["gt"] = masks
        masks = []
    flow_base, flow_inner = layout.flow_place(folder, name)
    files = {**masks_and_maps, "flow": _list_flow_files(flow_base / flow_inner)}
    return _Listing(VideoFiles(name, flow_base, flow_inner, masks=tuple(masks)), frames, files)


def _scan_nested_videos(
    folder: Path,
    layout: VideoLayout,
    names: Iterable[str],
    pair_masks: bool,
    faults: dict[str, str] | None,
) -> tuple[VideoFiles, ...]:
    """Return the videos in the folders `names`. One in the folder of a class is CLASS_VIDEO."""
    paths: dict[str, str] = {}
    for name in names:
        for path in list_class_videos(folder, layout, name) or [name]:
            if (other := paths.setdefault(path.replace("/", "_"), path)) != path:
                raise DataError(f"{folder}: {other} and {path} would get one name. Rename one.")

    def list_video(name: str) -> _Listing:
        return _list_video(folder, layout, paths[name], pair_masks)

    return _pair_videos(folder, _read_noting_faults(paths, list_video, faults), faults)


def _scan_flat_videos(
    frame_folder: Path, pair_masks: bool, faults: dict[str, str] | None
) -> tuple[VideoFiles, ...]:
    """Return the videos of a flat dataset. `pair_masks` and `faults` are as in `scan_dataset`."""
    folder = frame_folder.parent
    if layout := detect_layout(folder):
        nested = layout.img.format(video=list_video_names(folder, layout)[0])
        raise DataError(
            f"{folder}: has frames in {frame_folder.name}, and also in {nested}. Use one layout "
            "for all, or move them away."
        )
    frames = flat.index_frames_by_video(frame_folder)
    kinds = ["gt", *dict(folders.list_map_folders(folder))]
    files_by_kind = {kind: flat.index_files_by_video(folder, kind, frames) for kind in kinds}
    flow_base = flat.find_flow_folder(folder)
    flows = flat.group_by_video(list_images(flow_base))

    def list_video(name: str) -> _Listing:
        masks_and_maps = {kind: by_video.get(name, []) for kind, by_video in files_by_kind.items()}
        masks = () if pair_masks else tuple(masks_and_maps.pop("gt"))
        has_record = folders.locate_flow_record(flow_base, name).is_file()
        flow_files = flows.get(name, []) if has_record else []  # else it may be incomplete
        return _Listing(
            VideoFiles(name, flow_base, name, masks=masks, is_flat=True),
            frame_names.sort_frames(frames[name]),
            {**masks_and_maps, "flow": flow_files},
        )

    return _pair_videos(folder, _read_noting_faults(frames, list_video, faults), faults)


def has_still_images(folder: Path, name: str) -> bool:
    """Return whether `folder` has still images, by the card of `name`, or else by their sizes."""
    card_and_split = find_card(name, folder.parent)
    if card_and_split is None:
        image_folder = _locate_stills(folder, "img")
        return image_folder.is_dir() and _has_many_sizes(image_folder)
    card, _ = card_and_split
    return card.kind == "image" and bool(list_images(_locate_stills(folder, "img")))


def _locate_stills(folder: Path, kind: str) -> Path:
    """Return RGB, GT or FLOW in `folder`; without RGB, the folders with the names of DAVIS."""
    if kind in DAVIS_FOLDERS and not (folder / "RGB").is_dir():
        return folder / DAVIS_FOLDERS[kind]
    return folder / arrays.get_file_array(kind).folder


def _has_many_sizes(image_folder: Path) -> bool:
    """Return whether images that by their names would be one video have many sizes."""
    files = max(flat.group_by_video(list_images(image_folder)).values(), key=len, default=[])
    sizes = set()
    for file in io_images.sample_evenly(sorted(files), MEASURED_STILLS):
        with suppress(DataError):  # whoever reads the image reports it
            sizes.add(io_images.image_size(file))
    return len(sizes) >= MIN_STILL_SIZES


def scan_still_images(folder: Path) -> tuple[VideoFiles, ...]:
    """Return each still image in `folder` as a video of one frame, with its own size and flow."""
    files_by_kind: dict[str, dict[str, Path]] = {}
    for kind in ("img", "gt", *dict(folders.list_map_folders(folder))):
        kind_folder = _locate_stills(folder, kind)
        files = list_images(kind_folder)
        file_by_stem = {path.stem: path for path in files}
        if len(file_by_stem) < len(files):
            raise DataError(f"{kind_folder}: two images have the same name. Remove one.")
        # The images come first and match themselves. Masks and maps are then matched to them.
        matches = frame_pairing.match_names(
            files_by_kind.get("img", file_by_stem), file_by_stem, stills=True
        ).frames
        files_by_kind[kind] = {
            frame_name: file_by_stem[name] for name, frame_name in matches.items()
        }
    flow_base = _locate_stills(folder, "flow")
    names_with_flow = {path.name for path in list_entries(flow_base)}
    videos = []
    for image_name in sorted(files_by_kind["img"], key=io_images.natural_key):
        flow_folder = flow_base / image_name
        frame_files = {
            kind: by_name[image_name]
            for kind, by_name in files_by_kind.items()
            if image_name in by_name
        }
        if image_name in names_with_flow and (flows := _list_flow_files(flow_folder)):
            frame_files["flow"] = flows[0]
        frame = FrameFiles.from_files(image_name, frame_files)
        videos.append(VideoFiles(image_name, flow_base, image_name, (frame,)))
    return tuple(videos)


def make_one_video_dataset(folder: Path, frames: dict[str, Path], name: str) -> DatasetFolder:
    """Return a dataset with one video, called `name`, made of these `frames` of `folder`."""
    flow = folders.locate_flow_beside(folder)
    files = {**folders.index_maps_by_kind(folder), "flow": _list_flow_files(flow)}
    listing = _Listing(VideoFiles(name, flow), frames, files)
    return DatasetFolder(name, folder, _pair_videos(folder, {name: listing}))


def _read_noting_faults[T](
    names: Iterable[str], read: Callable[[str], T], faults: dict[str, str] | None
) -> dict[str, T]:
    """Return the result of `read` for each video name.

    If `faults` is a dict, a DataError is noted there under the video's name instead of raised.
    """
    results = {}
    for name in names:
        try:
            results[name] = read(name)
        except DataError as error:
            if faults is None:
                raise
            faults[name] = str(error)
    return results


def _check_is_one_dataset(folder: Path, names: list[str]) -> None:
    """Raise DataError if what look like the videos of `folder` are flat datasets."""
    for name in names:
        if flat.is_split_name(name) and flat.has_several_videos(folder / name):
            raise DataError(
                f"{folder}: holds datasets, not videos. Name one: {shell(folder / name)}"
            )


def _pair_videos(
    folder: Path, listings: dict[str, _Listing], faults: dict[str, str] | None = None
) -> tuple[VideoFiles, ...]:
    """Return the videos of a dataset `folder` with their frames. This empties the `listings`."""
    kinds = {kind for listing in listings.values() for kind in listing.files}
    pairings = {kind: _infer_pairing(folder, listings, kind) for kind in kinds}

    def pair(name: str) -> VideoFiles:
        video, images, files = listings.pop(name)  # to hold no video twice in memory
        paired = {kind: pairings[kind].pair(name, images, files[kind]) for kind in files}
        frames = []
        for frame, image in images.items():
            own = {kind: by_frame[frame] for kind, by_frame in paired.items() if frame in by_frame}
            frames.append(FrameFiles.from_files(frame, {"img": image, **own}))
        return replace(video, name=name, frames=tuple(frames))

    return tuple(_read_noting_faults([*listings], pair, faults).values())


def _infer_pairing(
    folder: Path, listings: Mapping[str, _Listing], kind: str
) -> frame_pairing.FolderPairing[Path]:
    videos = {name: (v.frames, v.files.get(kind, [])) for name, v in listings.items()}
    if kind != "gt":
        return frame_pairing.FolderPairing(videos, f"{arrays.get_file_array(kind).key} image")
    command = shell("vsodpipe", "import", "--own", "NAME", folder)
    alternative = f", or import the folder, which records how they are read: {command}"
    return frame_pairing.FolderPairing(videos, "mask", alternative)


def _list_flow_files(folder: Path) -> list[Path]:
    """Return the flow images of a folder; none if it has no record, as it may be incomplete."""
    files = list_images(folder)
    return files if files and (folder / record_files.FLOW).is_file() else []
