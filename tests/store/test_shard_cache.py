"""The cache of remote shards: size limit, sharing, retries, and unchanged samples."""

import os
import pickle
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import fsspec
import pytest
import torch
from fsspec.implementations.memory import MemoryFileSystem

from helpers.stores import open_reader
from helpers.systems import IS_WINDOWS
from vsodpipe.errors import DataError, RemoteError
from vsodpipe.io.remote import retries
from vsodpipe.manifest.source import Source
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.pack import job as pack_job
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import cache as store_cache
from vsodpipe.store.cache import ShardCache
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream import loader

URL = "memory://bucket/file{}"


def fetch_file(cache: ShardCache, url: str, tag: str = "") -> Path:
    return cache.fetch_file(url, tag, lambda *_: tag)


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Five remote files of 1000 bytes, and a list with the path of every request."""
    system = fsspec.filesystem("memory")
    asked = []
    for number in range(5):
        system.pipe(URL.format(number), bytes([number]) * 1000)
    real = MemoryFileSystem.cat_file

    def counted(self: MemoryFileSystem, path: str, **options: int) -> bytes:
        asked.append(path)
        data: bytes = real(self, path, **options)
        return data

    monkeypatch.setattr(MemoryFileSystem, "cat_file", counted)
    monkeypatch.setattr(retries, "FIRST_WAIT", 0.0)
    yield asked
    system.rm("memory://bucket", recursive=True)


def test_a_file_is_fetched_once_in_parts(
    bucket: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_cache, "PART_BYTES", 300)
    cache = ShardCache(tmp_path / "c", 10_000)
    threads = [threading.Thread(target=fetch_file, args=(cache, URL.format(3))) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert fetch_file(cache, URL.format(3)).read_bytes() == bytes([3]) * 1000
    assert len(bucket) == 4, "expected four requests in total"
    again = pickle.loads(pickle.dumps(cache))
    assert fetch_file(again, URL.format(3)).stat().st_size == 1000 and len(bucket) == 4
    fetch_file(cache, URL.format(3), "another store under this name")
    assert len(bucket) == 8


def test_caches_in_one_folder_share_a_download(bucket: list[str], tmp_path: Path) -> None:
    """Like processes, these caches have only the folder in common."""
    start = threading.Barrier(8)

    def fetch() -> None:
        start.wait()
        fetch_file(ShardCache(tmp_path / "c", 10_000), URL.format(3))

    threads = [threading.Thread(target=fetch) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(bucket) == 1 and len(list((tmp_path / "c").glob("*.shard*"))) == 1


def test_the_least_recently_used_file_is_deleted_but_stays_readable(
    bucket: list[str], tmp_path: Path
) -> None:
    cache = ShardCache(tmp_path, 3000)
    paths = [fetch_file(cache, URL.format(n)) for n in range(3)]
    for age, path in zip((30, 10, 20), paths, strict=True):
        os.utime(path, (0, path.stat().st_mtime - age))
    with open(paths[0], "rb") as opened:
        fetch_file(cache, URL.format(3))
        # Windows deletes no open file, so the next oldest goes
        assert [p for p in paths if not p.exists()] == [paths[2 if IS_WINDOWS else 0]]
        assert opened.read() == bytes(1000)
    assert sum(f.stat().st_size for f in tmp_path.iterdir()) == 3000
    assert fetch_file(cache, URL.format(0)).read_bytes() == bytes(1000)
    assert sum(f.stat().st_size for f in tmp_path.iterdir()) == 3000


def test_failures_are_retried_and_the_last_one_reported(
    bucket: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = MemoryFileSystem.cat_file
    failures = [4]

    def flaky(self: MemoryFileSystem, path: str, **options: int) -> bytes:
        failures[0] -= 1
        if failures[0] >= 0:
            raise ConnectionResetError("reset by peer")
        data: bytes = real(self, path, **options)
        return data

    monkeypatch.setattr(MemoryFileSystem, "cat_file", flaky)
    cache = ShardCache(tmp_path, 3000)
    assert fetch_file(cache, URL.format(1)).read_bytes() == bytes([1]) * 1000
    failures[0] = 99
    with pytest.raises(RemoteError, match="file2: cannot be read after 8 attempts: reset by peer"):
        fetch_file(cache, URL.format(2))
    assert failures[0] == 99 - 8
    with pytest.raises(DataError, match="no such file"):
        fetch_file(cache, URL.format(7))
    assert [f.suffix for f in tmp_path.iterdir()] == [".shard"], "partial files are left"


@pytest.mark.parametrize("cached", [True, False])
def test_a_remote_store_gives_the_samples_of_the_local_one(
    source: Source,
    tmp_path: Path,
    quiet: Reporter,
    cached: bool,
    caplog: pytest.LogCaptureFixture,
) -> None:
    target = Path(source.root) / "TINY_train.zarr"
    pack_job.pack(Dataset.from_name(source, "TINY_train"), target, PackSettings((48, 64)), quiet)
    system = fsspec.filesystem("memory")
    system.put(str(target), "memory://far/TINY_train.zarr", recursive=True)
    data = Data(datasets=("TINY_train",), source="store", size=(48, 64), clip=2, window=1)
    stage = Stage(name="t", network=None, data=data, batch=2)
    folder = tmp_path / "cache"
    far = replace(source, root="memory://far")
    try:
        reader = open_reader(far, "TINY_train", "store", cache=folder if cached else None)
        remote = loader.Clips([reader], stage)
        near = loader.Clips([open_reader(source, "TINY_train", "store")], stage)
        found = list(loader.loader(remote, 1, 0, 2))
        for a, b in zip(loader.loader(near, 1, 0, 0), found, strict=True):
            assert all(torch.equal(a[key], b[key]) for key in ("img", "gt", "flow"))
            assert a["key"] == b["key"]
        assert folder.is_dir() == cached and not caplog.records
        small = {"cache": folder if cached else None, "cache_bytes": 1000}
        loader.Clips([open_reader(far, "TINY_train", "store", **small)], stage)
        said = ["smaller than three windows" in record.getMessage() for record in caplog.records]
        assert said == [True] * cached
    finally:
        system.rm("memory://far", recursive=True)
    unset = loader.Clips([reader], replace(stage, data=replace(data, window=None)))
    assert unset.shard_window.size == 8 and near.shard_window.size == 1


@pytest.mark.skipif(IS_WINDOWS, reason="has no umask")
def test_a_group_can_share_the_cache(bucket, tmp_path):
    umask = os.umask(0o002)
    try:
        file = fetch_file(ShardCache(tmp_path / "cache", 5000), URL.format(0))
    finally:
        os.umask(umask)
    assert file.stat().st_mode & 0o777 == 0o664
