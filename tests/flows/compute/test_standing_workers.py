"""Workers that outlast a job compute with the present engine, and report like a local job."""

import logging
import os
import sys
import warnings
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers import write_video
from helpers.cluster import start_scheduler
from helpers.stores import use_small_shards
from vsodpipe import flows
from vsodpipe.errors import VsodpipeError
from vsodpipe.flows.compute import compute_video, workers
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.runtime import cluster, engine_code, locks, own_code, task_messages
from vsodpipe.runtime.background import map_in_threads, read_ahead, run_behind
from vsodpipe.runtime.progress import Reporter

ENGINE = """
import pathlib
import numpy as np
WEIGHT = float(pathlib.Path("weight.txt").read_text())

def flow(frame, following):
    import lab_model
    return np.full((*frame.shape[:2], 2), WEIGHT * lab_model.SPEED)
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(engine_code, "_file_stamps", {})
    monkeypatch.setattr(engine_code, "_history", engine_code._WorkerHistory())
    monkeypatch.setattr(sys, "path", sys.path.copy())
    Path("engine.py").write_text(ENGINE)
    Path("weight.txt").write_text("1")
    Path("lab_model.py").write_text("SPEED = 2")
    yield
    own_code.forget_files([tmp_path.resolve() / "lab_model.py"])


def start_job(name="engine.py"):
    return create_engine(name, {}, cluster="tcp://127.0.0.1:1")[1]


def measure_speed(spec):
    return next(workers.get_engine(spec).clip(np.zeros((2, 4, 4, 3), np.uint8)))[0, 0, 0]


def test_each_job_gets_the_present_modules_and_weights(project):
    spec = start_job()
    assert measure_speed(spec) == 2 and workers.get_engine(spec) is workers.get_engine(spec)
    Path("lab_model.py").write_text("SPEED = 3.0")
    assert measure_speed(start_job()) == 3
    Path("weight.txt").write_text("5")
    assert measure_speed(start_job()) == 15


@pytest.mark.parametrize("folder", ["", "core"])
def test_a_project_does_not_get_the_modules_of_the_one_before(project, folder):
    specs = []
    for speed in (3, 4):
        root = Path(f"project{speed}").absolute()
        (root / folder).mkdir(parents=True)
        (root / folder / "lab_model.py").write_text(f"SPEED = {speed}")
        addition = f"import sys\nsys.path.append({str(root / folder)!r})" if folder else ""
        (root / "engine.py").write_text(addition + ENGINE)
        specs.append(workers.EngineSpec(str(root / "engine.py"), job=f"job {speed}"))
    Path("lab_model.py").unlink()
    try:
        assert [measure_speed(spec) for spec in (*specs, specs[0])] == [3, 4, 3]
    finally:
        del sys.modules["lab_model"]


def test_a_package_is_not_unloaded_for_lying_below_the_folder_of_an_engine(project):
    measure_speed(start_job())
    sys.path.append(str(Path(pytest.__file__).parents[3]))
    sys.path.append(str(Path(flows.__file__).parents[2]))
    measure_speed(start_job())
    assert sys.modules["vsodpipe.flows"] is flows and sys.modules["pytest"] is pytest


def test_a_worker_with_other_files_than_the_client_refuses(project):
    spec = start_job()
    Path("lab_model.py").write_text("SPEED = 3.0")
    with pytest.raises(VsodpipeError, match="differs between this machine and a worker"):
        measure_speed(spec)


def test_a_changed_package_needs_new_workers(project, monkeypatch):
    package = Path("site-packages/lab_package.py").absolute()
    package.parent.mkdir()
    package.write_text("VERSION = 1")
    os.utime(package, (0, 0))  # the edit keeps the size
    monkeypatch.syspath_prepend(package.parent)
    Path("engine.py").write_text(f"import lab_package\n{ENGINE}")
    spec = start_job()
    del sys.modules["lab_package"]  # which only the client has imported so far
    try:
        assert measure_speed(spec) == measure_speed(start_job())
        spec = start_job()
        package.write_text("VERSION = 2")
        with pytest.raises(VsodpipeError, match="lab_package.py has changed .* Restart the work"):
            measure_speed(spec)
    finally:
        del sys.modules["lab_package"]


def test_a_notebook_refuses_a_changed_package_too(project, monkeypatch):
    package = Path("site-packages/lab_package.py").absolute()
    package.parent.mkdir()
    package.write_text("")
    monkeypatch.syspath_prepend(package.parent)
    Path("engine.py").write_text(f"import lab_package\n{ENGINE}")
    try:
        flows.create("engine.py"), flows.create("engine.py")
        package.write_text("VERSION = 2")
        with pytest.raises(VsodpipeError, match="lab_package.py: has changed .* Restart Python"):
            flows.create("engine.py:flow")
    finally:
        del sys.modules["lab_package"]


@pytest.mark.parametrize("command", ["pack clips --size 8 --out s.zarr", "flow clips"])
@pytest.mark.parametrize("is_old", [False, True])
def test_flow_of_an_edited_module_is_not_mixed(project, vsodpipe, monkeypatch, command, is_old):
    def add_video(name):
        write_video(Path("datasets/clips", name), ord(name), 2)
        return vsodpipe(*command.split(), "--engine", "engine.py")

    with monkeypatch.context() as patch:
        if is_old:  # whose record has no imports
            patch.setattr("vsodpipe.flows.function.IMPORTS", "engine")
            patch.setattr(engine_code, "hash_files", lambda _: "engine")
        assert add_video("a")[0] == 0
    assert add_video("b")[0] == 0
    Path("lab_model.py").write_text("SPEED = 3.0")
    code, _, err = add_video("c")
    assert code == 2 and "--force" in err


def test_every_module_of_an_engine_is_in_its_fingerprint(project):
    Path("lab_model.py").write_text("from second import SPEED")
    fingerprints = []
    for speed in ("2", "3.0"):
        Path("second.py").write_text(f"SPEED = {speed}")
        fingerprints.append(flows.create("engine.py").fingerprint)
    assert fingerprints[0] != fingerprints[1]


INTERRUPTED_MODEL = """
def measure(frame):
    if frame[0, 0, 0] == {last_frame}:
        raise KeyboardInterrupt
    return {speed}
