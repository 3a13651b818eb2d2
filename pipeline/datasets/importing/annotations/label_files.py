"""Parse the exports of LabelMe, COCO, CVAT, Label Studio, YouTube-VIS and SA-V.

`read_export` detects the format, and yields a `LabelledFrame` for each annotated frame. Objects are
polygons, or bitmaps in several kinds of RLE. Boxes, points and lines are left out.
"""

import base64
import io
import json
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from vsodpipe.datasets.discovery import roboflow
from vsodpipe.datasets.importing.annotations import image_names
from vsodpipe.datasets.importing.annotations.image_names import AmbiguousExportError
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.errors import DataError
from vsodpipe.io import images, text
from vsodpipe.io.files import summarise_error

MAX_BYTES = 2**30
"""Size limit of an export in bytes."""
COCO_TRACK_KEYS = ("track_id", "instance_id", "object_id")
"""What tools add to an annotation, or to its attributes, to follow an object through a video."""
CVAT_SHAPES = ("polygon", "ellipse", "mask")
MAX_COORDINATE = 2**20
"""Largest absolute coordinate of a polygon, in pixels."""
ELLIPSE_VERTICES = 120
"""Vertices of the polygon that approximates an ellipse."""
POSITION_NAME = "position-{:06d}"
"""Name of the mask for the frame at this position, from 0."""
OTHER_FORMAT_REMEDY = (
    "export the labels as COCO or PNG, or read them in Python and call vsodpipe.write_store"
)
SAV_STEP = 4
"""SA-V annotates every fourth frame."""


def _name_object(label: str, *tracks: object) -> ObjectName:
    """Return an object's name from its class and the first of the track IDs that is not None."""
    return ObjectName(label, next((str(track) for track in tracks if track is not None), ""))


ExportFrames = Iterator[tuple[str | int, LabelledFrame]]
"""Pairs of a name and a frame. The name is `VIDEO/FRAME`, `FRAME`, or CVAT's frame number."""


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
            return _read_cvat(export, classes)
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
            return _read_label_studio(export, classes)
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
    except (ValueError, RecursionError, ElementTree.ParseError):
        return None


def _read_labelme(export: dict[str, Any], stem: str, classes: Container[str]) -> ExportFrames:
    """Yield the frame of a file that LabelMe saved beside its image."""
    frame = LabelledFrame(export["imageHeight"], export["imageWidth"], classes)
    for shape in export["shapes"]:
        points = _parse_polygon(shape["points"])
        label = _name_object(shape["label"], shape.get("group_id"))
        kind = shape.get("shape_type") or "polygon"
        if kind == "mask":
            x, y = (round(float(coordinate)) for coordinate in points[0])
            frame.add_bitmap(label, partial(decode_base64_png, shape["mask"]), x, y)
        elif kind == "circle":
            radius = float(np.hypot(*(points[1] - points[0])))
            frame.add_contour(label, _ellipse_to_polygon(points[0], (radius, radius)))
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
    names = image_names.name_frames(image["file_name"] for image in export["images"])
    annotated_ids = {entry["image_id"] for entry in export["annotations"]}
    for image in export["images"]:
        # Roboflow exports only finished images. Other tools also list those that nobody has seen.
        is_finished = roboflow.is_exported(names[image["file_name"]].rpartition("/")[2])
        is_empty = is_finished and bool(objects) and image["id"] not in annotated_ids
        if image["id"] not in objects and not is_empty:
            continue
        frame = LabelledFrame(image["height"], image["width"], classes)
        for entry in objects.get(image["id"], ()):
            shape = entry["segmentation"]
            fields = {**entry, **(entry.get("attributes") or {})}
            label = _name_object(labels[entry["category_id"]], *map(fields.get, COCO_TRACK_KEYS))
            _add_coco_shape(frame, shape, label)
        yield names[image["file_name"]], frame


