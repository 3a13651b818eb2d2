"""The schema of a store; `tables.toml` describes its layout."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Annotated, Any

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, ConfigDict, Field

from vsodpipe import arrays
from vsodpipe.arrays import STEPS
from vsodpipe.errors import DataError
from vsodpipe.io.images import MAX_PIXELS
from vsodpipe.io.precision import are_equivalent
from vsodpipe.io.text import read_toml
from vsodpipe.io.validation import check_plain_text, check_single_name, valid
from vsodpipe.store.shards import ABSENT, Codec

SCHEMA = "vsodpipe-store"
VERSION = 1
VIDEO_VERSION = 2
"""The version of stores with the compression `video`, which readers of version 1 cannot decode."""
SHARD_BYTES = 64 * 2**20
"""Target size of a shard of the largest array, before compression."""
COMPRESSIONS = ("raw", "lossless", "jpeg", "small", "video")
"""The values of `--compression`."""
WRITE_STORE = "vsodpipe.write_store"
"""What has made a store of Python arrays, in its record. No command can read its source."""
WITH_FLOW = "force=True, and the key flow or an engine"
WITH_VECTORS = "flow='both' and force=True"
WITH_BACKWARD_FLOW = "an engine, direction='both' and force=True, or with the key flow_backward"
"""The arguments of `write_store` that add flow to a store, for remedies."""
GIVE_TIMES = f"Images have no timestamps, so pass them to {WRITE_STORE} with the key time."
REPACK = "Re-pack it with vsodpipe pack --force, or with force=True if write_store has made it."
"""The remedy in errors about a damaged store."""


BACKWARD_IMAGES = "flow_backward_picture"
"""The key that reads `flow_backward` as flow images, which are never stored."""
TABLES: dict[str, tuple[str, list[str]]] = read_toml(Path(__file__).with_name("tables.toml"))[
    "tables"
]
"""Type and dimensions of the tables, the arrays that do not hold pixels."""
TIME = "time"
FLOW_STATUS = "flow_status"
FACT_TABLES = {TIME: "has_times", FLOW_STATUS: "has_flow_status"}
"""The tables of `frame_facts.py`, each with the key that announces it."""
OPTIONAL_KEYS = (
    *("has_cuts", *FACT_TABLES.values(), "table_fingerprints"),
    *("keeps_soft_masks", "has_lossy_source", "skipped", "part", "pixel_ratios"),
    *("video_attributes", "attribute_sources"),
)
"""The keys of the metadata that only some stores have. Any other key that `pack` does not write is
the user's, and outlasts an update."""


def codec(array: str, compression: str, container: str) -> Codec:
    """Return the codec of `array`; compressed arrays in HDF5 always use zlib."""
    chosen: Codec = arrays.get_array(array).codecs[compression]
    return "zlib" if container == "hdf5" and chosen != "raw" else chosen


def choose_version(compression: str | None, names: Iterable[str] = ()) -> int:
    """Return the lowest format version that has this compression, and arrays with these `names`."""
    versions = [array.version for array in map(arrays.find_array, names) if array is not None]
    return max(VERSION, VIDEO_VERSION if compression == "video" else VERSION, *versions)


def is_same_flow(images: Mapping[str, Any] | None, vectors: Mapping[str, Any] | None) -> bool:
    """Return whether flow images show these vectors, as far as the metadata of both tell."""
    if images is None or vectors is None:
        return True
    if "made_from" in vectors:  # the images of given vectors record no direction
        return bool(images.get("made_from") == vectors["made_from"])
    keys = ("engine", "direction", "gap")
    return all(are_equivalent(images.get(key), vectors.get(key)) for key in keys)


def shard_frames(names: tuple[str, ...], size: tuple[int, int]) -> int:
    """Return the frames per shard: the power of two nearest to 64 MB of the largest array."""
    roles = (arrays.get_array(name).role for name in names)
    largest = max(math.prod(role.shape(size)) * np.dtype(role.dtype).itemsize for role in roles)
    return 2 ** max(0, round(math.log2(SHARD_BYTES / largest)))


Side = Annotated[int, Field(gt=0, le=2**16)]


class _ExtensibleModel(BaseModel):
    model_config = ConfigDict(extra="allow", frozen=True)


