"""The feature arrays that one encoder can have in a store, and the frames of their shards.

An array holds the features of all frames, or only those of the annotated frames.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from vsodpipe.pack.features.feature_index import fingerprint_images
from vsodpipe.pack.features.outgrown_features import OutgrownArray
from vsodpipe.store.features import FeatureLayout
from vsodpipe.store.reader import Store

ALL_FRAMES = "all"
"""The value of `frames` in the provenance of an array with the features of all frames."""


def list_annotated(store: Store) -> list[int]:
    """Return the indices of the frames with a mask."""
    return list(np.flatnonzero(store.has("gt")).tolist())


@dataclass(frozen=True)
class EncoderLayouts:
    """Names and recognises the arrays of one encoder in a store."""

    store: Store
    description: Mapping[str, Any]
    """The part of a provenance that identifies the encoder and its normalisation."""
    shape: tuple[int, ...]

    def lay_out(self, frames: Sequence[int], length: int | None = None) -> FeatureLayout:
        """Return the layout of the array with the features of `frames`.

        A `length` gives the layout from when the store had only so many frames.
        """
        checksums = self.store.checksums("img")[:length]
        frames = [frame for frame in frames if frame < len(checksums)]
        selection = ALL_FRAMES
        if len(frames) < len(checksums):
            selection = f"annotated, {hashlib.sha256(json.dumps(frames).encode()).hexdigest()[:16]}"
        provenance = {
            **self.description,
            "images": fingerprint_images(checksums),
            "frames": selection,
        }
        return FeatureLayout(provenance, len(checksums), self.shape)

    def list_current(self, length: int | None = None) -> list[FeatureLayout]:
        """Return the layouts that a stage may ask for; `length` is as in `lay_out`."""
        selections = (range(len(self.store)), list_annotated(self.store))
        return [self.lay_out(frames, length) for frames in selections]

    def recognise(self, name: str, array: OutgrownArray) -> FeatureLayout | None:
        """Return the layout of an existing array; None if it is that of another encoder."""
        if array.provenance:
            contents = {key: array.provenance.get(key) for key in ("images", "frames")}
            candidates = [FeatureLayout({**self.description, **contents}, array.frames, self.shape)]
        else:  # earlier versions recorded only the length of an array to which videos were added
            candidates = self.list_current(array.frames)
        return next((layout for layout in candidates if layout.name == name), None)


@dataclass(frozen=True)
class ShardPlan:
    """The shards of an array that hold any features, by their numbers."""

    layout: FeatureLayout
    frames: dict[int, list[int]]
    """The indices in the store of the frames of each shard."""
    sizes: dict[int, int]
    """The bytes of each shard."""

    @classmethod
    def divide_frames(cls, layout: FeatureLayout, frames: Sequence[int]) -> ShardPlan:
        frames_by_shard: dict[int, list[int]] = {}
        for frame in frames:
            frames_by_shard.setdefault(frame // layout.shard_frames, []).append(frame)
        sizes = {n: layout.count_shard_bytes(len(part)) for n, part in frames_by_shard.items()}
        return cls(layout, frames_by_shard, sizes)

    @property
    def frame_count(self) -> int:
        return sum(map(len, self.frames.values()))
