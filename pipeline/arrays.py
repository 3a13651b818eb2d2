"""The table of the arrays that a frame can have; `arrays.toml` has its entries.

An array has up to three names. A store calls it by its `name`, a sample by its `key`, and a
manifest by its `kind`. They differ for flow images, which are the `flow` of samples and manifests.

A user's own map is not in the table. Its name, such as `edge.mask`, is its key and its role, so
that folders, manifests and stores describe it without further metadata.
"""

import math
import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, Literal

from vsodpipe.errors import UsageError

Origin = Literal["frames", "masks", "engine", "objects", "files"]
"""Where an array comes from. `objects`: from masks that tell objects apart, or from files."""
STEPS = 64
"""Steps per pixel of flow stored in 16 bits; the range is -512 px to just below 512 px."""


@dataclass(frozen=True)
class Role:
    """What the values of an array mean."""

    name: str
    dtype: str
    """The type of its values in a store."""
    dimensions: tuple[str, ...]
    """Those of one stored frame."""
    codecs: Mapping[str, Any]
    """Its encoding in a store, for each value of `--compression`."""
    is_discrete: bool = False
    """Whether values must not be mixed, so that it is resized by nearest neighbour."""
    scale: int = 1
    """The stored value that is 1 in a sample."""
    fill: int = 0
    """The stored value of padding."""
    tensor: str = "float32"
    """The type of its values in a sample."""

    @property
    def channels(self) -> int:
        """The values of a pixel."""
        return math.prod(self.shape((1, 1)))

    def shape(self, size: tuple[int, int]) -> tuple[int, ...]:
        """Return the shape of a frame that is stored at `size`, (height, width)."""
        lengths = {"y": size[0], "x": size[1], "channel": 3, "component": 2}
        return tuple(lengths[dimension] for dimension in self.dimensions)


@dataclass(frozen=True)
class Array:
    """An array of a frame."""

    name: str
    key: str
    role: Role
    channels: int
    """Those of a sample, in which a single one may be repeated."""
    title: str
    """What previews, and the provenance of a store, call it."""
    folder: str
    """The folder into which `import` and `unpack` write its files."""
    folder_names: tuple[str, ...] = ()
    """What else such folders, and the columns of lists, are called; in lower case."""
    origin: Origin = "files"
    is_exact: bool = False
    """Whether no compression may change it, although its role allows that."""
    version: int = 3
    """The first format version of stores that can have it."""

    @property
    def is_own(self) -> bool:
        """Whether it is a user's own map."""
        return self.name not in TABLE

    @property
    def kind(self) -> str:
        """What a manifest calls its files."""
        return self.name if self.is_own else self.key

    @property
    def is_map(self) -> bool:
        """Whether it is an optional file beside a frame, its mask and its flow."""
        return self.origin in ("objects", "files")

    @property
    def is_sparse(self) -> bool:
        """Whether it is a map that samples have only on request, with a flag for each frame.

        The maps of version 1 are in a sample by default, and every frame has to have them.
        """
        return self.is_map and self.version > 1

    @property
    def is_vectors(self) -> bool:
        """Whether it holds flow vectors."""
        return self.role.name == "vectors"

    @property
    def codecs(self) -> Mapping[str, Any]:
        """Its encoding in a store, for each value of `--compression`."""
        return (ROLES["scalar"] if self.is_exact else self.role).codecs


def _make_array(name: str, role: str, **entry: Any) -> Array:
    key = entry.pop("key", name)
    defaults = {"channels": ROLES[role].channels, "title": key, "folder": name.upper()}
    entry["folder_names"] = tuple(entry.get("folder_names", ()))
    return Array(name, key, ROLES[role], **(defaults | entry))


_ENTRIES = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
ROLES = {
    name: Role(name, **(entry | {"dimensions": tuple(entry["dimensions"])}))
    for name, entry in _ENTRIES["roles"].items()
}
TABLE = {name: _make_array(name, **entry) for name, entry in _ENTRIES["arrays"].items()}
"""The built-in arrays by name, in the order in which stores have them."""
FILE_KINDS = {array.kind: array for array in TABLE.values() if array.folder_names}
"""The built-in arrays that a dataset can have as files, by their kind."""
MAP_KINDS = tuple(kind for kind, array in FILE_KINDS.items() if array.is_map)
"""Those of them that a frame can have besides its image, mask and flow."""
VECTOR_ARRAYS = tuple(name for name, array in TABLE.items() if array.is_vectors)
"""The arrays of flow vectors, which are also the keys of flow in a sample."""
USUAL_MAPS = tuple(kind for kind in MAP_KINDS if not FILE_KINDS[kind].is_sparse)
"""The maps that samples have by default."""
SOFT_MASKS = "gt.soft"
"""The array with the grey levels of `gt`, for the frames whose mask is not binary."""
OWN_ROLES = ("image", "mask", "labels", "scalar", "float", "float3")
"""The roles that a user's own map can have."""

_KEY = re.compile(r"[a-z][a-z0-9_]{0,39}")
_OTHER_KEYS = re.compile(r"valid|video|frame|size|key|features|flipped|annotated|(has|ref|flow)_.*")
"""Keys that samples and batches have besides the arrays."""


def is_own_key(key: str) -> bool:
    """Return whether a user's own map can have this key."""
    return bool(_KEY.fullmatch(key)) and key not in TABLE and not _OTHER_KEYS.fullmatch(key)


def is_sparse_key(key: str) -> bool:
    """Return whether a sample has this key on request; see `Array.is_sparse`."""
    return is_own_key(key) or (key in FILE_KINDS and FILE_KINDS[key].is_sparse)


def name_own_map(key: str, role: str) -> str:
    """Return the name of a user's own map. Raises UsageError if its key or role is not possible."""
    if not is_own_key(key):
        problem = "is taken" if _KEY.fullmatch(key) else "is not a name such as edge or edge_2"
        raise UsageError(f"map {key!r}: {problem}. Choose another name, in lower case.")
    if role not in OWN_ROLES:
        raise UsageError(
            f"map {key}: expected one of the roles {', '.join(OWN_ROLES)}, got {role}."
        )
    return f"{key}.{role}"


@cache
def find_array(name: str) -> Array | None:
    """Return the array of this name, built in or a user's own; None if there can be none."""
    key, _, role = name.partition(".")
    if role in OWN_ROLES and is_own_key(key):
        return _make_array(name, role, key=key, folder=name, version=4 if role == "float3" else 3)
    return TABLE.get(name)


def get_array(name: str) -> Array:
    """Return the array of this name. Raises KeyError if there can be none."""
    array = find_array(name)
    if array is None:
        raise KeyError(name)
    return array


def get_file_array(kind: str) -> Array:
    """Return the array that the files of this kind hold. Raises KeyError for an unknown kind."""
    return FILE_KINDS.get(kind) or get_array(kind)


def is_map_kind(kind: str) -> bool:
    """Return whether a frame can have a file of this kind besides its image, mask and flow."""
    return kind in MAP_KINDS or (kind not in TABLE and find_array(kind) is not None)


def sort_names(names: Iterable[str]) -> tuple[str, ...]:
    """Return the distinct `names` of arrays in the order of the table, and then users' own."""
    distinct = set(names)
    return (*(name for name in TABLE if name in distinct), *sorted(distinct - TABLE.keys()))
