"""How frames reach RAFT's network, and how their flow comes back: as arrays, or as tensors."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.flows import Flow, crop_flow
from vsodpipe.flows.engines.raft.refinement import concatenate
from vsodpipe.runtime.devices import copy_to_device, start_copy_to_host

_PREPARED_VALUES = 2**25
"""Values of the caller's frames that are copied at once. The plan knows only their shrunk size."""

Window = tuple[slice, slice]
"""Where a frame is in the padded one."""


class Transfer(Protocol):
    """Converts the frames and the flow of one caller."""

    def load_images(self, images: Sequence[Any], device: str) -> Tensor:
        """Return frames on `device`, padded, as `StreamingRaft.encode` takes them."""
        ...

    def deliver_flows(self, flows: Tensor) -> list[Any]:
        """Return each of `flows`, (B, 2, H, W), without the padding."""
        ...


@dataclass(frozen=True)
class ArrayTransfer:
    """For `Raft.clip`: takes padded frames (H, W, 3) from `pin_array`, and gives flow as arrays."""

    window: Window

    def load_images(self, images: Sequence[Tensor], device: str) -> Tensor:
        """See `Transfer`."""
        return torch.stack([copy_to_device(image, device) for image in images]).permute(0, 3, 1, 2)

    def deliver_flows(self, flows: Tensor) -> list[Callable[[], Flow]]:
        """Start to copy `flows` to the host; return a function for each that waits for it."""
        # reordered on the device, which would idle while the host does that
        flows = flows.permute(0, 2, 3, 1).contiguous()
        # Only a copy from CUDA can be awaited in another thread.
        wait_for_copy = start_copy_to_host(flows if flows.is_cuda else flows.cpu())

        def fetch_flow(number: int) -> Flow:
            flow = crop_flow(wait_for_copy().numpy()[number], self.window)
            return flow if flow.flags.owndata else flow.copy()  # a view would keep pinned memory

        return [partial(fetch_flow, number) for number in range(len(flows))]


@dataclass(frozen=True)
class TensorTransfer:
    """For tensors (C, H, W) of one dtype. It works without waiting for their device."""

    window: Window
    padded_size: tuple[int, int]
    prepare: Callable[[Tensor], Tensor]
    """Turns a batch of the caller's frames into RGB of the window's size, uint8 or in 0..1."""

    def load_images(self, images: Sequence[Tensor], device: str) -> Tensor:
        """See `Transfer`."""
        step = max(1, _PREPARED_VALUES // images[0].numel())
        parts = (list(images[start : start + step]) for start in range(0, len(images), step))
        batch = concatenate([self.prepare(torch.stack(part)) for part in parts])
        if batch.device.type == "cpu":
            batch = copy_to_device(batch.contiguous(), device)
        batch = batch.to(device)
        if batch.shape[2:] != self.padded_size:
            rows, columns = self.window
            height, width = self.padded_size
            borders = (columns.start, width - columns.stop, rows.start, height - rows.stop)
            # not every device can pad uint8
            batch = F.pad(batch.float(), borders, mode="replicate").to(batch.dtype)
        return batch

    def deliver_flows(self, flows: Tensor) -> list[Tensor]:
        """See `Transfer`."""
        rows, columns = self.window
        return list(flows[:, :, rows, columns])