"""


@pytest.mark.parametrize("command", ["pack", "flow"])
def test_an_interrupted_job_is_not_continued_with_an_edited_module(
    project, vsodpipe, monkeypatch, command
):
    use_small_shards(monkeypatch)
    monkeypatch.setattr(compute_video, "CHECKPOINT_PAIRS", 2)
    Path("engine.py").write_text(ENGINE.replace("lab_model.SPEED", "lab_model.measure(frame)"))
    Path("datasets/clips/a/RGB").mkdir(parents=True)
    for number in range(12):
        frame = np.full((32, 40, 3), number, np.uint8)
        cv2.imwrite(f"datasets/clips/a/RGB/{number:05d}.png", frame)
    words = {
        "pack": "pack datasets/clips/a/RGB --size 32x40 --flow vectors --out s.zarr",
        "flow": "flow clips --format flo",
    }[command].split()
    Path("lab_model.py").write_text(INTERRUPTED_MODEL.format(last_frame=10, speed=2))
    assert vsodpipe(*words, "--engine", "engine.py")[0] == 130
    Path("lab_model.py").write_text(INTERRUPTED_MODEL.format(last_frame=None, speed=3))
    code, _, err = vsodpipe(*words, "--engine", "engine.py")
    assert code == 0, err
    if command == "pack":
        first_flow = vp.VideoDataset("s.zarr", keys=("flow",), flow="vectors")[0]["flow"]
    else:
        first_flow = cv2.readOpticalFlow(str(min(Path("datasets/clips/a").glob("FLOW*/*.flo"))))
    assert np.allclose(first_flow, 3, atol=0.1)


def test_a_warning_that_is_given_once_reaches_each_job():
    counts = []
    for job in ("first", "first", "second"):
        with task_messages.open_outbox(outbox := task_messages.Outbox(job, lambda _: None)):
            locks._warn_of_missing_locks(task_messages.get_job())
        counts.append(len(outbox.messages))
    assert counts == [1, 0, 1]


def test_the_warnings_of_an_engine_reach_the_client(monkeypatch):
    shown = []
    monkeypatch.setattr(warnings, "showwarning", lambda message, *_: shown.append(str(message)))
    with task_messages.open_outbox(outbox := task_messages.Outbox("job", lambda _: None)):
        warnings.showwarning(UserWarning("slow"), UserWarning, "engine.py", 1, None, None)
    warnings.showwarning(UserWarning("outside"), UserWarning, "engine.py", 1, None, None)
    assert (outbox.messages, shown) == ([("log", "UserWarning: slow")], ["outside"])


def test_the_log_of_an_engine_reaches_the_client(monkeypatch, capsys):
    monkeypatch.setattr(logging.root, "handlers", [])
    monkeypatch.setattr(logging.getLogger("lab_library"), "handlers", [logging.NullHandler()])
    with task_messages.open_outbox(outbox := task_messages.Outbox("job", lambda _: None)):
        logging.getLogger("lab_engine").warning("slow")
        logging.getLogger("lab_library.pool").warning("silent in a local job, too")
    logging.getLogger("lab_engine").warning("outside")
    assert (outbox.messages, capsys.readouterr().err) == ([("log", "slow")], "outside\n")


def test_a_built_in_engine_is_created_again_for_each_job(monkeypatch):
    first = workers.get_engine(start_job("dis"))
    assert isinstance(first, flows.Engine) and workers.get_engine(start_job("dis")) is not first


def give_messages(_):
    warn = logging.getLogger("vsodpipe.datasets").warning
    with map_in_threads(warn, ["from a map"], 1) as results:
        list(results)
    with run_behind(1, 1) as submit:
        submit(lambda: Reporter(quiet=True).warn("from a writer"))
    with read_ahead(map(task_messages.send_note, ["from a reader"]), 1) as items:
        list(items)


@pytest.mark.slow
def test_the_client_shows_each_message_of_its_tasks_once(caplog, capsys):
    notes = []
    with start_scheduler(workers=1) as scheduler:
        address = scheduler.scheduler_address
        list(cluster.map_unordered(give_messages, range(3), address, say=notes.append))
    shown = [record.message for record in caplog.records if record.name == cluster.__name__]
    assert shown == ["from a map"] and notes.count("from a reader") == 1
    assert capsys.readouterr().err.count("warning: from a writer") == 1
