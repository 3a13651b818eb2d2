"""Parse the exports of labelling tools: LabelMe, COCO, YouTube-VIS and SA-V.

`read_export` detects the format, and yields a `LabelledFrame` for each annotated frame. It passes
two more formats on to `cvat` and `label_studio`. Objects are polygons, or run-length encoded
bitmaps (RLE). Boxes, points and lines are left out.
"""

import base64
import json
from collections.abc import Container, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import numpy as np

from vsodpipe.datasets.discovery import roboflow
from vsodpipe.datasets.importing.annotations import image_names
from vsodpipe.datasets.importing.annotations.cvat import are_video_frames, read_cvat
from vsodpipe.datasets.importing.annotations.export_shapes import (
    ExportFrames,
    ellipse_to_polygon,
    make_object_name,
    parse_polygon,
)
from vsodpipe.datasets.importing.annotations.image_names import AmbiguousExportError
from vsodpipe.datasets.importing.annotations.label_studio import read_label_studio
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.datasets.importing.annotations.rle import decode_coco_rle, decode_png, read_png_size
from vsodpipe.errors import DataError
from vsodpipe.io import text
from vsodpipe.io.files import summarise_error

MAX_BYTES = 2**30
"""Size limit of an export in bytes."""
COCO_TRACK_KEYS = ("track_id", "instance_id", "object_id")
"""What tools add to an annotation, or to its attributes, to follow an object through a video."""
POSITION_NAME = "position-{:06d}"
"""Name of the mask for the frame at this position, from 0."""
OTHER_FORMAT_REMEDY = (
    "export the labels as COCO or PNG, or read them in Python and call vsodpipe.write_store"
)
SAV_STEP = 4
"""SA-V annotates every fourth frame."""


def read_export(file: Path, classes: Container[str]) -> ExportFrames:
    """Yield the labelled frames in `file`, none if it is not the export of a known tool.

    Only objects of these `classes` are foreground. Raises DataError for a damaged export.
    """
    export = _parse_file(file)
    with wrap_export_errors(file):
        yield from _read_by_format(export, file, classes) or ()


@contextmanager
def wrap_export_errors(file: Path) -> Iterator[None]:
    """Turn errors from parsing or rendering an export into a DataError that names the `file`."""
    try:
        yield
    except AmbiguousExportError as error:
        raise DataError(f"{file}: {error}") from error
    except (KeyError, IndexError, TypeError, ValueError, AttributeError, OverflowError) as error:
        raise DataError(
            f"{file}: damaged export of a labelling tool ({type(error).__name__}: "
            f"{summarise_error(error)}). Export it again."
        ) from error


def _read_by_format(export: Any, file: Path, classes: Container[str]) -> ExportFrames | None:
    """Return the frames in `export`, the parsed `file`; None if the format is unknown."""
    if isinstance(export, ElementTree.Element):
        if export.tag == "annotations" and export.find("meta") is not None:
            return read_cvat(export, classes)
    elif isinstance(export, dict):
        if "shapes" in export and "imageHeight" in export:
            return _read_labelme(export, file.stem, classes)
        if {"images", "annotations", "categories"} <= export.keys():
            return _read_coco(export, classes)
        if {"videos", "annotations", "categories"} <= export.keys():
            return _read_youtube_vis(export, classes)
        if {"masklet", "video_id"} <= export.keys():
            return iter(()) if _has_manual_twin(file) else _read_sav(export, classes)
    elif isinstance(export, list) and export and isinstance(export[0], dict):
        if {"data", "annotations"} <= export[0].keys():
            return read_label_studio(export, classes)
    return None


def explain_unread(file: Path, is_label_file: bool) -> str:
    """Return why `read_export` yields nothing for `file`; empty if no warning is due.

    An unknown format is only reported with `is_label_file`, which says that the file's name or
    folder suggests labels.
    """
    export = _parse_file(file)
    if _read_by_format(export, file, classes=()) is not None:
        if _has_manual_twin(file):
            return "the manual annotations of the video are used instead"
        return "no polygons or masks; boxes, points and lines are not read"
    if not is_label_file:
        return ""
    if export is None:
        return "not valid JSON or XML"
    return f"not in the format of a known labelling tool; {OTHER_FORMAT_REMEDY}"


def _has_manual_twin(file: Path) -> bool:
    """Return whether `file` has SA-V's automatic masks of a video that also has manual ones."""
    manual = file.with_name(file.name.replace("_auto.", "_manual."))
    return manual != file and manual.is_file()


def _parse_file(file: Path) -> Any:
    """Return the content of a JSON or XML file, None if it is neither."""
    content = text.read_text(file, MAX_BYTES)
    try:
        if file.suffix.lower() == ".json":
            return json.loads(content)
        # entities could grow without limit
        return None if "<!ENTITY" in content else ElementTree.fromstring(content)
    except ValueError, RecursionError, ElementTree.ParseError:
        return None


