"""What the update of a store refuses or warns of. Nothing here changes what is written.

Users may delete their files after packing, so a store can hold the only copy of an array. Whole
videos are protected by `outgoing`, and single masks and maps by `outgoing_labels`. `layout`
is always the planned content, `metadata` describes the existing store, and `store` is its path for
messages.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from vsodpipe.arrays import SOFT_MASKS, Array, find_array, get_array
from vsodpipe.datasets.keeping import OutgoingVideo
from vsodpipe.errors import DataError, UsageError, counted, shell
from vsodpipe.pack.source import Listing, PackVideo
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.outgoing_labels import is_label
from vsodpipe.pack.writer.request import PackRequest
from vsodpipe.provenance.records.damaged_options import list_damaged_options
from vsodpipe.provenance.records.store_record import (
    check_settings,
    has_computed_flow,
    list_stored_names,
)
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import format_size

_FLOW = ("flow", "flow_picture")


def check_not_empty(store: str, listing: Listing[Any]) -> None:
    if listing.videos:
        return
    if listing.skipped:
        count = counted(len(listing.skipped), "video")
        raise DataError(f"none of {count} can be packed: {listing.skipped[0].reason}")
    raise UsageError(f"{store}: would have no videos left. Delete the store instead.")


def check_recorded_options(
    request: PackRequest[Any], metadata: Mapping[str, Any], reporter: Reporter
) -> None:
    """Raise DataError if an update would forget options of the store; with `force`, warn."""
    store = request.url.rstrip("/")
    if options := list_damaged_options(store, metadata):
        problem = f"{store}: its record of {' and '.join(options)} is corrupt"
        if not (request.force or request.is_disposable):
            raise DataError(f"{problem}. Name its videos and these options again, and add --force.")
        reporter.warn(f"{problem}, so only what this command names applies.")


def check_lost_arrays(
    request: PackRequest[Any],
    metadata: Mapping[str, Any],
    stored_videos: Sequence[PackVideo],
    layout: ShardLayout[Any],
    outgoing: Sequence[OutgoingVideo],
    reporter: Reporter,
) -> None:
    """Raise DataError if the videos that stay would lose the only copy of an array."""
    store = request.url.rstrip("/")
    if not request.force:
        _check_arrays(request, stored_videos, layout, outgoing)
    elif lost_arrays := _find_lost_arrays(metadata, stored_videos, layout):
        lost_content = f"all its {' and '.join(lost_arrays)}, whose files are gone"
        settings = layout.settings
        try:
            check_settings(store, metadata, request.source.dataset, settings)
        except DataError:
            # The user has given `--force` for the new settings, and has not agreed to the loss.
            options = ("--size", format_size(settings.size), "--compression", settings.compression)
            copy_command = shell(
                "vsodpipe", "pack", store, *options, "--allow-outdated", "--out", "NEW.zarr"
            )
            raise DataError(
                f"{store}: would lose {lost_content}. Restore them, or give another size or "
                f"compression to a copy of the store: {copy_command}"
            ) from None
        # Masks and maps are set aside if the store can be read.
        if not stored_videos or "flow" in lost_arrays:
            reporter.warn(f"{store}: loses {lost_content}.")


def _check_arrays(
    request: PackRequest[Any],
    stored_videos: Sequence[PackVideo],
    layout: ShardLayout[Any],
    outgoing: Sequence[OutgoingVideo],
) -> None:
    """Raise DataError if the videos that stay in a store would lose an array altogether."""

    def list_lost(names: set[str]) -> list[str]:
        staying = ShardLayout([v for v in stored_videos if v.name in names], layout.settings)
        arrays = map(get_array, staying.arrays)
        # Labels that the user has given up or confirmed are set aside.
        gives_up_labels = request.confirm or request.dropped_keys
        names_to_keep = [
            a.name for a in arrays if not (gives_up_labels and (is_label(a) or a.origin == "masks"))
        ]
        return _list_unplanned_arrays(names_to_keep, layout)

    store = request.url.rstrip("/")
    names = {video.name for video in layout.videos}
    if list_lost(names):  # a video that is set aside keeps its arrays there
        names -= {video.name for video in outgoing if video.is_endangered()}
    if lost := list_lost(names):
        raise DataError(
            f"{store}: would lose all its {' and '.join(lost)}, whose files are gone. Restore "
            "them, or use --force to pack it without."
        )


def _list_unplanned_arrays(names: Iterable[str], layout: ShardLayout[Any]) -> list[str]:
    """Return the arrays among `names` that `layout` lacks."""

    def identify(array: Array) -> str:
        return array.key if array.is_map else array.name  # a map may change its role

    planned_arrays = {identify(get_array(name)) for name in layout.arrays}
    lost_arrays = []
    for array in map(get_array, names):
        # Corrected masks may rightly have no object IDs, void pixels or grey levels any more.
        follows_from_masks = array.origin == "objects" or array.name == SOFT_MASKS
        if not follows_from_masks and identify(array) not in planned_arrays:
            lost_arrays.append(identify(array))
    return lost_arrays


def _find_lost_arrays(
    metadata: Mapping[str, Any], stored_videos: Sequence[PackVideo], layout: ShardLayout[Any]
) -> list[str]:
    """Return the arrays that `--force` would drop, and that no engine can compute again.

    `stored_videos` is empty if the store is damaged, or was packed from another kind of source.
    """
    names = {video.name for video in layout.videos}
    if stored_videos:
        staying = [video for video in stored_videos if video.name in names]
        arrays = ShardLayout(staying, layout.settings).arrays
    else:
        keeps_all_videos = names.issuperset(list_stored_names(metadata))
        recorded_arrays = metadata.get("arrays")
        arrays = (
            tuple(recorded_arrays) if keeps_all_videos and isinstance(recorded_arrays, list) else ()
        )
    known_arrays = filter(None, (find_array(str(name)) for name in arrays))
    label_arrays = [
        array.name for array in known_arrays if array.origin not in ("frames", "engine")
    ]
    lost_arrays = _list_unplanned_arrays(label_arrays, layout)
    has_flow = any(name in arrays for name in _FLOW)
    gets_flow = any(name in layout.arrays for name in _FLOW)
    if has_flow and not gets_flow and not has_computed_flow(metadata):
        lost_arrays.append("flow")
    return lost_arrays
