"""Several jobs compute the flow of one dataset, with locks and with locks that do nothing."""

import os
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count

import numpy as np
import pytest

from faults.world import differences, tree
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import pairwise
from vsodpipe.flows.compute import compute_video, sharing, video_plan
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output import raw
from vsodpipe.io import images
from vsodpipe.io.files import lock_path, write_bytes
from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter

LENGTHS = {"a": 7, "b": 3, "c": 5}
FRAMES = sum(LENGTHS.values())
NESTED = "S/{video}/RGB/{number:05d}.png"
FLAT = "S/RGB/{video}_{number:05d}.png"


class Job(Reporter):
    """An engine and its reporter. `events` maps the number of a pair to what happens before it."""

    fingerprint = {"engine": "difference"}

    def __init__(self, events=None, on_wait=lambda: None):
        super().__init__(quiet=True)
        self.events = events or {}
        self.on_wait = on_wait
        self.pairs = 0

    def clip(self, frames, direction="forward", gap=1):
        def flow(source, target):
            self.events.get(self.pairs, lambda: None)()
            self.pairs += 1
            return (target[..., :2] - source[..., 1:].astype(np.float32)) / 50

        return pairwise(flow, frames, direction, gap, least=1)

    def say(self, text):
        if text.startswith("waiting for"):
            self.on_wait()

    @contextmanager
    def task(self, *arguments):
        with super().task(*arguments) as self.counter:
            yield self.counter

    def run(self, dataset, force=False, **options):
        options = FlowOptions(**options)
        return flow_job.compute_dataset_flow(dataset, self, options, self, force=force)


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(compute_video, "CHECKPOINT_PAIRS", 2)
    monkeypatch.setattr(raw, "SHARD_BYTES", 4 * 8 * 12 * 4)  # of 4 frames
    monkeypatch.setattr(sharing, "RETRY_SECONDS", 0.001)
    monkeypatch.setattr(sharing, "PROGRESS_SECONDS", 0)


@pytest.fixture
def no_locks(monkeypatch):
    monkeypatch.setattr(locks, "_acquire_lock", lambda path, wait: lambda: None)


def write_dataset(root, layout=NESTED, lengths=LENGTHS):
    rng = np.random.default_rng(0)
    for video, length in lengths.items():
        for number in range(length):
            image = images.encode_png(rng.integers(0, 255, (8, 12, 3), np.uint8))
            write_bytes(root / layout.format(video=video, number=number), image)
    return catalogue.find("S", root)


def compute_alone(tmp_path, layout=NESTED, lengths=LENGTHS, **options):
    dataset = write_dataset(tmp_path / "alone", layout, lengths)
    Job().run(dataset, **options)
    return tree(dataset.root)


def interrupt():
    raise KeyboardInterrupt


def test_a_held_video_comes_last_and_continues_after_its_job_has_died(tmp_path):
    dataset = write_dataset(tmp_path)
    with pytest.raises(KeyboardInterrupt):
        Job({5: interrupt}).run(dataset)
    progress = []
    with ExitStack() as holder:
        holder.enter_context(lock_path(dataset.root / "a/FLOW"))
        job = Job(on_wait=lambda: (progress.append(job.counter.done), holder.close()))
        summary = job.run(dataset)
    assert progress == [4 + 3 + 5]
    assert (job.pairs, summary.computed, job.counter.done) == (FRAMES - 4, FRAMES - 4, FRAMES)
    assert differences(tree(dataset.root), compute_alone(tmp_path)) == []


def test_the_flow_of_other_jobs_is_counted_but_not_read(tmp_path, monkeypatch):
    dataset = write_dataset(tmp_path)
    monkeypatch.setattr(video_plan, "is_intact", lambda *_, **__: pytest.fail("reads the flow"))
    progress = []

    def run_other_job():
        with pytest.raises(KeyboardInterrupt):
            Job(on_wait=interrupt).run(dataset)

    job = Job({1: run_other_job, 4: lambda: progress.append(job.counter.done)})
    summary = job.run(dataset)
    assert progress == [4 + 3 + 5]
    assert (summary.computed, summary.kept, job.counter.done) == (7, 2, FRAMES)


def test_a_late_job_reads_only_flow_that_is_newer_than_its_record(tmp_path, monkeypatch):
    dataset = write_dataset(tmp_path)
    with pytest.raises(KeyboardInterrupt):
        Job({FRAMES - 1: interrupt}).run(dataset)
    for video, seconds in {"a": 60, "b": -60}.items():
        os.utime(dataset.root / video / "FLOW/flow.json", (time.time() + seconds,) * 2)
    read = []
    monkeypatch.setattr(video_plan, "is_intact", lambda v, *_, **__: not read.append(v.name))
    assert Job().run(dataset).kept == 2 and read == ["b"]


