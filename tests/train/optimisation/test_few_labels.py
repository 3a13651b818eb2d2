"""The schedule fits a small dataset, and a fine-tuning says whether it has helped."""

import json
import re
import shutil
from dataclasses import replace
from functools import cache
from unittest.mock import Mock

import pytest
import torch

from helpers import small_job
from vsodpipe import models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.models import checkpoint, choose, recipe, trained
from vsodpipe.models.provenance import read_run_json
from vsodpipe.report.runs import read_curves
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import epoch_loop, stage_data, validate
from vsodpipe.train import job as train_job
from vsodpipe.train.a2s import chain, chain_recipes

FORMER_WARMUPS = {
    ("a2s", "cpu"): 0,
    ("cornet", "cpu"): 20,
    ("dbsnet", "cpu"): 60,
    ("dpa", "cpu_pretrain"): 5,
    ("dpa", "cpu"): 5,
    ("ianet", "cpu"): 20,
    ("midnet", "cpu"): 20,
    ("objects", "videos"): 30,
    ("smcf", "cpu_pretrain_rgb"): 10,
    ("smcf", "cpu_pretrain_flow"): 10,
    ("smcf", "cpu"): 10,
}


def train(job, resume=False):
    """Return the notes and the warnings of a training."""
    reporter = Reporter(quiet=True)
    said, warned = [], []
    reporter.say, reporter.warn = said.append, warned.append
    train_job.train(job, reporter, resume=resume)
    return "\n".join(said), "\n".join(warned)


def make_job(source, tmp_path, *changes, bias=None):
    """Return a job of 4 steps on 9 frames. With `bias`, it starts from a file of weights."""
    job = small_job.job(source, tmp_path / "run", "data.source=files", *changes)
    if bias is None:
        return job
    network = models.create("plainnet")
    torch.nn.init.constant_(network.head.bias, bias)
    checkpoint.save(tmp_path / "first.pt", "plainnet", job.stages[0], network, {}, {})
    return replace(job, init=(tmp_path / "first.pt",))


def has_same_weights(*paths):
    states = (checkpoint.read(path, None).state_dict for path in paths)
    return len(set(map(trained.weights_sha256, states))) == 1


def test_only_our_small_stages_have_a_minimum():
    stages = {(m, name): s for m in models.names() for name, s in models.stages(m).items()}
    assert {key for key, stage in stages.items() if stage.min_steps} == set(FORMER_WARMUPS)
    videos = stages["objects", "videos"]
    assert videos.ema**videos.min_steps == pytest.approx(0.5, abs=0.01)


@pytest.mark.parametrize(("model", "name"), FORMER_WARMUPS)
def test_benchmarks_and_begun_runs_keep_their_schedule(model, name):
    stage = models.stages(model)[name]
    full_length = stage.epochs * stage.steps_per_epoch or stage.min_steps
    assert stage.min_steps == min(200, full_length) and stage.optim.warmup_steps < 1
    assert stage.optim.count_warmup_steps(full_length) == FORMER_WARMUPS[model, name]
    values = recipe.to_dict(replace(stage, seed=3))
    del values["min_steps"]
    values["optim"]["warmup_steps"] = FORMER_WARMUPS[model, name]
    begun = recipe.stage_from_dict(values, models.load(model).Options)
    assert choose.choose_stages(model, [name], ["seed=3"], None, begun=[begun]) == (begun,)


def test_a_begun_stage_of_a2s_keeps_its_schedule(tmp_path, monkeypatch):
    stage = models.stages("midnet")["cpu"]
    begun = recipe.override(stage, ["min_steps=0", "optim.warmup_steps=20"])
    (tmp_path / "recipe.toml").write_text(recipe.to_toml({"cpu": begun}))
    (tmp_path / "run.json").write_text(json.dumps({"model": "midnet", "stages": ["cpu"]}))
    monkeypatch.setattr(checkpoint, "read", Mock())
    chain._train_stage(run := Mock(), "midnet", stage, Mock(), tmp_path, Mock())
    assert run.train_network.call_args.args[0].recipe == (begun,)


@pytest.mark.parametrize(
    ("changes", "min_steps"),
    [
        (["batch=2"], 200),
        (["epochs=5"], 200),
        (["epochs=10"], 400),
        (["steps_per_epoch=70"], 200),
        (["steps_per_epoch=7"], 35),
        (["data.clips_per_video=3"], 200),
        (["min_steps=30", "epochs=2"], 30),
    ],
)
def test_an_epoch_keeps_its_length(tmp_path, changes, min_steps):
    file = tmp_path / "mine.toml"
    file.write_text("\n".join(["[cpu]", *changes]))
    options = Mock(stage="cpu", assignments=changes, backbone_weights=None)
    stages = (
        *choose.choose_stages("midnet", ["cpu"], changes, None),
        *choose.choose_stages("midnet", [], [], None, file),
        chain_recipes.choose_stage2(options, "o"),
    )
    assert [stage.min_steps for stage in stages] == [min_steps] * 3