def _read_labelme(export: dict[str, Any], stem: str, classes: Container[str]) -> ExportFrames:
    """Yield the frame of a file that LabelMe saved beside its image."""
    frame = LabelledFrame(export["imageHeight"], export["imageWidth"], classes)
    for shape in export["shapes"]:
        points = parse_polygon(shape["points"])
        label = make_object_name(shape["label"], shape.get("group_id"))
        kind = shape.get("shape_type") or "polygon"
        if kind == "mask":
            x, y = (round(float(coordinate)) for coordinate in points[0])
            png = base64.b64decode(shape["mask"])
            frame.add_patch(label, partial(decode_png, png), read_png_size(png), x, y)
        elif kind == "circle":
            radius = float(np.hypot(*(points[1] - points[0])))
            frame.add_contour(label, ellipse_to_polygon(points[0], (radius, radius)))
        elif kind == "polygon":
            frame.add_contour(label, points)
    if frame.has_objects or not export["shapes"]:
        yield stem, frame


def _read_coco(export: dict[str, Any], classes: Container[str]) -> ExportFrames:
    """Yield the frames of a COCO file, with polygons or RLE."""
    labels = {category["id"]: category["name"] for category in export["categories"]}
    objects: dict[Any, list[Any]] = {}
    for entry in export["annotations"]:
        if entry.get("segmentation"):  # else it is only a box
            objects.setdefault(entry["image_id"], []).append(entry)
    names = image_names.assign_frame_names(image["file_name"] for image in export["images"])
    annotated_ids = {entry["image_id"] for entry in export["annotations"]}
    ids_and_names = ((image["id"], image["file_name"]) for image in export["images"])
    is_cvat_video = are_video_frames(ids_and_names, first_id=1)
    for image in export["images"]:
        # Roboflow exports only finished images. Other tools also list those that nobody has seen.
        is_finished = roboflow.is_exported(names[image["file_name"]].rpartition("/")[2])
        is_empty = is_finished and bool(objects) and image["id"] not in annotated_ids
        if image["id"] not in objects and not is_empty:
            continue
        frame = LabelledFrame(image["height"], image["width"], classes)
        frame.is_cvat_video = is_cvat_video
        for entry in objects.get(image["id"], ()):
            shape = entry["segmentation"]
            fields = {**entry, **(entry.get("attributes") or {})}
            label = make_object_name(
                labels[entry["category_id"]], *map(fields.get, COCO_TRACK_KEYS)
            )
            _add_coco_shape(frame, shape, label)
        yield names[image["file_name"]], frame


def _add_coco_shape(frame: LabelledFrame, shape: Any, label: ObjectName) -> None:
    """Add an RLE, or a list of polygons, to `frame`."""
    if isinstance(shape, dict):
        size = shape["size"]
        frame.add_mask(label, partial(decode_coco_rle, shape["counts"], *size), size)
    else:
        frame.add_polygons(label, *map(parse_polygon, shape))


def _read_youtube_vis(export: dict[str, Any], classes: Container[str]) -> ExportFrames:
    """Yield the frames of a YouTube-VIS file. Each object has a shape, or null, in each frame."""
    labels = {category["id"]: category["name"] for category in export["categories"]}
    tracks: dict[Any, list[tuple[ObjectName, list[Any]]]] = {}
    for number, entry in enumerate(export["annotations"] or ()):
        if shapes := entry.get("segmentations"):
            label = make_object_name(labels[entry["category_id"]], number)
            tracks.setdefault(entry["video_id"], []).append((label, shapes))
    names = image_names.assign_frame_names(
        name for v in export["videos"] for name in v["file_names"]
    )
    for video in export["videos"]:
        if video["id"] not in tracks:
            continue
        for position, name in enumerate(video["file_names"]):
            frame = LabelledFrame(video["height"], video["width"], classes, omits_empty=False)
            for label, shapes in tracks[video["id"]]:
                if shapes[position]:
                    _add_coco_shape(frame, shapes[position], label)
            yield names[name], frame


def _read_sav(export: dict[str, Any], classes: Container[str]) -> ExportFrames:
    """Yield the annotated frames of a video of SA-V; each has an RLE for each object."""
    masklets = export["masklet"]  # for each annotated frame, the RLEs of its objects
    length = int(export.get("video_frame_count", SAV_STEP * len(masklets)))
    step = 1 if length == len(masklets) else SAV_STEP
    if abs(length - step * len(masklets)) > step:
        raise AmbiguousExportError(
            f"has masks for {len(masklets)} of {length} frames, expected them for all or for "
            "every fourth. Save them as images with the numbers of their frames."
        )
    video = image_names.parse_path(str(export["video_id"])).name
    if video in ("", ".."):
        raise ValueError("no name of a video")
    first = next((shape for shapes in masklets for shape in shapes if shape), None)
    if first is None:
        return
    height, width = first["size"]
    for number, shapes in enumerate(masklets):
        frame = LabelledFrame(height, width, classes, omits_empty=False)
        for track, shape in enumerate(shapes):
            _add_coco_shape(frame, shape or [], make_object_name("", track))
        yield f"{video}/{POSITION_NAME.format(number * step)}", frame
