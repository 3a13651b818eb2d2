"""Packing: correct frames, no partial stores, and continuing after a kill."""

import os
import signal
from dataclasses import replace
from pathlib import Path
from typing import Any

import cv2
import fsspec
import numpy as np
import pytest

from helpers import files_below
from helpers.stores import SIZE, add_vectors, have_same_files, pack_train, use_small_shards
from helpers.zygote import Zygote
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store import reader, zarr_format
from vsodpipe.store import settings as pack_settings


@pytest.fixture(autouse=True)
def shards_of_four(monkeypatch: pytest.MonkeyPatch) -> None:
    use_small_shards(monkeypatch)


@pytest.mark.slow
def test_hdf5_holds_the_same(source: Source, tmp_path: Path) -> None:
    add_vectors(Path(source.root))
    zarr = reader.Store(pack_train(source, tmp_path / "t.zarr", flow="both").path)
    done = pack_train(source, tmp_path / "t.h5", flow="both", container="hdf5")
    hdf5 = reader.Store(done.path)
    assert pack_train(source, tmp_path / "t.h5", flow="both", container="hdf5").kept
    assert not [name for name in files_below(tmp_path) if "partial" in name]
    assert (hdf5.arrays, hdf5.videos, len(hdf5)) == (zarr.arrays, zarr.videos, 9)
    for key in zarr.arrays:
        for video, frames in enumerate([5, 4]):
            clip = zarr.read_clip(video, range(frames), key)
            np.testing.assert_array_equal(hdf5.read_clip(video, range(frames), key), clip)
    fsspec.filesystem("memory").put(done.path, "/hdf5/t.h5")
    remote = reader.Store("memory://hdf5/t.h5")
    np.testing.assert_array_equal(remote.read(1, 2, "flow"), zarr.read(1, 2, "flow"))
    with pytest.raises(UsageError, match="not available in HDF5"):
        pack_train(source, tmp_path / "j.h5", compression="jpeg", container="hdf5")
    with pytest.raises(UsageError, match=r"NAME\.h5"):
        pack_train(source, "memory://t.h5", container="hdf5")


@pytest.mark.slow
def test_jpeg_keeps_the_bytes_of_frames_that_fit(source: Source, tmp_path: Path) -> None:
    opened = reader.Store(
        pack_train(source, tmp_path / "n.zarr", compression="jpeg", size=None).path
    )
    file = Path(source.root) / "TINY_train/cube/RGB/11.jpg"
    assert opened.chunk(8, "img") == file.read_bytes()
    np.testing.assert_array_equal(opened.read(1, 3, "img"), images.read_image(file))
    raw = reader.Store(pack_train(source, tmp_path / "r.zarr").path)
    bytes_ = []
    errors = []
    for compression in ("jpeg", "small"):
        lossy = reader.Store(
            pack_train(source, tmp_path / f"{compression}.zarr", compression=compression).path
        )
        bytes_.append(len(lossy.chunk(8, "img") or b""))
        errors.append(np.abs(lossy.read(1, 3, "img").astype(int) - raw.read(1, 3, "img")).mean())
        np.testing.assert_array_equal(lossy.read(1, 3, "gt"), raw.read(1, 3, "gt"))
    assert 0 < errors[0] < 3 and errors[0] < errors[1] < 10
    assert bytes_[1] < 0.8 * bytes_[0]


def test_frames_of_several_sizes(source: Source, tmp_path: Path) -> None:
    split = source.split("TINY_train")
    video = Path(source.root) / "TINY_train" / "ball"
    for file in [*video.glob("*/*.jpg"), *video.glob("*/*.png")]:
        image = cv2.resize(cv2.imread(str(file), cv2.IMREAD_UNCHANGED), (36, 20))
        assert cv2.imwrite(str(file), image)
    ball = split.videos[0].model_copy(update={"size": (20, 36)})
    mixed = split.model_copy(update={"videos": (split.videos[1], ball)})
    opened = reader.Store(pack_train(source, tmp_path / "n.zarr", size=None, split=mixed).path)
    assert sorted(files_below(tmp_path / "n.zarr") & {"size_48x64", "size_20x36"}) == [
        "size_20x36",
        "size_48x64",
    ]
    assert [opened.stored_size(i) for i in (0, 4)] == [(48, 64), (20, 36)]
    assert (opened.size(1), opened.stored, opened.shard_of(8)) == ((20, 36), (20, 36), (1, 0))
    path = video / "RGB" / "00004.jpg"
    np.testing.assert_array_equal(opened.read(1, 4, "img"), images.read_image(path))
    with pytest.raises(DataError, match="frames of 2 sizes"):
        opened.read_into([0, 4], "img", np.empty((2, 48, 64, 3), np.uint8))
    whole = reader.Store(pack_train(source, tmp_path / "s.zarr", split=mixed).path)
    assert whole.stored == SIZE and whole.read(1, 4, "gt").shape == SIZE


@pytest.mark.slow
def test_dask_workers_give_the_same_store(source: Source, tmp_path: Path) -> None:
    pack_train(source, tmp_path / "one.zarr")
    pack_train(source, tmp_path / "two.zarr", where="local:2")
    assert have_same_files(tmp_path / "one.zarr", tmp_path / "two.zarr")


