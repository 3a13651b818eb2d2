"""Checkpoints that are written while the training goes on."""

import threading
from concurrent.futures import wait

import pytest
import torch
from torch import nn

from vsodpipe.models import weights_io
from vsodpipe.train import checkpoint_writer
from vsodpipe.train.checkpoint_writer import CheckpointWriter


def test_a_checkpoint_has_the_values_from_before_the_next_step(tmp_path, monkeypatch):
    has_stepped = threading.Event()

    def write_late(content, file):
        has_stepped.wait()
        weights_io.write_atomically(content, file)

    monkeypatch.setattr(checkpoint_writer, "write_atomically", write_late)
    layer = nn.BatchNorm1d(2)
    content = {"state_dict": layer.state_dict(), "training": {"groups": [{"lr": 0.1}]}}
    with CheckpointWriter() as writer:
        writer.start(content, tmp_path / "last.pt")
        writer.check()
        nn.init.zeros_(layer.weight)
        content["training"]["groups"][0]["lr"] = 0.2
        has_stepped.set()
    saved = weights_io.load(tmp_path / "last.pt")
    assert saved["state_dict"]["weight"].tolist() == [1, 1]
    assert saved["training"] == {"groups": [{"lr": 0.1}]}


@pytest.mark.parametrize("method", ["check", "finish"])
def test_the_error_of_a_checkpoint_reaches_the_training(tmp_path, monkeypatch, method):
    def fill_disk(content, file):
        raise OSError("no space")

    monkeypatch.setattr(checkpoint_writer, "write_atomically", fill_disk)
    with CheckpointWriter() as writer:
        writer.start({"weight": torch.ones(1)}, tmp_path / "last.pt")
        wait([writer.submit(int)])
        with pytest.raises(OSError, match="no space"):
            getattr(writer, method)()
