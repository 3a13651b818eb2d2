"""Stand-ins for the downloads of `objects`: results of the same shape, from colours alone."""

import pytest
import torch
from torch import Tensor, nn

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _dinov2, _downloads
from vsodpipe.models.networks._objects import sam2 as _sam


class Colours(nn.Module):
    """Tokens that hold the mean colours of their patch."""

    def forward(self, img: Tensor) -> Tensor:
        return nn.functional.avg_pool2d(img, _dinov2.PATCH).repeat(1, _dinov2.WIDTH, 1, 1)


class ColourTracker(nn.Module):
    """Takes a thing to be all that has its colour."""

    def encode(self, img):
        return nn.functional.avg_pool2d(img, 4)

    def outline(self, picture, box, hint=None):
        (left, top), (right, bottom) = (box * picture.shape[-1]).round().int().tolist()
        inside = torch.full_like(picture[0], -6)
        inside[top:bottom, left:right] = 6
        logits = inside.minimum(self.find(picture, [self.remember(picture, inside)]))
        logits, quality = (logits, 0.9) if hint is None else (hint, 0.8)
        return _sam.Masks(logits[None], picture.new_tensor([quality]))

    def remember(self, picture, logits):
        return picture[:, logits >= logits.max().clamp_max(0)].median(1).values.view(3, 1, 1)

    def find(self, picture, memories):
        distances = (picture - torch.stack(memories)).abs().amax(1).amin(0)
        return (6 - 20 * distances).clamp_min(-6)


def use(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `objects` work without its downloads."""
    monkeypatch.setattr(_downloads, "weights", lambda *hub_ids: None)
    monkeypatch.setattr(_dinov2, "backbone", lambda device: Colours().to(device))
    monkeypatch.setattr(_sam, "tracker", lambda device: ColourTracker())


def download() -> None:
    """Get the real networks, or skip the test."""
    try:
        _downloads.weights(*_downloads.ALL)
    except WeightsError as error:
        pytest.skip(f"needs the hub: {error}")
