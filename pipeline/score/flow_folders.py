"""Find the videos in a folder of flow vectors, and pair them with those of the ground truth."""

import os
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePosixPath

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import STEPS
from vsodpipe.datasets import given_flow
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.errors import DataError, few
from vsodpipe.flows import Flow, flow_options
from vsodpipe.flows.compute import pairs
from vsodpipe.flows.flow_options import FLOW_FORMATS
from vsodpipe.flows.foreign import vector_files
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowMetadata
from vsodpipe.io import images
from vsodpipe.io.precision import are_equivalent
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter

_FLOW_FOLDER = re.compile(
    r"(?:^|(?:\.\w{2,4})?_)(?:JPEG)?FLOWS?(?:_BACKWARD)?(?:_FLO|_RAW|_KITTI)?$"
)
"""What `vsodpipe flow` adds to the name of a video, as in `clip.mp4_FLOW_FLO` or `FLOW_RAW`."""
_BY_PRECISION = [FLOW_FORMATS[form].description for form in ("flo", "raw", "kitti")]


@dataclass(frozen=True)
class FlowField:
    """The flow of one frame on disk."""

    place: str
    """The file, for messages."""
    read: Callable[[], tuple[Flow, NDArray[np.bool_]]]
    """Returns the flow (H, W, 2) and where it is known (H, W)."""


@dataclass(frozen=True)
class FlowFolder:
    """The flow vectors of one video."""

    folder: Path
    fields: dict[str, FlowField]
    """By the name of the frame."""
    record: FlowMetadata
    """Its flow.json; empty for flow of other programs."""

    @property
    def pairing(self) -> tuple[str, int]:
        """Direction and gap; those of the benchmarks if they are not recorded."""
        return self.record.get("direction", "forward"), self.record.get("gap", 1)

    def find_tail(self) -> set[str]:
        """Return the frames without a partner, whose entries were filled by the tail rule."""
        if self.record.get("tail", "none") == "none":
            return set()
        names = list(frame_names.parse_frame_numbers(self.fields))
        direction, gap = self.pairing
        way: flow_options.Way = "backward" if direction == "backward" else "forward"
        first, last = pairs.get_frame_range(len(names), way, gap, "none")
        return {*names[:first], *names[last:]}


def find_videos(root: Path, reporter: Reporter) -> dict[str, FlowFolder]:
    """Return the folders with flow vectors in `root`, by the name of their video.

    Raises DataError if there are none, or two for one video of which neither is more precise.
    """
    if not folders.is_folder(root):
        remedy = "Name its folder, or unpack it" if root.exists() else "Check the path"
        raise DataError(f"{root}: expected a folder of flow. {remedy}.")
    candidates: dict[str, list[FlowFolder]] = {}
    first_image = None
    for folder in _walk_folders(root, set()):
        if fields := _list_fields(folder):
            flow = FlowFolder(folder, fields, flow_record.read_metadata(folder) or {})
            candidates.setdefault(_name_video(root, folder), []).append(flow)
        elif first_image is None:
            first_image = min(folders.list_images(folder), default=None)
    if not candidates:
        content = f"images such as {first_image}, which have no vectors" if first_image else "none"
        raise DataError(
            f"{root}: expected flow vectors (.flo, KITTI PNG, raw, .npy, .npz or .pfm), got "
            f"{content}. Use vsodpipe flow with --format flo."
        )
    videos = {
        name: _choose_folder(name, candidates[name])
        for name in sorted(candidates, key=images.natural_key)
    }
    if several := [str(videos[name].folder) for name in videos if len(candidates[name]) > 1]:
        reporter.say(f"note: {root} has several formats or directions; using {few(several)}")
    return videos


def has_vectors(root: Path) -> bool:
    """Return whether `root` is a folder with flow vectors, at any depth."""
    return folders.is_folder(root) and any(map(_list_fields, _walk_folders(root, set())))


def _walk_folders(folder: Path, seen: set[str]) -> Iterator[Path]:
    """Yield `folder` and the folders below it; links are followed, but not in circles."""
    real = os.path.realpath(folder)
    if real not in seen:
        yield folder
        for path in sorted(folders.list_entries(folder)):
            if path.suffix != ".zarr" and folders.is_folder(path):
                yield from _walk_folders(path, seen | {real})


def _list_fields(folder: Path) -> dict[str, FlowField]:
    """Return the flow fields that are directly in `folder`, by frame."""
    if (folder / "flow.zarr").is_dir():
        return _list_raw_fields(folder)
    fields: dict[str, FlowField] = {}
    for file in sorted(folders.list_entries(folder)):
        if file.is_file() and given_flow.detect_format(file):
            if file.stem in fields:
                raise DataError(f"{file}: frame {file.stem} has two flow files. Remove one.")
            fields[file.stem] = FlowField(str(file), partial(vector_files.read_with_validity, file))
    return fields


