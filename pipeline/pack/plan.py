"""Planning a pack: its arrays, sizes and shards, and the source files of each frame."""

import hashlib
import json
import os
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.masks import MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.flows import record as flow_record
from vsodpipe.flows.formats import FLOW_FORMATS
from vsodpipe.io.derived import Record
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest import current, mask_reading
from vsodpipe.manifest.schema import KINDS, Manifest, Source, Split
from vsodpipe.pack.settings import PackSettings
from vsodpipe.pack.shard import Entry, ShardTask, Size
from vsodpipe.store import schema

VECTOR_FORMATS = ("raw", "flo", "kitti")
"""The file formats that the vectors of a store are read from, in order of preference."""


@dataclass(frozen=True)
class RawFlowSource:
    """Raw flow (u, v) beside the flow images: its format, record, and a folder per video."""

    form: str
    record: dict[str, Any]
    folders: tuple[str, ...]


@dataclass(frozen=True)
class PackPlan:
    """Everything needed to write a store."""

    split: Split
    options: PackSettings
    arrays: tuple[str, ...]
    groups: tuple[schema.SizeGroup, ...]
    """Without `bytes`, which are known after packing."""
    order: tuple[tuple[int, ...], ...]
    """For each group, the indices of its frames in the dataset."""
    entries: tuple[Entry, ...]
    raw: RawFlowSource | None
    masks: MaskEncoding
    root: str
    """Folder or URL that holds the files."""

    @cached_property
    def record(self) -> Record:
        """Record of the options and the content of the source files."""
        split = self.split
        root = self.root
        manifest = Manifest(name=split.dataset, root=root, datasets=(split,))
        keys = [key for key in KINDS if key != "flow" or self.options.flow != "raw"]
        names = [(v.name, v.size, [frame.name for frame in v.frames]) for v in split.videos]
        inputs = {
            "names of frames": hashlib.sha256(json.dumps(names).encode()).hexdigest()[:16],
            "reading of masks": str(self.masks),
            "kind of flow": str((split.flow or {}).get("fingerprint")),
        }
        for video, contents in current.fingerprint_videos(
            Source(manifest, root, root), split, keys
        ).items():
            inputs |= {f"{video}/{key}": content for key, content in contents.items()}
        if self.raw:
            vectors = compute_fingerprints([_list_files(folder) for folder in self.raw.folders])
            for name, content in zip((v.name for v in split.videos), vectors, strict=True):
                inputs[f"{name}/flow (u, v)"] = content
        settings = {"dataset": split.dataset, "version": schema.VERSION}
        return Record("vsodpipe pack", settings | asdict(self.options), inputs)

    @property
    def shards(self) -> int:
        """Number of shards per array."""
        return sum(group.shards for group in self.groups)

    def tasks(self, output: OutputFolder) -> Iterator[ShardTask]:
        """Yield one task per shard, each writing to `output`."""
        options = self.options
        codecs = {
            array: schema.codec(array, options.compression, options.container)
            for array in self.arrays
        }
        for group, order in zip(self.groups, self.order, strict=True):
            for number in range(group.shards):
                part = order[number * group.shard : (number + 1) * group.shard]
                entries = tuple(self.entries[n] for n in part)
                yield ShardTask(output, number, group, codecs, self.masks, entries)


def make_plan(split: Split, root: str, options: PackSettings) -> PackPlan:
    """Return the plan for `split`, whose files are relative to `root`.

    Raises DataError if raw flow is requested but missing.
    """
    raw = None if options.flow == "picture" else _find_raw_flow(split, root)
    entries = tuple(_list_entries(split, root, options, raw))
    present = {array for entry in entries for array in entry.files}
    arrays = tuple(array for array in schema.KINDS if array in present)
    by_size: dict[Size, list[int]] = {}
    for number, entry in enumerate(entries):
        by_size.setdefault(options.size or entry.native, []).append(number)
    has_several_sizes = len(by_size) > 1
    groups = tuple(
        schema.SizeGroup(
            path=f"size_{height}x{width}" if has_several_sizes else "",
            size=(height, width),
            frames=len(numbers),
            shard=schema.shard_frames(arrays, (height, width)),
            bytes={},
        )
        for (height, width), numbers in by_size.items()
    )
    order = tuple(tuple(numbers) for numbers in by_size.values())
    masks = mask_reading.get_mask_reading(split, root)
    return PackPlan(split, options, arrays, groups, order, entries, raw, masks, root)


def _list_files(folder: str) -> dict[str, Path]:
    """Return all files below `folder` by their relative paths."""
    files = (path for path in Path(folder).rglob("*") if path.is_file())
    return {path.relative_to(folder).as_posix(): path for path in files}


def _list_entries(
    split: Split, root: str, options: PackSettings, raw: RawFlowSource | None
) -> Iterator[Entry]:
    """Yield each frame of `split` with its source files."""
    for number, video in enumerate(split.videos):
        for frame in video.frames:
            files = {
                "flow_picture" if kind == "flow" else kind: f"{root}/{path}"
                for kind, path in frame.files().items()
                if kind != "flow" or options.flow != "raw"
            }
            last = frame is video.frames[-1]
            if raw and not (last and raw.record.get("tail") == "none"):
                suffix = FLOW_FORMATS[raw.form].suffix
                folder = raw.folders[number]
                files["flow"] = f"{folder}/{frame.name}{suffix}" if suffix else folder
            yield Entry(f"{split.dataset}/{video.name}/{frame.name}", frame.name, video.size, files)


def _find_raw_flow(split: Split, root: str) -> RawFlowSource:
    """Find raw flow (u, v) written by `vsodpipe flow --format raw|flo|kitti`."""
    remedy = flow_record.format_remedy(split.dataset, root, " --format raw")
    if "://" in root:
        raise DataError(f"{split.dataset}: raw flow needs a local data root. Copy the dataset.")
    videos = {video.name: video for video in catalogue.find(split.dataset, Path(root)).videos}
    missing = [video.name for video in split.videos if video.name not in videos]
    if missing:
        raise DataError(f"{split.dataset}: {missing[0]} is not in {root}. Run vsodpipe manifest.")
    for form in VECTOR_FORMATS:
        folders = [videos[v.name].flow_beside(FLOW_FORMATS[form].folder) for v in split.videos]
        records = {
            v.name: flow_record.read_metadata(f) for v, f in zip(split.videos, folders, strict=True)
        }
        record = flow_record.get_common_metadata(split.dataset, records, root)
        # a flow folder chosen by the user may hold any format, whatever its name
        words = FLOW_FORMATS[form].words
        if record is not None and record.get("format", words) == words:
            return RawFlowSource(form, record, tuple(os.path.abspath(folder) for folder in folders))
    raise DataError(f"{split.dataset}: no raw flow (u, v) found. {remedy}")
