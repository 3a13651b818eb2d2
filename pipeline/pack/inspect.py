"""Describing, checking and previewing a store."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError, counted, shell
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import STEPS
from vsodpipe.io import images
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest import preview as manifest_preview
from vsodpipe.manifest.build import split_of
from vsodpipe.pack.features import feature_index
from vsodpipe.pack.settings import parse_settings
from vsodpipe.pack.sources import file_rows
from vsodpipe.pack.sources.files import FileSource
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store

SUFFIXES = (".jpg", ".jpeg", ".png")
"""File types of a preview."""
PREVIEW_ROWS = 24
"""Frames on a contact sheet."""


@dataclass(frozen=True)
class CheckResult:
    """Result of a check."""

    chunks: int
    """Frames checked in the store, over all arrays."""
    sources: int
    """Source files compared; 0 if they are not available."""
    faults: list[str]


def describe(store: Store) -> dict[str, Any]:
    """Return the content of a store as JSON values."""
    counts = {key: int(store.has(key).sum()) for key in store.arrays}
    return {
        "store": store.url,
        "dataset": store.dataset,
        "compression": store.attributes["compression"],
        "videos": len(store.videos),
        "frames": len(store),
        "sizes": {"x".join(map(str, g.size)): g.frames for g in store.groups},
        "arrays": {key: {"frames": counts[key], "codec": store.codec(key)} for key in store.arrays},
        "shards": sum(group.shards for group in store.groups),
        "frames_a_shard": [group.shard for group in store.groups],
        "bytes": store.nbytes,
        "fingerprint": store.fingerprint,
        "flow": store.attributes.get("flow"),
        "cuts": sum(len(store.cuts(video)) for video in range(len(store.videos))),
        "skipped": [dict(bad) for bad in store.attributes.get("skipped", ())],
        "features": {
            name: {"shape": array.get("shape", [])[1:], "provenance": array["provenance"]}
            for name, array in feature_index.list_arrays(OutputFolder(store.url)).items()
        },
    }


def format_description(description: dict[str, Any]) -> list[str]:
    """Return the result of `describe` as lines of text."""
    sizes = ", ".join(f"{count} of {size}" for size, count in description["sizes"].items())
    text = [
        f"{description['store']}: {description['dataset']}, "
        f"{counted(description['videos'], 'video')}, compression {description['compression']}",
        f"{counted(description['frames'], 'frame')} (height x width): {sizes}",
    ]
    for name, array in description["arrays"].items():
        missing = description["frames"] - array["frames"]
        gaps = f", missing in {missing} frames" if missing else ""
        text.append(f"  {name}: {array['codec']}{gaps}")
    for name, array in description["features"].items():
        origin = ", ".join(f"{key} {value}" for key, value in array["provenance"].items())
        text.append(f"  {name}: float16 {'x'.join(map(str, array['shape']))} ({origin})")
    if description["cuts"]:
        text.append(f"{counted(description['cuts'], 'cut')} between shots")
    text += [f"skipped: {bad.get('reason')}" for bad in description["skipped"]]
    per_frame = description["bytes"] / description["frames"] / 1000
    size = f"{description['bytes'] / 1e6:.0f} MB, {per_frame:.0f} kB per frame"
    shards = f"{description['shards']} shards per array"
    text.append(f"{size}, {shards}, fingerprint {description['fingerprint']}")
    return text


def check(store: Store, root: Path, reporter: Reporter) -> CheckResult:
    """Verify the checksums of all frames, and those of the source files in data root `root`."""
    source = _find_source(store, root, reporter)
    packed_checksums = store.source_crc32c
    faults: list[str] = []
    chunks = sources = 0
    with reporter.task(f"check {store.url}", len(store), "frame") as counter:
        for number, video in enumerate(store.videos):
            files = source.list_files(video) if source else {}
            vectors = file_rows.VectorFiles(files.get("flow", ()))
            for frame, name in enumerate(store.frames(number)):
                index = int(store.offsets[number]) + frame
                for column, key in enumerate(store.arrays):
                    try:
                        chunks += store.chunk(index, key) is not None
                        if source is None:
                            continue
                        file = files[key][frame] if key in files else None
                        crc = file_rows.compute_source_crc(key, file, name, vectors)
                    except DataError as error:
                        faults.append(str(error))
                        continue
                    sources += crc != 0
                    if crc != packed_checksums[index, column]:
                        place = f"{store.dataset}/{video}/{name}"
                        faults.append(f"{place}: {key} has changed since packing.")
                counter.advance()
    return CheckResult(chunks, sources, faults)


def _find_source(store: Store, root: Path, reporter: Reporter) -> FileSource | None:
    """Return the source files of the store, None if they are not in the data root."""
    settings = parse_settings(store.attributes, store.url)
    if settings.source == "videos":  # `pack` compares these itself
        return None
    try:
        dataset = catalogue.find(store.dataset, root)
    except (UsageError, DataError) as error:
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    split = split_of(dataset, root, reporter)
    source = FileSource(split, str(root.resolve()), settings)
    try:
        source.list_files(split.videos[0].name)
    except DataError as error:  # raw flow is often deleted after packing
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    skipped = {bad["video"] for bad in store.attributes.get("skipped", ())}
    listed = [
        (video.name, [frame.name for frame in video.frames])
        for video in split.videos
        if video.name in store.videos or f"{store.dataset}/{video.name}" not in skipped
    ]
    if listed != [(name, store.frames(number)) for number, name in enumerate(store.videos)]:
        raise DataError(
            f"{store.url}: its frames differ from those in {root / store.dataset}. "
            f"Run: {shell('vsodpipe', 'pack', store.dataset)}"
        )
    return source


def write_preview(file: Path, store: Store) -> int:
    """Write a contact sheet of a store and return its number of rows.

    Frames are evenly spaced, preferring those with a mask. Raises DataError for a damaged store.
    """
    rows = [
        _make_preview_row(store, video, index) for video, index in _select_preview_frames(store)
    ]
    manifest_preview.save_sheet(file, rows)
    return len(rows)


def _select_preview_frames(store: Store) -> list[tuple[int, int]]:
    """Return evenly spaced pairs of video and frame number."""
    every = [(v, frame) for v in range(len(store.videos)) for frame in range(len(store.frames(v)))]
    return images.spaced(store.masked() or every, PREVIEW_ROWS)


def _make_preview_row(store: Store, video: int, frame: int) -> manifest_preview.Row:
    index = int(store.offsets[video]) + frame
    arrays = {k: store.read(video, frame, k) for k in store.arrays if store.has(k)[index]}
    others = {"flow": arrays.get("flow_picture")}
    others |= {key: arrays.get(key) for key in ("depth", "thermal")}
    if "occlusion" in arrays:
        others["occlusion"] = arrays["occlusion"] == 1
    if "flow" in arrays:  # int16 (2, H, W) -> pixels (H, W, 2)
        flow = np.moveaxis(arrays["flow"], 0, -1).astype(np.float32) / np.float32(STEPS)
        others["flow u, v"] = flow_to_picture(flow)
    names = store.dataset, store.videos[video], store.frames(video)[frame]
    mask = arrays["gt"] == 1 if "gt" in arrays else None
    return manifest_preview.make_row(names, arrays["img"], mask, others)
