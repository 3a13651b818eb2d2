"""What the manifests of a dataset select, and which of its videos they hold out."""

from pathlib import Path
from typing import Any

from vsodpipe.datasets import folders
from vsodpipe.manifest.schema import read_outline
from vsodpipe.service.data.inventory import Inventory, read_dataset_names


def describe_manifests(inventory: Inventory, folder: Path, dataset: str) -> list[dict[str, Any]]:
    """Return the readable manifests in `folder` that have videos of `dataset`, newest first."""
    files = [path for path in folders.list_entries(folder) if path.suffix == ".json"]
    own = [f for f in files if dataset in (inventory.read_cached(f, read_dataset_names) or ())]
    manifests = filter(None, (inventory.read_cached(file, _describe_manifest) for file in own))
    return sorted(manifests, key=lambda manifest: -manifest["modified"])


def _describe_manifest(file: Path) -> dict[str, Any]:
    splits = [
        {
            "dataset": split.dataset,
            "origin": split.original_name,
            "split": split.split,
            "where": [step.where for step in split.selections or () if step.where is not None],
            "videos": [video.name for video in split.videos],
            "frames": split.frames,
        }
        for split in read_outline(file).datasets
    ]
    return {"name": file.name, "modified": file.stat().st_mtime, "splits": splits}
