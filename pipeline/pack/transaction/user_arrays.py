"""The arrays and groups that a user has added to a store with zarr, which an update keeps.

Arrays and groups are *nodes*. A node is the user's if the `metadata` of the existing store does not
account for it.
"""

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.store import features, schema, video_attributes
from vsodpipe.store.zarr_format import METADATA_FILE


def select_user_nodes(paths: Iterable[str], metadata: Mapping[str, Any]) -> list[str]:
    """Return the user's nodes among `paths`; none if the store is new or corrupt."""
    try:
        about = schema.parse_metadata(metadata, "")
    except DataError:
        return []
    own_paths = {
        record_files.SOURCE_LIST.partition("/")[0],
        *schema.compute_table_shapes(about),
        *video_attributes.list_paths(metadata),
        *(group.path for group in about.groups),
        *(group.named(array) for group in about.groups for array in about.arrays),
    }
    return [p for p in paths if p not in own_paths and not p.startswith(features.PREFIX)]


def select_user_files(files: Iterable[str], metadata: Mapping[str, Any]) -> set[str]:
    """Return those of a store's `files` that belong to the user's nodes, whatever their names."""
    files = list(files)
    suffix = f"/{METADATA_FILE}"
    paths = (file.removesuffix(suffix) for file in files if file.endswith(suffix))
    folders = tuple(f"{path}/" for path in select_user_nodes(paths, metadata))
    return {file for file in files if file.startswith(folders)}


def check_names_free(
    store: str,
    output: OutputFolder,
    metadata: Mapping[str, Any],
    layout: ShardLayout[Any],
    further_paths: Iterable[str],
) -> None:
    """Raise DataError if `layout` or `further_paths` would overwrite an array of the user."""
    paths = [group.named(array) for group, _ in layout.groups for array in layout.arrays]
    paths += (f"has_{array}" for array in layout.arrays if array != "img")
    if any(video.facts.times for video in layout.videos):
        paths.append(schema.TIME)
    paths = select_user_nodes([*paths, *further_paths], metadata)
    files = output.read_many(f"{path}/{METADATA_FILE}" for path in paths)
    for path, data in zip(paths, files, strict=True):
        if data is not None and not _is_table(data):
            raise DataError(
                f"{store}: has an array {path} that vsodpipe has not written, and this update "
                f"needs that name. Rename the folder {store}/{path}, and run again."
            )


def _is_table(metadata: bytes) -> bool:
    """Return whether an array is a table that the update of an earlier version has left behind."""
    with suppress(ValueError, LookupError, TypeError):
        return bool(json.loads(metadata)["codecs"][-1] == {"name": "crc32c"})
    return False
