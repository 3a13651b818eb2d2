"""Replay the forward and backward pass of a step as a CUDA graph (`StepGraphs`).

A pass has thousands of small kernels, and a fast GPU runs them in less time than Python takes to
launch them. A graph launches all at once, on tensors whose addresses and shapes are fixed. The
optimiser stays outside of it, so schedules, checkpoints and resuming do not know about graphs.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from vsodpipe.models.recipe import Stage

GRAPHED_NETWORKS = ("dbsnet", "dpa", "dpa_pretrain", "ianet", "smcf")
"""Their passes neither read a value on the host nor branch on one, which a graph would freeze."""
GRAPHED_BACKBONES = ("convnext_", "efficientnet_", "mobilevit_", "resnet")
"""The families of timm of which that is known too."""

Backpropagate = Callable[[dict[str, Tensor]], Tensor]
"""Computes the gradients for a sample, and returns the loss."""


def can_capture(model: str, stage: Stage) -> bool:
    """Return whether every pass of this stage launches the same kernels for the same shapes."""
    if model not in GRAPHED_NETWORKS or stage.relabel_from is not None:
        return False
    if stage.network.encoder == "dinov2":  # its steps upload constants, and crop at random
        return False
    return model != "dbsnet" or stage.network.backbone.startswith(GRAPHED_BACKBONES)


@dataclass(frozen=True)
class _Capture:
    """A graph, and the tensors that it reads and writes."""

    graph: torch.cuda.CUDAGraph
    inputs: dict[str, Tensor]
    loss: Tensor
    gradients: list[Tensor | None]


class StepGraphs:
    """The graphs of a network on a CUDA device, one for each size of multi-scale training.

    They share their memory, so the gradients of a pass are valid only until the next one.
    """

    def __init__(self, network: nn.Module) -> None:
        self._weights = list(network.parameters())
        device = self._weights[0].device
        self.copy_stream = torch.cuda.Stream(device)
        """For the next batch, whose copy need not wait for the running step."""
        self._capture_stream = torch.cuda.Stream(device)
        self._warm_sizes: set[torch.Size] = set()
        self._captures: dict[torch.Size, _Capture] = {}

    def run(self, backpropagate: Backpropagate, inputs: Mapping[str, Tensor]) -> Tensor:
        """Do `backpropagate(inputs)`, before which no weight may have a gradient.

        The first call with a size runs that function, the second captures it, and later calls only
        replay it. Random numbers follow torch's seed as usual.
        """
        size = inputs["gt"].shape
        if size not in self._warm_sizes:
            loss = self._warm_up(backpropagate, dict(inputs))
            self._warm_sizes.add(size)
            return loss
        if size not in self._captures:
            self._captures[size] = self._capture(backpropagate, inputs)
        capture = self._captures[size]
        for key, tensor in capture.inputs.items():
            tensor.copy_(inputs[key])
        capture.graph.replay()
        for weight, gradient in zip(self._weights, capture.gradients, strict=True):
            weight.grad = gradient
        return capture.loss.clone()

    def release(self) -> None:
        """Give the memory of the graphs and gradients back; later passes are captured again."""
        torch.cuda.synchronize(self._capture_stream.device)
        self._captures.clear()
        for weight in self._weights:
            weight.grad = None
        torch.cuda.empty_cache()

    def _warm_up(self, backpropagate: Backpropagate, inputs: dict[str, Tensor]) -> Tensor:
        """Run a pass on the capturing stream, as cuDNN and cuBLAS cannot set up during capture."""
        self.release()  # or the activations would need their memory twice
        current = torch.cuda.current_stream(self._capture_stream.device)
        self._capture_stream.wait_stream(current)
        try:
            with torch.cuda.stream(self._capture_stream):
                return backpropagate(inputs)
        finally:
            current.wait_stream(self._capture_stream)

    def _capture(self, backpropagate: Backpropagate, inputs: Mapping[str, Tensor]) -> _Capture:
        """Record a pass. Nothing is computed, so the statistics of batch norm stay as they are."""
        fixed_inputs = {key: torch.empty_like(tensor) for key, tensor in inputs.items()}
        pool = next((capture.graph.pool() for capture in self._captures.values()), None)
        graph = torch.cuda.CUDAGraph()
        # In the default mode, a loader's thread that pins memory would abort the capture.
        with torch.cuda.graph(graph, pool, self._capture_stream, capture_error_mode="thread_local"):
            loss = backpropagate(fixed_inputs)
        return _Capture(graph, fixed_inputs, loss, [weight.grad for weight in self._weights])
