"""A job waits only for jobs that it conflicts with, and none waits for ever."""

import itertools
import random

import pytest

import vsodpipe as vp
from helpers.routed import settings_of
from helpers.videos import render_shot, write_file
from vsodpipe.service.jobs import conflicts
from vsodpipe.service.jobs.conflicts import ADD, GROW, READ, SNAPSHOT, OpenJob, find_blockers
from vsodpipe.service.jobs.requests import validate_request


@pytest.mark.slow
def test_a_training_holds_up_only_what_would_harm_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    settings = settings_of(tmp_path)
    write_file(tmp_path / "cat.mp4", render_shot(0, 2))
    vp.commands.pack("cat.mp4", engine="dis", size=32, out="datasets/lab.zarr", quiet=True)
    train = "train", {"model": "dbsnet", "manifest": "lab.json"}
    add = "pack", {"name": "raw/dog.mp4", "out": "lab.zarr"}
    listing = "manifest", {}

    def waits(later, earlier):
        first, second = (validate_request(*each, settings).locks for each in (earlier, later))
        return find_blockers([OpenJob(1, first, True), OpenJob(2, second)]) == {2: [1]}

    assert not (waits(listing, train) or waits(add, train) or waits(train, add))
    assert waits(("pack", {"name": "./lab.zarr", "remove": ["cat"]}), train)
    assert waits(train, listing) and waits(listing, add) and waits(train, train)


@pytest.mark.parametrize(("name", "lock"), [("TINY_train", "tiny"), ("", "*")])
def test_a_job_locks_the_group_of_its_dataset_or_the_whole_root(data_root, name, lock):
    values = {"names": [str(data_root / name)], "engine": "dis"}
    assert list(conflicts.list_locks("flow", values, data_root)) == [lock]


def test_a_job_on_all_datasets_is_passed_only_while_an_earlier_job_holds_it_up():
    everything = OpenJob(2, {"*": ADD})
    jobs = [OpenJob(1, {"a": ADD}, True), everything, OpenJob(3, {"b": ADD})]
    assert find_blockers(jobs) == {2: [1], 3: []}
    jobs = [everything, OpenJob(3, {"b": ADD}, True), OpenJob(4, {"c": ADD})]
    assert find_blockers(jobs) == {2: [3], 4: [2]}


def test_every_job_starts_and_writers_never_meet():
    draw = random.Random(0)
    jobs = {}
    for step in range(600):
        if len(jobs) < 6:
            mode = draw.choice(list(conflicts._WAITS_FOR))
            jobs[step] = OpenJob(step, {draw.choice("abc*"): mode})
        for job, blockers in find_blockers(jobs.values()).items():
            jobs[job] = jobs[job]._replace(is_running=not blockers)
        running = [job for job in jobs.values() if job.is_running]
        reading = (READ, SNAPSHOT)
        written = [name for job in running for name in job.locks if job.locks[name] not in reading]
        assert len(set(written)) == len(written) and ("*" not in written or written == ["*"])
        # A job that reads a dataset by name gets the videos that earlier jobs add to it.
        for reader, earlier in itertools.product(running, jobs.values()):
            for name in reader.locks.keys() & earlier.locks.keys() - {"*"}:
                modes = reader.locks[name], earlier.locks[name]
                assert earlier.id >= reader.id or modes not in ((READ, ADD), (READ, GROW))
        assert step - min(jobs) < 100
        if step % 2:
            del jobs[draw.choice(running).id]
