"""Make a network ready for training (`create_state`), and hold what its steps change.

That is the optimiser, mixed precision, the exponential moving average (EMA) of the weights, frozen
batch norm, and gradient checkpointing.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from copy import deepcopy
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, cast

import torch
from torch import nn
from torch.nn.parallel import DistributedDataParallel
from torch.utils.checkpoint import checkpoint

from vsodpipe.errors import UsageError
from vsodpipe.models import frozen, optimisers
from vsodpipe.models.networks._strided_convolutions import protect_layers
from vsodpipe.models.recipe import Optim, Stage
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.runtime.torch_precision import has_tf32, uses_tf32
from vsodpipe.train.a2s.relabel import RefinedLabels
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.step_graphs import StepGraphs

MIN_LOSS_SCALE = 2.0**-10
"""The scale of the loss below which fp16 has failed. It starts at 2 ** 16, and halves at each step
that is skipped because its gradients are not finite."""


@dataclass
class TrainState:
    """The training state of one stage, from `create_state`."""

    network: nn.Module
    """The network being trained."""
    forward: nn.Module
    """The same network, possibly compiled and wrapped in DDP."""
    optimiser: torch.optim.Optimizer
    scaler: torch.amp.GradScaler
    autocast: AbstractContextManager[Any]
    device: torch.device
    ema_network: nn.Module | None
    """The network with the EMA of the weights, if the recipe uses one."""
    stage: Stage
    blocks: CheckpointedBlocks
    """The submodules to which gradient checkpointing applies."""
    labels: RefinedLabels | None = None
    """Predictions that replace the ground truth, if the recipe has `relabel_from`."""
    best_metric: float | None = None
    """Best validation metric so far."""
    ema_updates: int = 0
    """Number of updates of the EMA."""
    returns_probabilities: bool = False
    """Whether the user's own network returns probabilities instead of logits."""
    accumulate: int = 1
    """Micro-batches per step: those of the recipe, or more after running out of memory."""
    is_checkpointing: bool = False
    """Whether gradient checkpointing is on: by the recipe, or after running out of memory."""
    steps_since_start: int = 0
    """Steps of this stage since this process started or resumed it."""
    is_fp16_usable: bool | None = None
    """Whether fp16 has given finite gradients in its first step; None until it is tried."""
    may_replay: bool = False
    """Whether the steps become CUDA graphs, if the first ones fit into the memory."""
    graphs: StepGraphs | None = None
    """The CUDA graphs of the forward and backward pass, while the steps use them."""

    @property
    def eval_network(self) -> nn.Module:
        """The network to validate and save: the EMA if there is one."""
        return self.network if self.ema_network is None else self.ema_network

    @property
    def is_mixed_precision(self) -> bool:
        """Whether the network runs in bf16 or fp16."""
        return not isinstance(self.autocast, nullcontext)

    @property
    def allows_tf32(self) -> bool:
        """Whether convolutions in float32 may use TF32; the precision `fp32` is exact."""
        if self.stage.precision == "torch":
            return uses_tf32(self.device)
        return self.is_mixed_precision or (self.stage.precision == "tf32" and has_tf32(self.device))

    @property
    def can_start_checkpointing(self) -> bool:
        """Whether gradient checkpointing is off, and network and recipe allow it."""
        is_automatic = self.stage.gradient_checkpointing is None
        return is_automatic and bool(self.blocks) and not self.is_checkpointing

    def has_finite_gradients(self) -> bool:
        """Return whether the last gradients are finite; this waits for the GPU."""
        gradients = (weight.grad for weight in self.network.parameters())
        return math.isfinite(sum(gradient.sum() for gradient in gradients if gradient is not None))

    def abandon_fp16(self) -> None:
        """Train in fp32 from now on, also after resuming."""
        self.is_fp16_usable = False
        self.autocast = nullcontext()
        self.scaler = torch.amp.GradScaler(self.device.type, enabled=False)

    def optimizer_step(self) -> None:
        """Clip the gradients, update the weights and their EMA."""
        optim = self.stage.optim
        self.scaler.unscale_(self.optimiser)
        if optim.clip_value:
            nn.utils.clip_grad_value_(self.network.parameters(), optim.clip_value)
        if optim.clip_norm:
            nn.utils.clip_grad_norm_(self.network.parameters(), optim.clip_norm)
        self.scaler.step(self.optimiser)
        self.scaler.update()
        if self.ema_network is not None:
            self.ema_updates += 1
            if self.stage.ema_from_start:
                _update_ema(
                    self.ema_network, self.network, self.stage.ema, buffer_decay=self.stage.ema
                )
            else:  # warm up the decay, so that the EMA soon forgets the initial weights
                decay = min(self.stage.ema, (1 + self.ema_updates) / (10 + self.ema_updates))
                _update_ema(self.ema_network, self.network, decay, buffer_decay=0)

    def no_sync_unless_last(self, *, is_last: bool) -> AbstractContextManager[Any]:
        """Return a context in which DDP synchronises gradients only for the last micro-batch."""
        if is_last or not isinstance(self.forward, DistributedDataParallel):
            return nullcontext()
        return self.forward.no_sync()

    def state_dict(self) -> dict[str, Any]:
        """Return the state for a checkpoint, without the weights of `eval_network`."""
        return {
            "optimiser": self.optimiser.state_dict(),
            "scaler": self.scaler.state_dict(),
            # With an EMA, that is saved as the model, so the trained weights are kept here.
            "raw": None if self.ema_network is None else self.network.state_dict(),
            "labels": None if self.labels is None else self.labels.state_dict(),
            "best": self.best_metric,
            "moves": self.ema_updates,
            "accumulate": self.accumulate,
            "gradient_checkpointing": self.is_checkpointing,
            "fp16_usable": self.is_fp16_usable,
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        """Load a `state_dict`; the network already has the weights of `eval_network`."""
        saved_groups = state["optimiser"]["param_groups"]
        groups = []
        for saved_group, group in zip(saved_groups, self.optimiser.param_groups, strict=True):
            # `fused` depends on the current device, which may differ from the saved run's.
            groups.append({**saved_group, "fused": group.get("fused")})
        self.optimiser.load_state_dict({**state["optimiser"], "param_groups": groups})
        if state["scaler"]:  # empty unless the run used fp16 so far
            self.scaler.load_state_dict(state["scaler"])
        self.is_fp16_usable = state.get("fp16_usable")
        if self.is_fp16_usable is False and self.scaler.is_enabled():
            self.abandon_fp16()
        self.best_metric = state["best"]
        self.ema_updates = state["moves"]
        self.accumulate = state.get("accumulate", self.accumulate)
        self.is_checkpointing = state.get("gradient_checkpointing", self.is_checkpointing)
        if state["raw"] is not None:
            self.network.load_state_dict(state["raw"])
        if self.labels is not None:
            self.labels.load_state_dict(state["labels"])


def create_state(
    network: nn.Module,
    stage: Stage,
    device: str,
    ranks: Distributed,
    *,
    compiled: bool = False,
    is_capturable: bool = False,
    is_resumed: bool = False,
) -> TrainState:
    """Move `network` to the device, prepare it for training, and create its optimiser and EMA.

    Raises UsageError if the recipe asks for a precision, synchronised batch norm or gradient
    checkpointing that the device or network does not support. A run that `is_resumed` cannot change
    its recipe, so it gets fp32 in place of such a precision.

    A `compiled` network gets CUDA graphs instead of torch.compile if its stage `is_capturable`, and
    runs whole batches on a single GPU without fp16.
    """
    torch_device = torch.device(device)
    precision = stage.precision
    if is_resumed and lacks_precision(torch_device, precision):
        precision = "fp32"
    autocast, scaler = _set_up_precision(precision, torch_device, ranks)
    if stage.sync_bn and ranks.world > 1:
        if torch_device.type != "cuda":
            raise UsageError(
                f"recipe key sync_bn: needs CUDA. Use {spell_options(set='sync_bn=false')}."
            )
        network = nn.SyncBatchNorm.convert_sync_batchnorm(network)
    network.to(torch_device).train()
    frozen.freeze_encoder(network)
    freeze_statistics(network, stage.optim)
    protect_layers(network)  # works around a bug of torch in strided convolutions on CPUs
    blocks = CheckpointedBlocks(network)
    if stage.gradient_checkpointing and not blocks:
        raise UsageError(
            f"recipe key gradient_checkpointing: {type(network).__name__} names none of its "
            "submodules for it. Remove the key, or name them in its class, as in "
            'checkpoint_blocks = ("encoder.*",).'
        )
    is_whole = ranks.world == 1 and stage.accumulate == 1 and not stage.gradient_checkpointing
    may_replay = compiled and is_capturable and is_whole and not scaler.is_enabled()
    may_replay = may_replay and next(network.parameters()).is_cuda
    is_fused = torch_device.type == "cuda" and (may_replay or scaler.is_enabled())
    optimiser = optimisers.build_optimiser(network, stage.optim, fused=is_fused)
    average = deepcopy(network).eval().requires_grad_(False) if stage.ema else None
    forward = cast(nn.Module, torch.compile(network)) if compiled and not may_replay else network
    if ranks.world > 1:
        forward = DistributedDataParallel(
            forward,
            device_ids=[torch_device] if torch_device.type == "cuda" else None,
            find_unused_parameters=stage.find_unused_parameters,
        )
    labels = None if stage.relabel_from is None else RefinedLabels(stage.relabel_from)
    return TrainState(
        network=network,
        forward=forward,
        optimiser=optimiser,
        scaler=scaler,
        autocast=autocast,
        device=torch_device,
        ema_network=average,
        stage=stage,
        blocks=blocks,
        labels=labels,
        is_checkpointing=bool(stage.gradient_checkpointing),
        accumulate=stage.accumulate,
        may_replay=may_replay,
    )


@torch.no_grad()
def _update_ema(average: nn.Module, network: nn.Module, decay: float, buffer_decay: float) -> None:
    """Move `average` towards `network`; batch norm statistics use `buffer_decay`."""
    # One kernel for many tensors, as in torch.optim.swa_utils.
    torch._foreach_lerp_(list(average.parameters()), list(network.parameters()), 1 - decay)
    buffers = dict(network.named_buffers())
    statistics = {name: x for name, x in average.named_buffers() if x.is_floating_point()}
    counters = {name: x for name, x in average.named_buffers() if name not in statistics}
    if statistics:
        sources = [buffers[name] for name in statistics]
        torch._foreach_lerp_(list(statistics.values()), sources, 1 - buffer_decay)
    if counters:
        torch._foreach_copy_(list(counters.values()), [buffers[name] for name in counters])


def lacks_precision(device: torch.device, precision: str) -> bool:
    """Return whether `device` cannot compute in this value of the recipe key `precision`."""
    if precision == "fp16":
        return device.type != "cuda"
    return precision == "tf32" and not has_tf32(device)


def _set_up_precision(
    precision: str, device: torch.device, ranks: Distributed
) -> tuple[AbstractContextManager[Any], torch.amp.GradScaler]:
    """Return the autocast context and the gradient scaler for the recipe key `precision`."""
    if precision == "auto":
        precision = "fp32"
        if device.type == "cuda":
            # Older GPUs emulate bf16, slowly. Ranks must agree, as only fp16 scales its gradients.
            has_bf16 = torch.cuda.is_bf16_supported(including_emulation=False)
            precision = "bf16" if all(ranks.gather(has_bf16)) else "fp16"
    if precision == "fp16" and lacks_precision(device, precision):
        raise UsageError(
            f"precision fp16 needs CUDA. Use {spell_options(set='precision=bf16')} or "
            f"{spell_options(set='precision=fp32')}."
        )
    if precision == "tf32" and lacks_precision(device, precision):
        raise UsageError(
            f"precision tf32 needs an NVIDIA GPU since Ampere, got {device}. Use "
            f"{spell_options(set='precision=fp32')}."
        )
    dtype = {"bf16": torch.bfloat16, "fp16": torch.float16}.get(precision)
    # With its cache, torch 2.9 gives no gradient to a weight that was first used under no_grad.
    autocast = torch.autocast(device.type, dtype, cache_enabled=False) if dtype else nullcontext()
    return autocast, torch.amp.GradScaler(device.type, enabled=precision == "fp16")


def freeze_statistics(network: nn.Module, options: Optim) -> None:
    """Put the batch norm layers of the groups with `frozen_batch_norm` into eval mode.

    Freezing the weights of a module does not stop its batch norm from updating mean and variance.
    """
    for name, layer in find_updating_layers(network).items():
        if optimisers.find_group(name, options).frozen_batch_norm:
            layer.eval()


def find_updating_layers(network: nn.Module) -> dict[str, nn.Module]:
    """Return the normalisation layers that update running statistics, by their names."""
    return {
        name: layer
        for name, layer in network.named_modules()
        if layer.training and getattr(layer, "track_running_stats", False)
    }


class CheckpointedBlocks:
    """Switches gradient checkpointing on for a network, within `with blocks.enable():`.

    Blocks then keep only their inputs, and run again in the backward pass. A network names them in
    the attribute `checkpoint_blocks`: names of submodules, in which `*` matches within one level,
    as in `encoder.layer*.*`. `NAME:METHOD` means another method than `forward`. Blocks may be
    nested, and must not change their inputs in place. The object is falsy if there are none.
    """

    def __init__(self, network: nn.Module) -> None:
        methods = dict.fromkeys(_find_blocks(network))
        self._wrappers = [(block, name, _wrap_method(block, name)) for block, name in methods]

    def __bool__(self) -> bool:
        return bool(self._wrappers)

    @contextmanager
    def enable(self) -> Iterator[None]:
        """Replace the blocks' methods with checkpointed versions, and restore them on exit."""
        instance_methods = [vars(block).get(name) for block, name, _ in self._wrappers]
        for block, name, wrapper in self._wrappers:
            setattr(block, name, wrapper)
        try:
            yield
        finally:
            for (block, name, _), method in zip(self._wrappers, instance_methods, strict=True):
                if method is None:  # the usual case: the method comes from the class
                    delattr(block, name)
                else:
                    setattr(block, name, method)


def _find_blocks(network: nn.Module) -> Iterator[tuple[nn.Module, str]]:
    """Yield each block with the name of its method."""
    patterns = getattr(network, "checkpoint_blocks", ())
    for pattern in [patterns] if isinstance(patterns, str) else patterns:
        path, _, method = pattern.partition(":")
        for name, module in network.named_modules():
            if name and name.count(".") == path.count(".") and fnmatchcase(name, path):
                yield module, method or "forward"


def _wrap_method(block: nn.Module, name: str) -> Callable[..., Any]:
    """Return a version of the method `name` that recomputes its activations for the gradients."""
    method = getattr(block, name)

    @torch.compiler.disable  # which cannot trace the exchange of buffers
    def run_checkpointed(*args: Any, **kwargs: Any) -> Any:
        if not torch.is_grad_enabled():
            return method(*args, **kwargs)
        return checkpoint(
            method,
            *args,
            use_reentrant=False,
            # the contexts of the first forward pass and of the recomputation
            context_fn=lambda: (nullcontext(), _ProtectedBuffers(block)),
            **kwargs,
        )

    return run_checkpointed


class _ProtectedBuffers:
    """Gives `block` copies of its buffers, so that batch norm does not count a batch twice.

    Torch enters the same object once for each backward pass, which a generator would not allow.
    """

    def __init__(self, block: nn.Module) -> None:
        self._block = block
        self._buffers: list[tuple[nn.Module, str, torch.Tensor]] = []

    def __enter__(self) -> None:
        self._buffers = [
            (module, name, buffer)
            for module in self._block.modules()
            for name, buffer in module.named_buffers(recurse=False)
        ]
        copies = [buffer.clone() for _, _, buffer in self._buffers]  # may run out of memory
        for (module, name, _), copy in zip(self._buffers, copies, strict=True):
            setattr(module, name, copy)

    def __exit__(self, *_: object) -> None:
        for module, name, buffer in self._buffers:
            setattr(module, name, buffer)
