"""Find faults in the names and files of one dataset, for `vsodpipe manifest --check`.

`DatasetCheck.check_names` checks the pairing and numbering of frames, and `check_files` decodes the
files. Each `Fault` has a kind, which `faults.toml` lists as a problem or a warning.
"""

import hashlib
import os
import posixpath
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe import arrays, record_files
from vsodpipe.datasets import array_files
from vsodpipe.datasets.card import Card
from vsodpipe.datasets.masks import mask_decoding, mask_survey
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.naming import alignment, frame_names
from vsodpipe.errors import DataError, counted
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.io.text import read_toml
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.resolve.dataset import Dataset

_FAULT_KINDS = read_toml(Path(__file__).with_suffix(".toml"))
PROBLEMS = _FAULT_KINDS["problems"]
"""Kinds of errors, with their remedies."""
WARNINGS = _FAULT_KINDS["warnings"]
"""Kinds of warnings, and when they are harmless."""

GREY_TOLERANCE = 16
"""Tolerance in grey levels around 0 and the maximum of a mask."""
MAX_FILE_BYTES = 2**28
"""Maximum file size in bytes; larger files are not read."""
NO_DIGEST = -1
"""In place of the hash of an unreadable file, which must not look like a duplicate."""


@dataclass(frozen=True, slots=True)
class Fault:
    """An error or warning; `place` is DATASET/VIDEO/FRAME, `file` a full path or empty."""

    kind: str
    place: str
    text: str
    file: str = ""

    @property
    def remedy(self) -> str:
        """What the user can do about the fault."""
        return {**PROBLEMS, **WARNINGS}[self.kind]

    def describe(self) -> str:
        """Return a description in one line."""
        file = f"{self.file}: " if self.file else ""
        line = f"{self.kind}: {self.place}: {file}{self.text}"  # it may end with a command
        return f"{line}. {self.remedy}" if self.remedy else line


