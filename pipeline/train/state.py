"""Training state: network, optimiser, gradient scaler, averaged weights."""

from contextlib import AbstractContextManager, nullcontext
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, cast

import torch
from torch import nn
from torch.nn.parallel import DistributedDataParallel

from vsodpipe.errors import UsageError
from vsodpipe.models import frozen
from vsodpipe.models.recipe import Stage
from vsodpipe.train import optimisers
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.relabel import Labels


@dataclass
class TrainState:
    """The training state of one stage, created by `start`."""

    network: nn.Module
    """The network being trained."""
    forward: nn.Module
    """The same network, possibly compiled and wrapped for distributed training."""
    optimiser: torch.optim.Optimizer
    scaler: torch.amp.GradScaler
    autocast: AbstractContextManager[Any]
    device: torch.device
    average: nn.Module | None
    """The network with averaged weights, if the recipe uses them."""
    stage: Stage
    labels: Labels | None = None
    """Refined labels, if the recipe uses them."""
    best: float | None = None
    """Best validation score so far."""
    moves: int = 0
    """Number of updates of the averaged weights."""
    probabilities: bool = False
    """Whether the user's own network returns these instead of logits."""
    accumulate: int = 1
    """Micro-batches per step: those of the recipe, or more after running out of memory."""
    steps_here: int = 0
    """Steps of this stage that this process has made."""

    @property
    def delivered(self) -> nn.Module:
        """The network to validate and save: the averaged one if any."""
        return self.network if self.average is None else self.average

    def finish(self) -> None:
        """Clip the gradients, update the weights and their average."""
        optim = self.stage.optim
        self.scaler.unscale_(self.optimiser)
        if optim.clip_value:
            nn.utils.clip_grad_value_(self.network.parameters(), optim.clip_value)
        if optim.clip_norm:
            nn.utils.clip_grad_norm_(self.network.parameters(), optim.clip_norm)
        self.scaler.step(self.optimiser)
        self.scaler.update()
        if self.average is not None:
            self.moves += 1
            if self.stage.ema_from_start:
                _move(self.average, self.network, self.stage.ema, self.stage.ema)
            else:  # forget the initial weights
                decay = min(self.stage.ema, (1 + self.moves) / (10 + self.moves))
                _move(self.average, self.network, decay, 0)

    def alone(self, last: bool) -> AbstractContextManager[Any]:
        """Return a context that synchronises gradients only for the `last` part of a batch."""
        shared = self.forward
        if last or not isinstance(shared, DistributedDataParallel):
            return nullcontext()
        return shared.no_sync()

    def state(self) -> dict[str, Any]:
        """Return the state for a checkpoint, without the weights of `delivered`."""
        return {
            "optimiser": self.optimiser.state_dict(),
            "scaler": self.scaler.state_dict(),
            "raw": None if self.average is None else self.network.state_dict(),
            "labels": None if self.labels is None else self.labels.state(),
            "best": self.best,
            "moves": self.moves,
            "accumulate": self.accumulate,
        }

    def restore(self, state: dict[str, Any]) -> None:
        """Load a `state`; the network already has the weights of `delivered`."""
        groups = [
            # decided by the device of this run
            {**saved, "fused": own.get("fused")}
            for saved, own in zip(
                state["optimiser"]["param_groups"], self.optimiser.param_groups, strict=True
            )
        ]
        self.optimiser.load_state_dict({**state["optimiser"], "param_groups": groups})
        if state["scaler"]:  # empty unless the run used fp16 so far
            self.scaler.load_state_dict(state["scaler"])
        self.best, self.moves = state["best"], state["moves"]
        self.accumulate = state.get("accumulate", self.accumulate)
        if state["raw"] is not None:
            self.network.load_state_dict(state["raw"])
        if self.labels is not None:
            self.labels.restore(state["labels"])


def start(
    network: nn.Module, stage: Stage, device: str, ranks: Distributed, *, compiled: bool = False
) -> TrainState:
    """Return the initial training state of a stage.

    Raises UsageError if the device does not support the precision or synchronised batch norm.
    """
    where = torch.device(device)
    autocast, scaler = _precision(stage, where)
    if stage.sync_bn and ranks.world > 1:
        if where.type != "cuda":
            raise UsageError("recipe key sync_bn: needs CUDA. Use --set sync_bn=false.")
        network = nn.SyncBatchNorm.convert_sync_batchnorm(network)
    network.to(where).train()
    frozen.freeze_encoder(network)
    optimiser = optimisers.make(network, stage.optim, scaled=scaler.is_enabled())
    average = deepcopy(network).eval().requires_grad_(False) if stage.ema else None
    forward = cast(nn.Module, torch.compile(network)) if compiled else network
    if ranks.world > 1:
        forward = DistributedDataParallel(
            forward,
            device_ids=[where] if where.type == "cuda" else None,
            find_unused_parameters=stage.find_unused_parameters,
        )
    labels = None if stage.relabel_from is None else Labels(stage.relabel_from)
    parts = (network, forward, optimiser, scaler, autocast, where, average, stage, labels)
    return TrainState(*parts, accumulate=stage.accumulate)


@torch.no_grad()
def _move(average: nn.Module, network: nn.Module, decay: float, statistics: float) -> None:
    """Update the averaged weights, and with a decay of their own, batch norm statistics."""
    trained = dict(network.named_parameters())
    for name, value in average.named_parameters():
        value.lerp_(trained[name].detach(), 1 - decay)
    measured = dict(network.named_buffers())
    for name, statistic in average.named_buffers():
        if statistic.is_floating_point():
            statistic.lerp_(measured[name], 1 - statistics)
        else:
            statistic.copy_(measured[name])


def _precision(
    stage: Stage, device: torch.device
) -> tuple[AbstractContextManager[Any], torch.amp.GradScaler]:
    kind = stage.precision
    if kind == "auto":
        kind = "fp32"
        if device.type == "cuda":
            # older GPUs emulate bf16, slowly
            kind = "bf16" if torch.cuda.is_bf16_supported(including_emulation=False) else "fp16"
    if kind == "fp16" and device.type != "cuda":
        raise UsageError("precision fp16 needs CUDA. Use --set precision=bf16 or fp32.")
    dtype = {"bf16": torch.bfloat16, "fp16": torch.float16}.get(kind)
    autocast = torch.autocast(device.type, dtype) if dtype else nullcontext()
    return autocast, torch.amp.GradScaler(device.type, enabled=kind == "fp16")
