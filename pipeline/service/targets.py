"""The dataset that a `pack` or `import` writes, as client and server tell it from the arguments."""

import glob
import os
from pathlib import Path
from typing import Any

from vsodpipe.datasets.naming import folders
from vsodpipe.pack.default_name import choose_store_name


def list_sources(kind: str, values: dict[str, Any]) -> list[str]:
    """Return the arguments that name the videos of a `pack` or `import`."""
    return [values["name"], *values.get("more", ())] if kind == "pack" else values.get("source", [])


def name_target(kind: str, values: dict[str, Any]) -> str | None:
    """Return the file name of the store of `pack`, or the dataset of `import --own`; else None."""
    if kind != "pack":
        return values["name"] if kind == "import" and values.get("own") else None
    if "out" in values:
        return Path(values["out"]).name
    sources = list_sources(kind, values)
    name = choose_store_name(sources, lambda: [p for s in sources for p in _sample_videos(s)])
    return f"{name}.{'h5' if values.get('format') == 'hdf5' else 'zarr'}"


def _sample_videos(source: str) -> list[str]:
    """Return paths that lie where the videos of an argument do, without opening any of them."""
    paths = [Path(os.path.abspath(p)) for p in glob.glob(source, recursive=True) or [source]]
    are_collections = [path.is_dir() and not folders.find_frame_folder(path) for path in paths]
    return [
        str(path / "video" if is_collection else path)
        for path, is_collection in zip(paths, are_collections, strict=True)
    ]
