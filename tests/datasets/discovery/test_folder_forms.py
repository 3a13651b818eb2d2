"""One pattern of folders holds for all videos of a source; what does not fit it is refused."""

import re
import shutil
from pathlib import Path

import pytest

from helpers.layouts import IMPORT, PACK, list_labelled, write_masks, write_videos
from vsodpipe.datasets.discovery.folder_forms import SourceTree
from vsodpipe.datasets.discovery.found import RecordedFolders
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.naming.file_tree import build_tree
from vsodpipe.errors import DataError


def assign(videos, files, recorded="", absent=""):
    """Return the pattern, and the files of each video that has any."""
    paths = {video: Path(f"clips/{video}.mp4").absolute() for video in videos.split()}
    aliases = {video: [video.replace("/", "-"), path.stem] for video, path in paths.items()}
    absent_paths = [str(Path(f"clips/{video}.mp4").absolute()) for video in absent.split()]
    root = str(Path("sam").absolute())
    tree = SourceTree(
        root,
        root,
        build_tree(f"{file}.png" for file in files.split()),
        VideoNames(aliases, paths, absent_paths),
        "GT".__eq__,
        owner=videos if len(paths) == 1 else "",
    )
    pattern, groups = tree.assign(RecordedFolders(recorded))
    stems = {v: [file.removesuffix(".png") for file in tree.list_files(groups[v])] for v in groups}
    return pattern, {video: " ".join(stems[video]) for video in stems}


@pytest.mark.parametrize(
    ("videos", "files", "pattern", "expected"),
    [
        ("cat dog", "cat/0 cat/vis/0 dog/vis/0", "{video}/*", {"cat": "cat/0"}),
        ("cat dog", "cat/0 cat/GT/0 dog/0", "{video}/GT/*", {"cat": "cat/GT/0"}),
        ("cat dog", "GT/cat/0 vis/cat/0 vis/dog/0", "GT/{video}/*", {"cat": "GT/cat/0"}),
        ("cat dog", "cat/0 val/dog/0", "{video}/*", {"cat": "cat/0", "dog": "val/dog/0"}),
        ("cat dog", "of_cat/0 dog_2/0 dogs/0", "of_{video}/*", {"cat": "of_cat/0"}),
        ("1 2", "1/1/0 1/2/0", "{video}/*", {"1": "1/1/0 1/2/0"}),
        ("1 2", "sam2/1/0 sam2/7/0", "{video}/*", {"1": "sam2/1/0"}),
        ("day1/1 day2/1", "day2/1/0", "{video}/*", {"day2/1": "day2/1/0"}),
        ("cat dog", "cat_0 cat_1 eel_0", "{video}_*", {"cat": "cat_0 cat_1"}),
        ("cat dog", "cat eel", "{video}.*", {"cat": "cat"}),
        ("cat", "cat_0 cat_1_old", "{video}_*", {"cat": "cat_0 cat_1_old"}),
        ("1", "0 1 2 vis/0", "*", {"1": "0 1 2"}),
        ("cat", "take/0", "", {}),
        ("a/cat b/cat", "b/cat/0 c/cat/0", "{video}/*", {"b/cat": "b/cat/0"}),
        ("a/cat", "a/dog/0 b/cat/0", "", {}),
    ],
)
def test_each_video_gets_its_files_by_one_pattern(videos, files, pattern, expected):
    assert assign(videos, files) == (pattern, expected)


@pytest.mark.parametrize(
    ("absent", "files"), [("cat-b", "cat-b/0"), ("dog", "dog_0"), ("../b/cat", "b/cat/0")]
)
def test_no_video_gets_the_files_of_an_absent_one(absent, files):
    assert assign("cat", files, absent=absent)[1] == {}


@pytest.mark.parametrize(
    ("videos", "files", "recorded", "words"),
    [
        ("cat dog", "cat/a/0 cat/b/0", "", "'sam/{video}/a' or --masks 'sam/{video}/b'"),
        ("cat dog", "cat/0 old/cat/0", "", "'sam/{video}' or --masks 'sam/old/{video}'"),
        ("cat dog", "cat/0 dog_seg/0", "", "sam/dog_seg: does not fit"),
        ("cat dog", "cat/vis/0", "{video}/*", "sam/cat/vis: does not fit"),
        ("cat dog", "cat cat/0", "{video}.*", "has masks in"),
        ("a/cat b/cat", "cat/0", "", "the same name"),
    ],
)
def test_folders_that_can_be_read_in_two_ways_are_refused(videos, files, recorded, words):
    with pytest.raises(DataError, match=re.escape(words)):
        assign(videos, files, recorded)


@pytest.mark.parametrize("command", [IMPORT, PACK], ids=["import", "pack"])
@pytest.mark.parametrize("option", ["--masks ", "--map edge="], ids=["masks", "map"])
def test_the_folders_are_recorded_and_the_remedy_works(run, command, option):
    write_videos("clips/{v}.mp4")
    write_masks("sam/{v}/{n}.png", [0])
    write_masks("sam/{v}/vis/{n}.png", [0, 2])
    run(f"{command} clips {option}sam")
    for file in Path("sam").glob("*/0.png"):
        shutil.move(file, "deleted.png")
    remedy = run(f"{command} clips {option}sam", code=2).split(", with ")[-1]
    said = run(f"{command} clips {remedy}")
    if option == "--masks ":
        assert list_labelled(command) == [[0, 2]] * 2
    else:
        assert "edge: 4 of 8 frames" in said
        assert "0 of 0" not in run(f"{command} clips {remedy}")
