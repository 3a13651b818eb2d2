"""Dependencies: declared, used, with minimum versions, compatible, and with listed licences."""

import ast
import importlib.metadata
import re
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from helpers import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
REQUIRED = [Requirement(text) for text in PROJECT["dependencies"]]
EXTRAS = {
    name: [Requirement(text) for text in texts]
    for name, texts in PROJECT["optional-dependencies"].items()
}
IMPORT_NAMES = {
    "google-crc32c": "google_crc32c",
    "huggingface-hub": "huggingface_hub",
    "opencv-python-headless": "cv2",
    "pillow": "PIL",
    "pyyaml": "yaml",
}
"""Import names that differ from the package name."""
UNTESTED = {"mlflow", "playwright", "supervision", "wandb"}
"""Optional packages that may be missing in the tested set; their tests are skipped then."""


def imported() -> set[str]:
    """Return the packages that the code imports, at the top of a file or in a function."""
    found = set()
    for folder in ("pipeline", "flows", "models"):
        for file in (ROOT / folder).rglob("*.py"):
            for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
                if isinstance(node, ast.Import):
                    found |= {alias.name.split(".")[0] for alias in node.names}
                elif isinstance(node, ast.ImportFrom) and node.module:
                    found.add(node.module.split(".")[0])
    return found - sys.stdlib_module_names - {"vsodpipe"}


def names(requirements: list[Requirement]) -> set[str]:
    """Return the import names of packages."""
    return {IMPORT_NAMES.get(each.name, each.name.replace("-", "_")) for each in requirements}


def constraints() -> dict[str, str]:
    """Return package -> version of the tested set."""
    lines = (ROOT / "constraints.txt").read_text(encoding="utf-8").splitlines()
    pairs = [line.split("==") for line in lines if line and not line.startswith("#")]
    return {name: version for name, version in pairs}


@pytest.mark.slow
def test_every_dependency_is_used_and_every_import_declared() -> None:
    lazy = {"dask": "distributed"}  # installed by `dask[distributed]`
    needed = names(REQUIRED)
    found = imported()
    optional = names([each for several in EXTRAS.values() for each in several])
    used = found | {package for package, other in lazy.items() if other in found}
    assert needed <= used, f"declared and not used: {needed - used}"
    undeclared = found - needed - optional - set(lazy.values()) - {"triton"}  # comes with torch
    assert not undeclared, f"used and not declared: {undeclared}"


@pytest.mark.parametrize("requirement", REQUIRED, ids=str)
def test_only_typer_has_an_upper_bound(requirement: Requirement) -> None:
    expected = {">=", "<"} if requirement.name == "typer" else {">="}
    assert {each.operator for each in requirement.specifier} == expected


def test_the_tested_versions_satisfy_the_requirements() -> None:
    held = constraints()
    assert list(held) == sorted(held) and "vsodpipe" not in held
    every = [*REQUIRED, *(each for several in EXTRAS.values() for each in several)]
    for requirement in every:
        if requirement.name in UNTESTED:
            continue
        version = held[canonicalize_name(requirement.name)]
        assert requirement.specifier.contains(version), f"{requirement}: {version}"


@pytest.mark.slow
def test_installed_packages_are_compatible() -> None:
    """Like `pip check`, but only for the dependencies of vsodpipe."""
    todo = [*REQUIRED]
    seen = set()
    while todo:
        requirement = todo.pop()
        name = canonicalize_name(requirement.name)
        found = importlib.metadata.distribution(name)
        assert requirement.specifier.contains(found.version, prereleases=True), (
            f"{requirement}: {found.version} is installed"
        )
        key = (name, *sorted(requirement.extras))
        if key in seen:
            continue
        seen.add(key)
        extras = {"", *requirement.extras}
        for text in found.requires or []:
            inner = Requirement(text)
            if inner.marker is None or any(inner.marker.evaluate({"extra": e}) for e in extras):
                todo.append(inner)
    assert len(seen) > len(REQUIRED)


def test_licences_are_listed() -> None:
    text = (ROOT / "docs/limits.md").read_text(encoding="utf-8")
    listed = set(re.findall(r"[\w-]+", text.partition("| licence |")[2]))
    every = {each.name for each in REQUIRED}
    every |= {each.name for name, several in EXTRAS.items() if name != "test" for each in several}
    assert every <= listed, f"not in docs/limits.md: {every - listed}"


def test_the_oldest_environment_pins_every_dependency():
    program = [sys.executable, ROOT / "tests/environments/lower_bounds.py"]
    pins = subprocess.check_output(program, text=True).splitlines()
    assert all(re.match(r"[\w-]+==[\d.]+(;|$)", pin) for pin in pins)
    assert len(pins) > len(REQUIRED)
