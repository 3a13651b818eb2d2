"""`test`, `eval` and `report` take the network and the manifest from a run."""

from pathlib import Path

import pytest
from sequences.shell import refuse, succeed

import vsodpipe as vp
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.errors import UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.score.run_inputs import find_training_manifest
from vsodpipe.service.jobs.requests import validate_request
from vsodpipe.service.server.settings import Settings

NETWORK = """import torch
class Net(torch.nn.Conv2d):
    def __init__(self): super().__init__(3, 1, 3, padding=1)
    def forward(self, img): return super().forward(img)
"""


def test_the_next_steps_of_a_run_name_no_manifest(vsodpipe, monkeypatch):
    Path("net.py").write_text(NETWORK)
    for seed, split in enumerate(("train", "test")):
        write_file(f"{split}/v{seed}.mp4", render_shot(seed, 3))
        write_masks(f"{split}_masks/v{seed}", range(3), (48, 64))
        succeed(f"import --own toy_{split} {split} --masks {split}_masks")
    succeed("manifest")
    train = "train net.py --manifest manifests/toy.json --set epochs=1 --set data.size=[16,16]"
    # The run is named like its dataset, but is no folder of that dataset's maps.
    _, _, said = vsodpipe(*train.split(), "--run", "runs/toy")
    assert said.endswith("Next: vsodpipe test runs/toy --network net.py\n")
    _, _, said = vsodpipe("test", "runs/toy", "--network", "net.py")
    assert said.endswith("Next: vsodpipe eval runs/toy\n")

    named = vp.commands.eval("runs/toy/maps", manifest="manifests/toy.json")
    assert vp.commands.eval("runs/toy") == vp.commands.eval("runs/toy/maps") == named
    monkeypatch.chdir("runs")
    scores = vp.commands.eval("toy")["methods"]["toy"]["datasets"]["toy_test"]
    assert scores["total"] == named["methods"]["toy"]["datasets"]["toy_test"]["total"]

    # Another project has a manifest of the same name.
    write_bytes(Path("../other/manifests/toy.json"), b"{}")
    monkeypatch.chdir("../other")
    elsewhere = vp.commands.eval("../runs/toy")["methods"]["toy"]["datasets"]["toy_test"]
    assert elsewhere["total"] == scores["total"]
    monkeypatch.chdir("..")
    succeed(f"{train} --run other/run")
    assert Path(find_training_manifest(Path("other/run"))).samefile("manifests/toy.json")


def test_what_is_no_run_needs_the_options(vsodpipe):
    Path("maps").mkdir()
    assert "Name the data with --manifest" in refuse("eval maps").error
    assert "dbsnet: no such run folder" in refuse("test dbsnet").error


def test_a_server_takes_the_manifest_only_from_its_own_runs(tmp_path):
    settings = Settings(*(tmp_path / name for name in ("datasets", "runs", "manifests")))
    request = validate_request("test", {"model": "runs/a"}, settings)
    assert request.values == {"checkpoint": str(settings.runs / "a")}
    for kind, arguments in [
        ("test", {"checkpoint": "datasets/uploaded"}),
        ("eval", {"folders": ["datasets/uploaded"]}),
        ("report", {"places": ["datasets/uploaded"]}),
    ]:
        validate_request(kind, {**arguments, "manifest": "a.json"}, settings)
        with pytest.raises(UsageError, match="is not inside the folder runs"):
            validate_request(kind, arguments, settings)
