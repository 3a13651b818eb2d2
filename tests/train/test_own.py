"""Your own network on the command line: train, resume, test, predict."""

import json
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import torch
from torch import Tensor, nn

import vsodpipe as vp
from helpers.stores import pack_train
from helpers.zygote import Zygote
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint, own_file
from vsodpipe.train import epoch_loop, learning_check

Run = Callable[..., tuple[int, str, str]]
SMALL = ("--set", "data.size=[32, 32]", "--set", "epochs=2", "--set", "batch=4", "--quiet")
NET = """
import torch
from torch import nn

class _Part(nn.Conv2d):
    pass

class TwoStream(nn.Module):
    {extra}
    def __init__(self, width: int = 4):
        super().__init__()
        self.body, self.drop = _Part(6, width, 3, stride=2, padding=1), nn.Dropout(0.5)
        self.head = nn.Conv2d(width, 1, 1)

    def forward(self, img, flow):
        x = torch.cat([img, flow], dim=-3)
        maps = self.head(self.drop(self.body(x.flatten(0, -4)).relu()))
        return maps.unflatten(0, x.shape[:-3])
"""


@pytest.fixture(autouse=True)
def own(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "mine.py").write_text(NET.format(extra=""))
    yield
    for name in [n for n in sys.modules if n.startswith("vsodpipe_own_")]:
        del sys.modules[name]


def train(vsodpipe: Run, source: Source, run: str, *more: str, code: int = 0) -> str:
    words = ("train", "mine.py", "--manifest", str(source.file), "--run", run)
    ended, _, err = vsodpipe(*words, *SMALL, *more)
    assert ended == code, err
    return err


