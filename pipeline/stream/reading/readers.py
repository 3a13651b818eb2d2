"""`Reader`, the interface through which samples are read.

The main method is `Reader.read_clips`. `FileReader` and `StoreReader` implement it.
`describe_array` tells callers which arrays to allocate for it, and `to_tensors` converts them.

A *key* names an array of a sample, such as `img`, `flow` or `gt`. A *sparse* map, such as
`object_ids`, is read only on request, and may be missing in some frames.

Shapes: n frames of several clips, T frames of a clip, C channels, H W rows and columns.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from itertools import chain
from typing import Any, NamedTuple, Protocol

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.records.record import FlowAtCuts, may_be_foreign_images
from vsodpipe.flows.shot_ends import ClassifiedFlow
from vsodpipe.manifest import maps
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import FLOW_KEYS, Data
from vsodpipe.provenance import flow_at_cuts, flow_status, remedies
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store import view
from vsodpipe.stream.transforms import clip_tensors

Sample = dict[str, Any]


Allocator = Callable[[tuple[int, ...], Any], NDArray[Any]]
"""Returns memory of a shape and dtype."""


Clip = tuple[int, Sequence[int]]
"""The index of a video, and the indices of some of its frames."""

Rows = NDArray[np.int64]


class StoreFacts(NamedTuple):
    """The facts about a reader's store that a training run prints and records."""

    url: str
    pixels: str
    """The stored sizes and any lossy compression, such as "352x352 jpeg"."""
    features: dict[str, Any] | None
    """The provenance of its cached features, if they are in use."""
    flow_records: dict[str, dict[str, Any] | None]
    """How its flow was computed, for the forms "picture" and "vectors"."""
    is_newer_than_manifest: bool
    """Whether it is the store of a manifest, and other videos in it have changed since."""


class ClipReader(Protocol):
    """Videos that can be read clip by clip, which is all that inference needs.

    `video` is an index into `videos`, and frames count within a video. `flow` is "picture" or
    "vectors". Reading raises DataError for missing or damaged data.
    """

    @property
    def dataset(self) -> str:
        """Name of the dataset, such as DAVIS_train."""

    @property
    def videos(self) -> list[str]:
        """Names of the videos, in order."""

    @property
    def is_still(self) -> bool:
        """Whether these are still images."""

    def holds(self, key: str) -> bool:
        """Return whether the dataset has `flow`, or a map such as `depth`."""

    def frames(self, video: int) -> Sequence[str]:
        """Return the names of a video's frames."""

    def size(self, video: int) -> tuple[int, int]:
        """Return the original (height, width) of a video."""

    def load_clip(
        self, video: int, frames: Sequence[int], keys: Sequence[str], flow: str = "picture"
    ) -> clip_tensors.ClipTensors:
        """Return the frames of a clip as tensors (T, C, H, W)."""

    def flag_measured(self, clip: Clip, key: str, flow: str) -> NDArray[np.bool_]:
        """Return which frames of a clip have measured `key`, which is flow or flow_backward."""


