"""Writing the manifest of a store that was packed from videos or arrays.

Such a store has no image files to list. So the root of its manifest is the store itself, which
`store.filesystem` presents as a tree of PNG files.
"""

import json
from collections.abc import Iterator
from itertools import chain, count
from pathlib import Path
from typing import Any

from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.io.files import lock_path
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.saving import make_root_relative, replace_version
from vsodpipe.manifest.versions import ManifestKeeper
from vsodpipe.resolve import stores
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store

FOLDER = manifest_commands.MANIFESTS
MAX_FRAMES = 2_000_000
"""Frames up to which a manifest is written; a larger one would take gigabytes to read."""


def write_manifest(url: str, reporter: Reporter | None = None) -> Path:
    """Write the manifest of the store at `url`, one video at a time, and return its path.

    The path is `manifests/NAME.json`. If that file describes other data, it is `NAME.zarr.json`,
    `NAME.2.zarr.json` and so on. An up-to-date file is left untouched, since runs have recorded it.
    """
    store = Store(url)
    name = store.dataset
    root = url if "://" in url else make_root_relative(Path(url), FOLDER)
    head = {"version": 1, "name": name, "root": root, "store": store.fingerprint}
    # Simultaneous jobs may pack stores of the same name.
    with lock_path(FOLDER / f"{name}.json"), ManifestKeeper(FOLDER, reporter) as keeper:
        file = _choose_file(name, root)
        if _read_head(file) != head:
            replace_version(file, (text.encode() for text in _format_manifest(head, store)), keeper)
    return file


def _format_manifest(head: dict[str, Any], store: Store) -> Iterator[str]:
    split = {
        "dataset": store.dataset,
        "split": store.metadata["split"],
        "arrays": store.arrays,
        "flow": store.metadata["flow"],
        "masks": str(WHITE_ON_BLACK) if "gt" in store.arrays else None,
        "selections": store.metadata.get(inheritance.METADATA_KEY, {}).get("selections"),
    }
    # Both JSON objects stay open, so that the videos can be appended one by one.
    open_head = json.dumps(head).removesuffix("}")
    open_split = _dump_without_none(split).removesuffix("}")
    yield f'{open_head},\n"datasets": [{open_split}, "videos": [\n'
    for number, video in enumerate(stores.describe_videos(store)):
        yield (",\n" if number else "") + video.model_dump_json(exclude_none=True)
    yield "\n]}]}\n"


def _choose_file(name: str, root: str) -> Path:
    """Return the first manifest path that is free, or that already describes the store `root`."""
    stems = chain([name, f"{name}.zarr"], (f"{name}.{number}.zarr" for number in count(2)))
    files = (FOLDER / f"{stem}.json" for stem in stems)
    return next(file for file in files if not file.exists() or _read_head(file).get("root") == root)


def _read_head(file: Path) -> manifest_commands.ManifestHead:
    """Return the fields before `datasets`; empty unless `write_manifest` wrote the file."""
    head = manifest_commands.read_head(file)
    return head if "store" in head and "made_by" not in head else {}


def _dump_without_none(values: dict[str, Any]) -> str:
    return json.dumps({key: value for key, value in values.items() if value is not None})
