"""`train` as a job script needs it: continuing, lack of memory, plain weights, shared frames."""

import json
import shutil
import signal
import sys
from contextlib import nullcontext
from pathlib import Path

import cv2
import pytest
import torch
from safetensors.torch import save_file, save_model
from torch import nn

import vsodpipe as vp
from helpers import write_video
from vsodpipe import models
from vsodpipe.io import torch_file
from vsodpipe.models import checkpoint, own_file, weights_io
from vsodpipe.runtime import locks, signals, torch_precision
from vsodpipe.train import epoch_loop, validate
from vsodpipe.train.state import TrainState

NETWORK = """
import os
import torch
from torch import nn

class Small(nn.Module):
    def __init__(self, width: int = 4):
        super().__init__()
        layers = nn.Conv2d(3, width, 3), nn.BatchNorm2d(width), nn.Dropout(), nn.Conv2d(width, 1, 1)
        self.model = nn.Sequential(*layers)

    def forward(self, img):
        logits = self.model(img)
        if self.training and len(img) > int(os.environ.get("FITS", 99)):
            if os.environ["FAILS"] == "mps":
                raise RuntimeError("MPS backend out of memory (MPS allocated: 9 GB)")
            if os.environ["FAILS"] == "cuda":
                fail(None)
            logits.register_hook(fail)
        return logits

def fail(gradient):
    raise torch.OutOfMemoryError("CUDA out of memory.")
"""
SMALL = ("--set", "data.size=[16,16]", "--set", "epochs=2", "--set", "batch=4", "--device", "cpu")


@pytest.fixture
def train(vsodpipe, source, tmp_path, monkeypatch):
    """Return a function that runs `train` on small.py, checks its exit code and returns stderr."""
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "small.py").write_text(NETWORK)

    def run(*words, code=0, manifest=source.file):
        ended, _, err = vsodpipe("train", "small.py", "--manifest", manifest, *SMALL, *words)
        assert ended == code, err
        return " ".join(err.split())

    yield run
    for name in [name for name in sys.modules if name.startswith("vsodpipe_own_")]:
        del sys.modules[name]


def signal_once(monkeypatch, owner, name, *numbers):
    """Send signals to this process during the next call of a function."""
    real = getattr(owner, name)

    def call(*arguments):
        monkeypatch.setattr(owner, name, real)
        for number in numbers:
            signal.raise_signal(number)
        return real(*arguments)

    monkeypatch.setattr(owner, name, call)


def read_weights(run):
    return weights_io.load(Path(run, "checkpoints/last.pt"))["state_dict"]


def assert_same_weights(run, other):
    torch.testing.assert_close(read_weights(run), read_weights(other), rtol=0, atol=0)


STOPS = [
    [signal.SIGINT],
    [signal.SIGTERM, signal.SIGTERM],
    *([n, n, signal.SIGTERM] for n in signals.PREEMPTION_SIGNALS),
]


@pytest.mark.slow
@pytest.mark.parametrize("numbers", STOPS)
def test_the_same_command_continues(train, monkeypatch, numbers):
    train("--run", "whole")
    signal_once(monkeypatch, epoch_loop, "train_step", *numbers)
    assert "saved run/checkpoints/last.pt" in train("--run", "run", code=130)
    assert "continuing stage train at epoch 1, step 2" in train("--run", "run")
    assert_same_weights("run", "whole")
    assert "run is finished" in train("--run", "run")


@pytest.mark.slow
def test_a_signal_during_validation_stops_at_once(train, monkeypatch):
    signal_once(monkeypatch, validate, "compute_metrics", signal.SIGTERM)
    words = ("--run", "run", "--set", "validate.split=TINY_test")
    train(*words, code=130)
    assert "at epoch 2, step 1" in train(*words)


