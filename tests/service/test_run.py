"""`vsodpipe run` as a job of the server."""

from pathlib import Path

import pytest

from vsodpipe.errors import UsageError
from vsodpipe.service.jobs import requests
from vsodpipe.service.server.settings import Settings


def test_a_comparison_uses_the_folders_of_the_server(tmp_path: Path) -> None:
    settings = Settings(
        data=tmp_path / "datasets", runs=tmp_path / "runs", manifests=tmp_path / "manifests"
    )
    arguments = {"name": "davis", "with": ["duts"], "network": ["ianet"], "device": "cpu"}
    words = requests.build_command_line(
        {"id": 1, "created": 0, "kind": "run", "arguments": arguments}, settings
    )
    assert {f"--out={settings.runs / 'davis'}", f"--manifests={settings.manifests}"} <= set(words)
    assert "--with=duts" in words and words[-2:] == ["--", "davis"]
    locks = requests.validate_request("run", arguments, settings).locks
    assert locks == {"davis": True, "duts": True, "device cpu": True}
    for refused in ({"network": ["mine.py"]}, {"out": "/elsewhere"}, {"manifests": "mine"}):
        with pytest.raises(UsageError):
            requests.validate_request("run", {"name": "davis", **refused}, settings)
