"""SAM 2.1 tiny (Ravi et al., 2024): segments an object in a box, and tracks it into other frames.

The weights are downloaded on first use, are never trained, and are no part of a checkpoint.

The network is written out here, because importing it from transformers takes five seconds of every
start. It sees images of 448 pixels instead of 1024, which a CPU can afford. Memories have no
temporal order, and no object pointers.

Legend: S pixels along a square image, s = S / 4 along a map, r = S / 16 tokens, L = r r.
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
from vsodpipe.models.networks._layers import Layers, apply_fused, apply_mlp, attention, gelu_

EPS = 1e-5
"""Epsilon of the layer norms in the mask decoder and in the memory attention."""


class ImageFeatures(NamedTuple):
    """Features of an image at three scales: (1, r, r, 256), (1, 2r, 2r, 64) and (1, s, s, 32)."""

    tokens: Tensor
    middle: Tensor
    fine: Tensor


class Masks(NamedTuple):
    """Candidates for one prompt: `logits` (*, s, s), and as `quality` the predicted IoU of each."""

    logits: Tensor
    quality: Tensor


class Sam(Layers):
    """The network, with the names of Hugging Face's file."""

    def encode_image(self, img: Tensor) -> ImageFeatures:
        """Return the features of `img` (3, S, S) in 0..1; S is a multiple of 224."""
        trunk = self.vision_encoder.backbone
        decoder = self.mask_decoder
        x = (img[None].movedim(1, 3) - img.new_tensor(MEAN)) / img.new_tensor(STD)
        x = trunk.patch_embed.projection(x.contiguous(), 4)
        side = x.shape[1]
        x = x + _position_embedding(trunk, side)
        # the window of attention of each block; a window of the whole side is global attention
        windows = (8, 8, 4, 4, *(14, side // 4) * 3, 14, 7)
        levels = []
        for block, window in zip(trunk.blocks, windows, strict=True):
            if hasattr(block, "proj"):
                levels.append(x)
            x = _apply_hiera_block(block, x, window)
        coarse, tokens, middle, fine = self.vision_encoder.neck.convs
        return ImageFeatures(
            tokens(levels[2]) + coarse(x).repeat_interleave(2, 1).repeat_interleave(2, 2),
            apply_fused(middle, decoder.conv_s1, levels[1]),
            apply_fused(fine, decoder.conv_s0, levels[0]),
        )

    def segment_box(
        self, features: ImageFeatures, box: Tensor, mask_prompt: Tensor | None = None
    ) -> Masks:
        """Return masks of the object in `box`, two corners (x, y) in 0..1.

        `mask_prompt` is a coarse mask of it, as logits (s, s).
        """
        prompts = self.prompt_encoder
        layers = prompts.mask_embed
        x = prompts.no_mask_embed.weight
        if mask_prompt is not None:
            x = F.gelu(layers.layer_norm1(layers.conv1(mask_prompt[None, ..., None], 2)))
            x = layers.conv3(F.gelu(layers.layer_norm2(layers.conv2(x, 2))))
        corners = self._encode_points(box) + prompts.point_embed.weight[2:]
        tokens = features.tokens + self.no_memory_embedding + x
        masks, _ = self._decode_masks(features, tokens, corners)
        return masks

    def encode_memory(self, features: ImageFeatures, logits: Tensor) -> Tensor:
        """Return a memory (1, L, 64) of the object with these `logits` (s, s)."""
        encoder = self.memory_encoder
        mask = F.interpolate(logits[None, None], scale_factor=4, mode="bilinear") > 0
        x: Tensor = 20.0 * mask.movedim(1, 3) - 10
        for layer in encoder.mask_downsampler.layers:
            x = F.gelu(layer.layer_norm(layer.conv(x, 2)))
        x = encoder.feature_projection(features.tokens) + encoder.mask_downsampler.final_conv(x)
        for layer in encoder.memory_fuser.layers:
            y = layer.pointwise_conv1(layer.layer_norm(layer.depthwise_conv(x)))
            x = x + layer.scale * layer.pointwise_conv2(F.gelu(y))
        x = encoder.projection(x)
        return x.flatten(1, 2)

    def segment_from_memory(
        self, features: ImageFeatures, memories: Sequence[Tensor]
    ) -> Tensor | None:
        """Return logits (s, s) of the object in the `memories`; None if it is absent."""
        grid = _token_grid(features.tokens)
        angles = _frequency_angles(grid, 64).flatten(1)
        rotations = torch.polar(torch.ones_like(angles), angles)
        x = features.tokens.flatten(1, 2) + 0.1 * _sine_position_encoding(grid, 256)
        values = torch.cat(tuple(memories))
        time_encoding = self.memory_temporal_positional_encoding[-1]
        keys = values + _sine_position_encoding(grid, 64) + time_encoding
        for layer in self.memory_attention.layers:
            own = layer.self_attn
            y = layer.layer_norm1(x, eps=EPS)
            query = _apply_rope(own.q_proj(y), rotations)
            key = _apply_rope(own.k_proj(y), rotations)
            x = x + apply_fused(own.v_proj, own.o_proj, attention(query, key, y, 1))  # one head
            cross = layer.cross_attn_image
            query = _apply_rope(cross.q_proj(layer.layer_norm2(x, eps=EPS)), rotations)
            key = _apply_rope(cross.k_proj(keys), rotations).flatten(0, 1)
            weights = (query / 16 @ key.T).softmax(-1)
            x = x + apply_fused(cross.v_proj, cross.o_proj, weights @ values.flatten(0, 1))
            x = x + layer.linear2(layer.linear1(layer.layer_norm3(x, eps=EPS)).relu_())
        prompts = self.prompt_encoder
        x = self.memory_attention.layer_norm(x, eps=EPS) + prompts.no_mask_embed.weight
        masks, presence = self._decode_masks(features, x, prompts.not_a_point_embed.weight)
        return masks.logits[1 + masks.quality[1:].argmax()] if presence > 0 else None

    def _encode_points(self, points: Tensor) -> Tensor:
        """Map `points` (*, 2) in 0..1 to random Fourier features (*, 256)."""
        angles = math.tau * (2 * points - 1) @ self.shared_image_embedding.positional_embedding
        return torch.cat((angles.sin(), angles.cos()), -1)

    def _decode_masks(
        self, features: ImageFeatures, x: Tensor, points: Tensor
    ) -> tuple[Masks, Tensor]:
        """Return four masks for the tokens `x`, and a logit of whether the object is there."""
        decoder = self.mask_decoder
        transformer = decoder.transformer
        outputs = (decoder.obj_score_token, decoder.iou_token, decoder.mask_tokens)
        end = self.prompt_encoder.not_a_point_embed.weight
        prompt = torch.cat((*(output.weight for output in outputs), points, end))[None]
        y = prompt
        x = x.flatten(1, -2)
        centres = (_token_grid(features.tokens) + 0.5) / features.tokens.shape[1]
        positions = self._encode_points(centres)
        for number, layer in enumerate(transformer.layers):
            query = y + prompt if number else y
            change = _attend(layer.self_attn, query, query, y)
            y = layer.layer_norm1(y + change if number else change, eps=EPS)
            change = _attend(layer.cross_attn_token_to_image, y + prompt, x + positions, x)
            y = layer.layer_norm2(y + change, eps=EPS)
            y = layer.layer_norm3(y + apply_mlp(layer.mlp, y), eps=EPS)
            change = _attend(layer.cross_attn_image_to_token, x + positions, y + prompt, y)
            x = layer.layer_norm4(x + change, eps=EPS)
        change = _attend(transformer.final_attn_token_to_image, y + prompt, x + positions, x)
        y = transformer.layer_norm_final_attn(y + change, eps=EPS)[0]
        x = _upsample(decoder.upscale_conv1, x.view_as(features.tokens)) + features.middle
        x = _upsample(decoder.upscale_conv2, F.gelu(decoder.upscale_layer_norm(x))) + features.fine
        filters = torch.stack(
            list(map(apply_mlp, decoder.output_hypernetworks_mlps, y[2:6], strict=True))
        )
        logits = (F.gelu(x[0]) @ filters.T).movedim(2, 0)
        quality = apply_mlp(decoder.iou_prediction_head, y[1]).sigmoid()
        return Masks(logits, quality), apply_mlp(decoder.pred_obj_score_head, y[0])


@cache
def _position_embedding(trunk: Layers, side: int) -> Tensor:
    """Return the position embedding of the image encoder, (1, s, s, 96)."""
    positions: Tensor = F.interpolate(trunk.pos_embed, side, mode="bicubic")
    positions += trunk.pos_embed_window.tile(side // 8, side // 8)
    return positions.movedim(1, 3).contiguous()


def _apply_hiera_block(block: Layers, x: Tensor, window: int) -> Tensor:
    """Apply a block of the encoder: attention within windows. One with `proj` halves the size."""
    y = block.layer_norm1(x)
    count = x.shape[1] // window
    windows = y.reshape(count, window, count, window, -1).transpose(1, 2).flatten(0, 1)
    query, key, value = block.attn.qkv(windows).chunk(3, -1)
    if hasattr(block, "proj"):
        x = _max_pool(block.proj(y))
        query = _max_pool(query)
    y = attention(query.flatten(1, 2), key.flatten(1, 2), value.flatten(1, 2), x.shape[-1] // 96)
    y = y.reshape(count, count, *query.shape[1:]).transpose(1, 2).reshape_as(x)
    x = block.attn.proj(y).add_(x)
    return apply_mlp(block.mlp, block.layer_norm2(x), gelu_).add_(x)


def _max_pool(x: Tensor) -> Tensor:
    """Return the largest of 2x2 tokens; several times faster than `max_pool2d` on a CPU."""
    x = x[:, ::2].maximum(x[:, 1::2])
    return x[:, :, ::2].maximum(x[:, :, 1::2])


def _attend(layer: Layers, query: Tensor, key: Tensor, value: Tensor) -> Tensor:
    x = attention(layer.q_proj(query), layer.k_proj(key), layer.v_proj(value), 8)
    x = layer.o_proj(x)
    return x


def _upsample(layer: Layers, x: Tensor) -> Tensor:
    return F.conv_transpose2d(x.movedim(3, 1), layer.weight, layer.bias, 2).movedim(1, 3)


def _token_grid(tokens: Tensor) -> Tensor:
    """Return column and row of each token, (L, 2)."""
    steps = torch.arange(tokens.shape[1]).to(tokens)
    return torch.stack(torch.meshgrid(steps, steps, indexing="xy"), -1).flatten(0, 1)


def _frequency_angles(positions: Tensor, count: int) -> Tensor:
    """Return the `positions` times `count` falling frequencies, (..., count)."""
    return positions[..., None] / torch.pow(10000, torch.arange(count).to(positions) / count)


def _sine_position_encoding(grid: Tensor, channels: int) -> Tensor:
    """Return the positions of a `_token_grid` as sines and cosines, (L, channels)."""
    angles = _frequency_angles(math.tau * (grid.flip(1) + 1) / (grid.max() + 1), channels // 4)
    return torch.stack((angles.sin(), angles.cos()), -1).flatten(1)


def _apply_rope(x: Tensor, rotations: Tensor) -> Tensor:
    """Apply the rotary position embedding: rotate pairs of channels by complex `rotations`."""
    return torch.view_as_real(torch.view_as_complex(x.unflatten(-1, (-1, 2))) * rotations).flatten(
        -2
    )


@cache
def load_pretrained(device: torch.device) -> Sam:
    """Return the frozen network; one per process and `device`."""
    return Sam(_hub.read_state_dict(_downloads.fetch_weights(_downloads.SAM)[0])).to(device).eval()
