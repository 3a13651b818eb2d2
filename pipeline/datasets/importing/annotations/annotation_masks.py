"""Convert annotations to mask images: exports of labelling tools, mask videos and NumPy arrays.

`convert_annotations` tries a `_read_` function for each format until one yields masks. If a path
pattern has already told the frame of each file, `read_frame_labels` is used instead. `write_masks`
saves the masks in a temporary folder, as `VIDEO/FRAME.tif`, to be imported like any mask images.

Throughout, `source` is the file or folder with the annotations, `footage` has the videos that need
masks, and `review` selects classes (`label in review`) and collects warnings.
"""

import io
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import chain, islice
from pathlib import Path
from typing import Any, NamedTuple
from zipfile import BadZipFile

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from vsodpipe.datasets.discovery import roboflow
from vsodpipe.datasets.discovery.footage import Footage
from vsodpipe.datasets.importing import mask_rules
from vsodpipe.datasets.importing.annotations import label_files, yolo
from vsodpipe.datasets.importing.annotations.label_files import POSITION_NAME
from vsodpipe.datasets.importing.annotations.label_review import LabelReview, normalise_label
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.datasets.masks import mask_decoding, objects
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError
from vsodpipe.io import images, numpy_files, text, video
from vsodpipe.io.files import read_bytes
from vsodpipe.io.text import make_name_key
from vsodpipe.io.video import stacks

MAX_GREY_SPREAD = 16
"""A frame of a mask video is grey if its channels differ by at most this many levels."""
FOLDER = "drawn"
"""Name of the temporary folder."""
LABEL_SUFFIXES = (".json", ".xml")
"""Suffixes of the exports of labelling tools."""
ARRAY_SUFFIXES = (".npy", ".npz")
"""Suffixes of masks in numpy arrays."""
TABLE_SUFFIXES = (".csv", ".tsv", ".mat", ".xls", ".xlsx")
"""Suffixes of label files that are not read; mostly, they have boxes."""
VIA_COLUMN = b"spatial_coordinates"
"""A column in the tables of the VGG Image Annotator."""
VIA_HEADER_BYTES = 4096
CVAT_POSITION_NAME = "cvat-{:06d}"
"""Name of the mask for the frame with this number in CVAT, which counts a video from 0."""
LABEL_STUDIO_NAME = re.compile(
    r"task-(?P<task>\d+)-annotation-(?P<annotation>\d+)-by-(?:[^@]*@)?[^-]*-(?P<layer>.+?)(?:-\d+)?"
)
"""Names of the masks that Label Studio exports as images or arrays; a layer is `CONTROL-CLASS`."""


class NamedMask(NamedTuple):
    """A mask that is converted from an annotation."""

    origin: Path
    """The annotation file."""
    name: str
    """The relative path of the mask without a suffix: `VIDEO/FRAME` or `FRAME`."""
    pixels: NDArray[Any]
    """(H, W) or (H, W, 3)."""
    object_ids: objects.IDs | None = None
    """The object ID of each pixel, if known. `pixels` is then white on black."""
    is_noisy: bool = False
    """Whether the mask is a frame of a compressed video."""


NamedMasks = Iterator[NamedMask]


def convert_annotations(
    source: Path,
    files: Sequence[Path],
    target: Path,
    footage: Footage,
    review: LabelReview,
    *,
    is_beside: bool,
) -> dict[Path, Path]:
    """Convert the annotations among `files` to mask images. Raises DataError for a damaged file.

    Args:
        source: The file or folder with the annotations.
        files: The files of `source`.
        target: The folder for the mask images.
        footage: The videos whose masks are rendered.
        review: Selects classes, and collects warnings.
        is_beside: Whether `source` is the folder of the frames or videos themselves. Then only
            exports of labelling tools count.

    Returns:
        Each new mask -> its annotation file. Empty if the files are mask images, or no labels.
    """
    has_mask_images = not is_beside and any(map(is_mask_image, files))
    expects_labels = not is_beside and not has_mask_images
    readers: list[Callable[[Sequence[Path], Path, LabelReview], NamedMasks]] = [
        partial(_read_label_exports, footage, expects_labels, has_mask_images)
    ]
    if not is_beside:
        readers.append(_read_class_images)
    if expects_labels:
        readers += [partial(_read_arrays, footage), partial(_read_mask_videos, footage)]
    if not has_mask_images:
        readers.append(partial(_read_yolo, footage))
    for reader in readers:
        if origins := write_masks(target, reader(files, source, review)):
            return origins
    if expects_labels:
        tables = (file for file in files if file.suffix.lower() in TABLE_SUFFIXES)
        review.unread_files |= {file: _explain_table(file) for file in tables}
    return {}