@pytest.mark.parametrize(
    ("model", "name", "changes", "scaled"),
    [
        ("dbsnet", "cpu", ["seed=1"], []),
        ("dbsnet", "cpu", ["optim.lr=1e-5"], ["optim.min_lr=3e-7"]),
        ("dbsnet", "cpu", ["optim.lr=1e-4", "optim.min_lr=3e-5"], []),
        ("dbsnet", "cpu", ["epochs=2"], ["min_steps=100", "ema=0.990025"]),
        ("dbsnet", "cpu", ["epochs=2", "ema=0.995", "min_steps=200"], []),
        ("motion", "train", ["epochs=10", "ema=0"], ["optim.warmup_steps=120"]),
        ("motion", "train", ["steps_per_epoch=4"], ["optim.warmup_steps=2"]),
        ("motion", "train", ["steps_per_epoch=4", "optim.warmup_steps=9"], []),
        ("objects", "crowds", ["steps_per_epoch=25"], ["optim.warmup_steps=15", "ema=0.9801"]),
    ],
)
def test_the_schedule_follows_rate_and_length(model, name, changes, scaled):
    expected = recipe.override(models.stages(model)[name], [*changes, *scaled])
    assert choose.choose_stages(model, [name], changes, None) == (expected,)


def test_a_run_that_began_without_scaling_keeps_its_schedule():
    stage = models.stages("dbsnet")["cpu"]
    changes = ["epochs=8", "optim.lr=1e-5"]
    begun = (recipe.override(stage, [*changes, "min_steps=0"]),)
    assert choose.choose_stages("dbsnet", ["cpu"], changes, None, begun=begun) == begun
    assert choose.change_stages("dbsnet", [stage], changes, begun) == begun
    assert choose.change_stages("dbsnet", [stage], changes)[0].min_steps == 400


def test_a_warm_up_is_whole_steps_or_a_fraction():
    lengths = [recipe.Optim(warmup_steps=value).count_warmup_steps(40) for value in (0, 0.1, 1, 90)]
    assert lengths == [0, 4, 1, 90]
    with pytest.raises(UsageError, match="or a fraction below 1"):
        small_job.stages("optim.warmup_steps=1.0")


def test_each_pass_has_its_own_order_and_resumes_anywhere(source, tmp_path):
    job = make_job(source, tmp_path, "epochs=2", "min_steps=19")
    clips = stage_data.open_clips(job, stage_data.select_data(job.stages[0], source), {})
    epochs = [list(clips.batches(epoch, 0)) for epoch in range(2)]
    assert clips.steps() == len(epochs[0]) == len(epochs[1]) == 10
    items = [item for batches in epochs for batch in batches for item in batch]
    assert [item[:2] for item in items] == [(e, position) for e in (0, 1) for position in range(20)]
    passes = {tuple(item[2] for item in items[first : first + 8]) for first in (0, 8, 20, 28)}
    assert [len(set(samples)) for samples in passes] == [8] * 4
    for start in range(11):
        assert list(clips.batches(1, start)) == epochs[1][start:]


def test_repeats_add_no_validation_and_reach_the_learning_rate(source, tmp_path):
    changes = ("optim.warmup_steps=0.2", "optim.schedule=constant", "validate.split=TINY_test")
    job = make_job(source, tmp_path, "min_steps=10", *changes)
    said, warned = train(job)
    (curves,) = read_curves(job.events)
    assert curves["lr"] == pytest.approx([0.01 / 3, 0.02 / 3, *[0.01] * 8])
    assert curves["proxies"]["step"] == [10], "random weights are not validated"
    assert "10 steps in 1 epoch" in said and "has only" not in said + warned


@pytest.mark.parametrize(
    ("changes", "advice"),
    [
        (["optim.warmup_steps=4"], "--set optim.warmup_steps=0"),
        (["ema=0.99", "ema_from_start=true"], "--set ema_from_start=false"),
        (["optim.min_lr=0.02"], "--set optim.min_lr=0.0001"),
    ],
)
def test_a_useless_schedule_is_refused_with_its_remedy(source, tmp_path, changes, advice):
    with pytest.raises(UsageError, match=f"{advice}$"):
        train(make_job(source, tmp_path, *changes))
    assert not (tmp_path / "run").exists()
    train(make_job(source, tmp_path, *changes, advice.split()[1]))


def test_a_limit_of_the_repeats_is_named(source, tmp_path):
    said, _ = train(make_job(source, tmp_path, "min_steps=6", "steps_per_epoch=2"))
    assert "--set steps_per_epoch=0 --set min_steps=6" in said


