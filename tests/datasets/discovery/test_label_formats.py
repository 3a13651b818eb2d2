"""Ultralytics' rows, empty frames, parts of exports, and copies of benchmarks."""

import shutil
from pathlib import Path

import numpy as np
import pytest

from helpers.label_files import write_json
from helpers.layouts import (
    IMPORT,
    PACK,
    READERS,
    H,
    W,
    format_row,
    list_corners,
    list_labelled,
    read_dataset,
    render_mask,
    write_masks,
    write_videos,
)
from helpers.moving_discs import save_image
from vsodpipe.datasets.importing.annotations import label_files
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame
from vsodpipe.io.files import write_bytes


@pytest.mark.parametrize("endings", [("0.9 1", "0.4 17"), ("0.9 1",)])
def test_confidence_and_track_are_no_points(run, endings):
    write_videos("{v}.mp4", ["cat"])
    masks = [render_mask(0, 1, part) for part in range(len(endings))]
    write_bytes(
        Path("run/cat_2.txt"), "".join(map(format_row, masks, endings, strict=True)).encode()
    )
    said = run(f"{IMPORT} cat.mp4 --masks run")
    assert np.array_equal(read_dataset()["cat"][1].ids, np.sum(masks, axis=0))
    assert ("read as the ID of a track" in said) == (endings == ("0.9 1",))


@pytest.mark.parametrize("command", READERS)
def test_unlabelled_frames_become_empty_on_request(run, command):
    def count_pixels():
        return [None if f.ids is None else f.ids.sum() for f in READERS[command]()["cat"]]

    write_videos("clips/{v}.mp4", ["cat"])
    write_masks("run/{v}_{m}.txt", [1], ["cat"])
    Path("run/cat_3.txt").touch()
    assert "no mask for 2 frames without labels" in run(f"{command} clips --masks run")
    assert count_pixels() == [None, 320, 0, None]
    for option in ("--unlabelled empty", ""):
        run(f"{command} clips --masks run {option}")
        assert count_pixels() == [0, 320, 0, 0]
    if command == PACK:
        run("store s.zarr --check")
    run(f"{command} clips --masks run --unlabelled skip")
    assert count_pixels() == [None, 320, 0, None]


def make_coco(names, labelled):
    shape = [list_corners(render_mask(0, 0)).ravel().tolist()]
    return {
        "images": [dict(id=n, file_name=name, height=H, width=W) for n, name in enumerate(names)],
        "categories": [dict(id=n, name=f"class{n}") for n in labelled],
        "annotations": [dict(image_id=n, category_id=n, segmentation=shape) for n in labelled],
    }


REGION = dict(type="polygon", original_height=H, original_width=W, value={"points": [[0, 0]] * 3})
TASKS = [[{"result": [REGION]}], [{"result": []}], []]


@pytest.mark.parametrize(
    ("export", "has_objects"),
    [
        (dict(shapes=[], imageHeight=H, imageWidth=W), [False]),
        (make_coco(["0.jpg", "1.jpg"], [0]), [True]),
        (make_coco([f"{n}_jpg.rf.{'a' * 32}.jpg" for n in (0, 1)], [0]), [True, False]),
        ([dict(data={"image": f"{n}.jpg"}, annotations=TASKS[n]) for n in range(3)], [True, False]),
        (dict(video_id="a", masklet=[[dict(size=[1, 2], counts=[1, 1])], []]), [True, False]),
    ],
)
def test_frames_that_are_labelled_as_empty(export, has_objects):
    write_json("labels.json", export)
    frames = label_files.read_export(Path("labels.json"), ())
    assert [frame.has_objects for _, frame in frames] == has_objects


def test_one_video_renders_only_its_part_of_an_export(run, monkeypatch):
    write_videos("clips/{v}/{n}.png", ["cat"])
    write_json("all.json", make_coco(["cat/0.png", "dog/0.png", "wild_cat/0.png"], range(3)))
    rendered = []
    render = LabelledFrame.render_regions
    monkeypatch.setattr(LabelledFrame, "render_regions", lambda f: rendered.append(f) or render(f))
    run(f"{IMPORT} clips --masks all.json")
    assert len(rendered) == 1 and list_labelled(IMPORT) == [[0]]
    run(f"{IMPORT} clips --masks all.json --class class1")  # a class of another video


@pytest.mark.slow
@pytest.mark.parametrize("source", ["copy", "copy.zip"])
@pytest.mark.parametrize(
    ("card", "dataset", "video", "frames", "masks"),
    [
        ("fbms", "FBMS_test", "cars1", "FBMS/JPEGImages/{v}", "FBMS/Annotations/{v}"),
        ("fbms", "FBMS_train", "cars2", "Trainingset/{v}/Frame", "Trainingset/{v}/GT"),
        ("visal", "ViSal_test", "panda", "{v}/Imgs", "{v}/GT"),
        ("davsod", "DAVSOD_train", "select_0043", "{v}/Frame", "{v}/GT"),
    ],
)
def test_copies_of_benchmarks(run, source, card, dataset, video, frames, masks):
    write_videos(f"copy/{frames}/{{n}}.png", [video])
    write_masks(f"copy/{masks.format(v=video)}/{{n}}.png", [2], ["cat"])
    shutil.make_archive("copy", "zip", "copy")
    said = run(f"import {card} {source}")
    assert "official videos are missing" in said and f"frame 2 of {video} has the mask" in said
    assert np.array_equal(read_dataset(dataset)[video][2].ids, render_mask(0, 2))
    run(f"import segtrack2 {source}", code=2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "frames",
    ["v1/{v}/frame{n:04d}.jpg", "{v}/frame{n:04d}.jpg", "youtube_masks/{v}/images/{n}.png"],
)
def test_the_downloads_of_youtube_objects(run, frames):
    shot = "cow/data/0001/shots/001"
    write_videos(f"all/{frames}", [shot])
    write_masks(f"all/youtube_masks/{shot}/labels/{{n:05d}}.jpg", [1], ["cat"])
    run("import ytobj all")
    video = read_dataset("YouTube-Objects_test")["cow_0001_001"]
    assert [frame.ids is not None for frame in video] == [False, True, False, False]


@pytest.mark.slow
def test_import_names_the_objects_of_all_videos_once(run):
    write_videos("clips/{v}/{n}.png")
    for video, count in (("cat", 2), ("dog", 3)):
        ids = render_mask(0, 0) * (np.arange(W) // 8 % count + 1)
        save_image(Path(f"masks/{video}/0.png"), ids.astype(np.uint8))
    said = run(f"{IMPORT} clips")
    assert said.count("% foreground") == 1 and "up to 3 objects" in said
