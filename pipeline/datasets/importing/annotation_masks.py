"""Convert annotations to mask images: exports of labelling tools, mask videos and arrays.

They are written to a temporary folder, as `VIDEO/FRAME.tif`, and then imported like other masks.
"""

import io
import re
from collections import Counter
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import chain, islice
from pathlib import Path
from typing import Any, NamedTuple
from zipfile import BadZipFile

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from vsodpipe.datasets import file_tree, folders, frame_names, masks, objects, roboflow
from vsodpipe.datasets.importing import label_files, mask_rules, yolo
from vsodpipe.datasets.importing.label_files import POSITION_NAME
from vsodpipe.errors import DataError, few
from vsodpipe.io import archive, images, numpy_files, stacks, text, video
from vsodpipe.io.files import read_bytes, replace_atomically
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.runtime.progress import Reporter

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

    name: str
    """Its path without a suffix."""
    pixels: NDArray[Any]
    """(H, W) or (H, W, 3)."""
    object_ids: objects.IDs | None = None
    """Those of an export, whose `pixels` are white on black."""


NamedMasks = Iterator[NamedMask]


@dataclass(frozen=True)
class Footage:
    """What is known about the videos that get masks."""

    places: Container[Path]
    """Their files or folders, which are no masks."""
    videos: Sequence[str]
    frames: Container[str]
    """The names of all frames that are files."""
    find_size: Callable[[Path], tuple[int, int] | None]
    """Returns (height, width) of the frame of a label file; None if that is of no video."""


@dataclass(frozen=True)
class ClassFilter:
    """The classes that the user has chosen; all if there are none."""

    chosen: Sequence[str] = ()
    seen: set[str] = field(default_factory=set)
    """Classes in the files."""
    untracked: set[str] = field(default_factory=set)
    """Those of which a frame has several shapes without the ID of a track."""
    covered: list[str] = field(default_factory=list)
    """Frames in which shapes of the background hide all objects."""

    def __contains__(self, label: object) -> bool:
        self.seen.add(str(label))
        return not self.chosen or _normalise_label(str(label)) in map(_normalise_label, self.chosen)

    def check(self, source: Path, reporter: Reporter) -> None:
        """Report the classes in `source`. Raises DataError if none of the chosen ones is there."""
        seen = sorted(self.seen - {""})
        chosen = set(map(_normalise_label, self.chosen))
        if chosen and chosen.isdisjoint(map(_normalise_label, seen)):
            classes = f"only {few(seen)}" if seen else "no names of classes"
            raise DataError(f"--class {' '.join(self.chosen)}: {source} has {classes}.")
        if len(seen) > 1 and not self.chosen:
            reporter.say(f"note: {source}: objects of {few(seen)}. To use only one, add --class.")
        if self.covered:
            reporter.warn(
                f"{source}: shapes of the background hide all objects in {few(self.covered)}. "
                "Move these shapes below the objects, or delete them."
            )
        if self.untracked:
            reporter.say(
                f"note: {source}: shapes of {few(sorted(self.untracked))} have no track or group, "
                "so those of one class get one object ID."
            )


def _normalise_label(label: str) -> str:
    return text.make_name_key(label).casefold()


def convert_annotations(
    source: Path,
    target: Path,
    chosen: Sequence[str],
    reporter: Reporter,
    footage: Footage,
    beside: bool,
) -> Path | None:
    """Return a folder of mask images for `source`: a folder, an archive or a file.

    That is a folder itself if it has such images, else `target`. Only objects of the `chosen`
    classes are foreground; all if there are none. Unread label files are reported. In a folder
    `beside` the frames, only exports of labelling tools are masks; the result is None if it has
    none. Raises DataError for a damaged file, and for classes that `source` does not have.
    """
    if source.suffix.lower() not in ARRAY_SUFFIXES and archive.is_archive(source):  # npz is a zip
        # imported masks may be links, so no other archive may take its place
        name = f"masks-{archive.strip_suffixes(source)}-{compute_digests([source])[0][-8:]}"
        archive.extract_archive(source, target.parent.with_name(name), reporter)
        source = target.parent.with_name(name)
    if source.is_file():
        files = [source]
    elif beside:
        files = folders.list_entries(source)
    else:
        tree = file_tree.scan_folder(source)
        files = [source / (folder + name) for folder, names in tree.items() for name in names]
    files = sorted(file for file in files if file not in footage.places)
    classes = ClassFilter(chosen)
    unread: dict[Path, str] = {}
    has_masks = not beside and any(map(_is_mask, files))
    others = (_read_class_images, partial(_read_arrays, footage), _read_mask_videos)
    readers: list[Callable[[Sequence[Path], Path, ClassFilter], NamedMasks]] = [
        partial(_read_label_exports, footage, unread, not beside and not has_masks),
        *(() if beside else others[:1] if has_masks else others),
        *(() if has_masks else [partial(_read_yolo, footage, unread)]),
    ]
    for reader in readers:
        named_masks = reader(files, source, classes)
        if first := next(named_masks, None):
            with replace_atomically(target) as draft:
                draft.mkdir()
                for mask in chain([first], named_masks):
                    _write_mask(draft, mask, ".webp" if reader is _read_mask_videos else ".tif")
                classes.check(source, reporter)
            _report_unread(unread, reporter)
            return target
    if not beside and not has_masks:
        tables = (file for file in files if file.suffix.lower() in TABLE_SUFFIXES)
        unread |= {file: _explain_table(file) for file in tables}
    _report_unread(unread, reporter)
    if chosen:
        classes.check(source, reporter)
    return None if beside else source


