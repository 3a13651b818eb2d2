"""Every parameter that should learn gets a gradient, or the training says so."""

import pytest
import torch
from torch import nn

from vsodpipe import models
from vsodpipe.models import recipe
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.review import GradientWatch
from vsodpipe.train.state import create_state

NETWORK = """
import torch
from torch import nn

class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.body = nn.Conv2d(3, 2, 1)
        self.head = nn.Conv2d(2, 1, 1)

    def forward(self, img):
        return self.head(self.body(img).detach())
"""


@pytest.mark.slow
@pytest.mark.parametrize("steps", [1, 5])
def test_a_training_names_parameters_without_a_gradient_once(
    vsodpipe, source, tmp_path, steps, monkeypatch
):
    monkeypatch.setattr(models, "_registered", {})
    (tmp_path / "net.py").write_text(NETWORK)
    keys = ["epochs=1", f"steps_per_epoch={steps}", "batch=2", "data.size=[32,32]"]
    train = ("train", "net.py", "--manifest", source.file, *(f"--set={key}" for key in keys))
    code, _, err = vsodpipe(*train, "--run", "a")
    assert code == 0 and err.count("2 of 4 trainable parameters got no gradient") == 1, err
    assert "body.weight, body.bias" in err
    code, _, err = vsodpipe(*train, "--run", "b", "--set", "optim.groups.body.frozen=true")
    assert code == 0 and "no gradient" not in err, err


def test_a_branch_may_be_skipped_in_some_steps():
    network = nn.ModuleList([nn.Linear(1, 1), nn.Linear(1, 1)])
    watch = GradientWatch(network)
    for branch in (0, 0, 1, 0):
        network.zero_grad()
        network[branch](torch.ones(1)).backward()
        assert watch.check_step(is_last=False) is None


def test_mixed_precision_does_not_cache_a_weight_that_was_used_without_gradient():
    """torch 2.9 and older would, so this only fails by its second assertion on a newer one."""
    stage = recipe.override(models.stages("motion")["debug"], ["precision=bf16"])
    network = nn.Linear(2, 1)
    with create_state(network, stage, "cpu", Distributed()).autocast:
        with torch.no_grad():
            network(torch.ones(2))
        assert network(torch.ones(2)).requires_grad
        assert not torch.is_autocast_cache_enabled()
