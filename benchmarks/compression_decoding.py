"""Decoding a store with `--compression video` beside torchcodec, for `compression_tiers.py`."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import av
import cv2
import numpy as np
import torch

from timing import measure_variants
from vsodpipe import VideoDataset
from vsodpipe.store import bounded_flow, h264
from vsodpipe.store.reader import Store

CLIP = 4
CLIPS = 48
"""Random clips in a round."""
PEER_GROUP = 8
"""Frames in a group of the mp4 files that the store is compared with."""
ClipReader = Callable[[int, int], Any]
"""Returns the clip of a video that starts at a frame."""


def write_mp4(store: Store, video: int, group: int, path: Path) -> None:
    """Encode a video of `store` with the settings of the compression `video`."""
    options = {"crf": str(h264.RATE_FACTOR), "tune": "psnr,fastdecode", "bf": "0", "g": str(group)}
    with av.open(str(path), "w") as container:
        stream = container.add_stream("libx264", 25, options=options)
        stream.codec_context.height, stream.codec_context.width = store.stored
        stream.codec_context.thread_count = 1
        for image in store.read_clip(video, range(len(store.frames(video))), "img"):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "rgb24")))
        container.mux(stream.encode())


def open_torchcodec(raw: Store, group: int, folder: Path) -> ClipReader:
    """Return a reader of mp4 files with the frames of `raw`. Their decoders stay open."""
    from torchcodec.decoders import VideoDecoder

    decoders = []
    for video, name in enumerate(raw.videos):
        path = folder / f"{name}.{group}.mp4"
        write_mp4(raw, video, group, path)
        decoders.append(VideoDecoder(path, num_ffmpeg_threads=1, seek_mode="approximate"))
    return lambda video, start: decoders[video].get_frames_in_range(start, start + CLIP).data


def open_store(store: Store, keys: tuple[str, ...]) -> ClipReader:
    """Return a reader of `store` through VideoDataset, which gives uint8 as torchcodec does."""
    dataset = VideoDataset(store, frames_per_clip=CLIP, keys=keys, dtype=torch.uint8)
    return lambda video, start: dataset[int(store.offsets[video]) + start]["img"]


def open_decoder(store: Store, *, with_flow: bool) -> ClipReader:
    """Return a reader that only runs FFmpeg's decoder, on chunks that are in memory."""
    height, width = store.stored
    images = [store.chunk(index, "img") for index in range(len(store))]
    flows = [bounded_flow.split_chunk(store.chunk(i, "flow"))[1] for i in range(len(store))]

    def decode_clip(video: int, start: int) -> None:
        for index in store.rows(video, range(start, start + CLIP)):
            h264.decode_last_frame(images[index], (height, width), 8)
            if with_flow:
                h264.decode_last_frame(flows[index], (2 * height, width), 10)

    return decode_clip


def compare_decoders(store: Store, raw: Store, folder: Path, rounds: int) -> dict[str, float]:
    """Return the CPU milliseconds for a frame of random clips, the same clips for each reader."""
    readers = {
        f"torchcodec, groups of {group}": open_torchcodec(raw, group, folder)
        for group in (PEER_GROUP, h264.GROUP_FRAMES)
    }
    readers["store, frames"] = open_store(store, ("img",))
    readers["store, frames and flow images"] = open_store(store, ("img", "flow"))
    expected = raw.read_clip(1, range(5, 5 + CLIP), "img")
    for name, read_clip in readers.items():
        assert cv2.PSNR(read_clip(1, 5).permute(0, 2, 3, 1).numpy(), expected) > 32, name
    readers["the store's decoder alone, frames"] = open_decoder(store, with_flow=False)
    readers["the store's decoder alone, frames and flow"] = open_decoder(store, with_flow=True)
    lengths = np.diff(store.offsets).tolist()
    starts = [(v, start) for v, frames in enumerate(lengths) for start in range(frames - CLIP + 1)]

    def read_clips(read_clip: ClipReader, rng: np.random.Generator) -> None:
        for number in rng.integers(len(starts), size=CLIPS):
            read_clip(*starts[number])

    variants = {
        name: partial(read_clips, read_clip, np.random.default_rng(0))
        for name, read_clip in readers.items()
    }
    seconds = measure_variants(variants, rounds, clock=time.process_time)
    return {name: 1e3 * value / (CLIPS * CLIP) for name, value in seconds.items()}


def print_table(stores: dict[str, Store], folder: Path, rounds: int) -> None:
    """Print the table for `stores`, by compression; mp4 files are written to `folder`."""
    times = compare_decoders(stores["video"], stores["raw"], folder, rounds)
    peer = times[f"torchcodec, groups of {PEER_GROUP}"]
    print(f"\n| random clips of {CLIP} | CPU ms a frame | time against the first row |")
    print("| --- | ---: | ---: |")
    for name, value in times.items():
        print(f"| {name} | {value:.2f} | {value / peer:.2f} |", flush=True)
