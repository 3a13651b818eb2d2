"""Online label refinement: values of refined labels, and exact resuming."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor

from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint, recipe
from vsodpipe.models.recipe import Augment
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import epoch_loop, run_folder
from vsodpipe.train import job as train_job
from vsodpipe.train import step as step_module
from vsodpipe.train.a2s.relabel import RefinedLabels
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.settings import Job

QUIET = Reporter(quiet=True)
SMALL = ("data.datasets=['TINY_train']", "data.size=[32,32]", "batch=3", "steps_per_epoch=0")


def logits_of(p: list[list[float]]) -> Tensor:
    return torch.tensor(p).logit().reshape(1, 1, *np.shape(p))


def sample(flipped: bool, size: tuple[int, int] = (4, 4)) -> dict[str, Any]:
    gt = torch.ones(1, 1, *size)
    return {"gt": gt, "key": [("D", "v", "0")], "flipped": torch.tensor([flipped])}


def refined(
    labels: RefinedLabels, flipped: bool, size: tuple[int, int] = (4, 4)
) -> list[list[int]]:
    return labels.apply(sample(flipped, size))["gt"][0, 0].int().tolist()


def test_a_label_is_the_map_above_the_middle_of_its_levels() -> None:
    """Written as 0.6 p and stretched when read, as published; 0.36 is above (0.1 + 0.6) / 2."""
    labels = RefinedLabels(0)
    before = sample(flipped=True)
    assert labels.apply(before)["gt"].all(), "expected the original label at the start"
    labels.collect(before, logits_of([[0.1, 0.34], [0.36, 0.6]]))
    assert labels.apply(before)["gt"].all(), "the label changed before the end of the step"
    labels.commit(Distributed())
    # the sample was flipped, so its label is flipped back
    assert refined(labels, flipped=True, size=(2, 2)) == [[0, 0], [1, 1]]
    labels.collect(sample(flipped=True), logits_of([[0.1, 0.6], [0.1, 0.1]]))
    labels.commit(Distributed())
    assert refined(labels, flipped=True, size=(2, 2)) == [[0, 1], [0, 0]]
    assert refined(labels, flipped=False, size=(2, 2)) == [[1, 0], [0, 0]]
    # the output of midnet has half the size, so each pixel becomes four
    assert refined(labels, flipped=False) == [[1, 1, 0, 0], [1, 1, 0, 0], [0] * 4, [0] * 4]
    assert before["gt"].all(), "the batch was changed"
    labels.collect(sample(flipped=False), logits_of([[0.7, 0.7], [0.7, 0.7]]))
    labels.commit(Distributed())
    assert refined(labels, flipped=False) == [[0] * 4] * 4, (
        "a constant map must give an empty label"
    )


def test_levels_are_truncated_as_in_the_published_files():
    """0.502 gives level 76 of 152, and 0.504 level 77."""
    labels = RefinedLabels(0)
    labels.collect(sample(flipped=False), logits_of([[0.001, 0.502], [0.504, 0.995]]))
    labels.commit(Distributed())
    assert refined(labels, flipped=False, size=(2, 2)) == [[0, 0], [1, 1]]


def test_labels_as_state() -> None:
    labels, again = RefinedLabels(1), RefinedLabels(1)
    again.load_state_dict(labels.state_dict())
    assert len(again) == 0
    for name, shape in (("a", (3, 5)), ("b", (2, 2))):  # of 15 and 4 bits
        seen = {"key": [("D", "v", name)], "flipped": [False]}
        labels.collect(seen, torch.randn(1, 1, *shape, generator=torch.manual_seed(0)))
    labels.commit(Distributed())
    again.load_state_dict(labels.state_dict())
    assert len(again) == 2
    for name in ("a", "b"):
        asked = {**sample(False, (6, 10)), "key": [("D", "v", name)]}
        assert torch.equal(labels.apply(asked)["gt"], again.apply(asked)["gt"])
        assert 0 < labels.apply(asked)["gt"].mean() < 1


def test_processes_share_their_labels(monkeypatch: pytest.MonkeyPatch) -> None:
    both = []
    for name in ("a", "b"):
        labels = RefinedLabels(0)
        labels.collect({"key": [("D", "v", name)], "flipped": [False]}, torch.randn(1, 1, 3, 4))
        labels.commit(Distributed())
        both.append(labels)
    notes = [dict(labels._refined) for labels in both]
    monkeypatch.setattr(Distributed, "gather", lambda self, value: notes)
    for labels in both:
        labels._refined = {}
        labels.commit(Distributed(world=2))
    assert len(both[0]) == 2 and equal(both[0].state_dict(), both[1].state_dict())


def job(source: Source, run: Path, *assignments: str) -> Job:
    stage = recipe.override(models.stages("cornet")["debug"], [*SMALL, *assignments])
    return Job("cornet", source, (stage,), run, "cpu", 0)


def equal(a: Any, b: Any) -> bool:
    if isinstance(a, dict):
        return a.keys() == b.keys() and all(equal(a[key], b[key]) for key in a)
    if isinstance(a, list):
        return len(a) == len(b) and all(equal(x, y) for x, y in zip(a, b, strict=True))
    return torch.equal(a, b) if isinstance(a, Tensor) else a == b


@pytest.mark.slow
def test_a_run_killed_among_refined_labels_continues_with_them(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nine frames, three steps per epoch, three epochs; the third uses labels of the second."""
    monkeypatch.setattr(epoch_loop, "SAVE_SECONDS", 0.0)
    given = ("epochs=3", "relabel_from=1", "augment.flip=0.5")
    real, seen = step_module._compute_loss, []

    def noted(model: str, state: Any, batch: Any, epoch: int) -> Tensor:
        seen.append((epoch, len(state.labels), float(batch["gt"].sum())))
        return real(model, state, batch, epoch)

    monkeypatch.setattr(step_module, "_compute_loss", noted)
    whole = train_job.train(job(source, tmp_path / "whole", *given), QUIET)
    monkeypatch.setattr(step_module, "_compute_loss", real)
    assert [(epoch, known) for epoch, known, _ in seen] == [
        (0, 0), (0, 0), (0, 0), (1, 0), (1, 3), (1, 6), (2, 9), (2, 9), (2, 9),
    ]  # fmt: skip
    by_epoch = [sum(gt for e, _, gt in seen if e == epoch) for epoch in range(3)]
    assert by_epoch[0] == by_epoch[1] != by_epoch[2], "wrong number of foreground pixels"
    step = epoch_loop.train_step
    taken: list[int] = []

    def killed(*arguments: Any) -> float:
        if len(taken) == 4:
            raise KeyboardInterrupt
        taken.append(1)
        return step(*arguments)

    monkeypatch.setattr(epoch_loop, "train_step", killed)
    begun = job(source, tmp_path / "killed", *given)
    with pytest.raises(KeyboardInterrupt):
        train_job.train(begun, QUIET)
    monkeypatch.setattr(epoch_loop, "train_step", step)
    assert len(checkpoint.read(begun.last, "cornet").training["labels"]["names"]) == 3
    resumed = replace(
        begun, stages=run_folder.read_saved_stages(begun.run, "cornet", source), workers=1
    )
    last = train_job.train(resumed, QUIET, resume=True)
    a, b = (checkpoint.read(file, "cornet") for file in (last, whole))
    assert equal(a.state_dict, b.state_dict) and equal(a.training, b.training)


def test_recipes_that_cannot_refine_labels(source: Source, tmp_path: Path) -> None:
    stage = models.stages("midnet")["o"]
    assert stage.relabel_from is None, "refinement is on by default"
    assert recipe.override(stage, ["relabel_from=1"]).relabel_from == 1
    with pytest.raises(UsageError, match="relabel_from: needs labels, single frames"):
        replace(stage, relabel_from=1, augment=Augment(crop=8))
    with pytest.raises(UsageError, match="relabel_from: needs labels"):
        replace(models.stages("a2s")["o"], relabel_from=1)
    stage = recipe.override(models.stages("a2s")["debug"], [*SMALL, "data.labels=true"])
    stage = replace(stage, relabel_from=0)
    with pytest.raises(UsageError, match="a2s does not use labels"):
        train_job.train(Job("a2s", source, (stage,), tmp_path / "run", "cpu", 0), QUIET)
    assert not (tmp_path / "run").exists()
