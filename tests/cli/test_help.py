"""The pages of --help: flags as flags, placeholders instead of Python types."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Literal

import pytest
import typer

from vsodpipe import models
from vsodpipe.__main__ import app
from vsodpipe.cli.app import GROUPS
from vsodpipe.cli.help_page import MAIN_OPTIONS

Run = Callable[..., tuple[int, str, str]]
COMMANDS = typer.main.get_command(app).commands  # type: ignore[attr-defined]


@pytest.fixture(autouse=True)
def wide_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each row of a page is one line, without escape codes."""
    monkeypatch.setenv("COLUMNS", "400")
    monkeypatch.delenv("FORCE_COLOR", raising=False)


def parse_rows(page: str) -> dict[str, str]:
    """Map the left column of a help page to its right column."""
    return dict(re.findall(r"(?m)^│ (\S.*?)  +(.*?) *│$", page))


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_every_parameter_is_listed_without_python_types(vsodpipe: Run, name: str) -> None:
    code, page, _ = vsodpipe(name, "--help")
    prose = re.sub(r"Example:.*|\{(video|frame|frame\+1|object)\}", "", page)
    assert code == 0 and not re.search(r"[<>{}]|list\[", prose)
    terms = list(parse_rows(page))
    assert len(terms) == len(COMMANDS[name].params) + 1  # and --help
    for parameter in COMMANDS[name].params:
        if parameter.param_type_name == "option":
            (term,) = (term for term in terms if parameter.opts[0] in re.split(",? ", term))
            value = re.sub(r"^-\S+( -\S+)*", "", term)
            assert re.fullmatch("" if parameter.is_flag else r" [A-Z][A-Z|=,.]*", value), term
    assert not re.search(r"(?i)data set|photograph|pictures|\bfilm", page), "see the glossary"


@pytest.mark.parametrize("arguments", [[], ["--help"]])
def test_the_main_page_lists_all_commands(vsodpipe: Run, arguments: list[str]) -> None:
    _, page, err = vsodpipe(*arguments)
    terms = list(parse_rows(page))
    grouped = [name for names in GROUPS.values() for name in names if name in COMMANDS]
    assert terms[: len(COMMANDS)] == grouped
    assert "--version" in terms and "error" not in err


def test_a_new_command_gets_placeholders(capsys: pytest.CaptureFixture[str]) -> None:
    program = type(app)(add_completion=False)

    @program.command()
    def crop(
        videos: Annotated[list[Path], typer.Argument(help="Inputs.")],
        out: Annotated[Path, typer.Option(help="Output.")],
        size: Annotated[int, typer.Option(min=1, help="Side.")] = 64,
        scale: Annotated[float | None, typer.Option(help="Factor.")] = None,
        label: Annotated[list[str] | None, typer.Option(help="Labels [any].")] = None,
        edge: Annotated[Literal["pad", "cut"], typer.Option(help="Border.")] = "pad",
        url: Annotated[str | None, typer.Option(metavar="URL", help="Remote.")] = None,
        flip: Annotated[bool, typer.Option("--flip", help="Mirror.")] = False,
    ) -> None:
        """Crop videos."""

    program(["--help"], prog_name="crop", standalone_mode=False)
    page = capsys.readouterr().out
    assert "Usage: crop [OPTIONS] VIDEOS..." in page
    assert parse_rows(page) == {
        "VIDEOS...": "Inputs.",
        "--out PATH": "Output. Required.",
        "--size N": "Side (default: 64).",
        "--scale NUMBER": "Factor.",
        "--label NAME": "Labels [any].",
        "--edge NAME": "Border (default: pad). Choices: pad, cut.",
        "--url URL": "Remote.",
        "--flip": "Mirror.",
        "--help": "Show this message and exit.",
    }


def test_color_works_wherever_colour_does() -> None:
    options = [p for command in COMMANDS.values() for p in command.params if p.name == "colour"]
    assert len(options) >= 2
    # The first spelling is the name of the option over HTTP.
    assert all(option.opts == ["--colour", "--color"] for option in options)
    context = COMMANDS["flow"].make_context("flow", ["clip.mp4", "--color", "video"])
    assert context.params["colour"] == "video"


def test_placeholders_and_choices_follow_from_the_types(vsodpipe: Run) -> None:
    rows = parse_rows(vsodpipe("eval", "--help")[1])
    assert {"--truth PATH", "--workers N"} < set(rows)
    assert "Choices: davis16, davsod" in rows["--protocol NAME"]


@pytest.mark.parametrize("name", [name for name in COMMANDS if len(COMMANDS[name].params) > 10])
def test_a_long_page_begins_with_its_example_and_its_main_options(vsodpipe: Run, name: str) -> None:
    page = vsodpipe(name, "--help")[1]
    options = [re.split(",? ", term)[0] for term in parse_rows(page) if term.startswith("-")]
    assert options[: len(MAIN_OPTIONS[name])] == list(MAIN_OPTIONS[name])
    assert page.index("Example:") < page.index("Main options") < page.index("Other options")


def test_the_short_pages_fit_on_one_screen(monkeypatch, capsys) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    # A command that other tests have parsed without its program no longer knows -h.
    program = typer.main.get_group(app)
    for name in program.commands:
        program.main([name, "-h"], prog_name="vsodpipe", standalone_mode=False)
        page = capsys.readouterr().out
        assert len(page.splitlines()) <= 24 and f"vsodpipe {name} --help" in page
        assert all(f"\n  {flag}" in page for flag in MAIN_OPTIONS.get(name, ()))


def test_the_short_main_page_names_all_commands_on_one_screen(vsodpipe: Run, monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    code, page, _ = vsodpipe("-h")
    assert code == 0 and len(page.splitlines()) <= 24 and "vsodpipe --help" in page
    assert {*COMMANDS} < {*re.findall(r"[\w-]+", page)}


def test_mask_options_stand_together_and_train_lists_its_networks(vsodpipe: Run) -> None:
    flags = " ".join(term.split()[0] for term in parse_rows(vsodpipe("pack", "--help")[1]))
    assert "--masks --class --void --masks-as --unlabelled" in flags
    assert {*models.list_built_in()} < {*re.findall(r"\w+", vsodpipe("train", "--help")[1])}
