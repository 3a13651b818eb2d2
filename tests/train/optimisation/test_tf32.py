"""The recipe key `precision` decides whether the convolutions of a network use TF32."""

from dataclasses import replace

import numpy as np
import pytest
import torch

import vsodpipe as vp
from helpers import fake_gpu
from vsodpipe import models
from vsodpipe.models import choose
from vsodpipe.train import continuing, step


@pytest.mark.slow
@pytest.mark.parametrize(
    ("precision", "is_allowed", "is_used"),
    [("fp32", True, False), ("tf32", False, True), ("torch", True, True), ("torch", False, False)],
)
def test_a_step_has_the_tf32_of_its_recipe(
    vsodpipe, source, tmp_path, monkeypatch, precision, is_allowed, is_used
):
    monkeypatch.setattr(torch.backends.cudnn, "allow_tf32", is_allowed)
    switches = set()
    compute_loss = step._compute_loss

    def note_switch(*arguments):
        switches.add(torch.backends.cudnn.allow_tf32)
        return compute_loss(*arguments)

    monkeypatch.setattr(step, "_compute_loss", note_switch)
    words = ["--manifest", source.file, "--run", tmp_path / "run", "--stage", "debug"]
    for setting in ("epochs=1", "steps_per_epoch=1", f"precision={precision}"):
        words += ["--set", setting]
    with fake_gpu.computing():
        code, _, err = vsodpipe("train", "dbsnet", *words, "--workers", "0")
    assert code == 0, err
    assert switches == {is_used}
    assert err.count("precision=tf32") == (precision == "fp32")


def test_no_recipe_turns_tf32_off():
    stages = [stage for name in models.names() for stage in models.stages(name).values()]
    assert {stage.precision for stage in stages} == {"auto", "torch"}


@pytest.mark.parametrize("former_defaults", [[], ["validate.split=DAVIS_test"]])
def test_the_command_of_a_run_that_began_in_fp32_still_fits_it(former_defaults):
    (stage,) = choose.choose_stages("dpa", ["finetune"], former_defaults, None)
    strict = [replace(stage, precision="fp32")]
    stages = choose.choose_stages("dpa", ["finetune"], [], None, begun=strict)
    assert continuing.describe_recipe_mismatch(strict, stages) is None
    assert "precision" in continuing.describe_recipe_mismatch([stage], strict)


@pytest.mark.parametrize(
    ("precision", "is_allowed", "is_used"),
    [("auto", True, True), ("torch", True, True), ("torch", False, False), ("fp32", True, False)],
)
def test_inference_follows_torch_unless_it_was_trained_in_fp32(
    monkeypatch, precision, is_allowed, is_used
):
    switches = set()

    class NoteSwitch(torch.nn.Module):
        def forward(self, img):
            switches.add(torch.backends.cudnn.allow_tf32)
            return img[:, :1]

    monkeypatch.setattr(torch.backends.cudnn, "allow_tf32", is_allowed)
    with fake_gpu.computing():
        predictor = vp.Predictor(NoteSwitch(), size=(8, 8), device="cuda")
        predictor.stage = replace(predictor.stage, precision=precision)
        list(predictor([np.zeros((8, 8, 3), np.uint8)]))
    assert switches == {is_used}
