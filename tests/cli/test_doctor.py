"""`vsodpipe doctor` lists installed and missing parts, and never fails."""

import json
import sys
import tomllib
from collections.abc import Callable

import pytest
import torch
from packaging.requirements import Requirement

from helpers import ROOT
from vsodpipe.runtime import doctor

Run = Callable[..., tuple[int, str, str]]


def test_everything_is_listed(vsodpipe: Run) -> None:
    code, out, err = vsodpipe("doctor", "--json")
    assert code == 0 and err == ""
    found = {row["name"]: row for row in json.loads(out)["findings"]}
    assert found["python"]["found"].startswith(sys.version.split()[0])
    assert "cores" in found["CPU"]["found"] and found["CUDA"]["fine"] and found["h5py"]["fine"]
    assert set(doctor.EXTRAS) <= set(found)


def test_broken_parts_are_listed(vsodpipe: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken() -> int:
        raise RuntimeError("no \x1b driver")

    monkeypatch.setattr(torch.cuda, "device_count", broken)
    monkeypatch.setattr(doctor, "find_spec", lambda name: None)
    monkeypatch.setattr(doctor, "PACKAGES", ("no-such-package",))
    code, out, _ = vsodpipe("doctor")
    words = " ".join(out.split())
    assert code == 0 and "no \\x1b driver" in words and "pip install no-such-package" in words
    assert "matplotlib missing, needed for: eval --curves" in words
    assert "pip install 'vsodpipe[plots]'" in words


def test_extras_equal_those_of_the_package() -> None:
    with open(ROOT / "pyproject.toml", "rb") as file:
        known = tomllib.load(file)["project"]["optional-dependencies"]
    assert doctor.EXTRAS.keys() == known.keys() - {"docs", "test"}
    for extra, (modules, _) in doctor.EXTRAS.items():
        assert set(modules) == {Requirement(needed).name for needed in known[extra]}


def test_speed_ups_are_not_missing(monkeypatch):
    monkeypatch.setattr(doctor, "find_spec", lambda name: None if name in absent else name)
    absent = {"uvloop", "httptools"}
    assert all(finding.fine for finding in doctor.check_environment() if finding.group == "extras")
    absent.add("uvicorn")
    (serve,) = (finding for finding in doctor.check_environment() if finding.name == "serve")
    assert not serve.fine and serve.found.startswith("uvicorn missing")
