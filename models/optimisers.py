"""Optimisers and learning rate schedules: their tables, their recipe keys, and how they are built.

A new optimiser is an entry in `OPTIMISERS`, and a new schedule one in `SCHEDULES`. A new
hyperparameter is a field of `Optim`. A *group* is a submodule with its own settings, from the
recipe key `optim.groups.MODULE`. Recipes are read without torch, so this module does not load it.
"""

import math
import pkgutil
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

from vsodpipe.errors import UsageError, unknown
from vsodpipe.models.recipe_toml import check_not_negative, positive

if TYPE_CHECKING:
    from torch import nn
    from torch.optim import Optimizer


@dataclass(frozen=True)
class OptimiserKind:
    """How an optimiser is built. Every one gets the learning rate and the weight decay."""

    class_path: str
    keys: tuple[str, ...] = ()
    """Further fields of `Optim`, which the class gets as arguments of the same name."""
    can_fuse: bool = False
    """A fused optimiser has few kernels, and skips an overflowing step of fp16 without the host."""


OPTIMISERS = {
    "adamw": OptimiserKind("torch.optim:AdamW", can_fuse=True),
    "adam": OptimiserKind("torch.optim:Adam", can_fuse=True),
    # SGD is not fused: it would use uninitialised memory if the first step overflows.
    "sgd": OptimiserKind("torch.optim:SGD", ("momentum", "nesterov")),
}
"""The values of the recipe key `optim.kind`."""


@dataclass(frozen=True)
class SchedulePoint:
    """The step whose learning rate a schedule gives. Steps and epochs count from 0 in a stage."""

    options: Optim
    step: int
    total_steps: int
    epoch: int

    @property
    def progress(self) -> float:
        """0 at the first step, and 1 at the last."""
        return self.step / max(1, self.total_steps - 1)

    @property
    def drop_count(self) -> int:
        """How many of `step_epochs` have been reached."""
        return sum(self.epoch >= drop for drop in self.options.step_epochs)


@dataclass(frozen=True)
class Schedule:
    """A learning rate schedule, without the warm-up."""

    compute_factor: Callable[[SchedulePoint], float]
    """A factor of 1 gives `lr`, and 0 gives `min_lr`."""
    uses_min_lr: bool = True
    """If not, the factor just multiplies `lr`."""


SCHEDULES = {
    "cosine": Schedule(lambda point: (1 + math.cos(math.pi * point.progress)) / 2),
    "poly": Schedule(lambda point: (1 - point.progress) ** point.options.power),
    # already below `lr` at the first step, as in A2S-v2
    "linear": Schedule(lambda point: 1 - (point.step + 1) / point.total_steps),
    "step": Schedule(lambda point: point.options.step_factor**point.drop_count, uses_min_lr=False),
    "constant": Schedule(lambda _: 1.0, uses_min_lr=False),
}
"""The values of the recipe key `optim.schedule`."""

if TYPE_CHECKING:
    OptimiserName = str
    ScheduleName = str
else:  # the parser of recipes takes the valid values of a key from its type
    OptimiserName = Literal[*OPTIMISERS]
    ScheduleName = Literal[*SCHEDULES]


@dataclass(frozen=True, kw_only=True)
class ParameterGroup:
    """Optimiser settings for one module of the network."""

    lr: float = 1.0
    """Multiplier of the stage's learning rate."""
    weight_decay: float | None = None
    """Weight decay; none: that of the stage."""
    frozen: bool = False
    """Freeze the parameters; batch norm statistics are still updated."""
    frozen_batch_norm: bool = False
    """Keep batch norm in eval mode: it uses its running statistics, and does not update them."""
    from_epoch: int = 0
    """Train only from this epoch on, counted from 0."""

    def __post_init__(self) -> None:
        check_not_negative(self, "lr", "from_epoch", "weight_decay")


