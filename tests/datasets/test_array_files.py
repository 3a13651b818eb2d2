"""The values of maps in files: their roles, their scaling, and the way back into a file."""

import io

import numpy as np
import pytest
from PIL import Image

from vsodpipe.arrays import get_array
from vsodpipe.datasets import array_files
from vsodpipe.errors import DataError

COLOURS = np.random.default_rng(0).integers(0, 256, (4, 5, 3), np.uint8)
GREY = COLOURS[..., 0]
GREY_AS_RGB = np.dstack([GREY] * 3)


@pytest.fixture
def save(tmp_path):
    def save_values(name, values, mode=None):
        if name.endswith(".npy"):
            np.save(tmp_path / name, values)
        else:
            image = Image.fromarray(values)
            if mode == "P":
                image.putpalette([level for n in range(256) for level in (n, 0, 9)])
            (image.convert(mode) if mode else image).save(tmp_path / name)
        return tmp_path / name

    return save_values


def read(array, file):
    return array_files.read_array(get_array(array), file)


@pytest.mark.parametrize(
    ("array", "values", "mode"),
    [
        ("a.mask", GREY % 2, "L"),
        ("a.scalar", GREY, "L"),
        ("a.image", COLOURS, "RGB"),
        ("a.labels", np.uint16([[0, 3, 255]]), "P"),
        ("a.labels", np.uint16([[0, 3, 256]]), "I"),
        ("a.float", GREY / np.float32(-7), "F"),
        ("a.float3", COLOURS / np.float32(-7), "F"),
    ],
)
def test_an_encoded_array_decodes_to_its_values(array, values, mode):
    suffix, data = array_files.encode_array(get_array(array), values)
    decoded = array_files.decode_array(get_array(array), f"0{suffix}", data)
    np.testing.assert_array_equal(decoded, values, strict=True)
    image = Image.open(io.BytesIO(data))
    assert image.mode.startswith(mode)
    assert array != "a.mask" or np.array_equal(image, 255 * values)


@pytest.mark.parametrize(
    ("array", "name", "values", "expected"),
    [
        ("a.mask", "0.png", np.uint8([[0, 50, 51, 100]]), [[0, 0, 1, 1]]),
        ("a.mask", "0.png", np.uint8([[(0, 0, 90), (40, 40, 40)]]), [[1, 0]]),
        ("a.scalar", "0.png", GREY_AS_RGB, GREY),
        ("a.scalar", "0.png", COLOURS[..., :2], GREY),
        ("a.image", "0.png", GREY, GREY_AS_RGB),
        ("a.image", "0.npy", COLOURS, COLOURS),
        ("a.labels", "0.npy", GREY[None] * 9.0, GREY * 9.0),
        ("a.float", "0.npy", GREY / 7, np.float32(GREY / 7)),
        ("a.float", "0.png", np.uint16(GREY) * 9, GREY * 9.0),
        ("depth", "0.png", COLOURS, GREY),
        ("depth", "0.tif", np.uint16(GREY) * 16, GREY),
        ("depth", "0.npy", GREY, GREY),
        ("thermal", "0.npy", GREY / 255, GREY_AS_RGB),
        ("thermal", "0.npy", COLOURS / 255, COLOURS),
    ],
)
def test_a_file_takes_the_form_of_its_role(save, array, name, values, expected):
    file = save(name, values)
    assert np.array_equal(read(array, file), expected)
    sizes = array_files.read_size(file), array_files.read_loadable_size(get_array(array), file)
    assert set(sizes) == {np.shape(expected)[:2]}


@pytest.mark.parametrize(
    ("array", "values"),
    [("a.scalar", GREY * 1.0), ("a.labels", GREY / 2), ("a.float", COLOURS), ("a.mask", GREY[0])],
)
def test_values_that_a_role_would_change_are_refused(save, array, values):
    with pytest.raises(DataError, match="0.npy"):
        read(array, save("0.npy", values))