@pytest.mark.slow
def test_train_resume_test_predict_and_eval(
    vsodpipe: Run, source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    train(vsodpipe, source, "whole", "--set", "validate.split=TINY_test")
    real, taken = epoch_loop.train_step, iter(range(3))

    def step(*given: object) -> float:
        if next(taken) == 2:
            raise KeyboardInterrupt
        return real(*given)  # type: ignore[arg-type]

    monkeypatch.setattr(epoch_loop, "train_step", step)
    err = train(vsodpipe, source, "cut", "--set", "validate.split=TINY_test", code=130)
    assert "train mine.py" in err and "--resume cut" in err
    monkeypatch.setattr(epoch_loop, "train_step", real)
    again = ("train", "mine.py", "--manifest", source.file, "--resume", "cut", "--quiet")
    with open(tmp_path / "mine.py", "a") as file:
        file.write("# changed\n")
    code, _, err = vsodpipe(*again)
    assert code == 0 and "mine.py has changed since this run began" in err
    runs = [checkpoint.read(tmp_path / run, "TwoStream") for run in ("whole", "cut")]
    a, b = (run.state_dict for run in runs)
    assert all(torch.equal(a[key], b[key]) for key in a | b)
    assert runs[0].file.name == "train-best.pt"
    note = json.loads((tmp_path / "whole/run.json").read_text())
    assert note["model"] == "TwoStream" and note["network"]["file"].endswith("mine.py")

    manifest = ("--manifest", source.file, "--quiet")
    assert vsodpipe("test", "mine.py", "--checkpoint", "whole", *manifest)[0] == 0
    assert len([*(tmp_path / "whole/maps/TINY_test").glob("*/*.png")]) == 5
    code, out, _ = vsodpipe("eval", "whole/maps", *manifest, "--json")
    assert code == 0 and "TINY_test" in out

    models._registered.clear()
    frames = tmp_path / "datasets/TINY_test/dice/RGB"
    call = ("predict", frames, "--checkpoint", "whole", "--out", "out", "--no-overlay", "--quiet")
    code, _, err = vsodpipe(*call)
    assert code == 2 and "your own network TwoStream. Add its file with --network" in err
    assert vsodpipe(*call, "--network", "mine.py", "--engine", "dis")[0] == 0
    assert vsodpipe("inspect", "whole", "--network", "mine.py")[0] == 0


@pytest.mark.slow
def test_clips_and_options(vsodpipe: Run, source: Source, tmp_path: Path, device: str) -> None:
    (tmp_path / "mine.py").write_text(NET.format(extra="frames_per_clip = 3"))
    train(vsodpipe, source, "run", "--set", "network.width=2")
    saved = checkpoint.read(tmp_path / "run", own_file.register_network(str(tmp_path / "mine.py")))
    assert saved.stage.network.width == 2 and saved.stage.data.clip == 3
    assert vsodpipe("test", "mine.py", "--checkpoint", "run", "--manifest", source.file)[0] == 0


@pytest.mark.slow
def test_an_error_inside_the_network_names_its_line(
    vsodpipe: Run, source: Source, tmp_path: Path
) -> None:
    """A run without a finished step leaves no files."""
    text = NET.format(extra="")
    (tmp_path / "mine.py").write_text(text.replace("Part(6,", "Part(5,"))
    err = train(vsodpipe, source, "run", code=1)
    assert "mine.py, line 17: RuntimeError: Given groups=1" in err and len(err.splitlines()) == 1
    (tmp_path / "mine.py").write_text(text.replace("return maps", "return maps[:, 0]  #"))
    err = train(vsodpipe, source, "run", code=1)
    assert "expected logits (B, 1, h, w)" in err and "got (4, 16, 16)" in err
    assert not (tmp_path / "run").exists()


class Plain(nn.Module):
    def __init__(self, kernel: int = 3) -> None:
        super().__init__()
        self.head = nn.Conv2d(3, 1, kernel, padding="same")

    def forward(self, img: Tensor) -> Tensor:
        return self.head(img)


def test_fit_trains_continues_and_predicts(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    small = {"size": (32, 32), "epochs": 2, "batch_size": 4, "quiet": True, "device": "cpu"}
    whole = vp.fit(Plain, source.file, run=tmp_path / "whole", **small)
    real, taken = epoch_loop.train_step, iter(range(9))

    def step(*given: object) -> float:
        if next(taken) == 2:
            raise KeyboardInterrupt
        return real(*given)  # type: ignore[arg-type]

    monkeypatch.setattr(epoch_loop, "train_step", step)
    with pytest.raises(KeyboardInterrupt):
        vp.fit(Plain, source.file, run=tmp_path / "cut", **small)
    cut = vp.fit(Plain, source.file, run=tmp_path / "cut", **small)
    a, b = (vp.create_model("Plain", run).state_dict() for run in (whole, cut))
    assert all(torch.equal(a[key], b[key]) for key in a | b)
    with pytest.raises(UsageError, match="cut has other settings"):
        vp.fit(Plain, source.file, run=cut, **{**small, "epochs": 3})

    models._registered.clear()
    frames = tmp_path / "datasets/TINY_test/dice/RGB"
    assert len(list(vp.Predictor(whole, network=Plain)(frames))) == 5


@pytest.mark.slow
def test_fit_takes_a_loss_and_settings(source: Source, tmp_path: Path, device: str) -> None:
    seen: list[tuple[int, ...]] = []

    def loss(logits: Tensor, gt: Tensor) -> Tensor:
        seen.append((*logits.shape, *gt.shape))
        return (logits - gt).square().mean()

    small = {"size": (32, 32), "epochs": 1, "batch_size": 4, "quiet": True, "device": device}
    chosen = ["network.kernel=5", "augment.flip=0.5"]
    run = vp.fit(Plain, source.file, loss=loss, run=tmp_path / "r", settings=chosen, **small)
    assert seen == [(4, 1, 32, 32) * 2] * 2
    assert checkpoint.read(run, "Plain").stage.augment.flip == 0.5


def test_fit_refuses_what_it_cannot_train(source: Source) -> None:
    with pytest.raises(UsageError, match=r"expected a class, got an instance. Pass Plain, not"):
        vp.fit(Plain(), source.file)  # type: ignore[arg-type]
    with pytest.raises(UsageError, match="dbsnet: has its own recipes. Run: vsodpipe train"):
        vp.fit("dbsnet", source.file)
    for words, wrong in {
        "source: expected a manifest.*got \\[\\]": {"source": []},
        "validation: expected a manifest": {"validation": 3},
        "has no split val, only": {"validation": source.file},
        "cannot run the transform": {
            "source": vp.VideoDataset(source.file, "train", transform=dict)
        },
        "frames_per_clip = 2": {"source": vp.VideoDataset(source.file, "train", frames_per_clip=2)},
        "source: expected a manifest": {"source": None},
        "lr: expected a number above 0, got 'a'": {"lr": "a"},
        "size: expected": {"size": 32},
        "epochs: expected": {"epochs": 0},
        "settings: expected strings": {"settings": 5},
        "loss: expected a function": {"loss": 3},
        "threads: expected": {"threads": -1},
    }.items():
        with pytest.raises(UsageError, match=words):
            vp.fit(Plain, **{"source": source.file, **wrong})  # type: ignore[arg-type]
    with pytest.raises(UsageError, match="name: expected a network's name or its file"):
        vp.create_model(Plain)  # type: ignore[arg-type]


@pytest.mark.slow
def test_fit_takes_stores_and_datasets(source: Source, tmp_path: Path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    store = tmp_path / "alone.zarr"
    pack_train(source, store)
    small = {"epochs": 1, "batch_size": 2, "quiet": True, "device": "cpu"}
    saved = checkpoint.read(vp.fit(Plain, store, run="store", size=(32, 32), **small), "Plain")
    assert "TINY_train" in saved.provenance["stores"]

    training = vp.VideoDataset(store, videos=["ball"], size=(16, 24), step_between_clips=2)
    assert repr(training).startswith("<VideoDataset TINY_train: 3 frames from 1 video, with img")
    validation = [vp.VideoDataset(store, videos=["cube"]), vp.VideoDataset(source.file, "test")]
    saved = checkpoint.read(vp.fit(Plain, training, validation=validation, **small), "Plain")
    assert "TINY_test is test data but serves as val" in capsys.readouterr().err
    assert saved.stage.data.size == (16, 24) and saved.stage.data.anchor_stride == {"TINY_train": 2}
    chosen_on = saved.provenance["best_chosen_on"]["train"]
    assert chosen_on == {"TINY_train_val": ["cube"], "TINY_test": ["dice"]}
    assert vp.VideoDataset(saved.provenance["manifest"], "train").videos == ["TINY_train/ball"]


@pytest.mark.slow
def test_two_processes_fit_as_one(source: Source, tmp_path: Path, forks: Zygote) -> None:
    """A class in a program that is started twice."""
    program = (
        "import sys, mine, vsodpipe as vp\n"
        "vp.fit(mine.TwoStream, sys.argv[1], run=sys.argv[2], size=(32, 32), epochs=1,\n"
        "       batch_size=4, device='cpu', settings=['steps_per_epoch=2'])\n"
    )
    for name, number in {"one": 1, "two": 2}.items():
        for rank in forks.ranks(number, source.file, name, code=program, cwd=tmp_path):
            assert rank.code == 0, rank.err
    one, two = (
        [
            json.loads(row)["loss"]
            for row in (tmp_path / run / "events.jsonl").read_text().splitlines()
        ]
        for run in ("one", "two")
    )
    # dropout differs, as each process draws for its part of the batch
    assert len(one) == len(two) == 2 and two == pytest.approx(one, abs=0.1)


@pytest.mark.parametrize("bias", [9, -9])
def test_a_training_without_validation_ends_with_j_on_its_frames(
    vsodpipe: Run, source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bias: int
) -> None:
    """A network that predicts all foreground has the share of foreground as its J."""
    (tmp_path / "mine.py").write_text(NET.format(extra="").replace("[:-3])", f"[:-3]) + {bias}"))
    monkeypatch.setattr(learning_check, "MIN_LEARNED_J", 0.01)
    words = ("train", "mine.py", "--manifest", str(source.file), *SMALL[:2], "--set", "epochs=1")
    code, _, err = vsodpipe(*words)
    j = float(re.search(r"J on 8 training frames: ([0-9.]+)\. This is no validation", err)[1])
    assert code == 0 and (0.01 < j < 0.5 if bias > 0 else j == 0)
    assert ("--set min_steps=400 --set optim.lr=0.001" in err) == (bias < 0)


def test_a_training_succeeds_if_its_j_cannot_be_measured(
    vsodpipe: Run, source: Source, tmp_path: Path
) -> None:
    only_trains = NET.replace(
        "        x = ", "        assert self.training, 'no eval'\n        x = "
    )
    (tmp_path / "mine.py").write_text(only_trains.format(extra=""))
    words = ("train", "mine.py", "--manifest", str(source.file), *SMALL[:2], "--set", "epochs=1")
    code, _, err = vsodpipe(*words)
    assert code == 0 and "J on training frames is not measured: no eval." in err, err