@dataclass(frozen=True, kw_only=True)
class Optim:
    """Optimiser, parameter groups and learning rate schedule."""

    kind: OptimiserName = "adamw"
    """Optimiser; only adamw has decoupled weight decay."""
    lr: float = 1e-4
    """Initial learning rate."""
    schedule: ScheduleName = "cosine"
    """Learning rate schedule. cosine, poly and linear decay from `lr` to `min_lr`; step drops at
    `step_epochs`; constant stays at `lr`."""
    min_lr: float = 1e-6
    """Final learning rate of cosine, poly and linear. It scales with `lr`, unless you set it."""
    power: float = 0.9
    """Exponent of the polynomial decay (poly)."""
    step_epochs: tuple[int, ...] = ()
    """Milestones of the schedule step: epochs at which the learning rate drops, counted from 0."""
    step_factor: float = 0.1
    """Learning rate factor of each drop."""
    warmup_steps: int | float = 0
    """Steps of linear learning rate warm-up; below 1, a fraction of the stage's steps."""
    momentum: float = 0.9
    """Momentum of sgd."""
    nesterov: bool = False
    """Nesterov momentum of sgd."""
    weight_decay: float = 1e-2
    """Weight decay."""
    decay_all: bool = False
    """Apply weight decay to biases and normalisation layers too."""
    groups: dict[str, ParameterGroup] = field(default_factory=dict)
    """Parameter groups: module of the network (rgb, flow.resnet) -> its own settings; the longest
    match is used."""
    clip_norm: float = 1.0
    """Gradient clipping: maximum norm; 0: off."""
    clip_value: float = 0.0
    """Gradient clipping: maximum absolute value; 0: off."""

    def count_warmup_steps(self, total_steps: int) -> int:
        """Return the length of the warm-up in a stage of `total_steps`."""
        is_fraction = self.warmup_steps < 1
        return round(self.warmup_steps * total_steps if is_fraction else self.warmup_steps)

    def __post_init__(self) -> None:
        if self.kind not in OPTIMISERS:
            raise unknown("value of recipe key optim.kind:", self.kind, OPTIMISERS)
        if self.schedule not in SCHEDULES:
            raise unknown("value of recipe key optim.schedule:", self.schedule, SCHEDULES)
        positive(self, "lr", "power", "step_factor")
        check_not_negative(
            self, "min_lr", "weight_decay", "clip_norm", "clip_value", "momentum", "warmup_steps"
        )
        if self.warmup_steps >= 1 and isinstance(self.warmup_steps, float):
            raise UsageError(
                "recipe key warmup_steps: expected an integer, or a fraction below 1, got "
                f"{self.warmup_steps}."
            )
        if any(epoch < 0 for epoch in self.step_epochs):
            raise UsageError("recipe key step_epochs: expected epochs of at least 0.")
        if self.nesterov and "nesterov" in OPTIMISERS[self.kind].keys and not self.momentum:
            raise UsageError("recipe key nesterov: needs momentum above 0.")


def build_optimiser(network: nn.Module, options: Optim, *, fused: bool = False) -> Optimizer:
    """Freeze the frozen groups of `network`, and return an optimiser for the other parameters.

    Biases and norm weights have no weight decay unless the recipe enables it. Each of the
    `param_groups` gets the extra keys `factor` and `from_epoch`, for `set_learning_rate`.
    `fused` asks for torch's fused kernels, if the optimiser has them and the weights are real.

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
    kind = OPTIMISERS[options.kind]
    arguments = {key: getattr(options, key) for key in ("lr", *kind.keys)}
    if fused and kind.can_fuse and all(p.is_floating_point() for p in network.parameters()):
        arguments["fused"] = True
    optimiser: Optimizer = pkgutil.resolve_name(kind.class_path)(param_groups, **arguments)
    if all(parameter.is_cpu for parameter in network.parameters()):
        # At each step, Adam asks the current GPU whether it is capturing a CUDA graph. That creates
        # a context there, and fails if the GPU is full.
        vars(optimiser)["_accelerator_graph_capture_health_check"] = lambda: None
    return optimiser


def find_group(name: str, options: Optim) -> ParameterGroup:
    """Return the group of a parameter or layer, from the innermost module that has one."""
    return options.groups.get(find_group_module(name, options), ParameterGroup())


def find_group_module(name: str, options: Optim) -> str:
    """Return the innermost module around a parameter or layer that has a group; empty if none."""
    modules = [module for module in options.groups if _is_inside(name, module)]
    return max(modules, key=len, default="")


def _is_inside(name: str, module: str) -> bool:
    return name == module or name.startswith(f"{module}.")


def set_learning_rate(optimiser: Optimizer, lr: float, epoch: int) -> None:
    """Set the learning rate of every group; 0 before its first epoch."""
    for group in optimiser.param_groups:
        group["lr"] = lr * group["factor"] if epoch >= group["from_epoch"] else 0.0


def compute_learning_rate(options: Optim, step: int, total_steps: int, epoch: int) -> float:
    """Return the scheduled learning rate. `step` and `epoch` count from 0 within the stage."""
    warmup_factor = min(1.0, (step + 1) / (options.count_warmup_steps(total_steps) + 1))
    schedule = SCHEDULES[options.schedule]
    factor = schedule.compute_factor(SchedulePoint(options, step, total_steps, epoch))
    if schedule.uses_min_lr:
        return warmup_factor * (options.min_lr + (options.lr - options.min_lr) * factor)
    return warmup_factor * options.lr * factor
