"""The manifest of a store made from videos. Its root is the store, whose frames are its files."""

import hashlib
import json
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import Any

from vsodpipe.datasets.masks import WHITE_ON_BLACK
from vsodpipe.errors import VsodpipeError
from vsodpipe.io.files import replace_atomically
from vsodpipe.manifest.build import relative_root
from vsodpipe.pack.layout import ShardLayout
from vsodpipe.pack.sources.scanned import ScannedVideo

FOLDER = Path("manifests")
MAX_FRAMES = 2_000_000
"""Frames up to which a manifest is written; a larger one would take gigabytes to read."""
_HEAD_BYTES = 8192
"""Enough of a manifest to hold its root."""


def write_manifest(url: str, attributes: dict[str, Any], layout: ShardLayout[ScannedVideo]) -> Path:
    """Write the manifest of the store at `url`, one video at a time; return its file.

    That is `manifests/NAME.json`, or `NAME.zarr.json` if the first belongs to other data, and
    then `NAME.2.zarr.json` and so on.
    """
    name = attributes["dataset"]
    root = url if "://" in url else relative_root(Path(url), FOLDER)
    stems = chain([name, f"{name}.zarr"], (f"{name}.{number}.zarr" for number in count(2)))
    files = (FOLDER / f"{stem}.json" for stem in stems)
    file = next(file for file in files if not file.exists() or _has_root(file, root))
    head = {"version": 1, "name": name, "root": root, "store": attributes["fingerprint"]}
    split = {
        "dataset": name,
        "split": attributes["split"],
        "flow": layout.settings.describe_flow("png"),
        "masks": str(WHITE_ON_BLACK) if "gt" in layout.arrays else None,
    }
    # `[:-1]` leaves an object open, so that the videos can be appended one by one
    with replace_atomically(file) as partial, open(partial, "w", encoding="utf-8") as opened:
        opened.write(
            f'{json.dumps(head)[:-1]},\n"datasets": [{_dump_json(split)[:-1]}, "videos": [\n'
        )
        for number, video in enumerate(layout.videos):
            opened.write((",\n" if number else "") + _dump_json(_describe_video(video, layout)))
        opened.write("\n]}]}\n")
    return file


def _has_root(file: Path, root: str) -> bool:
    """Return whether `file` is a manifest that `write_manifest` wrote for this root."""
    with suppress(OSError, ValueError, VsodpipeError), open(file, "rb") as opened:
        head = json.loads(opened.readline(_HEAD_BYTES).rstrip(b",\r\n") + b"}")
        return bool(head.get("root") == root and "store" in head)
    return False


def _dump_json(values: dict[str, Any]) -> str:
    return json.dumps({key: value for key, value in values.items() if value is not None})


def _describe_video(video: ScannedVideo, layout: ShardLayout[ScannedVideo]) -> dict[str, Any]:
    settings = layout.settings
    files = video.labels.list_files()
    always = ("img", "flow") if settings.engine is not None else ("img",)
    sampling = [settings.size, settings.compression, settings.stride, settings.fps]
    contents = {"img": _hash_json([video.frames.content, sampling])}
    contents |= {array: _hash_json([video.labels.content, sampling]) for array in files}
    if settings.engine is not None:
        contents["flow"] = _hash_json([contents["img"], settings.engine])

    def list_frames() -> Iterator[dict[str, str]]:
        for index, name in enumerate(video.frames.list_names()):
            kinds = (*always, *(array for array, urls in files.items() if urls[index]))
            yield {"name": name, **{kind: f"{video.name}/{kind}/{name}.png" for kind in kinds}}

    return {
        "name": video.name,
        "size": settings.choose_size(video.size),
        "contents": contents,
        "cuts": video.frames.cuts,
        "frames": list(list_frames()),
    }


def _hash_json(values: object) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]