def read_frame_labels(
    files: Sequence[Path], size: tuple[int, int], review: LabelReview
) -> NamedMasks:
    """Yield a mask for each label file of a video whose frames have this (height, width).

    Each file has one frame, and its name does not matter. Raises DataError for other files.
    """
    names = {file: f"{position:06d}" for position, file in enumerate(files)}
    ids_by_video: _IdsByVideo = {}
    yolo_files = {file: name for file, name in names.items() if file.suffix.lower() == yolo.SUFFIX}
    yield from _render_yolo(yolo_files, size, review)
    for file, name in names.items():
        # Reading two frames is enough to notice a file that has more than one.
        suffix = file.suffix.lower()
        if suffix in LABEL_SUFFIXES:
            frames = (frame for _, frame in label_files.read_export(file, review))
            masks = [_render_frame(file, name, f, ids_by_video, review) for f in islice(frames, 2)]
            if not masks:
                review.unread_files[file] = label_files.explain_unread(file, is_label_file=True)
        elif suffix in ARRAY_SUFFIXES:
            arrays = (_array_to_levels(file, array) for array in _load_arrays(file).values())
            masks = [_merge_object_layers(file, name, levels, review) for levels in arrays]
        elif suffix in images.VIDEO_SUFFIXES:
            decoded = islice(_decode_masks(file), 2)
            masks = [NamedMask(file, name, mask, is_noisy=True) for mask in decoded]
        elif file in yolo_files:
            continue
        else:
            raise DataError(f"{file}: not a known kind of mask; {label_files.OTHER_FORMAT_REMEDY}.")
        if len(masks) > 1:
            raise DataError(f"{file}: has several frames. Remove {{frame}} from the pattern.")
        yield from masks


def write_masks(folder: Path, named_masks: Iterable[NamedMask]) -> dict[Path, Path]:
    """Write masks into `folder`; return each written file with the file that it comes from."""
    return {_write_mask(folder, mask): mask.origin for mask in named_masks}


def _explain_table(file: Path) -> str:
    """Return why a table among the labels gives no masks."""
    if VIA_COLUMN in read_bytes(file)[:VIA_HEADER_BYTES]:
        return (
            "a table of VIA, such as MoCA's, whose boxes are not masks; use MoCA-Mask, or draw "
            "polygons and export them as COCO"
        )
    return f"tables have no masks; {label_files.OTHER_FORMAT_REMEDY}"


def is_mask_image(file: Path) -> bool:
    """Return whether a file is a mask image, not a frame that an export also has."""
    if file.suffix.lower() not in images.IMAGE_SUFFIXES or folders.guess_kind(file.parent) == "img":
        return False
    try:
        return not stacks.is_stack(file)
    except DataError:  # reported with its video, which `--skip-bad` can then leave out
        return True


def _write_mask(folder: Path, named_mask: NamedMask) -> Path:
    """Write a mask and return its file. Masks of the same frame are merged.

    The format is TIFF, because the import would link a PNG, and this file is temporary. Frames of
    mask videos are lossless WebP, which the import treats as lossy: their grey levels are noise.
    """
    suffix = ".webp" if named_mask.is_noisy else ".tif"
    file = folder / (named_mask.name + suffix)
    file.parent.mkdir(parents=True, exist_ok=True)
    mask = named_mask.pixels
    if named_mask.object_ids is not None:
        mask_rules.save_object_ids(file, named_mask.object_ids)
    if file.exists():
        mask = np.maximum(mask, mask_decoding.read_soft_mask(file, mask_decoding.WHITE_ON_BLACK))
    buffer = io.BytesIO()
    if suffix == ".webp":
        Image.fromarray(mask).save(buffer, "WEBP", lossless=True)
    else:
        Image.fromarray(mask).save(buffer, "TIFF", compression="tiff_deflate")
    file.write_bytes(buffer.getvalue())
    return file


