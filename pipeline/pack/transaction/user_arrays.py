"""The arrays and groups that a user has added to a store with zarr, which an update keeps.

Arrays and groups are *nodes*. A node is the user's, whatever its name, unless the `metadata` of the
store accounts for it, or its own metadata shows that it holds cached features.
"""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import DataError, few
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features import feature_index
from vsodpipe.pack.source import PackVideo
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.store import features, pack_record, schema, video_attributes, zarr_format
from vsodpipe.store.zarr_format import METADATA_FILE

_SOURCES = record_files.SOURCE_LIST.partition("/")[0]


def list_own_paths(metadata: Mapping[str, Any]) -> set[str]:
    """Return the nodes that `pack` has written; none if the store is new or corrupt."""
    try:
        about = schema.parse_metadata(metadata, "")
    except DataError:
        return set()
    own_paths = {
        *schema.compute_table_shapes(about),
        *video_attributes.list_paths(metadata),
        *(group.path for group in about.groups),
        *(group.named(array) for group in about.groups for array in about.arrays),
    }
    record = pack_record.read_record(metadata)
    may_be_decoded = "engine" in record.settings or not record.settings
    if may_be_decoded and not record.is_from_arrays:
        own_paths.add(_SOURCES)
    return own_paths


def select_user_nodes(
    output: OutputFolder, nodes: Mapping[str, Any], metadata: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the user's among the `nodes` that the root lists; none if its metadata is corrupt.

    Nodes whose folders have left the store are omitted.
    """
    own_paths = list_own_paths(metadata)
    paths = [
        path
        for path, node in nodes.items()
        if own_paths and path not in own_paths and not features.read_layout(path, node)
    ]
    files = output.read_many(f"{path}/{METADATA_FILE}" for path in paths)
    return {path: nodes[path] for path, data in zip(paths, files, strict=True) if data is not None}


def check_rows_stay(
    store: str,
    output: OutputFolder,
    metadata: Mapping[str, Any],
    stored_videos: Sequence[PackVideo],
    layout: ShardLayout[Any],
) -> None:
    """Raise DataError if the rows of a user's array along `frame` would get other frames."""

    def identify(video: PackVideo) -> tuple[int, str]:
        return video.count, video.hash_arrays(layout.settings)["img"]

    leading_videos = layout.videos[: len(stored_videos)]
    if [*map(identify, stored_videos)] == [*map(identify, leading_videos)]:
        return
    nodes = select_user_nodes(output, feature_index.read_nodes(output), metadata)
    if folders := [f"{store}/{path}" for path, node in nodes.items() if _follows_frames(node)]:
        raise DataError(
            f"{store}: this update moves or replaces frames, so the rows of your own arrays would "
            f"belong to other frames. Move {few(folders)} out of the store, and run again."
        )


def _follows_frames(node: Any) -> bool:
    """Return whether `node` is an array along `frame`, and no table of an earlier version."""
    names = node.get("dimension_names") if isinstance(node, dict) else None
    return isinstance(names, list) and "frame" in names and not zarr_format.is_table(node)


def select_user_files(
    output: OutputFolder, files: Collection[str], own_paths: Collection[str]
) -> set[str]:
    """Return those of the `files` of a store that belong to the user's nodes."""
    suffix = f"/{METADATA_FILE}"
    paths = (file.removesuffix(suffix) for file in files if file.endswith(suffix))
    folders = tuple(
        f"{path}/" for path in paths if path not in own_paths and not _has_features(output, path)
    )
    return {file for file in files if file.startswith(folders)}


def _has_features(output: OutputFolder, path: str) -> bool:
    if not features.is_array_name(path):
        return False
    return (
        features.read_layout(path, _parse_node(output.read(f"{path}/{METADATA_FILE}"))) is not None
    )


def check_names_free(
    store: str,
    output: OutputFolder,
    metadata: Mapping[str, Any],
    layout: ShardLayout[Any],
    further_paths: Iterable[str],
) -> None:
    """Raise DataError if `layout` or `further_paths` would overwrite a node of the user."""
    own_paths = list_own_paths(metadata)
    if not own_paths:  # the store is new, or the user has agreed to replace a corrupt one
        return
    paths = [path for path in (*_list_paths(layout), *further_paths) if path not in own_paths]
    files = output.read_many(f"{path}/{METADATA_FILE}" for path in paths)
    for path, data in zip(paths, files, strict=True):
        # The update of an earlier version may have left a table behind.
        if data is not None and not zarr_format.is_table(_parse_node(data)):
            raise DataError(
                f"{store}: has an array {path} that vsodpipe has not written, and this update "
                f"needs that name. Rename the folder {store}/{path}, and run again."
            )


def _list_paths(layout: ShardLayout[Any]) -> list[str]:
    """Return the arrays and tables that a store with this layout may have, and others may lack."""
    paths: list[str] = []
    for group, _ in layout.groups:
        paths += map(group.named, layout.arrays)
        if group.path:
            paths.append(group.named("order"))
    paths += (f"has_{array}" for array in layout.arrays if array != "img")
    if any(video.cuts is not None for video in layout.videos):
        paths.append("cut")
    if any(video.facts.times for video in layout.videos):
        paths.append(schema.TIME)
    if any(video.facts.flow_status for video in layout.videos):
        paths.append(schema.FLOW_STATUS)
    return paths


def _parse_node(data: bytes | None) -> Any:
    """Return the content of a `zarr.json`; None if it is missing or no JSON."""
    with suppress(ValueError):
        return json.loads(data or b"")
    return None
