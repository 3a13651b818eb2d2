"""Guess the frame of each mask from its file name, if the user has given no pattern.

`match_to_frames` first tries `match_by_position`, for masks that CVAT or Label Studio number by
their position in the video. Other masks are matched by frame name or number (`frame_names`). In all
functions, `names` are the frame names in order, and `location` is the video's path or URL.
"""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Literal

from vsodpipe.datasets.discovery.mask_folders import VOC_CLASS_FOLDER
from vsodpipe.datasets.importing.annotations import annotation_masks, label_studio
from vsodpipe.datasets.naming import folders, frame_pairing
from vsodpipe.errors import DataError, counted

Noun = Literal["mask", "file"]
"""The word for the matched files in messages: "mask" for `--masks`, and "file" for `--map`."""

_POSITION = re.compile(r"position-(\d+)")
"""Names that `annotation_masks` gives to masks of which only the position is known."""
_CVAT_POSITION = re.compile(r"cvat-(\d+)")
"""Names that `annotation_masks` gives to the masks of CVAT's tracks."""
_CVAT_FRAME = re.compile(r"frame_(\d{6})")
"""Names that CVAT gives to the frames of a video, by position."""


class SurplusFilesError(DataError):
    """Some masks or maps have a number that no frame has."""


def match_to_frames(
    location: str, names: Sequence[str], masks: Sequence[Path], noun: Noun = "mask"
) -> tuple[dict[str, tuple[Path, ...]], list[str]]:
    """Return the masks of each frame of the video at `location`, and notes on what was assumed.

    Only the names of the files matter. Raises DataError for masks without a frame, and if it is not
    certain which frame they show. With the `noun` "file", the files are those of a map, such as
    edges or flow.
    """
    position_match, notes = match_by_position(location, names, masks, noun)
    matches = position_match or frame_pairing.match_files(names, masks)
    if matches.extra:
        surplus = counted(len(matches.extra), noun, "match")
        raise SurplusFilesError(
            f"{location}: {surplus} no frame by number (first: "
            f"{min(matches.extra)}). The {len(names)} frames are {names[0]} to {names[-1]}. Rename "
            f"or remove these {noun}s."
        )
    if position_match is None and len(matches.files) < len(names):
        _check_leading_numbers(matches, set(names), noun)
    if matches.shift:
        notes.append(f"{matches.describe_shift(noun)}: paired in order")
    mask_groups = [
        files for files in matches.files.values() if len({f.with_suffix("") for f in files}) > 1
    ]
    has_folders = len({mask.parent for mask in masks}) > 1
    # Several masks of a frame are objects if they are in separate folders, or if most frames
    # have several.
    threshold = 0 if has_folders else len(matches.files) / 2
    has_objects = len(mask_groups) > threshold
    if not has_objects and position_match is None:
        matches.require_one_per_frame()  # raises DataError otherwise
    if noun == "file":  # a map is never combined, and the caller counts its missing files
        return matches.files, notes
    if has_objects:
        max_masks = max(map(len, mask_groups))
        notes.append(f"up to {max_masks} masks per frame are combined, such as {mask_groups[0][1]}")
    has_mask = [name in matches.files for name in names]
    mask_count = sum(has_mask)
    if 1 < mask_count < len(names) and all(has_mask[:mask_count]):
        notes.append(f"only the first {mask_count} frames have masks, according to their numbers")
    return matches.files, notes


def _check_leading_numbers(
    matches: frame_pairing.FileMatch[Path], names: set[str], noun: Noun
) -> None:
    """Raise DataError if masks such as `0003_0001.png` were matched to the frame 0001.

    If every mask also begins with the name of a frame, the last number may be an object instead.
    """
    prefix_and_frame = {
        file: (file.stem.rpartition("_")[0], frame)
        for frame, files in matches.files.items()
        for file in files
    }
    all_begin_with_frame = all(
        prefix in names and prefix != file.parent.name
        for file, (prefix, _) in prefix_and_frame.items()
    )
    if all_begin_with_frame:
        for file, (prefix, frame) in prefix_and_frame.items():
            if prefix != frame and file.stem.endswith(f"_{frame}"):
                folder_advice = ", in a folder for each object" if noun == "mask" else ""
                raise DataError(
                    f"{file}: is ambiguous: it may be of frame {frame}, or an object of frame "
                    f"{prefix}. Name {noun}s like their frames{folder_advice}."
                )


def match_by_position(
    location: str, names: Sequence[str], masks: Sequence[Path], noun: Noun = "mask"
) -> tuple[frame_pairing.FileMatch[Path] | None, list[str]]:
    """Match masks that labelling tools number by position or task, not by frame name.

    Returns:
        The match (None if the masks are not named that way), and notes on what was assumed.
    """
    stems = {mask.stem for mask in masks}
    if len(masks) == 1 and stems.isdisjoint(names) and _is_named_like_video(masks[0], location):
        note = f"{masks[0].name} is named like the video, and is taken as its first frame's {noun}"
        return frame_pairing.FileMatch({names[0]: (masks[0],)}, (), 0), [note]
    is_cvat = bool(stems) and stems.isdisjoint(names) and all(map(_is_named_by_cvat, masks))
    notes: list[str] = []
    tasks = {}
    for mask in masks:
        if task := label_studio.LABEL_STUDIO_NAME.fullmatch(mask.stem):
            tasks[mask] = task
    if tasks:
        positions, notes = _find_task_positions(location, names, tasks)
        masks = [mask for mask in masks if mask in positions or mask not in tasks]
    elif stems and all(map(_CVAT_POSITION.fullmatch, stems)):
        positions = _find_cvat_positions(names, masks)
    elif is_cvat or all(map(_POSITION.fullmatch, stems)):
        positions = {mask: int(mask.stem[-6:]) for mask in masks}  # both end with six digits
        notes = ["frame_000000 of CVAT is taken as the first frame"] if is_cvat else []
    else:
        return None, []
    files: dict[str, tuple[Path, ...]] = {}
    for mask, position in sorted(positions.items()):
        if position < len(names):
            files[names[position]] = (*files.get(names[position], ()), mask)
    extra = tuple(mask for mask in masks if positions.get(mask, len(names)) >= len(names))
    return frame_pairing.FileMatch(files, extra, 0), notes


def _is_named_by_cvat(mask: Path) -> bool:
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
    if len(numbers) < len(names) or numbers == list(range(1, len(names) + 1)):  # as from FFmpeg
        return positions
    position_of = {number: position for position, number in enumerate(numbers)}
    return {
        mask: position_of[number] for mask, number in positions.items() if number in position_of
    }
