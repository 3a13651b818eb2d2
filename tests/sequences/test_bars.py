"""A network that was trained with bars gets them in `predict`, as in `test`."""

from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import render_shot, write_file, write_masks
from sequences.shell import succeed

NETWORK = """import torch
class Net(torch.nn.Conv2d):
    def __init__(self): super().__init__(6, 1, 3, padding=1)
    def forward(self, img, flow): return super().forward(torch.cat([img, flow], 1))
"""


@pytest.mark.slow
def test_predict_and_test_agree_on_videos_with_bars(capsys):
    Path("net.py").write_text(NETWORK)
    write_file("clips/cat.mp4", np.pad(render_shot(1, 3), [(0, 0), (0, 0), (16, 16), (0, 0)]))
    write_masks("masks/cat", range(3), (48, 96))
    succeed("import --own own_train clips --masks masks")
    succeed("flow own_train --engine dis")
    succeed("train net.py --manifest own_train --run run --set epochs=1 --set data.size=[48,96]")
    vp.commands.test("net.py", checkpoint="run", manifest="own_train", dataset="own_train", out="t")
    assert "bars" not in capsys.readouterr().err
    succeed("predict own_train --checkpoint run --network net.py --no-overlay --out p")
    tested, predicted = (cv2.imread(str(next(Path(out).rglob("00001.png")))) for out in "tp")
    assert cv2.absdiff(tested, predicted).mean() < 2
