"""Which column of a list holds what, by its header, its folders or its pixels."""

from pathlib import Path

import numpy as np
import pytest

from helpers.moving_discs import KeptLines, save_image
from vsodpipe.datasets.lists import columns
from vsodpipe.datasets.lists.rows import read_rows
from vsodpipe.io.files import write_bytes


def list_hues(count, brightest=255):
    return [(brightest, n, 0) for n in range(count)]


@pytest.mark.parametrize(
    ("row", "content"),
    [
        ([(9, 90, 0)] * 2, ""),
        (list_hues(8, 230), "flow images"),
        (list_hues(8, 229), "masks"),
        (list_hues(7, 230), ""),
        (list_hues(9) + [(0, 0, 0)], "flow images"),
        (list_hues(8) + [(0, 0, 0), (239, 239, 239)], "masks"),
        (list_hues(8) + [(0, 0, 0), (238, 238, 238)], "flow images"),
        (list_hues(32, 100), "masks"),
        (list_hues(33, 100), "colour images"),
        ([(n, n, n + 16) for n in range(99)], "grey images"),
        ([(n, n, n + 17) for n in range(99)], "colour images"),
        ([230, 255], ""),
        ([229, 255], "masks"),
        (range(9, 9 + 32 * 5, 5), "masks"),
        (range(9, 9 + 33 * 5, 5), "grey images"),
        ([*range(9, 26), *[99] * 4, *range(200, 217), 216, 216], "masks"),
        ([*range(9, 26), *[99] * 4, *range(200, 217), 216], "grey images"),
        ([0, 100, 200, 200, 100, 0], "edge maps"),
        ([0, 101, 200, 200, 0], "masks"),
        ([0, 9, 9, 9, 0] + [9, 0] * 7, "masks"),
        ([0, 9, 9, 9, 0] + [9, 0] * 8, "edge maps"),
    ],
)
def test_images_on_either_side_of_each_limit(tmp_path, row, content):
    for image in np.uint8([row]), np.uint8([row]).swapaxes(0, 1):
        assert columns._classify_image(save_image(tmp_path / "0.png", image)) == content


@pytest.mark.parametrize(
    ("contents", "expected"),
    [
        (["ppp", "mmm", "ppp"], {"img": 0, "gt": 1, "flow": 2}),
        (["ppp", "mmm", "mmm"], {"img": 0, "gt": 1}),
        (["pmm", "mpp"], {"gt": 0, "img": 1}),
        (["mmm"], {"img": 0}),
        (["ppp", "ppp", "ppp", "mmm"], {"img": 0, "gt": 3}),
    ],
)
def test_most_files_of_a_column_decide(tmp_path, contents, expected):
    """Each letter is a file: p is a photograph, and m a mask."""
    rows = {"p": list_hues(50, 100), "m": [0, 9, 9, 9]}
    files = {key: save_image(tmp_path / f"{key}.png", np.uint8([rows[key]])) for key in rows}
    samples = {n: [files[key] for key in column] for n, column in enumerate(contents)}
    assert columns.infer_kinds(samples, Path("list.txt"), KeptLines()) == expected


@pytest.mark.parametrize(
    ("titles", "row", "kinds"),
    [
        ("", "gt/gt/0.png gt/a/0.png", "gt img"),
        ("", "rgb/depth/gt/0.png a/0.png", "gt img"),
        ("", "a/0.png flow_raft/b/0.png", "img flow"),
        ("", "gt/0.png masks/0.png c/0.png", "img gt flow"),
        ("", "depth/0.png gt/0.png", "img gt"),
        ("", "depth/0.png a/0.png", "depth img"),
        ("", "a/0.png - c/0.png", "img - flow"),
        ("", "a/0.exr b/0.exr", "img gt"),
        ("gt img", "a/0.exr b/0.exr", "gt img"),
        ("gt img", "- b/0.png", "- img"),
        ("img gt\ngt img", "a/0.png b/0.png", "gt img"),
        ("gt img flow\nimg gt x", "a/0.png b/0.png c/0.png", "gt img flow"),
        ("gt img", "a/0.png b/0.png c/0.png", "img gt flow"),
        ("my frames", "a/0.png b/0.png", "img gt"),
        ("my,frames", "a/0.png,b/0.png", "- img"),
        ("label img", "7 b/0.png", "- img"),
    ],
)
def test_headers_and_folders_name_the_columns(tmp_path, titles, row, kinds):
    cells = row.replace(",", " ").split()
    for cell in cells:
        write_bytes(tmp_path / cell, b"")
    (tmp_path / "list.txt").write_text(f"{titles}\n{row}")
    (parsed,) = read_rows(tmp_path / "list.txt", [tmp_path], KeptLines())
    pairs = zip(kinds.split(), cells, strict=True)
    assert parsed.files() == {k: (tmp_path / cell).as_posix() for k, cell in pairs if k != "-"}
