"""The commands in the documentation exist; its web site builds and is self-contained."""

import os
import re
import runpy
import shlex
import subprocess
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import click
import pytest
import typer

from helpers import ROOT
from vsodpipe.__main__ import app
from vsodpipe.cli.app import GROUPS
from vsodpipe.models.optimisers import OPTIMISERS, SCHEDULES
from vsodpipe.runtime import environment
from vsodpipe.score.metrics.table import METRICS

UsageError = typer.BadParameter.__mro__[1]  # of the click that typer brings along
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
FOLDERS = ("pipeline", "flows", "models", "datasets/cards", "examples", "benchmarks")
OTHER_PAGES = ("CHANGELOG.md", "CONTRIBUTING.md", "models/networks/weights.md")
INLINE = re.compile(r"`(vsodpipe [^`]+)`")
QUOTED = re.compile(r"'[^']*'")
END = re.compile(r"\s(?:[|>;#]|&&|2>)|\s{3,}")
"""End of a command in a code block: the next command, a comment, or a column of text."""


def blocks(text: str) -> Iterator[str]:
    """Yield the code blocks of a page, indented or fenced, with continued lines joined."""
    fenced = False
    lines = []
    for line in text.splitlines():
        if line.lstrip().startswith("```"):
            fenced = not fenced
        elif fenced or line.startswith("    "):
            lines.append(line.strip())
    yield from re.sub(r"\s*\\\n\s*", " ", "\n".join(lines)).splitlines()


def commands(text: str) -> Iterator[list[str]]:
    """Yield the words after `vsodpipe` for every command in the code of a page."""
    for line in blocks(text):
        for found in re.finditer(r"(?:^|&& |\$\(which )vsodpipe\)? ", line):
            rest = line[found.end() :]
            end = END.search(QUOTED.sub(lambda quoted: "x" * len(quoted[0]), rest))
            yield shlex.split(rest[: end.start()] if end else rest)


def command(words: list[str]) -> click.Command:
    known: dict[str, click.Command] = typer.main.get_command(app).commands  # type: ignore[attr-defined]
    assert words[0] in known, f"there is no command {words[0]}"
    return known[words[0]]


def check_options(words: list[str]) -> None:
    """Raise AssertionError for unknown options; missing arguments are fine."""
    if words[0].startswith("-"):
        own = {option for p in typer.main.get_command(app).params for option in p.opts}
        assert words[0] in own, f"there is no option {words[0]}"
        return
    named = command(words)
    parser = named.make_parser(named.context_class(named, resilient_parsing=True))
    parser.ctx = None  # otherwise unknown options would be ignored
    parser.parse_args(args=[word for word in words[1:] if word != "..."])


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_commands(page: Path) -> None:
    text = re.sub(r"(?m)^    vsodpipe \S+ \[OPTIONS\].*", "", page.read_text(encoding="utf-8"))
    for words in commands(text):
        try:
            if "..." in words or words[0].startswith("-"):
                check_options(words)
            else:
                command(words).make_context(words[0], words[1:])
        except UsageError as error:
            pytest.fail(f"{page.name}: vsodpipe {shlex.join(words)}: {error.format_message()}")
    for found in INLINE.findall(re.sub(r"\s+", " ", text)):
        try:
            check_options(END.split(found)[0].split()[1:])
        except UsageError as error:
            pytest.fail(f"{page.name}: `{found}`: {error.format_message()}")


def test_commands_are_found_and_checked() -> None:
    text = (
        "    pip install . && vsodpipe demo\n\n    vsodpipe flow A --engine dis     # a comment\n"
        "    vsodpipe train dbsnet \\\n        --stage debug   what it does\n"
        "```\nvsodpipe recipe dbsnet > a.toml\n```\n    torchrun -- $(which vsodpipe) doctor\n"
    )
    assert [*commands(text)] == [
        ["demo"],
        ["flow", "A", "--engine", "dis"],
        ["train", "dbsnet", "--stage", "debug"],
        ["recipe", "dbsnet"],
        ["doctor"],
    ]
    assert len([*commands((ROOT / "README.md").read_text(encoding="utf-8"))]) >= 8
    with pytest.raises(UsageError, match="--engin"):
        check_options(["flow", "--engin", "dis"])
    check_options(["--install-completion"])
    with pytest.raises(AssertionError, match="there is no option --instal"):
        check_options(["--instal"])
    with pytest.raises(AssertionError, match="there is no command flo"):
        command(["flo"])
    with pytest.raises(UsageError):
        command(["train"]).make_context("train", ["dbsnet"])


