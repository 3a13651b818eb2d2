"""A video without an object takes the encoding of its source, in `import` and in `pack`."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

import vsodpipe as vp


def write_video(name, background, *regions):
    """Write a video whose masks have `regions`: (value, number of rows), from the top."""
    mask = np.full((24, 24), background, np.uint8)
    top = 2
    for value, rows in regions:
        mask[top : top + rows, 2:-2] = value
        top += rows
    image = np.random.default_rng(list(name.encode())).integers(0, 255, (24, 24, 3), np.uint8)
    for folder, pixels in (("rec", image), ("masks", mask)):
        Path(folder, name).mkdir(parents=True)
        for frame in range(2):
            Image.fromarray(pixels).save(f"{folder}/{name}/{frame:05d}.png")


def count_rows(source):
    dataset = vp.VideoDataset(source, keys=["gt"])
    masks = {name.split("/")[-1]: dataset.read(name)["gt"] for name in dataset.videos}
    return {name: int(mask[0].squeeze()[:, 5].sum()) for name, mask in masks.items()}


COMMANDS = {
    "mine": ("import", "--own", "mine"),
    "mine.zarr": ("pack", "--size", "native", "--out", "mine.zarr"),
}


@pytest.mark.parametrize("result", COMMANDS)
@pytest.mark.parametrize(
    ("first", "second", "rows", "is_doubtful"),
    [
        ((255, (0, 6)), (255,), 0, False),
        ((1, (2, 6)), (1,), 0, False),
        ((0, (1, 6), (255, 2)), (0, (255, 3)), 0, True),
        ((0, (1, 6), (255, 2)), (0, (255, 9)), 9, True),
        ((0, (1, 6)), (0, (255, 3)), 3, False),
        ((0, (255, 6)), (255,), 24, False),
        ((255, (0, 6)), (0,), 0, False),
    ],
)
def test_only_masks_that_cannot_decide_follow(vsodpipe, result, first, second, rows, is_doubtful):
    write_video("a", *first)
    write_video("b", *second)
    code, _, said = vsodpipe(*COMMANDS[result], "rec", "--masks", "masks")
    assert code == 0 and ("By its size" in said) == is_doubtful, said
    assert count_rows(result) == {"a": 6, "b": rows}


@pytest.mark.parametrize("result", COMMANDS)
def test_a_later_video_follows_the_earlier_ones(vsodpipe, result):
    write_video("a", 255, (0, 6))
    vsodpipe(*COMMANDS[result], "rec", "--masks", "masks")
    write_video("b", 255)
    vsodpipe(*COMMANDS[result], "rec/b", "--masks", "masks")
    assert count_rows(result) == {"a": 6, "b": 0}


@pytest.mark.parametrize("result", COMMANDS)
def test_wholly_void_masks_may_lie_between_empty_ones(vsodpipe, result):
    write_video("a", 0, (2, 6))
    write_video("b", 255)
    Image.new("L", (24, 24)).save("masks/b/00001.png")
    vsodpipe(*COMMANDS[result], "rec", "--masks", "masks")
    assert count_rows(result) == {"a": 6, "b": 0}


def test_a_segment_follows_the_masks_of_its_recording(vsodpipe):
    write_video("a", 0, (1, 6), (255, 1))
    void = np.zeros((24, 24), np.uint8)
    void[:9] = 255
    Image.fromarray(void).save("masks/a/00001.png")
    Path("parts.csv").write_text("video,start_frame,end_frame,name\na,1,2,late")
    command = (*COMMANDS["mine.zarr"], "rec", "--masks", "masks", "--segments", "parts.csv")
    vsodpipe(*command)
    assert count_rows("mine.zarr") == {"late": 0}
    assert "up to date" in "".join(vsodpipe(*command)[1:])