@pytest.mark.slow
def test_another_command_does_not_continue(train, monkeypatch):
    train("--run", "first")
    train("--run", "second", "--set", "seed=1")
    signal_once(monkeypatch, epoch_loop, "train_step", signal.SIGTERM)
    train("--run", "run", "--init", "first", code=130)
    refusal = train("--run", "run", "--init", "first", "--set", "optim.lr=0.5", code=2)
    assert "lr 0.0001 instead of 0.5" in refusal and "--resume run" in refusal
    for words in ((), ("--init", "second")):
        assert "other initial weights" in train("--run", "run", *words, code=2)
    shutil.rmtree("first")
    assert "continuing" in train("--run", "run", "--init", "first")


@pytest.mark.slow
def test_an_interrupted_run_of_the_same_recipe_is_named(train, monkeypatch):
    signal_once(monkeypatch, epoch_loop, "train_step", signal.SIGINT)
    train(code=130)
    (run,) = Path("runs").iterdir()
    assert f"{run} is an interrupted run of the same recipe" in train()
    assert "an interrupted run" not in train("--set", "seed=1")
    with locks.hold_lock(run):  # it is running
        assert "an interrupted run" not in train()
    train("--run", run)
    assert "an interrupted run" not in train()


@pytest.mark.slow
@pytest.mark.parametrize("fails", ["cuda", "mps", "backward"])
@pytest.mark.parametrize("fits, accumulate", [(3, 2), (1, 4)])
def test_out_of_memory_equals_a_run_with_accumulate(train, monkeypatch, fails, fits, accumulate):
    monkeypatch.setenv("FITS", str(fits))
    monkeypatch.setenv("FAILS", fails)
    assert "out of memory" not in train("--run", "asked", "--set", f"accumulate={accumulate}")
    signal_once(monkeypatch, epoch_loop, "train_step", signal.SIGTERM)
    err = train("--run", "run", code=130)
    assert err.count("out of memory") == 1 and f"(accumulate={accumulate})" in err
    monkeypatch.delenv("FITS")
    train("--run", "run")
    assert_same_weights("run", "asked")
    note = json.loads(Path("run/run.json").read_text())
    assert note["accumulate_after_out_of_memory"] == {"train": accumulate}
    rows = map(json.loads, Path("run/events.jsonl").read_text().splitlines())
    assert [row["accumulate"] for row in rows] == [accumulate] * 4


@pytest.mark.slow
def test_ranks_agree_on_micro_batches_if_one_runs_out_of_memory(train, source, tmp_path, forks):
    limit = "import os; os.environ.update(FITS='1' if os.environ['RANK'] == '1' else '9', FAILS='')"
    (tmp_path / "small.py").write_text(f"{limit}\n{NETWORK}")
    command = ("train", "small.py", "--manifest", str(source.file), *SMALL, "--run")
    for words in (("run",), ("asked", "--set", "accumulate=2")):
        ranks = forks.at(tmp_path).ranks(2, *command, *words)
        assert [rank.code for rank in ranks] == [0, 0], ranks[0].err + ranks[1].err
        assert ("out of memory" in ranks[0].err) == (words == ("run",))
    assert_same_weights("run", "asked")


@pytest.mark.slow
@pytest.mark.parametrize("precision, tf32", [("fp32", False), ("bf16", True)])
def test_fp32_asks_for_exact_convolutions(train, monkeypatch, precision, tf32):
    asked = set()

    def note(device, tf32=False):
        asked.add(tf32)
        return nullcontext()

    monkeypatch.setattr(torch_precision, "convolution_precision", note)
    train("--run", "run", "--set", f"precision={precision}", "--set", "epochs=1")
    assert asked == {tf32}


@pytest.mark.slow
def test_what_never_fits_gets_a_remedy(train, monkeypatch):
    monkeypatch.setenv("FITS", "0")
    monkeypatch.setenv("FAILS", "cuda")
    err = train("--run", "run", code=1)
    assert "even with one sample" in err and "data.size" in err and "report" not in err
    monkeypatch.delenv("FITS")

    def fail(*arguments):
        raise torch.OutOfMemoryError("CUDA out of memory.")

    monkeypatch.setattr(TrainState, "optimizer_step", fail)
    assert "out of memory on cpu. Free the device" in train("--run", "run", code=1)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["plain", "safetensors", "DataParallel", "Lightning"])
