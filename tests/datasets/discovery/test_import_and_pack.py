"""One table of layouts: `import` and `pack` give the same frames, masks and IDs, or both refuse."""

import re
import shutil
from pathlib import Path

import numpy as np
import pytest

from helpers.layouts import (
    IMPORT,
    LENGTH,
    PACK,
    READERS,
    list_labelled,
    read_dataset,
    read_store,
    render_frame,
    render_mask,
    write_masks,
    write_videos,
)

FILES = "clips/{v}.mp4"
FOLDERS = "clips/{v}/{n:05d}.png"
LAYOUTS = [
    (FILES, "masks/{v}.npy", "clips"),
    (FILES, "clips/{v}_mask/{n}.png", "clips"),
    (FILES, "painted/{v}/{m}.png", "clips --masks painted.zip"),
    (FILES, "run/{m}-{v}.txt", "clips --masks run/{frame+1}-{video}.txt"),
    (FILES, "flat/{v}_{n}.png", "clips --masks flat"),
    (FILES, "cut/{v}/{n}.jpg", "clips --masks cut"),
    (FOLDERS, "masks/{v}/{n}.png", "clips"),
    (FOLDERS, "clips/{v}/{n:05d}.txt", "clips"),
    (FOLDERS, "sam/{v}/{o}/{n}.png", "clips --masks sam"),
    (FOLDERS, "sam/{v}/{n:05d}_{o}.png", "clips --masks sam"),
    (FOLDERS, "sam/{o}/{n}/{v}.npy", "clips --masks sam/{object}/{frame}/{video}.npy"),
    ("frames/{v}/{n}.png", "masks/{v}/{n}.png", "frames"),
    ("clips/{v}/images/{n}.png", "clips/{v}/masks/{n}.png", "clips --stride 1"),
    ("JPEGImages/{v}/{n}.png", "Annotations/{v}/{n}.png", "JPEGImages"),
    ("set/RGB/{v}_{n}.png", "set/GT/{v}_{n}.png", "set"),
    ("clips/{v}/video.mp4", "painted/{v}/{n}.png", "clips --masks painted"),
    ("clips/{v}/left.mp4", "sam/of_{v}.npy", "clips/{video}/left.mp4 --masks sam/of_{video}.npy"),
]
"""Videos, masks and arguments; see `write_masks`. {o} is 1 for a part, and 2 for the whole."""


@pytest.mark.parametrize(("videos", "masks", "arguments"), LAYOUTS)
def test_both_read_a_layout_alike(run, videos, masks, arguments):
    write_videos(videos)
    write_masks(masks.replace("{o}", "2"))
    has_objects = "{o}" in masks
    if has_objects:
        write_masks(masks.replace("{o}", "1"), part=1)
    if "zip" in arguments:
        shutil.make_archive("painted", "zip", ".", "painted")
    names = []
    for command, read in READERS.items():
        said = run(f"{command} {arguments}")
        assert ("objects overlap" in said) == has_objects
        result = list(read().values())
        assert list(map(len, result)) == [LENGTH, LENGTH]
        names.append([frame.name for frames in result for frame in frames])
        for video, frames in enumerate(result):
            for n, frame in enumerate(frames):
                ids = render_mask(video, n)
                ids = 2 * ids - render_mask(video, n, part=1) if has_objects else ids
                assert np.array_equal(frame.ids, ids), command
                assert np.abs(frame.img - render_frame(video, n).astype(int)).mean() < 8
    assert names[0] == names[1]


@pytest.mark.parametrize(
    ("videos", "masks", "arguments", "words"),
    [
        (FILES, "sam/dog/{n}.png", "clips/cat.mp4 --masks sam", "no masks found"),
        (FILES, "sam/dog_{n}.png", "clips/cat.mp4 --masks sam", "no masks found"),
        (FILES, "sam/dog_{m}.txt", "clips/cat.mp4 --masks sam", "no masks found"),
        ("{v}/video.mp4", "sam/dog/{n}.png", "cat/video.mp4 --masks sam", "no masks found"),
        ("{v}/a.mp4", "sam/dog/a/{n}.png", "cat/a.mp4 --masks sam", "no masks found"),
        (FOLDERS, "sam/dog/{n}.png", "clips --masks sam/{video}_{frame}.png", "as sam/dog/"),
        (FOLDERS, "sam/dog/{m}.png", "clips --masks sam/{video}/{frame}.png", "be frame 4 of"),
        (FOLDERS, "sam/{n}/dog_0.png", "clips --masks sam/*/{video}_{frame}.png", "are both"),
        (FOLDERS, "sam/dog/{n}_{m}_.png", "clips --masks sam/{video}/*{frame}*.png", "may be"),
        (FOLDERS, "sam/{n}.png", "clips --masks sam/{frame}.png", "Add {video}"),
        (FOLDERS, "sam/{n}.png", "clips --masks sam/{frame:05d}.png", "unknown placeholder"),
        ("x.._{n}.png", "sam/{n}.png", "x{video}_{frame}.png", "cannot be called"),
    ],
)
def test_both_refuse(run, videos, masks, arguments, words):
    write_videos(videos)
    write_masks(masks, videos=["dog"])
    for command in READERS:
        assert words in run(f"{command} {arguments}", code=2)
    assert not Path("datasets/mine").exists() and not Path("s.zarr/zarr.json").exists()


