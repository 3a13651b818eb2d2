"""When a run saves, what its files record, and with which data it goes on."""

import json
import shutil
import signal
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from helpers import small_job
from helpers.small_job import NETWORK
from vsodpipe.errors import DataError, UsageError, WeightsError
from vsodpipe.manifest.schema import Frame, Split, Video
from vsodpipe.models import checkpoint
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import (
    data_hashes,
    epoch_loop,
    logs,
    run_folder,
    run_provenance,
    validate,
)
from vsodpipe.train import job as train_job
from vsodpipe.train.settings import Position


@pytest.fixture
def job(source, tmp_path, monkeypatch):
    """Two stages of two epochs of two steps. The first validation of each stage is its best."""
    scores = [{"j_mean": score} for score in (0.5, 0.4, 0.2, 0.1)]
    monkeypatch.setattr(validate, "compute_metrics", Mock(side_effect=scores))
    changes = ("epochs=2", "batch=4", "validate.split=TINY_test", "validate.metric=j")
    job = small_job.job(source, tmp_path / "run", *changes, "data.source=files")
    return replace(job, stages=(*job.stages, replace(job.stages[0], name="second")))


@pytest.fixture
def interrupted(job, quiet, monkeypatch):
    """That job, stopped by a signal in its first step, resumed, and stopped again in its third."""
    train_step = epoch_loop.train_step

    def send_signal(job, state, batch, position):
        if position in (Position(0, 0, 0), Position(0, 1, 0)):
            signal.raise_signal(signal.SIGINT)
        return train_step(job, state, batch, position)

    monkeypatch.setattr(epoch_loop, "train_step", send_signal)
    for resume in (False, True):
        with pytest.raises(KeyboardInterrupt):
            train_job.train(job, quiet, resume=resume)
    return job


def read_progress(job, name):
    return checkpoint.read(job.last.with_name(f"{name}.pt"), NETWORK).training["progress"]


def change_split(source, name, **changes):
    manifest = source.manifest.updated(lambda split: changes if split.dataset == name else {})
    return replace(source, manifest=manifest)


def test_checkpoints_events_and_logs_follow_the_progress(interrupted, monkeypatch, capsys):
    job = interrupted
    unfinished = {"epochs": 2, "following": ["second"], "ended": False}
    assert read_progress(job, "last") == {"epoch": 1.5, **unfinished}
    assert read_progress(job, "best") == {"epoch": 1, **unfinished}
    with job.events.open("a") as events:  # a step after the checkpoint, and half of one
        events.write('{"stage": "debug", "epoch": 1, "step": 1}\n{"sta')
    logger = Mock()
    monkeypatch.setitem(logs.KINDS, "wandb", lambda run, config: logger)
    monkeypatch.setattr(logs, "check_installed", Mock())
    monkeypatch.setenv("VSODPIPE_PROGRESS", "json")
    train_job.train(replace(job, logs=("wandb",)), Reporter(), resume=True)

    for name, epoch in {"debug": 2, "debug-best": 1, "last": 2, "best": 1}.items():
        following = ["second"] if "debug" in name else []
        expected = {"epoch": epoch, "epochs": 2, "following": following, "ended": True}
        assert read_progress(job, name) == expected
    rows = map(json.loads, job.events.read_text().splitlines())
    steps = [(epoch, step) for epoch in range(2) for step in range(3)]
    assert [(row["epoch"], row["step"]) for row in rows] == 2 * steps
    assert [call.args[0] for call in logger.log_scalars.mock_calls] == [3, 3, 4, 5, 5, 6, 7, 7]
    assert logger.log_scalars.mock_calls[1].args[1] == {"proxy_j_mean": 0.4}
    assert [call.args[0] for call in logger.log_image.mock_calls] == [3, 3, 5, 5, 7, 7]
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("{")]
    bars = [json.loads(line)["progress"] for line in lines]
    assert [(bar["done"], bar["total"]) for bar in (bars[0], bars[-1])] == [(3, 4), (4, 4)]


@pytest.mark.parametrize(
    "seconds, before_validation, expected",
    [
        (300, 300, [(0, 0, 0), (0, 1, 0), (1, 0, 0)]),
        (300, -1, [(0, 0, 0), (0, 1, 0), (0, 1, 2), (1, 0, 0)]),
        (-1, 300, [(0, 0, 0), (0, 0, 1), (0, 1, 0), (0, 1, 1), (0, 1, 2), (1, 0, 0)]),
    ],
)
def test_a_run_saves_after_each_epoch_and_when_overdue(
    job, quiet, monkeypatch, seconds, before_validation, expected
):
    save_last = Mock()
    monkeypatch.setattr(epoch_loop, "SAVE_SECONDS", seconds)
    monkeypatch.setattr(epoch_loop, "VALIDATION_SAVE_SECONDS", before_validation)
    monkeypatch.setattr(run_folder, "save_last", save_last)
    stage = job.stages[0]
    stage = replace(stage, validate=replace(stage.validate, every=2))
    train_job.train(replace(job, stages=(stage,)), quiet)
    assert [tuple(vars(call.args[2]).values()) for call in save_last.mock_calls] == expected


