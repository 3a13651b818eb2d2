"""Every published network can memorise two frames of a synthetic clip within seconds.

If it cannot, something is wrong in the network or its loss: a sign, a missing gradient, an
untrained head, or batch norm statistics that evaluation does not use. Only `-m slow` runs this: the
tests of each network compare losses and gradients with those of the published code.
"""

from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor

from vsodpipe import models, synthetic
from vsodpipe.flows import colour
from vsodpipe.models import optimisers
from vsodpipe.models.recipe import Optim, ParameterGroup, Stage

SIZE = (32, 64)
FRAMES = [0, 3]
OTHERS = [1, 2]
"""The reference frames."""


def shown(stage: Stage) -> tuple[list[Tensor], Tensor]:
    """Return the inputs, normalised as in the recipe, and the masks (2, 1, H, W)."""
    clip = synthetic.make_clip(3, 4, size=SIZE)
    images = {"img": clip.img, "flow": np.stack([*map(colour.flow_to_picture, clip.flow)])}
    mean, std = (torch.tensor(v).view(3, 1, 1) for v in (stage.data.mean, stage.data.std))
    values = {k: torch.from_numpy(v).permute(0, 3, 1, 2) / 255 for k, v in images.items()}
    values["img"] = (values["img"] - mean) / std
    if stage.data.normalise_flow:
        values["flow"] = (values["flow"] - mean) / std
    given = {key: value[FRAMES] for key, value in values.items()}
    given |= {f"ref_{k}": v[OTHERS].expand(2, -1, -1, -1, -1) for k, v in values.items()}
    gt = torch.from_numpy(clip.gt[FRAMES])[:, None].float()
    return [given[key] for key in stage.data.inputs], gt


def region(logits: dict[str, Tensor], gt: Tensor) -> float:
    """Return J, the mean over the frames."""
    found, wanted = logits["saliency"] > 0, gt > 0
    both, either = (found & wanted).flatten(1).sum(1), (found | wanted).flatten(1).sum(1)
    return float((both / either).mean())


SLOW = {"rgb.vgg": ParameterGroup(lr=0.03), "flow.vgg": ParameterGroup(lr=0.03)}
"""Thirteen layers without batch norm, which diverge at the learning rate of the rest."""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "options", "optim", "steps", "least"),
    [
        (
            "dpa_pretrain",
            {"width": 8},
            {"lr": 3e-2, "groups": {"rgb.vgg": SLOW["rgb.vgg"]}},
            45,
            1.5,
        ),
        ("dpa", {"width": 8}, {"lr": 3e-2, "groups": SLOW}, 45, 1.5),
        ("ianet", {"width": 8}, {"lr": 3e-3}, 45, 1.3),
        ("smcf", {"width": 2, "group": 2}, {"lr": 2e-2}, 45, 3),
    ],
)
@pytest.mark.sweep(2)
def test_two_frames_are_learnt(
    name: str,
    options: dict[str, Any],
    optim: dict[str, Any],
    steps: int,
    least: float,
    device: str,
) -> None:
    """The loss falls below the share `least`, and the object is found."""
    torch.manual_seed(0)
    model, stage = models.load(name), models.stages(name)["debug"]
    network = models.create(name, **options).train().to(device)
    rule = Optim(kind="adam", schedule="constant", weight_decay=0.0, **optim)
    optimiser = optimisers.build_optimiser(network, rule)
    optimisers.set_learning_rate(optimiser, rule.lr, 0)  # factor for the rate of each group
    given, gt = shown(stage)
    given, gt = [value.to(device) for value in given], gt.to(device)
    sample, losses = {"gt": gt, "valid": torch.ones(len(gt), device=device).bool()}, []
    for _ in range(steps):
        logits = network(*given)
        loss = model.loss(logits, sample)
        losses.append(loss.item())
        optimiser.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(network.parameters(), rule.clip_norm)
        optimiser.step()
    assert losses[-1] * least < losses[0]
    assert region(logits, gt) > 0.65
