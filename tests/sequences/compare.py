"""Comparing what a command has written with the model."""

from dataclasses import replace
from itertools import pairwise

import cv2
import numpy as np

from sequences import footage
from sequences.model import CUT_FRAME, Dataset, Video, list_frames, require
from sequences.shell import Result
from vsodpipe.manifest.schema import Split
from vsodpipe.store.reader import Store

MAX_IMAGE_ERROR = 20
"""Mean difference in grey levels that resizing and compression can cause, at a quarter size."""
MIN_MASK_OVERLAP = 0.6
"""Intersection over union of a mask that has been resized several times."""


def parse_number(frame: str) -> int:
    """Return the number in the name of a frame."""
    return int(frame.rpartition("_")[2])


def compare_split(split: Split, expected: Dataset) -> None:
    """Raise Fault unless a dataset of a manifest has the expected frames, masks, cuts and flow."""
    frames = {v.name: tuple(parse_number(f.name) for f in v.frames) for v in split.videos}
    wanted = list_frames(expected)
    require(frames == wanted, "frames differ", f"{split.dataset} has {frames}, not {wanted}")
    require(split.split == expected.side, "split lost", f"{split.dataset} is {split.split}")
    preset = split.flow and split.flow["engine"]["preset"]
    require(preset == expected.preset, "flow differs", f"{preset}, not {expected.preset}")
    for video in split.videos:
        place = f"{split.dataset}/{video.name}"
        require(all(frame.gt for frame in video.frames), "masks lost", place)
        cuts = {frames[video.name][position] for position in video.cuts or ()}
        require(cuts >= expected.videos[video.name].cuts, "cuts lost", f"{place} has {cuts}")


def compare_store(store: Store, expected: Dataset, result: Result) -> Dataset:
    """Raise Fault unless a store is as `expected`, or `result` names the difference.

    Returns the model of the store, with what the model leaves open as it has turned out.
    """
    size = store.stored
    require(size == expected.size, "size lost", f"{store.url} has {size}, not {expected.size}")
    compression = store.metadata["compression"]
    require(compression == expected.compression, "compression lost", f"{store.url}: {compression}")
    require("gt" in store.arrays, "masks lost", store.url)
    has_vectors = "flow" in store.arrays
    is_kept = has_vectors or not expected.has_vectors
    require(is_kept or result.names("vectors"), "vectors lost", store.url)
    has_backward = "flow_backward" in store.arrays
    is_wanted = expected.has_backward_flow and has_vectors  # a copy of only the images has none
    require(has_backward == is_wanted, "backward flow differs", f"{store.url}: {store.arrays}")
    preset = store.metadata["flow"]["engine"]["preset"] if store.holds("flow") else None
    require(preset or not expected.preset, "flow lost", store.url)
    is_kept = preset == expected.preset
    require(is_kept or result.names("engine"), "flow differs", f"{preset}, not {expected.preset}")
    videos = _match_videos(store, expected)
    for number, (name, video) in enumerate(videos.items()):
        frames = tuple(map(parse_number, store.frames(number)))
        require(frames == video.frames, "frames differ", f"{name} has {frames}, not {video.frames}")
        cuts = {frames[position] for position in store.cuts(number)}
        require(cuts >= video.cuts, "cuts lost", f"{store.url}: {name} has {cuts}")
        _compare_pixels(store, number, video)
        if has_backward:
            _compare_backward_flow(store, number, video)
    return replace(
        expected,
        videos=videos,
        preset=preset,
        has_vectors=has_vectors,
        has_backward_flow=has_backward,
    )


def _match_videos(store: Store, expected: Dataset) -> dict[str, Video]:
    detail = f"{store.url} has {store.videos}, not {list(expected.videos)}"
    require(sorted(store.videos) == sorted(expected.videos), "videos differ", detail)
    return {name: expected.videos[name] for name in store.videos}


def _compare_backward_flow(store: Store, number: int, video: Video) -> None:
    """The square moves right, so its backward flow leads left, except where a shot begins."""
    for position, (before, frame) in enumerate(pairwise(video.frames), 1):
        is_cut = position in store.cuts(number) or (video.has_cut and frame == CUT_FRAME)
        if is_cut or frame - before > 1:  # DIS may lose it over a longer way
            continue
        u = store.read(number, position, "flow_backward")[0]
        motion = u[store.read(number, position, "gt") > 0].mean()
        place = f"{store.url}: {store.videos[number]}, frame {position}"
        require(motion < 0, "other backward flow", place)


def _compare_pixels(store: Store, number: int, video: Video) -> None:
    def shrink(image: np.ndarray) -> np.ndarray:
        return cv2.resize(image, (12, 8), interpolation=cv2.INTER_AREA).astype(np.float32)

    for position in (0, len(video.frames) - 1):
        place = f"{store.url}: {store.videos[number]}, frame {video.frames[position]}"
        image = footage.render_image(video, video.frames[position])
        mask = footage.render_mask(video, video.frames[position])
        error = np.abs(shrink(store.read(number, position, "img")) - shrink(image)).mean()
        require(error < MAX_IMAGE_ERROR, "other pixels", place)
        stored = shrink(store.read(number, position, "gt") * np.uint8(255))
        overlap = np.minimum(stored, shrink(mask)).sum() / np.maximum(stored, shrink(mask)).sum()
        require(overlap > MIN_MASK_OVERLAP, "other masks", place)
