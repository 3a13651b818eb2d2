"""What the evaluation of one frame resizes, skips and counts."""

import numpy as np
import pytest
import torch
import torch.nn.functional as F

from vsodpipe.datasets.masks import objects
from vsodpipe.score.frames import Rules, evaluate_map, evaluate_objects, resize_map


def list_counts(totals):
    names = ("scored", "empty", "full", "perfect", "resized", "ones")
    return " ".join(name for name in names for _ in range(getattr(totals, name)))


def test_saliency_maps_are_resized_bilinearly_and_rounded():
    levels = np.random.default_rng(0).integers(0, 256, (5, 8), np.uint8)
    levels[0, 0], levels[-1, -1] = 0, 255
    expected = F.interpolate(torch.tensor(levels)[None, None].double(), (13, 11), mode="bilinear")
    assert np.abs(resize_map(levels, (13, 11)) - expected[0, 0].numpy()).max() < 0.501


@pytest.mark.parametrize(
    ("levels", "mask", "skip_empty", "counts"),
    [
        ([9, 200, 255], [0, 1, 1], True, "scored full perfect"),
        ([0, 1, 1], [0, 1, 1], False, "scored full perfect ones"),
        ([0, 0, 2], [0, 1, 1], False, "scored full"),
        ([255, 0], [0, 1, 1], False, "scored full resized"),
        ([0, 0, 0], [0, 0, 0], False, "scored empty"),
        ([0, 0, 0], [0, 0, 0], True, "empty"),
    ],
)
def test_counts_of_a_saliency_map(levels, mask, skip_empty, counts):
    totals = evaluate_map(np.uint8([levels]), np.bool_([mask]), Rules(skip_empty))
    assert list_counts(totals) == counts


@pytest.mark.parametrize(
    ("proposals", "ids", "skip_empty", "counts"),
    [
        ([0, 1, 5, 5], [0, 1, 5, 5], True, "scored full perfect"),
        ([0, 1, 5, 0], [0, 1, 5, 5], False, "scored full"),
        ([2, 1, 5, 5], [0, 1, 5, 5], False, "scored full"),
        ([1, 5], [1, 1, 5, 5], False, "scored full perfect resized"),
        ([0, 0], [0, 0], False, "scored empty"),
        ([0, 1], [0, 0], True, "empty"),
    ],
)
def test_counts_of_an_image_of_ids(proposals, ids, skip_empty, counts):
    void = np.ones((1, len(ids)), np.uint8)  # which only the unsupervised protocol leaves out
    truth = objects.Objects(np.uint16([ids]), void)
    assert list_counts(evaluate_objects(np.uint16([proposals]), truth, Rules(skip_empty))) == counts
