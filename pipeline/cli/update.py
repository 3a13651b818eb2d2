"""The command `update`, which runs other commands in its own process."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Annotated, Any

import typer
from typer import Argument, Option

from vsodpipe.cli import app
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter


@app.command(epilog="Example: vsodpipe update --dry-run")
def update(
    path: Annotated[
        str | None,
        Argument(
            help="Dataset folder, manifest or store to update with its inputs; any result that "
            "trace takes, for its data; or a project folder (default: the current one)."
        ),
    ] = None,
    confirm: Annotated[list[str] | None, Option(metavar="VIDEO", help=app.CONFIRM_HELP)] = None,
    dry_run: Annotated[bool, Option("--dry-run", help="Only print the plan.")] = False,
    *,
    reporter: Reporter,
) -> Outcome:
    """Bring datasets, flow, manifests and stores up to date with your files. It never trains."""
    from vsodpipe.run import update as job

    options = job.UpdateOptions(path, confirm or (), dry_run)
    return job.run(options, partial(_run_command, quiet=reporter.quiet), reporter)


def _run_command(words: Sequence[str], quiet: bool) -> None:
    """Run a command line on this machine, and print its summary without a next step."""
    program: Any = typer.main.get_command(app.app)
    name, *arguments = words
    command = program.commands[name]
    context = command.make_context(name, arguments)
    context.params["quiet"] = quiet
    if "server" in context.params:
        context.params["server"] = None
    token = app.outcome_receiver.set(_print_summary)
    try:
        with context:
            command.invoke(context)
    finally:
        app.outcome_receiver.reset(token)


def _print_summary(outcome: Outcome, reporter: Reporter) -> None:
    replace(outcome, next="").print_summary(reporter)
    outcome.raise_fault()
