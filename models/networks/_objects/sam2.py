"""SAM 2.1 tiny (Ravi et al., 2024): outlines a thing in a box, and finds it again in other frames.

The weights are downloaded on first use, are never trained, and are no part of a checkpoint.

The network is written out here, because importing it from transformers takes five seconds of every
start. It sees pictures of 448 pixels instead of 1024, which a CPU can afford. Memories have no
order in time, and no object pointers.

Legend: S pixels along a square picture, s = S / 4 along a map, r = S / 16 tokens, L = r r.
"""

import math
from collections.abc import Sequence
from functools import cache
from typing import NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks import _downloads, _hub
from vsodpipe.models.networks._dinov2 import MEAN, STD
from vsodpipe.models.networks._layers import Layers, attention, chained, gelu_, perceptron

EPS = 1e-5
"""Of the layer norms in the decoder and in the attention to memories."""


class Features(NamedTuple):
    """A picture at three sizes: (1, r, r, 256), (1, 2r, 2r, 64) and (1, s, s, 32)."""

    tokens: Tensor
    middle: Tensor
    fine: Tensor


class Masks(NamedTuple):
    """Several answers: logits (*, s, s), and the IoU that the network expects of each."""

    logits: Tensor
    quality: Tensor


class Sam(Layers):
    """The network, with the names of Hugging Face's file."""

    def encode(self, img: Tensor) -> Features:
        """Return the features of a picture (3, S, S) in 0..1; S is a multiple of 224."""
        trunk, decoder = self.vision_encoder.backbone, self.mask_decoder
        x = (img[None].movedim(1, 3) - img.new_tensor(MEAN)) / img.new_tensor(STD)
        x = trunk.patch_embed.projection(x.contiguous(), 4)
        side = x.shape[1]
        x = x + _positions(trunk, side)
        windows = (8, 8, 4, 4, *(14, side // 4) * 3, 14, 7)
        levels = []
        for block, window in zip(trunk.blocks, windows, strict=True):
            if hasattr(block, "proj"):
                levels.append(x)
            x = _block(block, x, window)
        coarse, tokens, middle, fine = self.vision_encoder.neck.convs
        return Features(
            tokens(levels[2]) + coarse(x).repeat_interleave(2, 1).repeat_interleave(2, 2),
            chained(middle, decoder.conv_s1, levels[1]),
            chained(fine, decoder.conv_s0, levels[0]),
        )

    def outline(self, picture: Features, box: Tensor, hint: Tensor | None = None) -> Masks:
        """Return masks of the thing in `box`, two corners (x, y) in 0..1.

        `hint` is a rough map of it, logits (s, s).
        """
        prompts, layers = self.prompt_encoder, self.prompt_encoder.mask_embed
        x = prompts.no_mask_embed.weight
        if hint is not None:
            x = F.gelu(layers.layer_norm1(layers.conv1(hint[None, ..., None], 2)))
            x = layers.conv3(F.gelu(layers.layer_norm2(layers.conv2(x, 2))))
        corners = self._places(box) + prompts.point_embed.weight[2:]
        return self._decode(picture, picture.tokens + self.no_memory_embedding + x, corners)[0]

    def remember(self, picture: Features, logits: Tensor) -> Tensor:
        """Return a memory (1, L, 64) of the thing that `logits` (s, s) mark."""
        encoder = self.memory_encoder
        mask = F.interpolate(logits[None, None], scale_factor=4, mode="bilinear") > 0
        x: Tensor = 20.0 * mask.movedim(1, 3) - 10
        for layer in encoder.mask_downsampler.layers:
            x = F.gelu(layer.layer_norm(layer.conv(x, 2)))
        x = encoder.feature_projection(picture.tokens) + encoder.mask_downsampler.final_conv(x)
        for layer in encoder.memory_fuser.layers:
            y = layer.pointwise_conv1(layer.layer_norm(layer.depthwise_conv(x)))
            x = x + layer.scale * layer.pointwise_conv2(F.gelu(y))
        x = encoder.projection(x)
        return x.flatten(1, 2)

    def find(self, picture: Features, memories: Sequence[Tensor]) -> Tensor | None:
        """Return logits (s, s) of the thing in the `memories`; None if it is not in the picture."""
        grid = _grid(picture.tokens)
        angles = _angles(grid, 64).flatten(1)
        turns = torch.polar(torch.ones_like(angles), angles)
        x = picture.tokens.flatten(1, 2) + 0.1 * _waves(grid, 256)
        values = torch.cat(tuple(memories))
        keys = values + _waves(grid, 64) + self.memory_temporal_positional_encoding[-1]
        for layer in self.memory_attention.layers:
            y, own, cross = layer.layer_norm1(x, eps=EPS), layer.self_attn, layer.cross_attn_image
            query, key = _turned(own.q_proj(y), turns), _turned(own.k_proj(y), turns)
            x = x + chained(own.v_proj, own.o_proj, attention(query, key, y, 1))  # one head
            query = _turned(cross.q_proj(layer.layer_norm2(x, eps=EPS)), turns)
            shares = (query / 16 @ _turned(cross.k_proj(keys), turns).flatten(0, 1).T).softmax(-1)
            x = x + chained(cross.v_proj, cross.o_proj, shares @ values.flatten(0, 1))
            x = x + layer.linear2(layer.linear1(layer.layer_norm3(x, eps=EPS)).relu_())
        prompts = self.prompt_encoder
        x = self.memory_attention.layer_norm(x, eps=EPS) + prompts.no_mask_embed.weight
        masks, presence = self._decode(picture, x, prompts.not_a_point_embed.weight)
        return masks.logits[1 + masks.quality[1:].argmax()] if presence > 0 else None

    def _places(self, points: Tensor) -> Tensor:
        """Map points (*, 2) in 0..1 to (*, 256)."""
        angles = math.tau * (2 * points - 1) @ self.shared_image_embedding.positional_embedding
        return torch.cat((angles.sin(), angles.cos()), -1)

    def _decode(self, picture: Features, x: Tensor, points: Tensor) -> tuple[Masks, Tensor]:
        """Return four masks for the tokens `x`, and a logit of whether the thing is there."""
        decoder, transformer = self.mask_decoder, self.mask_decoder.transformer
        outputs = (decoder.obj_score_token, decoder.iou_token, decoder.mask_tokens)
        end = self.prompt_encoder.not_a_point_embed.weight
        y = prompt = torch.cat((*(output.weight for output in outputs), points, end))[None]
        x = x.flatten(1, -2)
        places = self._places((_grid(picture.tokens) + 0.5) / picture.tokens.shape[1])
        for number, layer in enumerate(transformer.layers):
            query = y + prompt if number else y
            change = _attend(layer.self_attn, query, query, y)
            y = layer.layer_norm1(y + change if number else change, eps=EPS)
            change = _attend(layer.cross_attn_token_to_image, y + prompt, x + places, x)
            y = layer.layer_norm2(y + change, eps=EPS)
            y = layer.layer_norm3(y + perceptron(layer.mlp, y), eps=EPS)
            change = _attend(layer.cross_attn_image_to_token, x + places, y + prompt, y)
            x = layer.layer_norm4(x + change, eps=EPS)
        change = _attend(transformer.final_attn_token_to_image, y + prompt, x + places, x)
        y = transformer.layer_norm_final_attn(y + change, eps=EPS)[0]
        x = _doubled(decoder.upscale_conv1, x.view_as(picture.tokens)) + picture.middle
        x = _doubled(decoder.upscale_conv2, F.gelu(decoder.upscale_layer_norm(x))) + picture.fine
        filters = torch.stack(list(map(perceptron, decoder.output_hypernetworks_mlps, y[2:6])))
        logits = (F.gelu(x[0]) @ filters.T).movedim(2, 0)
        quality = perceptron(decoder.iou_prediction_head, y[1]).sigmoid()
        return Masks(logits, quality), perceptron(decoder.pred_obj_score_head, y[0])


@cache
def _positions(trunk: Layers, side: int) -> Tensor:
    """Return what tells the encoder where each of its first tokens lies, (1, s, s, 96)."""
    places: Tensor = F.interpolate(trunk.pos_embed, side, mode="bicubic")
    places += trunk.pos_embed_window.tile(side // 8, side // 8)
    return places.movedim(1, 3).contiguous()


def _block(block: Layers, x: Tensor, window: int) -> Tensor:
    """Apply a block of the encoder: attention within windows. One with `proj` halves the size."""
    y, count = block.layer_norm1(x), x.shape[1] // window
    windows = y.reshape(count, window, count, window, -1).transpose(1, 2).flatten(0, 1)
    query, key, value = block.attn.qkv(windows).chunk(3, -1)
    if hasattr(block, "proj"):
        x, query = _pooled(block.proj(y)), _pooled(query)
    y = attention(query.flatten(1, 2), key.flatten(1, 2), value.flatten(1, 2), x.shape[-1] // 96)
    y = y.reshape(count, count, *query.shape[1:]).transpose(1, 2).reshape_as(x)
    x = block.attn.proj(y).add_(x)
    return perceptron(block.mlp, block.layer_norm2(x), gelu_).add_(x)


def _pooled(x: Tensor) -> Tensor:
    """Return the largest of 2x2 tokens; several times faster than `max_pool2d` on a CPU."""
    x = x[:, ::2].maximum(x[:, 1::2])
    return x[:, :, ::2].maximum(x[:, :, 1::2])


def _attend(layer: Layers, query: Tensor, key: Tensor, value: Tensor) -> Tensor:
    x = attention(layer.q_proj(query), layer.k_proj(key), layer.v_proj(value), 8)
    x = layer.o_proj(x)
    return x


def _doubled(layer: Layers, x: Tensor) -> Tensor:
    return F.conv_transpose2d(x.movedim(3, 1), layer.weight, layer.bias, 2).movedim(1, 3)


def _grid(tokens: Tensor) -> Tensor:
    """Return column and row of each token, (L, 2)."""
    steps = torch.arange(tokens.shape[1]).to(tokens)
    return torch.stack(torch.meshgrid(steps, steps, indexing="xy"), -1).flatten(0, 1)


def _angles(places: Tensor, count: int) -> Tensor:
    """Return `places` times `count` falling frequencies, (..., count)."""
    return places[..., None] / torch.pow(10000, torch.arange(count).to(places) / count)


def _waves(grid: Tensor, channels: int) -> Tensor:
    """Return the places of a `_grid` as sines and cosines, (L, channels)."""
    angles = _angles(math.tau * (grid.flip(1) + 1) / (grid.max() + 1), channels // 4)
    return torch.stack((angles.sin(), angles.cos()), -1).flatten(1)


def _turned(x: Tensor, turns: Tensor) -> Tensor:
    """Rotate pairs of channels by the place of their token."""
    return torch.view_as_real(torch.view_as_complex(x.unflatten(-1, (-1, 2))) * turns).flatten(-2)


@cache
def tracker(device: torch.device) -> Sam:
    """Return the trained network, one for all networks of a process."""
    return Sam(_hub.read_state_dict(_downloads.weights(_downloads.SAM)[0])).to(device).eval()
