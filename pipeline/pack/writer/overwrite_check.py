"""Nothing that a store holds is lost without being asked for."""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe.arrays import SOFT_MASKS, find_array, get_array
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.removal import Removal as Removal
from vsodpipe.errors import DataError, UsageError, counted, few, shell
from vsodpipe.pack.source import PackVideo
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.provenance.records.store_record import has_computed_flow

MAX_NAMED_VIDEOS = 5
"""Videos that a remedy names."""
_FLOW = ("flow", "flow_picture")


def describe_rewrite(
    store: str, attributes: Mapping[str, Any], removed: Sequence[str], frames: int
) -> str:
    """Return a note that removing videos writes `frames` again, and how to do without."""
    groups = attributes["groups"]
    size = sum(sum(sizes) for group in groups for sizes in group["bytes"].values())
    total = sum(group["frames"] for group in groups)
    where = " and ".join(f"video != {name!r}" for name in removed[:MAX_NAMED_VIDEOS])
    command = shell("vsodpipe", "manifest", store, "--where", where, "--name", "selection")
    some = f" (for the first {MAX_NAMED_VIDEOS})" if len(removed) > MAX_NAMED_VIDEOS else ""
    return (
        f"{store}: --remove writes {frames} of {counted(total, 'frame')} again, about "
        f"{math.ceil(size * frames / total / 1e6)} MB. To copy nothing, stop this and leave the "
        f"videos out of a manifest{some}: {command}"
    )


def list_stored_names(attributes: Mapping[str, Any]) -> list[str]:
    """Return the names of the videos of a store, which may be corrupt."""
    names = attributes.get("videos")
    return list(map(str, names)) if isinstance(names, list) else []


def find_dropped(
    names: Iterable[str], stored: Sequence[PackVideo], layout: ShardLayout[Any]
) -> list[str]:
    """Return those `names` of stored videos that `layout` has under no name."""
    settings = layout.settings
    remaining = {video.name for video in layout.videos}
    dropped = [name for name in names if name not in remaining]
    if dropped:
        contents = {video.hash_arrays(settings)["img"] for video in layout.videos}
        remaining = {v.name for v in stored if v.hash_arrays(settings)["img"] in contents}
    return [name for name in dropped if name not in remaining]


def check_recoverable(store: str, dropped: Sequence[str], dataset: str, root: Path | None) -> None:
    """Raise DataError unless `dataset` in the data root `root` still has the `dropped` videos."""
    available: Collection[str] = ()
    if root is not None and catalogue.is_bare(dataset) and (root / dataset).is_dir():
        with suppress(DataError, UsageError):
            available = {video.name for video in catalogue.find(dataset, root).videos}
    if lost := [name for name in dropped if name not in available]:
        options = shell(*(word for name in lost[:MAX_NAMED_VIDEOS] for word in ("--remove", name)))
        more = " and so on (* stands for any text)" if len(lost) > MAX_NAMED_VIDEOS else ""
        raise DataError(
            f"{store}: would lose {counted(len(lost), 'video')} that cannot be rebuilt, as the "
            f"files are gone or not named: {few(lost)}. Restore or name them, choose another store "
            f"with --out, or add {options}{more}."
        )


def check_arrays(store: str, stored: ShardLayout[Any], layout: ShardLayout[Any]) -> None:
    """Raise DataError if the videos that stay in a store would lose an array altogether."""
    names = {video.name for video in layout.videos}
    staying = ShardLayout([v for v in stored.videos if v.name in names], stored.settings)
    if lost := _list_lost(staying.arrays, layout):
        raise DataError(
            f"{store}: would lose all its {' and '.join(lost)}, whose files are gone. Restore "
            "them, or use --force to pack it without."
        )


def _list_lost(names: Iterable[str], layout: ShardLayout[Any]) -> list[str]:
    """Return the arrays that `layout` lacks; it may have a map with another role.

    Masks that now have one object, no void or no grey levels do not lose these.
    """
    kept = {array.key if array.is_map else array.name for array in map(get_array, layout.arrays)}
    arrays = (a for a in map(get_array, names) if a.origin != "objects" and a.name != SOFT_MASKS)
    return [name for a in arrays if (name := a.key if a.is_map else a.name) not in kept]


def find_lost_arrays(
    attributes: Mapping[str, Any], stored: Sequence[PackVideo], layout: ShardLayout[Any]
) -> list[str]:
    """Return the arrays from files that a store with `attributes` loses if it is rebuilt.

    `stored` are its videos; none if they cannot be read, or are of another kind of source.
    """
    names = {video.name for video in layout.videos}
    if stored:
        staying = [video for video in stored if video.name in names]
        arrays = ShardLayout(staying, layout.settings).arrays
    else:
        has_all = names.issuperset(list_stored_names(attributes))
        listed = attributes.get("arrays")
        arrays = tuple(listed) if has_all and isinstance(listed, list) else ()
    found = filter(None, map(find_array, map(str, arrays)))
    lost = _list_lost([a.name for a in found if a.origin not in ("frames", "engine")], layout)
    has_flow, gets_flow = (any(a in own for a in _FLOW) for own in (arrays, layout.arrays))
    loses_flow = has_flow and not gets_flow and not has_computed_flow(attributes)
    return lost + (["flow"] if loses_flow else [])
