"""Checkpoints record their training videos and progress, and commands report them."""

import json
import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from helpers.manifests import build_manifests
from helpers.small_job import NETWORK, job, stages
from vsodpipe.errors import DataError
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import checkpoint, trained
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.seen_videos import find_seen_videos
from vsodpipe.train import epoch_loop, overview, run_provenance
from vsodpipe.train import job as train_job
from vsodpipe.train import stage_data as train_data

QUIET = Reporter(quiet=True)


def read(run: Path, name: str = "last") -> Checkpoint:
    return checkpoint.read(run / "checkpoints" / f"{name}.pt", NETWORK)


def written(root: Path, out: Path, name: str) -> Source:
    made = build_manifests([], root, out, QUIET)[name]
    return read_manifest(write_manifest(made, out, root)[0])


@pytest.mark.slow
def test_videos_are_known_by_name_and_as_copies(source: Source, tmp_path: Path) -> None:
    run = tmp_path / "run"
    train_job.train(job(source, run, "steps_per_epoch=1"), QUIET)
    saved = read(run)
    assert find_seen_videos(saved, Dataset.from_name(source, "TINY_train")).trained == [
        "ball",
        "cube",
    ]
    assert find_seen_videos(saved, Dataset.from_name(source, "TINY_test")).trained == []
    root = tmp_path / "datasets"
    shutil.copytree(root / "TINY_train" / "cube", root / "mine" / "first")
    shutil.copytree(root / "TINY_test" / "dice", root / "mine" / "second")
    mine = written(root, tmp_path / "other", "mine")
    assert find_seen_videos(saved, Dataset.from_name(mine, "mine")).trained == ["first"]
    later = job(source, tmp_path / "b", "steps_per_epoch=1", 'data.datasets=["TINY_test"]')
    train_job.train(replace(later, init=(run,)), QUIET)
    assert find_seen_videos(read(tmp_path / "b"), Dataset.from_name(mine, "mine")).trained == [
        "first",
        "second",
    ]


@pytest.mark.slow
def test_held_out_videos_are_not_seen(source: Source, tmp_path: Path) -> None:
    run = tmp_path / "run"
    train_job.train(job(source, run, "steps_per_epoch=1", "validate.split=train"), QUIET)
    note = json.loads((run / "run.json").read_text())
    (held,) = note["best_chosen_on"]["debug"]["TINY_train"]
    (known,) = find_seen_videos(read(run), Dataset.from_name(source, "TINY_train")).trained
    assert {held, known} == {"ball", "cube"}


@pytest.mark.slow
def test_checkpoints_record_their_progress(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real, taken = epoch_loop.train_step, []

    def killed(*arguments: object) -> float:
        taken.append(1)
        if len(taken) == 10:
            raise KeyboardInterrupt
        return real(*arguments)  # type: ignore[arg-type]

    monkeypatch.setattr(epoch_loop, "train_step", killed)
    run = tmp_path / "run"
    given = ("epochs=40", "steps_per_epoch=4", "validate.split=TINY_test", "validate.every=2")
    with pytest.raises(KeyboardInterrupt):
        train_job.train(job(source, run, *given), QUIET)
    assert trained.describe_unfinished(read(run)) == "epoch 2 of 40"
    assert trained.describe_unfinished(read(run, "best")) == "epoch 2 of 40"
    monkeypatch.setattr(epoch_loop, "train_step", real)
    whole = tmp_path / "whole"
    chain = job(source, whole, "epochs=2", "steps_per_epoch=1", "validate.split=TINY_test")
    chain = replace(chain, stages=(chain.stages[0], replace(chain.stages[0], name="second")))
    train_job.train(chain, QUIET)
    for name in ("last", "best", "second-best"):
        assert trained.describe_unfinished(read(whole, name)) is None
    assert trained.describe_unfinished(read(whole, "debug")) == "stage debug, before second"


def told(source: Source, *assignments: str) -> str:
    (stage,) = stages(*assignments)
    return overview.describe_validation(train_data.select_data(stage, source))


def test_best_weights_chosen_on_test_videos_are_reported(source: Source) -> None:
    assert "is chosen on TINY_test" in told(source, "validate.split=TINY_test")
    assert "is chosen on" not in told(source, "validate.split=train")


@pytest.mark.parametrize("name", ["cars_Train", "cars_TRAIN", "cars_train"])
def test_the_case_of_a_split_does_not_matter(data_root: Path, tmp_path: Path, name: str) -> None:
    (data_root / "TINY_train").rename(data_root / name)
    assert written(data_root, tmp_path / "m", "cars").split(name).split == "train"


def test_flow_records_are_those_of_the_videos_that_are_trained_on(source: Source) -> None:
    first = source.split("TINY_train")
    one = [v.model_copy(update={"frames": v.frames[:1]}) for v in first.videos]
    zero = {"engine": {"engine": "dis"}, "tail": "zero", "fingerprint": "0"}
    stills = first.model_copy(update={"dataset": "DUTS_train", "videos": (*one,), "flow": zero})
    manifest = source.manifest.model_copy(update={"datasets": (stills, *source.manifest.datasets)})
    given = replace(source, manifest=manifest)
    (stage,) = stages('data.datasets=["DUTS_train", "TINY_train"]', "data.clip=1")
    feeds = [train_data.select_data(stage, given)]
    clips = [SimpleNamespace(readers=(), count_by_dataset=lambda: [2, 9])]
    origin = run_provenance.build_provenance(
        replace(job(given, Path("r")), stages=(stage,)), feeds, clips
    )
    assert origin["flow_records"] == {"TINY_train": first.flow}


def test_flow_of_other_frames_is_not_trained_on(source: Source, tmp_path: Path) -> None:
    first, second = sorted((tmp_path / "datasets/TINY_train/ball/RGB").iterdir())[:2]
    shutil.copy(second, first)
    with pytest.raises(DataError, match="flow of TINY_train/ball was made from other frames"):
        train_job.train(job(source, tmp_path / "r"), QUIET)
    assert not (tmp_path / "r").exists()
