"""benchmarks/gpu_training.py is for machines that the tests rarely see, so it must run at once."""

import importlib
import sys

import pytest

from helpers import ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits the cores of a thread"),
]


def test_a_row_that_fails_does_not_stop_the_others(monkeypatch, capsys):
    monkeypatch.syspath_prepend(ROOT / "benchmarks")
    benchmark = importlib.import_module("gpu_training")
    check_logits = benchmark.check_logits

    def refuse_ianet(name, device):
        if name == "ianet":
            raise ValueError("other logits")
        check_logits(name, device)

    monkeypatch.setattr(benchmark, "check_logits", refuse_ianet)
    monkeypatch.setattr(benchmark, "failed", [])
    words = ["--device", "cpu", "--small", "--networks", "ianet", "dpa"]
    monkeypatch.setattr(sys, "argv", ["gpu_training.py", *words])
    with pytest.raises(SystemExit, match="no figures for ianet$"):
        benchmark.main()
    rows = capsys.readouterr().out.strip().splitlines()
    assert [row.count("|") for row in rows] == 4 * [9]
    assert "other logits" in rows[2]
    name, batch, *figures = (cell.strip(" %") for cell in rows[3].strip("|").split("|"))
    assert (name, batch) == ("dpa, debug", "2") and min(map(float, figures[:3])) > 0
