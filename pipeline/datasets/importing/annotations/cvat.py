"""Parse the XML export of the labelling tool CVAT. The entry point is `read_cvat`.

An export has shapes on named images, or tracks: the shapes of one object through a video. Only
objects of the given `classes` are foreground.
"""

from collections.abc import Container, Iterable
from functools import partial
from pathlib import PurePosixPath
from xml.etree import ElementTree

from vsodpipe.datasets.importing.annotations import image_names
from vsodpipe.datasets.importing.annotations.export_shapes import (
    ExportFrames,
    ellipse_to_polygon,
    make_object_name,
    parse_polygon,
)
from vsodpipe.datasets.importing.annotations.image_names import AmbiguousExportError
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.datasets.importing.annotations.rle import decode_rle

CVAT_SHAPES = ("polygon", "ellipse", "mask")
CVAT_FRAME_NAME = "frame_{:06d}"
"""What CVAT calls the frame of a video at this position, from 0."""


def are_video_frames(images: Iterable[tuple[object, str]], first_id: int) -> bool:
    """Return whether the (ID, name) of each image of an export is that of a frame of a video.

    Uploaded images may have such names too, but those of FFmpeg are one higher than their position.
    """
    return all(
        str(number).isdecimal()
        and PurePosixPath(name).stem == CVAT_FRAME_NAME.format(int(str(number)) - first_id)
        for number, name in images
    )


def read_cvat(export: ElementTree.Element, classes: Container[str]) -> ExportFrames:
    """Yield the frames of `annotations.xml`: images by name, and tracks by position."""
    names = image_names.assign_frame_names(image.attrib["name"] for image in export.iter("image"))
    ids_and_names = ((image.get("id"), image.attrib["name"]) for image in export.iter("image"))
    is_cvat_video = are_video_frames(ids_and_names, first_id=0)
    for image in export.iter("image"):
        frame = LabelledFrame(int(image.attrib["height"]), int(image.attrib["width"]), classes)
        frame.is_cvat_video = is_cvat_video
        for shape in sorted(image, key=_get_z_order):
            _add_cvat_shape(
                frame, shape, make_object_name(shape.get("label", ""), shape.get("group_id"))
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
                shapes.append((shape, make_object_name(track.attrib["label"], f"track {number}")))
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
        frame.add_polygons(label, parse_polygon(pairs))
    elif shape.tag == "ellipse":
        x, y, radius_x, radius_y = (float(values[key]) for key in ("cx", "cy", "rx", "ry"))
        rotation = float(values.get("rotation", 0))
        frame.add_polygons(label, ellipse_to_polygon((x, y), (radius_x, radius_y), rotation))
    elif shape.tag == "mask":
        left, top, width, height = (int(values[k]) for k in ("left", "top", "width", "height"))
        runs = [int(run) for run in values["rle"].split(",")]
        decode = partial(decode_rle, runs, height, width, by_column=False)
        frame.add_patch(label, decode, (height, width), left, top)