def test_plain_weights_of_an_own_network(train, vsodpipe, source, form, caplog):
    state = vp.create_model("small.py").state_dict()
    prefix = {"DataParallel": "module.", "Lightning": "net."}.get(form, "")
    content = {prefix + key: value for key, value in state.items()}
    if form == "safetensors":
        save_file(content, "mine.pth")
    else:
        torch.save({"state_dict": content, "epoch": 3} if prefix else content, "mine.pth")
    torch.testing.assert_close(vp.create_model("small.py", "mine.pth").state_dict(), state)
    rates = ("--set", "optim.lr=1e-9", "--set", "optim.min_lr=0")
    train("--run", "run", "--init", "mine.pth", *rates)
    torch.testing.assert_close(read_weights("run")["model.0.weight"], state["model.0.weight"])
    assert not caplog.text
    refusal = train("--run", "wide", "--init", "mine.pth", "--set", "network.width=5", code=2)
    assert "another shape" in refusal
    if form == "plain":
        test = ("test", "small.py", "--manifest", source.file, "--out", "maps")
        assert vsodpipe(*test, "--checkpoint", "mine.pth")[0] == 0
        assert "384x384 px, in 0..1" in caplog.text and len([*Path("maps").rglob("*.png")]) == 5
        assert checkpoint.read(Path("mine.pth"), None).model == "Small"
        torch.save(vp.create_model("small.py", width=6).state_dict(), "wide.pth")
        assert vp.create_model("small.py", "wide.pth", width=6).model[0].out_channels == 6


def test_plain_weights_choose_among_the_networks_of_a_file(tmp_path):
    classes = (
        f"class Width{width}(nn.Conv2d):\n"
        f"    def __init__(self): super().__init__(3, 1, {width})\n"
        "    def forward(self, img): return super().forward(img)\n"
        for width in (1, 3, 5)
    )
    (tmp_path / "widths.py").write_text("from torch import nn\n" + "".join(classes))
    first, *others = own_file.register_networks(str(tmp_path / "widths.py"))
    torch.save(nn.Conv2d(3, 1, 3).state_dict(), tmp_path / "plain.pth")
    assert checkpoint.read(tmp_path / "plain.pth", first, others).model == "Width3"


def test_tied_weights_that_safetensors_saved_once(tmp_path):
    layer = nn.Linear(2, 2)
    network = nn.ModuleDict({"first": layer, "second": layer})
    save_model(network, str(tmp_path / "tied.safetensors"))
    state = torch_file.plain_state(weights_io.load(tmp_path / "tied.safetensors"))
    assert len(state) == 2
    torch.testing.assert_close(torch_file.align_keys(state, network), dict(network.state_dict()))


@pytest.mark.slow
@pytest.mark.parametrize("is_deferred", [False, True])
def test_frames_that_resemble_training_frames_are_noticed(
    train, vsodpipe, source, monkeypatch, is_deferred
):
    if is_deferred:
        monkeypatch.setattr("vsodpipe.train.leaks.MAX_FRAMES_AT_START", 0)
    root = Path(source.root)
    shutil.rmtree(root / "TINY_test/dice")
    write_video(root / "TINY_test/dice", 3, 5)
    for number in range(3):  # encoded again, so that they are no proven copies
        frame = cv2.imread(str(root / f"TINY_train/ball/RGB/{number + 1:05d}.jpg"))
        cv2.imwrite(
            str(root / f"TINY_test/dice/RGB/{number:05d}.jpg"),
            frame,
            [cv2.IMWRITE_JPEG_QUALITY, 99],
        )
    assert vsodpipe("manifest", "--data", root)[0] == 0
    err = train("--run", "run", "--set", "validate.split=TINY_test")
    assert "1 of 1 video of TINY_test have frames that are also training data" in err
    words = "TINY_test/dice, frames 00000 to 00002 = TINY_train/ball, frames 00001 to 00003"
    assert err.count(words) == 1
