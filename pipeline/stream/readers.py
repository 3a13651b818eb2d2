"""Reading the frames of a dataset, from the files of a manifest or from a store."""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Protocol

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe.datasets import masks
from vsodpipe.errors import DataError
from vsodpipe.flows.files import STEPS
from vsodpipe.io import images
from vsodpipe.manifest import current, mask_reading
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.pack import fit
from vsodpipe.store.reader import CACHE_BYTES, Store
from vsodpipe.stream import transforms
from vsodpipe.stream.flow_changes import compose_vectors
from vsodpipe.stream.sampling import find_shot

Sample = dict[str, Any]

Allocator = Callable[[tuple[int, ...], Any], NDArray[Any]]
"""Returns memory of a shape and dtype."""

WHITE = np.uint8(255)
"""Foreground in a soft mask."""


class Reader(Protocol):
    """A dataset that can be read frame by frame: `FileReader` or `Store`."""

    @property
    def dataset(self) -> str: ...
    @property
    def videos(self) -> list[str]: ...
    @property
    def is_still(self) -> bool: ...
    def holds(self, key: str) -> bool: ...
    def frames(self, video: int) -> list[str]: ...
    def annotated(self, video: int) -> list[bool]: ...
    def size(self, video: int) -> tuple[int, int]: ...
    def read(self, video: int, frame: int, key: str) -> NDArray[Any]: ...


class FileReader:
    """The files of a dataset in a manifest, decoded on demand."""

    def __init__(self, source: Source, split: Split) -> None:
        self.source = source.of(split)
        self.split = split

    @cached_property
    def _reading(self) -> masks.MaskEncoding:
        return mask_reading.get_mask_reading(self.split, self.source.root)

    @property
    def dataset(self) -> str:
        """Name of the dataset, such as DAVIS_train."""
        return self.split.dataset

    @property
    def videos(self) -> list[str]:
        """Names of the videos, in order."""
        return [video.name for video in self.split.videos]

    @cached_property
    def is_still(self) -> bool:
        """Whether these are still images."""
        return self.split.is_still

    def holds(self, key: str) -> bool:
        """Return whether the dataset has `flow`, `depth` or `thermal`."""
        if key == "flow":
            return self.split.flow is not None
        return self.split.has_any(key)

    def frames(self, video: int) -> list[str]:
        """Return the names of a video's frames."""
        return self.split.videos[video].list_names()

    def annotated(self, video: int) -> list[bool]:
        """Return whether each frame of a video has ground truth."""
        return self.split.videos[video].list_present("gt").tolist()

    def size(self, video: int) -> tuple[int, int]:
        """Return the (height, width) of a video."""
        return self.split.videos[video].size

    def read(self, video: int, frame: int, key: str, *, soft: bool = False) -> NDArray[np.uint8]:
        """Return an image as uint8 RGB (H, W, 3), or `gt` as uint8 (H, W) of 0 and 1.

        With `soft`, `gt` keeps its grey levels, 0 to 255. Raises DataError if the file is missing
        or damaged, or its size differs from the manifest.
        """
        entry = self.split.videos[video].frames[frame]
        relative = getattr(entry, key)
        if relative is None:
            place = f"{self.dataset}/{self.videos[video]}/{entry.name}"
            raise DataError(f"{self.source.file}: {place} has no {key}.")
        path = self.source.path(relative)
        if key != "gt":
            array = images.read_image(path)
        else:
            levels = masks.read_soft_mask(path, self._reading)
            array = levels if soft else (levels > masks.THRESHOLD).view(np.uint8)
        if array.shape[:2] != self.size(video):
            remedy = "Give all files of the video one size."
            if self.source.local_file:
                rewrite = current.format_remedy(self.source, self.split)
                remedy += f" Then write the manifest again. {rewrite}"
            like = f"as in {self.source.file}"
            images.check_size(path, array.shape[:2], self.size(video), like, remedy)
        return array


def list_cuts(reader: Reader) -> list[Sequence[int]]:
    """Return the frames of each video that begin a new shot, as far as they are known."""
    if isinstance(reader, FileReader):
        return [video.cuts or () for video in reader.split.videos]
    videos = range(len(reader.videos))
    return [reader.cuts(video) if isinstance(reader, Store) else () for video in videos]


def is_zero_flow(key: str, reader: Reader | Split, data: Data) -> bool:
    """Return whether `key` is flow that the recipe replaces by 0, as for still images."""
    return key == "flow" and data.without_flow == "zero" and reader.is_still


def name_stored_array(key: str, flow: str) -> str:
    """Return the name of a sample key in a store; `flow` is "picture" or "vectors"."""
    return "flow_picture" if key == "flow" and flow == "picture" else key


