"""Convert the published RAFT checkpoints (github.com/princeton-vl/RAFT) to torchvision's keys.

    state = princeton.convert_keys(torch.load("raft-things.pth"))  # None for other keys

Both are the same network; the flow is bit-identical.
"""

import re
import tomllib
from collections.abc import Mapping
from pathlib import Path

from torch import Tensor

_DUPLICATE_KEYS = r"[fc]net\.layer\d\.\d\.(norm3|norm4)\."
"""Tensors that are also saved inside `downsample`: the third norm (large) or the fourth (small)."""

_RULES = tomllib.loads(Path(__file__).with_suffix(".toml").read_text("utf-8"))["rules"]
"""Princeton's keys -> torchvision's, applied in this order."""


def convert_keys(state: Mapping[str, Tensor]) -> dict[str, Tensor] | None:
    """Return `state` with torchvision's keys; None if its keys are not Princeton's.

    Unknown keys keep their names.
    """
    if not {"fnet", "cnet"} <= {key.partition(".")[0] for key in state}:
        return None
    renamed = {}
    for key, tensor in state.items():
        if not re.match(_DUPLICATE_KEYS, key):
            for pattern, replacement in _RULES:
                key = re.sub(pattern, replacement, key)
            renamed[key] = tensor
    return renamed