@pytest.mark.parametrize(
    ("metric", "start", "best", "has_helped"),
    [("j_mean", 0.5, 0.6, True), ("dice", 0.6, 0.6, False), ("mae", 0.3, 0.3, False)],
)
def test_a_resumed_run_ends_with_both_scores(
    source, tmp_path, monkeypatch, metric, start, best, has_helped
):
    changes = ("validate.split=TINY_test", f"validate.metric={metric}", "steps_per_epoch=1")
    job = make_job(source, tmp_path, "epochs=2", *changes, bias=0)
    scores = [{metric: start}, KeyboardInterrupt, {metric: 0.6}, KeyboardInterrupt, {metric: 0.4}]
    monkeypatch.setattr(validate, "compute_metrics", Mock(side_effect=scores))
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(epoch_loop, "SAVE_SECONDS", -1)  # saves within the first epoch
        train(job)
    with pytest.raises(KeyboardInterrupt):
        train(job, resume=True)
    said, _ = train(job, resume=True)
    result = checkpoint.read(job.run, None)
    assert result.training["proxy"][metric] == best
    assert trained.describe_unfinished(result) is None
    assert (
        said.endswith(f"{start:.3f} before training, {best:.3f} after the best epoch") == has_helped
    )
    assert ("no epoch beats the initial weights" in said) != has_helped
    assert has_same_weights(job.run, job.init[0]) != has_helped
    (curves,) = read_curves(job.events)
    assert (curves["proxies"]["step"], curves["proxies"][metric]) == ([0, 1, 2], [start, 0.6, 0.4])


@pytest.mark.parametrize(("last", "keeps_initial"), [(0.4, True), (0.6, False)])
def test_the_initial_weights_compete_in_every_stage(
    source, tmp_path, monkeypatch, last, keeps_initial
):
    changes = ("validate.split=TINY_test", "validate.metric=dice", "steps_per_epoch=1")
    job = make_job(source, tmp_path, *changes, bias=0)
    job = replace(job, stages=(job.stages[0], replace(job.stages[0], name="second")))
    scores = [{"dice": value, "j_mean": 0.1} for value in (0.5, 0.3, last)]
    monkeypatch.setattr(validate, "compute_metrics", Mock(side_effect=scores))
    train(job)
    assert has_same_weights(job.run, job.init[0]) == keeps_initial
    assert has_same_weights(job.run, job.last.with_name("best.pt"))
    assert trained.describe_unfinished(checkpoint.read(job.run, None)) is None


def test_a_run_with_the_keys_of_0_8_resumes(source, tmp_path, monkeypatch):
    changes = ("validate.split=TINY_test", "validate.metric=f_boundary", "steps_per_epoch=1")
    job = make_job(source, tmp_path, "epochs=2", *changes, bias=0)
    scores = [{"f_mean": 0.3}, {"f_mean": 0.6}, KeyboardInterrupt, {"f_mean": 0.4}]
    monkeypatch.setattr(validate, "compute_metrics", Mock(side_effect=scores))
    with pytest.raises(KeyboardInterrupt):
        train(job)
    for file in (job.events, job.run / "run.json"):
        old_text, count = re.subn('"f_mean":', '"f_boundary":', file.read_text())
        assert count == 1
        file.write_text(old_text)
    said, _ = train(job, resume=True)
    assert said.endswith("f_mean 0.300 before training, 0.600 after the best epoch")
    (curves,) = read_curves(job.events)
    assert curves["proxies"]["f_mean"] == [0.3, 0.6, 0.4]


@pytest.mark.parametrize("bias", [-3, 3])
def test_pretrained_weights_are_scored_and_empty_maps_named(source, tmp_path, monkeypatch, bias):
    job = make_job(source, tmp_path, "validate.split=TINY_test", "pretrained=first", bias=bias)
    monkeypatch.setattr(checkpoint, "SHIPPED", tmp_path)
    _, warned = train(replace(job, init=()))
    initial_j = read_run_json(job.run)["initial_metrics"]["j_mean"]
    assert (initial_j == 0) == ("are empty" in warned) == (bias < 0)


def test_the_first_validation_changes_no_training(source, tmp_path, monkeypatch):
    """Also if the network caches a tensor in its first call, such as a grid of positions."""
    plain = models.load("plainnet").Plain
    forward, get_grid = plain.forward, cache(lambda: torch.ones(1))
    monkeypatch.setattr(
        plain, "forward", lambda *a: {"saliency": forward(*a)["saliency"] * get_grid()}
    )
    job = make_job(source, tmp_path, "validate.split=TINY_test", "network.drop=0.5", bias=0)
    train(job)
    validated = checkpoint.read(job.last, None).state_dict
    shutil.rmtree(job.run)
    train(replace(job, stages=(recipe.override(job.stages[0], ["validate.split=none"]),)))
    torch.testing.assert_close(checkpoint.read(job.last, None).state_dict, validated)


def test_a_second_round_does_not_validate_on_what_the_first_has_seen(source, tmp_path):
    train(first := make_job(source, tmp_path, "steps_per_epoch=1"))
    job = make_job(source, tmp_path / "second", "steps_per_epoch=1", "validate.split=train")
    with pytest.raises(DataError, match="no validation video is left"):
        train(replace(job, init=(first.run,)))
    job = make_job(source, tmp_path / "second", "steps_per_epoch=1", "validate.split=TINY_test")
    train(replace(job, init=(first.run,)))
    assert "initial_metrics" in read_run_json(job.run)


def test_a_missing_store_is_asked_for_with_its_vectors(source, tmp_path):
    with pytest.raises(DataError, match=r"--format vectors.* --flow both"):
        train(make_job(source, tmp_path, "data.source=store", "data.flow=vectors"))