@pytest.mark.slow
class TestReleasedDifferences:
    def test_only_pack_keeps_the_suffix_of_namesakes(self, run):
        write_videos("clips/{v}/a.mp4")
        run(f"{IMPORT} clips")
        assert list(read_dataset()) == ["cat-a", "dog-a"]
        run(f"{PACK} clips")
        assert list(read_store()) == ["cat-a.mp4", "dog-a.mp4"]

    def test_only_import_names_a_video_after_its_folder(self, run):
        write_videos("clips/{v}/video.mp4")
        write_masks("edges/{v}/{n}.png")
        for command in READERS:
            assert "edge: 8 of 8 frames" in run(f"{command} clips --map edge=edges")
        assert list(read_dataset()) == ["cat", "dog"]
        assert list(read_store()) == ["cat-video.mp4", "dog-video.mp4"]

    def test_only_pack_prefers_a_published_layout_unless_it_decodes(self, run):
        write_videos("clips/{v}/images/{n}.png")
        assert "read in the layout of A2S-v2" in run("pack clips --size native")

    def test_only_pack_goes_on_after_damaged_files(self, run):
        write_videos(FILES)
        Path("labels.npy").write_text("no array")
        assert "not an array" in run(f"{IMPORT} clips", code=2)
        assert "no masks are taken from labels.npy" in run("pack clips --size native")
        write_masks("sam/{v}/{n}.png")
        Path("sam/cat/0.png").write_text("no image")
        run(f"{PACK} clips --masks sam --skip-bad")
        assert list(read_store()) == ["dog"]

    def test_sparse_masks_belong_to_the_frames_of_their_numbers(self, run):
        write_videos(FILES)
        write_masks("sam/{v}/{n}.png", [1, 3])
        for command in IMPORT, PACK:
            assert "sam/{video}/{frame}.png" in run(f"{command} clips --masks sam")
            assert list_labelled(command) == [[1, 3]] * 2

    def test_nearby_masks_of_another_name_are_not_taken(self, run):
        write_videos(FILES, ["cat"])
        write_masks("masks/take/{n}.png", [0], ["cat"])
        for command in IMPORT, PACK:
            assert "masks is not used" in run(f"{command} clips")
            assert list_labelled(command) == [[]]
            pattern = run(f"{command} clips --masks masks", code=2).split("--masks ")[-1]
            run(f"{command} clips --masks {pattern.split(',')[0]}")
            assert list_labelled(command) == [[0]]


@pytest.mark.slow
@pytest.mark.parametrize("command", READERS)
class TestAdvice:
    def test_predictions_of_ultralytics_count_from_one(self, run, command):
        write_videos(FILES)
        write_masks("run/{v}_{m}.txt", [1])
        run(f"{command} clips --masks run")
        assert list_labelled(command) == [[1], [1]]

    def test_the_patterns_of_refusals_work(self, run, command):
        write_videos("all/v2_24fps/{v}/f{n}.png")
        Path("all/notes").mkdir()
        write_masks("sam2/{n}-of-{v}.png", [0, 2])
        videos = run(f"{command} all --masks sam2", code=2).split()[-1]
        masks = run(f"{command} {videos} --masks sam2", code=2).split()[-1]
        run(f"{command} {videos} --masks {masks}")
        assert list_labelled(command) == [[0, 2]] * 2

    def test_clips_that_share_the_folders_of_splits_get_a_pattern(self, run, command):
        write_videos("yolo/train/images/{v}-{n}.png")
        write_videos("yolo/test/images/{v}-1{n}.png")
        assert "'yolo/*/images/{video}-{frame}.png'" in run(f"{command} yolo --stride 1", code=2)

    def test_a_broken_link_is_no_unlabelled_frame(self, run, command):
        write_videos(FOLDERS)
        write_masks("sam/{v}/{n}.png", [0])
        Path("sam/cat/1.png").symlink_to("gone.png")
        assert "link to a missing file" in run(f"{command} clips --masks sam", code=2)

    def test_two_numbers_get_two_patterns(self, run, command):
        write_videos(FOLDERS)
        for number in (1, 2, 3):
            write_masks(f"sam/{{v}}/frame_{{n}}_obj_{number}.png", [0, 2])
        options = re.findall(r"--masks '\S+'", run(f"{command} clips --masks sam", code=2))
        assert options[1] == "--masks 'sam/{video}/frame_{object}_obj_{frame}.png'"
        run(f"{command} clips {options[0]}")
        assert list_labelled(command) == [[0, 2]] * 2

    def test_a_clip_that_is_dealt_out_can_be_joined(self, run, command):
        for split, numbers in (("train", [0, 3]), ("test", [1, 2])):
            write_videos(f"yolo/{split}/images/shot-{{n}}.png", ["cat"])
            write_masks(f"yolo/{split}/labels/shot-{{n}}.txt", numbers, ["cat"])
            for n in set(range(LENGTH)) - set(numbers):
                Path(f"yolo/{split}/images/shot-{n}.png").unlink()
        arguments = re.search("join them with (.*)", run(f"{command} yolo --stride 1"))[1]
        shutil.rmtree("s.zarr" if command == PACK else "datasets")
        run(f"{command} {arguments}")
        assert list_labelled(command) == [[0, 1, 2, 3]]

    def test_an_unlabelled_video_of_a_flat_layout_gets_no_masks(self, run, command):
        write_videos("set/RGB/{v}_{n}.png")
        write_masks("set/GT/{v}_{n}.png", [0, 1], ["cat"])
        run(f"{command} set --stride 1")
        assert list_labelled(command) == [[0, 1], []]
