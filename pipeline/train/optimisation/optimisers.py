"""Build the optimiser of a recipe, and compute and set its learning rate at each step.

A *group* is a submodule with its own settings, from the recipe key `optim.groups.MODULE`.
"""

import math

import torch
from torch import nn

from vsodpipe.errors import UsageError, unknown
from vsodpipe.models.recipe import Optim, ParameterGroup


def build_optimiser(
    network: nn.Module, options: Optim, *, scaled: bool = False
) -> torch.optim.Optimizer:
    """Freeze the frozen groups of `network`, and return an optimiser for the other parameters.

    Biases and norm weights have no weight decay unless the recipe enables it. Each of the
    `param_groups` gets the extra keys `factor` and `from_epoch`, for `set_learning_rate`.

    Args:
        network: The network to train.
        options: The section `optim` of the recipe.
        scaled: Whether a GradScaler is in use, so that gradients may overflow.

    Raises:
        UsageError: If a group names an unknown module, or all parameters are frozen.
    """
    names = [name for name, _ in network.named_parameters()]
    for module in options.groups:
        if not any(_is_inside(name, module) for name in names):
            known_keys = sorted({f"optim.groups.{name.partition('.')[0]}" for name in names})
            raise unknown("recipe key", f"optim.groups.{module}", known_keys)
    # (learning rate factor, first epoch, weight decay) -> parameters
    groups: dict[tuple[float, int, float], list[nn.Parameter]] = {}
    for name, parameter in network.named_parameters():
        group = find_group(name, options)
        parameter.requires_grad_(parameter.requires_grad and not group.frozen)
        if parameter.requires_grad:
            decay = options.weight_decay if group.weight_decay is None else group.weight_decay
            decay = decay if options.decay_all or parameter.ndim > 1 else 0.0
            groups.setdefault((group.lr, group.from_epoch, decay), []).append(parameter)
    if not groups:
        raise UsageError("recipe key optim.groups: all parameters are frozen. Unfreeze a group.")
    param_groups = [
        {"params": parameters, "factor": factor, "from_epoch": epoch, "weight_decay": decay}
        for (factor, epoch, decay), parameters in groups.items()
    ]
    if options.kind == "sgd":
        return torch.optim.SGD(
            param_groups, lr=options.lr, momentum=options.momentum, nesterov=options.nesterov
        )
    optimiser_class = torch.optim.Adam if options.kind == "adam" else torch.optim.AdamW
    # A fused optimiser skips an overflowing step on the GPU, so the host need not wait to check.
    # SGD is not fused: it would use uninitialised memory if the first step overflows.
    return optimiser_class(param_groups, lr=options.lr, fused=scaled or None)


def find_group(name: str, options: Optim) -> ParameterGroup:
    """Return the group of a parameter or layer, from the innermost module that has one."""
    return options.groups.get(find_group_module(name, options), ParameterGroup())


def find_group_module(name: str, options: Optim) -> str:
    """Return the innermost module around a parameter or layer that has a group; empty if none."""
    modules = [module for module in options.groups if _is_inside(name, module)]
    return max(modules, key=len, default="")


def _is_inside(name: str, module: str) -> bool:
    return name == module or name.startswith(f"{module}.")


def set_learning_rate(optimiser: torch.optim.Optimizer, lr: float, epoch: int) -> None:
    """Set the learning rate of every group; 0 before its first epoch."""
    for group in optimiser.param_groups:
        group["lr"] = lr * group["factor"] if epoch >= group["from_epoch"] else 0.0


def compute_learning_rate(options: Optim, step: int, total_steps: int, epoch: int) -> float:
    """Return the scheduled learning rate. `step` and `epoch` count from 0 within the stage.

    Cosine and poly go from `lr` at the first step to `min_lr` at the last. Linear is already below
    `lr` at the first step, as in A2S-v2.
    """
    warmup_factor = min(1.0, (step + 1) / (options.warmup_steps + 1))
    if options.schedule == "constant":
        return warmup_factor * options.lr
    if options.schedule == "step":
        drop_count = sum(epoch >= drop for drop in options.step_epochs)
        return warmup_factor * options.lr * options.step_factor**drop_count
    progress = step / max(1, total_steps - 1)
    remaining = {
        "cosine": (1 + math.cos(math.pi * progress)) / 2,
        "poly": (1 - progress) ** options.power,
        "linear": 1 - (step + 1) / total_steps,
    }[options.schedule]
    return warmup_factor * (options.min_lr + (options.lr - options.min_lr) * remaining)
