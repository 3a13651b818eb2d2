"""Use flow from other programs: colour pictures as they are, vectors converted to colour pictures.

datasets/Foo_train/bear/FLOW/00000.flo              the original file
datasets/Foo_train/bear/FLOW_COLOUR/00000.jpg       its colour picture, with a flow.json
"""

import zipfile
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import folders, frame_names
from vsodpipe.datasets.catalogue import Dataset, VideoFiles
from vsodpipe.errors import DataError
from vsodpipe.flows import Flow, alignment
from vsodpipe.flows import record as flow_record
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import read_flo, read_kitti
from vsodpipe.flows.formats import FORMS, JPEG_QUALITY
from vsodpipe.io import derived, images
from vsodpipe.io.files import one_line
from vsodpipe.io.fingerprints import digests
from vsodpipe.runtime.background import map_ahead
from vsodpipe.runtime.progress import Counter, Reporter

T = TypeVar("T")

VECTORS = {".flo": "Middlebury flo", ".npy": "npy", ".npz": "npz", ".pfm": "pfm"}
"""Extensions of vector files and their names in flow.json; KITTI uses PNG."""
KITTI = "KITTI png"
PICTURES = {"engine": {"engine": "unknown"}, "fingerprint": "published-pictures"}
"""The record for colour pictures without a flow.json."""
THREADS = 2
_MOST = 2**31  # maximum bytes of an unpacked npz
_UNKNOWN = 1e9  # Middlebury marks unknown flow with larger values


@dataclass(frozen=True)
class FoundFlow:
    """A data set with flow, and the record of each video."""

    dataset: Dataset
    records: dict[str, dict[str, Any] | None]
    repeated: int
    """Number of videos with N - 1 flows for N frames, where one frame reuses its neighbour's."""


def find(dataset: Dataset, reporter: Reporter) -> FoundFlow:
    """Return `dataset` with the flow found next to its frames, from any program.

    Vectors are converted to colour pictures in `FLOW_COLOUR` once. With N - 1 flows for N frames,
    `alignment` finds their frames, and the one that is left reuses the nearest. Raises DataError
    for frames without flow, and vice versa.
    """
    records = {video.name: flow_record.read(video.flow_folder) for video in dataset.videos}
    foreign = {
        video.name: files
        for video in dataset.videos
        if records[video.name] is None and (files := _files(video.flow_folder))
    }
    if not foreign:
        return FoundFlow(dataset, records, 0)
    if bare := [v.name for v in dataset.videos if not (records[v.name] or v.name in foreign)]:
        first = next(iter(foreign.values()))[0].parent
        raise DataError(
            f"{dataset.name}: {len(bare)} of {len(records)} videos have no flow (first: "
            f"{bare[0]}), but others do, such as {first}. Add the missing flow, or remove the rest."
        )
    by_number = {
        v.name: _match_files(v, foreign[v.name]) for v in dataset.videos if v.name in foreign
    }
    aligned = alignment.align(dataset.name, by_number, reporter)
    repeated, videos = 0, []
    with reporter.task(
        f"flow of {dataset.name}", sum(map(len, foreign.values())), "frame"
    ) as counter:
        for video in dataset.videos:
            if video.name in foreign:
                names = [frame.name for frame in video.frames]
                by_frame = aligned[video.name]
                by_frame, records[video.name] = _pictures(video, by_frame, counter, reporter.say)
                repeated += len(by_frame) < len(names)
                flows = nearest(names, by_frame)
                frames = (replace(frame, flow=flows[frame.name]) for frame in video.frames)
                video = replace(video, frames=tuple(frames))
            videos.append(video)
    return FoundFlow(replace(dataset, videos=tuple(videos)), records, repeated)


def nearest(names: Sequence[str], flows: Mapping[str, T]) -> dict[str, T]:
    """Return the flow of every frame; with N - 1 flows, the first or last frame reuses the nearest.

    `names` are the frames in order. If more flows are missing, nothing is filled in.
    """
    filled = dict(flows)
    lacking = [name for name in names if name not in filled]
    if len(names) > 1 and lacking == [names[-1]]:
        filled[names[-1]] = filled[names[-2]]
    elif len(names) > 1 and lacking == [names[0]]:
        filled[names[0]] = filled[names[1]]
    return filled


def _files(folder: Path) -> list[Path]:
    """Return the flow files of a folder without a flow.json: vectors if any, else pictures."""
    files = sorted(folders.entries(folder))
    return [file for file in files if vector_format(file)] or sorted(folders.pictures(folder))


def vector_format(file: Path) -> str:
    """Return the format name of a vector file; empty for other files."""
    if file.suffix.lower() != ".png":
        return VECTORS.get(file.suffix.lower(), "")
    with open(file, "rb") as opened:
        header = opened.read(26)
    return KITTI if header[24:] == b"\x10\x02" else ""  # 16 bits, RGB


def _match_files(video: VideoFiles, files: Sequence[Path]) -> alignment.VideoFlow:
    """Return the frames of a video with its flow files, matched by number."""
    frames = {frame.name: frame.img for frame in video.frames}
    return alignment.VideoFlow(
        frames, _by_frame([*frames], files), read if vector_format(files[0]) else None
    )


