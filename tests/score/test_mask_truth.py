"""`vsodpipe eval MAPS --truth MASKS`: two folders, and no frames."""

from pathlib import Path

import numpy as np
import pytest
from sequences.shell import refuse

import vsodpipe as vp
from helpers.map_sets import columns, write, write_maps
from helpers.videos import render_shot
from vsodpipe.io.derived import Record

MAPS = {"camel": [1, 4, 4, 2], "goat": [3, 4, 1]}
"""The columns of each map; the masks have five."""


def evaluate(**options):
    (method,) = vp.commands.eval("maps", truth="masks", **options)["methods"].values()
    (scores,) = method["datasets"].values()
    return scores


@pytest.fixture
def videos(vsodpipe):
    write_maps(Path("maps"), MAPS)
    write_maps(Path("masks"), {video: [5] * len(maps) for video, maps in MAPS.items()})


def test_every_mask_of_a_video_counts_unless_a_protocol_is_named(videos):
    assert evaluate()["total"]["j_mean"] == pytest.approx((11 / 20 + 8 / 15) / 2)
    assert evaluate(protocol="davis16")["total"]["j_mean"] == pytest.approx(0.8)


def test_maps_without_a_mask_are_no_fault(videos, vsodpipe):
    Path("masks/camel/00001.png").unlink()
    code, _, said = vsodpipe("eval", "maps", "--truth", "masks")
    assert code == 0 and "warning" not in said


def test_a_flat_folder_has_still_images_in_any_encoding(vsodpipe):
    for name, count in {"ant": 4, "bee": 2}.items():
        write(Path(f"masks/{name}.png"), columns(5, fore=1))
        write(Path(f"maps/{name}.png"), columns(count))
    scores = evaluate()
    assert (scores["protocol"]["name"], scores["total"]["mae"]) == ("a2s", pytest.approx(0.2))


def test_masks_are_not_compared_with_the_frames_that_test_has_recorded(videos):
    for video in MAPS:
        record = Record("vsodpipe test", {}, {"00000": "a frame"}, {"trained_on": True})
        Path("maps", video, "maps.json").write_bytes(record.dump())
    assert evaluate()["notes"][0].startswith("trained on")


def test_other_folders_are_refused(videos):
    for number, frame in enumerate(render_shot(1, 4)):
        write(Path(f"frames/camel/{number:05d}.png"), frame)
    write(Path("deep/DAVIS/camel/00000.png"), columns(5))
    for arguments, cause in {
        "maps --truth frames": "not a mask",
        "deep --truth masks": "named like the masks",
        "maps --truth deep": "Name the folder of one dataset",
        "maps --truth none": "Check the path",
        "maps --truth masks --manifest masks": "Remove one",
        "masks --truth masks": "not predictions",
        "maps --manifest masks": "--truth masks",
    }.items():
        assert cause in refuse(f"eval {arguments}").error, arguments
    write(Path("masks/loose.png"), np.zeros((10, 10), np.uint8))
    assert "got both" in refuse("eval maps --truth masks").error