@pytest.mark.slow
def test_validation_data_may_change_only_after_a_run_has_finished(interrupted, tmp_path):
    job = interrupted
    (tmp_path / "other.json").write_text("{}")
    other = replace(change_split(job.source, "TINY_test", videos=()), file=tmp_path / "other.json")
    job.last.with_name("debug.pt").touch()
    with pytest.raises(DataError, match="is not the manifest"):
        run_folder.read_saved_stages(job.run, NETWORK, other)
    job.last.with_name("second.pt").touch()
    assert run_folder.read_saved_stages(job.run, NETWORK, other) == job.stages


@pytest.mark.slow
def test_a_run_does_not_resume_with_another_order_or_other_masks(interrupted, quiet):
    job = interrupted
    weighted = change_split(job.source, "TINY_train", weight=2)
    with pytest.raises(DataError, match="settings that affect its order"):
        train_job.train(replace(job, source=weighted), quiet, resume=True)
    first, *_, last = sorted(Path(job.source.root).glob("TINY_train/ball/GT/*"))
    shutil.copy(first, last)
    with pytest.raises(DataError, match="frames or masks of TINY_train have changed"):
        train_job.train(job, quiet, resume=True)
    job.last.write_bytes(job.last.read_bytes()[:1000])
    with pytest.raises(WeightsError, match="best.pt keeps the best weights"):
        train_job.train(job, quiet, resume=True)


@pytest.mark.parametrize(
    "store, expected", [(None, "847354919de9ab76"), ("a.zarr", "cade7dd43a1dab74")]
)
def test_hashes_stay_those_that_runs_have_recorded(store, expected):
    video = Video(name="v", size=(2, 2), frames=(Frame(name="0", img="v/0.png"),))
    manifest = Mock(datasets=[Split(dataset="D", videos=(video,))])
    source = Mock(manifest=manifest, of=lambda split: Mock(store=store))
    assert data_hashes.hash_manifest_entries(source, ())["training_data_sha256"][:16] == expected


@pytest.mark.parametrize("kind", ["files", "store"])
def test_hashes_depend_on_the_data_but_not_on_its_place(source, one_store, kind):
    data = source if kind == "files" else open_source(one_store / "TINY_train.zarr")

    def hash_with(**changes):
        return data_hashes.hash_manifest_entries(change_split(data, "TINY_train", **changes), ())

    assert hash_with(store="moved.zarr", files="other") == hash_with()
    assert hash_with(videos=data.split("TINY_train").videos[:1]) != hash_with()


@pytest.mark.parametrize("file", ["run.json", "recipe.toml"])
def test_a_run_needs_its_record_and_its_recipe(source, tmp_path, file):
    (tmp_path / file).touch()
    with pytest.raises(DataError, match="is not a run folder"):
        run_folder.read_saved_stages(tmp_path, NETWORK, source)


def test_the_provenance_of_a_run_on_files(interrupted):
    note = json.loads((interrupted.run / "run.json").read_text())
    expected = {
        "initial_weights": "random",
        "stages_from_files": ["debug", "second"],
        "stores": {},
        "features": {},
        "flow_stops_at_cuts": False,
        "flow_crosses_cuts": False,
        "has_lanes": True,
        "keeps_bars": False,
        "manifest_sha256": interrupted.source.sha256(),
        "flow_records": {"TINY_train": interrupted.source.split("TINY_train").flow},
    }
    assert {key: note[key] for key in expected} == expected


def test_the_data_of_the_last_stage_decides_whether_bars_are_kept(job, quiet, monkeypatch):
    monkeypatch.setattr(
        run_provenance, "are_bars_common", lambda readers: readers[0].dataset == "TINY_test"
    )
    changes = ("steps_per_epoch=1", "data.source=files")
    (first,) = small_job.stages(*changes)
    (last,) = small_job.stages(*changes, 'data.datasets=["TINY_test"]')
    train_job.train(replace(job, stages=(first, replace(last, name="second"))), quiet)
    assert checkpoint.read(job.last, None).provenance["keeps_bars"]


@pytest.mark.parametrize("file", ["run", "run/recipe.toml", "run/checkpoints/best.pt"])
def test_a_folder_with_contents_is_refused_before_packing(source, tmp_path, quiet, file):
    (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / file).touch()
    with pytest.raises(UsageError, match="already exists"):
        train_job.train(small_job.job(source, tmp_path / "run"), quiet)
    assert (tmp_path / file).exists() and not list(tmp_path.rglob("*.zarr"))


def test_a_run_folder_that_is_filled_during_the_start_is_left_alone(job, quiet, monkeypatch):
    def fill_folder(*_):
        (job.run / "other").mkdir(parents=True)

    monkeypatch.setattr(run_provenance, "check_same_position", fill_folder)
    with pytest.raises(UsageError, match="already exists"):
        train_job.train(job, quiet)
    assert (job.run / "other").exists() and not job.last.exists()
