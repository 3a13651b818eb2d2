"""`vsodpipe eval MAPS --truth MASKS`: two folders, and no frames."""

import re
import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest
from sequences.shell import refuse

import vsodpipe as vp
from helpers.map_sets import columns, write, write_maps
from helpers.videos import render_shot
from vsodpipe.io.derived import Record

MAPS = {"camel": [1, 4, 4, 2], "goat": [3, 4, 1]}
"""The columns of each map; the masks have five."""


def evaluate(maps="maps", **options):
    (method,) = vp.commands.eval(maps, truth="masks", **options)["methods"].values()
    (scores,) = method["datasets"].values()
    return scores


@pytest.fixture
def videos(vsodpipe):
    write_maps(Path("maps"), MAPS)
    write_maps(Path("masks"), {video: [5] * len(maps) for video, maps in MAPS.items()})


def test_every_mask_of_a_video_counts_unless_a_protocol_is_named(videos):
    assert evaluate()["total"]["j_mean"] == pytest.approx((11 / 20 + 8 / 15) / 2)
    assert evaluate(protocol="davis16")["total"]["j_mean"] == pytest.approx(0.8)


def test_masks_that_are_named_like_a_benchmark_get_its_protocol(videos):
    Path("masks").rename("DAVIS_test")
    (method,) = vp.commands.eval("maps", truth="DAVIS_test")["methods"].values()
    assert method["datasets"]["DAVIS_test"]["total"]["j_mean"] == pytest.approx(0.8)


def test_maps_without_a_mask_are_no_fault(videos, vsodpipe):
    Path("masks/camel/00001.png").unlink()
    code, _, said = vsodpipe("eval", "maps", "--truth", "masks")
    assert code == 0 and "warning" not in said


def test_a_video_without_masks_is_named(videos, vsodpipe):
    shutil.rmtree("masks/goat")
    assert "not in the scores: goat" in vsodpipe("eval", "maps", "--truth", "masks")[2]


def test_a_missing_map_is_not_blamed_on_maps_without_a_mask(videos):
    Path("masks/camel/00000.png").unlink()
    Path("maps/camel/00002.png").unlink()
    assert "camel/00002. Create them" in refuse("eval maps --truth masks").error


def test_maps_from_1_need_a_pattern_unless_a_mask_proves_the_count(vsodpipe):
    for video in MAPS:
        for number in range(1, 6):
            write(Path(f"maps/{video}/{number:05d}.png"), columns(number))
        write(Path(f"masks/{video}/00002.png"), columns(5))
    shifted, same = re.findall("'(.*?)'", refuse("eval maps --truth masks").error)
    for pattern, expected in ((shifted, 0.6), (same, 0.4)):
        assert evaluate(pattern)["total"]["j_mean"] == pytest.approx(expected)
    write(Path("masks/goat/00005.png"), columns(6))
    assert evaluate()["videos"]["camel"]["j_mean"] == pytest.approx(0.4)


def test_maps_may_omit_the_first_frame_of_a_benchmark(videos):
    for video in MAPS:
        Path(f"maps/{video}/00000.png").unlink()
    assert evaluate(protocol="davis16")["total"]["j_mean"] == pytest.approx(0.8)


@pytest.mark.parametrize(("blur", "is_swapped"), [(0.5, False), (6, True)])
def test_soft_masks_with_binary_maps_may_be_swapped(vsodpipe, blur, is_swapped):
    disc = cv2.circle(np.zeros((100, 100), np.uint8), (50, 50), 30, 255, -1)
    write(Path("maps/a.png"), np.roll(disc, 3))
    write(Path("masks/a.png"), cv2.GaussianBlur(disc, (0, 0), blur))
    code, _, said = vsodpipe("eval", "maps", "--truth", "masks")
    assert (code, "swapped" in said) == (2 * is_swapped, is_swapped)
    if is_swapped:
        assert vsodpipe("eval", "masks", "--truth", "maps")[0] == 0
        option = said.strip().removesuffix(".").split()[-2:]
        assert vsodpipe("eval", "maps", "--truth", "masks", *option)[0] == 0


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


def test_a_remark_counts_only_the_videos_that_are_scored(videos):
    shutil.rmtree("maps/goat")
    record = Record("vsodpipe test", {}, {"00000": "a frame"}, {"chosen_on": True})
    Path("maps/camel/maps.json").write_bytes(record.dump())
    assert "checkpoint chosen on this video, so optimistic" in evaluate(partial=True)["notes"]


def test_other_folders_are_refused(videos):
    for number, frame in enumerate(render_shot(1, 4)):
        write(Path(f"frames/camel/{number:05d}.png"), frame)
    write(Path("deep/DAVIS/camel/00000.png"), columns(5))
    for arguments, cause in {
        "maps --truth frames": "not a mask",
        "deep --truth masks": "Name their folder, as in deep/DAVIS.",
        "maps --truth deep": "Name the folder of one dataset",
        "maps --truth none": "Check the path",
        "maps --truth masks --manifest masks": "Remove one",
        "masks --truth masks": "not predictions",
        "maps --manifest masks": "--truth masks",
    }.items():
        assert cause in refuse(f"eval {arguments}").error, arguments
    write(Path("masks/loose.png"), np.zeros((10, 10), np.uint8))
    assert "got both" in refuse("eval maps --truth masks").error


def test_a_class_chooses_the_foreground_of_the_masks(vsodpipe):
    write(Path("masks/ant.png"), np.where(columns(5), 7, 3 * (columns(8) > 0)).astype(np.uint8))
    write(Path("maps/ant.png"), columns(4))
    assert evaluate(class_=["7"])["total"]["mae"] == pytest.approx(0.1)
    assert evaluate(class_=["3"])["total"]["mae"] == pytest.approx(0.7)
