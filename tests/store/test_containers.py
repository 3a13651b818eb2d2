"""Stores under any name and as a zip, stores that are packed anew, and stores on Windows."""

import json
import mmap
import os
import pickle
import shutil
import signal
import sys
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fsspec
import numpy as np
import pytest

from helpers.stores import pack_train, read_batch, serve_folder, use_small_shards
from vsodpipe.errors import DataError
from vsodpipe.manifest.source import Source
from vsodpipe.store import cache as store_cache
from vsodpipe.store import fetch, zip_files
from vsodpipe.store.reader import Store
from vsodpipe.stream.dataset import VideoDataset


@pytest.fixture
def packed(source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    use_small_shards(monkeypatch)
    pack_train(source, tmp_path / "stores/t.zarr")
    return tmp_path / "stores/t.zarr"


def make_zip(folder, target, method=zipfile.ZIP_STORED, prefixes=("",)):
    with zipfile.ZipFile(target, "w", method) as archive:
        for prefix in prefixes:
            for file in sorted(folder.rglob("*")):
                archive.write(file, prefix + file.relative_to(folder).as_posix())
    return str(target)


def reverse_videos(source):
    """Return the same frames in another order: the files of their store have the same sizes."""
    split = source.split("TINY_train")
    return split.model_copy(update={"videos": split.videos[::-1]})


def assert_same_frames(store, expected):
    for key in expected.arrays:
        np.testing.assert_array_equal(read_batch(store, key), read_batch(expected, key))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["packed", "v1.2", "folder.h5", "folder.zip", "t.json"])
def test_a_store_opens_under_any_name(packed, source, tmp_path, name):
    pack_train(source, tmp_path / "t.h5", container="hdf5")
    for folder in ("zarr", "zip"):
        (tmp_path / folder).mkdir()
    copies = [
        shutil.copytree(packed, tmp_path / "zarr" / name),
        make_zip(packed, tmp_path / "zip" / name),
    ]
    if name == "packed":  # each HDF5 file costs a process
        copies.append(shutil.copy(tmp_path / "t.h5", tmp_path / name))
    for copy in copies:
        assert_same_frames(Store(str(copy)), Store(str(packed)))
        assert len(VideoDataset(copy)) == 9


@pytest.mark.slow
@pytest.mark.parametrize("method", [zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED])
@pytest.mark.parametrize("prefix", ["", "data/t.zarr/"])
def test_a_zip_gives_the_frames_of_its_folder(packed, tmp_path, method, prefix):
    archive = make_zip(packed, packed.with_name("t.zip"), method, [prefix])
    expected = Store(str(packed))
    store = Store(archive)
    assert_same_frames(store, expected)
    assert_same_frames(pickle.loads(pickle.dumps(store)), expected)
    assert store.chunk(3, "img") == expected.chunk(3, "img")
    shutil.copy(archive, packed.with_name("plain"))
    shutil.copytree(packed, packed.with_name("folder"))
    with serve_folder(packed.parent) as (url, _):
        assert_same_frames(Store(f"{url}/t.zip", cache=tmp_path / "cache"), expected)
        assert_same_frames(Store(f"{url}/plain"), expected)
        assert len(VideoDataset(f"{url}/folder")) == 9


def test_extracted_members_are_deleted_with_the_store(packed, tmp_path):
    store = Store(make_zip(packed, tmp_path / "t.zip", zipfile.ZIP_DEFLATED))
    folder = Path(store._files._extracted.url)
    assert any(folder.iterdir())
    del store
    assert not folder.exists()


