"""All videos of a source are read by one encoding, in `import` and in `pack`."""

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
    ("first", "second", "rows"),
    [
        ((255, (0, 6)), (255,), 0),
        ((1, (2, 6)), (1,), 0),
        ((0, (255, 6)), (255,), 24),
        ((255, (0, 6)), (0,), 24),
    ],
)
def test_blank_masks_follow_their_source(vsodpipe, result, first, second, rows):
    write_video("a", *first)
    write_video("b", *second)
    code, _, said = vsodpipe(*COMMANDS[result], "rec", "--masks", "masks")
    assert code == 0, said
    assert count_rows(result) == {"a": 6, "b": rows}


@pytest.mark.parametrize("result", COMMANDS)
@pytest.mark.parametrize("is_update", [False, True])
@pytest.mark.parametrize(
    ("first", "second", "remedy", "rows"),
    [
        ((0, (1, 6), (255, 2)), (0, (255, 3)), "--void 255", 0),
        ((0, (1, 6)), (0, (255, 3)), "--masks-as objects", 3),
        ((0, (255, 6)), (255, (0, 6)), "--masks-as white", 18),
    ],
)
def test_contradicting_videos_stop_with_a_remedy(
    vsodpipe, result, is_update, first, second, remedy, rows
):
    command = (*COMMANDS[result], "rec", "--masks", "masks")
    write_video("a", *first)
    if is_update:
        assert vsodpipe(*command)[0] == 0
    write_video("b", *second)
    code, _, said = vsodpipe(*command)
    assert code == 2 and remedy in said and not Path("datasets/mine/b").exists(), said
    assert vsodpipe(*command, *remedy.split())[0] == 0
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
