"""`eval` finds training videos among those whose maps `predict` has written."""

import shutil
from pathlib import Path

from sequences.shell import refuse, succeed

from helpers.videos import render_shot, write_file, write_masks

NETWORK = """import torch
class Net(torch.nn.Conv2d):
    def __init__(self): super().__init__(3, 1, 3, padding=1)
    def forward(self, img): return super().forward(img)
"""


def test_a_training_video_is_in_no_total_of_a_test_split(vsodpipe):
    Path("net.py").write_text(NETWORK)
    for seed, video in enumerate(("cat", "dog")):
        write_file(f"clips/{video}.mp4", render_shot(seed, 3))
        write_masks(f"masks/{video}", range(3))
    succeed("import --own seen_train clips/cat.mp4 --masks masks")
    succeed("import --own all_test clips --masks masks")
    succeed("train net.py --manifest seen_train --set epochs=1 --set data.size=[16,16] --run run")
    succeed("predict clips --checkpoint run --network net.py --no-overlay --out out")

    evaluate = "eval out/{video}_maps/{frame}.png --manifest all_test"
    assert "subject of cat, so the scores" in refuse(evaluate).error
    shutil.rmtree("run")
    code, _, said = vsodpipe(*evaluate.split())
    assert code == 0 and "unknown whether the network was trained" in said
