"""Convert annotations to mask images: exports of labelling tools, mask videos and NumPy arrays.

`convert_annotations` tries a reader function for each format until one yields masks. If a path
pattern has already told the frame of each file, `read_frame_labels` is used instead. `write_masks`
saves the masks in a temporary folder, as `VIDEO/FRAME.tif`, to be imported like any mask images.

Throughout, `source` is the file or folder with the annotations, `targets` has the videos that need
masks, and `review` selects classes (`label in review`) and collects warnings.
"""

import io
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, islice
from pathlib import Path

import numpy as np
from PIL import Image

from vsodpipe.datasets.importing import mask_objects
from vsodpipe.datasets.importing.annotations import label_files, yolo
from vsodpipe.datasets.importing.annotations.array_masks import (
    ARRAY_SUFFIXES,
    array_to_levels,
    decode_mask_video,
    load_arrays,
    merge_object_layers,
    read_array_masks,
    read_mask_videos,
)
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.label_studio import parse_label_studio_classes
from vsodpipe.datasets.importing.annotations.label_targets import LabelTargets
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame
from vsodpipe.datasets.importing.annotations.named_mask import (
    IdsByVideo,
    NamedMask,
    NamedMasks,
    list_video_folders,
    prefix_video_folder,
    render_frame,
)
from vsodpipe.datasets.importing.annotations.yolo_masks import read_yolo, render_yolo
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import images, text
from vsodpipe.io.files import make_read_error, read_bytes, shorten_location
from vsodpipe.io.video import stacks

FOLDER = "drawn"
"""Name of the temporary folder."""
LABEL_SUFFIXES = (".json", ".xml")
"""Suffixes of the exports of labelling tools."""
TABLE_SUFFIXES = (".csv", ".tsv", ".mat", ".xls", ".xlsx")
"""Suffixes of label files that are not read; mostly, they have boxes."""
VIA_COLUMN = b"spatial_coordinates"
"""A column in the tables of the VGG Image Annotator."""
VIA_HEADER_BYTES = 4096
VOC_CLASS_FILE = "labelmap.txt"
"""The file of PASCAL VOC with rows of CLASS:R,G,B."""
CVAT_POSITION_NAME = "cvat-{:06d}"
"""Name of the mask for the frame with this number in CVAT, which counts a video from 0."""


class OverlappingExportsError(DataError):
    """Two `files` label the same `frame`, as an export and its correction do."""

    files: tuple[Path, Path]
    frame: str


def convert_annotations(
    source: Path,
    files: Sequence[Path],
    target: Path,
    targets: LabelTargets,
    review: LabelReview,
    *,
    is_beside: bool,
) -> dict[Path, Path]:
    """Convert the annotations among `files` to mask images. Raises DataError for a damaged file.

    Args:
        source: The file or folder with the annotations.
        files: The files of `source`.
        target: The folder for the mask images.
        targets: The videos whose masks are rendered.
        review: Selects classes, and collects warnings.
        is_beside: Whether `source` is the folder of the frames or videos themselves. Then only
            exports of labelling tools count.

    Returns:
        Each new mask -> its annotation file. Empty if the files are mask images, or no labels.
    """
    has_mask_images = not is_beside and any(map(is_mask_image, files))
    expects_labels = not is_beside and not has_mask_images
    readers: list[Callable[[Sequence[Path], Path, LabelReview], NamedMasks]] = [
        partial(_read_label_exports, targets, expects_labels, has_mask_images)
    ]
    if not is_beside:
        readers.append(_read_class_images)
    if expects_labels:
        readers += [partial(read_array_masks, targets), partial(read_mask_videos, targets)]
    if not has_mask_images:
        readers.append(partial(read_yolo, targets))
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
    ids_by_video: IdsByVideo = {}
    yolo_files = {file: name for file, name in names.items() if file.suffix.lower() == yolo.SUFFIX}
    yield from render_yolo(yolo_files, size, review)
    for file, name in names.items():
        # Reading two frames is enough to notice a file that has more than one.
        suffix = file.suffix.lower()
        if suffix in LABEL_SUFFIXES:
            frames = (frame for _, frame in label_files.read_export(file, review))
            masks = [render_frame(file, name, f, ids_by_video, review) for f in islice(frames, 2)]
            if not masks:
                review.unread_files[file] = label_files.explain_unread(file, is_label_file=True)
        elif suffix in ARRAY_SUFFIXES:
            arrays = (array_to_levels(file, array) for array in load_arrays(file).values())
            masks = [merge_object_layers(file, name, levels, review) for levels in arrays]
        elif suffix in images.VIDEO_SUFFIXES:
            decoded = islice(decode_mask_video(file), 2)
            masks = [NamedMask(file, name, mask, is_noisy=True) for mask in decoded]
        elif file in yolo_files:
            continue
        else:
            raise DataError(f"{file}: not a known kind of mask; {label_files.OTHER_FORMAT_REMEDY}.")
        if len(masks) > 1:
            raise DataError(f"{file}: has several frames. Remove {{frame}} from the pattern.")
        yield from masks


