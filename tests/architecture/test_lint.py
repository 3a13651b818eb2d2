"""Source and tests pass ruff, and only the command line prints."""

import ast
import subprocess
import sys

import pytest

from helpers import ROOT
from helpers.package import nodes, sources


@pytest.mark.checkout
def test_ruff_is_clean() -> None:
    for command in (["check"], ["format", "--check"]):
        call = [sys.executable, "-m", "ruff", *command, "--no-cache", str(ROOT)]
        done = subprocess.run(call, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout


@pytest.mark.checkout
def test_pre_commit_uses_the_pinned_ruff() -> None:
    pins = (ROOT / "constraints.txt").read_text(encoding="utf-8").splitlines()
    (ruff,) = (pin for pin in pins if pin.startswith("ruff=="))
    assert f"[{ruff}]" in (ROOT / ".pre-commit-config.yaml").read_text(encoding="utf-8")


@pytest.mark.checkout
def test_only_the_command_line_prints():
    for file in sources().values():
        calls = [node.func for node in nodes(file) if isinstance(node, ast.Call)]
        has_print = any(isinstance(call, ast.Name) and call.id == "print" for call in calls)
        assert file.stem in ("__main__", "main", "progress", "schema") or not has_print, file
