"""How `vsodpipe pack` finds videos and their masks, and what it says about them."""

import json
import os
import shutil
from pathlib import Path

import fsspec
import pytest

from helpers.stores import list_masked
from helpers.systems import needs_posix
from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe.datasets.discovery import search
from vsodpipe.errors import UsageError
from vsodpipe.provenance import video_search
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import settings
from vsodpipe.store.reader import Store

SIZE = (36, 48)


@pytest.fixture
def pack(vsodpipe):
    def run(*words, out="s.zarr", code=0):
        place = ("--out", out) if out else ()
        ended, _, err = vsodpipe("pack", *words, "--size", "native", *place)
        assert ended == code, err
        return " ".join(err.split())

    return run


def write_video(path, seed, frames=4):
    write_file(path, render_shot(2 * seed, frames, SIZE))


def read_masks():
    """Return video -> frame number -> the number of the mask that `write_masks` gave it."""
    store = Store("s.zarr")
    masks = {name: {} for name in store.videos}
    for video, frame in list_masked(store):
        width = store.read(video, frame, "gt").any(0).sum()
        masks[store.videos[video]][store.numbers(video)[frame]] = width - 8
    return masks


@pytest.mark.parametrize("place", ["truth", "clips/masks", "memory://class-masks"])
def test_class_folders_and_their_masks(pack, place):
    for seed, name in enumerate(("cats/a", "dogs/a", "dogs/b")):
        write_video(f"clips/{name}.mp4", seed)
    folder = "upload" if "://" in place else place
    write_masks(f"{folder}/dogs/a/GT", [0, 2], SIZE)
    write_masks(f"{folder}/dogs/b/GT", [3], SIZE)
    if "://" in place:
        fsspec.filesystem("memory").put("upload/", place, recursive=True)
    pack("clips", *(() if place == "clips/masks" else ("--masks", place)))
    assert read_masks() == {"cats-a.mp4": {}, "dogs-a.mp4": {0: 0, 2: 2}, "b": {3: 3}}


@pytest.mark.slow
def test_masks_beside_the_videos_can_be_ignored(pack):
    write_video("clips/a.mp4", 0)
    write_masks("masks/a", [0], SIZE)
    assert "has masks of 1 video" in pack("clips", out="with_masks.zarr")
    pack("clips", "--masks", "none")
    assert read_masks() == {"a": {}}
    assert "keeps --masks none" in pack("clips") and read_masks() == {"a": {}}
    pack("clips", "--masks", "masks")
    assert read_masks() == {"a": {0: 0}} and "keeps --masks masks" in pack("clips")


@pytest.mark.slow
@pytest.mark.parametrize("source", ["clips", "clips/*.mp4"])
def test_masks_none_replaces_an_earlier_pattern(pack, vsodpipe, source):
    def pack_clips(*options):
        return pack(*sorted(map(str, Path().glob(source))), *options)

    pattern = "truth/{video}/{frame}.png"
    write_video("clips/a.mp4", 0)
    write_masks("truth/a", [0], SIZE)
    pack_clips("--masks", pattern)
    pack_clips("--masks", "none")
    write_masks("truth/b", [1], SIZE)
    assert "OUTDATED" not in "".join(vsodpipe("trace", "s.zarr")[1:])
    write_video("clips/b.mp4", 1)
    assert "keeps --masks none" in pack_clips()
    assert read_masks() == {"a": {}, "b": {}}
    pack_clips("--masks", pattern)
    assert "keeps --masks 'truth/" in pack_clips()
    assert read_masks() == {"a": {0: 0}, "b": {1: 1}}


@pytest.mark.slow
def test_namesakes_never_share_masks(pack):
    write_video("monday/take.mp4", 0)
    write_video("tuesday/take.mp4", 1)
    write_masks("truth/take", [0], SIZE)
    assert "same name" in pack("monday", "tuesday", "--masks", "truth", code=2)
    pack("monday", "--masks", "truth")
    assert "same name" in pack("tuesday", "--masks", "truth", code=2)
    pack("tuesday")
    assert read_masks() == {"take": {0: 0}, "tuesday-take": {}}


@pytest.mark.slow
def test_another_folder_replaces_masks_and_force_keeps_them(pack):
    write_video("clips/a.mp4", 0)
    write_video("clips/b.mp4", 1)
    write_video("later/c.mp4", 2)
    write_masks("first/a", [0], SIZE)
    write_masks("first/b", [0], SIZE)
    write_masks("second/b", [2], SIZE)
    pack("clips", "--masks", "first")
    assert "replace all earlier ones" in pack("clips", "--masks", "second")
    expected = {"a": {0: 0}, "b": {2: 2}}
    assert read_masks() == expected and "up to date" in pack("clips", "--masks", "second")
    pack("later", "--force", "--stride", "2")
    assert read_masks() == {**expected, "c": {}} and len(Store("s.zarr")) == 6
    shutil.rmtree("first")
    assert "masks would be lost" in pack("clips", "--force", code=2)


