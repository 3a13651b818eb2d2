"""The exact levels of images with 16 bits, of maps, and of encoded images."""

import io

import cv2
import numpy as np
import pytest
from PIL import Image

from helpers.moving_discs import save_image
from vsodpipe.io import images
from vsodpipe.io.images.bit_depth import LevelRange

RGBA = np.random.default_rng(0).integers(0, 256, (8, 12, 4), np.uint8)
RGB = RGBA[..., :3].copy()


@pytest.mark.parametrize(
    ("frames", "black", "white"),
    [
        ([[9], [255]], 0, 255),
        ([[9], [256], [900]], 0, 1023),
        ([[1024]], 0, 4095),
        ([[900], [645], [700]], 645, 900),
        ([[900], [644]], 0, 1023),
        ([[900], [901]], 900, 901),
        ([[0, *[500] * 4, *[600] * 1990, *[1500] * 4, 60_000]], 500, 1500),
    ],
)
def test_only_a_range_below_a_quarter_is_stretched(frames, black, white):
    assert LevelRange.estimate(map(np.array, frames)) == LevelRange(black, white)


def test_levels_outside_the_range_are_clipped():
    levels = np.uint16([0, 100, 120, 200, 1019, 5000])
    assert LevelRange(100, 200).to_8_bits(levels).tolist() == [0, 0, 51, 255, 255, 255]
    assert LevelRange(0, 1023).to_8_bits(levels).tolist() == [0, 25, 30, 50, 254, 255]


@pytest.mark.parametrize(("step", "brightest"), [(10, 50), (10, 51), (600, 65535)])
def test_a_narrow_range_may_start_at_0(tmp_path, step, brightest):
    levels = np.tile(np.uint16([0, step, 5 * step]), (1000, 1))
    levels[-1, -1] = brightest
    file = save_image(tmp_path / "0.png", levels)
    assert images.read_image(file)[0, :, 0].tolist() == [0, 51, 255]


@pytest.mark.parametrize("channels", [[2, 1, 0], [2, 1, 0, 3], [0]])
def test_16_bits_use_the_range_of_their_folder_or_all_bits_at_a_url(tmp_path, channels):
    file = tmp_path / "0.png"
    save_image(file, np.uint16(RGBA[..., channels]) * 4)
    save_image(tmp_path / "1.png", np.uint16([[4095]]))
    plain = save_image(tmp_path / "2.png", RGB)
    expected = RGB if len(channels) > 1 else RGB[..., [0, 0, 0]]
    assert (images.levels(file), images.levels(plain)) == (LevelRange(0, 4095), None)
    for path, divisor in (file, 4), ("memory://a/0.png", 64):
        assert np.array_equal(images.decode_image(path, file.read_bytes()), expected // divisor)
        assert np.array_equal(images.decode_depth(path, file.read_bytes()), RGB[..., 0] // divisor)


@pytest.mark.parametrize("mode", ["L", "P", "1", "RGB"])
def test_a_map_is_grey_or_the_first_channel(tmp_path, mode):
    image = Image.fromarray(RGB).convert(mode)
    image.save(tmp_path / "0.png")
    expected = RGB[..., 0] if mode == "RGB" else image.convert("L")
    assert np.array_equal(images.read_map(tmp_path / "0.png"), expected)


def test_encoded_images_keep_their_channels():
    for image in RGBA, RGB, RGB[..., 0]:
        assert np.array_equal(Image.open(io.BytesIO(images.encode_png(image))), image)
    data = images.encode_jpeg(RGB, quality=100)
    np.testing.assert_allclose(images.decode_image("", data), RGB, atol=4)
    luma = cv2.cvtColor(RGB, cv2.COLOR_RGB2GRAY)[..., None]
    np.testing.assert_allclose(images.decode_image("", data, luma=True), luma, atol=2)


def test_even_samples_are_the_centres_of_equal_parts():
    assert images.sample_evenly(range(15), 3) == [2, 7, 12]
    assert images.sample_evenly("ab", 3) == ["a", "b"]
