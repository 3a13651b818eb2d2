"""Arrays, tensors and PIL images give the same levels."""

import numpy as np
import pytest
import torch
from PIL import Image

from vsodpipe.io.image_arrays import quantise_maps, to_array, to_rgb


@pytest.mark.parametrize("size", [(4, 5), (3, 5), (4, 3), (3, 3)])
def test_every_form_of_an_image(size):
    rgb = np.random.default_rng(0).integers(0, 256, (*size, 3), np.uint8)
    planes = rgb.transpose(2, 0, 1)
    forms = [rgb, rgb / 255, torch.tensor(planes), Image.fromarray(rgb).convert("RGBA")]
    if 3 not in size:
        forms += [planes, torch.tensor(rgb)]
    assert all(np.array_equal(to_rgb(form), rgb) for form in forms)
    for grey in rgb[..., 0], rgb[..., :1], torch.tensor(planes[:1]), Image.fromarray(planes[0]):
        assert np.array_equal(to_rgb(grey), rgb[..., [0, 0, 0]])


def test_floats_are_rounded_and_clipped():
    image = Image.fromarray(np.float32([[-0.01, 0.25, 0.75, 1.01]]))
    assert to_rgb(image)[0, :, 0].tolist() == [0, 64, 191, 255]
    maps = to_array(torch.tensor([0, 0.25, 0.75, 1], dtype=torch.bfloat16))
    assert quantise_maps("maps", maps).tolist() == [0, 64, 191, 255]
