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
    """The shards that a store has before an update, and their damage."""

    url: str
    fingerprint: str
    layout: ShardLayout[V]
    """The layout of the existing store. It has no videos if the store is new or is rebuilt."""
    occupied: Mapping[str, int]
    """The number of existing shards for each frame size, by the folder of that size.

    These files must not be overwritten before the commit, even if the store is rebuilt.
    """
    damage: Damage = Damage()

    @cached_property
    def shards(self) -> dict[str, Shard]:
        """The intact shards by their content hash. Empty for HDF5, which is always rewritten."""
        is_zarr = self.layout.settings.container == "zarr"
        shards = self.layout.shards if is_zarr else []
        return {shard.key: shard for shard in shards if shard.key not in self.damage.shards}

    def is_occupied(self, shard: Shard) -> bool:
        """Return whether the path of a new shard is taken, so that it must wait for the commit."""
        return shard.number < self.occupied.get(shard.group.path, 0)


def describe_stored(
    url: str, attributes: Mapping[str, Any], videos: list[V], settings: PackSettings
) -> StoredState[V]:
    """Return the state of the store at `url`.

    Args:
        url: The path or URL of the store.
        attributes: Its attributes; empty for a new store.
        videos: Its videos; empty if nothing is to be reused.
        settings: The settings of the update.
    """
    try:
        groups = [schema.SizeGroup(**values) for values in attributes.get("groups", ())]
    except (ValueError, TypeError):  # a corrupt store can be replaced
        groups = []
    layout = ShardLayout(videos, settings, read_capacities(groups if videos else ()))
    occupied = {group.path: group.shards for group in groups if settings.container == "zarr"}
    return StoredState(url, str(attributes.get("fingerprint")), layout, occupied)