class SizeGroup(_ExtensibleModel):
    """Frames of one size."""

    path: str = Field(pattern=r"^[a-z0-9_]*$")
    """Empty if all frames have this size."""
    size: tuple[Side, Side]
    """Stored (height, width) in pixels."""
    frames: int = Field(gt=0)
    shard: int = Field(gt=0, le=2**24)
    """Frames per shard."""
    bytes: dict[str, tuple[int, ...]]
    """Size of each shard of each array, to detect truncated files."""

    @property
    def shards(self) -> int:
        """Number of shards per array."""
        return -(-self.frames // self.shard)

    def named(self, array: str) -> str:
        """Return the path of an array in the store."""
        return f"{self.path}/{array}" if self.path else array


class Vectors(_ExtensibleModel):
    """Metadata of the raw flow (u, v), if there is any."""

    record: dict[str, Any] | None
    max_error: float | None = Field(default=None, gt=0)
    """With the compression `video`: no vector is further from the computed one, in stored px."""


class Metadata(_ExtensibleModel):
    """The metadata of a store: what zarr calls the attributes of the root group."""

    dataset: str
    compression: str
    arrays: tuple[str, ...]
    videos: tuple[str, ...]
    groups: tuple[SizeGroup, ...] = Field(min_length=1)
    fingerprint: str
    flow: dict[str, Any] | None = None
    flow_vectors: Vectors
    has_cuts: bool = False
    """Whether shot boundaries were detected, and are in the table `cut`."""
    has_times: bool = False
    has_flow_status: bool = False
    keeps_soft_masks: bool = False
    """Whether every mask with grey levels is in `gt.soft`. Up to version 0.4, none was kept."""
    has_lossy_source: bool = False
    """Whether it is a copy of a store whose compression had changed pixels."""
    pixel_ratios: dict[str, Annotated[float, Field(gt=0, allow_inf_nan=False)]] = {}
    """Video -> the width / height of a pixel of its original frames, unless that is 1."""

    @property
    def frames(self) -> int:
        """Number of frames of all videos."""
        return sum(group.frames for group in self.groups)

    @property
    def renders_flow_images(self) -> bool:
        """Whether flow images come from the vectors: there are no others, and it is the same flow.

        A dataset may have images of one engine, which `flow` describes, and vectors of another.
        """
        has_only_vectors = "flow" in self.arrays and "flow_picture" not in self.arrays
        return has_only_vectors and is_same_flow(self.flow, self.flow_vectors.record)


def parse_metadata(values: Any, where: str) -> Metadata:
    """Validate the metadata `values` of the store at `where`. Raises DataError."""
    schema = values.get("schema") if isinstance(values, dict) else None
    if not isinstance(schema, dict) or schema.get("name") != SCHEMA:
        raise DataError(f"{where}: not a store. Make one with vsodpipe pack.")
    names = values.get("arrays")
    version = choose_version(
        values.get("compression"), map(str, names) if isinstance(names, list) else ()
    )
    if schema.get("version") != version:
        raise DataError(
            f"{where}: store format version {schema.get('version')}, expected {version}. {REPACK}"
        )
    with valid(f"{where}: corrupt store", REPACK):
        about = Metadata.model_validate(values)
    unknown = not all(map(arrays.find_array, about.arrays))
    if unknown or about.compression not in COMPRESSIONS or "img" not in about.arrays:
        raise corrupt(
            where,
            f"unexpected arrays ({', '.join(about.arrays)}) or compression ({about.compression})",
        )
    try:
        for name in (about.dataset, *about.videos):
            check_single_name(check_plain_text(name))
    except ValueError as error:  # names become folders in `unpack`
        raise corrupt(where, str(error)) from error
    for group in about.groups:
        if math.prod(group.size) > MAX_PIXELS:
            raise corrupt(where, f"frames of {group.size[1]}x{group.size[0]} pixels are too large")
        if any(len(group.bytes.get(array, ())) != group.shards for array in about.arrays):
            raise corrupt(where, f"expected {group.shards} shards in every array")
    return about


def corrupt(where: str, reason: str) -> DataError:
    """Return the error for invalid or inconsistent metadata."""
    return DataError(f"{where}: corrupt store: {reason}. {REPACK}")


Tables = dict[str, NDArray[Any]]
"""Arrays other than pixels, by name (`order` by its path)."""


@dataclass
class PixelArray:
    """A pixel array of a group: its codec, files, and the positions of its frames."""

    codec: Codec
    dtype: str
    shape: tuple[int, ...]
    """Shape of one frame."""
    shard: int
    """Frames per file."""
    files: Sequence[str]
    """Names of the shards, relative to the store."""
    sizes: Sequence[int]
    """Their sizes in bytes."""
    index: dict[int, NDArray[np.uint64]]
    """Offset and length of each frame, by shard; loaded on first use."""
    _ends: dict[int, int] = field(default_factory=dict, init=False)

    def find_end(self, shard: int) -> int:
        """Return the byte after the last frame in a shard whose `index` is loaded."""
        if shard not in self._ends:
            index = self.index[shard]
            self._ends[shard] = int(index[index[:, 0] != ABSENT].sum(axis=1).max(initial=0))
        return self._ends[shard]

    @cached_property
    def frame_bytes(self) -> int:
        """Size of a decoded frame in bytes."""
        return math.prod(self.shape) * np.dtype(self.dtype).itemsize


@dataclass(frozen=True)
class Parts:
    """Content of a store in either container."""

    about: Metadata
    tables: Tables
    pixels: dict[tuple[str, str], PixelArray]
    """By path of the group and name of the array."""


def table_kind(name: str) -> tuple[str, list[str]]:
    """Return the dtype and the dimensions of table `name`."""
    if name.endswith("order"):
        return "int64", ["frame"]
    return ("bool", ["frame"]) if name.startswith("has_") else TABLES[name]


def compute_table_shapes(about: Metadata) -> dict[str, list[int]]:
    """Return the shape of each table of a store with the metadata `about`, by name."""
    lengths = {
        "video_edge": len(about.videos) + 1,
        "video": len(about.videos),
        "axis": 2,
        "direction": len(arrays.VECTOR_ARRAYS),
        "frame": about.frames,
        "character": -1,  # as the longest name
        "array": len(about.arrays),
    }
    announced_by = {"cut": "has_cuts", **FACT_TABLES}
    names = [n for n in TABLES if n not in announced_by or getattr(about, announced_by[n])]
    names += (f"has_{array}" for array in about.arrays if array != "img")
    shapes = {name: [lengths[dimension] for dimension in table_kind(name)[1]] for name in names}
    return shapes | {group.named("order"): [group.frames] for group in about.groups if group.path}


def array_metadata(array: str, metadata: dict[str, Any]) -> dict[str, Any]:
    """Return the metadata of a pixel array, with the CF names that xarray uses for decoding."""
    if array not in arrays.VECTOR_ARRAYS:
        return {}
    pairs = {key: metadata[key] for key in ("direction", "last_frame")}
    if array == "flow_backward":
        pairs = {"direction": "t -> t-1", "first_frame": "forward"}
    return {
        "scale_factor": 1 / STEPS,
        "add_offset": 0.0,
        "units": "px",
        "relative_to": "stored size",
        **pairs,
    }
