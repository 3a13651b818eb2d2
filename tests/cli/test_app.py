"""The program starts cleanly, and declares each command completely."""

import importlib
import sys
import types

import click
import pytest
import typer

from vsodpipe.__main__ import app
from vsodpipe.cli.app import GROUPS


def test_ctrl_c_during_the_start_ends_in_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    class Interrupted(types.ModuleType):
        def __getattr__(self, name: str) -> None:
            raise KeyboardInterrupt

    monkeypatch.delitem(sys.modules, "vsodpipe.__main__")
    monkeypatch.setitem(sys.modules, "vsodpipe.cli.main", Interrupted("main"))
    with pytest.raises(SystemExit, match="130"):
        importlib.import_module("vsodpipe.__main__")
    assert capsys.readouterr().err == "error: interrupted. Run the same command again.\n"


def commands() -> dict[str, click.Command]:
    group = typer.main.get_command(app)
    found: dict[str, click.Command] = group.commands  # type: ignore[attr-defined]
    return found


def test_help_lists_every_command_in_a_group() -> None:
    grouped = [name for names in GROUPS.values() for name in names]
    assert sorted(grouped) == sorted(commands())


@pytest.mark.parametrize("name", sorted(commands()))
def test_every_command_has_help_with_an_example(name: str) -> None:
    command = commands()[name]
    assert command.help
    assert (command.epilog or "").startswith(f"Example: vsodpipe {name}")
    for parameter in command.params:
        said = getattr(parameter, "help", None)
        assert said, f"{name}: {parameter.name} has no help"


def test_every_job_can_run_on_a_server():
    remote = {
        name
        for name, command in commands().items()
        if any("--server" in parameter.opts for parameter in command.params)
    }
    assert remote == set(
        "run import flow manifest pack update stats train test predict eval report".split()
    )