@pytest.mark.parametrize("suffix", ["npy", "tif"])
@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ([[3, 2], [7, 5], [4, np.inf], [np.nan, -np.inf]], [[51, 0], [255, 153], [102, 0], [0, 0]]),
        ([[0, 0.4]], [[0, 102]]),
        ([[0.2, 1]], [[51, 255]]),
        ([[0.2, 1.5]], [[0, 255]]),
        ([[-0.4, -0.2]], [[0, 255]]),
        ([[6, 6]], [[0, 0]]),
    ],
)
def test_float_depth_is_scaled_by_the_range_of_its_series(save, suffix, rows, expected):
    for stem in "abxy":
        save(f"{stem}0.{suffix}", np.float32(GREY))
    files = [save(f"d{9 + n}.{suffix}", np.float32([row, row])) for n, row in enumerate(rows)]
    assert [read("depth", file)[0].tolist() for file in files] == expected


def test_an_overwritten_file_changes_the_range(save):
    for row in [2.0, 7.0], [1.0, 3.0, 11.0]:
        levels = read("depth", save("0.npy", [row, row]))
    assert levels[0].tolist() == [0, 51, 255]


def test_one_coloured_pixel_keeps_depth_in_colour(save):
    tinted = GREY_AS_RGB.copy()
    tinted[1, 2, 0] ^= 1
    grey_files = [save("0.png", GREY), save("1.png", GREY_AS_RGB), save("2.npy", GREY)]
    for files, name in (
        (grey_files, "depth"),
        ([*grey_files, save("3.png", tinted)], "depth_colour"),
    ):
        assert array_files.choose_stored_array(get_array("depth"), files).name == name


def fill_regions(*levels, dtype=np.uint8, height=4, width=4):
    return np.kron([levels], np.ones((height, width))).astype(dtype)


@pytest.mark.parametrize(
    ("maps", "role"),
    [
        ([fill_regions(0, 200), fill_regions(0)], "mask"),
        ([fill_regions(0, 1), fill_regions(0, 1, dtype=float)], "float"),
        ([fill_regions(0, 1), fill_regions(0, 31)], "labels"),
        ([fill_regions(0, 1, 32)], "scalar"),
        ([fill_regions(1)], "labels"),
        ([fill_regions(0, 1), fill_regions(65535, dtype=int)], "labels"),
        ([fill_regions(0, 1, 65536, dtype=int)], "float"),
        ([fill_regions(-1, 0, 1, dtype=int)], "float"),
        ([fill_regions(*range(256), dtype=int)], "labels"),
        ([fill_regions(*range(257), dtype=int)], "float"),
        ([fill_regions(1, 2, height=2, width=2)], "labels"),  # 2 of 3 pixels equal their neighbours
        ([fill_regions(1, 2, 0, width=2)], "scalar"),  # only half of them do
        ([fill_regions(1, 2, 0, width=2).T], "scalar"),
        ([GREY, COLOURS], "image"),
    ],
)
def test_the_role_follows_from_the_values(save, maps, role):
    assert array_files.detect_role([save(f"{n}.npy", m) for n, m in enumerate(maps)]) == role


def test_colours_are_labels_only_in_small_palettes(save):
    small, large = (save(f"{n}.png", fill_regions(*range(n)), "P") for n in (32, 33))
    assert array_files.detect_role([small]) == "labels"
    for other in large, save("0.png", COLOURS):
        assert array_files.detect_role([small, other]) == "image"


@pytest.mark.parametrize(
    ("array", "values", "expected"),
    [
        ("a.mask", [0, 1], [0, 255]),
        ("a.scalar", [3, 90], [3, 90]),
        ("a.float", [-1, 4, np.nan, np.inf, -np.inf], [0, 255, 51, 51, 51]),
        ("a.labels", [0, 1, 2, 255], [[0, 0, 0], [128, 0, 0], [0, 128, 0], [128, 0, 0]]),
    ],
)
def test_an_array_as_an_image(array, values, expected):
    array = get_array(array)
    image = array_files.render_array(array, np.array([values], array.role.dtype))
    assert image.tolist() == [expected]


def test_colours_are_not_stored_as_grey(save):
    file = save("0.png", np.uint8([[(200, 30, 30), (9, 9, 9)]]))
    array_files.check_storable(get_array("depth_colour"), file, file.read_bytes())
    with pytest.raises(DataError, match="is in colour, unlike other depth images"):
        array_files.check_storable(get_array("depth"), file, file.read_bytes())