def load_clip(
    reader: Reader,
    video: int,
    frames: Sequence[int],
    keys: tuple[str, ...],
    flow: str = "picture",
    *,
    soft: bool = False,
) -> transforms.ClipTensors:
    """Return the frames of a clip as tensors (T, C, H, W); unannotated frames have empty masks.

    With `soft`, masks have grey levels, 0 to 255 (from a store only 0 and 255). Raises DataError
    for missing or damaged data, and for flow vectors from files.
    """
    if isinstance(reader, Store):
        rows = reader.rows(video, frames)
        size = reader.stored_size(int(reader.offsets[video]))
        out = {key: np.empty(*describe_array(key, flow, (len(frames), *size))) for key in keys}
        read_stored(reader, rows, out, flow, soft=soft)
        return to_tensors(out)
    if flow == "vectors" and "flow" in keys and isinstance(reader, FileReader):
        remedy = fit.propose_vectors(reader.source, reader.split)
        raise DataError(f"{reader.dataset}: flow vectors need a store. {remedy}")
    annotated = reader.annotated(video)
    arrays: dict[str, NDArray[Any]] = {}
    for key in keys:
        decoded = []
        for frame in frames:
            if key == "gt" and not annotated[frame]:
                decoded.append(np.zeros(arrays["img"].shape[1:3], np.uint8))
            elif key == "gt" and soft:
                assert isinstance(reader, FileReader)
                decoded.append(reader.read(video, frame, key, soft=True))
            else:
                decoded.append(reader.read(video, frame, key))
        array = np.stack(decoded)
        if array.dtype == np.float32:  # vectors, in the order of a store's
            array = array.transpose(0, 3, 1, 2)
        arrays[key] = array if array.ndim == 4 else array[..., None]
    return to_tensors(arrays)


def describe_array(
    key: str, flow: str, frames: tuple[int, ...]
) -> tuple[tuple[int, ...], type[np.uint8] | type[np.float32]]:
    """Return the shape and dtype for `frames`, (..., H, W), of images, masks or flow vectors."""
    if key == "flow" and flow == "vectors":
        return (*frames[:-2], 2, *frames[-2:]), np.float32
    return (*frames, 1 if key in transforms.MASKS else 3), np.uint8


def read_stored(
    store: Store,
    rows: NDArray[np.int64],
    out: Mapping[str, NDArray[Any]],
    flow: str = "picture",
    *,
    soft: bool = False,
    take: Allocator = np.empty,
) -> None:
    """Read frames of a store, numbered over all videos, into arrays (n, ...) of `describe_array`.

    Unannotated frames get empty masks. With `soft`, masks are 0 and 255. `take` allocates temporary
    memory. Raises DataError if a frame lacks any other key.
    """
    into = {}
    for key, array in out.items():
        name = name_stored_array(key, flow)
        if key == "gt" and name not in store.arrays:
            array[...] = 0
            continue
        if key == "gt":
            into[name] = array[..., 0]
            continue
        store.require(rows, name)
        if key == "occlusion":
            into[name] = array[..., 0]
        elif key == "depth":  # one channel in the store
            into[name] = take(array.shape[:-1], np.uint8)
        else:
            into[name] = take(array.shape, np.int16) if name == "flow" else array
    store.read_arrays(rows, into)
    for key, array in out.items():
        stored = into.get(name_stored_array(key, flow), array)
        if key == "gt" and soft:
            np.multiply(array, WHITE, out=array)
        elif key == "depth":
            array[...] = stored[..., None]
        elif stored.dtype == np.int16:
            np.multiply(stored, np.float32(1 / STEPS), out=array)


def compose_stored_flow(
    store: Store, video: int, frames: Sequence[int], step: int, flow: NDArray[np.float32]
) -> None:
    """Turn the stored `flow` vectors of `frames`, (T, 2, H, W), into those over `step` frames.

    If the shot ends earlier, or `step` is not a multiple of the flow's gap, the motion is
    extrapolated linearly.
    """
    record = store.attributes["flow_vectors"]["record"] or {}
    gap = record.get("gap", 1)
    stride = -gap if record.get("direction") == "backward" else gap
    shot = find_shot(store.cuts(video), frames[0], len(store.slice_names(video)))
    for frame, out in zip(frames, flow, strict=True):
        starts = (frame + stride * number for number in range(1, -(-step // gap)))
        further = [start for start in starts if start + stride in shot]
        fields = np.empty((1 + len(further), *out.shape), np.float32)
        fields[0] = out
        if further:
            read_stored(store, store.rows(video, further), {"flow": fields[1:]}, "vectors")
        out[...] = compose_vectors(fields) * np.float32(step / (len(fields) * gap))


def to_tensors(arrays: Mapping[str, NDArray[Any]]) -> transforms.ClipTensors:
    """Return arrays of `describe_array` as tensors that share their memory."""
    by_key = {key: torch.from_numpy(array) for key, array in arrays.items()}
    return {k: v.permute(0, 3, 1, 2) if v.dtype == torch.uint8 else v for k, v in by_key.items()}


def open_reader(
    source: Source,
    dataset: str,
    kind: str,
    *,
    cache: Path | None = None,
    cache_bytes: int = CACHE_BYTES,
) -> Reader:
    """Open the files or the store (`kind`) of a dataset.

    Shards of a remote store are kept in folder `cache`, up to `cache_bytes`. Raises DataError if
    the store is missing or damaged, or if the files have changed since it was packed.
    """
    split = source.split(dataset)
    if kind != "store":
        return FileReader(source, split)
    return fit.choose_store(source, split, cache, cache_bytes)