def _add_coco_shape(frame: LabelledFrame, shape: Any, label: ObjectName) -> None:
    """Add an RLE, or a list of polygons, to `frame`."""
    if isinstance(shape, dict):
        frame.add_bitmap(label, partial(_decode_coco_rle, shape["counts"], *shape["size"]))
    else:
        frame.add_polygons(label, *map(_parse_polygon, shape))


def _read_youtube_vis(export: dict[str, Any], classes: Container[str]) -> ExportFrames:
    """Yield the frames of a YouTube-VIS file. Each object has a shape, or null, in each frame."""
    labels = {category["id"]: category["name"] for category in export["categories"]}
    tracks: dict[Any, list[tuple[ObjectName, list[Any]]]] = {}
    for number, entry in enumerate(export["annotations"] or ()):
        if shapes := entry.get("segmentations"):
            label = _name_object(labels[entry["category_id"]], number)
            tracks.setdefault(entry["video_id"], []).append((label, shapes))
    names = image_names.name_frames(name for v in export["videos"] for name in v["file_names"])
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
            _add_coco_shape(frame, shape or [], _name_object("", track))
        yield f"{video}/{POSITION_NAME.format(number * step)}", frame


def _read_cvat(export: ElementTree.Element, classes: Container[str]) -> ExportFrames:
    """Yield the frames of `annotations.xml`: images by name, and tracks by position."""
    names = image_names.name_frames(image.attrib["name"] for image in export.iter("image"))
    for image in export.iter("image"):
        frame = LabelledFrame(int(image.attrib["height"]), int(image.attrib["width"]), classes)
        for shape in sorted(image, key=_get_z_order):
            _add_cvat_shape(
                frame, shape, _name_object(shape.get("label", ""), shape.get("group_id"))
            )
        if frame.has_objects:
            yield names[image.attrib["name"]], frame
    yield from _read_cvat_tracks(export, classes)


def _read_cvat_tracks(export: ElementTree.Element, classes: Container[str]) -> ExportFrames:
    """Yield the frames of a video on which a track has a shape.

    An entry with `outside="1"` only ends a track, and CVAT adds one after every single shape. It
    does not say that its frame was labelled.
    """
    shapes_by_frame: dict[int, list[tuple[ElementTree.Element, ObjectName]]] = {}
    tasks = set()
    for number, track in enumerate(export.iter("track")):
        for shape in track:
            if shape.tag in CVAT_SHAPES and shape.attrib.get("outside") != "1":
                tasks.add(track.attrib.get("task_id"))
                shapes = shapes_by_frame.setdefault(int(shape.attrib["frame"]), [])
                shapes.append((shape, _name_object(track.attrib["label"], f"track {number}")))
    if not shapes_by_frame:
        return
    if len(tasks) > 1 or len(export.findall("meta/project/tasks/task")) > 1:
        raise AmbiguousExportError("is a project with several videos. Export each task on its own.")
    size_element = next(export.iter("original_size"), None)
    if size_element is None:
        raise AmbiguousExportError(
            "has neither the names nor the size of its frames. Export it as CVAT for images."
        )
    height, width = (int(size_element.findtext(side, "")) for side in ("height", "width"))
    for position, shapes in sorted(shapes_by_frame.items()):
        frame = LabelledFrame(height, width, classes)
        for shape, label in sorted(shapes, key=lambda pair: _get_z_order(pair[0])):
            _add_cvat_shape(frame, shape, label)
        yield position, frame


def _get_z_order(shape: ElementTree.Element) -> int:
    return int(shape.get("z_order", 0))


def _add_cvat_shape(frame: LabelledFrame, shape: ElementTree.Element, label: ObjectName) -> None:
    """Add a CVAT shape to `frame`; shapes that are not in CVAT_SHAPES are ignored."""
    values = shape.attrib
    if shape.tag == "polygon":
        pairs = (point.split(",") for point in values["points"].split(";"))
        frame.add_polygons(label, _parse_polygon(pairs))
    elif shape.tag == "ellipse":
        x, y, radius_x, radius_y = (float(values[key]) for key in ("cx", "cy", "rx", "ry"))
        rotation = float(values.get("rotation", 0))
        frame.add_polygons(label, _ellipse_to_polygon((x, y), (radius_x, radius_y), rotation))
    elif shape.tag == "mask":
        left, top, width, height = (int(values[k]) for k in ("left", "top", "width", "height"))
        runs = [int(run) for run in values["rle"].split(",")]
        decode = partial(_decode_rle, runs, height, width, by_column=False)
        frame.add_bitmap(label, decode, left, top)


