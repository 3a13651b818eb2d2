"""The pages of --help: flags as flags, placeholders instead of Python types."""

import re
from collections.abc import Callable

import pytest
import typer
from rich.text import Text

from vsodpipe import models
from vsodpipe.__main__ import app
from vsodpipe.cli.app import GROUPS
from vsodpipe.cli.help_page import MAIN_OPTIONS

Run = Callable[..., tuple[int, str, str]]
COMMANDS = typer.main.get_command(app).commands  # type: ignore[attr-defined]


@pytest.fixture
def show(vsodpipe: Run, monkeypatch: pytest.MonkeyPatch) -> Callable[..., str]:
    """Return a page without escape codes, so wide that each row is one line."""

    def show_page(*words: str) -> str:
        monkeypatch.setenv("COLUMNS", "600")
        _, page, err = vsodpipe(*words)
        assert "error" not in err
        return Text.from_ansi(page).plain

    return show_page


def parse_rows(page: str) -> dict[str, str]:
    """Map the first name in each row of a page to the rest of the row, with single spaces."""
    rows = re.findall(r"(?m)^│ (?:\*? {1,5})?([^ ,]+)(.*)│$", page)
    return {name: " ".join(rest.split()) for name, rest in rows}


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_every_option_has_its_whole_text_and_a_placeholder(show, name: str) -> None:
    page = show(name, "--help")
    rows = parse_rows(page)
    for option in COMMANDS[name].params:
        if option.param_type_name == "option":
            before, text, _ = rows[option.opts[0]].partition(option.help)
            value = re.sub(r",?-[\w-]+|\[\S*x\S*\]", "", before).strip()  # spellings and range
            assert text and re.fullmatch("" if option.is_flag else r"[A-Z][A-Z|=,.]*", value)
    assert not re.search(r"(?i)data set|photograph|pictures|\bfilm", page), "see the glossary"


def test_the_examples_fit_on_a_line_so_that_they_can_be_copied() -> None:
    assert [command.epilog for command in COMMANDS.values() if len(command.epilog) > 78] == []


@pytest.mark.parametrize("arguments", [[], ["--help"], ["-h"]])
def test_the_main_page_lists_all_commands_in_their_groups(show, arguments: list[str]) -> None:
    page = show(*arguments)
    for title, names in GROUPS.items():
        section = page.partition(f"─ {title} ─")[2].partition("╰")[0]
        assert tuple(parse_rows(section)) == names
    assert {*COMMANDS, "--version"} < {*parse_rows(page)}


def test_color_works_wherever_colour_does() -> None:
    options = [p for command in COMMANDS.values() for p in command.params if p.name == "colour"]
    assert len(options) >= 2
    # The first spelling is the name of the option over HTTP.
    assert all(option.opts == ["--colour", "--color"] for option in options)
    context = COMMANDS["flow"].make_context("flow", ["clip.mp4", "--color", "video"])
    assert context.params["colour"] == "video"


def test_placeholders_and_choices_follow_from_the_types(show) -> None:
    rows = parse_rows(show("eval", "--help"))
    assert rows["--truth"].startswith("PATH ") and rows["--workers"].startswith("N ")
    assert re.match("NAME .* Choices: davis16, davsod", rows["--protocol"])


@pytest.mark.parametrize("name", [name for name in COMMANDS if len(COMMANDS[name].params) > 10])
def test_the_short_page_of_a_long_command_has_only_its_main_options(show, name: str) -> None:
    page = show(name, "-h")
    options = {term for term in parse_rows(page) if term.startswith("--")}
    assert options == {*MAIN_OPTIONS[name], "--help"} and f"vsodpipe {name} --help" in page


@pytest.mark.parametrize("words", [("--help",), ("run", "-h"), ("report", "--help")])
def test_the_flags_that_typer_adds_have_no_placeholder(show, words) -> None:
    assert parse_rows(page := show(*words))["--help"] == "-h Show this message and exit."
    assert "<bool>" not in page


def test_a_command_knows_the_short_option_without_the_program() -> None:
    command = typer.main.get_command(app).commands["report"]
    assert "-h" in command.get_help_option(command.context_class(command)).opts


def test_main_options_come_first_and_mask_options_stand_together(show) -> None:
    page = show("pack", "--help")
    flags = " ".join(term for term in parse_rows(page) if term.startswith("--"))
    assert flags.startswith("--out --engine --size --compression")
    assert "--masks --class --void --masks-as --unlabelled" in flags
    assert re.findall("╭─ (.*?) ─", page)[-1] == "Other options"


def test_train_lists_its_networks(show) -> None:
    assert {*models.list_built_in()} < {*re.findall(r"\w+", show("train", "--help"))}