@pytest.mark.parametrize("field", ["CRC", "file_size", "compress_size"])
def test_a_compressed_member_that_differs_from_its_entry_is_damaged(packed, tmp_path, field):
    files = Store(make_zip(packed, tmp_path / "t.zip", zipfile.ZIP_DEFLATED))._files
    name = next(name for name in files._members if name.startswith("img/c/"))
    setattr(files._members[name], field, getattr(files._members[name], field) // 2)
    with pytest.raises(DataError, match="Bad CRC-32"):
        files.read_ranges([(name, 0, 1)])


def test_unusable_archives_are_refused(packed, tmp_path, monkeypatch):
    whole = Path(make_zip(packed, tmp_path / "whole.zip")).read_bytes()
    (tmp_path / "cut.zip").write_bytes(whole[: len(whole) // 2])
    archives = {
        "not a zip archive": str(tmp_path / "cut.zip"),
        "no such file": str(tmp_path / "none.zip"),
        "has no zarr.json": make_zip(packed / "img/c", tmp_path / "other.zip"),
        "several stores": make_zip(packed, tmp_path / "two.zip", prefixes=["a/", "b/"]),
        "another method": make_zip(packed, tmp_path / "bz.zip", zipfile.ZIP_BZIP2),
        "expands to over": make_zip(packed, tmp_path / "bomb.zip", zipfile.ZIP_DEFLATED),
    }
    monkeypatch.setattr(zip_files, "SMALL_BYTES", 0)
    monkeypatch.setattr(zip_files, "MAX_EXPANSION", 1)
    for words, archive in archives.items():
        with pytest.raises(DataError, match=words):
            Store(archive)
    frame = Store(str(packed)).read(0, 0, "img").tobytes()
    (tmp_path / "damaged.zip").write_bytes(whole.replace(frame, frame[::-1]))
    with pytest.raises(DataError, match="checksum mismatch"):
        Store(str(tmp_path / "damaged.zip")).read(0, 0, "img")


@pytest.mark.slow
@pytest.mark.parametrize("reader", ["open", "pickled", "files closed", "overwritten in place"])
def test_a_store_that_is_packed_anew_is_followed(packed, source, tmp_path, monkeypatch, reader):
    if reader == "files closed":
        monkeypatch.setattr(fetch, "MAX_OPEN_FILES", 1)
    store = Store(str(packed))
    batch = read_batch(store)
    chunk = store.chunk(0, "img")
    if reader == "overwritten in place":
        pack_train(source, tmp_path / "new.zarr", split=reverse_videos(source))
        shutil.copytree(tmp_path / "new.zarr", packed, dirs_exist_ok=True)
    else:
        pack_train(source, packed, split=reverse_videos(source), force=True)
    if reader == "pickled":
        store = pickle.loads(pickle.dumps(store))
    assert (read_batch(store) == batch).all() and store.chunk(0, "img") == chunk
    assert Store(str(packed)).chunk(0, "img") != chunk


@pytest.mark.slow
def test_a_single_file_or_a_remote_store_that_is_packed_anew_is_followed(packed, source, tmp_path):
    memory = fsspec.filesystem("memory")
    pack_train(source, tmp_path / "t.h5", container="hdf5")
    pack_train(source, "memory://anew/t.zarr")
    urls = [make_zip(packed, tmp_path / "t.zip"), str(tmp_path / "t.h5"), "memory://anew/t.zarr"]
    stores = [Store(url) for url in urls] + [Store(urls[-1], tmp_path / "cache", cache_bytes=1)]
    batches = [read_batch(store) for store in stores]
    options = {"split": reverse_videos(source), "force": True}
    pack_train(source, packed, **options)
    make_zip(packed, tmp_path / "t.zip")
    pack_train(source, tmp_path / "t.h5", container="hdf5", **options)
    pack_train(source, "memory://anew/t.zarr", **options)
    for store, batch in zip(stores, batches, strict=True):
        assert (read_batch(store) == batch).all()
    memory.rm("/anew", recursive=True)


@pytest.mark.slow
def test_the_same_frames_stay_readable(packed, source, tmp_path, monkeypatch):
    monkeypatch.chdir(packed.parent)
    store = Store(packed.name)
    expected = read_batch(store)
    monkeypatch.chdir(tmp_path)
    root = json.loads((packed / "zarr.json").read_text())
    (packed / "zarr.json").write_text(json.dumps(root, indent=1))  # as when features are added
    np.testing.assert_array_equal(read_batch(store), expected)
    pack_train(source, packed, force=True)
    np.testing.assert_array_equal(read_batch(pickle.loads(pickle.dumps(store))), expected)
    shutil.rmtree(packed)
    with pytest.raises(DataError, match="was removed or damaged while it was open"):
        read_batch(store)


@pytest.mark.slow
def test_stores_work_without_what_windows_lacks(packed, source, tmp_path, monkeypatch):
    expected = Store(str(packed))
    frames = read_batch(expected)
    image = VideoDataset(packed)[3]["img"].clone()
    for name in ("preadv", "pread", "pwrite"):
        monkeypatch.delattr(os, name, raising=False)
    for name in ("MAP_PRIVATE", "MAP_ANONYMOUS", "MADV_HUGEPAGE"):
        monkeypatch.delattr(mmap, name, raising=False)
    monkeypatch.delattr(signal, "SIGXCPU", raising=False)
    monkeypatch.setitem(sys.modules, "resource", None)
    monkeypatch.setattr("vsodpipe.runtime.locks._IS_WINDOWS", True)
    fetch._raise_open_file_limit.cache_clear()
    monkeypatch.setattr(store_cache, "PART_BYTES", 1000)
    pack_train(source, tmp_path / "w.zarr", compression="lossless")
    pack_train(source, tmp_path / "w.h5", container="hdf5")
    urls = [packed, tmp_path / "w.zarr", tmp_path / "w.h5", make_zip(packed, tmp_path / "w.zip")]
    with serve_folder(packed.parent) as (url, _), ThreadPoolExecutor(4) as pool:
        stores = [Store(f"{url}/t.zarr", tmp_path / "cache"), *(Store(str(url)) for url in urls)]
        for store in stores:
            for result in pool.map(read_batch, [store] * 16):
                np.testing.assert_array_equal(result, frames)
    assert VideoDataset(packed)[3]["img"].equal(image)
