"""What the manifests of a dataset select, and which of its videos they hold out."""

from pathlib import Path
from typing import Any

from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.manifest.schema import CompactSplit, VideoReference
from vsodpipe.manifest.source import read_outline
from vsodpipe.resolve import snapshot
from vsodpipe.resolve.compact import locate_store
from vsodpipe.service.data.inventory import Inventory, read_dataset_names
from vsodpipe.service.data.stores import open_store

_Listing = tuple[str, str, CompactSplit]
"""The URL of a store, its fingerprint in a manifest, and one dataset there."""


def describe_manifests(inventory: Inventory, folder: Path, dataset: str) -> list[dict[str, Any]]:
    """Return the readable manifests in `folder` that have videos of `dataset`, newest first."""
    files = [path for path in folders.list_entries(folder) if path.suffix == ".json"]
    dataset_manifests = [
        f for f in files if dataset in (inventory.read_cached(f, read_dataset_names) or ())
    ]
    manifests = filter(
        None, (inventory.read_cached(file, _describe_manifest) for file in dataset_manifests)
    )
    rows = [{**about, "is_outdated": any(map(_has_changed, stores))} for about, stores in manifests]
    return sorted(rows, key=lambda manifest: -manifest["modified"])


def _has_changed(listing: _Listing) -> bool:
    """Return whether one of the listed videos of a local store has changed, or is gone."""
    url, fingerprint, split = listing
    if "://" in url:
        return False
    try:
        return bool(snapshot.describe_changes(open_store(Path(url)), fingerprint, split))
    except DataError, OSError:
        return True


def _describe_manifest(file: Path) -> tuple[dict[str, Any], list[_Listing]]:
    """Return what a manifest has, and what it lists of each store."""
    outline = read_outline(file)
    stores = []
    for split in outline.datasets:
        if reference := locate_store(outline, split, file):
            # without their frames, since the result stays in memory
            videos = [
                VideoReference(name=video.name, ranges="0", fingerprint=video.fingerprint)
                for video in split.videos
            ]
            stores.append((*reference, CompactSplit.model_validate(dict(split, videos=videos))))
    splits = [
        {
            "dataset": split.dataset,
            "origin": split.original_name,
            "split": split.split,
            "where": [step.where for step in split.selections or () if step.where is not None],
            "videos": [video.name for video in split.videos],
            "frames": split.frames,
        }
        for split in outline.datasets
    ]
    about = {"name": file.name, "modified": file.stat().st_mtime, "splits": splits}
    return {**about, "hold_out": outline.arguments and outline.arguments.hold_out}, stores
