"""What README and guides show runs, as it stands there, on small data and with small networks.

A page starts in an empty folder, or in that of the demo if it says so. It gets only the files that
its prose names.
A block fenced as `text` has lines that the block before it prints.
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
from vsodpipe.manifest.source import read_manifest

TESTED_APART = ("api", "commands", "clusters", "papers", "server", "tutorial")
"""Pages with a test of their own."""
IN_DEMO = "run in the folder that `vsodpipe demo` writes"
INSTALLS = ("pip", "python3.14")
"""Commands that `.ci/run` takes from the README, and runs."""


def has_commands(page: Path) -> bool:
    blocks = guides.blocks(page.read_text(encoding="utf-8"))
    return any(block.language in ("sh", "python") and not block.skipped for block in blocks)


PAGES = [
    page.relative_to(ROOT).as_posix()
    for page in (*sorted((ROOT / "docs").glob("*.md")), ROOT / "models/networks/weights.md")
    if has_commands(page) and page.stem not in TESTED_APART
]


def read(page: str, folder: Path, patch: pytest.MonkeyPatch, section: str = "") -> None:
    """Do in `folder` what a page or one `section` of it says, block by block."""
    text = (ROOT / page).read_text(encoding="utf-8")
    guides.write_material(text, folder)
    if section:
        text = text.partition(f"# {section}\n")[2].partition("\n## ")[0]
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
            with redirect_stdout(io.StringIO()) as output:
                exec(compile(block.text, place, "exec"), names)
            printed = output.getvalue()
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

    Decimals and frame sizes may differ, as the networks are small here.
    """

    def split_words(line: str) -> list[str]:
        return re.sub(r"-?\d+\.\d+|\d+x\d+", "#", line).split()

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


@pytest.mark.slow
def test_the_readme_leads_from_a_video_to_batches(tmp_path, monkeypatch) -> None:
    read("README.md", tmp_path, monkeypatch, "Use it from Python")
    assert (tmp_path / "clips.zarr").is_dir()


@pytest.mark.slow
def test_the_three_commands_of_the_readme_train_a_network(tmp_path, monkeypatch) -> None:
    read("README.md", tmp_path, monkeypatch, "vsodpipe")
    assert list(tmp_path.glob("runs/*/checkpoints/last.pt"))
    assert list(tmp_path.glob("datasets/DAVIS_train.*.zarr"))
    flow = read_manifest(tmp_path / "manifests/davis.json").split("DAVIS_train").flow
    assert flow["engine"]["engine"] == "raft_large"


@pytest.mark.slow
def test_the_readme_leads_to_a_report_without_a_gpu(tmp_path, monkeypatch) -> None:
    read("README.md", tmp_path, monkeypatch, "Train without a GPU")
    assert (tmp_path / "runs/first/maps/DAVIS_test").is_dir()
    assert "DAVIS_test" in (tmp_path / "report.html").read_text(encoding="utf-8")


@pytest.mark.slow
def test_the_tutorial_leads_from_an_empty_folder_to_a_report(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(guides, "MATERIAL", {})
    read("docs/tutorial.md", tmp_path, monkeypatch)
    report = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert "toy_val" in report and "optimistic" in report
    assert (tmp_path / "flow.jpg").is_file() and (tmp_path / "results/clip0.vsod.mp4").is_file()


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES)
def test_a_guide(page, request, tmp_path, monkeypatch, caplog) -> None:
    if IN_DEMO in (ROOT / page).read_text(encoding="utf-8"):
        demo = request.getfixturevalue("made") / "demo"
        shutil.copytree(demo, tmp_path, symlinks=True, dirs_exist_ok=True)
    read(page, tmp_path, monkeypatch)
    # On its first import, torch's flop counter warns that triton is missing, which the tests hide.
    records = [record for record in caplog.records if record.name != "torch.utils.flop_counter"]
    logged = [record.message for record in records if record.levelname != "DEBUG"]
    warnings = [message for message in logged if not message.startswith("note: ")]
    assert warnings == [], "its Python has to run without a warning"


@pytest.mark.slow
@pytest.mark.parametrize(
    "paper", ["DBSNet", "IANet", "SMCF", "DPA", "A2S-v2", "Try a recipe first"]
)
def test_each_paper_leads_from_its_downloads_to_its_metrics(paper, tmp_path, monkeypatch) -> None:
    read("docs/papers.md", tmp_path, monkeypatch, paper)
    assert len(list(tmp_path.glob("**/maps/**/DAVIS_test/dog/*.png"))) == guides.FRAMES
    assert not list(tmp_path.glob("runs/*/checkpoints/best.pt"))
