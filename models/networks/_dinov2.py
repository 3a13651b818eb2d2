"""DINOv2-small as a fixed backbone: frames to tokens that tell what each part of a frame shows.

The weights are those of facebook/dinov2-small on Hugging Face (Apache-2.0, 88 MB). They are
downloaded on first use, are never trained, and are no part of a checkpoint.

The network is written out here, because importing it from timm takes three seconds of every start.

Legend: N frames, r c rows and columns of tokens, L tokens of a frame with the one of the class.
"""

from functools import cache

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks import _downloads, _hub
from vsodpipe.models.networks._layers import attention, gelu_

PATCH, WIDTH, LAYERS = 14, 384, (6, 9, 12)
"""Pixels along a token, its numbers in a layer, and the layers whose tokens are used."""
HEADS, SIDE = 6, 37
"""Heads of the attention, and tokens along a frame of the training."""
MEAN, STD = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)


class Layer(nn.Module):
    """Attention between all tokens, then two layers for each; both are added to the tokens."""

    def __init__(self) -> None:
        super().__init__()
        self.norm1, self.norm2 = norm(), norm()
        self.query, self.key, self.value, self.dense = (nn.Linear(WIDTH, WIDTH) for _ in range(4))
        self.fc1, self.fc2 = nn.Linear(WIDTH, 4 * WIDTH), nn.Linear(4 * WIDTH, WIDTH)
        self.scale1, self.scale2 = (nn.Parameter(torch.ones(WIDTH)) for _ in range(2))

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, L, WIDTH) to the same shape."""
        y = self.norm1(x)
        y = attention(self.query(y), self.key(y), self.value(y), HEADS)
        x = x.addcmul(self.scale1, self.dense(y))
        return x.addcmul(self.scale2, self.fc2(gelu_(self.fc1(self.norm2(x)))))


def norm() -> nn.LayerNorm:
    return nn.LayerNorm(WIDTH, eps=1e-6)


class Dino(nn.Module):
    """The vision transformer (Oquab et al., 2023), with the names of Hugging Face's file."""

    def __init__(self) -> None:
        super().__init__()
        self.cls_token = nn.Parameter(torch.zeros(1, 1, WIDTH))
        self.position_embeddings = nn.Parameter(torch.zeros(1, 1 + SIDE**2, WIDTH))
        self.projection = nn.Conv2d(3, WIDTH, PATCH, PATCH)
        self.layer = nn.ModuleList(Layer() for _ in range(LAYERS[-1]))
        self.layernorm = norm()

    def forward(self, img: Tensor) -> Tensor:
        """Map normalised frames (N, 3, 14 r, 14 c) to the tokens (N, 3 WIDTH, r, c) of `LAYERS`."""
        x = self.projection(img)
        size = x.shape[2:]
        of_class, places = self.position_embeddings.split((1, SIDE**2), 1)
        grid = places.mT.unflatten(2, (SIDE, SIDE))
        places = F.interpolate(grid, size, mode="bicubic", antialias=True)
        x = (x + places).flatten(2).mT
        x = torch.cat(((self.cls_token + of_class).expand(len(x), -1, -1), x), 1)
        tokens = []
        for number, layer in enumerate(self.layer, 1):
            x = layer(x)
            if number in LAYERS:
                tokens.append(self.layernorm(x)[:, 1:].mT.unflatten(2, size))
        return torch.cat(tokens, 1)


@cache
@torch.random.fork_rng(devices=[])
def backbone(device: torch.device) -> nn.Module:
    """Return the trained backbone, one for all networks of a process."""
    state = {}
    for key, tensor in _hub.read_state_dict(_downloads.weights(_downloads.DINO)[0]).items():
        *groups, module, last = key.split(".")
        if last == "lambda1":
            module, last = f"scale{module[-1]}", ""
        layer = groups[1:3] if groups[:2] == ["encoder", "layer"] else []
        state[".".join(filter(None, (*layer, module, last)))] = tensor
    state = {key.removeprefix("embeddings."): tensor for key, tensor in state.items()}
    state.pop("mask_token")
    network = Dino()
    _hub.load_strictly(network, state, f"{_downloads.DINO} as backbone")
    return network.to(device).eval().requires_grad_(False)


def tokens(img: Tensor, half: bool = False) -> Tensor:
    """Map frames (N, 3, 14 r, 14 c) in 0..1 to normalised tokens (N, 3 WIDTH, r, c) in float32.

    `half` lets a GPU use half precision. The head does not mind, but SAM does: a box that moves by
    a pixel changes its outline.
    """
    mean, std = (img.new_tensor(levels).view(3, 1, 1) for levels in (MEAN, STD))
    with torch.no_grad(), torch.autocast(img.device.type, enabled=half and img.is_cuda):
        all_tokens: Tensor = backbone(img.device)((img.float() - mean) / std)
    return all_tokens.float()