_IdsByVideo = dict[str, dict[ObjectName, int]]
"""Folder of a video -> the ID of each of its objects, in the order of their appearance."""


def _read_label_exports(
    footage: Footage,
    expects_labels: bool,
    has_mask_images: bool,
    files: Sequence[Path],
    source: Path,
    review: LabelReview,
) -> NamedMasks:
    """Yield the masks that the exports of labelling tools have for the videos of `footage`.

    `expects_labels` says that all files are meant as labels, so unknown formats are reported.
    `has_mask_images` says that `source` also has mask images.
    """
    mask_names_by_file: dict[Path, list[str]] = {}
    has_objects = False
    # The first pass only lists the frames, so that the second renders just the needed ones.
    for file in files:
        if file.suffix.lower() not in LABEL_SUFFIXES:
            continue
        for name, frame in _list_export(file, source, review):
            mask_names_by_file.setdefault(file, []).append(name)
            has_objects |= frame.has_objects
        if file not in mask_names_by_file:
            is_label_file = expects_labels or file.stem in footage.videos_by_frame
            review.unread_files[file] = label_files.explain_unread(file, is_label_file)
    if not has_objects and (has_mask_images or any(review.unread_files.values())):
        return  # empty frames alone would hide that the objects are elsewhere
    selected_names = footage.select_masks(list(chain.from_iterable(mask_names_by_file.values())))
    ids_by_video: _IdsByVideo = {}
    for file, names in mask_names_by_file.items():
        if selected_names.isdisjoint(names):
            continue
        for name, frame in _list_export(file, source, review):
            if name in selected_names:
                yield _render_frame(file, name, frame, ids_by_video, review)


def _list_export(
    file: Path, source: Path, review: LabelReview
) -> Iterator[tuple[str, LabelledFrame]]:
    """Yield the frames of an export below `source`, each with the path of its mask."""
    for name, frame in label_files.read_export(file, review):
        if isinstance(name, int):
            # every export is called annotations.xml, so its folder tells the video
            video_folders = [] if file == source else _list_video_folders(source, file)
            name = "/".join((*video_folders[-1:], file.stem, CVAT_POSITION_NAME.format(name)))
        yield _prefix_video_folder(name, file, source), frame


def _read_yolo(
    footage: Footage, files: Sequence[Path], source: Path, review: LabelReview
) -> NamedMasks:
    """Yield the masks in YOLO's label files."""
    text_files = [file for file in files if file.suffix.lower() == yolo.SUFFIX]
    names = _name_ultralytics_files(text_files, footage)
    ultralytics_folders = {file.parent for file in names}
    for file in text_files:
        if file.parent not in ultralytics_folders or file.stem in footage.videos_by_frame:
            names[file] = _prefix_video_folder(file.stem, file, source)
    selected_names = footage.select_masks(list(names.values()))
    files_by_video: dict[tuple[str, tuple[int, int]], dict[Path, str]] = {}
    for file, name in names.items():
        if name not in selected_names:
            continue
        rows = yolo.read_rows(file)
        is_numbered = any(map(str.isdecimal, file.stem))
        if file.stem not in footage.videos_by_frame and (rows is None or not (rows or is_numbered)):
            continue  # another text, such as the list of classes
        folder = name.rpartition("/")[0]
        if size := footage.find_size(file.stem, [*file.parts, folder]):
            files_by_video.setdefault((folder, size), {})[file] = name
        elif rows:
            review.unread_files[file] = "named like no frame or video that is imported"
    if review.selected_classes and len(selected_names) < len(text_files):
        # A selected class is no error if it occurs only in the files of other videos.
        review.seen_classes.update(yolo.list_classes(text_files))
    for (_, size), group in files_by_video.items():
        yield from _render_yolo(group, size, review)