def _explain_table(file: Path) -> str:
    """Return why a table among the labels gives no masks."""
    if VIA_COLUMN in read_bytes(file)[:VIA_HEADER_BYTES]:
        return (
            "a table of VIA, such as MoCA's, whose boxes are not masks; use MoCA-Mask, or draw "
            "polygons and export them as COCO"
        )
    return "tables have no masks; export the labels as COCO, or save them as PNG"


def _report_unread(reasons: dict[Path, str], reporter: Reporter) -> None:
    for reason in filter(None, dict.fromkeys(reasons.values())):
        files = [str(file) for file, own in reasons.items() if own == reason]
        reporter.warn(f"{few(files, 3)}: not read: {reason}.")


def _is_mask(file: Path) -> bool:
    """Return whether a file is a mask image, not a frame that an export also has."""
    is_image = file.suffix.lower() in images.IMAGE_SUFFIXES
    return is_image and folders.guess_kind(file.parent) != "img" and not stacks.is_stack(file)


def _write_mask(folder: Path, named: NamedMask, suffix: str) -> None:
    """Write a mask; several of the same frame are joined.

    The import links PNG, but copies TIFF, so this file can be deleted afterwards. WebP is lossless
    here, but counts as lossy: the levels in compressed videos are noise.
    """
    file = folder / (named.name + suffix)
    file.parent.mkdir(parents=True, exist_ok=True)
    mask = named.pixels
    if named.object_ids is not None:
        mask_rules.save_object_ids(file, named.object_ids)
    if file.exists():
        mask = np.maximum(mask, masks.read_soft_mask(file, masks.WHITE_ON_BLACK))
    buffer = io.BytesIO()
    if suffix == ".webp":
        Image.fromarray(mask).save(buffer, "WEBP", lossless=True)
    else:
        Image.fromarray(mask).save(buffer, "TIFF", compression="tiff_deflate")
    file.write_bytes(buffer.getvalue())


_ObjectNumbers = dict[str, dict[label_files.ObjectName, int]]
"""Folder of a video -> the ID of each of its objects, in the order of their appearance."""


def _read_label_exports(
    footage: Footage,
    unread: dict[Path, str],
    are_labels: bool,
    files: Sequence[Path],
    source: Path,
    classes: ClassFilter,
) -> NamedMasks:
    """Yield the masks in the exports of labelling tools; `unread` gets the files without any."""
    numbers: _ObjectNumbers = {}
    for file in (file for file in files if file.suffix.lower() in LABEL_SUFFIXES):
        frame = None
        for name, frame in label_files.read_export(file, classes):
            if isinstance(name, int):
                # every export is called annotations.xml, so its folder tells the video
                inside = [] if file == source else _list_video_folders(source, file)
                name = "/".join((*inside[-1:], file.stem, CVAT_POSITION_NAME.format(name)))
            yield _number_objects(_prefix_video_folder(name, file, source), frame, numbers, classes)
        if frame is None:
            is_label_file = are_labels or file.stem in footage.frames
            unread[file] = label_files.explain_unread(file, is_label_file)


