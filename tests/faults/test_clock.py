"""Wrong clocks and files from the future do not confuse old and new results.

Commands under such a clock are in test_faults.py.
"""

import os
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import fsspec
import numpy as np
import pytest

from vsodpipe.io import images
from vsodpipe.io.files import remove, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint
from vsodpipe.predict import manifest_maps
from vsodpipe.report import scores as report_scores
from vsodpipe.runtime import locks, progress
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import evaluate, match_maps
from vsodpipe.score import frames as score_frames
from vsodpipe.score import saved as saved_scores
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.store import cache as store_cache

DAY = 86_400.0


@dataclass
class Clock:
    """Offset of `time.time` from the real time."""

    ahead: float = 0.0


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    made, real = Clock(), time.time
    monkeypatch.setattr(time, "time", lambda: real() + 3600 * made.ahead)
    return made


@pytest.fixture
def mapped(source: Source, tmp_path: Path) -> Path:
    """A run with random maps for TINY_test."""
    run = tmp_path / "run"
    write_bytes(run / "run.json", b"{}")
    chance = np.random.default_rng(0)
    (video,) = source.split("TINY_test").videos
    for frame in video.frames:
        noise = chance.integers(0, 256, video.size, np.uint8)
        file = run / "maps/TINY_test" / video.name / f"{frame.name}.png"
        write_bytes(file, images.encode_png(noise))
    return run


def mae(run: Path, source: Source, quiet: Reporter, *, saved: bool = True) -> float:
    """Return the MAE of a run's maps, from the saved scores or computed again."""
    found = match_maps.find_folders([run / "maps"], [source])
    scores = report_scores.load_or_evaluate if saved else evaluate.evaluate
    result = scores(found, EvalOptions(workers=1), quiet)
    return float(result["methods"]["run"]["datasets"]["TINY_test"]["total"]["mae"])


def score(run: Path, source: Source, quiet: Reporter) -> None:
    """Score the maps like `vsodpipe eval`."""
    found = evaluate.evaluate(
        match_maps.find_folders([run / "maps"], [source]), EvalOptions(workers=1), quiet
    )
    assert saved_scores.save(found) == [run / "scores.json"]


@pytest.mark.slow
def test_a_map_that_changes_while_it_is_scored(
    mapped: Path, source: Source, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The scores of the old map are written after the new one appears."""
    real, file = score_frames.run, next(mapped.rglob("*.png"))

    def late(todo: list[score_frames.FrameToScore], workers: int) -> Iterator[object]:
        yield from real(todo, workers)
        write_bytes(file, images.encode_png(np.zeros_like(images.read_map(file))))

    score(mapped, source, quiet)
    assert mae(mapped, source, quiet) == mae(mapped, source, quiet, saved=False)
    monkeypatch.setattr(score_frames, "run", late)
    score(mapped, source, quiet)
    monkeypatch.setattr(score_frames, "run", real)
    assert mae(mapped, source, quiet) == mae(mapped, source, quiet, saved=False)


@pytest.mark.slow
def test_new_maps_are_not_shown_with_old_scores_of_the_future(
    mapped: Path, saved: checkpoint.Checkpoint, source: Source, quiet: Reporter
) -> None:
    score(mapped, source, quiet)
    old = mae(mapped, source, quiet)
    later = time.time() + DAY  # then the clock is corrected
    os.utime(mapped / "scores.json", (later, later))
    assert mae(mapped, source, quiet) == old
    remove(mapped / "maps")
    manifest_maps.predict(saved, source, ["TINY_test"], mapped / "maps", "cpu", quiet)
    assert not (mapped / "scores.json").exists()
    assert mae(mapped, source, quiet) == mae(mapped, source, quiet, saved=False) != old
    score(mapped, source, quiet)
    manifest_maps.predict(saved, source, ["TINY_test"], mapped / "maps", "cpu", quiet)
    assert (mapped / "scores.json").is_file(), "unchanged maps were made again"


def test_files_being_downloaded_are_not_deleted(tmp_path: Path, clock: Clock) -> None:
    """Partial files of killed processes are recognised by their age, but the clock may jump."""
    fsspec.filesystem("memory").pipe("memory://clock/file", bytes(1000))
    cache = store_cache.ShardCache(tmp_path, 10_000)
    old, new, busy = (tmp_path / f"x.shard{name}.partial" for name in "012")
    for file, age in ((old, -DAY), (new, DAY), (busy, 0.0)):
        file.write_bytes(bytes(10))
        os.utime(file, (time.time() - age,) * 2)
    clock.ahead = 2
    with locks.hold_lock(busy):
        cache.fetch_file("memory://clock/file", "first", lambda *_: "first")
        assert sorted(tmp_path.glob("*.partial")) == [busy]
    cache.fetch_file("memory://clock/file", "again", lambda *_: "again")
    assert not list(tmp_path.glob("*.partial"))


def test_jobs_never_end_before_they_start(tmp_path: Path, clock: Clock) -> None:
    pytest.importorskip("starlette", reason="the extra serve is not installed")
    from vsodpipe.service.jobs import requests
    from vsodpipe.service.jobs.queue import Queue
    from vsodpipe.service.server.settings import Settings

    home = Settings(tmp_path / "datasets", tmp_path / "runs", tmp_path / "manifests")
    queue = Queue(tmp_path / "jobs.sqlite")
    asked = requests.validate_request("flow", {"names": ["TINY_train"], "engine": "dis"}, home)
    numbers = []
    for hours in (0.0, -5.0):
        clock.ahead = hours
        numbers.append(int(queue.submit(asked)[0]["id"]))
        clock.ahead = hours - 1
        queue.begin(numbers[-1])
        clock.ahead = hours - 2
        queue.end(numbers[-1], "done", 0)
        job = queue.get(numbers[-1])
        assert job["created"] == job["started"] == job["ended"]
    assert [job["id"] for job in queue.list_jobs(None, 9, None)] == numbers[::-1], (
        "jobs are not in numerical order"
    )
    queue.close()


def test_progress_bars_ignore_clock_changes(
    clock: Clock, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "LONG_SECONDS", 0.0)
    with Reporter().task("flow", 3, "frame") as counter:
        for _ in range(3):
            clock.ahead -= 24
            counter.advance()
    said = capsys.readouterr().err
    assert "3/3 frames" in said and "-" not in said
