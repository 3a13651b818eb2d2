"""What README and guides show runs, as it stands there, on small data and with small networks.

A page starts where the README ends; one that does not link to that also in an empty folder. It gets
only the files that its prose names.
A block fenced as `text` has lines that the commands before it print.
Blocks below the comment `<!-- not run: REASON -->` are left out; `test_docs.py` checks at least
that their commands and options exist.
"""

import io
import os
import re
import runpy
import shlex
import shutil
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import pytest

from helpers import ROOT, guides
from vsodpipe import models
from vsodpipe.__main__ import main
from vsodpipe.manifest.schema import read_manifest

TESTED_APART = ("commands", "clusters")
"""Pages with a test of their own."""
README_LINK = "(../README.md#train-on-davis)"
INSTALLS = ("pip", "python3")
"""Commands that `.ci/run` takes from the README, and runs."""


def has_commands(page: Path) -> bool:
    blocks = guides.blocks(page.read_text(encoding="utf-8"))
    return any(block.language in ("sh", "python") and not block.skipped for block in blocks)


PAGES = sorted(
    page.stem
    for page in (ROOT / "docs").glob("*.md")
    if has_commands(page) and page.stem not in TESTED_APART
)


def is_standalone(page: str) -> bool:
    """Return whether a page needs nothing of the README, and has no test of its own for that."""
    text = (ROOT / "docs" / f"{page}.md").read_text(encoding="utf-8")
    return README_LINK not in text and page not in ("tutorial", "own_script")


def read(page: str, folder: Path, patch: pytest.MonkeyPatch) -> None:
    """Do in `folder` what a page says, block by block."""
    text = (ROOT / page).read_text(encoding="utf-8")
    guides.write_material(text, folder)
    patch.chdir(folder)
    patch.setenv("HOME", str(folder / "home"))
    patch.delenv("VSODPIPE_DATA", raising=False)
    patch.setattr(models, "_registered", {})
    patch.syspath_prepend(folder)
    patch.setitem(sys.modules, "my_network", None)
    del sys.modules["my_network"]  # imported anew, and forgotten afterwards
    guides.small(patch)
    names = {"__name__": "__main__"}
    printed = ""
    for block in guides.blocks(text):
        place = f"{page}:{block.line}"
        if block.skipped:
            continue
        if block.file:
            Path(block.file).parent.mkdir(parents=True, exist_ok=True)
            Path(block.file).write_text(block.text + "\n", encoding="utf-8")
        elif block.language == "python":
            exec(compile(block.text, place, "exec"), names)
        elif block.language == "sh":
            printed = "".join(run(line, place, patch) for line in block.text.splitlines())
        elif block.language == "text":
            assert find_unprinted(block.text, printed) is None, f"{place}: got\n{printed}"


def run(line: str, place: str, patch: pytest.MonkeyPatch) -> str:
    """Run a command in this process; return what it prints, unless that goes into a file."""
    words = [os.path.expanduser(word) for word in shlex.split(line, comments=True)]
    if not words or words[0] in INSTALLS:
        return ""
    if words[0] == "python" and len(words) == 2:
        runpy.run_path(words[1], run_name="__main__")
        return ""
    assert words[0] == "vsodpipe", f"{place}: cannot run {words[0]}; say why above the block"
    words, target = (words[:-2], words[-1]) if words[-2] == ">" else (words, None)
    patch.setattr(sys, "argv", words)
    terminal = io.StringIO()
    output = io.StringIO() if target else terminal
    with redirect_stdout(output), redirect_stderr(terminal), pytest.raises(SystemExit) as ended:
        main()
    assert not ended.value.code, f"{place}: {line}\n{terminal.getvalue()}"
    if target:
        Path(target).write_text(output.getvalue(), encoding="utf-8")
    return terminal.getvalue()


def find_unprinted(shown: str, printed: str) -> str | None:
    """Return the first line of `shown` that `printed` lacks, or has in another order.

    Decimals may differ, as the networks are small here.
    """

    def split_words(line: str) -> list[str]:
        return re.sub(r"-?\d+\.\d+", "#", line).split()

    remaining = map(split_words, printed.splitlines())
    lines = (line for line in shown.splitlines() if line)
    return next((line for line in lines if split_words(line) not in remaining), None)


def test_shown_output_has_to_be_printed() -> None:
    printed = "3 videos\nJ  0.5\ndone\n"
    assert find_unprinted("3 videos\n\nJ -0.25", printed) is None
    assert find_unprinted("4 videos", printed) == "4 videos"
    assert find_unprinted("done\n3 videos", printed) == "3 videos"


def test_a_page_gets_only_the_files_that_its_prose_names(tmp_path: Path) -> None:
    guides.write_material("With `labels.json`:\n\n    vsodpipe predict surf.mp4\n", tmp_path)
    assert [file.name for file in tmp_path.iterdir()] == ["labels.json"]


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of somebody who did all that the README says. It stays where its links lead."""
    folder = tmp_path_factory.mktemp("reader")
    with pytest.MonkeyPatch.context() as patch:
        read("README.md", folder, patch)
    return folder


@pytest.mark.slow
def test_the_readme_leads_to_a_network_a_report_and_a_store(reader: Path) -> None:
    for file in ("runs/first/checkpoints/last.pt", "runs/first/maps"):
        assert (reader / file).exists(), file
    assert list(reader.glob("datasets/DAVIS_train.*.zarr"))
    flow = read_manifest(reader / "manifests/davis.json").split("DAVIS_train").flow
    assert flow["engine"]["engine"] == "raft_large"
    assert "DAVIS_test" in (reader / "report.html").read_text(encoding="utf-8")


@pytest.mark.slow
def test_the_tutorial_leads_from_an_empty_folder_to_a_report(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(guides, "MATERIAL", {})
    read("docs/tutorial.md", tmp_path, monkeypatch)
    report = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert "toy_val" in report and "optimistic" in report
    assert (tmp_path / "flow.jpg").is_file() and (tmp_path / "results/clip0.vsod.mp4").is_file()


@pytest.mark.slow
def test_the_page_on_your_own_script_runs_without_a_warning(tmp_path, monkeypatch, caplog) -> None:
    read("docs/own_script.md", tmp_path, monkeypatch)
    assert read_manifest(tmp_path / "manifests/split.json").store is not None
    assert caplog.messages == []


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES)
def test_a_guide(page: str, reader: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(reader, tmp_path, symlinks=True, dirs_exist_ok=True)
    if page == "tutorial":  # it makes its own
        monkeypatch.setattr(guides, "MATERIAL", {})
    read(f"docs/{page}.md", tmp_path, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("page", [page for page in PAGES if is_standalone(page)])
def test_a_guide_in_an_empty_folder(page, tmp_path, monkeypatch) -> None:
    read(f"docs/{page}.md", tmp_path, monkeypatch)
