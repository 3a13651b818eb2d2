"""Random batches for the networks."""

from dataclasses import replace

import torch
from torch import Tensor

from vsodpipe import models
from vsodpipe.models import Sampling, contract, outputs
from vsodpipe.models.recipe import Stage


def has_own_recipes(name: str) -> bool:
    """Return whether the file of a network has `build` and the rest, and not only its class."""
    return not isinstance(models.load(name), contract.ModuleModel)


def get_debug_stage(name: str) -> Stage:
    """Return the stage `debug` of a network; of a mere class, a small version of its stage."""
    if has_own_recipes(name):
        return models.stages(name)["debug"]
    (stage,) = models.stages(name).values()
    data = replace(stage.data, datasets=("DAVIS_train",), size=(64, 96))
    return replace(stage, name="debug", data=data, epochs=1, batch=2, steps_per_epoch=40)


def get_saliency(output: outputs.Output) -> Tensor:
    return next(iter(outputs.name_heads(output).values()))


def make_debug_batch(stage: Stage, sampling: Sampling) -> dict[str, Tensor]:
    """Return a random batch of 2 samples for the debug stage."""
    frames = (stage.data.clip,) if sampling == "clip" else ()
    shape = (2, *frames, 3, *stage.data.size)
    sample = {key: torch.rand(shape) for key in stage.data.inputs}
    if stage.data.flow == "vectors" and "flow" in sample:
        sample["flow"] = sample["flow"][..., :2, :, :]
    for key in (key for key in sample if key.startswith("ref_")):
        sample[key] = torch.rand(2, stage.data.references, *shape[-3:])
    sample["gt"] = (torch.rand(2, *frames, 1, *stage.data.size) > 0.5).float()
    sample["valid"] = torch.ones(2, *frames, dtype=torch.bool)
    return sample
