"""Count the peak memory of a training step on a T4, without a GPU.

    python benchmarks/activations.py [NETWORK ...]

Each stage of a network's recipe runs on the meta device, whose tensors have shapes but no data:
forward pass, loss and backward pass of a whole batch at the largest scale. Mixed precision and the
choice of the attention kernel follow the rules of CUDA for that card. Inputs, activations and
gradients count. Weights, optimiser state, the workspace of kernels and fragmentation come on top.
"""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from unittest import mock

import torch
import torch.nn.functional as F
from torch.utils._pytree import tree_map_only

from vsodpipe import models
from vsodpipe.models import optimisers, recipe
from vsodpipe.runtime.peak_memory import PeakMemory
from vsodpipe.stream.loader import to_network_input
from vsodpipe.train import step
from vsodpipe.train.state import CheckpointedBlocks

NETWORKS = ("dbsnet", "ianet", "smcf", "dpa", "a2s", "cornet", "midnet")
AUTOCAST = {
    "conv2d": torch.float16,
    "linear": torch.float16,
    "scaled_dot_product_attention": torch.float16,
    "layer_norm": torch.float32,
    "interpolate": torch.float32,
}
"""The types to which CUDA's autocast converts the arguments of these functions."""


def attend_as_t4(query, key, value, **_):
    """Use the fused kernel only for heads whose width is a multiple of 16 bytes."""
    if query.ndim != 4 or query.shape[-1] * query.element_size() % 16:
        return torch.ops.aten._scaled_dot_product_attention_math(query, key, value)[0]
    return torch.ops.aten._scaled_dot_product_efficient_attention(query, key, value, None, True)[0]


def cast_arguments(function, dtype: torch.dtype):
    """Return `function` with its tensors converted to `dtype` first."""
    return lambda *args, **kwargs: function(
        *tree_map_only(torch.Tensor, lambda tensor: tensor.to(dtype), args), **kwargs
    )


@contextmanager
def imitate_t4(is_mixed_precision: bool) -> Iterator[None]:
    """Let torch's functions choose types and kernels as on a T4."""
    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(F, "scaled_dot_product_attention", attend_as_t4))
        for name, dtype in AUTOCAST.items() if is_mixed_precision else ():
            stack.enter_context(mock.patch.object(F, name, cast_arguments(getattr(F, name), dtype)))
        yield


def make_batch(stage: recipe.Stage) -> dict[str, torch.Tensor]:
    """Return a batch of the recipe's shapes, at its largest scale."""
    data = stage.data
    size = step.scale_size(data.size, max(stage.scales))
    frames = (stage.batch,) if data.sample == "frame" else (stage.batch, data.clip)
    with torch.device("meta"):
        batch = {
            "gt": torch.zeros(*frames, 1, *size),
            "valid": torch.ones(frames, dtype=torch.bool),
        }
        for key in {"img", *data.inputs, *data.aux_inputs}:
            leading = (stage.batch, data.references) if key.startswith("ref_") else frames
            batch[key] = torch.zeros(*leading, *size, 3).movedim(-1, -3)
    return batch


def count_peak_gibibytes(name: str, stage: recipe.Stage, *, is_checkpointing: bool) -> float:
    """Return the peak memory of one step."""
    model = models.load(name)
    options = recipe.without_backbone_weights(stage.network)
    if hasattr(options, "view_scales"):
        options = replace(options, view_scales=(max(options.view_scales),))
    network = model.build(options).to("meta")
    optimisers.build_optimiser(network, stage.optim)  # freezes what the recipe does not train
    with (
        imitate_t4(stage.precision != "fp32"),
        CheckpointedBlocks(network).enable() if is_checkpointing else nullcontext(),
        PeakMemory() as memory,
    ):
        batch = to_network_input(name, make_batch(stage))
        model.loss(network(*(batch[key] for key in stage.data.inputs)), batch).backward()
    return memory.peak / 2**30


def main() -> None:
    for name in sys.argv[1:] or NETWORKS:
        for stage in map(models.stages(name).get, models.load(name).CHAIN):
            plain = count_peak_gibibytes(name, stage, is_checkpointing=False)
            saving = count_peak_gibibytes(name, stage, is_checkpointing=True)
            print(f"{name} {stage.name}: {plain:.1f} GiB, with checkpointing {saving:.1f} GiB")


if __name__ == "__main__":
    main()
