"""Masks that count from 0, as those of SAM 2 and CVAT, on frames with other numbers."""

import json
import re
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from helpers.layouts import (
    IMPORT,
    LENGTH,
    PACK,
    H,
    W,
    list_corners,
    list_labelled,
    render_frame,
    render_mask,
    write_masks,
    write_videos,
)
from helpers.moving_discs import save_image
from helpers.videos import write_file

BOTH = pytest.mark.parametrize("command", [IMPORT, PACK])
ALL = list(range(LENGTH))
CVAT_MASKS = "export/{v}/SegmentationClass/frame_{n:06d}.png"


def write_frames(name="{:05d}", first=1, step=1, videos=("cat", "dog")):
    for video, folder in enumerate(videos):
        for n in ALL:
            file = Path("clips", folder, name.format(first + step * n) + ".png")
            save_image(file, render_frame(video, n)[..., ::-1])


def list_offers(said):
    return re.findall(r"--masks '[^']+'", said)


@BOTH
def test_masks_that_end_one_below_the_frames_of_ffmpeg_are_a_question(run, command):
    write_frames()
    write_masks("sam/{v}/{n:05d}.png", [2, 3], ["cat"])
    write_masks("sam/{v}/{n:05d}.png", [1, 2], ["dog"])
    said = run(f"{command} clips --masks sam", 2)
    assert "may belong to frame 2 or 3 of cat" in said
    by_frame, by_index = list_offers(said)
    assert by_frame == "--masks 'sam/{video}/{frame}.png'"
    run(f"{command} clips {by_index}")
    assert list_labelled(command) == [[2, 3], [1, 2]]
    write_masks("sam/{v}/{n:05d}.png", [0], ["dog"])
    run(f"{command} clips")
    assert list_labelled(command) == [[2, 3], [0, 1, 2]]


def test_a_video_that_counts_from_one_does_not_answer_for_the_others(run):
    write_frames()
    write_masks("sam/{v}/{n:05d}.png", [2, 3], ["cat"])
    write_masks("sam/{v}/{m:05d}.png", [3], ["dog"])
    said = run(f"{IMPORT} clips --masks sam", 2)
    assert "may belong to frame 2 or 3 of cat" in said
    by_index, by_frame = list_offers(said)
    run(f"{IMPORT} clips/cat {by_index}"), run(f"{IMPORT} clips/dog {by_frame}")
    assert list_labelled(IMPORT) == [[2, 3], [3]]
    run(f"{PACK} clips {by_frame}")


@pytest.mark.parametrize(("of_cat", "of_dog"), [([1, 3], [3]), ([0, 1], [1])])
def test_other_ends_follow_the_numbers_of_the_frames(run, of_cat, of_dog):
    write_frames()
    write_masks("sam/{v}/{m:05d}.png", of_cat, ["cat"])
    write_masks("sam/{v}/{m:05d}.png", of_dog, ["dog"])
    run(f"{IMPORT} clips --masks sam")
    assert list_labelled(IMPORT) == [of_cat, of_dog]


def test_a_recorded_count_holds_when_masks_come_to_end_one_below(run):
    write_frames()
    write_masks("sam/{v}/{m:05d}.png", [0])
    run(f"{IMPORT} clips --masks sam")
    write_masks("sam/{v}/{m:05d}.png", [2])
    run(f"{IMPORT} clips")
    assert list_labelled(IMPORT) == [[0, 2], [0, 2]]


@BOTH
def test_a_later_video_whose_masks_end_one_below_is_a_question(run, command):
    write_frames(), Path("clips/dog").rename("later")
    write_masks("sam/{v}/{m:05d}.png", [3], ["cat"])
    run(f"{command} clips --masks sam")
    Path("later").rename("clips/dog")
    write_masks("sam/{v}/{n:05d}.png", [2, 3], ["dog"])
    said = run(f"{command} clips --masks sam", 2)
    assert "may belong to frame 2 or 3 of dog" in said and "a command of its own" in said
    (by_index,) = (offer for offer in list_offers(said) if "index" in offer)
    run(f"{command} clips/dog {by_index}")
    assert list_labelled(command) == [[3], [2, 3]]


@BOTH
@pytest.mark.parametrize(("number", "offer"), [("{n}", "{index}"), ("{m}", "{index+1}")])
def test_masks_of_every_fifth_frame_are_paired_by_index(run, command, number, offer):
    write_frames(first=0, step=5)
    write_masks(f"sam/{{v}}/mask_{number}.png")
    said = run(f"{command} clips --masks sam", 2)
    assert "remove" not in said
    assert list_offers(said) == [f"--masks 'sam/{{video}}/mask_{offer}.png'"]
    run(f"{command} clips {list_offers(said)[0]}")
    assert list_labelled(command) == [ALL, ALL]


def test_an_index_has_to_exist(run):
    write_frames(first=10, step=5)
    write_masks("sam/{v}/{m}.png")
    assert "indices 0 to 3" in run(f"{IMPORT} clips --masks sam/{{video}}/{{index}}.png", 2)
    assert "two numbers" in run(f"{IMPORT} clips --masks sam/{{frame}}/{{index}}.png", 2)


@pytest.mark.parametrize(("command", "result"), [(IMPORT, "mine"), (PACK, "s.zarr")])
def test_an_index_counts_the_frames_that_a_stride_skips_and_serves_maps(run, command, result):
    write_frames(first=10)
    write_masks("sam/{v}/{n}.png")
    pattern = "sam/{video}/{index}.png"
    run(f"{command} clips --masks {pattern} --map edge={pattern} --stride 2")
    clip = vp.VideoDataset(result, keys=("gt", "edge")).read("dog")
    for key in ("gt", "edge"):
        assert np.array_equal(clip[key].squeeze() > 0, [render_mask(1, 0), render_mask(1, 2)])


