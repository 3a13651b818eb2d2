"""Place the masks that are named by their position in a video, as by CVAT and Label Studio.

The entry point is `place_masks`. In all functions, `names` are the frame names in order, and
`location` is the video's path or URL.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from vsodpipe.datasets.discovery.locations import VOC_CLASS_FOLDER
from vsodpipe.datasets.importing.annotations import annotation_masks, label_studio
from vsodpipe.datasets.importing.annotations.cvat import CVAT_FRAME_NAME
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError

_POSITION = re.compile(r"position-(\d+)")
"""Names that `annotation_masks` gives to masks of which only the position is known."""
_CVAT_POSITION = re.compile(r"cvat-(\d+)")
"""Names that `annotation_masks` gives to the masks of CVAT's tracks."""
_CVAT_FRAME = re.compile(r"frame_(\d{6})")
"""Names that CVAT gives to the frames of a video, by position."""


def has_positions(
    location: str, names: Collection[str], masks: Sequence[Path], is_cvat_video: bool
) -> bool:
    """Return whether `masks` are named by position or task, and not after their frames.

    `is_cvat_video` is that of their `FileSet`.
    """
    if is_cvat_video and _are_named_by_ffmpeg(names):
        return True
    stems = {mask.stem for mask in masks}
    if any(map(label_studio.LABEL_STUDIO_NAME.fullmatch, stems)):
        return True
    if all(map(_CVAT_POSITION.fullmatch, stems)) or all(map(_POSITION.fullmatch, stems)):
        return True
    is_first_mask = len(masks) == 1 and _is_named_like_video(masks[0], location)
    return stems.isdisjoint(names) and (is_first_mask or all(map(is_named_by_cvat, masks)))


def place_masks(
    location: str, names: Sequence[str], masks: Sequence[Path]
) -> tuple[dict[Path, int], list[str]]:
    """Return the position of each mask in use, and notes on what was assumed.

    Requires `has_positions`. A mask without a frame gets a position behind the last frame.
    """
    if len(masks) == 1 and _is_named_like_video(masks[0], location):
        return {masks[0]: 0}, [
            f"{masks[0].name} is named like the video, and is of its first frame"
        ]
    matches = {mask: label_studio.LABEL_STUDIO_NAME.fullmatch(mask.stem) for mask in masks}
    if tasks := {mask: match for mask, match in matches.items() if match}:
        positions, notes = _find_task_positions(location, names, tasks)
        return {mask: len(names) for mask in masks if mask not in tasks} | positions, notes
    if all(_CVAT_POSITION.fullmatch(mask.stem) for mask in masks):
        return dict.fromkeys(masks, len(names)) | _find_cvat_positions(names, masks), []
    is_cvat = all(map(is_named_by_cvat, masks))
    notes = ["frame_000000 of CVAT is taken as the first frame"] if is_cvat else []
    return {mask: int(mask.stem[-6:]) for mask in masks}, notes  # both end with six digits


def _are_named_by_ffmpeg(names: Collection[str]) -> bool:
    """Return whether frames have names like those of CVAT, but count from 1."""
    return {*names} == {CVAT_FRAME_NAME.format(n + 1) for n in range(len(names))}


def is_named_by_cvat(mask: Path) -> bool:
    """Return whether a mask is called like `frame_000007`, and comes from a labelling tool."""
    is_from_export = mask.parent.name == VOC_CLASS_FOLDER or annotation_masks.FOLDER in mask.parts
    return is_from_export and _CVAT_FRAME.fullmatch(mask.stem) is not None


def _is_named_like_video(mask: Path, location: str) -> bool:
    """Return whether a mask is `cat.png` for the video `cat.mp4` or `cat/video.mp4`."""
    video = Path(location)
    return mask.stem in (video.stem, video.parent.name if folders.is_inner_name(video) else None)


def _find_task_positions(
    location: str, names: Sequence[str], tasks: Mapping[Path, re.Match[str]]
) -> tuple[dict[Path, int], list[str]]:
    """Return the frame position of Label Studio's masks, and notes on what was assumed.

    Label Studio calls each image a task, and `tasks` has the parsed file name of each mask. The
    n-th task is taken as the n-th frame. Of several annotations of a task, the last one counts.
    """
    numbers = {mask: (int(name["task"]), int(name["annotation"])) for mask, name in tasks.items()}
    last_annotations = dict(sorted(numbers.values()))  # task -> its highest annotation
    if len(last_annotations) != len(names):
        raise DataError(
            f"{location}: Label Studio names masks by task, not by frame, and there are "
            f"{len(last_annotations)} tasks for {len(names)} frames. Export them as JSON, which "
            "has the names of the frames, and import that file."
        )
    order = {pair: position for position, pair in enumerate(last_annotations.items())}
    positions = {mask: order[pair] for mask, pair in numbers.items() if pair in order}
    notes = ["the tasks of Label Studio are taken in the order of the frames"]
    if len(positions) < len(tasks):
        notes.append("of several annotations of a task, the last one is used")
    return positions, notes


def _find_cvat_positions(names: Sequence[str], masks: Sequence[Path]) -> dict[Path, int]:
    """Return the index in `names` for each mask of CVAT's tracks.

    The mask `cvat-000010` normally has the index 10. But CVAT may have exported only some frames of
    the video, and then the mask belongs to the frame called `frame_000010`.
    """
    positions = {mask: int(mask.stem.removeprefix("cvat-")) for mask in masks}
    numbers = [int(match[1]) for name in names if (match := _CVAT_FRAME.fullmatch(name))]
    if len(numbers) < len(names) or _are_named_by_ffmpeg(names):
        return positions
    position_of = {number: position for position, number in enumerate(numbers)}
    return {
        mask: position_of[number] for mask, number in positions.items() if number in position_of
    }
