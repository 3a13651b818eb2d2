"""DINOv2-small as a frozen backbone: frames to semantic patch tokens.

The weights are those of facebook/dinov2-small on Hugging Face (Apache-2.0, 88 MB). They are
downloaded on first use, are never trained, and are no part of a checkpoint.

The network is written out here, because importing it from timm takes three seconds of every start.

Legend: N frames, r c rows and columns of tokens, L tokens of a frame with the class token.
"""

from functools import cache, cached_property

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks import _downloads, _hub
from vsodpipe.models.networks._layers import attention, gelu_
from vsodpipe.models.networks._precision import set_autocast
from vsodpipe.runtime.products import ConstantLinear, suits_onednn

PATCH = 14
"""Pixels along a token."""
WIDTH = 384
"""Channels of a token in one layer."""
LAYERS = (6, 9, 12)
"""The layers whose tokens are concatenated, counted from 1."""
HEADS = 6
"""Attention heads."""
PRETRAINING_SIDE = 37
"""Tokens along an image in pretraining: the size of the position embedding."""
MEAN = (0.485, 0.456, 0.406)
STD = (0.229, 0.224, 0.225)


class Linear(nn.Linear):
    """A frozen linear layer that is faster on a CPU. Its first call there fixes its weights."""

    @cached_property
    def _multiply(self) -> ConstantLinear:
        return ConstantLinear(self.weight, self.bias)

    def forward(self, input: Tensor) -> Tensor:
        return self._multiply(input) if suits_onednn(input, self.weight) else super().forward(input)


class Layer(nn.Module):
    """A transformer block: self-attention and an MLP, each with layer scale and a shortcut."""

    def __init__(self) -> None:
        super().__init__()
        self.norm1 = _layer_norm()
        self.norm2 = _layer_norm()
        self.query = Linear(WIDTH, WIDTH)
        self.key = Linear(WIDTH, WIDTH)
        self.value = Linear(WIDTH, WIDTH)
        self.dense = Linear(WIDTH, WIDTH)
        self.fc1 = Linear(WIDTH, 4 * WIDTH)
        self.fc2 = Linear(4 * WIDTH, WIDTH)
        self.scale1 = nn.Parameter(torch.ones(WIDTH))
        self.scale2 = nn.Parameter(torch.ones(WIDTH))

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, L, WIDTH) to the same shape."""
        y = self.norm1(x)
        y = attention(self.query(y), self.key(y), self.value(y), HEADS)
        x = x.addcmul(self.scale1, self.dense(y))
        return x.addcmul(self.scale2, self.fc2(gelu_(self.fc1(self.norm2(x)))))


def _layer_norm() -> nn.LayerNorm:
    return nn.LayerNorm(WIDTH, eps=1e-6)


class Dino(nn.Module):
    """The vision transformer (Oquab et al., 2023)."""

    def __init__(self) -> None:
        super().__init__()
        self.cls_token = nn.Parameter(torch.zeros(1, 1, WIDTH))
        self.position_embeddings = nn.Parameter(torch.zeros(1, 1 + PRETRAINING_SIDE**2, WIDTH))
        self.projection = nn.Conv2d(3, WIDTH, PATCH, PATCH)
        self.layer = nn.ModuleList(Layer() for _ in range(LAYERS[-1]))
        self.layernorm = _layer_norm()

    def forward(self, img: Tensor) -> Tensor:
        """Map normalised frames (N, 3, 14 r, 14 c) to the tokens (N, 3 WIDTH, r, c) of `LAYERS`."""
        x = self.projection(img)
        size = x.shape[2:]
        class_position, positions = self.position_embeddings.split((1, PRETRAINING_SIDE**2), 1)
        grid = positions.mT.unflatten(2, (PRETRAINING_SIDE, PRETRAINING_SIDE))
        positions = F.interpolate(grid, size, mode="bicubic", antialias=True)
        x = (x + positions).flatten(2).mT
        x = torch.cat(((self.cls_token + class_position).expand(len(x), -1, -1), x), 1)
        tokens = []
        for number, layer in enumerate(self.layer, 1):
            x = layer(x)
            if number in LAYERS:
                tokens.append(self.layernorm(x)[:, 1:].mT.unflatten(2, size))
        return torch.cat(tokens, 1)


@cache
@torch.random.fork_rng(devices=[])
def load_backbone(device: torch.device) -> nn.Module:
    """Return the frozen backbone; one per process and `device`."""
    if device.type == "meta":  # counting FLOPs needs no download
        with device:
            return Dino().eval().requires_grad_(False)
    (file,) = _downloads.fetch_weights(_downloads.DINO)
    state = {_rename_key(key): tensor for key, tensor in _hub.read_state_dict(file).items()}
    state.pop("mask_token")
    network = Dino()
    _hub.load_strictly(network, state, f"{_downloads.DINO} as backbone")
    return network.to(device).eval().requires_grad_(False)


def _rename_key(key: str) -> str:
    """Return the name in `Dino` of a weight in Hugging Face's file, which is nested more deeply."""
    *groups, module, parameter = key.split(".")
    layer = groups[1:3] if groups[:2] == ["encoder", "layer"] else []
    if parameter == "lambda1":  # of layer_scale1 or layer_scale2
        return ".".join((*layer, f"scale{module[-1]}"))
    return ".".join((*layer, module, parameter)).removeprefix("embeddings.")


def extract_tokens(img: Tensor, half: bool = False) -> Tensor:
    """Map frames (N, 3, 14 r, 14 c) in 0..1 to normalised tokens (N, 3 WIDTH, r, c) in float32.

    `half` lets a GPU use half precision. The head does not mind, but SAM does: a box that moves by
    a pixel changes its outline.
    """
    mean, std = (img.new_tensor(levels).view(3, 1, 1) for levels in (MEAN, STD))
    with torch.no_grad(), set_autocast(img, enabled=half and img.is_cuda):
        all_tokens: Tensor = load_backbone(img.device)((img.float() - mean) / std)
    return all_tokens.float()