def _read_label_studio(export: list[Any], classes: Container[str]) -> ExportFrames:
    """Yield the frames of Label Studio's JSON export.

    A task is one image, and a region is a shape on it. Only a task's last annotation counts.
    """
    labelled_tasks = [(task, regions) for task in export if (regions := _list_task_regions(task))]
    locations = [_find_task_image(task, regions) for task, regions in labelled_tasks]
    empty_locations = _list_empty_tasks(export)
    names = image_names.name_frames([*locations, *empty_locations])
    video_sizes = {}
    for location, (_, regions) in zip(locations, labelled_tasks, strict=True):
        frame = None
        for result in regions:
            kind = result.get("type", "")
            shape = result["value"]
            height, width = result["original_height"], result["original_width"]
            frame = frame or LabelledFrame(height, width, classes)
            class_names = shape.get(kind) or [""]
            label = ObjectName(next(iter(class_names)))
            scale = (width / 100, height / 100)  # coordinates are percentages
            if shape.get("format") == "rle":
                frame.add_bitmap(label, partial(_decode_brush_rle, shape["rle"], height, width))
            elif kind.startswith("polygon"):
                frame.add_polygons(label, _parse_polygon(shape["points"]) * scale)
            else:  # an ellipse
                x, radius_x = (shape[key] * width / 100 for key in ("x", "radiusX"))
                y, radius_y = (shape[key] * height / 100 for key in ("y", "radiusY"))
                points = _ellipse_to_polygon((x, y), (radius_x, radius_y), shape.get("rotation", 0))
                frame.add_polygons(label, points)
        if frame:
            video_sizes[names[location].rpartition("/")[0]] = frame.size
            yield names[location], frame
    # An empty task does not state its image size, so take that from another frame of the video.
    for location in empty_locations:
        if size := video_sizes.get(names[location].rpartition("/")[0]):
            yield names[location], LabelledFrame(*size, classes)


def _list_empty_tasks(tasks: Iterable[dict[str, Any]]) -> list[str]:
    """Return the image of each task whose last annotation was submitted without any region."""
    locations = []
    for task in tasks:
        if _get_last_results(task) == []:
            with suppress(AmbiguousExportError):  # the frame then counts as unlabelled
                locations.append(_find_task_image(task, ()))
    return locations


def _get_last_results(task: dict[str, Any]) -> list[dict[str, Any]] | None:
    """Return the results of the last annotation of a task; None if the task has no annotation."""
    entries = [entry for entry in task["annotations"] if not entry.get("was_cancelled")]
    return entries[-1]["result"] if entries else None


