"""The training loop with two convolutions: resuming, processes, averages, best weights."""

import itertools
import json
import re
import sys
import tomllib
import types
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor

from helpers import TESTS
from helpers.zygote import Zygote
from vsodpipe import models
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import (
    epoch_loop,
    logs,
    run_folder,
    step,
    validate,
)
from vsodpipe.train import job as train_job
from vsodpipe.train import stage_data as train_data
from vsodpipe.train import state as train_state
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.settings import Job

Run = Callable[..., tuple[int, str, str]]
EXTRA = TESTS / "extra_models"
QUIET = Reporter(quiet=True)


def chosen(*assignments: str, names: tuple[str, ...] = ()) -> tuple[Stage, ...]:
    # auto would be half precision on a GPU
    return choose_stages("plainnet", list(names), ["precision=fp32", *assignments], None)


def job(source: Source, run: Path, *assignments: str, **options: Any) -> Job:
    names = options.pop("names", ())
    found = chosen(*assignments, names=names)
    return replace(Job("plainnet", source, found, run, "cpu", 0), **options)


def rows(run: Path) -> list[dict[str, Any]]:
    return [json.loads(row) for row in (run / "events.jsonl").read_text().splitlines()]


def losses(run: Path) -> list[float]:
    return [row["loss"] for row in rows(run) if "loss" in row]


def weights(file: Path) -> dict[str, Tensor]:
    return checkpoint.read(file, "plainnet").state_dict


def equal(a: Any, b: Any) -> bool:
    if isinstance(a, dict):
        return a.keys() == b.keys() and all(equal(a[key], b[key]) for key in a)
    if isinstance(a, list | tuple):
        return len(a) == len(b) and all(equal(x, y) for x, y in zip(a, b, strict=True))
    return torch.equal(a, b) if isinstance(a, Tensor) else a == b


EVERYTHING = (
    "network.drop=0.5",
    "ema=0.5",
    "accumulate=2",
    "scales=[1.0, 2.0]",
    "scale_rule=draw",
    "optim.warmup_steps=2",
    "validate.split=TINY_test",
)


