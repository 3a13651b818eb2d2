"""The exact level, object ID and void flag of each pixel, for a given encoding."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from vsodpipe.datasets.masks import mask_decoding, objects
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding

BLACK, RED, GREEN, VOID = (0, 0, 0), (128, 0, 0), (0, 128, 0), (224, 224, 192)


@pytest.fixture
def save_row(tmp_path):
    def save(row, palette=None, name="0.png", **options):
        image = Image.fromarray(np.array([row], np.uint16 if np.max(row) > 255 else np.uint8))
        if palette:
            image.putpalette(np.uint8(palette).tobytes())
        image.save(tmp_path / name, **options)
        return tmp_path / name

    return save


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("grey background=12 foreground=65535 void=30", MaskEncoding("grey", 12, 65535, 30)),
        (
            "colour background=ffffff palettes=vary",
            MaskEncoding("colour", 2**24 - 1, None, None, True),
        ),
        ("number classes=10,24 void=99", MaskEncoding("number", void=99, classes=(10, 24))),
        ("colour classes=000010", MaskEncoding("colour", classes=(16,))),
    ],
)
def test_an_encoding_as_text(text, encoding):
    assert str(encoding) == text and MaskEncoding.parse(text) == encoding


@pytest.mark.parametrize(
    ("encoding", "row", "levels"),
    [
        (WHITE_ON_BLACK, [0, 128, 129, 255], [0, 128, 129, 255]),
        (WHITE_ON_BLACK, [7, 256, 65535], [7, 255, 255]),
        (WHITE_ON_BLACK, [(255, 0, 0), (0, 255, 0), (0, 0, 255)], [76, 150, 29]),
        (MaskEncoding("grey", 1, 255), [1, 2, 255], [0, 1, 255]),
        (MaskEncoding("grey", 10, 110, 50), [0, 30, 50, 90, 255], [0, 51, 0, 204, 255]),
        (MaskEncoding("grey", 255, 0), [0, 55, 255], [255, 200, 0]),
        (MaskEncoding("grey", 2), [1, 2, 3], [255, 0, 255]),
        (MaskEncoding("alpha", 0, 255), [(9, 9, 9, 70), (9, 9, 9, 0)], [70, 0]),
        (MaskEncoding("alpha", 0, 255), [0, 9], [255, 255]),
        (MaskEncoding("alpha", 0, 255), [BLACK, RED], [255, 255]),
        (MaskEncoding("number", classes=(7,)), [(7, 7, 7), BLACK], [255, 0]),
        (MaskEncoding("colour", 0x070707, void=0xFFFFFF), [7, 8, 255, 300], [0, 255, 0, 0]),
        (MaskEncoding("colour", 0x010203), [(1, 2, 3), (3, 2, 1)], [0, 255]),
        (MaskEncoding("colour", 0, 100), [(50, 50, 50), (51, 0, 0)], [0, 255]),
        (MaskEncoding("colour", 0, 100, 200), [(0, 0, 216), (0, 0, 217), BLACK], [0, 255, 0]),
        (MaskEncoding("colour", 0, 20, 200), [(0, 0, 210), (0, 0, 211)], [0, 255]),
    ],
)
def test_the_level_of_each_pixel(save_row, encoding, row, levels):
    for repeats in 1, 200:  # a large mask goes through a lookup table
        file = save_row(row * repeats)
        mask = [[level > 128 for level in levels] * repeats]
        assert mask_decoding.read_soft_mask(file, encoding).tolist() == [levels * repeats]
        assert mask_decoding.read_mask(file, encoding).tolist() == mask
        assert mask_decoding.decode_mask(file, file.read_bytes(), encoding).tolist() == mask
        assert (objects.read_objects(file, encoding).object_ids > 0).tolist() == mask


@pytest.mark.parametrize(
    ("palette", "transparency", "alpha"),
    [
        ([BLACK, RED, GREEN], 1, [255, 255, 0]),
        ([RED, RED, GREEN], bytes([40, 90]), [255, 40, 90]),
        (None, 2, [0, 255, 255]),
    ],
)
def test_transparent_entries(save_row, palette, transparency, alpha):
    file = save_row([2, 0, 1], palette, transparency=transparency)
    assert mask_decoding.read_soft_mask(file, MaskEncoding("alpha", 0, 255)).tolist() == [alpha]


def test_distance_and_brightness_of_colours():
    colours = np.random.default_rng(0).integers(0, 256, (50, 3))
    codes = colours @ [65536, 256, 1]
    distances = mask_decoding.compute_colour_distance(codes, int(codes[0]))
    assert np.array_equal(distances, np.abs(colours - colours[0]).max(axis=1))
    luma = colours @ [0.299, 0.587, 0.114]
    np.testing.assert_allclose(mask_decoding.colours_to_grey(codes), luma, atol=0.51)


@pytest.mark.parametrize(
    ("encoding", "row", "palette", "expected"),
    [
        ("grey background=0 foreground=255", [0, 200], None, [0, 1]),
        ("grey background=0 void=255", [3, 255, 0, 65535], None, [3, -1, 0, 65535]),
        ("grey background=5 void=2", [0, 1, 2, 5], None, [5, 1, -1, 0]),
        ("colour background=000000 void=e0e0c0", [GREEN, VOID, RED, BLACK], None, [2, -1, 1, 0]),
        ("colour background=000000", [(0, 0, 1), (0, 0, 2), (1, 0, 0)], None, [257, 258, 513]),
        ("colour background=008000", [BLACK, RED, GREEN], None, [2, 1, 0]),
        ("colour background=008000", [BLACK, RED], None, [65535, 1]),
        ("colour background=000000", [0, 1, 2], [BLACK, GREEN, RED], [0, 1, 2]),
        ("colour background=000000 palettes=vary", [0, 1, 2], [BLACK, GREEN, RED], [0, 2, 1]),
        ("colour classes=008000", [0, 1, 2], [BLACK, GREEN, RED], [0, 2, 0]),
        ("number classes=1,9", [0, 1, 2], [BLACK, RED, (9, 9, 9)], [0, 1, 0]),
        ("number classes=1,9", [0, 1, 2], [BLACK, (5, 5, 5), (9, 9, 9)], [0, 0, 9]),
    ],
)
def test_the_id_of_each_pixel(save_row, encoding, row, palette, expected):
    """-1 stands for void."""
    ids, void = objects.read_objects(save_row(row, palette), MaskEncoding.parse(encoding))
    assert (ids.astype(int) - void).tolist() == [expected]


def test_labels_in_colour_and_in_grey(save_row):
    for row, expected in ([GREEN, BLACK, (64, 0, 128), VOID], [2, 0, 12, 255]), ([(7, 7, 7)], [7]):
        file = save_row(row)
        assert objects.decode_labels(file, file.read_bytes()).tolist() == [expected]


@pytest.mark.parametrize(
    ("frames", "ids"),
    [
        (["dog/7 cat/7", "dog/8"], [2, 1, 2]),
        (["7_5 7_2", "10_5"], [5, 2, 5]),
        (["7_0 7_3"], [1, 4]),
        (["v10/7 v9/7"], [2, 1]),
        (["7_4 7_65534"], [4, 65534]),
        (["7_4 7_65535"], [1, 2]),
        (["cat/7", "dog/8"], [None, None]),
    ],
)
def test_what_differs_within_a_frame_numbers_the_objects(frames, ids):
    files = [[Path(f"{name}.png") for name in frame.split()] for frame in frames]
    id_of = objects.number_files(files)
    assert [id_of.get(file) for frame in files for file in frame] == ids


def test_the_smaller_object_wins_and_then_the_higher_id():
    regions = [(5, [2, 3]), (4, [3, 4]), (9, [0, 1, 2])]
    assert objects.paint_objects(regions, (2, 3)).tolist() == [[9, 9, 5], [5, 4, 0]]
    assert objects.have_overlap([[2, 3], [3, 4]]) and not objects.have_overlap([[2], [3, 4]])
    assert not objects.have_overlap([np.arange(0)] * 2)


@pytest.mark.parametrize(
    ("ids", "expected"), [((8, 6), [8, 6, 8, 0, 0]), ((8, 0), [1, 3, 3, 0, 0])]
)
def test_the_files_of_a_frame_are_joined(save_row, ids, expected):
    files = save_row([1, 3, 3, 255, 0]), save_row([255, 2, 0, 0, 0], name="1.png")
    joined = objects.join_objects(
        dict(zip(files, ids, strict=True)), MaskEncoding("grey", void=255)
    )
    assert (joined.object_ids.tolist(), joined.ignore.tolist()) == ([expected], [[0, 0, 0, 1, 0]])
