"""Masks in the middle of a video are scored, also if a list or selection has no other frames."""

import json
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from helpers.moving_discs import save_image

LABELLED = (2, 4, 7)


@pytest.fixture(autouse=True)
def sparse_video(tmp_path, monkeypatch):
    """Write frames 0 to 8, three of them with mask and map. J is 15/17 for frame 4, else 1/4."""
    monkeypatch.chdir(tmp_path)
    frame = np.random.default_rng(0).integers(0, 255, (32, 48, 3), np.uint8)
    mask, quarter = np.zeros((2, 32, 48), np.uint8)
    mask[8:16, 8:24] = quarter[8:16, 8:12] = 255
    for number in range(9):
        save_image(tmp_path / f"frames/a/{number}.jpg", frame)
    for number in LABELLED:
        save_image(tmp_path / f"masks/a/{number}.png", mask)
        save_image(
            tmp_path / f"maps/a/{number}.png", np.roll(mask, 1, 1) if number == 4 else quarter
        )


def write_list(numbers=LABELLED):
    rows = (f"frames/a/{number}.jpg masks/a/{number}.png\n" for number in numbers)
    Path("own_test.txt").write_text("".join(rows))
    return "own_test.txt"


def score(manifest, **options):
    results = vp.commands.eval("maps", manifest=str(manifest), workers=1, quiet=True, **options)
    (result,) = results["methods"]["maps"]["datasets"].values()
    return result["total"]["frames"], round(result["total"]["j_mean"], 2)


def test_a_list_of_the_labelled_frames_scores_them_all():
    assert score(write_list()) == (3, 0.46)
    assert score("own_test.txt", protocol="davis16") == (1, 0.88)


def test_a_listed_mask_on_the_last_frame_is_still_left_out():
    Path("frames/a/8.jpg").unlink()
    assert score(write_list()) == (2, 0.57)


@pytest.mark.parametrize("options", [{}, {"engine": "dis"}])
def test_copies_of_the_list_do_the_same(options):
    vp.commands.pack(write_list(), size="native", out="own_test.zarr", quiet=True, **options)
    assert score("own_test.zarr") == (3, 0.46)
    vp.commands.unpack("own_test.zarr", out="copy", quiet=True)
    assert score("copy/own_test") == (3, 0.46)


@pytest.mark.parametrize("source", ["own_test", "own_test.zarr"])
def test_a_selection_that_has_not_recorded_them_does_the_same(source):
    vp.commands.import_("own_test", "frames", own=True, masks="masks", quiet=True)
    vp.commands.pack("own_test", size="native", out="own_test.zarr", quiet=True)
    vp.commands.manifest(source, where="mask_area > 0", name="part", quiet=True)
    file = Path("manifests/part.json")
    manifest = json.loads(file.read_text())
    del manifest["datasets"][0]["videos"][0]["inner_ends"]
    file.write_text(json.dumps(manifest))
    assert score(file) == (3, 0.46)


def test_the_list_of_a_selection_does_the_same_without_the_other_frames():
    vp.commands.import_("own_test", "frames", own=True, masks="masks", quiet=True)
    vp.commands.manifest("own_test", where="mask_area > 0", name="part", quiet=True)
    for number in (0, 1, 8):
        Path(f"datasets/own_test/a/RGB/{number}.jpg").unlink()
    (rows,) = Path("manifests").glob("part*.txt")
    assert score(rows) == (3, 0.46)
