"""The model's videos as the files that people have. Nothing here uses vsodpipe."""

import json
import shutil
from pathlib import Path

import cv2
import numpy as np
from PIL import Image

from sequences import footage
from sequences.model import Video

CLIPS = Path("clips")
MASKS = Path("clip_masks")
FLAT = "datasets/A_test"
"""The dataset whose videos share their folders."""

LAYOUTS = {
    "nested": "{video}/{folder}/{frame:05d}.png",
    "flat": "{folder}/{video}_{frame:05d}.png",
    "davis": "{folder}/{video}/{frame:05d}.png",
}
"""The path of a file in a dataset."""
DAVIS_FOLDERS = {"RGB": "JPEGImages", "GT": "Annotations"}
COLOURS = {0: (0, 0, 0), 1: (128, 0, 0), 2: (0, 128, 0), footage.VOID: (224, 224, 192)}
"""The colour of each label in the palette of DAVIS."""
PALETTE = np.array([COLOURS.get(label, (label, 0, 1)) for label in range(256)], np.uint8)


def locate_file(folder: str | Path, layout: str, kind: str, video: str, frame: int) -> Path:
    """Return the path of a frame's file of a `kind`, such as RGB, in a dataset."""
    inner = DAVIS_FOLDERS.get(kind, kind) if layout == "davis" else kind
    return Path(folder, LAYOUTS[layout].format(video=video, folder=inner, frame=frame))


def save_image(file: Path, image: np.ndarray) -> None:
    """Write a grey, RGB or RGBA image."""
    file.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(image).save(file, compress_level=1)


def save_labels(file: Path, labels: np.ndarray, encoding: str) -> None:
    """Write the labels of a frame in one of the ways in which people save masks."""
    mask = ((labels > 0) & (labels != footage.VOID)).astype(np.uint8)
    match encoding:
        case "white":
            save_image(file, 255 * mask)
        case "black":
            save_image(file, 255 - 255 * mask)
        case "0 and 1":
            save_image(file, mask)
        case "IDs":
            save_image(file, labels)
        case "chosen values":  # among the classes 0 and 7
            scenery = np.where(np.arange(labels.shape[1]) < 30, 0, 7).astype(np.uint8)
            save_image(file, np.where(labels, labels, scenery))
        case "colours":
            save_image(file, PALETTE[labels])
        case "alpha":
            save_image(file, np.dstack([np.full((*mask.shape, 3), 255, np.uint8), 255 * mask]))
        case "palette":
            file.parent.mkdir(parents=True, exist_ok=True)
            image = Image.fromarray(labels)
            image.putpalette(PALETTE.tobytes())
            image.save(file)
        case "a file per object":
            for number in (1, 2):
                save_image(
                    file.with_stem(f"{file.stem}_{number}"), np.uint8(255) * (labels == number)
                )
        case _:
            raise ValueError(encoding)


def save_video_file(file: Path, video: Video, codec: str = "FFV1", repeats: int = 1) -> None:
    """Write a video file of 25 frames a second; by default, a lossless one."""
    file.parent.mkdir(parents=True, exist_ok=True)
    writer = cv2.VideoWriter(
        str(file), cv2.VideoWriter_fourcc(*codec), footage.FPS, video.size[::-1]
    )
    for frame in [*video.frames] * repeats:
        writer.write(np.ascontiguousarray(footage.render_image(video, frame)[..., ::-1]))
    writer.release()


def add_video(folder: str, name: str, video: Video) -> None:
    """Write the frames and masks of a video into a dataset."""
    layout = "flat" if folder == FLAT else "nested"
    for frame in video.frames:
        for kind, render in {"RGB": footage.render_image, "GT": footage.render_mask}.items():
            save_image(locate_file(folder, layout, kind, name, frame), render(video, frame))


def add_dataset(folder: str, count: int) -> None:
    """Write a dataset of different videos, which are called v0, v1 and so on."""
    for number in range(count):
        add_video(folder, f"v{number}", Video(number))


def add_clip(name: str, video: Video) -> None:
    """Write a video file, and its masks."""
    save_video_file(CLIPS / f"{name}.avi", video)
    for frame in video.frames:
        save_image(MASKS / name / f"{frame:05d}.png", footage.render_mask(video, frame))


def remove_video(folder: str | Path, name: str) -> None:
    """Delete a video below a folder of any layout, with its masks and flow."""
    for pattern in (name, f"{name}.*", f"{name}_0*", f"{name}_FLOW*"):
        for path in list(Path(folder).rglob(pattern)):
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()


def rename_frames(folder: str, name: str) -> None:
    """Give the frames and masks of a video in a folder of its own another prefix."""
    for kind in ("RGB", "GT"):
        for file in list(Path(folder, name, kind).glob("*.png")):
            file.rename(file.with_name(f"x_{file.name}"))


def read_preset(folder: str, kind: str = "FLOW") -> str | None:
    """Return the DIS preset of a dataset's flow in the folders `kind`; None if it has none."""
    for pattern in (f"*/{kind}/flow.json", f"{kind}/*/flow.json", f"{kind}/*.flow.json"):
        for file in sorted(Path(folder).glob(pattern)):
            return json.loads(file.read_text())["settings"]["engine"]["preset"]
    return None
