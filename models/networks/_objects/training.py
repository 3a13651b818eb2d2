"""Training of the head. Each stage of `objects.toml` gets its motion priors in another way:

    train    from still images, by corrupting their ground-truth masks
    crowds   also from `motion`, on synthetic clips made of these images
    videos   from `motion`, on real clips

Legend: H W rows and columns of an image.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.models.networks import _dinov2
from vsodpipe.models.networks._losses import hide_void, soft_iou
from vsodpipe.models.networks._motion.resizing import resize
from vsodpipe.models.networks._motion.synthetic_clips import animate_images
from vsodpipe.models.networks._objects.crops import WHOLE_FRAME, find_zoom_crop
from vsodpipe.models.networks._objects.head import FRAME_TOKENS, choose_token_grid, resize_to_grid
from vsodpipe.models.networks._objects.mask_corruption import (
    COLS,
    ROWS,
    EncodedImage,
    Example,
    sample_bool,
    sample_example,
)
from vsodpipe.models.networks._objects.motion_prior import predict_raw_motion
from vsodpipe.models.networks._objects.training_cache import get_or_compute
from vsodpipe.models.networks._pooling import adaptive_avg_pool
from vsodpipe.models.recipe import Stage

PARTLY_STATIC_SHARE = 0.25
"""Share of the synthetic clips in which only a part of the object moves."""
ZOOM_PROBABILITY = 0.5
"""How often the example of a clip is the crop around its object."""
TOKEN_NOISE = 0.1
"""Typical standard deviation of the noise that is added to the tokens."""
EDGE_WEIGHT = 6
"""How much more the cross-entropy counts at the edges of the ground truth."""
IOU_WEIGHT = 0.6
"""Weight of the soft IoU loss; that of the cross-entropy is 1."""


def objective(network: nn.Module, sample: dict[str, Any], stage: Stage, epoch: int) -> Tensor:
    """Return the loss of a training step; `sample` is a batch of clips, or of still images."""
    if "flow" in sample:
        return _compute_loss(network, list(examples_from_clips(sample)), stage)
    images = _encode_batch(sample)
    examples = [sample_example(images) for _ in sample["size"]]
    if stage.name == "crowds":
        examples = [*examples[::2], *examples_from_animation(sample)]
    return _compute_loss(network, examples, stage)


def loss(
    logits: Mapping[str, Tensor], sample: Mapping[str, Tensor], weights: Mapping[str, float] = {}
) -> Tensor:
    """Return edge-weighted cross-entropy plus the soft IoU loss of `logits`, mean over images.

    `sample` holds `gt` (..., 1, H, W) in 0..1 and `valid` (...), and may mark void pixels in
    `ignore`. `weights` can scale `saliency`.
    """
    saliency = logits["saliency"].float().flatten(0, -4)
    mask = adaptive_avg_pool(sample["gt"].float().flatten(0, -4), saliency.shape[-2:])
    if "ignore" in sample:
        saliency, mask = hide_void(saliency, mask, sample["ignore"].flatten(0, -4))
    edges = 1 + EDGE_WEIGHT * (F.avg_pool2d(mask, 5, 1, 2) - mask).abs()
    entropy = F.binary_cross_entropy_with_logits(saliency, mask, reduction="none") * edges
    losses = entropy.mean((1, 2, 3)) + IOU_WEIGHT * (1 - soft_iou(saliency.sigmoid(), mask, 2))
    valid = sample["valid"].flatten()
    return weights.get("saliency", 1.0) * (losses * valid).sum() / valid.sum().clamp_min(1)


def _compute_loss(network: nn.Module, examples: Sequence[Example], stage: Stage) -> Tensor:
    """Return the loss of the head on `examples`, with noisy tokens and random brightness."""
    tokens = torch.stack([example.image.tokens for example in examples]).float()
    img = torch.stack([example.image.img for example in examples]).float()
    gt = torch.stack([example.image.gt for example in examples]).float()
    prior = torch.stack([example.prior for example in examples])
    noise = TOKEN_NOISE * torch.randn(()) * torch.randn(tokens.shape)
    brightness = 0.8 + 0.4 * torch.rand(len(img), 1, 1, 1)
    logits = network(img * brightness.to(img.device), prior, tokens + noise.to(tokens.device))
    valid = torch.ones(len(gt), device=gt.device)
    labels = dict(zip(("gt", "ignore"), gt.split(1, 1), strict=False))
    return loss(logits, {**labels, "valid": valid}, stage.loss_weights)


def examples_from_clips(sample: Mapping[str, Tensor]) -> Iterator[Example]:
    """Yield an annotated frame of each clip in `sample`, or a crop of it, with its real prior.

    Void pixels become a second channel of the mask, so that they are cropped with it.
    """
    labels = torch.cat([sample[key].float() for key in ("gt", "ignore") if key in sample], 2)
    clips = zip(sample["img"], sample["flow"], labels, sample["valid"], strict=True)
    for img, flow, gt, valid in clips:
        size = img.shape[-2:]
        priors = resize(predict_raw_motion(img, flow, size.numel()), size)
        middle = len(img) // 2
        t = middle if valid[middle] else int(valid.float().argmax())
        crop = WHOLE_FRAME
        if sample_bool(ZOOM_PROBABILITY):
            crop = find_zoom_crop(gt[t, :1] > 0.5, keep_aspect_ratio=True) or WHOLE_FRAME
        frame, mask, prior = (crop.apply(x[t]).float() for x in (img, gt, priors))
        image = _encode_image(frame, mask, (ROWS, COLS))
        yield Example(image, resize(prior[None], image.img.shape[-2:])[0])


def examples_from_animation(sample: Mapping[str, Any]) -> Iterator[Example]:
    """Yield an example from a synthetic clip of each image in `sample`; half are flipped."""

    def compute() -> list[Example]:
        clips = animate_images(sample, partly_static_share=PARTLY_STATIC_SHARE)
        return list(examples_from_clips(clips))

    for example in get_or_compute(torch.cat((sample["img"], sample["gt"].float()), 2), compute):
        yield Example(example.image.flip(), example.prior.flip(2)) if sample_bool(0.5) else example


def _encode_batch(sample: Mapping[str, Any]) -> list[EncodedImage]:
    """Run DINOv2 on a batch of still images. That takes a second each on a CPU, so it is cached."""
    imgs = sample["img"].flatten(0, 1)
    masks = sample["gt"].flatten(0, 1).float()
    images = []
    for img, gt, size in zip(imgs, masks, sample["size"], strict=True):
        encode = partial(_encode_with_crop, img, gt, size)
        images += encode() if img.is_cuda else get_or_compute(torch.cat((img, gt))[None], encode)
    return images


def _encode_with_crop(img: Tensor, gt: Tensor, size: tuple[int, int]) -> list[EncodedImage]:
    """Encode `img` (3, H, W) of the native `size`, and the crop around a small object."""
    images = [_encode_image(img, gt, size)]
    small_gt = adaptive_avg_pool(gt.float(), [side // 4 for side in gt.shape[-2:]])
    crop = find_zoom_crop(small_gt > 0.5, keep_aspect_ratio=True)
    if crop:
        images.append(_encode_image(crop.apply(img), crop.apply(gt), size))
    return images


def _encode_image(img: Tensor, gt: Tensor, size: tuple[int, int]) -> EncodedImage:
    """Encode `img` (3, H, W) with its mask `gt` (1, H, W), at the aspect ratio of `size`."""
    grid = choose_token_grid(*size, FRAME_TOKENS, min_rows=ROWS)
    backbone_img, head_img = resize_to_grid(img[None], grid)
    tokens = _dinov2.extract_tokens(backbone_img, half=True)[0].half()
    mask = adaptive_avg_pool(gt[None].float(), head_img.shape[-2:])
    return EncodedImage(tokens, head_img[0], mask[0])
