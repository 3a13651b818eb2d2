"""Reading the frames, masks and flow vectors of a dataset, from files or from a store.

Readers are small and can be pickled, so that a part of a dataset can be sent to a worker.
"""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path
from typing import Any, Self

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import Flow, Image
from vsodpipe.flows.files import STEPS
from vsodpipe.flows.output.formats import FLOW_FORMATS
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints
from vsodpipe.manifest import hashing, mask_encodings
from vsodpipe.manifest.schema import REWRITE, Manifest, Source, Split, Video, full_path
from vsodpipe.provenance.source_checksums import VectorFiles
from vsodpipe.resolve.store_inputs import find_vectors, index_folder_files
from vsodpipe.store import filesystem
from vsodpipe.store.read_ahead import ReadAhead
from vsodpipe.store.reader import Store


@dataclass(frozen=True)
class FlowChoice:
    """Which flow the statistics of a dataset use."""

    is_stored: bool = False
    description: str = "a quick DIS flow"


@dataclass(frozen=True)
class DatasetReader(ABC):
    """The videos of `split`. In the methods, `frame` is a position in `video.frames`."""

    split: Split
    flow: FlowChoice

    def select(self, videos: Sequence[Video]) -> Self:
        """Return a reader of some of the videos."""
        return replace(self, split=self.split.model_copy(update={"videos": tuple(videos)}))

    def read_ahead(self, *, frames_only: bool) -> Self:
        """Return a reader for one pass over all frames in order, in one thread."""
        return self

    @property
    @abstractmethod
    def is_remote(self) -> bool:
        """Whether reading needs the network."""

    @abstractmethod
    def fingerprint_videos(self, *, frames_only: bool) -> list[dict[str, str]]:
        """Return for each video the fingerprints of its frames, masks and flow vectors."""

    @abstractmethod
    def read_image(self, video: Video, frame: int, *, luma: bool = False) -> Image:
        """Return a frame as RGB (H, W, 3); with `luma`, as (H, W, 1) if that is quicker."""

    @abstractmethod
    def read_mask(self, video: Video, frame: int) -> NDArray[np.bool_] | None:
        """Return the mask (H, W) of a frame, None if it has none."""

    @abstractmethod
    def read_flow(self, video: Video, frame: int) -> Flow:
        """Return the stored flow (H, W, 2) of a frame, in pixels of that size."""


@dataclass(frozen=True)
class FilesReader(DatasetReader):
    """A dataset whose frames are files below the folder or URL `root`."""

    root: str
    vector_format: str = ""
    vector_folders: Mapping[str, str] | None = None
    """The folder of the flow vectors of each video."""

    def select(self, videos: Sequence[Video]) -> Self:
        """See `DatasetReader.select`."""
        folders = self.vector_folders
        folders = folders and {video.name: folders[video.name] for video in videos}
        return replace(super().select(videos), vector_folders=folders)

    @property
    def is_remote(self) -> bool:
        """See `DatasetReader.is_remote`."""
        return "://" in self.root

    def fingerprint_videos(self, *, frames_only: bool) -> list[dict[str, str]]:
        """See `DatasetReader.fingerprint_videos`."""
        split = self.split
        manifest = Manifest(name=split.dataset, root=self.root, datasets=(split,))
        kinds = ("img",) if frames_only else ("img", "gt")
        by_name = hashing.fingerprint_videos(Source(manifest, self.root, self.root), split, kinds)
        contents = list(by_name.values())
        for video, inputs in zip(split.videos, contents, strict=True):
            if self.is_remote:  # its fingerprints may be those of names only
                inputs["location"] = _hash_texts(self.root, *(f.img for f in video.frames))
            if "gt" in inputs:
                inputs["reading of masks"] = str(split.masks)
        if self.flow.is_stored and self.vector_folders and not frames_only:
            files = (index_folder_files(self.vector_folders[name]) for name in by_name)
            digests = compute_fingerprints(files)
            for video, inputs, digest in zip(split.videos, contents, digests, strict=True):
                inputs["flow"] = _hash_texts(digest, *(frame.name for frame in video.frames))
        return contents

    def read_image(self, video: Video, frame: int, *, luma: bool = False) -> Image:
        """See `DatasetReader.read_image`."""
        path = full_path(self.root, video.frames[frame].img)
        return _check_size(path, images.decode_image(path, read_bytes(path), luma), video)

    def read_mask(self, video: Video, frame: int) -> NDArray[np.bool_] | None:
        """See `DatasetReader.read_mask`."""
        relative = video.frames[frame].gt
        if relative is None:
            return None
        path = full_path(self.root, relative)
        encoding = mask_encodings.find_encoding(self.split, self.root)
        return _check_size(path, mask_decoding.read_mask(path, encoding), video)

    def read_flow(self, video: Video, frame: int) -> Flow:
        """See `DatasetReader.read_flow`."""
        assert self.vector_folders is not None
        folder = Path(self.vector_folders[video.name])
        name = video.frames[frame].name
        suffix = FLOW_FORMATS[self.vector_format].extension
        file = folder / f"{name}{suffix}" if suffix else folder
        flow, _ = _open_vectors(folder, folder.stat().st_mtime_ns).read_flow(str(file), name)
        return _check_size(file, flow, video)


