"""Which video, frame and object a file belongs to, and when its name leaves a doubt."""

import os
import re
from pathlib import Path

import fsspec
import pytest

from helpers.moving_discs import KeptLines
from vsodpipe.datasets.discovery import matching, video_patterns
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.discovery.patterns import PathPattern
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes

FRAMES = [f"{number:05d}" for number in range(12)]


def match(stems, frames, label_suffix="", pattern="", **options):
    """Return frame number -> the stem of its first file, and the patterns that a doubt offers."""
    files = tuple(os.path.abspath(f"gt/{stem}.png") for stem in stems.split())
    origins = {file: file.replace(".png", label_suffix) for file in files if label_suffix}
    masks = FileSet(files=files, source=os.path.abspath("gt"), is_named=True, origins=origins)
    result = matching.Matcher("cat", "cat", masks, frame_pattern=pattern).match(frames, **options)
    pairs = {int(frame): Path(paths[0]).stem for frame, paths in result.files.items()}
    return pairs, re.findall(r"'gt/(\S+)\.\w+'", result.doubt)


@pytest.mark.parametrize(
    ("stems", "expected", "is_doubtful"),
    [
        ("0 11", {0: "0", 11: "11"}, False),
        ("1 12", {0: "1", 11: "12"}, False),
        ("12 5", {4: "5", 11: "12"}, False),
        ("2 11", {2: "2", 11: "11"}, True),
        ("1 11", {1: "1", 11: "11"}, True),
        ("position-000001", {1: "position-000001"}, False),
    ],
)
def test_only_a_mask_of_the_last_frame_proves_a_count_from_1(stems, expected, is_doubtful):
    assert match(stems, 12, assume_zero=True) == (expected, ["{frame}", "{frame+1}"] * is_doubtful)


@pytest.mark.parametrize(
    ("stems", "frames", "remedy"),
    [
        ("1 5", 12, r"from 0, use .*{frame}.* from 1, .*{frame\+1}"),
        ("3 12", FRAMES, r"from 1, use .*{frame\+1}"),
        ("a1_02 a2_01", FRAMES, "a{frame}_{object}.* or .*a{object}_{frame}"),
        ("0 12", 12, r"00000 to 00011\. Rename or remove these masks\.$"),
    ],
)
def test_a_refusal_offers_only_patterns_that_fit(stems, frames, remedy):
    with pytest.raises(DataError, match=remedy):
        match(stems, frames)


@pytest.mark.parametrize(
    ("stems", "frames", "expected"),
    [
        ("0 12", FRAMES, "1 file matches no frame .* remove these files"),
        ("1 2 3", FRAMES[:3], "the files are numbered from 1"),
        ("1 12", 12, "files are numbered from 1"),
        ("cat", FRAMES, "its first frame's file"),
        ("0_1 0_2", list("012345"), r"Name files like their frames\."),
        ("0_1 0_2 1_1 1_2", FRAMES[:2], "^$"),  # the caller refuses two files of a frame
        ("0 1", FRAMES, "^$"),
    ],
)
def test_messages_do_not_call_the_files_of_a_map_masks(stems, frames, expected):
    files = tuple(f"/edges/{stem}.png" for stem in stems.split())
    edges = FileSet(files=files, source="/edges", is_named=True)
    try:
        message = " ".join(matching.Matcher("cat", "cat", edges, "--map edge=").match(frames).notes)
    except DataError as error:
        message = str(error)
    assert re.search(expected, message) and "mask" not in message


@pytest.mark.parametrize(
    ("stems", "is_doubtful"),
    [
        ("f7_o1 f7_o2", True),
        ("f7_o1 f7_o3", False),
        ("f7_o1 f7_o3 f8_o5", True),
        ("f70_o1 f70_o2", False),
        (" ".join(f"f7_o{number}" for number in range(12)), False),
    ],
)
def test_a_number_that_may_count_objects_is_doubted(stems, is_doubtful):
    pairs, patterns = match(stems, FRAMES)
    assert pairs == {int(stem.partition("o")[2]): stem for stem in stems.split()}
    assert [text.endswith("o{frame}") for text in patterns] == [True, False] * is_doubtful


