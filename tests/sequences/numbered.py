"""A tiny project, in which the number of a recording shows in its frames, label and masks."""

import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import write_file
from sequences.shell import succeed

PACK = "pack clips --masks masks --size native --out lab.zarr"
SEGMENTS = PACK.replace("--out", "--segments t.csv --out")
IMPORT = "import --own lab clips --masks masks"
ROADS = pytest.mark.parametrize("command", [PACK, IMPORT], ids=["pack", "import"])


def record(place, number, is_folder=False, length=3):
    frames = [np.full((32, 48, 3), 20 * number, np.uint8) for _ in range(length)]
    for position, frame in enumerate(frames):
        frame[:8, : position + 1] = 255
        paint(place, position, 2 * number)
        if is_folder:
            save(f"clips/{place}/{position:05d}.png", frame)
    if not is_folder:
        write_file(f"clips/{place}.mp4", frames)


def save(file, image):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    cv2.imwrite(str(file), image)


def paint(place, frame, width, folder="masks", level=255):
    mask = np.zeros((32, 48), np.uint8)
    mask[4 : 5 + frame, :width] = level
    save(f"{folder}/{place}/{frame:05d}.png", mask)


def move(old, new, *folders):
    for folder in folders or ("clips", "masks"):
        for suffix in ("", ".mp4"):
            if Path(folder, old + suffix).exists():
                Path(folder, new).parent.mkdir(exist_ok=True)
                Path(folder, old + suffix).rename(Path(folder, new + suffix))


def delete(place):
    Path(f"clips/{place}.mp4").unlink()
    shutil.rmtree(f"masks/{place}")


def delete_frame(place, frame, mask_place=None):
    Path(f"clips/{place}/{frame:05d}.png").unlink()
    Path(f"masks/{mask_place or place}/{frame:05d}.png").unlink()


def write_table(*rows, file="t.csv", header="video,label"):
    Path(file).write_text("\n".join([header, *rows]) + "\n")


def read_clips(command, key, allow_outdated=False):
    dataset = vp.VideoDataset(
        "lab" if command == IMPORT else command.split()[-1],
        keys=("img", key),
        allow_outdated=allow_outdated,
    )
    clips = map(dataset.read, dataset.videos)
    return {round(float(clip["img"][0, 0, -1, -1]) * 255 / 20): clip for clip in clips}


def read_labels(command=PACK, allow_outdated=False):
    """Return the number of each recording -> its label."""
    clips = read_clips(command, "label", allow_outdated)
    return {n: int(clip["label"]) if clip["has_label"] else None for n, clip in clips.items()}


def read_widths(command=PACK):
    """Return the number of each recording -> the width of each of its masks, or 0."""
    return {n: c["gt"][:, 0, 4].sum(1).tolist() for n, c in read_clips(command, "gt").items()}


def start(command, **options):
    record("a", 1, **options), record("b", 2, **options)
    suffix = "" if options.get("is_folder") else ".mp4"
    write_table(f"a{suffix},1", f"b{suffix},2")
    succeed(f"{command} --attributes t.csv")
