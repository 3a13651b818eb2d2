"""Run the engine in place of the `forward` of a torchvision RAFT that `equivalence` has accepted.

The engine needs a rearranged copy of the weights. A change through `.data` or NumPy leaves no trace
on a tensor, so each call compares all values with those that the copy was made from.
"""

from copy import deepcopy
from itertools import chain
from weakref import WeakKeyDictionary

import torch
from torch import Tensor
from torchvision.models.optical_flow import RAFT

from vsodpipe.errors import VsodpipeError, counted
from vsodpipe.flows.engines.raft import equivalence
from vsodpipe.flows.engines.raft.clip import PairProcessor, process_clips
from vsodpipe.flows.engines.raft.plan import MemoryPlanner, PlanRequest
from vsodpipe.flows.engines.raft.stream import StreamingRaft, choose_backend
from vsodpipe.flows.engines.raft.transfer import TensorTransfer


class _Snapshot:
    """The engine's network for the weights that a model had at one time."""

    def __init__(self, name: str, weights: list[Tensor]) -> None:
        self.device = weights[0].device
        self._bits = _concatenate_bits(weights)
        network = deepcopy(equivalence.get_template(name)).to_empty(device=self.device)
        for own, weight in zip(equivalence.list_weights(network), weights, strict=True):
            own.copy_(weight)
        backend = choose_backend(str(self.device))
        self.network = StreamingRaft(network, backend)
        self.planner = MemoryPlanner(name, backend)

    def has_weights(self, weights: list[Tensor]) -> bool:
        """Return whether `weights` are those of the snapshot. This waits for their device."""
        return weights[0].device == self.device and _concatenate_bits(weights).equal(self._bits)


_snapshots: WeakKeyDictionary[RAFT, _Snapshot] = WeakKeyDictionary()
"""They are no attributes of the models, which are copied and saved."""


@torch.no_grad()
def compute_flows(model: RAFT, first: Tensor, second: Tensor, iterations: int) -> list[Tensor]:
    """Return `model(first, second, iterations)`."""
    weights = equivalence.list_weights(model)
    snapshot = _snapshots.get(model)
    if snapshot is None or not snapshot.has_weights(weights):
        snapshot = _snapshots[model] = _Snapshot(equivalence.name_network(model), weights)
    pairs, _, height, width = first.shape
    request = PlanRequest((height, width), pairs=pairs, clips=pairs, kept_flows=iterations)
    whole_frame = (slice(0, height), slice(0, width))
    transfer = TensorTransfer(whole_frame, request.size, prepare=lambda frames: frames / 2 + 0.5)
    processor = PairProcessor(
        snapshot.network, str(snapshot.device), transfer, iterations, keeps_iterations=True
    )
    images = chain.from_iterable((*pair, None) for pair in zip(first, second, strict=True))
    try:
        flows_by_pair = process_clips(processor, snapshot.planner, request, images)
        flows_by_iteration = list(zip(*flows_by_pair, strict=True))
    except VsodpipeError as error:  # no plan fits
        raise _make_memory_error(snapshot.device, first, error.__cause__) from error
    # Stacking makes ordinary tensors of the engine's inference tensors, which are freed in turn.
    return [torch.stack(flows_by_iteration.pop(0)) for _ in range(iterations)]


def _make_memory_error(
    device: torch.device, frames: Tensor, failure: BaseException | None
) -> torch.OutOfMemoryError:
    """Return torch's error, with the words by which programs know to try a smaller batch.

    `failure` is the last allocation that failed; None if the estimate has ruled out every plan.
    """
    words = f"{device.type.upper()} out of memory"
    if failure is not None:
        words = str(failure).rstrip(".")
    elif device.type == "cpu":
        words = "DefaultCPUAllocator: can't allocate memory"
    pairs, _, height, width = frames.shape
    remedy = "a smaller batch or smaller frames" if pairs > 1 else "smaller frames"
    return torch.OutOfMemoryError(
        f"{words}. RAFT does not fit on {device} with {counted(pairs, 'pair')} of "
        f"{width}x{height}. Use {remedy}, or free some memory."
    )


def release_if_moved(model: RAFT) -> None:
    """Free the engine's copy of the weights if `model` has left its device."""
    snapshot = _snapshots.get(model)
    if snapshot and any(weight.device != snapshot.device for weight in model.parameters()):
        del _snapshots[model]


def _concatenate_bits(weights: list[Tensor]) -> Tensor:
    """Return all `weights` as integers, among which a NaN equals itself."""
    return torch.cat([weight.flatten() for weight in weights]).view(torch.int32)
