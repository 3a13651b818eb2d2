"""What the manifests of a dataset select, and which of its videos they hold out."""

from pathlib import Path
from typing import Any

from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.manifest.schema import read_outline
from vsodpipe.resolve.compact import locate_store
from vsodpipe.service.data.inventory import Inventory, read_dataset_names
from vsodpipe.service.data.stores import open_store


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


def _has_changed(store: tuple[str, str]) -> bool:
    """Return whether a local store, given with its earlier fingerprint, has changed or is gone."""
    url, fingerprint = store
    try:
        return "://" not in url and open_store(Path(url)).fingerprint != fingerprint
    except (DataError, OSError):
        return True


def _describe_manifest(file: Path) -> tuple[dict[str, Any], set[tuple[str, str]]]:
    """Return what a manifest has, and its stores with their fingerprints."""
    outline = read_outline(file)
    stores = set(filter(None, (locate_store(outline, split, file) for split in outline.datasets)))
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
    return {"name": file.name, "modified": file.stat().st_mtime, "splits": splits}, stores
