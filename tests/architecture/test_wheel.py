"""The wheel has the files of the package, which pass the type check."""

import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from helpers import ROOT
from helpers.package import FOLDERS

WHEEL_SUFFIXES = (".py", ".pyi", ".toml", ".pt", ".sql", ".typed", ".html", ".css", ".js", ".webp")


def tracked() -> list[str]:
    listed = ["git", "-C", str(ROOT), "ls-files", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(listed, capture_output=True, text=True, check=True).stdout.split()
    return [name for name in names if (ROOT / name).exists()]


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel, built from a copy of what `.dockerignore` lets into an image."""
    folder = tmp_path_factory.mktemp("wheel")
    rules = (ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines()
    admitted = [rule[1:] for rule in rules if rule.startswith("!")]
    for name in (name for name in tracked() if any(map(Path(name).is_relative_to, admitted))):
        (folder / "tree" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / "tree" / name, follow_symlinks=False)
    build = [sys.executable, "-m", "build", "--no-isolation", "--wheel", "--outdir", str(folder)]
    subprocess.run([*build, str(folder / "tree")], check=True, capture_output=True)
    (built,) = folder.glob("*.whl")
    return built


@pytest.mark.checkout
def test_wheel_has_exactly_the_files_of_the_packages(wheel: Path) -> None:
    expected = {
        f"{package.replace('.', '/')}/{Path(name).relative_to(folder).as_posix()}"
        for package, folder in FOLDERS.items()
        for name in tracked()
        if Path(name).is_relative_to(folder) and Path(name).suffix in WHEEL_SUFFIXES
    }
    with zipfile.ZipFile(wheel) as archive:
        held = {name for name in archive.namelist() if ".dist-info/" not in name}
    assert held == expected


@pytest.mark.checkout
def test_types_of_the_checkout() -> None:
    done = subprocess.run([sys.executable, "-m", "mypy"], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
