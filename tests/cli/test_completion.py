"""Shell completion: its suggestions, fast imports, and the installation for bash."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import get_args

import pytest
import typer
from torchvision.models.optical_flow import Raft_Large_Weights, Raft_Small_Weights
from typer._completion_classes import BashComplete

from vsodpipe import flows, models
from vsodpipe.__main__ import app
from vsodpipe.cli import choices
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.flows import flow_options
from vsodpipe.flows.engines import dis
from vsodpipe.flows.engines.raft import engine as raft_engine
from vsodpipe.manifest.layouts import table as layouts_table
from vsodpipe.manifest.source import Source
from vsodpipe.predict import crf
from vsodpipe.score import protocols
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.store import schema as store_schema
from vsodpipe.store import settings as pack_settings
from vsodpipe.train import logs

Run = Callable[..., tuple[int, str, str]]
BINARY = Path(sys.executable).with_name("vsodpipe")


def offered(*typed: str) -> list[str]:
    """Return the suggestions for the last word of `vsodpipe TYPED...`."""
    shell = BashComplete(typer.main.get_command(app), {}, "vsodpipe", "_VSODPIPE_COMPLETE")
    return [item.value for item in shell.get_completions(list(typed[:-1]), typed[-1])]


def test_choices_equal_those_in_the_code() -> None:
    """The command line repeats these words, because importing their modules takes too long."""
    assert offered("train", "") == [*models.names(), "a2s-v2"]
    for name in models.names():
        assert offered("train", name, "--stage", "") == list(models.stages(name))
    for engine, records in (("raft_large", Raft_Large_Weights), ("raft_small", Raft_Small_Weights)):
        assert offered("flow", "--engine", engine, "--weights", "") == [r.name for r in records]
    assert offered("flow", "--engine", "") == list(flows.names())
    assert offered("eval", "--metric", "") == list(METRICS)
    for choice, known in (
        (choices.Direction, flows.DIRECTIONS),
        (choices.Tail, get_args(flow_options.Tail)),
        (choices.Preset, dis.PRESETS),
        (choices.Precision, tuple(raft_engine.PRECISIONS)),
        (choices.Container, get_args(pack_settings.Container)),
        (choices.Compression, store_schema.COMPRESSIONS),
        (choices.StoredFlow, pack_settings.FLOW_WORDS.values()),
        (choices.Layout, layouts_table.LAYOUTS),
        (choices.Crf, crf.PARAMETERS),
        (choices.MasksAs, (*mask_survey.CHOICES, mask_survey.DETECTED)),
        (choices.Protocol, protocols.PROTOCOLS),
        (choices.Frames, get_args(protocols.Frames)),
    ):
        assert get_args(choice) == tuple(known)
    assert {*choices.FlowFormat} == {*map(flow_options.get_display_name, flow_options.FLOW_FORMATS)}
    assert {*choices.Log} == {*logs.KINDS}
    assert offered("flow", "--tail", "b") == ["backward"]
    assert offered("flow", "--format", "v") == ["vectors"]


def test_data_sets_cards_and_stores(data_root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(data_root.parent)
    (data_root / "TINY_train.zarr").mkdir()
    (data_root / "cards").mkdir()
    (data_root / "cards" / "mine.toml").write_text("")
    assert offered("flow", "") == ["TINY_test", "TINY_train"]
    assert offered("flow", "TINY_test", "TINY_tr") == ["TINY_train"]
    assert offered("store", "") == ["datasets/TINY_train.zarr"]
    assert {"davis", "mine"} <= set(offered("import", ""))
    assert offered("datasets", "TINY") == ["TINY_test", "TINY_train"]
    assert offered("flow", "--data", "elsewhere", "") == [], "a missing folder gives no message"
    assert offered("datasets", "--data", "elsewhere", "davs") == ["davsod"]


def test_completion_depends_on_earlier_words(source: Source) -> None:
    assert offered("train", "smcf", "--stage", "pre") == ["pretrain_rgb", "pretrain_flow"]
    assert offered("train", "a2s-v2", "--stage", "") == ["msra", "debug"]
    assert offered("recipe", "bogus", "--stage", "") == []
    found = offered("test", "dbsnet", "--manifest", str(source.file), "--dataset", "")
    assert found == [split["dataset"] for split in json.loads(source.file.read_text())["datasets"]]
    source.file.write_text("{")
    assert offered("test", "dbsnet", "--manifest", str(source.file), "--dataset", "") == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "typed", [("flow", ""), ("train", "a2s", "--stage", ""), ("eval", "--protocol", "")]
)
def test_completion_imports_nothing_heavy(typed: tuple[str, ...], data_root: Path) -> None:
    code = (
        "import sys; from vsodpipe.__main__ import main\n"
        "sys.argv[0] = 'vsodpipe'\n"
        "try: main()\n"
        "except SystemExit: pass\n"
        "print([m for m in ('torch', 'cv2', 'zarr', 'dask') if m in sys.modules])"
    )
    done = _complete([sys.executable, "-c", code], typed, data_root.parent)
    *words, heavy = done.stdout.splitlines()
    assert words and heavy == "[]" and done.stderr == ""


@pytest.mark.slow
def test_in_bash(data_root: Path, tmp_path: Path) -> None:
    """Install the script and complete a word with it."""
    code = (
        "vsodpipe --install-completion || exit\n"
        "source $HOME/.bashrc\n"
        "COMP_WORDS=(vsodpipe flow TINY_te); COMP_CWORD=2; _vsodpipe_completion vsodpipe\n"
        'echo "offered: ${COMPREPLY[*]}"\n'
    )
    path = f"{BINARY.parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "--norc", "-c", code],
        env={**os.environ, "PATH": path, "HOME": str(tmp_path)},
        cwd=data_root.parent,
        capture_output=True,
        text=True,
    )
    assert done.stdout.splitlines()[-1] == "offered: TINY_test", done.stdout + done.stderr
    assert "bash completion installed" in done.stdout and done.stderr == ""


def _complete(
    command: list[str], typed: tuple[str, ...], folder: Path
) -> subprocess.CompletedProcess[str]:
    protocol = {
        "_VSODPIPE_COMPLETE": "complete_bash",
        "COMP_WORDS": "\n".join(("vsodpipe", *typed)),
        "COMP_CWORD": str(len(typed)),
    }
    environment = {**os.environ, **protocol}
    return subprocess.run(command, env=environment, cwd=folder, capture_output=True, text=True)