@pytest.mark.slow
def test_a_run_killed_at_any_step_continues_exactly(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Losses, weights, averages, optimiser and best score are equal, also with other workers."""
    monkeypatch.setattr(epoch_loop, "SAVE_SECONDS", 0.0)
    whole = train_job.train(job(source, tmp_path / "whole", *EVERYTHING), QUIET)
    real, real_scores = epoch_loop.train_step, validate.compute_metrics
    for kill in (0, 1, 3, 4):  # steps; the first validation is at step 4
        taken: list[int] = []

        def step(*given: Any, kill: int = kill, taken: list[int] = taken) -> float:
            if len(taken) == kill:
                raise KeyboardInterrupt
            taken.append(1)
            return real(*given)

        def scores(*given: Any, kill: int = kill) -> dict[str, float]:
            if kill == 4:
                raise KeyboardInterrupt
            return real_scores(*given)

        monkeypatch.setattr(epoch_loop, "train_step", step)
        monkeypatch.setattr(validate, "compute_metrics", scores)
        run = tmp_path / f"killed{kill}"
        with pytest.raises(KeyboardInterrupt):
            train_job.train(job(source, run, *EVERYTHING), QUIET)
        monkeypatch.setattr(epoch_loop, "train_step", real)
        monkeypatch.setattr(validate, "compute_metrics", real_scores)
        found = run_folder.read_saved_stages(run, "plainnet", source)
        again = replace(job(source, run), stages=found, workers=2 if kill == 1 else 0)
        last = train_job.train(again, QUIET, resume=True)
        assert losses(run) == losses(tmp_path / "whole")
        assert [r.get("proxy") for r in rows(run)] == [
            r.get("proxy") for r in rows(tmp_path / "whole")
        ]
        for name in ("last.pt", "debug.pt", "debug-best.pt", "best.pt"):
            a, b = (checkpoint.read(f.with_name(name), "plainnet") for f in (last, whole))
            assert equal(a.state_dict, b.state_dict) and equal(a.training, b.training)


@pytest.mark.slow
def test_a_run_in_use_is_not_continued(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If a scheduler starts a job twice, the second process changes nothing."""
    run, real = tmp_path / "run", epoch_loop.train_step
    second = job(source, run)
    told = []

    def step(*given: Any) -> float:
        before = (run / "checkpoints/last.pt").read_bytes()
        with pytest.raises(UsageError, match="run: process [0-9]+ is training in it"):
            train_job.train(second, QUIET, resume=True)
        told.append((run / "checkpoints/last.pt").read_bytes() == before)
        monkeypatch.setattr(epoch_loop, "train_step", real)
        return real(*given)

    monkeypatch.setattr(epoch_loop, "train_step", step)
    train_job.train(job(source, run), QUIET)
    assert told == [True] and len(losses(run)) == 4
    train_job.train(second, QUIET, resume=True)  # finished, and free again


@pytest.mark.slow
def test_a_checkpoint_within_an_epoch_is_complete(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(epoch_loop, "SAVE_SECONDS", 0.0)
    saved: list[dict[str, Any]] = []
    real = checkpoint.save

    def save(file: Path, *given: Any) -> None:
        saved.append(given[3])
        real(file, *given)

    monkeypatch.setattr(checkpoint, "save", save)
    train_job.train(job(source, tmp_path / "run", "ema=0.9", "epochs=1"), QUIET)
    assert [s["position"] for s in saved] == [
        {"stage": 0, "epoch": 0, "step": 0},
        {"stage": 0, "epoch": 0, "step": 1},
        {"stage": 1, "epoch": 0, "step": 0},
    ]
    assert len(saved[1]["optimiser"]["state"]) == 4 and saved[1]["raw"].keys()


@pytest.mark.slow
def test_accumulated_parts_equal_the_whole_batch(
    source: Source, tmp_path: Path, device: str
) -> None:
    one = train_job.train(job(source, tmp_path / "one", device=device), QUIET)
    two = train_job.train(job(source, tmp_path / "two", "accumulate=2", device=device), QUIET)
    assert losses(tmp_path / "two") == pytest.approx(losses(tmp_path / "one"), abs=1e-6)
    for key, value in weights(one).items():
        assert torch.allclose(value, weights(two)[key], atol=1e-5)
    batch = {"key": ["a", "b", "c"], "gt": torch.arange(3)}
    found = step.split_batch(batch, 2)
    assert [part["key"] for part in found] == [["a", "b"], ["c"]]


@pytest.mark.slow
def test_a_run_delivers_the_averaged_weights(source: Source, tmp_path: Path, device: str) -> None:
    """Two steps with decay 2/11 and 3/12, which has not reached 1/2 yet."""
    plain = job(source, tmp_path / "a", "epochs=1", device=device)
    seen: list[dict[str, Tensor]] = []
    real = epoch_loop.train_step

    def step(job: Any, state: Any, *given: Any) -> float:
        seen.append({k: v.cpu().clone() for k, v in state.network.state_dict().items()})
        return real(job, state, *given)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(epoch_loop, "train_step", step)
        last = train_job.train(plain, QUIET)
    averaged = train_job.train(
        job(source, tmp_path / "b", "epochs=1", "ema=0.5", device=device), QUIET
    )
    for key, value in weights(averaged).items():
        before = 2 / 11 * seen[0][key] + 9 / 11 * seen[1][key]
        expected = 3 / 12 * before + 9 / 12 * weights(last)[key]
        assert torch.allclose(value, expected, atol=1e-6)
    assert losses(tmp_path / "a") == pytest.approx(losses(tmp_path / "b"), abs=1e-6)


@pytest.mark.slow
@pytest.mark.parametrize("metric", ["max_f", "mae"])
def test_best_weights_by_the_recipes_rule(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, metric: str, device: str
) -> None:
    values = iter([0.3, 0.1, 0.5, 0.4])
    monkeypatch.setattr(validate, "compute_metrics", lambda *_: {metric: next(values)})
    said: list[str] = []
    reporter = Reporter(quiet=True)
    reporter.say = reporter.warn = said.append  # type: ignore[method-assign]
    rule = ("validate.split=TINY_test", f"validate.metric={metric}", "epochs=7", "validate.every=2")
    train_job.train(job(source, tmp_path / "r", *rule, device=device), reporter)
    proxies = [(r["epoch"], r["proxy"][metric]) for r in rows(tmp_path / "r") if "proxy" in r]
    assert proxies == [(1, 0.3), (3, 0.1), (5, 0.5), (6, 0.4)], (
        "expected every second epoch and the last"
    )
    best = checkpoint.read(tmp_path / "r/checkpoints/best.pt", "plainnet")
    assert best.training["epoch"] == {"max_f": 5, "mae": 3}[metric]
    assert (
        "best.pt is chosen on TINY_test (this is test data, so its test scores will be biased)"
        in "\n".join(said)
    )
    assert sum("best so far" in line for line in said) == 2
    assert sum("proxy" in line for line in said) == 4


@pytest.mark.slow
def test_scores_are_those_of_the_maps(source: Source, tmp_path: Path, vsodpipe: Run) -> None:
    last = train_job.train(job(source, tmp_path / "run", "validate.split=TINY_test"), QUIET)
    found = rows(tmp_path / "run")[-1]["proxy"]
    made = ("--checkpoint", last, "--manifest", source.file, "--out", tmp_path / "maps")
    assert vsodpipe("test", "plainnet", *made)[0] == 0
    scored = vsodpipe(
        "eval", tmp_path / "maps", "--manifest", source.file, "--frames", "all", "--json"
    )
    (method,) = json.loads(scored[1])["methods"].values()
    total = method["datasets"]["TINY_test"]["total"]
    assert found["j_mean"] == pytest.approx(total["j_mean"])
    assert found["s_measure"] == pytest.approx(total["s_measure"])
    assert found["mae"] == pytest.approx(total["mae"])


@pytest.mark.slow
def test_held_out_videos_are_not_trained_on(source: Source, tmp_path: Path, device: str) -> None:
    held = ("validate.split=train", "batch=2")
    stage = chosen(*held)[0]
    data = train_data.select_data(stage, source)
    kept = [video.name for video in data.training[0].videos]
    out = [video.name for split in data.validation for video in split.videos]
    assert sorted(kept + out) == ["ball", "cube"] and len(out) == 1
    assert [v.name for v in train_data.select_data(stage, source).validation[0].videos] == out
    train_job.train(job(source, tmp_path / "r", *held, device=device), QUIET)
    note = json.loads((tmp_path / "r/run.json").read_text())
    assert note["best_chosen_on"] == {"debug": {"TINY_train": out}}
    with pytest.raises(UsageError, match="Did you mean TINY_test"):
        train_data.select_data(chosen("validate.split=TINY_tset")[0], source)


def test_strict_data(source: Source) -> None:
    both = chosen('data.datasets=["TINY_train", "OTHER_train"]')[0]
    assert train_data.select_data(both, source).missing_datasets == ("OTHER_train",)
    with pytest.raises(DataError, match="needs all of OTHER_train; the manifest has TINY_train"):
        train_data.select_data(both, source, strict=True)


@pytest.mark.slow
def test_stages_pass_weights_on_through_a_function_of_the_model(
    source: Source, tmp_path: Path, device: str
) -> None:
    still = ("optim.lr=1e-12", "optim.min_lr=0", "epochs=1")
    run = job(source, tmp_path / "r", *still, names=("debug", "other", "wide"), device=device)
    last = weights(train_job.train(run, QUIET))
    first, second = (weights(tmp_path / f"r/checkpoints/{n}.pt") for n in ("debug", "other"))
    assert not torch.equal(first["body.weight"], second["body.weight"]), (
        "another key must start over"
    )
    assert torch.allclose(last["body.weight"][:4], first["body.weight"])
    assert torch.allclose(last["body.weight"][4:8], second["body.weight"])
    assert last["body.weight"].shape[0] == 10
    steps = [row["stage"] for row in rows(tmp_path / "r")]
    assert steps == ["debug"] * 2 + ["other"] * 2 + ["wide"] * 2
    alone = job(
        source, tmp_path / "s", *still, names=("wide",), init=(tmp_path / "r",), device=device
    )
    again = weights(train_job.train(alone, QUIET))
    assert torch.allclose(again["body.weight"], last["body.weight"])
    with pytest.raises(UsageError, match="Did you mean widen"):
        train_job.train(
            job(source, tmp_path / "t", "transfer=wden", names=("wide",), device=device), QUIET
        )
    assert not (tmp_path / "t").exists()


@pytest.mark.slow
def test_a_resumed_chain_also_passes_weights_on(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Killed in the first step of the third stage, when last.pt is still from the second."""
    names = ("debug", "other", "wide")
    whole = train_job.train(job(source, tmp_path / "whole", "epochs=1", names=names), QUIET)
    real = epoch_loop.train_step

    def step(job: Any, state: Any, *given: Any) -> float:
        if state.stage.name == "wide":
            raise KeyboardInterrupt
        return real(job, state, *given)

    monkeypatch.setattr(epoch_loop, "train_step", step)
    run = tmp_path / "run"
    with pytest.raises(KeyboardInterrupt):
        train_job.train(job(source, run, "epochs=1", names=names), QUIET)
    monkeypatch.setattr(epoch_loop, "train_step", real)
    again = replace(job(source, run), stages=run_folder.read_saved_stages(run, "plainnet", source))
    assert equal(weights(train_job.train(again, QUIET, resume=True)), weights(whole))


@pytest.mark.slow
def test_the_batch_of_a_nan_loss_is_saved(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, device: str
) -> None:
    module = models.load("plainnet")
    monkeypatch.setattr(module, "loss", lambda logits, *_: logits["saliency"].sum() * torch.inf)
    with pytest.raises(VsodpipeError, match="the loss is .*inf for TINY_train/.*bad_batch.json"):
        train_job.train(job(source, tmp_path / "r", device=device), QUIET)
    note = json.loads((tmp_path / "r/bad_batch.json").read_text())
    assert len(note["keys"]) == 4 and note["keys"][0].startswith("TINY_train/")
    assert (note["stage"], note["epoch"], note["step"]) == ("debug", 0, 0)
    kept = weights(tmp_path / "r")
    assert all(bool(value.isfinite().all()) for value in kept.values())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("precision", "bad", "remedy"),
    [
        ("fp32", 0, "This was the first step: check these frames"),
        (
            "fp32",
            2,
            r"such as --set optim.lr=\S+; to keep its weights, add --stage debug --init \S+/r",
        ),
        ("bf16", 0, "first step: check these frames.*or start again with --set precision=fp32"),
        ("bf16", 2, r"optim.lr=\S+, or with --set precision=fp32; to keep its weights"),
    ],
)
def test_the_remedy_for_a_nan_loss(
    source: Source,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    precision: str,
    bad: int,
    remedy: str,
) -> None:
    """It blames the rate only after a step, and suggests float32 only to other precisions."""
    module, calls = models.load("plainnet"), itertools.count()
    real = module.loss
    monkeypatch.setattr(
        module, "loss", lambda *given: real(*given) * (torch.nan if next(calls) == bad else 1)
    )
    with pytest.raises(VsodpipeError, match=remedy):
        train_job.train(job(source, tmp_path / "r", f"precision={precision}"), QUIET)


@pytest.mark.slow
def test_a_save_waits_for_the_loss_of_the_last_step(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, device: str
) -> None:
    """Losses are read one step late, but always before the weights are saved."""
    monkeypatch.setattr(epoch_loop, "SAVE_SECONDS", 0.0)
    module, calls = models.load("plainnet"), itertools.count()
    real = module.loss
    monkeypatch.setattr(
        module, "loss", lambda *given: real(*given) * (torch.nan if next(calls) == 2 else 1)
    )
    with pytest.raises(VsodpipeError, match="the loss is nan for TINY_train"):
        train_job.train(job(source, tmp_path / "r", device=device), QUIET)
    note = json.loads((tmp_path / "r/bad_batch.json").read_text())
    assert (note["epoch"], note["step"]) == (1, 0) and next(calls) == 3, (
        "a step was taken after the error"
    )
    assert len(losses(tmp_path / "r")) == 2
    kept = checkpoint.read(tmp_path / "r", "plainnet")
    assert kept.training["position"] == {"stage": 0, "epoch": 1, "step": 0}
    assert all(bool(value.isfinite().all()) for value in kept.state_dict.values())


@pytest.mark.slow
def test_nan_weights_are_not_saved(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, device: str
) -> None:
    """A finite loss may have a gradient of NaN, also in the last step."""
    module = models.load("plainnet")
    monkeypatch.setattr(module, "loss", lambda logits, *_: (0 * logits["saliency"]).sum().sqrt())
    with pytest.raises(VsodpipeError, match="weights became NaN or infinite.*lower learning rate"):
        train_job.train(
            job(source, tmp_path / "r", "epochs=1", "steps_per_epoch=1", device=device), QUIET
        )
    assert all(bool(value.isfinite().all()) for value in weights(tmp_path / "r").values())
    assert not (tmp_path / "r/checkpoints/debug.pt").exists()


def test_an_objective_replaces_forward_and_loss(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, device: str
) -> None:
    """As in A2S: several views, a weight that grows with the epochs, random numbers."""
    seen: list[tuple[int, float]] = []

    def objective(network: Any, sample: Any, stage: Stage, epoch: int) -> Tensor:
        seen.append((epoch, float(torch.rand(()))))
        logits = network(sample["img"], sample["flow"])["saliency"]
        return (epoch + 1) * logits.square().mean()

    monkeypatch.setattr(models.load("plainnet"), "objective", objective, raising=False)
    train_job.train(job(source, tmp_path / "a", device=device), QUIET)
    first = list(seen)
    train_job.train(job(source, tmp_path / "b", device=device), QUIET)
    assert [epoch for epoch, _ in first] == [0, 0, 1, 1] and len({d for _, d in first}) == 4
    assert seen[4:] == first, "random numbers are not reproducible"


def test_loss_weights_clipping_and_unknown_heads(
    source: Source, tmp_path: Path, device: str
) -> None:
    one = ("epochs=1", "steps_per_epoch=1", "optim.kind=sgd", "optim.momentum=0")
    free = ("optim.weight_decay=0", "optim.lr=1", "optim.clip_norm=0")
    train_job.train(job(source, tmp_path / "a", *one, device=device), QUIET)
    train_job.train(
        job(source, tmp_path / "b", *one, "loss_weights.saliency=2", device=device), QUIET
    )
    assert losses(tmp_path / "b")[0] == pytest.approx(2 * losses(tmp_path / "a")[0])
    cut = job(source, tmp_path / "c", *one, *free, "optim.clip_value=1e-4", device=device)
    start = models.load("plainnet").build(cut.stages[0].network)
    torch.manual_seed(0)
    start = models.load("plainnet").build(cut.stages[0].network)
    moved = weights(train_job.train(cut, QUIET))
    most = max(float((moved[k] - v).abs().max()) for k, v in start.state_dict().items())
    assert most == pytest.approx(1e-4, rel=1e-2)
    with pytest.raises(UsageError, match="Did you mean loss_weights.saliency"):
        train_job.train(
            job(source, tmp_path / "d", "loss_weights.salience=2", device=device), QUIET
        )


class Fake(types.SimpleNamespace):
    """Replaces wandb and mlflow, and records every call."""


def fakes() -> tuple[dict[str, Any], list[tuple[str, Any]]]:
    calls: list[tuple[str, Any]] = []

    def kept(name: str, result: Any = None) -> Callable[..., Any]:
        def call(*given: Any, **named: Any) -> Any:
            calls.append((name, (given, named)))
            return result

        return call

    run = Fake(log=kept("wandb.log"), finish=kept("wandb.finish"))
    wandb = Fake(init=kept("wandb.init", run), Image=lambda image: image)
    started = Fake(info=Fake(run_id="abc"))
    names = ("set_experiment", "log_dict", "log_metrics", "log_image", "end_run")
    mlflow = Fake(**{name: kept(f"mlflow.{name}") for name in names})
    mlflow.start_run = kept("mlflow.start_run", started)
    return {"wandb": wandb, "mlflow": mlflow}, calls


@pytest.mark.slow
def test_curves_and_images_go_to_the_loggers(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, device: str
) -> None:
    modules, calls = fakes()
    for name, module in modules.items():
        monkeypatch.setitem(sys.modules, name, module)
    names = ("debug", "other")
    split = "validate.split=TINY_test"
    run = job(source, tmp_path / "r", split, names=names, logs=("wandb", "mlflow"), device=device)
    train_job.train(run, QUIET)
    count = {name: sum(n == name for n, _ in calls) for name, _ in calls}
    assert count["mlflow.log_metrics"] == 8 + 4 and count["mlflow.log_image"] == 4 * 2
    assert count["wandb.log"] == 12 + 8 and count["wandb.finish"] == count["mlflow.end_run"] == 1
    wandb_steps, mlflow_steps = (
        [named["step"] for name, (_, named) in calls if name in kinds]
        for kinds in (["wandb.log"], ["mlflow.log_metrics", "mlflow.log_image"])
    )
    assert wandb_steps == mlflow_steps
    steps = [named["step"] for name, (_, named) in calls if name == "mlflow.log_metrics"]
    assert steps == sorted(steps) and steps[-1] == 7, "steps do not continue over the stages"
    values = next(given[0] for name, (given, _) in calls if name == "mlflow.log_metrics")
    assert values["loss"] == losses(tmp_path / "r")[0] and values["lr"] == 1e-2
    image = next(given[0] for name, (given, _) in calls if name == "mlflow.log_image")
    assert image.shape == (32, 96, 3) and image.dtype == np.uint8
    assert set(np.unique(image[:, 32:64])) == {0, 255}, "the second panel is not the mask"
    assert (tmp_path / "r/mlflow.txt").read_text() == "abc"


def test_logged_runs_and_images_have_names_that_the_services_accept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Runs of one name are different runs, a resumed one continues, and no video hides another."""
    modules, calls = fakes()
    for name, module in modules.items():
        monkeypatch.setitem(sys.modules, name, module)
    images = ["t/ball", "t/surf (1)", "t/surf [1]", "t/\u00e9t\u00e9", "t/ball"]
    for folder in ("a/first", "b/first", "b/first"):
        (tmp_path / folder).mkdir(parents=True, exist_ok=True)
        with logs.open_loggers(["wandb", "mlflow"], tmp_path / folder, {}) as loggers:
            for log, name in itertools.product(loggers, images):
                log.log_image(0, name, np.zeros((4, 12, 3), np.uint8))
    started = [named for name, (_, named) in calls if name == "wandb.init"]
    ids = [named["id"] for named in started]
    expected = {"project": "vsodpipe", "name": "first", "resume": "allow", "config": {}}
    assert started[0] == {**expected, "id": ids[0], "dir": str(tmp_path / "a/first")}
    mlflow_runs = [named for name, (_, named) in calls if name == "mlflow.start_run"]
    assert mlflow_runs == [{"run_id": known, "run_name": "first"} for known in (None, None, "abc")]
    assert calls.count(("mlflow.log_dict", (({}, "recipe.json"), {}))) == 2
    assert ("mlflow.set_experiment", (("vsodpipe",), {})) in calls
    assert ids[0] != ids[1] == ids[2] and all(one.isalnum() for one in ids)
    assert {named["name"] for named in started} == {"first"}
    keys = [named["key"] for name, (_, named) in calls if name == "mlflow.log_image"][:5]
    assert all(re.fullmatch(r"[A-Za-z0-9_\-./ ]+", key) for key in keys), keys
    assert keys[0] == keys[4] == "t/ball" and len(set(keys)) == 4


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_tensorboard_reads_what_was_written(tmp_path: Path) -> None:
    pytest.importorskip("tensorboard")
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    with logs.open_loggers(["tensorboard"], tmp_path, {}) as (log,):
        log.log_scalars(3, {"loss": 0.5})
        log.log_image(3, "TINY_train/ball", np.zeros((4, 12, 3), np.uint8))
    assert log._writer.all_writers is None, "it is not closed, so the last events may be missing"
    found = EventAccumulator(str(tmp_path))
    found.Reload()
    assert [(event.step, event.value) for event in found.Scalars("loss")] == [(3, 0.5)]
    (image,) = found.Images("TINY_train/ball")
    assert (image.height, image.width, image.step) == (4, 12, 3)


def test_missing_loggers_are_named(source: Source, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"pip install 'vsodpipe\[wandb\]'"):
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(sys.modules, "wandb", None)
            train_job.train(job(source, tmp_path / "r", logs=("wandb",)), QUIET)
    assert not (tmp_path / "r").exists()
    with pytest.raises(UsageError, match="Did you mean mlflow"):
        logs.check_installed(["mlfow"])


def test_batch_norm_over_processes_needs_a_gpu() -> None:
    stage = chosen("sync_bn=true")[0]
    network = models.load("plainnet").build(stage.network)
    with pytest.raises(UsageError, match="sync_bn: needs CUDA"):
        train_state.create_state(network, stage, "cpu", Distributed(0, 2))
    assert train_state.create_state(network, stage, "cpu", Distributed()).network is network


@pytest.mark.slow
def test_compilation_is_optional(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    compiled: list[str] = []
    monkeypatch.setattr(
        torch, "compile", lambda network: compiled.append(type(network).__name__) or network
    )
    train_job.train(job(source, tmp_path / "r", "epochs=1", compiled=True), QUIET)
    assert compiled == ["Plain"]


@pytest.mark.slow
def test_a_compiled_network_trains_equally(source: Source, tmp_path: Path) -> None:
    train_job.train(job(source, tmp_path / "plain", "epochs=2"), QUIET)
    train_job.train(job(source, tmp_path / "compiled", "epochs=2", compiled=True), QUIET)
    assert losses(tmp_path / "compiled") == pytest.approx(losses(tmp_path / "plain"), abs=1e-5)
    plain, compiled = (
        weights(tmp_path / f"{n}/checkpoints/last.pt") for n in ("plain", "compiled")
    )
    assert plain.keys() == compiled.keys(), "keys differ after compilation"
    for key, value in plain.items():
        torch.testing.assert_close(compiled[key], value, atol=1e-5, rtol=1e-4)


@pytest.mark.slow
def test_a_printed_recipe_trains(source: Source, tmp_path: Path, vsodpipe: Run) -> None:
    changes = ("--set", "epochs=1", "--set", "precision=fp32")
    code, printed, _ = vsodpipe("recipe", "plainnet", "--stage", "debug", *changes)
    assert code == 0 and tomllib.loads(printed)["debug"]["epochs"] == 1
    assert "# Number of epochs." in printed
    (tmp_path / "mine.toml").write_text(printed.replace("[debug", "[mine"))
    call = ("train", "plainnet", "--manifest", source.file, "--recipe", "mine.toml", "--run", "r")
    assert vsodpipe(*call)[0] == 0
    (found,) = run_folder.read_saved_stages(tmp_path / "r", "plainnet", source)
    assert found == replace(chosen("epochs=1")[0], name="mine")
    for text, words in (
        ("[debug]\nepoch = 3\n", "Did you mean epochs"),
        ("[debug.optim]\nlr = 'fast'\n", "debug.toml: recipe key optim.lr: expected float"),
        ("[own]\nepochs = 3\n", "recipe key data is missing"),
        ("epochs = 3\n", "expected one table per stage"),
        ("[", "not a valid TOML file"),
    ):
        (tmp_path / "debug.toml").write_text(text)
        code, _, err = vsodpipe("recipe", "plainnet", "--recipe", "debug.toml")
        assert code == 2 and words in err, err


@pytest.mark.slow
def test_two_processes_train_as_one(source: Source, tmp_path: Path, forks: Zygote) -> None:
    """With gloo, two processes give the same losses and weights as one."""
    plugin = f"from vsodpipe.models import networks; networks.__path__.append({str(EXTRA)!r})"
    settings = ("accumulate=2", "optim.kind=sgd", "validate.split=TINY_test")
    arguments = [part for key in settings for part in ("--set", key)]
    command = ["train", "plainnet", "--manifest", str(source.file), "--run", str(tmp_path / "two")]
    ranks = forks.at(tmp_path, plugin).ranks(2, *command, "--device", "cpu", *arguments)
    printed = "".join(rank.err for rank in ranks)
    assert [rank.code for rank in ranks] == [0, 0], printed
    assert printed.count(": trains plainnet") == 1, "several processes print messages"
    one = train_job.train(job(source, tmp_path / "one", *settings), QUIET)
    assert len(losses(tmp_path / "two")) == 4, "several processes write events"
    assert losses(tmp_path / "two") == pytest.approx(losses(tmp_path / "one"), abs=1e-6)
    two = weights(tmp_path / "two/checkpoints/last.pt")
    assert all(torch.allclose(v, two[k], atol=1e-5) for k, v in weights(one).items())
    proxies = [[r["proxy"] for r in rows(tmp_path / n) if "proxy" in r] for n in ("one", "two")]
    for a, b in zip(*proxies, strict=True):
        assert a == pytest.approx(b, abs=1e-3)
    assert json.loads((tmp_path / "two/run.json").read_text())["processes"] == 2
