import shlex

import pytest


@pytest.fixture(autouse=True)
def work_in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def run(vsodpipe):
    """Run a command line, check its exit code, and return all that it has printed."""

    def run_line(line: str, code: int = 0) -> str:
        actual, out, err = vsodpipe(*shlex.split(line))
        assert actual == code, f"{line}: {out}{err}"
        return out + err

    return run_line
