"""The rules that guess the frame of a mask from its name. Other names take a pattern."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from vsodpipe.datasets.discovery.mask_folders import VOC_CLASS_FOLDER
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError

_POSITION = re.compile(r"position-(\d+)")
_CVAT_POSITION = re.compile(r"cvat-(\d+)")
_CVAT_FRAME = re.compile(r"frame_(\d{6})")
"""Names that CVAT gives to the frames of a video, by position."""


def match_to_frames(
    location: str, names: Sequence[str], masks: Sequence[Path]
) -> tuple[dict[str, tuple[Path, ...]], list[str]]:
    """Return the masks of each frame of the video at `location`, and notes on what was assumed.

    Only the names of the files matter. Raises DataError for masks without a frame, and if it is not
    certain which frame they show.
    """
    numbered, notes = match_by_position(location, names, masks)
    matches = numbered or frame_names.match_files(names, masks)
    if matches.extra:
        raise DataError(
            f"{location}: {len(matches.extra)} masks match no frame by number (first: "
            f"{min(matches.extra)}). The {len(names)} frames are {names[0]} to {names[-1]}. Rename "
            "or remove these masks."
        )
    if numbered is None and len(matches.files) < len(names):
        _check_leading_numbers(matches, set(names))
    if matches.shift:
        notes.append(f"{matches.describe_shift('mask')}: paired in order")
    several = [
        files for files in matches.files.values() if len({f.with_suffix("") for f in files}) > 1
    ]
    has_folders = len({mask.parent for mask in masks}) > 1
    if len(several) > (0 if has_folders else len(matches.files) / 2):  # one per object
        most = max(map(len, several))
        notes.append(f"up to {most} masks per frame are combined, such as {several[0][1]}")
    elif numbered is None:
        matches.require_one_per_frame()
    masked = [name in matches.files for name in names]
    if 1 < sum(masked) < len(names) and all(masked[: sum(masked)]):
        notes.append(f"only the first {sum(masked)} frames have masks, according to their numbers")
    return matches.files, notes


def _check_leading_numbers(matches: frame_names.FileMatch[Path], names: set[str]) -> None:
    """Raise DataError if masks are matched by their last number, but begin with a frame's name."""
    starts = {
        file: (file.stem.rpartition("_")[0], frame)
        for frame, files in matches.files.items()
        for file in files
    }
    if all(start in names and start != file.parent.name for file, (start, _) in starts.items()):
        for file, (start, frame) in starts.items():
            if start != frame and file.stem.endswith(f"_{frame}"):
                raise DataError(
                    f"{file}: is ambiguous: it may be of frame {frame}, or an object of frame "
                    f"{start}. Name masks like their frames, in a folder for each object."
                )


def match_by_position(
    location: str, names: Sequence[str], masks: Sequence[Path]
) -> tuple[frame_names.FileMatch[Path] | None, list[str]]:
    """Match masks that labelling tools number by position or task, not by the names of frames."""
    stems = {mask.stem for mask in masks}
    if len(masks) == 1 and stems.isdisjoint(names) and _is_named_like(masks[0], location):
        note = f"{masks[0].name} is named like the video, and is taken as its first frame's mask"
        return frame_names.FileMatch({names[0]: (masks[0],)}, (), 0), [note]
    # probably by CVAT, for a video whose frames had no names
    is_cvat = bool(stems) and not stems & set(names)
    is_cvat = is_cvat and all(
        _CVAT_FRAME.fullmatch(mask.stem)
        and (mask.parent.name == VOC_CLASS_FOLDER or annotation_masks.FOLDER in mask.parts)
        for mask in masks
    )
    notes: list[str] = []
    if tasks := {
        m: task for m in masks if (task := annotation_masks.LABEL_STUDIO_NAME.fullmatch(m.stem))
    }:
        positions, notes = _place_tasks(location, names, tasks)
        masks = [mask for mask in masks if mask in positions or mask not in tasks]
    elif stems and all(map(_CVAT_POSITION.fullmatch, stems)):
        positions = _place_cvat_frames(names, masks)
    elif is_cvat or all(map(_POSITION.fullmatch, stems)):
        positions = {mask: int(mask.stem[-6:]) for mask in masks}
        notes = ["frame_000000 of CVAT is taken as the first frame"] if is_cvat else []
    else:
        return None, []
    files: dict[str, tuple[Path, ...]] = {}
    for mask, position in sorted(positions.items()):
        if position < len(names):
            files[names[position]] = (*files.get(names[position], ()), mask)
    extra = tuple(mask for mask in masks if positions.get(mask, len(names)) >= len(names))
    return frame_names.FileMatch(files, extra, 0), notes


def _is_named_like(mask: Path, location: str) -> bool:
    video = Path(location)
    return mask.stem in (video.stem, video.parent.name if folders.is_inner_name(video) else None)


def _place_tasks(
    location: str, names: Sequence[str], tasks: Mapping[Path, re.Match[str]]
) -> tuple[dict[Path, int], list[str]]:
    """Return the frame position of Label Studio's masks, and notes on what was assumed.

    Of several annotations of a task, the last one counts, as in JSON exports.
    """
    numbers = {mask: (int(name["task"]), int(name["annotation"])) for mask, name in tasks.items()}
    latest = dict(sorted(numbers.values()))
    if len(latest) != len(names):
        raise DataError(
            f"{location}: Label Studio names masks by task, not by frame, and there are "
            f"{len(latest)} tasks for {len(names)} frames. Export them as JSON, which has the "
            "names of the frames, and import that file."
        )
    order = {pair: position for position, pair in enumerate(latest.items())}
    positions = {mask: order[pair] for mask, pair in numbers.items() if pair in order}
    notes = ["the tasks of Label Studio are taken in the order of the frames"]
    if len(positions) < len(tasks):
        notes.append("of several annotations of a task, the last one is used")
    return positions, notes


def _place_cvat_frames(names: Sequence[str], masks: Sequence[Path]) -> dict[Path, int]:
    """Return the frame position of masks from CVAT's tracks, which count the whole video from 0.

    A task with a start frame or a step exports only its own frames, named by these numbers.
    """
    positions = {mask: int(mask.stem.removeprefix("cvat-")) for mask in masks}
    numbers = [int(match[1]) for name in names if (match := _CVAT_FRAME.fullmatch(name))]
    if len(numbers) < len(names) or numbers == list(range(1, len(names) + 1)):  # as from FFmpeg
        return positions
    position_of = {number: position for position, number in enumerate(numbers)}
    return {
        mask: position_of[number] for mask, number in positions.items() if number in position_of
    }