@dataclass(frozen=True)
class DatasetCheck:
    """Finds the faults of one dataset of a manifest."""

    dataset: Dataset
    card: Card | None
    quick: bool = False
    """Whether to read only the headers of files."""

    def format_location(self, video: Video, frame: Frame | None = None) -> str:
        """Return the name of a video or frame in a report."""
        location = f"{self.dataset.name}/{video.name}"
        return f"{location}/{frame.name}" if frame else location

    def check_names(self) -> Iterator[Fault]:
        """Yield the faults that show without opening images: in names, duplicates and flow.json."""
        if not self.dataset.is_stored:  # a store has no file names
            yield from self._check_alignment()
        seen_paths: set[str] = set()
        first_flow_by_folder: dict[tuple[str, str], tuple[str, str]] = {}
        for video in self.dataset.videos:
            yield from self.check_video(video)
            for position, frame in enumerate(video.frames):
                location = self.format_location(video, frame)
                # with N - 1 flows, the first or last two frames share one
                at_end = position in (1, len(video.frames) - 1)
                shared_flow = video.frames[position - 1].flow if at_end else None
                for path in frame.files().values():
                    normalised = posixpath.normpath(path) if "./" in path or "//" in path else path
                    if normalised in seen_paths and path != shared_flow:
                        yield Fault("duplicate", location, f"{path} is listed twice")
                    seen_paths.add(normalised)
                if frame.flow is not None:
                    flow_file = self.dataset.locate_file(frame.flow)
                    folder = video.name, posixpath.dirname(flow_file)  # videos may share one
                    first_flow_by_folder.setdefault(folder, (location, flow_file))
        if (
            self.dataset.split.flow and not self.dataset.is_stored
        ):  # a store has its provenance inside
            for location, flow_file in first_flow_by_folder.values():
                yield from _check_flow_metadata(location, flow_file, self.dataset.split.flow)

    def check_video(self, video: Video) -> Iterator[Fault]:
        """Yield faults in the names of a video's files: order, gaps, missing flow."""
        is_still = self.card.kind == "image" if self.card else len(video.frames) == 1
        if not is_still:
            yield from self._check_numbering(video)
        flow_metadata = self.dataset.split.flow
        # After `vsodpipe flow --tail none`, the last frame rightly has no flow.
        skips_last = flow_metadata and flow_metadata.get("tail") == "none"
        frames = video.frames[:-1] if skips_last else video.frames
        for frame in frames:
            if frame.flow is None and flow_metadata is not None:
                yield Fault(
                    "flow", self.format_location(video, frame), "has no flow, but others do"
                )
            elif frame.flow is not None and flow_metadata is None:
                text = "has flow, but the manifest has no record"
                yield Fault("flow", self.format_location(video, frame), text)

    def _check_alignment(self) -> Iterator[Fault]:
        """Yield a fault for each file that is named after another frame or video."""
        videos = self.dataset.videos
        by_image = {frame.img: (video, frame) for video in videos for frame in video.frames}
        for kind in self.dataset.split.list_kinds():
            column = {image: frame.get_file(kind) for image, (_, frame) in by_image.items()}
            for entry in alignment.find_misplaced(column, kind, self.dataset.locate_file):
                verb = "belongs to another video:" if entry.is_of_other_video else "is"
                location = self.format_location(*by_image[entry.image])
                yield Fault("alignment", location, f"its {kind} {verb} {entry.file}")

    def _check_numbering(self, video: Video) -> Iterator[Fault]:
        """Yield a fault if the frame numbers are out of order, have gaps or an unusual step."""
        names = [frame.name for frame in video.frames]
        numbers = frame_names.parse_frame_numbers(names)
        if len(numbers) < len(names):  # some names have no number
            return
        for first, second in pairwise(names):
            if numbers[second] <= numbers[first]:
                yield Fault(
                    "order", self.format_location(video), f"frame {second} comes after {first}"
                )
                return
        if self.dataset.split.is_filtered:  # --where leaves gaps on purpose
            return
        expected_step = self.card.step if self.card else 1
        usual_step, gaps = frame_names.find_step_and_gaps(names, expected_step)
        if gaps:
            first, second = gaps[0]
            text = f"frame {second} comes after {first}, {counted(len(gaps), 'gap')} in all"
            # In a selection, gaps may be intended: "step" is a warning, "gap" an error.
            is_selection = self.dataset.source.manifest.made_by is not None
            yield Fault("step" if is_selection else "gap", self.format_location(video), text)
        elif usual_step != expected_step and not frame_names.are_times(names):
            text = f"its frames are {usual_step} apart, expected {expected_step}"
            yield Fault("step", self.format_location(video), text)

    def check_files(
        self, video: Video, frames: Sequence[Frame], encoding: MaskEncoding
    ) -> tuple[list[Fault], list[int]]:
        """Open all files of some `frames` of a video. Masks are read with `encoding`.

        Returns:
            The faults, and the hash of each frame's image (no hashes if `quick`).
        """
        faults = []
        digests = []
        for frame in frames:
            for kind, path in frame.files().items():
                file = self.dataset.locate_file(path)
                if self.dataset.is_stored:
                    data, fault = self._read_stored(frame, kind, video.size)
                else:
                    data, fault = self._read_and_validate(file, kind, video.size, encoding)
                if fault:
                    fault_kind, text = fault
                    location = self.format_location(video, frame)
                    faults.append(Fault(fault_kind, location, text, file))
                if kind == "img" and not self.quick:
                    digest = hashlib.blake2b(data, digest_size=8).digest()
                    digests.append(int.from_bytes(digest, "big") if data else NO_DIGEST)
        return faults, digests

    def _read_stored(
        self, frame: Frame, kind: str, size: tuple[int, int]
    ) -> tuple[bytes, tuple[str, str] | None]:
        """Do what `_read_and_validate` does, for an array of a frame in a store."""
        relative = str(frame.get_file(kind))
        try:
            values = self.dataset.read_stored(relative)
        except DataError as error:
            cause = _extract_cause(self.dataset.locate_file(relative), error)
            return b"", ("damaged" if self.quick else "missing", cause)
        return values.tobytes(), _check_size(values.shape[:2], size)

    def _read_and_validate(
        self, file: str, kind: str, size: tuple[int, int], encoding: MaskEncoding
    ) -> tuple[bytes, tuple[str, str] | None]:
        """Check that one file exists, can be decoded, and has the `size` (height, width).

        Returns:
            The file's bytes (empty if `quick` or unreadable), and its fault as (fault kind,
            message) or None.
        """
        if "://" not in file:
            try:
                status = os.stat(file)
            except (OSError, ValueError) as error:
                return b"", ("missing", str(getattr(error, "strerror", None) or error))
            # reading a pipe or device would never end
            if not stat.S_ISREG(status.st_mode):
                return b"", ("missing", "not a file")
            if status.st_size > MAX_FILE_BYTES:
                return b"", ("damaged", f"{status.st_size} bytes, the limit is {MAX_FILE_BYTES}")
        try:
            data = b"" if self.quick else read_bytes(file, limit=MAX_FILE_BYTES)
        except DataError as error:
            return b"", ("missing", _extract_cause(file, error))
        levels: NDArray[np.uint8] | None = None
        try:
            if self.quick:
                shape = images.image_size(file)
            elif kind == "gt":
                levels = mask_decoding.pixels_to_levels(
                    mask_decoding.decode_pixels(file, data), encoding
                )
                shape = levels.shape[0], levels.shape[1]
            elif (array := arrays.get_file_array(kind)).channels == 1 or array.is_own:
                # a single-channel map, or a map that the user has defined
                shape = array_files.decode_array(array, file, data).shape[:2]
            else:
                height, width, _ = images.decode_image(file, data, luma=True).shape
                shape = height, width
        except DataError as error:
            return data, ("damaged", _extract_cause(file, error))
        if fault := _check_size(shape, size):
            return data, fault
        return data, None if levels is None else self._check_binary_mask(levels, encoding)

    def _check_binary_mask(
        self, values: NDArray[np.uint8], encoding: MaskEncoding
    ) -> tuple[str, str] | None:
        """Return (kind, text) of the fault if a mask is too dark or has grey pixels, else None."""
        histogram = cv2.calcHist([values], [0], None, [256], [0, 256]).reshape(-1)
        maximum = int(np.flatnonzero(histogram).max(initial=0))
        if 0 < maximum <= mask_decoding.THRESHOLD:
            description = mask_survey.describe_encoding(encoding)
            return (
                "mask",
                f"read as {description}, its maximum is {maximum} of 255, so all is background",
            )
        grey_pixels = int(histogram[GREY_TOLERANCE + 1 : max(0, maximum - GREY_TOLERANCE)].sum())
        if grey_pixels:
            expects_grey = self.card is not None and any(
                raw.mask == "soft" for raw in self.card.layouts
            )
            fault_kind = "grey" if expects_grey else "mask"  # a warning, or an error
            return fault_kind, f"{grey_pixels} of {values.size} pixels are grey"
        return None


