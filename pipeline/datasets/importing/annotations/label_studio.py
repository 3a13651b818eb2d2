"""Parse the exports of the labelling tool Label Studio.

`read_label_studio` reads a JSON export, in which a task is one image. If masks were exported as
images or arrays instead, `parse_label_studio_classes` reads their classes from the file names.
"""

import re
from collections.abc import Container, Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe.datasets.importing.annotations import image_names
from vsodpipe.datasets.importing.annotations.export_shapes import (
    ExportFrames,
    ellipse_to_polygon,
    parse_polygon,
)
from vsodpipe.datasets.importing.annotations.image_names import AmbiguousExportError
from vsodpipe.datasets.importing.annotations.label_review import LabelReview, normalise_label
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.datasets.importing.annotations.rle import decode_brush_rle
from vsodpipe.io import images

LABEL_STUDIO_NAME = re.compile(
    r"task-(?P<task>\d+)-annotation-(?P<annotation>\d+)-by-(?:[^@]*@)?[^-]*-(?P<layer>.+?)(?:-\d+)?"
)
"""Names of the masks that Label Studio exports as images or arrays; a layer is `CONTROL-CLASS`."""


def read_label_studio(export: list[Any], classes: Container[str]) -> ExportFrames:
    """Yield the frames of Label Studio's JSON export.

    A task is one image, and a region is a shape on it. Only a task's last annotation counts.
    """
    labelled_tasks = [(task, regions) for task in export if (regions := _list_task_regions(task))]
    locations = [_find_task_image(task, regions) for task, regions in labelled_tasks]
    empty_locations = _list_empty_tasks(export)
    names = image_names.assign_frame_names([*locations, *empty_locations])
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
                decode = partial(decode_brush_rle, shape["rle"], height, width)
                frame.add_mask(label, decode, (height, width))
            elif kind.startswith("polygon"):
                frame.add_polygons(label, parse_polygon(shape["points"]) * scale)
            else:  # an ellipse
                x, radius_x = (shape[key] * width / 100 for key in ("x", "radiusX"))
                y, radius_y = (shape[key] * height / 100 for key in ("y", "radiusY"))
                points = ellipse_to_polygon((x, y), (radius_x, radius_y), shape.get("rotation", 0))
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


def parse_label_studio_classes(files: Sequence[Path], review: LabelReview) -> dict[Path, str]:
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