def _name_ultralytics_files(files: Iterable[Path], footage: Footage) -> dict[Path, str]:
    """Return the path of the mask for each label file that is called VIDEO_N after a video.

    Ultralytics counts the frames of a video file from 1, and writes no leading zeros.
    """
    numbers_of: dict[tuple[Path, str], dict[Path, str]] = {}
    for file in files:
        alias, number = yolo.split_frame_name(make_name_key(file.stem))
        if alias in footage.by_alias and file.stem not in footage.videos_by_frame:
            numbers_of.setdefault((file.parent, alias), {})[file] = number
    folder_counts = Counter(alias for _, alias in numbers_of)
    names = {}
    for (parent, alias), numbers in numbers_of.items():
        # two runs on one video stay apart, so that the user is asked to choose one
        folder = alias if folder_counts[alias] == 1 else "/".join((*parent.parts[-2:], alias))
        is_video_file = not footage.by_alias[alias][0].frames
        counts_from_one = is_video_file and not any(n.startswith("0") for n in numbers.values())
        for file, number in numbers.items():
            stem = POSITION_NAME.format(int(number) - 1) if counts_from_one else file.stem
            names[file] = f"{folder.lstrip('/')}/{stem}"
    return names


def _render_yolo(
    mask_names: Mapping[Path, str], size: tuple[int, int], review: LabelReview
) -> NamedMasks:
    """Yield the masks of one video, given label file -> mask name, and the (height, width)."""
    has_tracks = yolo.detect_tracks(yolo.read_rows(file) or () for file in mask_names)
    if has_tracks is None:  # uncertain
        has_tracks = True
        review.assumptions.append(
            "rows end with 1, which is read as the ID of a track, after a confidence. If it is "
            "the y of a point, write it as 1.0."
        )
    read_class_names = cache(yolo.read_class_names)
    ids_by_video: _IdsByVideo = {}
    empty_files = []
    has_polygons = False
    for file, name in mask_names.items():
        rows = yolo.read_rows(file)
        are_polygons = [row.is_polygon(has_tracks) for row in rows or ()]
        if rows is None:
            read_class_names(file.parent)  # raises a clearer error if these are keypoints
            review.unread_files[file] = (
                "expected YOLO's rows of a class and a polygon, with x and y in 0..1"
            )
        elif not rows:
            empty_files.append(file)
        elif not any(are_polygons):
            review.unread_files[file] = "only boxes; export YOLO's labels for segmentation"
        else:
            if not all(are_polygons):
                review.unread_files[file] = (
                    "the rows that are only boxes, so the masks lack these objects"
                )
            has_polygons = True
            frame = LabelledFrame(*size, review)
            yolo.add_rows(frame, rows, read_class_names(file.parent), has_tracks)
            yield _render_frame(file, name, frame, ids_by_video, review)
    if has_polygons or len(empty_files) == len(mask_names):  # else the objects are all unread
        for file in empty_files:
            yield _render_frame(
                file, mask_names[file], LabelledFrame(*size, review), ids_by_video, review
            )


def _render_frame(
    file: Path, name: str, frame: LabelledFrame, ids_by_video: _IdsByVideo, review: LabelReview
) -> NamedMask:
    """Rasterise the shapes of a frame, from the label `file`, to the mask called `name`.

    New objects are added to `ids_by_video`, so that an object has the same ID in all its frames.
    """
    with label_files.wrap_export_errors(file):
        regions, is_void = frame.render_regions()
    video_folder = name.rpartition("/")[0]
    id_of = ids_by_video.setdefault(video_folder, {})
    for object_name, count in Counter(frame.names).items():
        id_of.setdefault(object_name, len(id_of) + 1)
        if count > 1 and not object_name.track:
            review.untracked_classes.add(object_name.label)
    if len(id_of) >= mask_rules.SAVED_VOID:
        raise DataError(
            f"{name}: its video has {len(id_of)} objects, which are too many. Split it."
        )
    review.omits_empty |= frame.omits_empty
    if objects.have_overlap(list(regions.values())):
        review.overlapping_files.append(file.name)
    ids = objects.paint_objects([(id_of[key], regions[key]) for key in regions], frame.size)
    mask = (ids > 0) * np.uint8(255)
    if regions and frame.has_holes and not mask.any():
        review.covered_frames.append(name)
    ids[is_void] = mask_rules.SAVED_VOID
    return NamedMask(file, name, mask, ids)


def _prefix_video_folder(name: str, file: Path, source: Path) -> str:
    """Add the video's folder to a mask name: `0007` from `SOURCE/cat/a.json` gives `cat/0007`.

    The name stays if it has a folder already, or if `file` lies directly in `source`.
    """
    stem = name.rpartition("/")[2]
    if roboflow.is_exported(stem):  # Roboflow's names are unique across all folders
        return stem
    if "/" in name or source in (file, file.parent):
        return name
    return "/".join((*_list_video_folders(source, file)[-1:], name))


