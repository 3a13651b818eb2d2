"""Plain grey PNG files are read without Pillow, with the same result."""

import io

import numpy as np
import pytest
from PIL import Image

from vsodpipe.io import images
from vsodpipe.io.images import grey_png

LEVELS = np.random.default_rng(0).integers(0, 256, (5, 7), np.uint8)


def encode(mode="L", **options):
    file = io.BytesIO()
    Image.fromarray(LEVELS).convert(mode).save(file, "PNG", **options)
    return file.getvalue()


def make_rotation():
    exif = Image.Exif()
    exif[0x0112] = 6
    return exif


def test_a_plain_file_is_decoded():
    assert grey_png.parse_size(encode()) == (5, 7)
    np.testing.assert_array_equal(grey_png.decode_levels(encode()), LEVELS)


@pytest.mark.parametrize(
    "options",
    [{"mode": "P"}, {"mode": "1"}, {"mode": "RGB"}, {"transparency": 0}, {"exif": make_rotation()}],
)
def test_other_files_are_left_to_pillow(options):
    assert grey_png.decode_levels(encode(**options)) is None


def test_damaged_files_are_left_to_pillow(capfd):
    data = encode()
    for place in range(len(data)):
        assert grey_png.decode_levels(data[:place]) is None
        changed = data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :]
        assert grey_png.decode_levels(changed) is None
    assert capfd.readouterr().err == ""


def test_the_size_of_a_jpeg_is_found_behind_long_metadata(tmp_path):
    file = tmp_path / "a.jpg"
    long_comment = {"comment": bytes(2 * images.HEADER_BYTES)}
    for options, size in (
        ({}, (5, 7)),
        (long_comment, (5, 7)),
        ({"exif": make_rotation()}, (7, 5)),
    ):
        Image.fromarray(LEVELS).convert("RGB").save(file, **options)
        assert images.image_size(file) == size
