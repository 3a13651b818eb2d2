"""How fast stores load, for `compression.py`: beside torchcodec and torchvision, and by threads."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import av
import cv2
import numpy as np
import torch

import stream_augment
from timing import measure_variants
from vsodpipe import VideoDataset, VideoLoader, models
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.store import bounded_flow, h264
from vsodpipe.store.reader import Store
from vsodpipe.stream import batch as stream_batch
from vsodpipe.stream.loader import Clips

CLIP = 4
CLIPS = 48
"""Random clips in a round."""
BATCH = 4
PEER_GROUP = 8
"""Frames in a group of the mp4 files that the store is compared with."""
DBSNET = models.load("dbsnet").STAGES[0].augment
ClipReader = Callable[[int, int], Any]
"""Returns the clip of a video that starts at a frame."""


def write_mp4(store: Store, video: int, group: int, path: Path) -> None:
    """Encode a video of `store` with the settings of the compression `video`."""
    options = {"crf": str(h264.RATE_FACTOR), "tune": "psnr,fastdecode", "bf": "0", "g": str(group)}
    with av.open(str(path), "w") as container:
        stream = container.add_stream("libx264", 25, options=options)
        stream.height, stream.width = store.stored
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
    return measure_frame_times(variants, rounds)


def measure_frame_times(
    variants: dict[str, Callable[[], None]],
    rounds: int,
    clock: Callable[[], float] = time.process_time,
) -> dict[str, float]:
    """Return the milliseconds for a frame of `variants`, which each read CLIPS clips."""
    seconds = measure_variants(variants, rounds, clock=clock)
    return {name: 1e3 * value / (CLIPS * CLIP) for name, value in seconds.items()}


def prepare_training(store: Store, augment: Augment) -> Callable[[], None]:
    """Return a function that builds the batches of `train`: float32, with flow images and masks."""
    data = Data(datasets=(store.dataset,), sample="clip", clip=CLIP, size=store.stored)
    stage = Stage(name="bench", network=None, data=data, augment=augment, batch=BATCH)
    clips = Clips([store], stage)
    batches = (batch for epoch in range(10**6) for batch in clips.batches(epoch, 0))

    def build_batches() -> None:
        for _ in range(CLIPS // BATCH):
            clips.batch(next(batches))

    return build_batches


def compare_augmentations(raw: Store, rounds: int) -> dict[str, float]:
    """Return the CPU milliseconds for a frame with DBSNet's augmentations, reading included."""
    build_batches = prepare_training(raw, DBSNET)

    def build_with_torchvision() -> None:
        with mock.patch.object(stream_batch, "augment", stream_augment.augment):
            build_batches()

    variants = {"torchvision": build_with_torchvision, "store": prepare_training(raw, DBSNET)}
    return measure_frame_times(variants, rounds)


def count_cores(stores: dict[str, Store], rounds: int) -> dict[str, float]:
    """Return the cores that 1,000 frames a second need: the CPU milliseconds for a frame."""
    variants = {
        f"{name}, {words}": prepare_training(store, augment)
        for name, store in stores.items()
        for words, augment in (("plain", Augment()), ("augmented", DBSNET))
    }
    return measure_frame_times(variants, rounds)


def compare_threads(stores: dict[str, Store], rounds: int) -> dict[str, float]:
    """Return the frames a second of VideoLoader with one thread and with two, by the clock."""

    def read_epochs(loader: VideoLoader) -> None:
        for _ in loader:
            pass

    variants = {}
    for name, store in stores.items():
        dataset = VideoDataset(store, frames_per_clip=CLIP)
        for threads in (1, 2):
            loader = VideoLoader(dataset, BATCH, shuffle=True, threads=threads)
            variants[f"{name}, {threads}"] = partial(read_epochs, loader)
    seconds = measure_variants(variants, rounds)
    return {name: len(dataset) * CLIP / value for name, value in seconds.items()}


def print_tables(stores: dict[str, Store], folder: Path, rounds: int) -> None:
    """Print the tables for `stores`, by compression; mp4 files are written to `folder`."""
    times = compare_decoders(stores["video"], stores["raw"], folder, rounds)
    peer = times[f"torchcodec, groups of {PEER_GROUP}"]
    print(f"\n| random clips of {CLIP} | CPU ms a frame | time against the first row |")
    print("| --- | ---: | ---: |")
    for name, value in times.items():
        print(f"| {name} | {value:.2f} | {value / peer:.2f} |", flush=True)
    times = compare_augmentations(stores["raw"], rounds)
    print(
        f"\nDBSNet's augmentations from a raw store: {times['store']:.2f} ms a frame, "
        f"{times['torchvision'] / times['store']:.2f} times the throughput of torchvision's"
    )
    cores = count_cores(stores, rounds)
    rates = compare_threads(stores, rounds)
    print("\n| | kB a frame | cores for 1,000 frames/s | augmented | frames/s, 1 thread | 2 |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    for name, store in stores.items():
        one, two = (rates[f"{name}, {threads}"] for threads in (1, 2))
        print(
            f"| {name} | {store.nbytes / len(store) / 1e3:.0f} | {cores[f'{name}, plain']:.1f} | "
            f"{cores[f'{name}, augmented']:.1f} | {one:.0f} | {two:.0f} (x {two / one:.2f}) |"
        )
