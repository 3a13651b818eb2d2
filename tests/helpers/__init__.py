"""Helper functions for the tests."""

import os
import re
from functools import cache
from pathlib import Path

import numpy as np
import pytest

from vsodpipe import synthetic
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes

TESTS = Path(__file__).resolve().parents[1]
ROOT = TESTS.parent
_REAL_DATA = os.environ.get("VSODPIPE_TEST_DATA")
_START = Path.cwd()


def require_sample(name: str) -> Path:
    """Return a sample of real data from the folder `VSODPIPE_TEST_DATA`, or skip the test.

    `.ci/run` sets that variable to `shared/data` beside the clone, if it exists. The samples are:

    davis: Six videos of DAVIS-2016 in `JPEGImages/480p` and `Annotations/480p`.
        `ImageSets/2016/train.txt` lists bmx-trees, car-shadow, kite-surf and motocross-jump, and
        `val.txt` blackswan and dog. Officially, all six are validation videos.
    davsod_layout_sample: Frames 0 to 4 of blackswan and bmx-trees, as
        `DAVIS/VIDEO/Imgs/VIDEO_00000.jpg` and `DAVIS/VIDEO/ground-truth/VIDEO_00000.png`.
    duts_sample: Any 24 images of DUTS-TR with their masks, in `DUTS-TR/DUTS-TR-Image` and
        `DUTS-TR/DUTS-TR-Mask`.
    """
    if not _REAL_DATA or not (_START / _REAL_DATA / name).is_dir():
        pytest.skip(f"needs the sample {name} in the folder VSODPIPE_TEST_DATA")
    return (_START / _REAL_DATA / name).resolve()


def write_video(folder: Path, seed: int, frames: int, size: tuple[int, int] = (48, 64)) -> None:
    """Write a synthetic clip as `folder`/RGB and `folder`/GT."""
    for t, (frame, mask) in enumerate(_encoded(seed, frames, size)):
        write_bytes(folder / "RGB" / f"{t:05d}.jpg", frame)
        write_bytes(folder / "GT" / f"{t:05d}.png", mask)


@cache
def _encoded(seed: int, frames: int, size: tuple[int, int]) -> list[tuple[bytes, bytes]]:
    """Return the frames and masks of a synthetic clip as files; many tests use the same ones."""
    clip = synthetic.make_clip(seed, frames, size=size)
    masks = clip.gt.astype(np.uint8) * 255
    pairs = zip(clip.img, masks, strict=True)
    return [(images.encode_jpeg(frame), images.encode_png(mask)) for frame, mask in pairs]


def number_of(frame: str) -> int:
    """Return the last number in the name of a frame."""
    return int(re.findall(r"\d+", frame)[-1])


def files_below(folder: Path) -> set[str]:
    """Return all files and folders below `folder`, including hidden ones."""
    return {path.relative_to(folder).as_posix() for path in folder.rglob("*")}


def skeleton(readme: str) -> str:
    """Return the code block of a README that users are told to save as a file."""
    return (ROOT / readme).read_text(encoding="utf-8").split("```")[1].partition("\n")[2]
