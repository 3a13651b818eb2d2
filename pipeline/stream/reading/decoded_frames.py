"""Keep the decoded frames of a compressed store in memory (`RememberingReader`).

A recipe with soft masks reads the original JPEG files from an exact store. Decoding them is then
the largest part of the loader's work, and every epoch would repeat it.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.store.reader import Store
from vsodpipe.stream.reading.readers import Allocator, Clip
from vsodpipe.stream.reading.store_reader import StoreReader

_IMAGE_KEYS = ("img", "flow")


def count_decoded_bytes(store: Store) -> int:
    """Return the most memory that a `RememberingReader` of `store` takes."""
    frame_counts = np.diff(store.offsets).tolist()
    sizes = (store.stored_size(int(first)) for first in store.offsets[:-1])
    pixels = sum(count * math.prod(size) for count, size in zip(frame_counts, sizes, strict=True))
    return 3 * len(_IMAGE_KEYS) * pixels


class RememberingReader(StoreReader):
    """A `StoreReader` that decodes each frame and flow image only once; thread-safe."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self._images: dict[tuple[str, int, int], NDArray[Any]] = {}
        """By key, video and frame."""

    def read_clips(
        self,
        clips: Sequence[Clip],
        out: Mapping[str, NDArray[Any]],
        flow: str = "picture",
        *,
        soft: bool = False,
        allocate: Allocator = np.empty,
    ) -> None:
        """Read the frames of all `clips` into `out`, which has an array for each key."""
        image_keys = [key for key in _IMAGE_KEYS if key in out and out[key].dtype == np.uint8]
        if others := {key: array for key, array in out.items() if key not in image_keys}:
            super().read_clips(clips, others, flow, soft=soft, allocate=allocate)
        frames = [(video, frame) for video, clip_frames in clips for frame in clip_frames]
        for key in image_keys:
            for (video, frame), target in zip(frames, out[key], strict=True):
                if (image := self._images.get((key, video, frame))) is not None:
                    target[...] = image
                else:
                    super().read_clips([(video, [frame])], {key: target[None]}, flow)
                    self._images[key, video, frame] = target.copy()

    def forget_frames(self) -> None:
        """Free the memory of the decoded frames."""
        self._images.clear()