def test_predictions_are_evaluated_by_index(run):
    write_frames(first=0, step=5)
    write_masks("sam/{v}/{n}.png")
    run(f"{IMPORT} clips --masks sam/{{video}}/{{index}}.png")
    run("manifest mine")
    write_masks("out/{v}/{n}.png", part=1)
    said = run("eval out/{video}/{index}.png --manifest manifests/mine.json --metric MAE")
    assert f"{(16 * 20 - 8 * 12) / (H * W):.3f}" in said


def test_a_pattern_is_offered_for_all_videos_if_one_does_not_fit(run):
    write_frames()
    write_masks("sam/{v}/{n:05d}.png", [0, 1], ["cat"])
    write_masks("sam/{v}/{n:05d}.png", [2, 3], ["dog"])
    said = run(f"{IMPORT} clips --masks sam", 2)
    assert "of their own" not in said
    run(f"{IMPORT} clips {list_offers(said)[0]}")
    assert list_labelled(IMPORT) == [[0, 1], [2, 3]]


@BOTH
def test_a_video_that_counts_differently_is_named_with_its_count(run, command):
    write_videos("clips/{v}.mp4")
    write_masks("sam/{v}/{m}.png", videos=["cat"])
    run(f"{command} clips --masks sam")
    write_masks("sam/{v}/{n}.png", videos=["dog"])
    said = run(f"{command} clips", 2)
    assert "The masks of dog seem to count from 0, but their source counts from 1." in said


@BOTH
@pytest.mark.parametrize("numbers", [[2, 3], [0, 1]])
def test_the_masks_of_cvat_count_from_zero(run, command, numbers):
    write_frames("frame_{:06d}")
    write_masks(CVAT_MASKS, numbers)
    run(f"{command} clips --masks export")
    assert list_labelled(command) == [numbers, numbers]


def test_the_masks_of_cvat_may_have_the_names_of_uploaded_images(run):
    write_frames("frame_{:06d}")
    write_masks(CVAT_MASKS.replace("{n:", "{m:"), [0, 1])
    assert len(list_offers(run(f"{IMPORT} clips --masks export", 2))) == 2
    write_masks(CVAT_MASKS.replace("{n:", "{m:"), [3])
    run(f"{IMPORT} clips --masks export")
    assert list_labelled(IMPORT) == [[0, 1, 3], [0, 1, 3]]


def write_coco(names):
    images = [{"id": n + 1, "file_name": names[n], "height": H, "width": W} for n in names]
    shapes = {n: [list_corners(render_mask(0, n)).ravel().tolist()] for n in names}
    annotations = [{"image_id": n + 1, "category_id": 1, "segmentation": shapes[n]} for n in names]
    export = {"images": images, "annotations": annotations, "categories": [{"id": 1, "name": "a"}]}
    Path("export.json").write_text(json.dumps(export))
    return "export.json"


def write_xml(names):
    points = {n: ";".join(f"{x},{y}" for x, y in list_corners(render_mask(0, n))) for n in names}
    images = "".join(
        f'<image id="{n}" name="{names[n]}" height="{H}" width="{W}">'
        f'<polygon label="a" points="{points[n]}"/></image>'
        for n in names
    )
    Path("export.xml").write_text(f"<annotations><meta/>{images}</annotations>")
    return "export.xml"


@pytest.mark.parametrize(("command", "write"), [(IMPORT, write_xml), (PACK, write_coco)])
@pytest.mark.parametrize("first", [0, 1], ids=["video", "images"])
def test_the_ids_in_an_export_of_cvat_tell_its_count(run, command, write, first):
    write_frames("frame_{:06d}", videos=["cat"])
    export = write({n: f"frame_{n + first:06d}.png" for n in (1, 2)})
    run(f"{command} clips --masks {export}")
    assert list_labelled(command) == [[1, 2]]


@pytest.mark.parametrize("folder", ["{v}", "run_of_{v}", "take{t}"])
def test_an_offered_folder_serves_all_videos(run, folder):
    write_videos("clips/{v}.mp4")
    for take, video in enumerate(["cat", "dog"]):
        above = folder.format(v=video, t=take)
        write_masks(f"out/{above}/{{v}}_masks/{{n}}.png", videos=[video])
        write_masks(f"out/{above}/{{v}}_overlays/{{n}}.png", videos=[video], part=1)
    masks, _ = list_offers(run(f"{IMPORT} clips --masks out", 2))
    run(f"{IMPORT} clips {masks}")
    assert list_labelled(IMPORT) == [ALL, ALL]


def test_a_folder_that_lacks_a_video_is_not_offered(run):
    write_videos("clips/{v}.mp4")
    write_masks("out/first/{v}/{n}.png")
    write_masks("out/second/{v}/{n}.png", videos=["cat"])
    assert list_offers(run(f"{IMPORT} clips --masks out", 2)) == ["--masks 'out/first/{video}'"]


def test_mask_videos_are_named_and_offered_as_files(run):
    write_videos("clips/{v}.mp4")
    write_videos("out/{v}_fgr.mp4")
    for video, name in enumerate(["cat", "dog"]):
        mattes = [render_mask(video, n)[..., None].repeat(3, 2).astype("u1") * 255 for n in ALL]
        write_file(f"out/{name}_pha.mp4", mattes)
    said = run(f"{IMPORT} clips --masks out", 2)
    assert "has masks in out/cat_fgr.mp4, out/cat_pha.mp4" in said
    run(f"{IMPORT} clips {list_offers(said)[1]}")
    assert list_labelled(IMPORT) == [ALL, ALL]
