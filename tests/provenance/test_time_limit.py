"""The check for changed sources keeps to its time limit, and says what it has left out."""

import hashlib
import json
import os
from contextlib import chdir
from dataclasses import replace
from pathlib import Path
from unittest import mock

import numpy as np
import pytest
from sequences import files
from sequences.journey import SHORT
from sequences.shell import succeed

import vsodpipe as vp
from vsodpipe import record_files
from vsodpipe.datasets.importing import source_record
from vsodpipe.errors import DataError
from vsodpipe.io import fingerprints
from vsodpipe.provenance import changes, source_checksums, update_commands, video_changes
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.video_comparison import VideoSources
from vsodpipe.runtime import time_limit
from vsodpipe.store.reader import Store

PACK = "pack clips --masks masks --size 16 --out s.zarr"


@pytest.fixture(autouse=True)
def leave_time_for_one_video(monkeypatch):
    monkeypatch.setattr(changes, "CHECK_SECONDS", -1)
    monkeypatch.setattr(time_limit, "ITEMS_PER_STEP", 1)
    monkeypatch.setattr(fingerprints, "SETTLE_SECONDS", -60)


def write_video(name, recording):
    files.save_video_file(Path(f"clips/{name}.avi"), replace(SHORT, recording=recording))


def write_mask(name, rows=8, folder="masks"):
    mask = np.zeros(SHORT.size, np.uint8)
    mask[:rows] = 255
    files.save_image(Path(f"{folder}/{name}/00000.png"), mask)


def pack_videos(names="abc", command=PACK):
    for recording, name in enumerate(names):
        write_video(name, recording)
        write_mask(name)
    succeed(command)


def check():
    warnings = []
    return changes.find_earliest_change(Store("s.zarr"), warnings.append), warnings


def list_faults(path="s.zarr"):
    return [step["fault"] for step in succeed(f"trace {path}").value["steps"] if step["fault"]]


def test_later_checks_go_on_with_the_videos_that_were_left_out(caplog):
    pack_videos()
    assert not list_faults()
    write_mask("c", rows=12)
    assert [check()[0] is not None for _ in range(5)] == [False, False, True, True, True]
    vp.VideoDataset("s.zarr", keys=["img"])
    assert "2 of its videos were not checked" in caplog.text
    assert "run: vsodpipe trace s.zarr" in caplog.text


def test_trace_has_no_time_limit():
    pack_videos()
    write_mask("c", rows=12)
    (fault,) = list_faults()
    assert "masks/c/00000.png" in fault


def test_a_changed_video_file_comes_before_all_masks():
    pack_videos()
    assert not list_faults()
    write_video("a", recording=5)
    assert check()[0].commands == ["vsodpipe pack clips/a.avi --out s.zarr --masks masks"]


def test_video_files_keep_to_the_time_limit_too(monkeypatch):
    for recording, name in enumerate("abc"):
        write_video(name, recording)
    succeed("pack clips --size 16 --out s.zarr")
    write_video("c", recording=5)
    monkeypatch.setattr(video_changes, "STAMPS_PER_STEP", 2)
    change, (warning,) = check()
    assert change is None and "1 video files were not checked" in warning
    assert "clips/c.avi" in list_faults()[0]


def test_a_touched_video_file_is_read_once(monkeypatch):
    for recording, name in enumerate("abc"):
        write_video(name, recording)
    succeed("pack clips --size 16 --out s.zarr")
    assert check() == (None, [])
    os.utime("clips/b.avi", (1, 1))
    assert check() == (None, [])
    monkeypatch.setattr(source_checksums, "hash_file", None)
    assert check() == (None, [])


def test_pack_spares_the_next_command_its_first_comparison(monkeypatch):
    monkeypatch.setattr(video_changes, "ITEMS_PER_STEP", 2)
    monkeypatch.setattr(video_changes, "FILL_SHARE", 10**6)
    pack_videos()
    with monkeypatch.context() as patch:
        patch.setattr(VideoSources, "compare", None)
        assert changes.find_store_change(Store("s.zarr")) is None
    write_mask("c", rows=12)
    assert "masks/c/00000.png" in list_faults()[0]


def test_the_first_masks_of_a_video_are_noticed():
    write_video("b", recording=1)
    pack_videos("a")
    assert not list_faults()
    write_mask("b")
    assert "masks/b. Run: vsodpipe pack clips/b.avi" in list_faults()[0]