def _by_frame(names: Sequence[str], files: Sequence[Path]) -> dict[str, Path]:
    pairs = frame_names.beside(names, files)
    if pairs.extra and len(files) == len(names) - 1:  # N - 1 flows may be numbered differently
        pairs = frame_names.beside(names[:-1], files)
    by_frame = pairs.one_each()
    if pairs.extra:
        raise DataError(
            f"{pairs.extra[0]}: {len(pairs.extra)} flows match no frame by number. Expected "
            f"names like {names[0]}. Rename or remove them."
        )
    if lacking := [name for name in names if name not in nearest(names, by_frame)]:
        raise DataError(
            f"{files[0].parent}: {len(lacking)} of {len(names)} frames have no flow (first: "
            f"{lacking[0]}). Add it, or remove the folder."
        )
    return by_frame


def _pictures(
    video: VideoFiles, flows: dict[str, Path], counter: Counter, say: Callable[[str], None]
) -> tuple[dict[str, Path], dict[str, Any]]:
    """Return the colour pictures of a video and their record; converts vectors once."""
    kind = vector_format(next(iter(flows.values())))
    if not kind:
        counter.advance(len(flows))
        return flows, PICTURES
    folder = video.flow_beside("_COLOUR")
    settings = {
        "version": 1,
        "engine": {"engine": "unknown"},
        "made_from": kind,
        "colour": "frame",
        "format": FORMS["jpg"].words,
    }

    def source() -> dict[str, str]:
        names = (file.name for file in flows.values())
        return dict(zip(names, digests([*flows.values()]), strict=True))

    record = {**flow_record.make(settings), "source": source()}
    pictures = {name: folder / f"{name}.jpg" for name in flows}
    size = images.image_size(video.frames[0].img)
    with derived.draft(
        folder / folders.FLOW_RECORD,
        flow_record.note(record, len(flows)),
        source,
        force=True,
        is_whole=lambda _: all(file.is_file() for file in pictures.values()),
        say=say,
    ) as draft:
        if draft is None:
            counter.advance(len(flows))
            return pictures, record

        def write(name: str) -> None:
            flow = read(flows[name])
            remedy = "Compute it at frame size."
            images.check_size(flows[name], flow.shape[:2], size, "like its frame", remedy)
            picture = flow_to_picture(flow)
            (draft / f"{name}.jpg").write_bytes(images.encode_jpeg(picture, JPEG_QUALITY))

        with ThreadPoolExecutor(THREADS) as pool:
            for _ in map_ahead(write, flows, pool, 2 * THREADS):
                counter.advance()
    return pictures, record


def read(file: Path) -> Flow:
    """Return the flow in a file of vectors as float32 (H, W, 2), (u, v) in pixels, 0 where unknown.

    `.npy` and `.npz` hold (H, W, 2) or (2, H, W), `.pfm` u and v as its first two channels. Raises
    DataError for a file that does not hold flow.
    """
    return read_with_validity(file)[0]


def read_with_validity(file: Path) -> tuple[Flow, NDArray[np.bool_]]:
    """Return the flow as `read` does, and where it is known, bool (H, W)."""
    kind = file.suffix.lower()
    if kind == ".png":
        return read_kitti(file)
    if kind == ".flo":
        flow = read_flo(file)
    else:
        values = _array(file)
        if values.ndim == 3 and values.shape[0] == 2 != values.shape[2]:
            values = values.transpose(1, 2, 0)
        if values.ndim != 3 or values.shape[2] != 2 or values.dtype.kind not in "fi":
            raise DataError(f"{file}: expected flow (H, W, 2), got {values.dtype} {values.shape}.")
        flow = np.ascontiguousarray(values, np.float32)
    unknown = ~(np.abs(flow) < _UNKNOWN)  # NaN too
    valid = ~(unknown[..., 0] | unknown[..., 1])
    return (flow if valid.all() else np.where(unknown, np.float32(0), flow)), valid


def _array(file: Path) -> NDArray[Any]:
    try:
        if file.suffix.lower() == ".pfm":
            if (values := cv2.imread(str(file), cv2.IMREAD_UNCHANGED)) is None or values.ndim != 3:
                raise ValueError("expected a PFM image with three channels")
            return values[..., :0:-1]  # OpenCV's order is B, G, R
        if file.suffix.lower() == ".npy":
            return np.load(file, mmap_mode="r", allow_pickle=False)
        with zipfile.ZipFile(file) as packed:
            names, size = packed.namelist(), sum(info.file_size for info in packed.infolist())
        if len(names) != 1 or size > _MOST:
            raise ValueError(f"expected one array, got {', '.join(names[:5])}")
        with np.load(file, allow_pickle=False) as arrays:
            return arrays[arrays.files[0]]
    except (OSError, ValueError, EOFError, zipfile.BadZipFile, cv2.error) as error:
        raise DataError(f"{file}: not an array of flow ({one_line(error)}).") from error