class Reader(ClipReader, Protocol):
    """A dataset to train on. The defaults are those of images that are decoded one by one."""

    reads_in_bulk: bool = False
    """Whether it is faster to read many clips at once."""
    has_vectors: bool = False
    """Whether this class of reader can give flow vectors; only stores can."""
    is_remote: bool = False
    """Whether it has shards at a URL."""
    is_cached: bool = False
    """Whether these shards are downloaded whole, into a cache."""

    @property
    def weight(self) -> float:
        """The weight of the dataset in its manifest; validation and test data have 1."""
        return 1.0

    @property
    def packing(self) -> StoreFacts | None:
        """How the frames were packed; None if they are the originals."""
        return None

    @property
    def maps(self) -> Mapping[str, Array]:
        """The maps that some of its frames have, by key."""

    @property
    def has_binary_masks(self) -> bool:
        """Whether the dataset has masks, and their files do not tell objects apart."""
        return False

    @property
    def has_supplied_images(self) -> bool:
        """Whether another program may have rendered its flow images."""
        return False

    def derives_from_masks(self, key: str) -> bool:
        """Return whether `key` is computed from `gt`.

        That is so for `object_ids` of a dataset with only binary masks: the foreground gets ID 1.
        """
        return key == "object_ids" and not self.holds(key) and self.has_binary_masks

    def provides(self, key: str) -> bool:
        """Return whether the dataset `holds` a key, or derives it from its masks."""
        return self.holds(key) or self.derives_from_masks(key)

    def get_map(self, key: str) -> Array:
        """Return the description of a map that the dataset `provides`."""
        return self.maps.get(key) or arrays.TABLE[key]

    def list_map_presence(self, clip: Clip, key: str) -> list[bool]:
        """Return whether each frame of a clip has a sparse map."""

    def read_map(self, video: int, frame: int, key: str) -> NDArray[Any] | None:
        """Return a sparse map as (H, W) or (H, W, 3); None if the frame does not have it."""

    def annotated(self, video: int) -> list[bool]:
        """Return whether each frame of a video has ground truth."""

    def has_mask(self, video: int, frame: int) -> bool:
        """Return whether a frame has ground truth."""
        return self.annotated(video)[frame]

    def flag_annotated(self) -> tuple[Rows, NDArray[np.bool_]]:
        """Return which frames of the whole dataset have a mask, as (offsets, has_mask).

        `has_mask[offsets[v] : offsets[v + 1]]` has one bool for each frame of video v.
        """
        by_video = [self.annotated(video) for video in range(len(self.videos))]
        return np.cumsum([0, *map(len, by_video)]), np.fromiter(chain.from_iterable(by_video), bool)

    def cuts(self, video: int) -> Sequence[int]:
        """Return the frames of a video that begin a new shot, as far as they are known."""
        return ()

    def read_flow_at_cuts(self) -> FlowAtCuts:
        """Return whether its flow crosses cuts, and which videos have any."""
        return FlowAtCuts()

    def classify_flow(self, video: int, key: str, flow: str) -> ClassifiedFlow:
        """Return what is stored as `key`, flow or flow_backward, for each frame of a video."""

    def flag_measured(self, clip: Clip, key: str, flow: str) -> NDArray[np.bool_]:
        video, frames = clip
        return self.classify_flow(video, key, flow).flag_measured(frames)

    def read_times(self, video: int) -> NDArray[np.float64]:
        """Return the seconds of a video's frames. Raises DataError if they are unknown."""

    def read_pixel_ratio(self, video: int) -> float:
        """Return the width / height of a pixel of a video's original frames."""

    def stored_size(self, video: int) -> tuple[int, int]:
        """Return the (height, width) at which a video is read."""
        return self.size(video)

    def read(self, video: int, frame: int, key: str, *, soft: bool = False) -> NDArray[Any]:
        """Return an image as uint8 (H, W, 3), or `gt` as (H, W) of 0 and 1; if `soft`, 0 to 255."""

    def read_clips(
        self,
        clips: Sequence[Clip],
        out: Mapping[str, NDArray[Any]],
        flow: str = "picture",
        *,
        soft: bool = False,
        allocate: Allocator = np.empty,
    ) -> None:
        """Read clips of one stored size into arrays that the caller has allocated.

        Args:
            clips: The clips, with n frames in total.
            out: Key -> the array (n, ...) to fill, laid out as `describe_array` says. Frames
                without a mask or a sparse map get zeros. Vectors at the end of a shot are
                extrapolated; see `flows.shot_ends`.
            flow: The form of the flow, "picture" or "vectors".
            soft: Whether `gt` has grey levels 0..255 instead of 0 and 1.
            allocate: Returns temporary memory.
        """
        if flow == "vectors" and "flow" in out:
            remedy = remedies.propose_vectors(self.origin)
            raise DataError(f"{self.dataset}: flow vectors need a store. {remedy}")
        video_frames = [(video, frame) for video, frames in clips for frame in frames]
        for key, array in out.items():
            for (video, frame), image in zip(video_frames, array, strict=True):
                if key == "gt" and not self.has_mask(video, frame):
                    image[...] = 0
                elif arrays.is_sparse_key(key):
                    values = self.read_map(video, frame, key)
                    if values is not None and values.ndim == 3 and values.dtype != np.uint8:
                        values = np.moveaxis(values, -1, 0)  # only uint8 has its channels last
                    image[...] = 0 if values is None else values.reshape(image.shape)
                else:
                    image[...] = np.atleast_3d(self.read(video, frame, key, soft=soft))

    def load_clip(
        self,
        video: int,
        frames: Sequence[int],
        keys: Sequence[str],
        flow: str = "picture",
        *,
        soft: bool = False,
    ) -> clip_tensors.ClipTensors:
        shape = (len(frames), *self.stored_size(video))
        sparse = find_sparse_maps([self], keys)
        out = {key: np.empty(*describe_array(key, flow, shape, sparse)) for key in keys}
        self.read_clips([(video, frames)], out, flow, soft=soft)
        return to_tensors(out)

    def read_features(self, clip: Clip) -> NDArray[np.float16]:
        """Return the cached features of a clip, (T, C, h, w)."""
        raise DataError(
            f"{self.dataset}: has no cached features. Set data.features=false in the recipe."
        )

    def number_shards(self, videos: Rows, frames: Rows) -> NDArray[np.integer[Any]]:
        """Return the shard number of each (video, frame). For files, a video counts as a shard."""
        return videos

    def download(self, video: int, frame: int, keys: Collection[str], flow: str) -> None:
        """Download the shards of a frame to the cache, if any; errors wait until it is read."""
        return None

    def needs_shard_window(self, data: Data) -> bool:
        """Return whether samples should by default be shuffled within a few shards at a time.

        This spares downloads from a remote store; see `shard_window.py`.
        """
        return False

    def warn_of_small_cache(self, window: int) -> None:
        """Warn if the download cache is too small for shuffling `window` shards together."""
        return None

    def check_flow(self, flow: str) -> None:
        """Raise an error unless all frames have flow of this form."""

    @property
    def origin(self) -> Dataset:
        """The dataset that is read. For a store, this lists all its videos."""

    def report_masks(self, split: Split, reporter: Reporter, *, is_known: bool = False) -> None:
        """Report the masks of its manifest entry, as `Dataset.report_masks` does."""


