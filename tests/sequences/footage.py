"""The pixels of the model's videos, and their files: nested, flat, or video files."""

import json
import shutil
from functools import cache
from pathlib import Path

import cv2
import numpy as np

from sequences.model import CUT_FRAME, LENGTH, NATIVE, Video

CLIPS = Path("clips")
MASKS = Path("clip_masks")
FLAT = "datasets/A_test"
"""The dataset whose videos share their folders."""
SIDE = 12
"""That of the moving square, in pixels."""


@cache
def _render_texture(seed: int, size: tuple[int, int]) -> np.ndarray:
    cells = np.random.default_rng(seed).integers(0, 255, (size[0] // 5, size[1] // 5, 3), np.uint8)
    return cv2.resize(cells, size[::-1], interpolation=cv2.INTER_CUBIC)


def render_frame(video: Video, frame: int) -> tuple[np.ndarray, np.ndarray]:
    """Return the RGB image and the mask, 0 or 255, of a frame."""
    is_second_shot = video.has_cut and frame >= CUT_FRAME
    image = _render_texture(video.recording + 5000 * is_second_shot, NATIVE).copy()
    mask = np.zeros(NATIVE, np.uint8)
    left = 2 + 2 * (video.start + frame)
    top = 4 + 6 * (video.recording % 3)  # so that the masks of another video are noticed
    place = np.s_[top : top + SIDE, left : left + SIDE]
    image[place] = _render_texture(video.recording + 1000, (SIDE, SIDE))
    mask[place] = 255
    return image, mask


def save_image(file: Path, image: np.ndarray) -> None:
    """Write an RGB image or a mask."""
    file.parent.mkdir(parents=True, exist_ok=True)
    cv2.imwrite(str(file), image[..., ::-1] if image.ndim == 3 else image)


def add_video(folder: str, name: str, video: Video) -> None:
    """Write the frames and masks of a video into a dataset."""
    for frame in range(LENGTH):
        for kind, image in zip(("RGB", "GT"), render_frame(video, frame), strict=True):
            inner = f"{kind}/{name}_" if folder == FLAT else f"{name}/{kind}/"
            save_image(Path(f"{folder}/{inner}{frame:05d}.png"), image)


def remove_video(folder: str, name: str) -> None:
    """Delete a video of a dataset, with its masks and flow."""
    patterns = (f"*/{name}_0*", f"*/{name}.flow.json", f"*/{name}") if folder == FLAT else (name,)
    for path in [path for pattern in patterns for path in Path(folder).glob(pattern)]:
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def rename_frames(folder: str, name: str) -> None:
    """Give the frames and masks of a video in a folder of its own another prefix."""
    for kind in ("RGB", "GT"):
        for file in list(Path(folder, name, kind).glob("*.png")):
            file.rename(file.with_name(f"x_{file.name}"))


def add_clip(name: str, video: Video) -> None:
    """Write a video file, and its masks."""
    CLIPS.mkdir(exist_ok=True)
    codec = cv2.VideoWriter_fourcc(*"MJPG")
    writer = cv2.VideoWriter(str(CLIPS / f"{name}.avi"), codec, 25, NATIVE[::-1])
    for frame in range(LENGTH):
        image, mask = render_frame(video, frame)
        writer.write(np.ascontiguousarray(image[..., ::-1]))
        save_image(MASKS / name / f"{frame:05d}.png", mask)
    writer.release()


def read_preset(folder: str, kind: str = "FLOW") -> str | None:
    """Return the DIS preset of a dataset's flow in the folders `kind`; None if it has none."""
    for pattern in (f"*/{kind}/flow.json", f"{kind}/*/flow.json", f"{kind}/*.flow.json"):
        for file in sorted(Path(folder).glob(pattern)):
            return json.loads(file.read_text())["settings"]["engine"]["preset"]
    return None


def add_dataset(folder: str, count: int) -> None:
    """Write a dataset of different videos, which are called v0, v1 and so on."""
    for number in range(count):
        add_video(folder, f"v{number}", Video(number))
