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


def repaint(name, convert):
    for file in Path("masks", name).iterdir():
        Image.fromarray(convert(np.array(Image.open(file)))).save(file)


def paint_red(mask):
    return np.dstack([mask, 0 * mask, 0 * mask])


@pytest.mark.parametrize("result", COMMANDS)
@pytest.mark.parametrize("is_update", [False, True])
def test_the_minority_is_named_with_a_choice_that_reads_all(vsodpipe, result, is_update):
    command = (*COMMANDS[result], "rec", "--masks", "masks")
    write_video("bear", 0, (255, 3))
    write_video("camel", 0, (255, 4))
    if is_update:
        assert vsodpipe(*command)[0] == 0
    write_video("ant", 0, (255, 5))
    repaint("ant", paint_red)
    write_video("dog", 0, (1, 6))
    code, _, said = vsodpipe(*command)
    assert code == 2 and "bear" not in said and "camel" not in said, said
    assert (
        "are white on black, but those of ant are objects by colour and those of dog are objects "
        "by number. To read all of them, add --masks-as objects."
    ) in said
    assert vsodpipe(*command, "--masks-as", "objects")[0] == 0
    assert count_rows(result) == {"ant": 5, "bear": 3, "camel": 4, "dog": 6}


def test_transparent_masks_beside_white_ones_get_one_choice(vsodpipe):
    for rows, name in enumerate("abc", 3):
        write_video(name, 0, (255, rows))
    repaint("b", lambda mask: np.dstack([mask] * 4))
    command = (*COMMANDS["mine"], "rec", "--masks", "masks")
    said = vsodpipe(*command)[2]
    assert "those of b are the opaque part" in said and "add --masks-as objects." in said, said
    assert vsodpipe(*command, "--masks-as", "objects")[0] == 0
    assert count_rows("mine") == {"a": 3, "b": 4, "c": 5}


def test_without_such_a_choice_only_the_minority_is_bad(vsodpipe):
    for rows, name in enumerate("abc", 3):
        write_video(name, 0, (255, rows))
    repaint("b", lambda mask: np.dstack([np.full_like(mask, 255), ~mask, ~mask]))
    command = (*COMMANDS["mine.zarr"], "rec", "--masks", "masks")
    said = vsodpipe(*command)[2]
    assert "masks/b/" in said and "their source is read as white on black" in said, said
    assert vsodpipe(*command, "--skip-bad")[0] == 0
    assert count_rows("mine.zarr") == {"a": 3, "c": 5}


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


def write_long_video(frame_folder, mask_folder):
    """Write more masks than a sample has; the third one is not in it."""
    mask = np.zeros((24, 24), np.uint8)
    mask[2:8, 2:-2] = 255
    image = np.random.default_rng(0).integers(0, 255, (24, 24, 3), np.uint8)
    for folder, pixels in (frame_folder, image), (mask_folder, mask):
        Path(folder).mkdir(parents=True)
        for frame in range(60):
            Image.fromarray(pixels).save(f"{folder}/{frame:05d}.png")
    return mask


@pytest.mark.parametrize("command", [*COMMANDS.values(), ("manifest",)], ids=lambda c: c[0])
@pytest.mark.parametrize(
    ("convert", "finding"),
    [(np.invert, "seems to be inverted"), (np.sign, "seems to have an object")],
    ids=["inverted", "ones"],
)
def test_one_mask_that_was_saved_in_another_way_stops(vsodpipe, command, convert, finding):
    mask = write_long_video("datasets/x/a/RGB", "datasets/x/a/GT")
    command += ("x",) if command == ("manifest",) else ("datasets/x", "--stride", "1")
    assert vsodpipe(*command)[0] == 0
    Image.fromarray(convert(mask)).save("datasets/x/a/GT/00002.png")
    code, _, said = vsodpipe(*command)
    assert code == 2 and f"GT/00002.png: this mask {finding}" in said, said
    if convert is np.invert:
        assert "add --masks-as white" in said
        assert vsodpipe(*command, "--masks-as", "white")[0] == 0


def test_an_object_may_grow_to_a_close_up(vsodpipe):
    write_long_video("rec/a", "masks/a")
    for frame, rows in enumerate((12, 23, 24), 57):
        mask = np.zeros((24, 24), np.uint8)
        mask[:rows] = 255
        Image.fromarray(mask).save(f"masks/a/{frame:05d}.png")
    assert vsodpipe(*COMMANDS["mine"], "rec", "--masks", "masks")[0] == 0


def test_a_manifest_checks_the_encoding_of_every_video(vsodpipe):
    for number in range(60):
        write_video(f"v{number:02d}", *((255, (0, 6)) if number == 2 else (0, (255, 6))))
    Path("datasets/x").mkdir(parents=True)
    Path("rec").rename("datasets/x/JPEGImages")
    Path("masks").rename("datasets/x/Annotations")
    code, _, said = vsodpipe("manifest", "x")
    assert code == 2 and "v02/00000.png: the masks of this video look like black on white" in said
