"""benchmarks/gpu.py is for machines that the tests rarely see: it has to run when there is one."""

import importlib
import sys

import pytest
import torch

from helpers import ROOT
from helpers.raft_clips import network

pytestmark = pytest.mark.slow


@pytest.fixture
def benchmark(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "benchmarks")
    module = importlib.import_module("gpu")
    monkeypatch.setattr(module, "failed_rows", [])
    return module


def run_tables(benchmark, monkeypatch, *words):
    monkeypatch.setattr(sys, "argv", ["gpu.py", *map(str, words), "--device", "cpu", "--small"])
    benchmark.main()


@pytest.mark.parametrize(
    ("table", "rows", "columns"),
    [("flow", 4, 4), ("pairs", 1, 4), ("jobs", 5, 4), ("inference", 2, 3)],
)
def test_a_table_is_filled_alone(benchmark, monkeypatch, capsys, table, rows, columns):
    run_tables(benchmark, monkeypatch, table)
    title, printed = capsys.readouterr().out.strip().split("\n\n")
    assert title.startswith("cpu, ")
    assert [row.count("|") for row in printed.splitlines()] == [columns + 1] * (2 + rows)


def test_the_precisions_are_compared_on_given_frames(benchmark, monkeypatch, capsys, tmp_path):
    (tmp_path / "videos/clip").mkdir(parents=True)
    frames = benchmark.to_arrays(benchmark.make_clip(2, (130, 140), "cpu"))
    for number, frame in enumerate(frames):
        (tmp_path / f"videos/clip/{number}.png").write_bytes(benchmark.images.encode_png(frame))
    torch.save(network("raft_small").state_dict(), tmp_path / "raft.pth")
    inputs = ("--weights", tmp_path / "raft.pth", "--videos", tmp_path / "videos")
    run_tables(benchmark, monkeypatch, "precision", *inputs)
    rows = [row.split(" | ") for row in capsys.readouterr().out.splitlines()[4:]]
    errors = {row[0].removeprefix("| "): float(row[1]) for row in rows}
    assert errors["fp32, vsodpipe"] < 1e-5 < errors["bf16, vsodpipe"] < 0.1


def test_a_failed_training_fails_the_benchmark(benchmark, monkeypatch):
    training = benchmark.gpu_training
    monkeypatch.setattr(training, "failed", [])
    monkeypatch.setattr(training, "print_training_table", lambda *_: training.failed.append("dpa"))
    with pytest.raises(SystemExit, match="^failed: dpa$"):
        run_tables(benchmark, monkeypatch, "training")


def test_a_wrong_row_is_named_and_stops_no_other(benchmark, monkeypatch, capsys):
    monkeypatch.setattr(benchmark, "prepare_estimator", lambda *_: lambda: [torch.zeros(1)])
    with pytest.raises(SystemExit, match="^failed: tiny, fp32, vsodpipe$"):
        run_tables(benchmark, monkeypatch, "flow")
    rows = capsys.readouterr().out.splitlines()[4:]
    assert ["differs from torchvision" in row for row in rows] == [True, False, False, False]
