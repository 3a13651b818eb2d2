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
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.pack import feature_index, shard
from vsodpipe.store.pack import plan as pack_plan
from vsodpipe.store.reader import Store


@dataclass(frozen=True)
class Checked:
    """Result of a check."""

    chunks: int
    """Frames checked in the store, over all arrays."""
    sources: int
    """Source files compared; 0 if they are not available."""
    faults: list[str]


def describe(store: Store) -> dict[str, Any]:
    """Return the content of a store as JSON values."""
    has = {key: int(store.has(key).sum()) for key in store.arrays}
    return {
        "store": store.url,
        "dataset": store.dataset,
        "compression": store.attributes["compression"],
        "videos": len(store.videos),
        "frames": len(store),
        "sizes": {"x".join(map(str, g.size)): g.frames for g in store.groups},
        "arrays": {key: {"frames": has[key], "codec": store.codec(key)} for key in store.arrays},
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


def lines(about: dict[str, Any]) -> list[str]:
    sizes = ", ".join(f"{count} of {size}" for size, count in about["sizes"].items())
    text = [
        f"{about['store']}: {about['dataset']}, {counted(about['videos'], 'video')}, "
        f"compression {about['compression']}",
        f"{counted(about['frames'], 'frame')} (height x width): {sizes}",
    ]
    for name, array in about["arrays"].items():
        missing = about["frames"] - array["frames"]
        lack = f", missing in {missing} frames" if missing else ""
        text.append(f"  {name}: {array['codec']}{lack}")
    for name, array in about["features"].items():
        origin = ", ".join(f"{key} {value}" for key, value in array["provenance"].items())
        text.append(f"  {name}: float16 {'x'.join(map(str, array['shape']))} ({origin})")
    if about["cuts"]:
        text.append(f"{counted(about['cuts'], 'cut')} between shots")
    text += [f"skipped: {bad.get('reason')}" for bad in about["skipped"]]
    per_frame = about["bytes"] / about["frames"] / 1000
    size = f"{about['bytes'] / 1e6:.0f} MB, {per_frame:.0f} kB per frame"
    text.append(f"{size}, {about['shards']} shards per array, fingerprint {about['fingerprint']}")
    return text


def check(store: Store, root: Path, reporter: Reporter) -> Checked:
    """Verify the checksums of all frames, and those of the source files in data root `root`."""
    plan = _plan(store, root, reporter)
    made_from = store.source_crc32c
    faults: list[str] = []
    chunks = sources = 0
    with reporter.task(f"check {store.url}", len(store), "frame") as counter:
        for index in range(len(store)):
            for column, key in enumerate(store.arrays):
                try:
                    chunks += store.chunk(index, key) is not None
                except DataError as error:
                    faults.append(str(error))
                if plan is None:
                    continue
                entry = plan.entries[index]
                try:
                    crc = shard.source_crc(entry, key)
                except DataError as error:
                    faults.append(str(error))
                    continue
                sources += crc != 0
                if crc != made_from[index, column]:
                    faults.append(f"{entry.where}: {key} has changed since packing.")
            counter.advance()
    return Checked(chunks, sources, faults)


def _plan(store: Store, root: Path, reporter: Reporter) -> pack_plan.PackPlan | None:
    """Return the source files of the store, None if they are not in the data root."""
    if "skipped" in store.attributes:  # packed from videos: `pack` compares these itself
        return None
    vectors, pictures = "flow" in store.arrays, "flow_picture" in store.arrays
    flow: pack_plan.Flow = "picture" if not vectors else "both" if pictures else "raw"
    try:
        dataset = catalogue.find(store.dataset, root)
    except (UsageError, DataError) as error:
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    split = split_of(dataset, root, reporter)
    try:
        plan = pack_plan.make(split, str(root.resolve()), pack_plan.PackOptions(None, flow=flow))
    except DataError as error:  # raw flow is often deleted after packing
        reporter.warn(f"checking only the store, without its source files: {error}")
        return None
    named = [name for video in range(len(store.videos)) for name in store.frames(video)]
    if [v.name for v in split.videos] != store.videos or [e.name for e in plan.entries] != named:
        raise DataError(
            f"{store.url}: its frames differ from those in {root / store.dataset}. "
            f"Run: {shell('vsodpipe', 'pack', store.dataset, '--force')}"
        )
    return plan


SUFFIXES = (".jpg", ".jpeg", ".png")
ROWS = 24
"""Frames on a sheet."""


def write_preview(file: Path, store: Store) -> int:
    """Write a contact sheet of a store and return its number of rows.

    Frames are evenly spaced, preferring those with a mask. Raises DataError for a damaged store.
    """
    rows = [_row(store, video, index) for video, index in _chosen(store)]
    manifest_preview.save(file, rows)
    return len(rows)


def _chosen(store: Store) -> list[tuple[int, int]]:
    """Return evenly spaced pairs of video and frame number."""
    every = [(v, frame) for v in range(len(store.videos)) for frame in range(len(store.frames(v)))]
    return images.spaced(store.masked() or every, ROWS)


def _row(store: Store, video: int, frame: int) -> manifest_preview.Row:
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
    return manifest_preview.row(names, arrays["img"], mask, others)
