"""The reader: the same frames from every source, and detection of damage."""

import gc
import multiprocessing
import os
import pickle
import weakref
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import fsspec
import numpy as np
import pytest

from helpers.stores import ORDER, pack_train, read_batch, serve_folder
from helpers.systems import IS_WINDOWS, needs_posix
from vsodpipe.errors import DataError, RemoteError
from vsodpipe.io import remote
from vsodpipe.io.remote import retries
from vsodpipe.manifest.source import Source
from vsodpipe.store import fetch, reader, shards


def in_child(method: str, opened: reader.Store) -> np.ndarray:
    """Read a batch in a forked or spawned process."""
    context = multiprocessing.get_context(method)
    with ProcessPoolExecutor(1, mp_context=context) as pool:
        return pool.submit(read_batch, opened).result(timeout=240)


def test_a_batch_is_its_frames(packed: Path) -> None:
    opened = reader.Store(str(packed))
    for key in opened.arrays:
        expected = [opened.read(int(i >= 5), i - 5 * int(i >= 5), key) for i in ORDER]
        np.testing.assert_array_equal(read_batch(opened, key), np.stack(expected))


def test_slots_may_be_views_of_a_larger_batch(packed: Path) -> None:
    opened = reader.Store(str(packed))
    large = np.zeros((2 * len(ORDER), 32, 40, 3), np.uint8)
    opened.read_into(ORDER, "img", large[::2])
    np.testing.assert_array_equal(large[::2], read_batch(opened))
    assert not large[1::2].any()
    with pytest.raises(ValueError, match="expected uint8"):
        opened.read_into([0], "img", np.empty((1, 32, 40), np.uint8))
    with pytest.raises(IndexError, match="frames from 0 to 8"):
        opened.read_into([9], "img", large[:1])
    with pytest.raises(IndexError, match="ball has 5 frames"):
        opened.read(0, 5, "img")


@pytest.mark.slow
@pytest.mark.parametrize("method", [pytest.param("fork", marks=needs_posix("fork")), "spawn"])
def test_it_pickles_and_forks(packed: Path, method: str) -> None:
    opened = reader.Store(str(packed))
    expected = read_batch(opened).tobytes()
    assert read_batch(pickle.loads(pickle.dumps(opened))).tobytes() == expected
    assert in_child(method, opened).tobytes() == expected


@needs_posix("preadv")
def test_adjacent_frames_are_read_at_once(packed: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    opened = reader.Store(str(packed))
    calls = []
    real = os.preadv

    def counted(file: int, slots: list[memoryview], start: int) -> int:
        calls.append(len(slots))
        return real(file, slots, start)

    monkeypatch.setattr(os, "preadv", counted)
    opened.read_clip(0, [0, 1, 2, 3], "img")
    assert calls == [1, 4], "expected the index and then all frames"
    read_batch(opened)
    assert sorted(calls[2:]) == [1] * (2 + 5) + [2], "expected two indices and six runs"


@pytest.mark.parametrize("most", [1, 1000, 3 * 32 * 40, 5000])
@needs_posix("preadv")
def test_a_read_may_be_short(packed: Path, monkeypatch: pytest.MonkeyPatch, most: int) -> None:
    opened = reader.Store(str(packed))
    want = opened.read_clip(0, [0, 1, 2, 3, 4], "img")
    real = os.preadv

    def short(file: int, slots: list[memoryview], start: int) -> int:
        flat = slots[0].cast("B")
        if len(flat) > most:
            return real(file, [flat[:most]], start)
        return real(file, [flat, *(slot.cast("B")[:1] for slot in slots[1:2])], start)

    monkeypatch.setattr(os, "preadv", short)
    np.testing.assert_array_equal(opened.read_clip(0, [0, 1, 2, 3, 4], "img"), want)


@pytest.mark.parametrize(
    "name", ["img/c/1/0/0/0", "gt/c/0/0/0", "video_offset/c/0", "img/c/2/0/0/0"]
)
@pytest.mark.parametrize("damage", ["missing", "short", "flipped", "index"])
def test_damage_is_noticed(packed: Path, name: str, damage: str) -> None:
    file = packed / name
    data = bytearray(file.read_bytes())
    if damage == "missing":
        file.unlink()
    elif damage == "short":
        file.write_bytes(data[:-30])
    else:
        data[-10 if damage == "index" else 5] ^= 4
        file.write_bytes(data)
    with pytest.raises(DataError, match=r"t\.zarr/.*([Cc]opy|cannot be read)") as caught:
        opened = reader.Store(str(packed))
        for key in opened.arrays:
            opened.read_clip(0, range(5), key)
            opened.read_clip(1, range(4), key)
    assert "\n" not in str(caught.value)


def test_a_file_that_goes_away_while_reading(packed: Path) -> None:
    opened = reader.Store(str(packed))
    (packed / "img/c/0/0/0/0").unlink()
    with pytest.raises(DataError, match="cannot be read: No such file"):
        opened.read(0, 0, "img")


def test_a_low_limit_of_open_files_is_raised(packed: Path) -> None:
    resource = pytest.importorskip("resource", reason="not on this system")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))  # as on macOS
    try:
        fetch._raise_open_file_limit.cache_clear()
        reader.Store(str(packed))
        assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] != 256 or hard == 256
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_memory(packed: Path) -> None:
    system = fsspec.filesystem("memory")
    system.put(str(packed), "/reader/t.zarr", recursive=True)
    opened = reader.Store("memory://reader/t.zarr")
    local = reader.Store(str(packed))
    for key in local.arrays:
        np.testing.assert_array_equal(read_batch(opened, key), read_batch(local, key))
    system.rm("/reader/t.zarr/img/c/0/0/0/0")
    with pytest.raises(DataError, match="no such file"):
        reader.Store("memory://reader/t.zarr").read(0, 0, "img")


