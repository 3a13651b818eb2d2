"""Which video, frame and object a file belongs to, and when its name leaves a doubt."""

import os
from pathlib import Path

import fsspec
import pytest

from helpers.moving_discs import KeptLines
from vsodpipe.datasets.discovery import matching, settling, video_patterns
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.discovery.patterns import PathPattern
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes

FRAMES = [f"{number:05d}" for number in range(12)]


def match(stems, frames, label_suffix="", pattern="", option="--masks "):
    """Return frame number -> the stem of its first file, for a source with one video."""
    files = tuple(os.path.abspath(f"gt/{stem}.png") for stem in stems.split())
    origins = {file: file.replace(".png", label_suffix) for file in files if label_suffix}
    masks = FileSet(files=files, source=os.path.abspath("gt"), is_named=True, origins=origins)
    video = matching.Matcher("cat", "cat", masks, frames, option, pattern)
    result = settling.match_files(video, settling.settle_names([video]))
    names = [f"{n:05d}" for n in range(frames)] if isinstance(frames, int) else frames
    return {names.index(frame): Path(paths[0]).stem for frame, paths in result.files.items()}


@pytest.mark.parametrize(
    ("stems", "frames", "expected"),
    [
        ("0 11", 12, {0: "0", 11: "11"}),
        ("1 12", 12, {0: "1", 11: "12"}),
        ("12 5", 12, {4: "5", 11: "12"}),
        ("2 11", 12, {2: "2", 11: "11"}),
        ("1 11", 12, {1: "1", 11: "11"}),
        ("1 2", FRAMES, {1: "1", 2: "2"}),
        ("1 2 3", FRAMES[:3], {0: "1", 1: "2", 2: "3"}),
        ("position-000001", 12, {1: "position-000001"}),
        ("cat", FRAMES, {0: "cat"}),
        ("cam3_0007 cam3_0008", FRAMES, {7: "cam3_0007", 8: "cam3_0008"}),
        ("cam3_0007 cam3_0008", list("0123456789"), {7: "cam3_0007", 8: "cam3_0008"}),
        ("00000_1 00000_3", FRAMES, {0: "00000_1"}),
        ("f70_o1 f70_o2", FRAMES, {1: "f70_o1", 2: "f70_o2"}),
        ("seg_9.25 seg_9.5", ["rgb_9.0", "rgb_9.25", "rgb_9.5"], {1: "seg_9.25", 2: "seg_9.5"}),
        ("2_ab1f 5_77c 6_e0", FRAMES, {2: "2_ab1f", 5: "5_77c", 6: "6_e0"}),
    ],
)
def test_a_mask_belongs_to_the_frame_of_its_number_unless_proven(stems, frames, expected):
    assert match(stems, frames) == expected


@pytest.mark.parametrize(
    ("stems", "frames", "remedy"),
    [
        ("1 2 5", 12, r"frame 1 or 0 .*'gt/{frame}.png' or --masks 'gt/{frame\+1}.png'$"),
        ("1", 12, r"'gt/{frame}.png' or --masks 'gt/{frame\+1}.png'$"),
        ("3 12", FRAMES, r"with --masks 'gt/{frame\+1}.png'$"),
        (
            "f7_o1 f7_o2",
            FRAMES,
            "f{frame}_o{object}.* or .*f7_o{frame}|f7_o{frame}.* or .*f{frame}",
        ),
        ("0 12", 12, r"00000 to 00011\. .* Rename or remove it\.$"),
        ("0 1 preview", 12, r"preview.png: matches no frame"),
        ("0 4 old_3", FRAMES, r"old_3.png: matches no frame"),
        ("0 4 4_old", FRAMES, r"4_old.png: "),
    ],
)
def test_a_refusal_offers_only_patterns_that_fit(stems, frames, remedy):
    with pytest.raises(DataError, match=remedy):
        match(stems, frames)


@pytest.mark.parametrize(("stems", "frames"), [("0 12", FRAMES), ("1 2", 12), ("3 12", FRAMES)])
def test_messages_do_not_call_the_files_of_a_map_masks(stems, frames):
    with pytest.raises(DataError) as error:
        match(stems, frames, option="--map edge=")
    assert "mask" not in str(error.value)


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
    if is_doubtful:
        with pytest.raises(DataError, match=r"{video}_{frame}\.txt' or .*{frame\+1}"):
            match(stems, frames, suffix)
    else:
        pairs = match(stems, frames, suffix)
        assert [int(frames[n]) for n in pairs] == [int(stem[4:]) for stem in stems.split()]


def test_masks_follow_the_offset_of_their_frames_if_they_can():
    assert match("3 10", FRAMES, pattern="{frame+3}.png") == {0: "3", 7: "10"}
    assert match("2 10", FRAMES, pattern="{frame+3}.png") == {2: "2", 10: "10"}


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