@dataclass(frozen=True)
class StoreReader(DatasetReader):
    """A dataset whose frames are in the store at `url`, under the same names."""

    url: str
    fingerprint: str
    ahead: ReadAhead | None = None

    def read_ahead(self, *, frames_only: bool) -> Self:
        """See `DatasetReader.read_ahead`."""
        if not self.is_remote:
            return self
        indices = np.concatenate([self._locate_frames(video) for video in self.split.videos])
        ahead = ReadAhead(self._open(), indices.tolist(), self._list_arrays(frames_only))
        return replace(self, ahead=ahead)

    @property
    def is_remote(self) -> bool:
        """See `DatasetReader.is_remote`."""
        return "://" in self.url

    def fingerprint_videos(self, *, frames_only: bool) -> list[dict[str, str]]:
        """See `DatasetReader.fingerprint_videos`."""
        store = self._open()
        checksums = {kind: store.checksums(kind) for kind in self._list_arrays(frames_only)}
        contents = []
        for video in self.split.videos:
            number, _ = _locate_video(store, video.name)
            rows = self._locate_frames(video)
            inputs = {kind: _hash_texts(*values[rows]) for kind, values in checksums.items()}
            contents.append({**inputs, "size": str(store.size(number))})
        return contents

    def read_image(self, video: Video, frame: int, *, luma: bool = False) -> Image:
        """See `DatasetReader.read_image`."""
        return self._read(video, frame, "img")

    def read_mask(self, video: Video, frame: int) -> NDArray[np.bool_] | None:
        """See `DatasetReader.read_mask`."""
        return None if video.frames[frame].gt is None else self._read(video, frame, "gt") > 0

    def read_flow(self, video: Video, frame: int) -> Flow:
        """See `DatasetReader.read_flow`."""
        steps = np.dstack(tuple(self._read(video, frame, "flow")))
        return np.multiply(steps, 1 / STEPS, dtype=np.float32)

    def _open(self) -> Store:
        return filesystem.open_store(self.url, self.fingerprint)

    def _read(self, video: Video, frame: int, key: str) -> NDArray[Any]:
        store = self._open()
        number, positions = _locate_video(store, video.name)
        position = positions[video.frames[frame].name]
        if self.ahead is None:
            return store.read(number, position, key)
        return self.ahead.read(int(store.offsets[number]) + position, key)

    def _list_arrays(self, frames_only: bool) -> list[str]:
        """Return the arrays that are read."""
        labels = [] if frames_only else ["gt", *(["flow"] if self.flow.is_stored else [])]
        return [array for array in ("img", *labels) if array in self._open().arrays]

    def _locate_frames(self, video: Video) -> NDArray[np.int64]:
        """Return the indices of a video's frames in the store."""
        store = self._open()
        number, positions = _locate_video(store, video.name)
        return store.rows(number, [positions[name] for name in video.list_names()])


def open_readers(source: Source) -> list[DatasetReader]:
    """Return a reader for each dataset of a manifest."""
    return [open_reader(source, split) for split in source.manifest.datasets]


