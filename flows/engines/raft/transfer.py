"""How frames reach RAFT's network, and how their flow comes back: as arrays, or as tensors."""

from dataclasses import dataclass
from typing import Any, Protocol

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.flows import Flow, Image, crop_flow
from vsodpipe.runtime.devices import copy_to_device

Window = tuple[slice, slice]
"""Where a frame is in the padded one."""


class Transfer(Protocol):
    """Converts the frames and the flow of one caller."""

    def load_image(self, image: Any, device: str) -> Tensor:
        """Return a frame on `device`, padded, as `StreamingRaft.encode` takes it."""
        ...

    def deliver_flows(self, flows: Tensor) -> list[Any]:
        """Return each of `flows`, (B, 2, H, W), without the padding."""
        ...


@dataclass(frozen=True)
class ArrayTransfer:
    """For `Raft.clip`: frames that are already padded, and flow, as arrays (H, W, C)."""

    window: Window

    def load_image(self, image: Image, device: str) -> Tensor:
        """See `Transfer`."""
        return copy_to_device(torch.from_numpy(image), device)

    def deliver_flows(self, flows: Tensor) -> list[Flow]:
        """See `Transfer`."""
        # reordered on the device, which would idle while the host does that
        arrays = flows.permute(0, 2, 3, 1).contiguous().cpu().numpy()
        return [crop_flow(flow, self.window) for flow in arrays]


@dataclass(frozen=True)
class TensorTransfer:
    """For `Raft.clip_tensors`: tensors (C, H, W), without waiting for their device."""

    window: Window
    padded_size: tuple[int, int]

    def load_image(self, image: Tensor, device: str) -> Tensor:
        """See `Transfer`."""
        if image.device.type == "cpu":
            image = copy_to_device(image.contiguous(), device)
        image = image.to(device)
        if image.shape[1:] != self.padded_size:
            rows, columns = self.window
            height, width = self.padded_size
            borders = (columns.start, width - columns.stop, rows.start, height - rows.stop)
            # not every device can pad uint8
            image = F.pad(image.float(), borders, mode="replicate").to(image.dtype)
        return image.permute(1, 2, 0)

    def deliver_flows(self, flows: Tensor) -> list[Tensor]:
        """See `Transfer`."""
        rows, columns = self.window
        return list(flows[:, :, rows, columns])
