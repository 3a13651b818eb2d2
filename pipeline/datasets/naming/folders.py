"""List folders, and recognise by their names what they hold.

`guess_kind` maps a folder name to a kind of images: `RGB` and `JPEGImages` are `img`, `GT` and
`masks` are `gt`. `list_entries` and `list_images` skip hidden files and accept missing folders. The
other helpers tell videos from what lies beside them: flow, results, stores and camera proxies.
"""

import os
import re
import stat
from collections import Counter
from collections.abc import Collection, Sequence
from pathlib import Path, PurePath

from vsodpipe import arrays, record_files
from vsodpipe.datasets.naming import frame_names
from vsodpipe.io import images
from vsodpipe.io.files import make_read_error
from vsodpipe.io.text import read_toml

STORE_SUFFIXES = (".zarr", ".h5", ".hdf5", ".zarr.zip")
"""Endings of the stores in a data root. Of several with one name, the first is used."""
NAMES = read_toml(Path(__file__).with_name("names.toml"))
"""Common names of the folders and files of datasets."""
KIND_OF = {name: kind for kind, array in arrays.FILE_KINDS.items() for name in array.folder_names}
"""Usual names of folders, in lower case -> the kind of the images in them."""
UNSUPPORTED_SUFFIXES: list[str] = NAMES["endings"]["unsupported"]
"""Suffixes of images and masks in formats that are not read."""
DOCUMENT_SUFFIXES: list[str] = NAMES["endings"]["documents"]
"""Suffixes of other files that often come with videos."""
INPUT_FOLDER = "input"
"""The folder of a video's frames in CDnet; elsewhere, it may hold anything."""
_PROXY_SUFFIXES = (".lrv", ".thm")
"""Suffixes of the proxies and thumbnails that GoPro cameras save beside a video."""
_FLOW_NAME = re.compile(r"(?i:flow(?!er)|^of$|^of[_-]|(^|[_-])raft|^optical)")
"""Matches names of flow folders: `flow` (not `flower`), `OF`, `OF_x`, `raft`, `optical...`."""
_OWN_FLOW_SUFFIX = re.compile(r"_(BACKWARD|COLOUR|FLO|KITTI|OCCLUSION|RAW)$")
"""End of the name of a folder with another format or direction of the flow beside it."""
OVERLAY_SUFFIX = ".vsod.mp4"
"""Suffix of the side-by-side videos that `vsodpipe predict` writes."""


def find_run_folder(maps: Path) -> Path | None:
    """Return RUN if `maps` is `RUN/maps`, the saliency maps of a training run; else None."""
    is_in_run = maps.name == "maps" and (maps.parent / record_files.RUN).is_file()
    return maps.parent if is_in_run else None


def index_frames(folder: Path) -> dict[str, Path]:
    """Return the images of `folder` by name, in the order of the video.

    Raises DataError for a file name without a number, and for a repeated number.
    """
    return frame_names.sort_frames(list_images(folder))


def guess_kind(path: PurePath) -> str | None:
    """Return what the images in a folder are by its name, such as img or gt; None if unclear.

    The folder of a user's own map is called like its kind, such as `edge.mask`.
    """
    is_own_map = "." in path.name and arrays.is_map_kind(path.name)
    return path.name if is_own_map else KIND_OF.get(path.name.lower())


def list_folders_of_kind(folder: Path, kind: str) -> list[Path]:
    """Return the folders inside `folder` whose names stand for this kind of images."""
    return [path for path in list_entries(folder) if guess_kind(path) == kind]


def find_frame_folder(folder: Path) -> Path | None:
    """Return the folder with the frames of the video in `folder`; None if missing or ambiguous.

    The candidates are, in this order:

    1. `folder` itself, if it has images, and no fewer than its subfolder `input`.
    2. `input`, if it lies beside masks and there is no `RGB` or similar, as in CDnet.
    3. `folder` itself, if it has any images.
    4. The only subfolder that is named like frames, such as `RGB`.
    """
    direct_images = list_images(folder)
    if direct_images and len(direct_images) >= len(list_images(folder / INPUT_FOLDER)):
        return folder
    image_folders = [path for path in list_folders_of_kind(folder, "img") if list_images(path)]
    is_like_cdnet = list_images(folder / INPUT_FOLDER) and list_folders_of_kind(folder, "gt")
    if is_like_cdnet and not image_folders:
        return folder / INPUT_FOLDER
    if direct_images:
        return folder
    return image_folders[0] if len(image_folders) == 1 else None


def is_inner_name(path: PurePath) -> bool:
    """Return whether a video's file or folder has a generic name, as `video.mp4` or `RGB`."""
    return path.stem.lower() in (INPUT_FOLDER, "video") or guess_kind(path) == "img"


def list_map_folders(folder: Path) -> list[tuple[str, Path]]:
    """Return kind and path of the folders inside `folder` that have maps, such as depth images."""
    kinds = ((guess_kind(path), path) for path in sorted(list_entries(folder)))
    return [(kind, path) for kind, path in kinds if kind and arrays.is_map_kind(kind)]


def list_unknown_folders(frames: Path) -> list[Path]:
    """Return the image folders beside the frame folder `frames` whose content is unknown.

    These are neither masks, known maps, flow nor results, such as `bear/edges` beside `bear/RGB`.
    """
    siblings = sorted(list_entries(frames.parent)) if guess_kind(frames) == "img" else []
    candidates = (p for p in siblings if guess_kind(p) is None and not _FLOW_NAME.search(p.name))
    return [path for path in candidates if list_images(path) and not has_record(path)]