def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub and mkdocs give to the headings of a page."""
    text = re.sub(r"(?ms)^```.*?^```$", "", page.read_text(encoding="utf-8"))
    titles = re.findall(r"(?m)^#+ (.+)$", text)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def test_links() -> None:
    """Linked files and their headings exist."""
    elsewhere = [file for folder in FOLDERS for file in (ROOT / folder).rglob("README.md")]
    for page in (*PAGES, *elsewhere, *(ROOT / name for name in OTHER_PAGES)):
        text = page.read_text(encoding="utf-8")
        for target, anchor in re.findall(r"\]\(([^)#:\s]*)(?:#([^)]*))?\)", text):
            linked = (page.parent / target).resolve() if target else page
            assert linked.exists(), f"{page.name} links to {target}"
            assert not anchor or anchor in anchors(linked), f"{page.name}: {target}#{anchor}"


def test_pages_named_in_the_source_exist() -> None:
    for folder in FOLDERS:
        for file in (ROOT / folder).rglob("*.*"):
            if file.suffix in (".py", ".toml", ".js", ".html"):
                for page in re.findall(r"docs/[\w/]+\.md", file.read_text(encoding="utf-8")):
                    assert (ROOT / page).is_file(), f"{file.relative_to(ROOT)} names {page}"


@pytest.mark.slow
def test_every_environment_variable_is_declared() -> None:
    """Or the reference would lack it. Launchers and `serve` set the others for their processes."""
    read = re.compile(r'(?:environ\.get\(|environ\[|getenv\(|envvar=)"(\w+)"|\b(VSODPIPE_[A-Z_]+)')
    found = {
        "".join(names)
        for folder in ("pipeline", "flows", "models")
        for file in (ROOT / folder).rglob("*.py")
        for names in read.findall(file.read_text(encoding="utf-8"))
    }
    found -= {
        "MASTER_ADDR",
        "MASTER_PORT",
        "SLURM_STEP_TASKS_PER_NODE",
        "VSODPIPE_JOB_OF",
    }
    assert "VSODPIPE_DEBUG" in found
    assert found <= {variable.name for variable in environment.VARIABLES}


def test_the_manual_names_every_metric_optimiser_and_schedule() -> None:
    metrics = (ROOT / "docs/metrics.md").read_text(encoding="utf-8")
    headings = ", ".join(re.findall(r"(?m)^\| ([^|]+) \|", metrics)).split(", ")
    for metric in METRICS.values():
        assert re.sub(r"^[JF] ", "", metric.heading) in headings, "add it to docs/metrics.md"
    recipes = (ROOT / "docs/recipes.md").read_text(encoding="utf-8")
    missing = [name for name in (*OPTIMISERS, *SCHEDULES) if f"`{name}`" not in recipes]
    assert not missing, "add them to docs/recipes.md"


@pytest.mark.checkout
def test_the_reference_is_up_to_date() -> None:
    pages = runpy.run_path(str(ROOT / "docs/site/reference.py"))["format_pages"]()
    for name, text in pages.items():
        is_current = (ROOT / "docs" / name).read_text(encoding="utf-8") == text
        assert is_current, f"docs/{name} is outdated. Run: python docs/site/reference.py"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if find_spec("material") is None:
        pytest.skip("no mkdocs here: pip install -e '.[docs]'")
    folder = tmp_path_factory.mktemp("site")
    build = [sys.executable, "-m", "mkdocs", "build", "--strict"]
    build += ["-f", str(ROOT / "docs" / "site" / "mkdocs.yml"), "-d", str(folder)]
    environment = {**os.environ, "NO_MKDOCS_2_WARNING": "1"}  # about mkdocs, not these pages
    done = subprocess.run(build, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "WARNING" not in done.stderr
    return folder


@pytest.mark.checkout
def test_site_has_every_page_and_the_api(site: Path) -> None:
    start = (site / "index.html").read_text(encoding="utf-8")
    for page in PAGES[1:]:
        name = page.relative_to(ROOT / "docs").with_suffix(".html").as_posix()
        name = name.replace("README.html", "index.html")
        assert "<h1" in (site / name).read_text(encoding="utf-8"), f"a redirect replaces {name}"
        assert f'href="{name}"' in start, f"add {name} to the menu"
    assert (site / "page.webp").is_file() and "vsodpipe demo" in start
    assert "url=stores.html" in (site / "videos.html").read_text(encoding="utf-8")
    assert 'src="pipeline.svg"' in start and (site / "pipeline.svg").is_file()
    assert "url=../api.html" in (site / "api/names.html").read_text(encoding="utf-8")
    names = (site / "api.html").read_text(encoding="utf-8")
    for name in ("Store.read_clip", "VideoDataset.from_recipe", "import_"):
        assert f"<code>{name}</code>" in names
    assert all(f">{title}:<" in names for title in ("Arguments", "Returns", "Raises", "Example"))
    assert "plan_epoch" not in names
    reference = (site / "commands.html").read_text(encoding="utf-8")
    for name in (name for names in GROUPS.values() for name in names):
        assert f'<h3 id="{name}">' in reference
        for option in (p for p in command([name]).params if p.param_type_name == "option"):
            assert option.hidden or option.opts[0] in reference
    assert "VSODPIPE_DEBUG" in (site / "environment.html").read_text(encoding="utf-8")
    python = (site / "python.html").read_text(encoding="utf-8")
    assert 'href="api.html#videodataset"' in python


@pytest.mark.checkout
def test_site_loads_nothing_from_elsewhere(site: Path) -> None:
    loads = re.compile(
        r"""<(?:script|img|iframe|source|video|audio)[^>]*\ssrc=["']?(?:https?:)?//"""
        r"""|<link(?=[^>]*\srel=["']?(?:stylesheet|icon|pre))[^>]*\shref=["']?(?:https?:)?//"""
    )
    pages = [*site.rglob("*.html")]
    assert len(pages) > len(PAGES)
    for page in pages:
        assert not (found := loads.search(page.read_text(encoding="utf-8"))), (page.name, found)
    for sheet in site.rglob("*.css"):
        text = sheet.read_text(encoding="utf-8")
        assert not re.search(r"""(?:url\(|@import )\s*["']?(?:https?:)?//""", text), sheet.name