@pytest.mark.slow
def test_a_killed_pack_continues(source: Source, tmp_path: Path, forks: Zygote) -> None:
    pack_train(source, tmp_path / "whole.zarr")
    code = (
        "import os, signal, sys\n"
        "from pathlib import Path\n"
        "from helpers.stores import *\n"
        "from vsodpipe.manifest.source import read_manifest\n"
        "from vsodpipe.pack.writer.shard_writer import ShardWriter\n"
        "store_schema.SHARD_BYTES = 4 * 3 * SIZE[0] * SIZE[1]\n"
        "real = ShardWriter.write_files\n"
        "def slow(self, task, rows):\n"
        "    if task.number == 2: os.kill(os.getpid(), signal.SIGKILL)\n"
        "    return real(self, task, rows)\n"
        "ShardWriter.write_files = slow\n"
        "pack_train(read_manifest(Path(sys.argv[1])), Path(sys.argv[2]))\n"
    )
    killed = forks.run(source.file, tmp_path / "t.zarr", code=code)
    assert killed.code == -signal.SIGKILL, killed.err
    assert not (tmp_path / "t.zarr").exists()
    there = tmp_path / ".t.zarr.partial" / "img/c/0/0/0/0"
    before = there.stat().st_mtime_ns
    pack_train(source, tmp_path / "t.zarr")
    assert (tmp_path / "t.zarr/img/c/0/0/0/0").stat().st_mtime_ns == before, (
        "the shard was written again"
    )
    assert have_same_files(tmp_path / "t.zarr", tmp_path / "whole.zarr")
    write_bytes(there, b"killed after the commit")
    assert pack_train(source, tmp_path / "t.zarr").kept
    assert not [name for name in os.listdir(tmp_path) if name.startswith(".")]


def test_a_folder_at_a_url_that_is_no_store_stays(source: Source) -> None:
    fsspec.filesystem("memory").pipe_file("memory://mine/file", b"x")
    with pytest.raises(DataError, match="is not a store"):
        pack_train(source, "memory://mine", force=True)


def test_a_damaged_file_leaves_no_store(source: Source, tmp_path: Path) -> None:
    frame = Path(source.root) / "TINY_train/cube/RGB/11.jpg"
    frame.write_bytes(frame.read_bytes()[:-40])
    before = files_below(tmp_path)
    for compression, size in (("raw", SIZE), ("jpeg", None)):
        with pytest.raises(DataError, match="damaged image"):
            pack_train(source, tmp_path / "t.zarr", compression=compression, size=size)
        assert files_below(tmp_path) == before


def test_sparse_masks_depth_and_thermal(source: Source, tmp_path: Path) -> None:
    split = source.split("TINY_test")
    video = split.videos[0]
    changes: dict[str, dict[str, Any]] = {"00001": {"gt": None}}
    frames = tuple(
        replace(f, **{"flow": None, "depth": f.gt, "thermal": f.img, **changes.get(f.name, {})})
        for f in video.frames
    )
    bare = split.model_copy(
        update={"flow": None, "videos": (video.model_copy(update={"frames": frames}),)}
    )
    done = pack_train(source, tmp_path / "t.zarr", split=bare, size=None)
    opened = reader.Store(done.path)
    assert opened.arrays == ("img", "gt", "depth", "thermal")
    assert opened.annotated(0) == [True, False, True, True, True]
    out = np.full((2, 40, 56), 9, np.uint8)
    opened.read_into([1, 2], "gt", out)
    assert not out[0].any() and out[1].any()
    assert opened.chunk(1, "gt") is None
    with pytest.raises(DataError, match="TINY_test/dice/00001 has no gt"):
        opened.read(0, 1, "gt")
    with pytest.raises(DataError, match="has no flow_picture"):
        opened.read(0, 0, "flow_picture")
    np.testing.assert_array_equal(opened.read(0, 2, "depth"), opened.read(0, 2, "gt") * 255)
    np.testing.assert_array_equal(opened.read(0, 2, "thermal"), opened.read(0, 2, "img"))


def test_an_estimate_is_close(source: Source, tmp_path: Path) -> None:
    found = estimate_pack(
        FileSource(Dataset.from_name(source, "TINY_train"), pack_settings.PackSettings(SIZE))
    )
    done = pack_train(source, tmp_path / "t.zarr")
    assert found.frames == done.frames
    assert abs(found.bytes - done.bytes) < 0.05 * done.bytes
    shard = zarr_format.name_shard_file("img", 2)
    assert (tmp_path / "t.zarr" / shard).is_file()
    assert found.seconds > 0 and found.measured == 4


def test_missing_vectors_name_the_command(source: Source, tmp_path: Path) -> None:
    with pytest.raises(DataError, match=r"vsodpipe flow TINY_train .*--format (raw|vectors)"):
        pack_train(source, tmp_path / "t.zarr", flow="raw")
    assert not (tmp_path / "t.zarr").exists()


def test_sizes() -> None:
    assert pack_settings.parse_size("384") == (384, 384)
    assert pack_settings.parse_size("48x64") == (48, 64)
    assert pack_settings.parse_size("480p") == (480, 854)
    assert pack_settings.parse_size("short:96") == 96
    assert pack_settings.parse_size("native") is None
    for text in ("0", "x", "3x4x5", "-1", "1e3", ""):
        with pytest.raises(UsageError, match="expected N"):
            pack_settings.parse_size(text)
