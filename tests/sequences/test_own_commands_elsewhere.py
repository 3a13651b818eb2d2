"""A command for a single video follows it in stores of segments, in a bucket and on a server."""

import shutil
from pathlib import Path

import fsspec
import pytest

from sequences.numbered import (
    IMPORT,
    PACK,
    SEGMENTS,
    move,
    paint,
    read_widths,
    record,
    write_table,
)
from sequences.shell import refuse, succeed
from vsodpipe.errors import DataError


def correct(place, width):
    for frame in range(3):
        paint(place, frame, width, "fixed")


def write_segments(*names):
    write_table(*(f"{name}.mp4,0,3" for name in names), header="video,start_frame,end_frame")


def test_a_recording_keeps_its_own_masks():
    record("a", 1), record("b", 2), write_segments("a", "b"), correct("a", 8)
    succeed(SEGMENTS)
    succeed("pack clips/a.mp4 --masks fixed --segments t.csv --out lab.zarr")
    move("a", "c", "clips", "masks", "fixed"), write_segments("c", "b")
    succeed("pack lab.zarr")
    assert read_widths() == {1: [8] * 3, 2: [4] * 3}
    correct("c", 9)
    with pytest.raises(DataError, match="differs from its sources"):
        read_widths()
    succeed("pack lab.zarr")
    assert read_widths() == {1: [9] * 3, 2: [4] * 3}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
@pytest.mark.usefixtures("s3_server")
@pytest.mark.parametrize("store", ["lab.zarr", "s3://bucket/lab.zarr"])
@pytest.mark.sweep(2)
def test_a_video_in_a_bucket_keeps_its_own_masks(store):
    bucket = fsspec.filesystem("s3", skip_instance_cache=True)
    record("a", 1), record("b", 2), correct("a", 8)
    bucket.put("clips", "bucket/clips", recursive=True), shutil.rmtree("clips")
    command = f"pack s3://bucket/clips --masks masks --size native --out {store}"
    succeed(command)
    succeed(f"pack s3://bucket/clips/a.mp4 --masks fixed --out {store}")
    bucket.mv("bucket/clips/a.mp4", "bucket/clips/c.mp4"), move("a", "c", "masks", "fixed")
    succeed(f"pack {store}")
    assert read_widths(command) == {1: [8] * 3, 2: [4] * 3}
    correct("c", 9)
    succeed(f"pack {store}")
    assert read_widths(command) == {1: [9] * 3, 2: [4] * 3}
    bucket.rm("bucket/clips/c.mp4")
    assert "--remove a" in succeed(f"pack {store}").text
    assert read_widths(command) == {1: [9] * 3, 2: [4] * 3}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
@pytest.mark.usefixtures("s3_server")
def test_a_video_that_was_named_by_its_url_stays_once_it_is_deleted():
    bucket = fsspec.filesystem("s3", skip_instance_cache=True)
    record("a", 1), record("b", 2)
    bucket.put("clips", "bucket/clips", recursive=True)
    succeed(PACK.replace("clips", "s3://bucket/clips/a.mp4 s3://bucket/clips/b.mp4"))
    bucket.rm("bucket/clips/a.mp4"), paint("b", 0, 9)
    assert "--remove a" in succeed("pack lab.zarr").text
    bucket.rm("bucket/clips/b.mp4")
    succeed("pack lab.zarr")
    assert read_widths() == {1: [2] * 3, 2: [9, 4, 4]}


@pytest.mark.slow
@pytest.mark.parametrize("start", ["import --own lab", "pack --size native --out lab.zarr"])
@pytest.mark.sweep(2)
def test_a_video_on_a_server_keeps_its_own_masks(start, tmp_path, monkeypatch):
    pytest.importorskip("starlette", reason="the extra serve is not installed")
    from helpers.serving import serving

    home = tmp_path / "server"
    (home / "datasets").mkdir(parents=True), Path("client").mkdir(), monkeypatch.chdir("client")
    record("a", 1), record("b", 2), correct("a", 8)
    with serving(home / "datasets", log=home / "log") as server:
        start += f" --server {server.url}"
        succeed(f"{start} clips --masks masks"), succeed(f"{start} clips/a.mp4 --masks fixed")
        move("a", "c", "clips", "masks", "fixed")
        assert "would get other masks" in refuse(f"{start} clips").error, "fixed is not sent"
        succeed(f"{start} clips/c.mp4 --masks fixed")
        correct("c", 9)
        succeed(f"{start} clips/c.mp4"), succeed(f"{start} clips")
    monkeypatch.chdir(home)
    result = IMPORT if start.startswith("import") else "datasets/lab.zarr"
    assert read_widths(result) == {1: [9] * 3, 2: [4] * 3}
