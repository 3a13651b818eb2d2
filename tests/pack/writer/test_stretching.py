"""A store of another aspect ratio scales flow vectors, but keeps the colours of flow images."""

from pathlib import Path

import numpy as np

from helpers.videos import render_shot, write_file
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.store.reader import Store

DIAGONAL = """
import numpy as np

def flow(frame, following):
    return np.full((*frame.shape[:2], 2), 4, np.float32)
"""


def test_diagonal_motion_keeps_its_hue(vsodpipe):
    Path("diagonal.py").write_text(DIAGONAL)
    write_file("a.mp4", render_shot(0, 3))
    vsodpipe("pack", "a.mp4", "--engine", "diagonal.py", "--size", "48x16", "--out", "s.zarr")
    store = Store("s.zarr")
    expected = flow_to_picture(np.full((48, 16, 2), 4, np.float32))
    np.testing.assert_allclose(store.read(0, 0, "flow_picture"), expected, atol=1)
    assert store.read(0, 0, "flow")[:, 0, 0].tolist() == [1 * 64, 4 * 64]
