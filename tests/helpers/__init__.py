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

    The samples are:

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


def write_video(
    folder: Path,
    seed: int,
    frames: int,
    size: tuple[int, int] = (48, 64),
    *,
    first: int = 0,
    pattern: str = "{:05d}.jpg",
) -> None:
    """Write a synthetic clip as `folder`/RGB and `folder`/GT, with numbers from `first` on."""
    files = _encode_clip(seed, frames, size, Path(pattern).suffix)
    for number, (frame, mask) in enumerate(files, first):
        name = Path(pattern.format(number))
        write_bytes(folder / "RGB" / name, frame)
        write_bytes(folder / "GT" / name.with_suffix(".png"), mask)


@cache
def _encode_clip(
    seed: int, frames: int, size: tuple[int, int], suffix: str
) -> list[tuple[bytes, bytes]]:
    """Return the files of frames and masks. Every third frame is skipped, for an uneven speed."""
    times = [frame + frame // 2 for frame in range(frames)]
    clip = synthetic.make_clip(seed, times[-1] + 1, size=size)
    encode = images.encode_png if suffix == ".png" else images.encode_jpeg
    return [(encode(clip.img[t]), images.encode_png(clip.gt[t] * np.uint8(255))) for t in times]


def number_of(frame: str) -> int:
    """Return the last number in the name of a frame."""
    return int(re.findall(r"\d+", frame)[-1])


def files_below(folder: Path) -> set[str]:
    """Return all files and folders below `folder`, including hidden ones."""
    return {path.relative_to(folder).as_posix() for path in folder.rglob("*")}


def skeleton(readme: str) -> str:
    """Return the code block of a README that users are told to save as a file."""
    return (ROOT / readme).read_text(encoding="utf-8").split("```")[1].partition("\n")[2]