def _check_size(shape: tuple[int, ...], size: tuple[int, int]) -> tuple[str, str] | None:
    if shape == size:
        return None
    return "size", f"expected {size[1]}x{size[0]}, got {shape[1]}x{shape[0]}"


def _check_flow_metadata(
    location: str, flow_file: str, manifest_metadata: dict[str, Any]
) -> Iterator[Fault]:
    """Yield a fault if the flow.json beside `flow_file` is missing or differs from the manifest."""
    folder = posixpath.dirname(flow_file)
    metadata = None
    with suppress(DataError):
        if "://" in flow_file:
            metadata = flow_record.read_metadata(folder)
        else:
            metadata = flow_record.read_metadata_of_image(Path(flow_file))
    file = f"{folder}/{record_files.FLOW}"
    if metadata is None:
        yield Fault("record", location, "its flow has no flow.json", file)
    elif not flow_record.has_fingerprint(metadata, manifest_metadata["fingerprint"]):
        actual = flow_record.describe_metadata(metadata)
        expected = flow_record.describe_metadata(manifest_metadata)
        yield Fault("flow", location, f"the flow is {actual}, the manifest says {expected}", file)


def _extract_cause(file: str, error: DataError) -> str:
    """Return the message of an error without its file and remedy."""
    return str(error).removeprefix(f"{file}: ").partition(". ")[0].rstrip(".")
