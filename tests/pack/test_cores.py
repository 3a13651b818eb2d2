"""The commands that work on many frames use all cores, and write the same bytes with any number."""

import threading
from pathlib import Path

import pytest

from helpers.slow import slow_except
from helpers.stores import pack_train, use_small_shards
from helpers.videos import read_store, render_shot, write_file
from vsodpipe import commands
from vsodpipe.io.video import video_index
from vsodpipe.pack.maintenance import check
from vsodpipe.pack.sources.dataset import file_rows
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


@pytest.fixture
def clips(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    use_small_shards(monkeypatch)
    for seed in range(2):
        write_file(f"clips/{seed}.mp4", render_shot(seed, 11))


def read_files(folder, pattern):
    files = sorted(Path(folder).rglob(pattern))
    assert files
    return [(file.relative_to(folder), file.read_bytes()) for file in files]


@pytest.mark.slow
@pytest.mark.parametrize("compression", slow_except(["raw"], ["raw", "video"]))
def test_a_store_does_not_depend_on_the_cores(clips, monkeypatch, compression):
    options = {"engine": "dis", "preset": "ultrafast", "size": "32x40", "compression": compression}
    for cores in (1, 16):
        monkeypatch.setattr("vsodpipe.runtime.cores._read_core_limit", lambda n=cores: n)
        commands.pack("clips", out=f"{cores}.zarr", quiet=True, **options)
    assert read_store("1.zarr") == read_store("16.zarr")


@pytest.mark.slow
def test_files_do_not_depend_on_the_cores(clips, monkeypatch):
    commands.pack("clips", out="a.zarr", size="32x40", quiet=True)
    checks = []
    for cores in (1, 16):
        monkeypatch.setattr("vsodpipe.runtime.cores._read_core_limit", lambda n=cores: n)
        options = {"engine": "dis", "format": "flo", "gap": 2, "direction": "both"}
        commands.flow("clips", out=f"{cores}/flow", quiet=True, **options)
        checks.append(commands.store("a.zarr", check=True, quiet=True))
        commands.import_("toy", "clips", own=True, data=f"{cores}/imported", quiet=True)
        commands.unpack("a.zarr", out=f"{cores}/frames", quiet=True)
    assert checks[0] == checks[1]
    for pattern in ("*.flo", "*.png", "*.jpg"):
        assert read_files("1", pattern) == read_files("16", pattern)


def test_threads_work_on_several_shards_at_once(source, tmp_path, monkeypatch):
    monkeypatch.setattr("vsodpipe.runtime.cores._read_core_limit", lambda: 16)
    use_small_shards(monkeypatch, frames=2)
    together = threading.Barrier(6, timeout=60)
    waiting = threading.Semaphore(6)
    read_row = file_rows.FileRows._read_row

    def meet_and_read(*arguments):
        if waiting.acquire(blocking=False):
            together.wait()
        return read_row(*arguments)

    monkeypatch.setattr(file_rows.FileRows, "_read_row", meet_and_read)
    assert pack_train(source, tmp_path / "a.zarr").shards > 3


def test_threads_check_one_video_together(clips, monkeypatch):
    commands.pack("clips/0.mp4", out="a.zarr", size="32x40", quiet=True)
    monkeypatch.setattr("vsodpipe.runtime.cores._read_core_limit", lambda: 16)
    monkeypatch.setattr(check, "FRAMES_PER_TASK", 3)
    together = threading.Barrier(4, timeout=60)
    check_frames = check._check_frames

    def meet_and_check(*arguments):
        together.wait()
        return check_frames(*arguments)

    monkeypatch.setattr(check, "_check_frames", meet_and_check)
    result, _ = check.check_store(Store("a.zarr"), Path("datasets"), Reporter(quiet=True))
    assert (result.chunks, result.sources, result.faults) == (11, 1, [])


def test_a_video_is_opened_once_for_all_its_shards(clips, monkeypatch):
    opened = []
    decode_from = video_index._decode_from
    monkeypatch.setattr(
        video_index, "_decode_from", lambda *given: opened.append(given) or decode_from(*given)
    )
    video_index._open_decoders.trim()
    commands.pack("clips/0.mp4", out="a.zarr", size="32x40", quiet=True)
    assert len(opened) == 1 and not video_index._open_decoders._decoders