def write_masks(folder: Path, named_masks: Iterable[NamedMask]) -> dict[Path, Path]:
    """Write masks into `folder`; return each written file with the file that it comes from.

    Raises OverlappingExportsError if two files have a mask of the same name.
    """
    origins: dict[Path, Path] = {}
    for mask in named_masks:
        origin = origins.setdefault(_write_mask(folder, mask), mask.origin)
        if origin != mask.origin:
            raise _make_overlap_error(origin, mask.origin, mask.name)
    return origins


def check_other_versions(export: Path) -> None:
    """Raise OverlappingExportsError if `labels (1).json` labels a frame of `labels.json` too."""
    versions = [
        file
        for file in folders.list_entries(export.parent)
        if file != export and file.suffix == export.suffix and file.stem.startswith(export.stem)
    ]
    if not versions:
        return
    frames = {name for name, _ in label_files.read_export(export, ())}
    for version in versions:
        for name, _ in label_files.read_export(version, ()):
            if name in frames:
                raise _make_overlap_error(version, export, str(name))


def _make_overlap_error(first: Path, second: Path, frame: str) -> OverlappingExportsError:
    error = OverlappingExportsError(
        f"{shorten_location(str(first))} and {shorten_location(str(second))} both label the frame "
        f"{frame}. Remove the one that does not count. If both count, merge them in the labelling "
        "tool."
    )
    error.files, error.frame = (first, second), frame
    return error


def _explain_table(file: Path) -> str:
    """Return why a table among the labels gives no masks."""
    try:
        with file.open("rb") as stream:
            header = stream.read(VIA_HEADER_BYTES)
    except OSError as error:
        raise make_read_error(file, error) from error
    if VIA_COLUMN in header:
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
        mask_objects.save_object_ids(file, named_mask.object_ids)
    if file.exists():
        mask = np.maximum(mask, mask_decoding.read_soft_mask(file, mask_decoding.WHITE_ON_BLACK))
    buffer = io.BytesIO()
    if suffix == ".webp":
        Image.fromarray(mask).save(buffer, "WEBP", lossless=True, exact=True)
    else:
        Image.fromarray(mask).save(buffer, "TIFF", compression="tiff_deflate")
    file.write_bytes(buffer.getvalue())
    return file


def _read_label_exports(
    targets: LabelTargets,
    expects_labels: bool,
    has_mask_images: bool,
    files: Sequence[Path],
    source: Path,
    review: LabelReview,
) -> NamedMasks:
    """Yield the masks that the exports of labelling tools have for the videos of `targets`.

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
            is_label_file = expects_labels or file.stem in targets.urls_by_frame
            review.unread_files[file] = label_files.explain_unread(file, is_label_file)
    if not has_objects and (has_mask_images or any(review.unread_files.values())):
        return  # empty frames alone would hide that the objects are elsewhere
    selected_names = targets.select_masks(list(chain.from_iterable(mask_names_by_file.values())))
    ids_by_video: IdsByVideo = {}
    for file, names in mask_names_by_file.items():
        if selected_names.isdisjoint(names):
            continue
        for name, frame in _list_export(file, source, review):
            if name in selected_names:
                yield render_frame(file, name, frame, ids_by_video, review)


def _list_export(
    file: Path, source: Path, review: LabelReview
) -> Iterator[tuple[str, LabelledFrame]]:
    """Yield the frames of an export below `source`, each with the path of its mask."""
    for name, frame in label_files.read_export(file, review):
        if isinstance(name, int):
            # every export is called annotations.xml, so its folder tells the video
            video_folders = [] if file == source else list_video_folders(source, file)
            name = "/".join((*video_folders[-1:], file.stem, CVAT_POSITION_NAME.format(name)))
        yield prefix_video_folder(name, file, source), frame


def _read_class_images(files: Sequence[Path], source: Path, review: LabelReview) -> NamedMasks:
    """Yield mask images reduced to the classes of `--class`; nothing without that option.

    Label Studio has the class in the file name. PASCAL VOC has class colours in `labelmap.txt`.
    """
    if not review.selected_classes:
        return
    colours: dict[str, list[int]] = {}
    for file in files:
        if file.name != VOC_CLASS_FILE:
            continue
        rows = [row.split(":") for row in text.read_text(file).splitlines() if row[:1] != "#"]
        colours |= {row[0]: [int(n) for n in row[1].split(",")] for row in rows if len(row) > 1}
    labels = parse_label_studio_classes(files, review)
    for file in filter(is_mask_image, files):
        if file in labels:
            # a task with other classes only is labelled too, and keeps its place in the order
            levels = mask_decoding.read_soft_mask(file, mask_decoding.WHITE_ON_BLACK)
            if labels[file] not in review:
                levels = np.zeros_like(levels)
            yield NamedMask(file, prefix_video_folder(file.stem, file, source), levels)
        elif colours and file.parent.name != "SegmentationObject":
            with images.opened(file, io.BytesIO(read_bytes(file))) as image:
                pixels = np.array(image.convert("RGB"))
            selected_colours = [colour for label, colour in colours.items() if label in review]
            ids = np.zeros(pixels.shape[:2], np.uint16)
            for number, colour in enumerate(selected_colours, 1):
                ids[(pixels == colour).all(axis=2)] = number
            mask = (ids > 0).astype(np.uint8) * 255
            yield NamedMask(file, prefix_video_folder(file.stem, file, source), mask, ids)