def _list_video_folders(source: Path, file: Path) -> list[str]:
    """Return the folders between `source` and a file that may name a video: not `annotations`."""
    names = file.relative_to(source).parts[:-1]
    return [name for name in names if folders.KIND_OF.get(name.lower()) not in ("img", "gt")]


def _parse_label_studio_classes(files: Sequence[Path], review: LabelReview) -> dict[Path, str]:
    """Return file -> class for the masks whose names come from Label Studio.

    The names contain `CONTROL-CLASS`, where CONTROL names the drawing tool. Both parts may have
    hyphens, so `my-brush-cat` is ambiguous. It gives the class `brush-cat`, unless all files have
    `my-brush`, and only this split gives a class that the user has selected.
    """
    layers = {}
    for file in files:
        if task := LABEL_STUDIO_NAME.fullmatch(file.stem):
            layers[file] = task["layer"].split("-")
    candidates = [{file: "-".join(words[1:]) for file, words in layers.items()}]
    for length in range(2, min(map(len, layers.values()), default=0)):
        if len({tuple(words[:length]) for words in layers.values()}) == 1:
            candidates.append({file: "-".join(words[length:]) for file, words in layers.items()})
    selected_classes = set(map(normalise_label, review.selected_classes))
    for labels in candidates:
        if selected_classes & set(map(normalise_label, labels.values())):
            return labels
    return candidates[0]


def _read_class_images(files: Sequence[Path], source: Path, review: LabelReview) -> NamedMasks:
    """Yield mask images reduced to the classes of `--class`; nothing without that option.

    Label Studio has the class in the file name. PASCAL VOC has class colours in `labelmap.txt`.
    """
    if not review.selected_classes:
        return
    colours: dict[str, list[int]] = {}
    for file in files:
        if file.name != "labelmap.txt":  # rows of CLASS:R,G,B
            continue
        rows = [row.split(":") for row in text.read_text(file).splitlines() if row[:1] != "#"]
        colours |= {row[0]: [int(n) for n in row[1].split(",")] for row in rows if len(row) > 1}
    labels = _parse_label_studio_classes(files, review)
    for file in filter(is_mask_image, files):
        if file in labels:
            # a task with other classes only is labelled too, and keeps its place in the order
            levels = mask_decoding.read_soft_mask(file, mask_decoding.WHITE_ON_BLACK)
            if labels[file] not in review:
                levels = np.zeros_like(levels)
            yield NamedMask(file, _prefix_video_folder(file.stem, file, source), levels)
        elif colours and file.parent.name != "SegmentationObject":
            with images.opened(file, io.BytesIO(read_bytes(file))) as image:
                pixels = np.array(image.convert("RGB"))
            selected_colours = [colour for label, colour in colours.items() if label in review]
            ids = np.zeros(pixels.shape[:2], np.uint16)
            for number, colour in enumerate(selected_colours, 1):
                ids[(pixels == colour).all(axis=2)] = number
            mask = (ids > 0).astype(np.uint8) * 255
            yield NamedMask(file, _prefix_video_folder(file.stem, file, source), mask, ids)


def _read_arrays(
    footage: Footage, files: Sequence[Path], source: Path, review: LabelReview
) -> NamedMasks:
    """Yield the masks in files of numpy: (H, W) or (object, H, W) of a frame, or (frame, H, W)."""
    labels = _parse_label_studio_classes(files, review)
    files = [file for file in files if file.suffix.lower() in ARRAY_SUFFIXES]
    frame_files = _select_frame_files(files, footage)
    for file in files:
        arrays = _load_arrays(file)
        for key, array in arrays.items():
            stem = file.stem if len(arrays) == 1 else key
            levels = _array_to_levels(file, array)
            if file in labels and labels[file] not in review:
                levels = np.zeros_like(levels)
            if levels.ndim == 2 or (file in frame_files and len(arrays) == 1):
                yield _merge_object_layers(
                    file, _prefix_video_folder(stem, file, source), levels, review
                )
            elif not _belongs_to_other_video(stem, source, footage):
                for position, mask in enumerate(levels):
                    yield NamedMask(file, f"{stem}/{POSITION_NAME.format(position)}", mask)