@pytest.mark.parametrize(
    ("stems", "suffix", "frames", "is_doubtful"),
    [
        ("cat_1 cat_4", ".txt", FRAMES, True),
        ("cat_4", ".txt", FRAMES, True),
        ("cat_1 cat_4", ".json", FRAMES, False),
        ("cat_01 cat_10", ".txt", FRAMES, False),
        ("cat_2 cat_4", ".txt", FRAMES[1:], False),
    ],
)
def test_labels_of_ultralytics_may_be_off_by_one(stems, suffix, frames, is_doubtful):
    assert len(match(stems, frames, suffix)[1]) == 2 * is_doubtful


def test_masks_follow_the_offset_of_their_frames_if_they_can():
    assert match("3 10", FRAMES, pattern="{frame+3}.png")[0] == {0: "3", 7: "10"}
    assert match("2 10", FRAMES, pattern="{frame+3}.png")[0] == {2: "2", 10: "10"}


def create_files(names):
    for name in names:
        write_bytes(Path(name), b"")


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        (
            "{video}_{frame-2}.png",
            {"cat_9.png": "A 11 0", "cat_10.png": "A 12 0", "cat_end.png": ""},
        ),
        ("{video}_{frame}.png", {"cat_a.png": "", "cat_end.png": "A end 0", "pup_3.png": "B 3 0"}),
        ("{video}_*_{frame}.png", {"old_dog_a_b_3.png": "B 3 0", "cat_a_b_4.png": "A 4 0"}),
        ("*_{video}/{frame}.png", {"a_b_cat/4.png": "A 4 0"}),
        ("{video}/{frame}_{object}.png", {"cat/end_04.png": "A end 4", "ant/1_x.png": ""}),
        ("{video}/{frame}_{object}.png", {"cat/1_4.png": "A 1 5", "ant/1_0.png": ""}),
        (
            "{video}/{frame}_{object}.png",
            {
                "cat/1_b.png": "A 1 3",
                "cat/1_7.png": "A 1 4",
                "ant/1_a.png": "",
                "eel/1_ab.png": None,
            },
        ),
        ("{video}/{frame}.*", {"cat/1.png": "A 1 0", "cat/1.txt": None, "cat/2.txt": "A 2 0"}),
        ("{video}/{frame}.png", {"cat.vsod.x/1.png": None, "__MACOSX/1.png": None}),
    ],
)
def test_a_pattern_gives_each_file_its_video_frame_and_object_id(pattern, expected):
    """An empty text stands for a file that is reported as unused, and None for one that is not."""
    create_files(expected)
    aliases = {"A": ["cat"], "B": ["old_dog", "pup", "cat"]}
    by_video, unused = PathPattern(pattern).assign_to_videos(aliases, lambda _: ["end"], ["eel"])
    actual = dict.fromkeys(unused, "")
    for video, files in by_video.items():
        actual |= {entry.file: f"{video} {entry.frame} {entry.object_id}" for entry in files}
    assert {name: actual.get(os.path.abspath(name)) for name in expected} == expected


def test_a_pattern_at_a_url_lists_its_files_in_natural_order():
    for name in "10.png", "9.png", "8.txt":
        fsspec.filesystem("memory").pipe_file(f"/site/gt/{name}", b"")
    pattern = PathPattern("memory://site/gt/{frame}.png")
    assert list(pattern.files.values()) == ["9.png", "10.png"]
    files = pattern.assign_to_videos({"A": ["cat"]}, lambda _: []).files["A"]
    result, extra = matching.assign_pattern_files(files, ["f010", "f011"])
    assert (result.files, extra) == ({"f010": (files[1].file,)}, files[:1])


@pytest.mark.parametrize(
    ("pattern", "files", "expected"),
    [
        (
            "*/{video}-{frame}.*",
            "a/a-1.md a/v10-10.png b/v10-9.jpg b/v9-3.png b/v9-x.png",
            [("v9", [3]), ("v10", [9, 10])],
        ),
        ("cat/RGB/{frame+2}.png", "cat/RGB/2.png", [("cat", [0])]),
        ("cat/left/{frame}.png", "cat/left/2.png", [("left", [2])]),
        ("{video}/{frame}.png", "a/flow.json a/1.png b/2.png", [("b", [2])]),
        ("of_{video}", "of_a/flow.json of_a/1.png of_b/2.png of_b/3.png", [("b", [2, 3])]),
    ],
)
def test_the_videos_of_a_pattern(pattern, files, expected):
    create_files(files.split())
    videos = video_patterns.find_local_videos(PathPattern(pattern), KeptLines()).videos
    assert [(video.name, [int(f.name) for f in video.frames]) for video in videos] == expected
