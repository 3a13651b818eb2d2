"""The state of a store before an update, from which the writer learns which shards can stay."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Generic

from vsodpipe.pack.maintenance.damage import Damage
from vsodpipe.pack.source import V
from vsodpipe.pack.writer.layout import Shard, ShardLayout, read_capacities
from vsodpipe.store import schema
from vsodpipe.store.settings import PackSettings


@dataclass(frozen=True)
class StoredState(Generic[V]):
    """What a job finds at its destination."""

    url: str
    fingerprint: str
    layout: ShardLayout[V]
    """The layout of the existing store. It has no videos if the store is new or is rebuilt."""
    occupied: Mapping[str, int]
    """Path of a size group -> the number of its shards, which readers use until the commit."""
    damage: Damage = Damage()

    @cached_property
    def shards(self) -> dict[str, Shard]:
        """The shards that can stay, by their keys; none of an HDF5 file, which is written anew."""
        is_zarr = self.layout.settings.container == "zarr"
        shards = self.layout.shards if is_zarr else []
        return {shard.key: shard for shard in shards if shard.key not in self.damage.shards}

    def is_occupied(self, shard: Shard) -> bool:
        """Return whether a new shard replaces one of the store, and so has to be staged."""
        return shard.number < self.occupied.get(shard.group.path, 0)


def describe_stored(
    url: str, attributes: Mapping[str, Any], videos: list[V], settings: PackSettings
) -> StoredState[V]:
    """Return the state of the store with these `attributes`, of which `videos` are kept."""
    try:
        groups = [schema.SizeGroup(**values) for values in attributes.get("groups", ())]
    except (ValueError, TypeError):  # a corrupt store can be replaced
        groups = []
    layout = ShardLayout(videos, settings, read_capacities(groups if videos else ()))
    occupied = {group.path: group.shards for group in groups if settings.container == "zarr"}
    return StoredState(url, str(attributes.get("fingerprint")), layout, occupied)