def test_many_maps_are_left_to_trace(monkeypatch):
    write_mask("a", folder="edges")
    pack_videos("a", f"{PACK} --map edge=edges")
    write_mask("a", rows=12, folder="edges")
    assert "edges" in check()[0].reason
    monkeypatch.setattr(changes, "MAX_MAP_FILES", 0)
    change, (warning,) = check()
    assert change is None and "files of --map were not checked" in warning
    assert "edges" in list_faults()[0]


def test_many_videos_are_named_by_their_folder_unless_one_was_removed(monkeypatch):
    monkeypatch.setattr(update_commands, "MAX_NAMED_VIDEOS", 1)
    pack_videos("ab")
    write_video("c", recording=2)
    write_mask("c")
    write_mask("b", rows=12)
    (command,) = changes.find_store_change(Store("s.zarr")).commands
    assert command == "vsodpipe pack clips --out s.zarr --masks masks"
    succeed(command.removeprefix("vsodpipe "))
    assert not list_faults()
    succeed("pack s.zarr --remove a")
    write_mask("b")
    write_mask("c", rows=12)
    assert "pack clips/b.avi clips/c.avi" in list_faults()[0]


def test_an_import_says_which_folders_were_left_out(caplog):
    pack_videos(command="import --own toy_test clips --masks masks")
    write_mask("c", rows=12)
    files.save_image(Path("masks/c/00001.png"), np.zeros(SHORT.size, np.uint8))
    vp.VideoDataset("toy_test", keys=["img"])
    assert "source folders were not checked" in caplog.text
    assert "masks/c" not in caplog.text and "run: vsodpipe trace datasets/toy_test" in caplog.text
    assert "masks/c" in list_faults("datasets/toy_test")[0]


def test_a_moved_import_does_not_read_its_videos(monkeypatch):
    os.mkdir("first")
    with chdir("first"):
        write_video("a", recording=0)
        succeed("import --own toy_test clips")
    os.rename("first", "second")
    monkeypatch.chdir("second")
    with monkeypatch.context() as patch:
        patch.setattr(fingerprints, "_hash_file", None)
        assert changes.find_dataset_change(Path("datasets/toy_test")) is None
    os.utime("clips/a.avi", (1, 1))
    assert changes.find_dataset_change(Path("datasets/toy_test")) is None
    write_video("a", recording=1)
    assert "clips/a.avi" in changes.find_dataset_change(Path("datasets/toy_test")).reason


def test_the_digests_of_a_large_folder_are_loaded_a_few_times(monkeypatch):
    paths = [Path(f"{number}.txt") for number in range(256)]
    for path in paths:
        path.write_text(path.name)
    monkeypatch.setattr(fingerprints, "FILES_PER_BATCH", 2)
    with mock.patch.object(fingerprints, "_load_cache", wraps=fingerprints._load_cache) as load:
        assert fingerprints.compute_digests(paths) == fingerprints.compute_digests(paths)
    assert load.call_count <= 10


@pytest.mark.parametrize("layout", [{}, {"indent": 2}, {"sort_keys": True}], ids=str)
def test_the_list_of_sources_is_read_in_parts_whatever_its_text(layout):
    write_video("b", recording=1)
    pack_videos("a")
    file = Path("s.zarr", record_files.SOURCE_LIST)
    group = json.loads(file.read_bytes())
    url = 'C:\\é\udcff\\{"url": "x", "name": "y", "stamp": "z", "files": "1\\'
    group["attributes"]["videos"][1]["url"] = url
    file.write_text(json.dumps(group, **layout))
    listed = source_list.SourceList("s.zarr", Store("s.zarr").videos)
    assert listed.urls[1] == url and listed.list_with_files() == [0]
    assert [listed.load_video(n) for n in range(2)] == source_list.load_videos("s.zarr")
    for damaged in (group["attributes"]["videos"][:1], group["attributes"]["videos"][::-1]):
        file.write_text(json.dumps({**group, "attributes": {"videos": damaged}}, **layout))
        with pytest.raises(DataError, match="missing or corrupt"):
            changes.find_store_change(Store("s.zarr"))


def test_the_version_of_an_export_is_that_of_a_record_without_stamps():
    earlier = {"../masks": {"names": None, "digests": {"a.avi": "0f"}, "inner": None}}
    today = {"../masks": {"digests": {"a.avi": "0f"}, "stamps": {"a.avi": "1 2"}}}
    Path(record_files.IMPORT_SOURCES).write_text(json.dumps(today))
    expected = hashlib.sha256(json.dumps(earlier).encode()).hexdigest()[:16]
    assert source_record.hash_record(Path()) == expected
