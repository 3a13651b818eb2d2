"""What README and guides show runs, as it stands there, on small data and with small networks.

Blocks below the comment `<!-- not run: REASON -->` are left out; `test_docs.py` checks at least
that their commands and options exist.
"""

import os
import shlex
import shutil
import sys
from contextlib import redirect_stdout
from pathlib import Path

import pytest

from helpers import ROOT, guides
from vsodpipe import models
from vsodpipe.__main__ import main
from vsodpipe.manifest.schema import read_manifest

PAGES = (
    *("datasets", "your_data", "flow", "manifests", "stores", "statistics", "training", "models"),
    *("cpu_stages", "own_network", "inference", "evaluation", "python", "published_code"),
)
"""Pages that begin where the README ends."""
INSTALLS = ("pip", "python3")
"""Commands that `.ci/run` takes from the README, and runs."""


def read(page: str, folder: Path, patch: pytest.MonkeyPatch) -> None:
    """Do in `folder` what a page says, block by block."""
    patch.chdir(folder)
    patch.setenv("HOME", str(folder / "home"))
    patch.delenv("VSODPIPE_DATA", raising=False)
    patch.setattr(models, "_registered", {})
    patch.syspath_prepend(folder)
    patch.setitem(sys.modules, "my_network", None)
    del sys.modules["my_network"]  # imported anew, and forgotten afterwards
    guides.small(patch)
    names = {"__name__": "__main__"}
    for block in guides.blocks((ROOT / page).read_text(encoding="utf-8")):
        place = f"{page}:{block.line}"
        if block.skipped:
            continue
        if block.file:
            Path(block.file).parent.mkdir(parents=True, exist_ok=True)
            Path(block.file).write_text(block.text + "\n", encoding="utf-8")
        elif block.language == "python":
            exec(compile(block.text, place, "exec"), names)
        elif block.language == "sh":
            for line in block.text.splitlines():
                run(line, place, patch)


def run(line: str, place: str, patch: pytest.MonkeyPatch) -> None:
    """Run a command in this process, with its output in a file if it says so."""
    words = [os.path.expanduser(word) for word in shlex.split(line, comments=True)]
    if not words or words[0] in INSTALLS:
        return
    assert words[0] == "vsodpipe", f"{place}: cannot run {words[0]}; say why above the block"
    words, target = (words[:-2], words[-1]) if words[-2] == ">" else (words, os.devnull)
    patch.setattr(sys, "argv", words)
    with open(target, "w") as output, redirect_stdout(output), pytest.raises(SystemExit) as ended:
        main()
    assert not ended.value.code, f"{place}: {line}"


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of somebody who did all that the README says. It stays where its links lead."""
    folder = tmp_path_factory.mktemp("reader")
    guides.write_material(folder)
    with pytest.MonkeyPatch.context() as patch:
        read("README.md", folder, patch)
    return folder


@pytest.mark.slow
def test_the_readme_leads_to_a_network_a_report_and_a_store(reader: Path) -> None:
    for file in ("runs/first/checkpoints/last.pt", "runs/first/maps", "datasets/clips.zarr"):
        assert (reader / file).exists(), file
    assert "DAVIS_test" in (reader / "report.html").read_text(encoding="utf-8")


@pytest.mark.slow
def test_the_tutorial_leads_from_videos_to_a_report(tmp_path, monkeypatch) -> None:
    guides.write_material(tmp_path)
    read("docs/tutorial.md", tmp_path, monkeypatch)
    report = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert "clips_val" in report and "optimistic" in report
    assert (tmp_path / "sheet.jpg").is_file() and (tmp_path / "surf.vsod.mp4").is_file()


@pytest.mark.slow
def test_the_page_on_your_own_script_runs_without_a_warning(tmp_path, monkeypatch, caplog) -> None:
    guides.write_material(tmp_path)
    read("docs/own_script.md", tmp_path, monkeypatch)
    assert read_manifest(tmp_path / "manifests/split.json").store is not None
    assert caplog.messages == []


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES)
def test_a_guide(page: str, reader: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "reader"
    shutil.copytree(reader, folder, symlinks=True)
    read(f"docs/{page}.md", folder, monkeypatch)
