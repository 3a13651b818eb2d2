"""The rows of a list become videos with the right names, frames and flow folders."""

import numpy as np
import pytest

from helpers.moving_discs import KeptLines, save_image
from vsodpipe.datasets.lists.videos import read_list
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes


@pytest.fixture
def read(tmp_path):
    def read_stems(text, name="pets"):
        """Read a list of empty files. Blanks separate its rows, and commas its columns."""
        rows = [[f"{stem}.png" for stem in row.split(",")] for row in text.split()]
        for file in (tmp_path / cell for row in rows for cell in row):
            if not file.exists():
                write_bytes(file, b"")
        (tmp_path / f"{name}.txt").write_text("\n".join(map(" ".join, rows)))
        return read_list(tmp_path / f"{name}.txt", None, KeptLines())

    return read_stems


def spell_videos(dataset):
    return ", ".join(" ".join([f"{v.name}:", *(f.name for f in v.frames)]) for v in dataset.videos)


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ("dog/10 cat/1 dog/9", "dog: 9 10, cat: 1"),
        ("cat/b10 cat/b9 cat/a", "cat: a b9 b10"),
        ("cat/0.5 cat/0.25", "cat: 0.25 0.5"),
        ("x/b_1 cat/1 x/a_2 x/a_1 x/b_2", "b: b_1 b_2, cat: 1, a: a_1 a_2"),
        ("pets/x/b_1 pets/x/a_7", "b: b_1, a: a_7"),
        ("pets/x/b_1 pets/x/b_2", "x: b_1 b_2"),
        ("pets/x/b_1 pets/x/a_7 pets/x/c", "x: a_7 b_1 c"),
        ("cat/left/1 dog/left/1", "cat: 1, dog: 1"),
        ("cat/left/1,cat/truth/1", "cat: 1"),
        ("cat/left/1,cat/left/m1", "left: 1"),
        ("cat/left/1,truth/left/1", "left: 1"),
        ("cat/left/1,cat/a/1 cat/right/1,cat/b/1", "left: 1, right: 1"),
    ],
)
def test_videos_come_as_listed_and_their_frames_in_order(read, rows, expected):
    assert spell_videos(read(rows).make_listed_dataset()) == expected


def test_flow_is_computed_for_the_unlisted_frames_of_a_video_too(read, tmp_path):
    read("x/a_0 x/c_0 cat/0")
    listed = read("x/a_1,gt/a1 x/a_2,gt/a2 x/b_1,gt/b1 x/b_2,gt/b2 cat/1,gt/1")
    assert spell_videos(listed.make_whole_dataset()) == "a: a_0 a_1 a_2, b: b_1 b_2, cat: 0 1"
    flat, _, cat = listed.make_listed_dataset().videos
    assert (flat.is_flat, cat.is_flat, cat.frames[0].gt) == (True, False, tmp_path / "gt/1.png")
    assert listed.make_whole_dataset().videos[0].flow_folder == tmp_path / "x_FLOW/a"


def test_still_images_stay_alone(read, tmp_path):
    stills = read("x/RGB/2 x/RGB/1 y/3", "duts_train").make_whole_dataset()
    assert spell_videos(stills) == "2: 2, 1: 1, 3: 3"
    folders = [tmp_path / name for name in ("x/FLOW/2", "x/FLOW/1", "y_FLOW/3")]
    assert [video.flow_folder for video in stills.videos] == folders


@pytest.mark.parametrize(("widths", "count"), [((1, 2, 2), 2), ((1, 2, 3), 5)])
def test_three_sizes_in_the_longest_video_mean_still_images(read, tmp_path, widths, count):
    for number, width in enumerate(widths):
        save_image(tmp_path / f"x/b_{number}.png", np.zeros((1, width), np.uint8))
    assert len(read("x/a_0 x/a_1 x/b_0 x/b_1 x/b_2").videos) == count


def zip_rows(images, files):
    return " ".join(map(",".join, zip(images.split(), files.split(), strict=True)))