def require_backward_flow(reader: Reader) -> None:
    """Raise DataError unless a dataset has backward flow."""
    if not reader.holds("flow_backward"):
        raise DataError(remedies.explain_missing_backward_flow(reader.origin))


def find_sparse_maps(
    readers: Sequence[Reader], keys: Iterable[str], optional: Collection[str] = ()
) -> dict[str, Array]:
    """Return key -> description for the sparse maps among `keys`.

    Every dataset must have each map; for the keys in `optional`, one dataset is enough. Raises
    DataError otherwise, and if datasets give a map different roles, such as mask and labels.
    """
    sparse_maps: dict[str, Array] = {}
    for key in filter(arrays.is_sparse_key, keys):
        providers = [reader for reader in readers if reader.provides(key)]
        if not providers or (len(providers) < len(readers) and key not in optional):
            reader_without_map = next(reader for reader in readers if reader not in providers)
            raise DataError(f"{reader_without_map.dataset}: has no {key}. {maps.propose_map(key)}")
        sparse_maps[key] = providers[0].get_map(key)
        for reader in providers:
            if reader.get_map(key) != sparse_maps[key]:
                role = sparse_maps[key].role.name
                raise DataError(
                    f"{key}: has the role {role} in {providers[0].dataset}, but "
                    f"{reader.maps[key].role.name} in {reader.dataset}. Add it to both with the "
                    f"same, as in {spell_options(map=f'{key}:{role}=FOLDER')}."
                )
    return sparse_maps


def get_presence_key(key: str) -> str:
    """Return the key of a sample that says which of its frames have a sparse map."""
    return f"has_{key}"


def get_weight(split: Split) -> float:
    """Return the weight of a dataset in a mixture; validation and test data have 1."""
    return 1.0 if split.split in ("val", "test") else split.weight or 1.0


def is_zero_flow(key: str, reader: ClipReader | Split, data: Data) -> bool:
    """Return whether `key` is flow that the recipe replaces by 0, as for still images."""
    return key in FLOW_KEYS and data.without_flow == "zero" and reader.is_still


def describe_array(
    key: str, flow: str, pixel_shape: tuple[int, ...], sparse_maps: Mapping[str, Array]
) -> tuple[tuple[int, ...], np.dtype[Any]]:
    """Return the shape and dtype of the array into which a key is read.

    uint8 arrays are (..., H, W, C); all others are (..., C, H, W).

    Args:
        key: The key, such as `img`.
        flow: The form of the flow, "picture" or "vectors".
        pixel_shape: The shape without channels, (..., H, W).
        sparse_maps: The result of `find_sparse_maps`.
    """
    is_flow_image = key in FLOW_KEYS and flow == "picture"
    array = sparse_maps.get(key) or arrays.TABLE["flow_picture" if is_flow_image else key]
    if array.role.dtype != "uint8":
        dtype = np.dtype(array.role.tensor)
    elif array.is_sparse and array.role.is_discrete:
        dtype = np.dtype(bool)
    else:
        return (*pixel_shape, array.channels), np.dtype(np.uint8)
    return (*pixel_shape[:-2], array.channels, *pixel_shape[-2:]), dtype


def to_tensors(clip: Mapping[str, NDArray[Any]]) -> clip_tensors.ClipTensors:
    """Return arrays of `describe_array` as tensors that share their memory."""
    by_key = {key: torch.from_numpy(array) for key, array in clip.items()}
    return {k: v.permute(0, 3, 1, 2) if v.dtype == torch.uint8 else v for k, v in by_key.items()}


