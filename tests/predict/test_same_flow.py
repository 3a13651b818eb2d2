"""A network sees the same flow in training, validation, `test` and `predict`, or gets a warning."""

import json
from pathlib import Path

import numpy as np
import pytest

from helpers.videos import render_shot, write_file, write_masks
from vsodpipe import models

ENGINE = """
import numpy as np

def flow(frame, following):
    errors = {u: np.abs(np.roll(frame, u, 1).astype(int) - following).mean() for u in range(-6, 7)}
    return np.full((*frame.shape[:2], 2), (min(errors, key=errors.get), 0), np.float32)
"""
NETWORK = """
from torch import nn

class Recorder(nn.Module):
    returns_probabilities = False

    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)

    def forward(self, img, flow):
        with open(f"training-{self.training}.txt", "a") as file:
            file.writelines(f"{float(one[0].mean())}\\n" for one in flow.detach())
        return self.head(img)
"""
SLOW = pytest.mark.slow


def take_flow(is_training):
    """Return the least and the largest flow that the network has seen since the last call."""
    file = Path(f"training-{is_training}.txt")
    values = np.loadtxt(file)
    file.unlink()
    return [values.min(), values.max()]


@pytest.fixture
def run(vsodpipe, monkeypatch, tmp_path):
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.syspath_prepend(tmp_path)
    Path("exact.py").write_text(ENGINE)
    Path("net.py").write_text(NETWORK)
    for number in range(2):
        write_file(f"clips/v{number}.mp4", render_shot(number, 6))
        write_masks(f"masks/v{number}", range(6))

    def run(command, code=0):
        ended, _, err = vsodpipe(*command.split())
        assert ended == code, err
        return err

    return run


TRAIN = "train net.py --run run --set epochs=1 --set batch=1 --set data.size=[32,32] --manifest"
PACK = "pack clips --masks masks --engine exact.py --size 32 --out s.zarr"
IMPORT = "import --own s clips --masks masks"
FLOW = "flow s --engine exact.py --format jpg --format vectors"


@pytest.mark.parametrize("form", ["vectors", pytest.param("picture", marks=SLOW)])
@pytest.mark.parametrize(
    "commands",
    [
        [PACK],
        pytest.param([f"{PACK} --compression video"], marks=SLOW),
        pytest.param([f"{PACK} --stride 2"], marks=SLOW),
        pytest.param([f"{PACK} --fps 12"], marks=SLOW),
        pytest.param([IMPORT, f"{FLOW} --gap 2"], marks=SLOW),
        pytest.param([IMPORT, f"{FLOW} --tail repeat"], marks=SLOW),
    ],
)
def test_every_step_has_the_flow_of_the_training(run, commands, form):
    for command in commands:
        run(command)
    data = "s" if IMPORT in commands else "s.zarr"
    run(f"{TRAIN} {data} --set data.flow={form} --set validate.split=train")
    expected = pytest.approx(take_flow(True), abs=0.07)
    assert take_flow(False) == expected
    err = run(f"test net.py --checkpoint run --manifest {data} --dataset s")
    assert take_flow(False) == expected and "other settings" not in err
    err = run(
        "predict clips/v0.mp4 --checkpoint run --network net.py --engine exact.py --no-overlay"
    )
    if rate := json.loads(Path("run/run.json").read_text())["frame_rates"]["s"]:
        assert rate in commands[0] and f'frames "all" instead of "{rate}"' in err
    else:
        assert take_flow(False) == expected and "other settings" not in err


@SLOW
def test_validation_without_vectors_stops_before_the_first_step(run):
    for command in (
        IMPORT,
        FLOW,
        "import --own t_val clips --masks masks",
        "manifest s t_val --name both",
    ):
        run(command)
    command = f"{TRAIN} both --set data.flow=vectors"
    assert "validation needs flow vectors" in run(command, code=2) and not Path("run").exists()
    run("flow t_val --engine exact.py --format vectors")
    assert "packing t_val" in run(command)


@SLOW
def test_a_network_that_computes_its_flow_is_tested_on_a_store(run):
    run(PACK)
    run("test motion --checkpoint motion --manifest s.zarr --out maps")
    assert len(list(Path("maps").rglob("*.png"))) == 12