def test_http_fetches_what_it_needs(packed: Path) -> None:
    pytest.importorskip("aiohttp", reason="aiohttp is not installed")
    local = reader.Store(str(packed))
    with serve_folder(packed.parent) as (url, asked):
        opened = reader.Store(f"{url}/t.zarr")
        assert len(asked) == 8 + len(opened.arrays), "the journal twice, the root and the tables"
        asked.clear()
        np.testing.assert_array_equal(read_batch(opened), read_batch(local))
        assert all(wanted for _, wanted in asked)
        assert len(asked) == 3 + 6, "expected one request per index and per run of frames"
        again = pickle.loads(pickle.dumps(opened))
        np.testing.assert_array_equal(read_batch(again, "gt"), read_batch(local, "gt"))
        start = "spawn" if IS_WINDOWS else "fork"
        np.testing.assert_array_equal(in_child(start, opened), read_batch(local))
        (packed / "img/c/0/0/0/0").unlink()
        with pytest.raises(DataError, match=r"img/c/0/0/0/0: no such file"):
            opened.read(0, 1, "img")
        with pytest.raises(DataError, match="not a store"):
            reader.Store(f"{url}/none.zarr")


@pytest.mark.slow
@needs_posix("fork")
def test_a_forked_process_keeps_the_connections_of_its_parent() -> None:
    """Closing them would also close them for the parent, which would wait forever."""
    pytest.importorskip("aiohttp", reason="aiohttp is not installed")
    of_parent = weakref.ref(remote.open_filesystem("http://127.0.0.1/a")[0])

    def child() -> None:
        remote.open_filesystem("http://127.0.0.1/b")  # fsspec forgets those of the parent
        gc.collect()
        os._exit(0 if of_parent() else 1)

    process = multiprocessing.get_context("fork").Process(target=child)
    process.start()
    process.join()
    assert process.exitcode == 0


