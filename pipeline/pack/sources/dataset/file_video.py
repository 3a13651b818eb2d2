"""`FileVideo`: a video of a store that is packed from the files of a manifest.

The store records no paths. It records *inputs*: one hash for each video and kind of file, under
keys such as `bear/img`. `collect_input_hashes` gathers them for writing, and `load_file_videos`
restores the videos of an existing store. `PackVideo` in `pack/source.py` explains the methods.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from vsodpipe.arrays import SOFT_MASKS, get_array
from vsodpipe.io import derived
from vsodpipe.resolve.store_inputs import (
    FLOW_KIND,
    MASK_READING,
    get_input_kind,
)
from vsodpipe.store import schema
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, Size


@dataclass(frozen=True, slots=True)
class FileVideo:
    """A video of a manifest, or of a store that was packed from one; a `PackVideo`."""

    name: str
    size: Size
    cuts: tuple[int, ...] | None
    names: tuple[str, ...]
    """The name of each frame."""
    present: Mapping[str, Sequence[bool]]
    """For each of its arrays, which frames have it."""
    inputs: Mapping[str, str]
    """Kind of file, such as `img` -> the fingerprint of the video's files of that kind."""
    shared: Mapping[str, str]
    """The inputs that all videos share: the mask encoding and the fingerprint of the flow."""

    @property
    def count(self) -> int:
        """Number of its frames."""
        return len(self.names)

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        """Return for each array a hash of the inputs that decide its content; see `PackVideo`."""
        unknown = f"? {self.name}"  # for a store that has recorded no fingerprint
        hashes = {array: self.inputs.get(get_input_kind(array), unknown) for array in self.present}
        for array, key in (("gt", MASK_READING), ("flow_picture", FLOW_KIND)):
            if array in hashes:
                hashes[array] += f" {self.shared.get(key)}"
        for array in hashes:
            if get_array(array).origin == "objects":  # such an array follows from the masks
                hashes[array] += f" {hashes.get('gt')}"
        if "flow" in hashes:  # its fingerprint covers a folder, in which frames are found by name
            hashes["flow"] += _hash_json(self.names)
        return hashes

    def list_names(self) -> Sequence[str]:
        """Return the name of each frame."""
        return self.names

    def list_present(self, array: str) -> Sequence[bool]:
        """Return whether each frame has `array`, which is one of the video's."""
        return self.present[array]


def load_file_videos(store: Store) -> list[FileVideo]:
    """Return the videos of a store that was packed from files. Raises DataError."""
    record = derived.parse_record(store.attributes.get("packed_from"), store.url, schema.REPACK)
    shared = {key: record.inputs.get(key, "") for key in (MASK_READING, FLOW_KIND)}
    tables = {array: store.has(array) for array in store.arrays if array != SOFT_MASKS}
    input_keys = [get_input_kind(array) for array in tables]
    videos = []
    for number, name in enumerate(store.videos):
        rows = slice(store.offsets[number], store.offsets[number + 1])
        present = {array: table[rows].tolist() for array, table in tables.items()}
        keys = (key for key in input_keys if f"{name}/{key}" in record.inputs)
        video = FileVideo(
            name=name,
            size=store.size(number),
            cuts=tuple(store.cuts(number)) if store.attributes["has_cuts"] else None,
            names=tuple(store.frames(number)),
            present={array: flags for array, flags in present.items() if any(flags)},
            inputs={key: record.inputs[f"{name}/{key}"] for key in keys},
            shared=shared,
        )
        videos.append(video)
    return videos


def collect_input_hashes(videos: Sequence[FileVideo]) -> dict[str, str]:
    """Return all fingerprints that a store of `videos` records, as its `packed_from.inputs`."""
    names = [(video.name, video.size, video.names) for video in videos]
    inputs = flatten_input_hashes({video.name: video.inputs for video in videos})
    vector_keys = [key for key in inputs if key.endswith(get_input_kind("flow"))]
    vector_inputs = {key: inputs.pop(key) for key in vector_keys}
    shared = videos[0].shared if videos else {}
    return {"names of frames": _hash_json(names), **shared, **inputs, **vector_inputs}


def flatten_input_hashes(inputs_by_video: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    """Return all fingerprints under keys VIDEO/KIND."""
    return {
        f"{video}/{kind}": fingerprint
        for video, inputs in inputs_by_video.items()
        for kind, fingerprint in inputs.items()
    }


def _hash_json(values: object) -> str:
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]