@pytest.mark.parametrize(
    ("images", "files", "owner"),
    [
        ("a/0 a/1 a/2", "GT/0 GT/2 GT/1", "frame of row 3"),
        ("a/0 a/1 a/2 a/3", "GT/0 GT/2 GT/3 GT/4", "frame of row 3"),  # a mask is missing
        ("a/0 a/2 a/3", "GT/0 GT/1 GT/2", "frame of row 2"),  # a frame is missing; GT/3 exists
        ("a/00 a/01 a/02", "GT/mask_2 GT/mask_0 GT/mask_1", "frame of row 3"),
        ("i/a/0 i/a/1 i/b/0 i/b/1", "GT/b/0 GT/b/1 GT/a/0 GT/a/1", "video of row 3"),
        ("i/a/0 i/a/1 i/b/0 i/b/1", "GT/a/0 GT/a/1 GT/a/0 GT/a/1", "video of row 1"),
        ("i/a/0 i/a/1 i/b/0 i/b/1", "GT/b_0 GT/b_1 GT/a_0 GT/a_1", "video of row 3"),
        ("a/RGB/0 b/RGB/0", "b/GT/0 a/GT/0", "video of row 2"),
        ("i/x/1/0 i/y/1/0", "GT/y/1/0 GT/x/1/0", "video of row 2"),
        ("i/a_0 i/a_1 i/b_0 i/b_1", "GT/a_0 GT/b_0 GT/b_1 GT/c_0", "video of row 3"),
        ("i/cat i/dog i/elk", "GT/dog_gt GT/cat_gt GT/elk_gt", "frame of row 2"),
        ("i/a/0 i/a/1 i/b/0", "FLOW/a_0_flow FLOW/b_0_flow FLOW/b_1_flow", "video of row 3"),
        ("i/bear/0 i/camel/0", "GT/camel_gt/0 GT/bear_gt/0", "video of row 2"),
        ("bear_rgb/0 camel_rgb/0", "GT/camel-final/0 GT/bear-final/0", "video of row 2"),
        ("i/car/0 i/car-turn/0", "GT/car-turn_v2/0 GT/car_v2/0", "video of row 2"),
    ],
)
def test_a_file_that_is_named_after_another_row_stops(read, tmp_path, images, files, owner):
    write_bytes(tmp_path / "GT/3.png", b"")
    with pytest.raises(DataError, match=f"named after the {owner} "):
        read(zip_rows(images, files))


@pytest.mark.parametrize(
    ("images", "files"),
    [
        ("a/0 a/1 a/2", "GT/1 GT/2 GT/3"),
        ("a/0 a/2 a/4", "GT/0 GT/1 GT/2"),
        ("a/0 a/1 a/2", "GT/id_417 GT/id_0 GT/id_93"),
        ("a/0 a/1 a/2", "GT/x GT/z GT/y"),
        ("i/a/0 i/b/0", "GT/first/0 GT/second/0"),
        ("i/train/0 i/b/0", "train/GT/first/0 train/GT/second/0"),
        ("i/a/0 i/a_blurred/0", "GT/a/0 GT/a/0"),
        ("i/car/0 i/car-turn/0", "GT/car_v2/0 GT/car-turn_v2/0"),
        ("a/0 a/1 a/2", "FLOW/0 FLOW/1 FLOW/1"),
        ("a/0 a/1 a/2", "FLOW/1 FLOW/2 FLOW/2"),
        ("a/0 a/1 a/2", "FLOW/0 FLOW/0 FLOW/1"),
        ("a/1 a/2", "FLOW/2 FLOW/3"),  # a part of a video whose flow is named after the next frame
    ],
)
def test_columns_may_have_names_and_numbers_of_their_own(read, tmp_path, images, files):
    for name in ("a/0", "FLOW/1"):
        write_bytes(tmp_path / f"{name}.png", b"")
    rows = [row for v in read(zip_rows(images, files)).videos for row in v.rows.values()]
    expected = [f"{tmp_path.as_posix()}/{file}.png" for file in files.split()]
    assert [row.gt or row.flow for row in rows] == expected


@pytest.mark.parametrize(
    ("frames", "files", "on_disk", "is_valid"),
    [
        ((0, 1, 2), "GT/0 GT/5 GT/10", (), False),
        ((0, 1), "GT/5 GT/10", (), False),
        ((0, 1, 2), "GT/1 GT/2 GT/3", range(1, 12), False),  # the first mask is missing
        ((0, 1, 2), "GT/1 GT/2 GT/3", range(1, 13), True),
        ((0, 5, 11), "GT/1 GT/6 GT/12", range(1, 13), True),
        ((0, 5, 10), "GT/m_0 GT/m_5 GT/m_10", (), True),
        ((0, 5, 10), "a/0_mask a/5_mask a/10_mask", (), True),
        ((0, 5, 11), "FLOW/0 FLOW/5 FLOW/10", range(11), True),
        ((0, 5, 11), "FLOW/1 FLOW/6 FLOW/11", range(1, 12), True),
        ((0, 5, 6), "FLOW/0 FLOW/1 FLOW/2", range(11), False),
    ],
)
def test_names_are_compared_with_unlisted_frames(read, tmp_path, frames, files, on_disk, is_valid):
    others = [f"{files.partition('/')[0]}/{number}" for number in on_disk]
    for name in (*(f"a/{number}" for number in range(12)), *others):
        write_bytes(tmp_path / f"{name}.png", b"")
    rows = zip_rows(" ".join(f"a/{number}" for number in frames), files)
    if is_valid:
        assert len(read(rows).videos[0].rows) == len(frames)
    else:
        with pytest.raises(DataError, match="named after the frame .*rename the files"):
            read(rows)


def test_void_pixels_beside_the_masks_are_kept(read, tmp_path):
    write_bytes(tmp_path / "a/IGNORED_PIXELS/1.png", b"")
    (video,) = read("a/RGB/0,a/GT/0 a/RGB/1,a/GT/1").make_listed_dataset().videos
    assert [frame.maps for frame in video.frames] == [
        {},
        {"ignore": tmp_path / "a/IGNORED_PIXELS/1.png"},
    ]