def _list_raw_fields(folder: Path) -> dict[str, FlowField]:
    from vsodpipe.flows.output import raw  # zarr takes half a second to import

    names, array = raw.open_raw_flow(folder)

    def read(number: int) -> tuple[Flow, NDArray[np.bool_]]:
        steps = raw.read_entry(folder, array, number).transpose(1, 2, 0)
        return np.divide(steps, STEPS, dtype=np.float32), np.ones(steps.shape[:2], np.bool_)

    return {
        name: FlowField(f"{folder}, frame {name}", partial(read, number))
        for number, name in enumerate(names)
    }


def _name_video(root: Path, folder: Path) -> str:
    """Return the path of `folder` in `root` without the names of flow folders."""

    def strip(parts: tuple[str, ...]) -> list[str]:
        names = (_FLOW_FOLDER.sub("", part) for part in parts)
        return [name for name in names if name and folders.KIND_OF.get(name.lower()) != "flow"]

    inner = strip(folder.relative_to(root).parts)
    return "/".join(inner or strip(Path(os.path.abspath(root)).parts)[-1:])


def _choose_folder(video: str, candidates: list[FlowFolder]) -> FlowFolder:
    """Return the forward flow in the most precise format, among those of one engine."""

    def rank(flow: FlowFolder) -> tuple[bool, int]:
        return flow.pairing[0] != "forward", _BY_PRECISION.index(flow.record["format"])

    if len(candidates) == 1:
        return candidates[0]
    engine = candidates[0].record.get("engine")
    if not all(
        flow.record.get("format") in _BY_PRECISION
        and are_equivalent(flow.record.get("engine"), engine)
        for flow in candidates
    ):
        places = few([str(flow.folder) for flow in candidates])
        raise DataError(f"video {video} has different flow in {places}. Name one folder.")
    return min(candidates, key=rank)


def pair_videos(
    predicted: Mapping[str, FlowFolder], truth: Mapping[str, FlowFolder]
) -> dict[str, FlowFolder]:
    """Return the predicted flow of each video of the ground truth that has some.

    Names are equal, or one ends in the other, as `480p/bear` and `bear`. Raises DataError if that
    leaves a choice.
    """
    by_key = {make_name_key(name): flow for name, flow in predicted.items()}
    truth_keys = set(map(make_name_key, truth))
    spare = [key for key in by_key if key not in truth_keys]
    paired: dict[str, FlowFolder] = {}
    for name in truth:
        key = make_name_key(name)
        matches = (
            [key] if key in by_key else [path for path in spare if _has_same_ending(key, path)]
        )
        if len(matches) > 1:
            raise DataError(f"video {name} has flow in {few(matches)}. Name one of their folders.")
        if matches:
            flow = by_key[matches[0]]
            if key not in by_key and any(flow is earlier for earlier in paired.values()):
                raise DataError(
                    f"{flow.folder}: fits several videos of the ground truth, such as {name}. "
                    "Name the folder of one with --truth."
                )
            paired[name] = flow
    return paired


def _has_same_ending(first: str, second: str) -> bool:
    parts = (reversed(PurePosixPath(name).parts) for name in (first, second))
    return all(left_part == right_part for left_part, right_part in zip(*parts, strict=False))


def pair_frames(predicted: FlowFolder, truth: FlowFolder) -> dict[str, str]:
    """Return the predicted frame for each frame of the ground truth that has one, by number.

    Raises DataError if the two are numbered differently, or are flow of different frame pairs.
    """
    if truth.record and predicted.record and predicted.pairing != truth.pairing:
        raise DataError(
            f"{predicted.folder}: is {describe_pairing(predicted)}, but {truth.folder} is "
            f"{describe_pairing(truth)}. Compute it with the same --direction and --gap."
        )
    match = frame_pairing.match_names(predicted.fields, truth.fields)
    frames = {name: frame for name, frame in match.frames.items() if _has_same_numbers(name, frame)}
    tail = predicted.find_tail()
    ordered = list(frame_names.parse_frame_numbers(predicted.fields))
    opposite_end = ordered[:1] if predicted.pairing[0] == "forward" else ordered[-1:]
    matched = set(frames.values())
    if match.shift or (tail & matched and matched.isdisjoint(opposite_end)):
        raise DataError(
            f"{predicted.folder}: its frames {_describe_range(predicted)} "
            f"({describe_pairing(predicted)}) do not line up with {_describe_range(truth)} in "
            f"{truth.folder}. Use the same frame numbers and direction for both."
        )
    if len(matched) < len(frames):
        raise DataError(
            f"{truth.folder}: has several files for one frame of {predicted.folder}. "
            "Keep one file per frame."
        )
    return frames


def _has_same_numbers(first: str, second: str) -> bool:
    """Return False for names of one form with other numbers, as `000003_10` and `000004_10`."""
    numbers = [[int(digits) for digits in re.findall("[0-9]+", name)] for name in (first, second)]
    return len(numbers[0]) != len(numbers[1]) or numbers[0] == numbers[1]


def describe_pairing(flow: FlowFolder) -> str:
    """Return direction and gap as text."""
    direction, gap = flow.pairing
    return f"{direction} flow" + (f" at a gap of {gap}" if gap != 1 else "")


def _describe_range(flow: FlowFolder) -> str:
    names = list(frame_names.parse_frame_numbers(flow.fields) or flow.fields)
    return names[0] if len(names) == 1 else f"{names[0]} to {names[-1]}"
