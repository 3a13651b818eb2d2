"""The recipe key `precision` decides whether the convolutions of a step use TF32."""

import pytest
import torch

from helpers import fake_gpu
from vsodpipe.train import step


@pytest.mark.slow
@pytest.mark.parametrize("precision", ["fp32", "tf32"])
def test_only_tf32_turns_it_on(vsodpipe, source, tmp_path, monkeypatch, precision):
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
    assert switches == {precision == "tf32"}
    assert err.count("precision=tf32") == (precision == "fp32")