@pytest.mark.slow
def test_new_masks_of_a_moved_video_need_a_confirmation(pack):
    write_video("clips/a.mp4", 0)
    write_masks("first/a", [0], SIZE)
    write_masks("second/a", [2], SIZE)
    pack("clips", "--masks", "first")
    os.rename("clips", "moved")
    assert "--confirm a" in pack("moved", "--masks", "second", code=2)
    assert read_masks() == {"a": {0: 0}}
    pack("moved", "--masks", "second", "--confirm", "a")
    assert read_masks() == {"a": {2: 2}}


def test_masks_of_skipped_frames_are_counted_or_refused(pack):
    write_video("a.mp4", 0, frames=12)
    write_masks("sparse", [0, 5, 6, 10], SIZE)
    write_masks("renumbered", range(4), SIZE)
    words = ("a.mp4", "--stride", "3", "--masks")
    assert "seem to count the 4 frames" in pack(*words, "renumbered", code=2)
    said = pack(*words, "sparse")
    assert "2 masks left out" in said
    assert read_masks() == {"a": {0: 0, 6: 6}}


@pytest.mark.slow
def test_a_video_is_its_content(pack):
    write_video("old/x/0.mp4", 0)
    write_video("old/y/0.mp4", 1)
    pack("old")
    expected = read_store("s.zarr")
    os.rename("old", "new")
    os.rename("new/y/0.mp4", "new/y/renamed.mp4")
    assert "2 videos moved or renamed" in pack("new") and read_store("s.zarr") == expected
    shutil.copy("new/x/0.mp4", "new/x/copy.mp4")
    assert "identical copies of videos: copy of x-0" in pack("new")


@pytest.mark.slow
def test_two_splits_do_not_meet_unnoticed(pack):
    for seed, split in enumerate(("train", "val", "test")):
        write_video(f"{split}/videos/{split}.mp4", seed)
        pack(f"{split}/videos", out=f"{split}/s.zarr")
    roots = {json.loads(file.read_text())["root"] for file in Path("manifests").glob("*.json")}
    assert len(roots) == 3
    pack("train/videos", out=None)
    assert "Name another store with --out" in pack("val/videos", out=None, code=2)
    assert "test and train and val are splits" in pack("*/videos/*.mp4", code=2)
    assert not Path("s.zarr").exists()
    pack("train/videos", "val/videos")
    assert Store("s.zarr").videos == ["train", "val"]


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("list.txt", "x/a.mp4 1\nx/b c.mp4 2\n", ["x/a.mp4", "x/b c.mp4"]),
        ("list.txt", "# mine\nSurf, day 1.mp4\n", ["Surf, day 1.mp4"]),
        ("list.csv", 'label,file\nsurf,a.mp4\ndive,"b, c.mp4"\n', ["a.mp4", "b, c.mp4"]),
        ("list.csv", '"Surf, day 1";a.mp4\n', ["a.mp4"]),
        ("list.tsv", "é.mp4\t3\n", ["é.mp4"]),
    ],
)
def test_lists_may_have_other_columns(tmp_path, name, text, expected):
    (tmp_path / "Surf, day 1.mp4").touch()
    (tmp_path / name).write_text(text, encoding="utf-8")
    videos = video_search.discover_sources(
        [str(tmp_path / name)], tmp_path, Reporter(quiet=True)
    ).videos
    assert [video.url for video in videos] == [str(tmp_path / file) for file in expected]


@pytest.mark.parametrize(
    ("text", "expected", "note"),
    [
        ("#2.mp4 1\n# mine\n#a.mp4 1\n# b.mp4 0\nb.mp4 2\n", ["#2", "b"], "line 3, line 4"),
        ("#2.mp4\n# gone, a.mp4\nb.mp4\n", ["#2", "b"], "as comments: line 2"),
        ('tag,file\n#fun,a.mp4\n"one\n#two",b.mp4\n', ["a", "b"], "in spite of a #: line 2."),
    ],
)
def test_a_line_with_a_hash_is_a_row_if_its_video_exists(tmp_path, capsys, text, expected, note):
    for name in ("#2.mp4", "a.mp4", "b.mp4"):
        (tmp_path / name).touch()
    (tmp_path / "list.txt").write_text(text)
    videos = video_search.discover_sources(
        [str(tmp_path / "list.txt")], tmp_path, Reporter()
    ).videos
    assert [Path(video.url).stem for video in videos] == expected
    assert note in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("# nothing yet\n", "the list is empty"),
        ("a.mp4\nnot a video\n", "line 2 names no video"),
        ("a.mp4\n" * 3, "a store holds 2 at most"),
    ],
)
def test_a_wrong_list_is_refused(pack, monkeypatch, text, message):
    monkeypatch.setattr(settings, "MAX_VIDEOS", 2)
    Path("list.txt").write_text(text)
    assert message in pack("list.txt", code=2)


