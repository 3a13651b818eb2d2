"""Resizing sparse flow averages the known vectors only."""

import numpy as np
import pytest

from vsodpipe.flows.foreign.sparse_flow import resize_known


def test_a_shrunk_pixel_has_the_mean_of_its_known_vectors():
    rng = np.random.default_rng(0)
    known = rng.random((12, 20)) < 0.4
    known[:3, :4] = False
    flow = rng.uniform(1, 9, (12, 20, 2)).astype(np.float32) * known[..., None]
    sums = flow.reshape(4, 3, 5, 4, 2).sum((1, 3))
    counts = known.reshape(4, 3, 5, 4, 1).sum((1, 3))
    assert resize_known(flow, known, (4, 5)) == pytest.approx(sums / counts.clip(1), rel=1e-5)


@pytest.mark.parametrize("size", [(5, 7), (19, 31), (5, 31)])
def test_uniform_motion_keeps_its_length_at_any_size(size):
    known = np.random.default_rng(0).random((12, 20)) < 0.6
    resized = resize_known(np.float32([3, -2]) * known[..., None], known, size)
    vectors = resized[resized.any(axis=2)]
    assert len(vectors) > resized.size / 4 and np.allclose(vectors, [3, -2], atol=1e-3)