@pytest.mark.parametrize("layout", [NESTED, FLAT])
def test_without_locks_a_job_survives_one_that_takes_its_draft_and_dies(tmp_path, no_locks, layout):
    dataset = write_dataset(tmp_path, layout)

    def run_other_job():
        with pytest.raises(KeyboardInterrupt):
            Job({3 + 5 + 3: interrupt}).run(dataset)

    Job({3: run_other_job}).run(dataset)
    assert differences(tree(dataset.root), compute_alone(tmp_path, layout)) == []


def test_without_locks_a_chosen_folder_keeps_the_video_that_is_finished_first(tmp_path, no_locks):
    root = write_dataset(tmp_path).root
    first, second = (
        video_plan.redirect_flow(catalogue.find(str(root / name / "RGB"), root), tmp_path / "out")
        for name in "ab"
    )
    with pytest.raises(DataError, match="holds results for other inputs"):
        Job({3: lambda: Job().run(second)}).run(first)
    Job().run(catalogue.find("S", tmp_path))
    assert tree(tmp_path / "out") == tree(root / "b/FLOW")


@pytest.mark.slow
@pytest.mark.parametrize("layout", [NESTED, FLAT])
def test_without_locks_another_job_may_run_before_any_rename(
    tmp_path, no_locks, monkeypatch, layout
):
    """Both jobs replace older flow."""
    lengths = {"a": 4, "b": 3}
    formats = ("jpg", "flo")
    expected = compute_alone(tmp_path, layout, lengths, formats=formats)
    rename = os.replace
    remaining = -1

    def rename_after_other_job(source, target):
        nonlocal remaining
        if threading.current_thread().name in ("MainThread", "consume"):
            remaining -= 1
            if remaining == 0:
                Job().run(dataset, force=True, formats=formats)
        rename(source, target)

    def launch_and_wait(*arguments, **options):  # so that the renames have one order
        writer = compute_video.launch_video_flow(*arguments, **options)
        writer.wait()
        return writer

    monkeypatch.setattr(os, "replace", rename_after_other_job)
    monkeypatch.setattr(sharing, "launch_video_flow", launch_and_wait)
    for moment in count(1):
        dataset = write_dataset(tmp_path, layout, lengths)
        Job().run(dataset, formats=formats, tail="zero")
        remaining = moment
        Job().run(dataset, force=True, formats=formats)
        assert differences(tree(dataset.root), expected) == [], moment
        shutil.rmtree(dataset.root)
        if remaining > 0:
            break
    assert moment > 8


@pytest.mark.slow
@pytest.mark.parametrize("layout", [NESTED, FLAT])
def test_simultaneous_jobs_compute_each_frame_once(tmp_path, layout):
    dataset = write_dataset(tmp_path, layout)
    formats = ("jpg", "raw")
    all_compute = threading.Barrier(3, timeout=240)
    jobs = [Job({0: all_compute.wait}) for _ in range(3)]
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda job: job.run(dataset, formats=formats), jobs))
    assert sorted(job.pairs for job in jobs) == sorted(LENGTHS.values())
    assert differences(tree(dataset.root), compute_alone(tmp_path, layout, formats=formats)) == []


def test_every_held_video_is_awaited(tmp_path):
    dataset = write_dataset(tmp_path)
    with ExitStack() as holder:
        for video in "ab":
            holder.enter_context(lock_path(dataset.root / video / "FLOW"))
        assert Job(on_wait=holder.close).run(dataset).computed == FRAMES


def run_until_it_waits(dataset, **options):
    with pytest.raises(KeyboardInterrupt):
        Job(on_wait=interrupt).run(dataset, **options)


def test_another_job_may_finish_only_some_formats(tmp_path):
    dataset, formats = write_dataset(tmp_path), ("jpg", "flo")
    Job({1: lambda: run_until_it_waits(dataset)}).run(dataset, formats=formats)
    assert len(list(dataset.root.rglob("*.flo"))) == FRAMES


def test_a_job_fails_if_another_has_replaced_its_flow(tmp_path):
    dataset = write_dataset(tmp_path)
    job = Job({FRAMES - 2: lambda: run_until_it_waits(dataset, force=True, colour="video")})
    with pytest.raises(DataError, match="colour"):
        job.run(dataset, force=True)


def test_a_joining_job_misses_no_deleted_file(tmp_path):
    dataset = write_dataset(tmp_path)
    with pytest.raises(KeyboardInterrupt):
        Job({FRAMES - 2: interrupt}).run(dataset)
    (file := min(dataset.root.glob("a/FLOW/*.jpg"))).unlink()
    Job().run(dataset)
    assert file.exists()


def test_flow_is_not_published_if_a_frame_has_changed_meanwhile(tmp_path):
    dataset = write_dataset(tmp_path)
    first, second, *_ = sorted(dataset.root.glob("a/RGB/*"))
    with pytest.raises(VsodpipeError, match="changed"):
        Job({3: lambda: write_bytes(first, second.read_bytes())}).run(dataset)
    assert not (dataset.root / "a/FLOW").exists()