def _read_yolo(
    footage: Footage,
    unread: dict[Path, str],
    files: Sequence[Path],
    source: Path,
    classes: ClassFilter,
) -> NamedMasks:
    """Yield the masks in YOLO's label files; `unread` gets the files without any."""
    numbers: _ObjectNumbers = {}
    read_names = cache(yolo.read_class_names)
    for file in (file for file in files if file.suffix.lower() == yolo.SUFFIX):
        rows = yolo.read_rows(file)
        if rows is None and file.stem in footage.frames:
            read_names(file.parent)  # which may tell more
            unread[file] = "expected YOLO's rows of a class and a polygon, with x and y in 0..1"
        elif rows and not yolo.has_polygons(rows):
            unread[file] = "only boxes; export YOLO's labels for segmentation"
        elif rows and (size := footage.find_size(file)):
            frame = yolo.render_rows(rows, size, read_names(file.parent), classes)
            if not all(yolo.has_polygons([row]) for row in rows):
                unread[file] = "the rows that are only boxes, so the masks lack these objects"
            name = _prefix_video_folder(file.stem, file, source)
            yield _number_objects(name, frame, numbers, classes)
        elif rows:
            unread[file] = "named like no frame or video that is imported"


def _number_objects(
    name: str, frame: label_files.LabelledFrame, numbers: _ObjectNumbers, classes: ClassFilter
) -> NamedMask:
    """Return the mask of a frame with the IDs that its objects have in their video."""
    ids = numbers.setdefault(name.rpartition("/")[0], {})
    table = [0, *(ids.setdefault(own, len(ids) + 1) for own in frame.names)]
    if len(ids) >= mask_rules.SAVED_VOID:
        raise DataError(f"{name}: its video has {len(ids)} objects, which are too many. Split it.")
    classes.untracked.update(
        own.label for own, count in Counter(frame.names).items() if count > 1 and not own.track
    )
    mask = frame.mask
    if frame.names and frame.has_holes and not mask.any():
        classes.covered.append(name)
    table.append(mask_rules.SAVED_VOID)  # the last, as VOID_SHAPE is -1
    return NamedMask(name, mask, np.array(table, np.uint16)[frame.shapes])


def _prefix_video_folder(name: str, file: Path, source: Path) -> str:
    """Return the path of a mask: in the folder of its video, if the name or `file` has one."""
    if roboflow.is_exported(stem := name.rpartition("/")[2]):  # unique, in whichever split
        return stem
    if "/" in name or source in (file, file.parent):
        return name
    return "/".join((*_list_video_folders(source, file)[-1:], name))


def _list_video_folders(source: Path, file: Path) -> list[str]:
    """Return the folders between `source` and a file that may name a video: not `annotations`."""
    names = file.relative_to(source).parts[:-1]
    return [name for name in names if folders.KIND_OF.get(name.lower()) not in ("img", "gt")]


def _parse_task_classes(files: Sequence[Path], classes: ClassFilter) -> dict[Path, str]:
    """Return the class of each mask among `files` that Label Studio has named.

    Control and class may both contain hyphens. The name of the control ends at the first one,
    unless only a longer name, which all files share, leaves a chosen class.
    """
    layers = {
        f: task["layer"].split("-") for f in files if (task := LABEL_STUDIO_NAME.fullmatch(f.stem))
    }
    candidates = [{file: "-".join(words[1:]) for file, words in layers.items()}]
    for length in range(2, min(map(len, layers.values()), default=0)):
        if len({tuple(words[:length]) for words in layers.values()}) == 1:
            candidates.append({file: "-".join(words[length:]) for file, words in layers.items()})
    chosen = set(map(_normalise_label, classes.chosen))
    fitting = (
        labels for labels in candidates if chosen & set(map(_normalise_label, labels.values()))
    )
    return next(fitting, candidates[0])


def _read_class_images(files: Sequence[Path], source: Path, classes: ClassFilter) -> NamedMasks:
    """Yield the masks of the chosen classes in images: by name, or by the colours of a list."""
    colours: dict[str, list[int]] = {}
    for file in (file for file in files if file.name == "labelmap.txt" and classes.chosen):
        rows = [row.split(":") for row in text.read_text(file).splitlines() if row[:1] != "#"]
        colours |= {row[0]: [int(n) for n in row[1].split(",")] for row in rows if len(row) > 1}
    labels = _parse_task_classes(files, classes)
    for file in filter(_is_mask, files if classes.chosen else ()):
        if file in labels:
            # a task with other classes only is labelled too, and keeps its place in the order
            levels = masks.read_soft_mask(file, masks.WHITE_ON_BLACK)
            levels = levels * (labels[file] in classes)
            yield NamedMask(_prefix_video_folder(file.stem, file, source), levels)
        elif colours and file.parent.name != "SegmentationObject":
            with images.opened(file, io.BytesIO(read_bytes(file))) as image:
                pixels = np.array(image.convert("RGB"))
            chosen = [colour for label, colour in colours.items() if label in classes]
            ids = np.zeros(pixels.shape[:2], np.uint16)
            for number, colour in enumerate(chosen, 1):
                ids[(pixels == colour).all(axis=2)] = number
            mask = (ids > 0).astype(np.uint8) * 255
            yield NamedMask(_prefix_video_folder(file.stem, file, source), mask, ids)