def _list_task_regions(task: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the brush strokes, polygons and ellipses in the last annotation of a task."""
    return [
        result
        for result in _get_last_results(task) or ()
        if result.get("value", {}).get("format") == "rle"
        or result.get("type", "").startswith(("polygon", "ellipse"))
    ]


def _find_task_image(task: dict[str, Any], regions: Sequence[dict[str, Any]]) -> str:
    """Return the path or URL of the image on which the `regions` of a task were annotated."""
    fields = {key: value for key, value in task["data"].items() if isinstance(value, str)}
    targets = {region.get("to_name", "image") for region in regions}
    candidates = [fields[key] for key in targets if key in fields]
    if not candidates:
        for value in fields.values():
            if image_names.parse_path(value).suffix.lower() in images.IMAGE_SUFFIXES:
                candidates.append(value)
    if len(candidates) != 1:
        raise AmbiguousExportError(
            f"task {task.get('id', '')} has {len(candidates)} images, not one. Export it as COCO."
        )
    return candidates[0]


def _parse_polygon(numbers: Iterable[Any]) -> NDArray[np.float64]:
    """Return the polygon (n, 2) in `x, y, x, y, ...` or in pairs of these."""
    points = np.array(list(numbers), np.float64).reshape(-1, 2)
    if not np.isfinite(points).all() or np.abs(points).max(initial=0) > MAX_COORDINATE:
        raise ValueError("a polygon far outside of the image")
    return points


def _ellipse_to_polygon(
    centre: Sequence[float], axes: Sequence[float], degrees: float = 0
) -> NDArray[np.float64]:
    """Return the polygon of an ellipse; `axes` are half its width and height."""
    angles = np.linspace(0, 2 * np.pi, ELLIPSE_VERTICES, endpoint=False)
    rotation = np.radians(degrees)
    x, y = centre
    dx = axes[0] * np.cos(angles)
    dy = axes[1] * np.sin(angles)
    return np.column_stack(
        [
            x + dx * np.cos(rotation) - dy * np.sin(rotation),
            y + dx * np.sin(rotation) + dy * np.cos(rotation),
        ]
    )


def _decode_rle(
    runs: Sequence[int], height: int, width: int, *, by_column: bool
) -> NDArray[np.bool_]:
    """Return the bitmap (H, W) whose pixels are `runs` of background and object in turn."""
    if sum(runs) != height * width or min(runs, default=0) < 0:
        raise ValueError(f"runs that do not fill {width}x{height} pixels")
    pixels = np.repeat(np.arange(len(runs)) % 2 == 1, runs)
    return pixels.reshape(width, height).T if by_column else pixels.reshape(height, width)


def _decode_coco_rle(counts: str | Sequence[int], height: int, width: int) -> NDArray[np.bool_]:
    runs = parse_coco_rle(counts) if isinstance(counts, str) else counts
    return _decode_rle(runs, height, width, by_column=True)


def parse_coco_rle(text: str) -> list[int]:
    """Return the run lengths in COCO's compressed RLE string.

    Each character, minus 48, has five bits of a signed number, lowest first, and a sixth bit that
    says whether more follow. From the fourth on, a number is the difference to the run two before.
    """
    runs: list[int] = []
    number = shift = 0
    for character in text:
        code = ord(character) - 48
        number |= (code & 31) << shift
        shift += 5
        if not code & 32:  # the last character of a number
            number -= (code & 16) << (shift - 4)  # extend the sign bit
            runs.append(number + (runs[-2] if len(runs) > 2 else 0))
            number = shift = 0
    return runs


def _decode_brush_rle(code: Sequence[int], height: int, width: int) -> NDArray[np.bool_]:
    """Decode Label Studio's brush format to a bitmap (H, W).

    `code` is a bit stream of RGBA values. Its header has the number of values, the bits per value,
    and four possible widths of a length field. Each chunk then has a flag, a choice of width, a
    length, and either one repeated value or literal values. The alpha channel is the mask.
    """
    bits = "".join(f"{byte:08b}" for byte in code)
    offset = 0

    def read_bits(count: int) -> int:
        nonlocal offset
        offset += count
        return int(bits[offset - count : offset], 2)

    total = read_bits(32)
    value_bits = read_bits(5) + 1
    if total != height * width * 4:
        raise ValueError(f"a brush that does not fill {width}x{height} pixels")
    length_bits = [read_bits(4) + 1 for _ in range(4)]
    values = np.empty(total, np.uint8)
    start = 0
    while start < total:
        is_run = read_bits(1)
        end = start + 1 + read_bits(length_bits[read_bits(2)])
        values[start:end] = (
            read_bits(value_bits) if is_run else [read_bits(value_bits) for _ in range(start, end)]
        )
        start = end
    return values.reshape(height, width, 4)[..., 3] > 0


def decode_base64_png(text: str) -> NDArray[np.bool_]:
    """Return the bitmap in a PNG in base64, as in LabelMe."""
    with Image.open(io.BytesIO(base64.b64decode(text)), formats=["PNG"]) as image:
        return np.array(image.convert("L")) > 0
