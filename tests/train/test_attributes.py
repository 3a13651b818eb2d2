"""A network that asks for an attribute is told that training passes none."""

import sys
from pathlib import Path

import pytest

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.errors import UsageError

NETWORK = """
from torch import nn

class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)

    def forward(self, img{argument}):
        return self.head(img)

{function}
"""
EXPLANATION = "label is an attribute of TINY_train, and train and fit pass no attributes"
EXAMPLE = "examples/classify_clips.py"
SETTINGS = {"data.size": [16, 16], "steps_per_epoch": 1, "batch": 2}
OBJECTIVE = "def objective(network, sample, stage, epoch{}): return network(sample[{!r}]).mean()"


@pytest.fixture
def train(vsodpipe, data_root, monkeypatch):
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    (data_root / "TINY_train/attributes.csv").write_text("video,label\nball,0\ncube,1\n")

    def run(argument="", function=""):
        Path("net.py").write_text(NETWORK.format(argument=argument, function=function))
        settings = [word for item in SETTINGS.items() for word in ("--set", "{}={}".format(*item))]
        words = ("train", "net.py", "--manifest", "TINY_train", "--set", "epochs=1", *settings)
        code, _, err = vsodpipe(*words)
        return code, " ".join(err.split())

    return run


@pytest.mark.parametrize(
    "parts",
    [
        {"argument": ", label"},
        {"function": "def loss(logits, gt, label): pass"},
        {"function": "def loss(logits, gt, has_label): pass"},
        {"function": OBJECTIVE.format(", label", "img")},
        {"function": OBJECTIVE.format("", "label")},
        {"function": OBJECTIVE.format("", "has_label")},
        {"function": "def augment_batch(sample, stage): sample['label']"},
        {"function": "def count_loss_terms(batch): batch['label']"},
        pytest.param(
            {"function": "def sample_transform(sample): sample['label']"}, marks=pytest.mark.slow
        ),
    ],
)
def test_train_refuses_an_attribute(train, parts):
    code, err = train(**parts)
    assert code == 2 and EXPLANATION in err and EXAMPLE in err and "--map" not in err, err


@pytest.mark.parametrize(
    "parts",
    [
        {"argument": ", label=None"},
        {"function": "def loss(logits, gt, label=None): return logits.mean()"},
        {"function": OBJECTIVE.format(", label=None", "img")},
    ],
)
def test_an_argument_with_a_default_is_refused_too(train, parts):
    code, err = train(**parts)
    assert code == 2 and EXPLANATION in err, err


def test_other_names_keep_their_errors(train):
    assert "Add it with --map edge=FOLDER" in train(argument=", edge")[1]
    assert "KeyError: 'edge'" in train(function=OBJECTIVE.format("", "edge"))[1]


def test_fit_refuses_an_attribute(train):
    names = {}
    exec(NETWORK.format(argument=", label", function=""), names)
    with pytest.raises(UsageError, match=EXPLANATION):
        vp.fit(names["Net"], "TINY_train", epochs=1, settings=SETTINGS)
    assert (Path(__file__).parents[2] / EXAMPLE).is_file()
