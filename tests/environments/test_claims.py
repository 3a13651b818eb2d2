"""README, pyproject.toml and CI name the same Pythons, and CI leaves out no test."""

import re
import subprocess
import sys
import tomllib

import yaml

from helpers import ROOT

SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
SCRIPT = (ROOT / ".ci" / "run").read_text(encoding="utf-8")
WORKFLOW = yaml.safe_load((ROOT / ".github/workflows/tests.yml").read_text(encoding="utf-8"))
JOBS = WORKFLOW["jobs"]["linux"]["strategy"]["matrix"]["include"]


def test_every_supported_python_is_tested():
    project = SETTINGS["project"]
    versions = re.findall(r"Python :: (3\.\d+)", " ".join(project["classifiers"]))
    oldest, *_, newest = versions
    assert project["requires-python"] == f">={oldest}"
    assert f"OLDEST_PYTHON={oldest}\nNEWEST_PYTHON={newest}\n" in SCRIPT
    assert [job["python"] for job in JOBS if job["part"] == "default"] == versions
    assert f"Python {oldest} to {newest}" in (ROOT / "README.md").read_text(encoding="utf-8")


def test_every_marker_has_a_part_and_every_part_a_job():
    for marker in SETTINGS["tool"]["pytest"]["ini_options"]["markers"]:
        assert f"pytest -m {marker.partition(':')[0]} " in SCRIPT
    parts = re.search(r"(?m)^PARTS=\((.*)\)", SCRIPT)[1].split()
    assert set(parts) == {job["part"] for job in JOBS}


def test_the_oldest_environment_pins_every_dependency():
    program = [sys.executable, ROOT / "tests/environments/lower_bounds.py"]
    pins = subprocess.check_output(program, text=True).splitlines()
    assert all(re.match(r"[\w-]+==[\d.]+(;|$)", pin) for pin in pins)
    assert len(pins) > len(SETTINGS["project"]["dependencies"])
