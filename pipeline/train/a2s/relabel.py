"""Online label refinement of A2S-v2: predictions replace the labels during training.

The published code overwrites the label files. Here, refined labels are part of the checkpoint, and
files stay unchanged.
Legend: N batch size, H W the size of a label, h w that of a prediction.
"""

from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from vsodpipe.runtime.devices import copy_to_device
from vsodpipe.train.distributed import Distributed

LABEL_SCALE = 0.6
"""The published code scales predictions by this before it truncates them to 8 bits."""

Label = tuple[tuple[int, int], NDArray[np.uint8]]
"""(h, w), and the packed bits of the mask."""


class RefinedLabels:
    """The refined label of each frame, by "dataset/video/frame".

    In a training step, `apply` puts the refined labels into the batch, `collect` derives new labels
    from the predictions, and `commit` stores those. `start` is the first epoch that collects.
    """

    def __init__(self, start: int) -> None:
        self.start = start
        self._refined: dict[str, Label] = {}
        self._pending: list[tuple[list[str], Tensor, Tensor]] = []
        """For each micro-batch of this step: frame names, which are flipped, and new labels."""

    def __len__(self) -> int:
        return len(self._refined)

    def apply(self, sample: dict[str, Any]) -> dict[str, Any]:
        """Return the batch with its refined labels, if any.

        `gt` is (N, 1, H, W) in 0..1, `key` has the N frames, `flipped` is (N,) on the CPU. Labels
        are resized with nearest-neighbour interpolation.
        """
        gt = sample["gt"].clone()
        for number, name in enumerate(_list_frame_keys(sample)):
            if name not in self._refined:
                continue
            (height, width), bits = self._refined[name]
            mask = np.unpackbits(bits, count=height * width).reshape(1, 1, height, width)
            label = copy_to_device(torch.from_numpy(mask), gt.device).to(gt.dtype)
            if sample["flipped"][number]:
                label = label.flip(-1)
            gt[number] = F.interpolate(label, gt.shape[-2:], mode="nearest-exact")[0]
        return {**sample, "gt": gt}

    def collect(self, sample: dict[str, Any], logits: Tensor) -> None:
        """Collect new labels from the logits (N, 1, h, w) of a batch; `commit` keeps them.

        The foreground is above the middle of the range of each map.
        """
        # truncated to 8 bits, as in a file
        levels = (logits.detach().float().sigmoid() * (255 * LABEL_SCALE)).byte().float()
        low = levels.amin((1, 2, 3), keepdim=True)
        high = levels.amax((1, 2, 3), keepdim=True)
        labels = ((levels - low) / (high - low + 1e-5) > 0.5)[:, 0]
        self._pending.append((_list_frame_keys(sample), sample["flipped"], labels))

    def discard(self) -> None:
        """Forget the labels collected in this step, which is retried."""
        self._pending = []

    def commit(self, ranks: Distributed) -> None:
        """Use the collected labels of all ranks from now on. Waits for the GPU."""
        local_labels: dict[str, Label] = {}
        for names, flips, maps in self._pending:
            for name, flipped, label in zip(names, flips, maps.cpu().numpy(), strict=True):
                # stored unflipped, like its file
                local_labels[name] = label.shape, np.packbits(label[:, ::-1] if flipped else label)
        for labels in ranks.gather(local_labels):
            self._refined |= labels
        self._pending = []

    def state_dict(self) -> dict[str, Any]:
        """Return the labels for a checkpoint, with the bits of all masks in one tensor."""
        sizes = [size for size, _ in self._refined.values()]
        bits = [bits for _, bits in self._refined.values()]
        return {
            "names": list(self._refined),
            "sizes": torch.tensor(sizes, dtype=torch.int64).reshape(-1, 2),
            "bits": torch.from_numpy(np.concatenate([np.empty(0, np.uint8), *bits])),
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        bits = state["bits"].numpy()
        self._refined = {}
        offset = 0
        for name, (height, width) in zip(state["names"], state["sizes"].tolist(), strict=True):
            byte_count = (height * width + 7) // 8
            self._refined[name] = (height, width), bits[offset : offset + byte_count]
            offset += byte_count


def _list_frame_keys(sample: dict[str, Any]) -> list[str]:
    return ["/".join(key) for key in sample["key"]]