def _read_arrays(
    footage: Footage, files: Sequence[Path], source: Path, classes: ClassFilter
) -> NamedMasks:
    """Yield the masks in files of numpy: (H, W) or (object, H, W) of a frame, or (frame, H, W)."""
    labels = _parse_task_classes(files, classes)
    files = [file for file in files if file.suffix.lower() in ARRAY_SUFFIXES]
    of_frames = _select_frame_files(files, footage)
    for file in files:
        try:
            arrays = numpy_files.load_arrays(file)
        except (ValueError, OSError, EOFError, BadZipFile) as error:
            raise DataError(f"{file}: not an array of numbers. Save it with numpy.save.") from error
        for key, array in arrays.items():
            stem = file.stem if len(arrays) == 1 else key
            levels = _array_to_levels(file, array) * (file not in labels or labels[file] in classes)
            if levels.ndim == 2:
                yield NamedMask(_prefix_video_folder(stem, file, source), levels)
            elif file in of_frames and len(arrays) == 1:
                yield _join_layers(_prefix_video_folder(stem, file, source), levels)
            else:
                for position, mask in enumerate(levels):
                    yield NamedMask(f"{stem}/{POSITION_NAME.format(position)}", mask)


def _select_frame_files(files: Sequence[Path], footage: Footage) -> set[Path]:
    """Return the arrays that are named like frames: numbered, and none of them like a video."""
    by_folder: dict[Path, list[Path]] = {}
    for file in files:
        by_folder.setdefault(file.parent, []).append(file)
    chosen: set[Path] = set()
    for own in by_folder.values():
        stems = [file.stem for file in own]
        is_series = len(stems) > 1 and len(frame_names.parse_frame_numbers(stems)) == len(stems)
        is_numbered = is_series or all(stem in footage.frames or stem.isdecimal() for stem in stems)
        if is_numbered and not frame_names.match_names(footage.videos, stems, stills=True).frames:
            chosen.update(own)
    return chosen


def _join_layers(name: str, layers: NDArray[Any]) -> NamedMask:
    """Return the mask of a frame that has one of `layers` (object, H, W) for each object."""
    if len(layers) == 1 and 1 < layers.max() != 255:  # it has IDs itself
        return NamedMask(name, layers[0])
    ids = np.zeros(layers.shape[1:], np.uint16)
    threshold = masks.THRESHOLD if layers.max(initial=0) > masks.THRESHOLD else 0
    for number, layer in enumerate(layers, 1):
        ids[layer > threshold] = number
    return NamedMask(name, (ids > 0).astype(np.uint8) * 255, ids)


def _array_to_levels(file: Path, array: NDArray[Any]) -> NDArray[Any]:
    """Return masks in an array as grey levels (H, W) or (frame, H, W)."""
    if array.ndim == 4 and 1 in (array.shape[1], array.shape[3]):
        array = array.squeeze(1 if array.shape[1] == 1 else 3)
    largest = array.max(initial=0) if array.dtype.kind in "buif" else -1
    if array.ndim not in (2, 3) or not 0 <= largest <= objects.MAX_ID or array.min(initial=0) < 0:
        raise DataError(
            f"{file}: expected masks as (frame, height, width), with numbers from 0 to "
            f"{objects.MAX_ID}, got {array.dtype} {array.shape}."
        )
    if array.dtype.kind == "b" or (array.dtype.kind == "f" and largest <= 1):
        array = array * 255.0
    return np.rint(array).astype(np.uint8 if largest <= 255 else np.uint16)


def _read_mask_videos(files: Sequence[Path], source: Path, _: ClassFilter) -> NamedMasks:
    """Yield the frames of videos that show masks."""
    suffixes = images.VIDEO_SUFFIXES | stacks.SUFFIXES
    for file in (file for file in files if file.suffix.lower() in suffixes):
        frames = video.frames(file)
        start = list(islice(frames, 2))
        for position, frame in enumerate(chain(start, frames)):
            is_grey = int(np.ptp(frame, axis=2).max()) <= MAX_GREY_SPREAD
            mask = np.ascontiguousarray(frame[..., 1] if is_grey else frame)
            if len(start) == 1:  # a GIF for each frame
                yield NamedMask(_prefix_video_folder(file.stem, file, source), mask)
            else:
                yield NamedMask(f"{file.stem}/{POSITION_NAME.format(position)}", mask)
