"""Proposed commands end within minutes on a machine without a GPU."""

from pathlib import Path

import pytest

from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.runtime import hints


def test_without_a_gpu(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(hints, "has_gpu", lambda: False)
    assert hints.suggest_options("flow") == ("--engine", "dis")
    assert hints.suggest_options("train") == hints.suggest_options("eval") == ()
    (tmp_path / "A").mkdir()
    assert (
        "flow A --data" in (remedy := format_flow_remedy("A", tmp_path))
        and "--engine dis" in remedy
    )
    monkeypatch.setattr(hints, "has_gpu", lambda: True)
    assert hints.suggest_options("flow") == () and "--engine" not in format_flow_remedy(
        "A", tmp_path
    )
