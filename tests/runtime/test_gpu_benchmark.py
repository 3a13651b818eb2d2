"""benchmarks/gpu.py is for machines that the tests rarely see: it has to run when there is one."""

import importlib
import sys
from pathlib import Path
from types import ModuleType

import pytest

from helpers import ROOT
from vsodpipe import models
from vsodpipe.runtime import torch_precision
from vsodpipe.train import stage_data as train_data


@pytest.fixture
def benchmark(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    monkeypatch.syspath_prepend(ROOT / "benchmarks")
    module = importlib.import_module("gpu")
    monkeypatch.setattr(module, "ENGINES", ("raft_small",))
    monkeypatch.setattr(module, "PREDICTORS", (("motion", "dis"),))
    monkeypatch.setattr(module, "unequal", [])
    return module


@pytest.mark.slow
def test_it_fills_its_tables(
    benchmark: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """With one engine and one network: all of them take half a minute."""
    monkeypatch.setattr(models, "names", lambda: ["motion"])
    monkeypatch.setattr(sys, "argv", ["gpu.py", "--device", "cpu", "--small"])
    benchmark.main()
    title, *tables = capsys.readouterr().out.strip().split("\n\n")
    assert title.startswith("cpu, ")
    sizes = [(len(rows), {row.count("|") for row in rows}) for rows in map(str.splitlines, tables)]
    flow_rows = 4 if torch_precision.has_cpu_bf16() else 3  # a header, and each precision
    assert sizes == [(flow_rows, {6}), (3, {5}), (5, {5}), (3, {4}), (3, {5}), (4, {3})]
    assert "| motion, dis | 1.0000 |" in tables[3]
    assert "| raft_small, 2 x 128x136 |" in tables[1]
    assert "| motion, debug | 2 |" in tables[4]


@pytest.mark.slow
def test_every_network_can_train_on_its_clips(benchmark: ModuleType, tmp_path: Path) -> None:
    source = benchmark.write_dataset(tmp_path, small=True)
    for name in models.names():
        for small in (True, False):
            found = train_data.select_data(benchmark.choose_stage(name, small), source)
            assert found.datasets == (benchmark.SPLIT,)


@pytest.mark.slow
def test_other_results_than_on_the_cpu_are_said(
    benchmark: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(benchmark, "is_same_flow", lambda *_: False)
    benchmark.print_flow_table("cpu", small=True)
    assert "| raft_small | differs from the CPU's flow |" in capsys.readouterr().out
    assert benchmark.unequal == ["raft_small"]
