"""Stand-ins for the downloads of `objects`: results of the same shape, from colours alone."""

from dataclasses import replace

import pytest
import torch
from torch import Tensor, nn

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _dinov2, _downloads, objects
from vsodpipe.models.networks._objects import sam2


class Colours(nn.Module):
    """Tokens that hold the mean colours of their patch."""

    def forward(self, img: Tensor) -> Tensor:
        return nn.functional.avg_pool2d(img, _dinov2.PATCH).repeat(1, _dinov2.WIDTH, 1, 1)


class ColourTracker(nn.Module):
    """Stands in for SAM 2: an object is all that has its colour."""

    def encode_image(self, img):
        return nn.functional.avg_pool2d(img, 4)

    def segment_box(self, features, box, mask_prompt=None):
        (left, top), (right, bottom) = (box * features.shape[-1]).round().int().tolist()
        inside = torch.full_like(features[0], -6)
        inside[top:bottom, left:right] = 6
        logits = inside.minimum(
            self.segment_from_memory(features, [self.encode_memory(features, inside)])
        )
        logits, quality = (logits, 0.9) if mask_prompt is None else (mask_prompt, 0.8)
        return sam2.Masks(logits[None], features.new_tensor([quality]))

    def encode_memory(self, features, logits):
        return features[:, logits >= logits.max().clamp_max(0)].median(1).values.view(3, 1, 1)

    def segment_from_memory(self, features, memories):
        distances = (features - torch.stack(memories)).abs().amax(1).amin(0)
        return (6 - 20 * distances).clamp_min(-6)


def use(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `objects` work without its downloads."""
    monkeypatch.setattr(_downloads, "fetch_weights", lambda *hub_ids: None)
    monkeypatch.setattr(_dinov2, "load_backbone", lambda device: Colours().to(device))
    monkeypatch.setattr(sam2, "load_pretrained", lambda device: ColourTracker())


def set_traits(monkeypatch: pytest.MonkeyPatch, **traits) -> None:
    """Change some of the inference traits of `objects`."""
    monkeypatch.setattr(objects, "INFERENCE_TRAITS", replace(objects.INFERENCE_TRAITS, **traits))


def download() -> None:
    """Get the real networks, or skip the test."""
    try:
        _downloads.fetch_weights(*_downloads.ALL)
    except WeightsError as error:
        pytest.skip(f"needs the hub: {error}")