class FileReader(Reader):
    """The files of a dataset in a manifest, decoded on demand. `Reader` explains the methods."""

    def __init__(self, dataset: Dataset) -> None:
        self._origin = dataset
        self.split = dataset.split
        self._flows: dict[tuple[int, str, str], ClassifiedFlow] = {}
        self._times: dict[int, NDArray[np.float64]] = {}

    @property
    def origin(self) -> Dataset:
        return self._origin

    @property
    def dataset(self) -> str:
        return self.split.dataset

    @property
    def videos(self) -> list[str]:
        return [video.name for video in self.split.videos]

    @cached_property
    def is_still(self) -> bool:
        return self.split.is_still

    def holds(self, key: str) -> bool:
        if key == "flow":
            return self.split.flow is not None
        return key in self.maps if arrays.is_sparse_key(key) else self.split.has_any(key)

    @property
    def maps(self) -> Mapping[str, Array]:
        return self.origin.maps

    @cached_property
    def has_binary_masks(self) -> bool:
        return self.split.has_any("gt") and self.origin.mask_encoding.foreground is not None

    @property
    def has_supplied_images(self) -> bool:
        return may_be_foreign_images(self.split.flow)

    def list_map_presence(self, clip: Clip, key: str) -> list[bool]:
        array = self.get_map(key)
        video, indices = clip
        frames = self.split.videos[video].frames
        return [maps.find_source(frames[index], array) is not None for index in indices]

    def read_map(self, video: int, frame: int, key: str) -> NDArray[Any] | None:
        entry = self.split.videos[video].frames[frame]
        return self.origin.read_map(entry, self.get_map(key), size=self.size(video))

    def frames(self, video: int) -> list[str]:
        return self.split.videos[video].list_names()

    def annotated(self, video: int) -> list[bool]:
        return self.split.videos[video].list_present("gt").tolist()

    def has_mask(self, video: int, frame: int) -> bool:
        return self.split.videos[video].frames[frame].gt is not None

    def size(self, video: int) -> tuple[int, int]:
        return self.split.videos[video].size

    def read_pixel_ratio(self, video: int) -> float:
        return self.origin.read_pixel_ratio(self.split.videos[video])

    def read(self, video: int, frame: int, key: str, *, soft: bool = False) -> NDArray[np.uint8]:
        """Return an image as uint8 RGB (H, W, 3), or `gt` as uint8 (H, W) of 0 and 1.

        With `soft`, `gt` keeps its grey levels, 0 to 255. Raises DataError if the file is missing
        or damaged, or its size differs from the manifest.
        """
        entry = self.split.videos[video].frames[frame]
        if key != "gt":
            return self.origin.read_image(entry, key, size=self.size(video))
        if soft:
            return self.origin.read_soft_mask(entry, size=self.size(video))
        return self.origin.read_mask(entry, size=self.size(video)).view(np.uint8)

    def cuts(self, video: int) -> Sequence[int]:
        return self.split.videos[video].cuts or ()

    def read_flow_at_cuts(self) -> FlowAtCuts:
        if not self.origin.is_stored:
            return flow_at_cuts.read_from_files(self.origin, self.split.flow)
        return flow_at_cuts.read_from_store(self.origin.store).select_videos(self.videos)

    def classify_flow(self, video: int, key: str, flow: str) -> ClassifiedFlow:
        of_vectors = flow == "vectors"
        if self.origin.is_stored:
            return self._stored_flow.classify_video(video, key, of_vectors=of_vectors)
        if (video, key, flow) not in self._flows:
            self._flows[video, key, flow] = flow_status.classify_files(
                self.origin, self.split.videos[video], key, of_vectors=of_vectors
            )
        return self._flows[video, key, flow]

    @cached_property
    def _stored_flow(self) -> flow_status.StoredFlow:
        return flow_status.StoredFlow(view.select_frames(self.origin.store, self.split))

    def read_times(self, video: int) -> NDArray[np.float64]:
        if video not in self._times:
            self._times[video] = self.origin.require_times(self.split.videos[video])
        return self._times[video]

    @property
    def weight(self) -> float:
        return get_weight(self.split)

    def check_flow(self, flow: str) -> None:
        if flow == "vectors":
            raise UsageError(
                f"flow vectors are read from a store, and {self.dataset} has none with vectors. "
                f"Use flow='images'. {remedies.propose_vectors(self.origin)}"
            )
        self.origin.require_flow()

    def report_masks(self, split: Split, reporter: Reporter, *, is_known: bool = False) -> None:
        Dataset(self.origin.source, split).report_masks(reporter, is_known=is_known)
