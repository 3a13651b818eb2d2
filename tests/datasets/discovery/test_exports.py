"""Exports that label the same frame are not merged."""

import json
from pathlib import Path

import pytest

from helpers.layouts import (
    IMPORT,
    PACK,
    VIDEOS,
    H,
    W,
    list_corners,
    list_labelled,
    render_mask,
    write_videos,
)

BOTH = pytest.mark.parametrize("command", [IMPORT, PACK])


def write_coco(file, numbers, videos=VIDEOS, part=0):
    frames = [(video, n) for video in videos for n in numbers]
    images = [
        {"id": position, "file_name": f"{video}/{n:05d}.jpg", "height": H, "width": W}
        for position, (video, n) in enumerate(frames)
    ]
    masks = [render_mask(VIDEOS.index(video), n, part) for video, n in frames]
    annotations = [
        {"image_id": n, "category_id": 1, "segmentation": [list_corners(mask).ravel().tolist()]}
        for n, mask in enumerate(masks)
    ]
    export = {"images": images, "annotations": annotations, "categories": [{"id": 1, "name": "a"}]}
    Path(file).parent.mkdir(exist_ok=True)
    Path(file).write_text(json.dumps(export))


@BOTH
@pytest.mark.parametrize(("folder", "option"), [("exports", "--masks exports"), ("clips", "")])
def test_a_corrected_export_is_not_merged_with_the_old_one(run, command, folder, option):
    write_videos("clips/{v}.mp4")
    write_coco(f"{folder}/labels.json", [1, 2], part=1)
    write_coco(f"{folder}/labels (1).json", [2])
    said = run(f"{command} clips {option}", 2)
    assert (
        f"{folder}/labels (1).json and {folder}/labels.json both label the frame cat/00002" in said
    )
    Path(folder, "labels.json").unlink()
    run(f"{command} clips {option}")
    assert list_labelled(command) == [[2], [2]]


def test_exports_of_other_frames_are_read_together(run):
    write_videos("clips/{v}.mp4")
    write_coco("exports/first.json", [0])
    write_coco("exports/second.json", [2], ["dog"])
    run(f"{IMPORT} clips --masks exports")
    assert list_labelled(IMPORT) == [[0], [0, 2]]