def index_maps_by_kind(frames: Path, video: str = "") -> dict[str, list[Path]]:
    """Return kind -> files for the maps, such as depth, beside the frame folder `frames`.

    For `bear/RGB`, this lists `bear/depth`. For `JPEGImages` with the `video` bear, it lists
    `depth/bear`.
    """
    if guess_kind(frames) != "img":
        return {}
    folders = list_map_folders(frames.parent)
    return {kind: files for kind, path in folders if (files := list_images(path / video))}


def is_mask_or_result(path: Path) -> bool:
    """Return whether a file or folder has masks or results (flow, maps, overlay), not a video."""
    return KIND_OF.get(path.stem.lower()) == "gt" or ".vsod." in path.name or has_record(path)


def find_proxies(paths: Collection[Path]) -> set[Path]:
    """Return the GoPro previews and thumbnails in `paths` whose full video is also in `paths`."""

    def get_recording(path: Path) -> Path:  # GL010001.LRV is a copy of GX010001.MP4 or GH010001.MP4
        return path.with_name(re.sub(r"^G[HLX](?=\w\w\d{4}$)", "", path.stem.upper()))

    proxies = [path for path in paths if path.suffix.lower() in _PROXY_SUFFIXES]
    videos = {get_recording(path) for path in paths if path.suffix.lower() == ".mp4"}
    return {path for path in proxies if get_recording(path) in videos}


def make_unique_names(names: list[str], paths: Sequence[Path]) -> list[str]:
    """Rename videos that share a name, using as many final parts of their `paths` as needed.

    Two videos `clip` at `a/clip` and `b/clip` become `a-clip` and `b-clip`. Unique names stay.
    """
    for part_count in range(1, max(len(path.parts) for path in paths) + 1):
        counts = Counter(names)
        if max(counts.values()) == 1:
            break
        names = list(names)
        for index, (name, path) in enumerate(zip(names, paths, strict=True)):
            if counts[name] > 1:
                names[index] = "-".join(part.strip("/\\") for part in path.parts[-part_count:])
    return names


def locate_flow_beside(video: Path) -> Path:
    """Return the flow folder of a video file, or of a folder of frames that is in no layout."""
    # keep the suffix, as clip.avi, clip.mp4 and a folder `clip` may be side by side
    return video.parent / f"{video.name}_FLOW"


def locate_flow_record(folder: Path, video: str = "") -> Path:
    """Return `folder/VIDEO.flow.json` if it exists (shared folders), else `folder/flow.json`."""
    video_record = folder / f"{video}.{record_files.FLOW}"
    return video_record if video and os.path.isfile(video_record) else folder / record_files.FLOW


def list_other_flow_folders(folder: Path) -> list[Path]:
    """Return the subfolders that are named like flow of any program; see `is_flow_name`."""
    return sorted(p for p in list_entries(folder) if is_flow_name(p.name) and is_folder(p))


def is_flow_name(name: str) -> bool:
    """Return whether a folder is named like flow, such as FLOW, OF_FlowNet2 or flow_raft.

    Those that `vsodpipe flow` writes beside FLOW, such as FLOW_RAW, do not count.
    """
    return bool(_FLOW_NAME.search(name)) and not _OWN_FLOW_SUFFIX.search(name)


def list_flow_suffixes(base: Path) -> list[str]:
    """Return what the folders with other formats of the flow in `base` add to its name, as _FLO."""
    suffixes = ("_FLO", "_KITTI", "_RAW", "_OCCLUSION")
    candidates = (*suffixes, *(f"_BACKWARD{suffix}" for suffix in ("", *suffixes)))
    return [suffix for suffix in candidates if is_folder(base.with_name(base.name + suffix))]


def is_store(path: Path) -> bool:
    """Return whether `path` exists and has the name of a store."""
    return path.name.endswith(STORE_SUFFIXES) and os.path.exists(path)


def has_record(folder: Path) -> bool:
    """Return whether `folder` has the record of flow or saliency maps that vsodpipe has written."""
    names = (record_files.FLOW, record_files.MAPS)
    return any(os.path.isfile(os.path.join(folder, name)) for name in names)


def list_images(folder: Path) -> list[Path]:
    """Return the images in `folder`, unordered; none if there is no such folder.

    Beside images of other formats, a GIF without a number is no frame, as with `logo.gif`.
    """
    files = list(filter(images.is_image_file, list_entries(folder)))
    if not any(file.suffix.lower() in images.IMAGE_SUFFIXES for file in files):
        return files
    return [f for f in files if f.suffix.lower() != ".gif" or any(map(str.isdigit, f.stem))]


def suggest_conversion(folder: Path) -> str:
    """Return a remedy for an error message if `folder` has images in unsupported formats."""
    unsupported = [
        path.name for path in list_entries(folder) if path.suffix.lower() in UNSUPPORTED_SUFFIXES
    ]
    return f" Convert its images, such as {min(unsupported)}, to PNG." if unsupported else ""


def list_entries(folder: Path) -> list[Path]:
    """Return the entries of `folder` that are not hidden; none if there is no such folder."""
    if not is_folder(folder):
        return []
    # These paths share their parts, and so take half the memory of those from `iterdir`.
    sibling = folder / "_"
    try:
        return [sibling.with_name(name) for name in os.listdir(folder) if not is_hidden(name)]
    except OSError as error:
        raise make_read_error(folder, error) from error


def is_hidden(name: str) -> bool:
    """Return whether a file or folder is not meant to be seen; macOS adds some to archives."""
    return name.startswith(".") or name == "__MACOSX"


def is_folder(path: Path) -> bool:
    """Return whether `path` is a folder. Raises DataError if permissions forbid to check."""
    try:
        return stat.S_ISDIR(path.stat().st_mode)
    except PermissionError as error:
        raise make_read_error(path, error) from error
    except OSError, ValueError:
        return False
