"""A network that notes all its inputs, and whose one weight counts the steps of its training."""

from dataclasses import dataclass, replace

import torch
from torch import nn

from sequences import seen
from vsodpipe.models.recipe import Data, Optim, Stage

INPUT_SIZE = (20, 36)
STEP = 0.01
"""What each step adds to the bias."""
BATCH_SIZE = 3
POOLING = 4
"""The side of the cells whose mean colours are the features."""


@dataclass(frozen=True, kw_only=True)
class Options:
    inputs: tuple[str, ...] = ("img", "flow")
    """The same as `data.inputs`."""


class Probe(nn.Module):
    frozen_encoder = "encoder"
    returns_probabilities = False

    def __init__(self, options):
        super().__init__()
        self.inputs = options.inputs
        self.encoder = nn.AvgPool2d(POOLING)
        self.bias = nn.Parameter(torch.zeros(()))

    def forward(self, *tensors, features=None, ref_features=None):
        inputs = dict(zip(self.inputs, tensors, strict=True))
        if not self.training and self.bias.requires_grad:  # not the copy whose FLOPs are counted
            seen.inference_batches.append(_copy(inputs))
        red = inputs["img"][..., :1, :, :]
        logits = 12 * (red - red.mean((-1, -2), keepdim=True) - 0.2) + self.bias
        logits = logits + 0.3 * inputs["flow"][..., :1, :, :]
        if red.ndim == 5:
            logits = logits + 0.5 * torch.arange(red.shape[1]).view(-1, 1, 1, 1)
        if "ref_img" in inputs:
            logits = logits + inputs["ref_img"].flatten(1).mean(1).view(-1, *[1] * (red.ndim - 1))
        return {"saliency": logits}


def _copy(batch):
    return {k: v.detach().clone() if torch.is_tensor(v) else v for k, v in batch.items()}


def build(options):
    return Probe(options)


def loss(logits, sample, weights=None):
    seen.training_batches.append(_copy(sample))
    return -logits["saliency"].mean()


SAMPLING = "clip"
_FIRST = Stage(
    name="first",
    network=Options(),
    data=Data(size=INPUT_SIZE),
    optim=Optim(kind="sgd", lr=STEP, schedule="constant", momentum=0, weight_decay=0, clip_norm=0),
    batch=BATCH_SIZE,
)
STAGES = (_FIRST, replace(_FIRST, name="second", seed=1))
