"""Tiny videos of uneven speed with known masks, and what `import` and `pack` make of them."""

from pathlib import Path
from typing import NamedTuple

import cv2
import numpy as np

from helpers.moving_discs import save_image
from helpers.videos import measure_motion, write_file
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.masks import objects
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.store.reader import Store

H, W = 32, 48
LENGTH = 4
VIDEOS = ("cat", "dog")


def render_frame(video: int, number: int) -> np.ndarray:
    cells = np.random.default_rng(video).integers(60, 250, (4, 6, 3), dtype=np.uint8)
    texture = cv2.resize(cells, (W, H), interpolation=cv2.INTER_CUBIC)
    return np.roll(texture, measure_motion(video, video + number), axis=1)


def render_mask(video: int, number: int, part: int = 0) -> np.ndarray:
    """Return a rectangle that tells video and frame; `part` 1 is a small one inside it."""
    mask = np.zeros((H, W), bool)
    top = 4 + 4 * video + 4 * part
    left = 4 + measure_motion(video, video + number) + 4 * part
    mask[top : top + 16 - 8 * part, left : left + 20 - 8 * part] = True
    return mask


def list_corners(mask: np.ndarray) -> np.ndarray:
    x, y, width, height = cv2.boundingRect(mask.view(np.uint8))
    return np.array([(x, y), (x + width, y), (x + width, y + height), (x, y + height)])


def format_row(mask: np.ndarray, ending: str = "") -> str:
    return " ".join(map(str, [0, *(list_corners(mask) / (W, H)).ravel(), ending])) + "\n"


def write_videos(template: str, videos=VIDEOS) -> None:
    """Write video files, or images if the `template` has {n}; {v} is the video."""
    for video, name in enumerate(videos):
        frames = [render_frame(video, n) for n in range(LENGTH)]
        if "{n" not in template:
            write_file(template.format(v=name), frames)
        for n, frame in enumerate(frames if "{n" in template else ()):
            save_image(Path(template.format(v=name, n=n)), frame[..., ::-1])


def write_masks(template: str, numbers=range(LENGTH), videos=VIDEOS, part: int = 0) -> None:
    """Write masks in the format of the template's suffix; {m} is {n} + 1, and JPEG is cut out."""
    for name in videos:
        video = VIDEOS.index(name)
        masks = {n: render_mask(video, n, part) for n in numbers}
        for n, mask in masks.items():
            file = Path(template.format(v=name, n=n, m=n + 1))
            file.parent.mkdir(parents=True, exist_ok=True)
            if file.suffix == ".txt":
                write_bytes(file, format_row(mask).encode())
            elif file.suffix == ".npy":
                np.save(file, mask if "{n" in template else list(masks.values()))
            elif file.suffix == ".jpg":
                save_image(file, render_frame(video, n)[..., ::-1] * mask[..., None])
            else:
                save_image(file, mask * np.uint8(255))


class Frame(NamedTuple):
    name: str
    img: np.ndarray
    ids: np.ndarray | None
    """The object IDs, or else the mask; None without a mask."""


def _make_frame(name, img, gt, ids) -> Frame:
    assert ids is None or np.array_equal(ids > 0, gt > 0)
    return Frame(name, img, gt if ids is None else ids)


def read_dataset(name: str = "mine") -> dict[str, list[Frame]]:
    def read_frame(frame: FrameFiles) -> Frame:
        file = frame.maps.get("object_ids")
        ids = file and objects.decode_labels(file, file.read_bytes())
        gt = frame.gt and images.read_image(frame.gt)[..., 0] // 255
        return _make_frame(frame.name, images.read_image(frame.img), gt, ids)

    videos = catalogue.find(name, Path("datasets")).videos
    return {video.name: list(map(read_frame, video.frames)) for video in videos}


def read_store(url: str = "s.zarr") -> dict[str, list[Frame]]:
    store = Store(url)

    def read_array(video: int, frame: int, array: str) -> np.ndarray | None:
        is_there = array in store.arrays and store.has(array)[store.offsets[video] + frame]
        return store.read(video, frame, array) if is_there else None

    return {
        name: [
            _make_frame(frame, *(read_array(video, n, key) for key in ("img", "gt", "object_ids")))
            for n, frame in enumerate(store.frames(video))
        ]
        for video, name in enumerate(store.videos)
    }


IMPORT = "import --own mine"
PACK = "pack --size native --out s.zarr"
READERS = {IMPORT: read_dataset, PACK: read_store}


def list_labelled(command: str) -> list[list[int]]:
    """Return the frames of each video that have a mask, after checking that it is theirs."""
    labelled = []
    for video, frames in enumerate(READERS[command]().values()):
        numbers = [n for n, frame in enumerate(frames) if frame.ids is not None]
        assert all(np.array_equal(frames[n].ids > 0, render_mask(video, n)) for n in numbers)
        labelled.append(numbers)
    return labelled
