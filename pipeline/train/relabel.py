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

from vsodpipe.runtime.devices import send
from vsodpipe.train.distributed import Distributed

SHARE = 0.6
"""Scale factor of the published code, which is undone on reading."""

Label = tuple[tuple[int, int], NDArray[np.uint8]]
"""(h, w), and the packed bits of the mask."""


class Labels:
    """Refined labels by dataset/video/frame, used from epoch `start`."""

    def __init__(self, start: int) -> None:
        self.start = start
        self._known: dict[str, Label] = {}
        self._taken: list[tuple[list[str], Tensor, Tensor]] = []
        """Of each batch of this step its names, which of them are flipped, and their labels."""

    def __len__(self) -> int:
        return len(self._known)

    def put(self, sample: dict[str, Any]) -> dict[str, Any]:
        """Return the batch with its refined labels, if any.

        `gt` is (N, 1, H, W) in 0..1, `key` has the N frames, `flipped` is (N,) on the CPU. Labels
        are resized to the nearest pixel.
        """
        gt = sample["gt"].clone()
        for number, name in enumerate(_names(sample)):
            if name not in self._known:
                continue
            (height, width), bits = self._known[name]
            mask = np.unpackbits(bits, count=height * width).reshape(1, 1, height, width)
            label = send(torch.from_numpy(mask), gt.device).to(gt.dtype)
            if sample["flipped"][number]:
                label = label.flip(-1)
            gt[number] = F.interpolate(label, gt.shape[-2:], mode="nearest-exact")[0]
        return {**sample, "gt": gt}

    def take(self, sample: dict[str, Any], logits: Tensor) -> None:
        """Collect new labels from the logits (N, 1, h, w) of a batch; `keep` applies them.

        The foreground is above the middle of the range of each map.
        """
        # truncated to 8 bits, as in a file
        levels = (logits.detach().float().sigmoid() * (255 * SHARE)).byte().float()
        low, high = levels.amin((1, 2, 3), keepdim=True), levels.amax((1, 2, 3), keepdim=True)
        labels = ((levels - low) / (high - low + 1e-5) > 0.5)[:, 0]
        self._taken.append((_names(sample), sample["flipped"], labels))

    def discard(self) -> None:
        """Forget the labels collected in this step, which is made again."""
        self._taken = []

    def keep(self, ranks: Distributed) -> None:
        """Use the collected labels of all processes from now on. Waits for the GPU."""
        own: dict[str, Label] = {}
        for names, flips, maps in self._taken:
            for name, flipped, label in zip(names, flips, maps.cpu().numpy(), strict=True):
                # the way round of its file
                own[name] = label.shape, np.packbits(label[:, ::-1] if flipped else label)
        for labels in ranks.gather(own):
            self._known |= labels
        self._taken = []

    def state(self) -> dict[str, Any]:
        sizes = [size for size, _ in self._known.values()]
        bits = [bits for _, bits in self._known.values()]
        return {
            "names": list(self._known),
            "sizes": torch.tensor(sizes, dtype=torch.int64).reshape(-1, 2),
            "bits": torch.from_numpy(np.concatenate([np.empty(0, np.uint8), *bits])),
        }

    def restore(self, state: dict[str, Any]) -> None:
        sizes = [(int(height), int(width)) for height, width in state["sizes"]]
        lengths = [-(-height * width // 8) for height, width in sizes]
        parts = np.split(state["bits"].numpy(), np.cumsum(lengths)[:-1]) if lengths else []
        self._known = dict(zip(state["names"], zip(sizes, parts, strict=True), strict=True))


def _names(sample: dict[str, Any]) -> list[str]:
    return ["/".join(key) for key in sample["key"]]