@pytest.mark.slow
@pytest.mark.parametrize("name", ["t.zarr", "t.h5"])
def test_a_server_that_only_sends_whole_files(
    packed: Path, source: Source, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    if name == "t.h5":
        pack_train(source, packed.with_name(name), container="hdf5", size=(32, 40))
    local = reader.Store(str(packed.with_name(name)))
    with serve_folder(packed.parent, ranges=False) as (url, asked):
        store = reader.Store(f"{url}/{name}")
        for frame in (3, 0, 4):
            for key in ("img", "gt"):
                np.testing.assert_array_equal(store.read(0, frame, key), local.read(0, frame, key))
    shards = [path for path, _ in asked if "/img/c/0/" in path]
    assert len(shards) <= 3, "a shard is downloaded for each frame"
    assert "its server sends whole files" in caplog.text


def test_a_missing_package_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise ImportError("HTTPFileSystem requires aiohttp")

    monkeypatch.setattr("fsspec.core.url_to_fs", fail)
    with pytest.raises(DataError, match=r"pip install 'vsodpipe\[remote\]'"):
        reader.Store("https://example.org/t.zarr")


def test_all_arrays_of_a_batch_are_requested_at_once(
    packed: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = fsspec.filesystem("memory")
    target.put(str(packed), "/at_once/t.zarr", recursive=True)
    opened = reader.Store("memory://at_once/t.zarr")
    local = reader.Store(str(packed))
    calls = []
    real = type(target).cat_ranges

    def counted(self: object, paths: list[str], *args: object, **options: object) -> list[bytes]:
        calls.append(len(paths))
        return real(self, paths, *args, **options)

    monkeypatch.setattr(type(target), "cat_ranges", counted)
    outs = {}
    for key in ("img", "gt"):
        shape, dtype = opened.frame_shape(key)
        outs[key] = np.empty((len(ORDER), *shape), dtype)
    opened.read_arrays(ORDER, outs)
    assert calls == [2 * 3, 2 * 6], "expected the indices of three shards, then runs of frames"
    for key, out in outs.items():
        np.testing.assert_array_equal(out, read_batch(local, key))


def test_a_cache_keeps_whole_shards_and_its_limit(packed: Path, tmp_path: Path) -> None:
    pytest.importorskip("aiohttp", reason="aiohttp is not installed")
    local = reader.Store(str(packed))
    cache = tmp_path / "cache"
    shard = (packed / "img/c/0/0/0/0").stat().st_size
    with serve_folder(packed.parent) as (url, asked):
        opened = reader.Store(f"{url}/t.zarr", cache=cache, cache_bytes=2 * shard)
        asked.clear()
        opened.prefetch([0, 1, 5], ["img"])
        found = opened.read_clip(0, [0, 4], "img")
        np.testing.assert_array_equal(found, local.read_clip(0, [0, 4], "img"))
        files = [path.split("/c/")[1] for path, _ in asked]
        assert sorted(files) == ["0/0/0/0", "1/0/0/0"], "expected each shard once"
        np.testing.assert_array_equal(read_batch(opened), read_batch(local))
        kept = sum(file.stat().st_size for file in cache.iterdir())
        assert kept <= 2 * shard
        assert not [file for file in cache.iterdir() if "partial" in file.name]


def test_indices() -> None:
    data = shards.build_shard([b"abc", None, b"de"], 4)
    index = shards.parse_index(data[-shards.count_index_bytes(4) :], "x", len(data))
    assert index.tolist() == [[0, 3], [2**64 - 1] * 2, [3, 2], [2**64 - 1] * 2]
    wrong = bytearray(data[-shards.count_index_bytes(4) :])
    wrong[0] = 200
    wrong[-4:] = shards.crc32c(bytes(wrong[:-4])).to_bytes(4, "little")
    with pytest.raises(DataError, match="points outside"):
        shards.parse_index(bytes(wrong), "x", len(data))


def test_failed_requests_are_repeated(packed: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    system = fsspec.filesystem("memory")
    failures = [3]
    system.put(str(packed), "/again/t.zarr", recursive=True)
    opened = reader.Store("memory://again/t.zarr")
    monkeypatch.setattr(retries, "FIRST_WAIT", 0.001)
    real = type(system).cat_file

    def fails(*arguments: object, **options: object) -> bytes:
        if failures[0]:
            failures[0] -= 1
            raise OSError("503 busy")
        return bytes(real(*arguments, **options))

    monkeypatch.setattr(type(system), "cat_file", fails)
    np.testing.assert_array_equal(read_batch(opened), read_batch(reader.Store(str(packed))))
    assert failures == [0]
    failures[0] = 10**6
    with pytest.raises(RemoteError, match="after 8 attempts: 503 busy"):
        opened.read(0, 0, "img")


def test_a_chunk_is_verified_although_its_frame_was_read_before(packed):
    store = reader.Store(str(packed))
    store.read(0, 0, "img")
    with open(packed / "img/c/0/0/0/0", "r+b") as shard:
        shard.write(b"damage")
    with pytest.raises(DataError, match="checksum mismatch"):
        store.chunk(0, "img")


def test_a_frame_is_verified_although_its_neighbours_were_read_before(packed):
    store = reader.Store(str(packed))
    store.read_clip(0, [0, 2], "img")
    with open(packed / "img/c/0/0/0/0", "r+b") as shard:
        shard.seek(len(store.chunk(0, "img")))
        shard.write(b"damage")
    with pytest.raises(DataError, match="checksum mismatch"):
        store.read(0, 1, "img")
