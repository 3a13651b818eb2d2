"""Mistyped names are refused before torch loads, and correct ones never are."""

import subprocess
import sys

import pytest

from vsodpipe import models
from vsodpipe.models import outline, recipe
from vsodpipe.models.recipe_toml import list_assignments

TYPOS = {
    "train dbsnt --manifest m": "dbsnet",
    "train dbsnet --manifest m --stage fintune": "finetune",
    "train a2s-v2 --manifest m --set epohcs=1": "epochs",
    "train a2s-v2 --manifest m --stage debgu": "debug",
    "recipe dbsnet --set dim=8": "network.dim",
    "test ianat --checkpoint run --manifest m": "ianet",
    "run davis --set optim.lrr=1": "optim.lr",
    "pack clips --for dpa --stage cpo": "cpu",
}


@pytest.mark.parametrize("name", list(filter(outline.has_outline, models.list_built_in())))
def test_the_outline_agrees_with_the_imported_network(name):
    stages = models.stages(name)
    options = recipe.to_dict(stages["debug"].network)
    assert outline.list_stages(name) == list(stages)
    assert outline.list_options(name) == list(options)
    outline.check_names(name, list(stages), list_assignments({"network": options}))


@pytest.mark.parametrize("line", ["recipe a2s-v2", "test a2s-v2 --checkpoint run --manifest m"])
def test_a_chain_is_no_typo_and_names_its_networks(vsodpipe, line):
    code, _, err = vsodpipe(*line.split())
    assert code == 2 and "unknown" not in err and "cornet or midnet" in err


@pytest.mark.slow
def test_typos_load_no_torch_and_networks_no_torchvision():
    code = f"""
import contextlib, sys
from vsodpipe.cli.main import main
for line in {list(TYPOS)}:
    sys.argv = ["vsodpipe", *line.split()]
    with contextlib.suppress(SystemExit):
        main()
print("torch" in sys.modules)
import vsodpipe.train.job, vsodpipe.predict.job
from vsodpipe import models
for name in models.list_built_in():
    models.load(name)
print("torchvision" in sys.modules, "timm" in sys.modules)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["False"] * 3
    for line, meant in zip(done.stderr.splitlines(), TYPOS.values(), strict=True):
        assert f"Did you mean {meant}?" in line
