"""An empty working folder for each test, on a machine without a GPU."""

from pathlib import Path

import pytest

from vsodpipe.runtime import hints


@pytest.fixture(autouse=True)
def working_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    monkeypatch.setattr(hints, "has_gpu", lambda: False)  # or the advice would download RAFT