def _load_arrays(file: Path) -> Mapping[str, NDArray[Any]]:
    try:
        return numpy_files.load_arrays(file)
    except (ValueError, OSError, EOFError, BadZipFile) as error:
        raise DataError(f"{file}: not an array of numbers. Save it with numpy.save.") from error


def _belongs_to_other_video(name: str, source: Path, footage: Footage) -> bool:
    """Return whether the masks called `name` in `source` are those of a video that is not read."""
    return name in footage.neighbours and name != source.stem


def _select_frame_files(files: Sequence[Path], footage: Footage) -> set[Path]:
    """Return the arrays that are named like frames: numbered, and none of them like a video."""
    by_folder: dict[Path, list[Path]] = {}
    for file in files:
        by_folder.setdefault(file.parent, []).append(file)
    frame_files: set[Path] = set()
    for folder_files in by_folder.values():
        stems = [file.stem for file in folder_files]
        is_series = len(stems) > 1 and len(frame_names.parse_frame_numbers(stems)) == len(stems)
        is_numbered = is_series or all(
            stem in footage.videos_by_frame or stem.isdecimal() for stem in stems
        )
        if is_numbered and not footage.filter_video_names(stems):
            frame_files.update(folder_files)
    return frame_files


def _merge_object_layers(
    file: Path, name: str, layers: NDArray[Any], review: LabelReview
) -> NamedMask:
    """Return one frame's mask from an array (H, W), or (N, H, W) with a layer for each object."""
    if layers.ndim == 2:
        return NamedMask(file, name, layers)
    if len(layers) == 1 and layers.max() > 1 and layers.max() != 255:  # the values are object IDs
        return NamedMask(file, name, layers[0])
    threshold = mask_decoding.THRESHOLD if layers.max(initial=0) > mask_decoding.THRESHOLD else 0
    regions = [np.flatnonzero(layer > threshold) for layer in layers]
    if objects.have_overlap(regions):
        review.overlapping_files.append(file.name)
    ids = objects.paint_objects(enumerate(regions, 1), layers.shape[1:])
    return NamedMask(file, name, (ids > 0).astype(np.uint8) * 255, ids)


def _array_to_levels(file: Path, array: NDArray[Any]) -> NDArray[Any]:
    """Return masks in an array as grey levels (H, W) or (frame, H, W)."""
    if array.ndim == 4 and 1 in (array.shape[1], array.shape[3]):
        array = array.squeeze(1 if array.shape[1] == 1 else 3)
    is_numeric = array.dtype.kind in "buif"
    largest = array.max(initial=0) if is_numeric else -1  # -1 fails the check below
    if array.ndim not in (2, 3) or not 0 <= largest <= objects.MAX_ID or array.min(initial=0) < 0:
        raise DataError(
            f"{file}: expected masks as (frame, height, width), with numbers from 0 to "
            f"{objects.MAX_ID}, got {array.dtype} {array.shape}."
        )
    if array.dtype.kind == "b" or (array.dtype.kind == "f" and largest <= 1):
        array = array * 255.0
    return np.rint(array).astype(np.uint8 if largest <= 255 else np.uint16)


def _read_mask_videos(
    footage: Footage, files: Sequence[Path], source: Path, _: LabelReview
) -> NamedMasks:
    """Yield the frames of videos that show masks."""
    suffixes = images.VIDEO_SUFFIXES | stacks.SUFFIXES
    for file in files:
        if file.suffix.lower() not in suffixes:
            continue
        frames = _decode_masks(file)
        first_frames = list(islice(frames, 2))
        if len(first_frames) == 1:  # a GIF for each frame
            name = _prefix_video_folder(file.stem, file, source)
            yield NamedMask(file, name, first_frames[0], is_noisy=True)
        elif not _belongs_to_other_video(file.stem, source, footage):
            for position, mask in enumerate(chain(first_frames, frames)):
                name = f"{file.stem}/{POSITION_NAME.format(position)}"
                yield NamedMask(file, name, mask, is_noisy=True)


def _decode_masks(file: Path) -> Iterator[NDArray[np.uint8]]:
    """Yield the frames of a mask video: (H, W), or (H, W, 3) if they have colours."""
    for frame in video.frames(file):
        is_grey = int(np.ptp(frame, axis=2).max()) <= MAX_GREY_SPREAD
        yield np.ascontiguousarray(frame[..., 1] if is_grey else frame)
