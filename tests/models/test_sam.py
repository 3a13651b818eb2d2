"""SAM 2 with its real weights, against `Sam2VideoModel` of transformers 5.27 at 448 pixels."""

import pytest
import torch

from helpers import backbone
from vsodpipe.models.networks._objects import sam2

SEGMENTED = [-12.6274, -11.9455, 8.2349, 7.6512, 5.2132, -15.4828, -15.9030]
# without object pointers; the reference rounds its memory to bfloat16
TRACKED = [-15.7437, -20.0788, -20.3091, 14.8888, 17.1797, 16.9409, -24.8980]


def disc(left):
    y, x = torch.meshgrid(*[torch.linspace(0, 1, 448)] * 2, indexing="ij")
    return torch.stack(((torch.hypot(x - left, y - 0.5) < 0.2).float(), x, y))


@pytest.mark.slow
def test_it_segments_and_tracks_a_disc_as_the_reference_does(device):
    backbone.download()
    sam = sam2.load_pretrained(torch.device(device))
    first, second = (sam.encode_image(disc(left).to(device)) for left in (0.4, 0.6))
    logits = sam.segment_box(first, torch.tensor([[0.2, 0.3], [0.6, 0.7]], device=device)).logits[0]
    assert logits[56, ::16].tolist() == pytest.approx(SEGMENTED, abs=0.02)
    logits = sam.segment_from_memory(second, [sam.encode_memory(first, logits)])
    assert logits[56, ::16].tolist() == pytest.approx(TRACKED, abs=0.1)