def test_an_archive_on_a_read_only_disk_is_unpacked_in_the_data_root(pack, monkeypatch):
    write_video("clips/a.mp4", 0)
    shutil.make_archive("shared/clips", "zip", "clips")
    monkeypatch.setattr(search, "_is_in_writable_folder", lambda _: False)
    pack("shared/clips.zip")
    assert os.listdir("shared") == ["clips.zip"] and Store("s.zarr").videos == ["a"]


@pytest.mark.slow
def test_a_store_keeps_the_source_that_it_was_made_from(pack, vsodpipe, data_root):
    engine = ("--engine", "dis", "--preset", "ultrafast")
    pack("TINY_test", *engine, out=None)
    assert vsodpipe("flow", "TINY_test", *engine)[0] == 0
    assert "up to date" in pack("TINY_test", *engine, out=None)
    assert "up to date" in pack("TINY_test", out=None)
    assert vsodpipe("flow", "TINY_test", "--engine", "dis", "--preset", "fast", "--force")[0] == 0
    assert "keeps its engine, though the flow files" in pack("TINY_test", out=None)


def test_a_dataset_that_has_lost_files_does_not_take_them_from_its_store(pack, with_flow):
    assert "flow_picture" in pack("TINY_train", "--skip-bad")
    for folder in with_flow.glob("TINY_train/*/FLOW"):
        shutil.rmtree(folder)
    assert "would lose all its flow_picture" in pack("TINY_train", code=2)
    shutil.rmtree(with_flow / "TINY_train/ball")
    assert "(ball) may exist nowhere else, so they are set aside" in pack("TINY_train", "--force")


@pytest.mark.slow
@needs_posix("file names of arbitrary bytes")
def test_a_path_that_the_locale_cannot_decode(pack):
    write_video("a.mp4", 0)
    os.rename(b"a.mp4", b"caf\xe9.mp4")
    Path("list.txt").write_bytes(b"caf\xe9.mp4\n")
    pack("list.txt")
    assert "up to date" in pack("list.txt") and Store("s.zarr").videos == ["caf_"]


@pytest.mark.parametrize(
    ("rows", "words"),
    [
        ("a.mp4 0:09.5 0:12\nb.mp4 1:00 1:30", "may be start and end times"),
        ("a.mp4,cat\na.mp4,dog", "different rows for a.mp4"),
        ("path,gender\na.mp4,1\na.mp4,1", ""),
        ("a.mp4 300 7\nb.mp4 20 51", ""),
    ],
)
def test_ignored_segments_are_named_once(tmp_path, capsys, rows, words):
    (tmp_path / "parts.csv").write_text(rows)
    video_search.discover_sources([str(tmp_path / "parts.csv")], tmp_path, Reporter(quiet=True))
    said = " ".join(capsys.readouterr().err.split())
    assert words in said and said.count("packed whole") == bool(words)


@pytest.mark.parametrize(
    "rows", ["path,time_start,time_end\na.mp4,0,1", "video;Start (s)\na.mp4;3"]
)
def test_a_list_of_segments_is_not_read_as_whole_videos(tmp_path, rows):
    (tmp_path / "parts.csv").write_text(rows)
    with pytest.raises(UsageError, match="would be read whole"):
        video_search.discover_sources([str(tmp_path / "parts.csv")], tmp_path, Reporter(quiet=True))


@pytest.mark.parametrize("command", [("pack", "--masks", "truth.zip"), ("flow",)])
def test_a_dry_run_leaves_archives_packed(vsodpipe, command):
    write_video("clips/a.mp4", 0)
    write_masks("truth/a", [0], SIZE)
    for name in ("clips", "truth"):
        shutil.make_archive(name, "zip", name)
    code, _, err = vsodpipe(*command, "clips.zip", "--engine", "dis", "--dry-run")
    assert code == 0, err
    assert not list(Path().glob("*_FILES"))
