"""The rules of the cards, at the levels where they decide."""

import numpy as np
import pytest
from PIL import Image

from vsodpipe.datasets.importing import fbms, mask_objects, mask_rules
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK


def save_row(file, row, palette=None):
    image = Image.fromarray(np.uint8([row]))
    if palette:
        image.putpalette(palette)
    image.save(file, lossless=True)
    return file


@pytest.mark.parametrize(
    ("rule", "suffix", "rows", "expected"),
    [
        ("half", "png", [[(127, 255, 255), (128, 0, 0)]], [0, 255]),
        ("maximum", "png", [[0, 90, 91, 180]], [0, 0, 255, 255]),
        ("maximum", "png", [[0, 1]], [0, 255]),
        ("maximum", "png", [[0, 0]], [0, 0]),
        ("union", "png", [[128, 129, 0], [128, 0, 255]], [0, 255, 255]),
        ("lossy", "png", [[127, 128, 0]], [0, 255, 255, 0]),
        (WHITE_ON_BLACK, "png", [[9, 200], [70, 3]], [70, 200]),
        (WHITE_ON_BLACK, "webp", [[128, 129]], [0, 255]),
    ],
)
def test_the_levels_of_each_rule(tmp_path, rule, suffix, rows, expected):
    files = tuple(save_row(tmp_path / f"{n}.{suffix}", row) for n, row in enumerate(rows))
    assert mask_rules.read_mask_of_size(rule, files, (1, len(expected))).tolist() == [expected]


def test_a_palette_counts_by_its_colours_and_an_object_begins_above_128(tmp_path):
    file = save_row(tmp_path / "0.png", [1, 0, 2], [129] * 3 + [0] * 3 + [128] * 3)
    assert mask_rules.read_mask_of_size("half", (file,), (1, 3)).tolist() == [[0, 255, 255]]
    assert fbms.read_regions(file).tolist() == [[0, 0x818181, 0x808080]]
    assert np.array_equal(mask_objects.read_region_per_file(WHITE_ON_BLACK, (file,), file), [[1]])


def test_the_regions_of_fbms_are_numbered_in_the_order_of_their_index(tmp_path):
    mask = save_row(tmp_path / "0.pgm", [255, 0, 120, 77])
    index = tmp_path / "carsDef.dat"
    index.write_text("Scale of region 0: 255\nScale of region 1: 120\nScale of region 2: 0\n")
    assert mask_objects.tells_objects_apart("fbms", mask)
    ids, void = mask_objects.read_ids_and_void("fbms", (mask, index))
    assert (ids.tolist(), void.tolist()) == ([[0, 2, 1, 0]], [[0] * 4])