def open_reader(source: Source, split: Split, *, frames_only: bool = False) -> DatasetReader:
    """Return the reader of a dataset. With `frames_only`, it knows no masks and no flow."""
    source = source.of(split)
    if source.store is not None:
        return read_from_store(filesystem.open_store(*source.store), split)
    if frames_only:
        return FilesReader(split, FlowChoice(), source.root)
    if any(frame.gt for video in split.videos for frame in video.frames):
        # decided once, as a part of the dataset may not show it
        encoding = mask_encodings.find_encoding(split, source.root)
        split = split.model_copy(update={"masks": str(encoding)})
    # not all videos have vectors, or they are in no data root; the job says which flow it uses
    with suppress(DataError, UsageError):
        vectors = find_vectors(split, source.root)
        folders = vectors.folders
        fits = all(_fits_vectors(v, source.root, folders[v.name]) for v in split.videos)
        flow = _choose_flow(vectors.record, fits)
        return FilesReader(split, flow, source.root, vectors.format_name, folders)
    return FilesReader(split, FlowChoice(), source.root)


def read_from_store(store: Store, split: Split) -> DatasetReader:
    """Return a reader of the frames of `split` in `store`.

    Its videos have their native size, whose aspect ratio the store may have changed. Raises
    DataError for a frame that the store lacks.
    """
    store = filesystem.open_store(store.url, store.fingerprint)
    videos = []
    for video in split.videos:
        number, positions = _locate_video(store, video.name)
        if missing := next((name for name in video.list_names() if name not in positions), None):
            raise _make_missing_error(store, f"{video.name}/{missing}")
        videos.append(video.model_copy(update={"size": store.size(number)}))
    flow = FlowChoice()
    if "flow" in store.arrays:
        fits = all(_is_consecutive(v, _locate_video(store, v.name)[1]) for v in videos)
        flow = _choose_flow(store.attributes["flow_vectors"]["record"] or {}, fits)
    return StoreReader(split, flow, store.url, store.fingerprint).select(videos)


def _choose_flow(record: Mapping[str, Any], fits: bool) -> FlowChoice:
    """Choose the vectors with the metadata `record` if they lead from each frame to the next."""
    if not fits or record.get("direction", "forward") != "forward" or record.get("gap", 1) != 1:
        reason = "the stored vectors are those of other pairs of frames"
        return FlowChoice(description=f"{FlowChoice.description}, as {reason}")
    engine = record.get("engine", {}).get("engine", "unknown")
    return FlowChoice(True, "stored vectors" + ("" if engine == "unknown" else f" of {engine}"))


def _fits_vectors(video: Video, root: str, folder: str) -> bool:
    """Return whether the vectors in `folder` were computed from these frames, in this order."""
    record = flow_record.read_metadata(folder) or {}
    sources = {} if "made_from" in record else record.get("source")
    if not sources:  # of another program
        return True
    digests = compute_digests(full_path(root, frame.img) for frame in video.frames)
    if [sources.get(frame.name) for frame in video.frames] != digests:
        return False
    return _is_consecutive(video, {name: position for position, name in enumerate(sources)})


def _is_consecutive(video: Video, positions: Mapping[str, int]) -> bool:
    """Return whether a video skips frames only at its cuts, given the position of every frame."""
    steps = np.diff([positions[name] for name in video.list_names()])
    return set((np.flatnonzero(steps != 1) + 1).tolist()) <= set(video.cuts or ())


@lru_cache(maxsize=8)
def _number_videos(store: Store) -> dict[str, int]:
    return {name: number for number, name in enumerate(store.videos)}


@lru_cache(maxsize=8)
def _locate_video(store: Store, name: str) -> tuple[int, dict[str, int]]:
    """Return the number of a video in a store, and the position of each of its frames."""
    number = _number_videos(store).get(name)
    if number is None:
        raise _make_missing_error(store, name)
    return number, {frame: position for position, frame in enumerate(store.frames(number))}


def _make_missing_error(store: Store, name: str) -> DataError:
    return DataError(f"{store.url}: has no {name}. {REWRITE}")


@lru_cache(maxsize=2)
def _open_vectors(folder: Path, _mtime_ns: int) -> VectorFiles:
    return VectorFiles([str(folder)])


def _check_size(path: object, array: NDArray[Any], video: Video) -> NDArray[Any]:
    remedy = f"Give all files of the video one size. {REWRITE}"
    images.check_size(path, array.shape[:2], video.size, f"like the video {video.name}", remedy)
    return array


def _hash_texts(*values: object) -> str:
    text = "\n".join(map(str, values))
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:16]
