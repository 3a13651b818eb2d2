"""Small video files whose motion is known, and the content of stores, for tests of `pack`."""

from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np

from vsodpipe.store.reader import Store

SIZE = (48, 64)
SPEEDS = (2, 3, 1, 3, 1)
"""Pixels that everything moves to the right after each frame. Neighbours differ, so that the flow
of another frame cannot pass for the right one."""


def measure_motion(first, last):
    """Return how far a shot moves to the right from its frame `first` to its frame `last`."""
    return int(np.resize(SPEEDS, last).sum() - np.resize(SPEEDS, first).sum())


def render_shot(seed, frames, size=SIZE):
    """Return frames (T, H, W, 3) of a texture that moves; even seeds are dark, odd ones bright."""
    width = size[1] + measure_motion(0, frames)
    noise = np.random.default_rng(seed).integers(
        0, 110, (size[0] // 6, width // 6 + 2, 3), np.uint8
    )
    texture = cv2.resize(noise, None, fx=6, fy=6, interpolation=cv2.INTER_LINEAR) + 140 * (seed % 2)
    starts = [measure_motion(frame, frames) for frame in range(frames)]
    return np.stack([texture[:, start : start + size[1]] for start in starts]).astype(np.uint8)


def write_file(path, frames, rate=24, codec="libx264", **options):
    """Write frames as a video, with B-frames and a keyframe every 8 frames."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    with av.open(str(path), "w") as container:
        stream = container.add_stream(codec, rate=Fraction(rate))
        stream.codec_context.height, stream.codec_context.width = frames[0].shape[:2]
        quality = {} if codec == "mpeg4" else {"crf": "10"}
        stream.codec_context.options = {"g": "8", "bf": "2", **quality, "threads": "1", **options}
        for frame in frames:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(frame, "rgb24")))
        container.mux(stream.encode())
    return Path(path)


def write_masks(folder, numbers, size=SIZE):
    """Write a mask for each number, whose object has 8 + `number` columns."""
    Path(folder).mkdir(parents=True, exist_ok=True)
    for number in numbers:
        mask = np.zeros(size, np.uint8)
        mask[12:30, 8 : 16 + number] = 255
        cv2.imwrite(str(Path(folder, f"{number:05d}.png")), mask)


def read_store(url):
    """Return video -> its frame names, cuts and the bytes of each array."""
    store, content = Store(str(url)), {}
    for number, name in enumerate(store.videos):
        rows = store.rows(number, range(len(store.frames(number))))
        arrays = {key: [store.chunk(int(row), key) for row in rows] for key in store.arrays}
        content[name] = {"frames": store.frames(number), "cuts": store.cuts(number), **arrays}
    return content
