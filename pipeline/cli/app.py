"""The typer application, and the options that several commands share."""

import functools
import inspect
import json
import os
import re
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any, TypeVar, get_type_hints

import typer
from typer import Argument, Option
from typer.core import TyperGroup

from vsodpipe import __version__
from vsodpipe.cli import choices, completion
from vsodpipe.errors import DataError, UsageError
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, is_first_process, printable
from vsodpipe.runtime.tables import print_tables

Function = TypeVar("Function", bound=Callable[..., Any])

GROUPS = {
    "Try it": ("predict", "demo", "doctor", "download"),
    "Prepare data": (
        *("import", "datasets", "synthetic", "flow", "manifest", "export"),
        *("pack", "store", "unpack"),
    ),
    "Train": ("train", "recipe", "pseudo-labels", "inspect"),
    "Score": ("test", "eval", "trace"),
    "Share": ("report", "serve"),
}
"""The commands as listed by --help."""


class _Commands(TyperGroup):
    def list_commands(self, ctx: Any) -> list[str]:
        return [name for names in GROUPS.values() for name in names if name in self.commands]

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        command = super().get_command(ctx, cmd_name)
        for group, names in GROUPS.items():
            if command is not None and cmd_name in names:
                command.rich_help_panel = group  # type: ignore[attr-defined]
        return command

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Replace the `~` of home folders, which shells leave in `--data=~/data` and in quotes."""
        return super().parse_args(
            ctx, [_HOME.sub(lambda home: os.path.expanduser(home[0]), word) for word in args]
        )


_HOME = re.compile(r"(?:^|(?<==))~[\w.-]*(?=/|$)")


app = typer.Typer(
    name="vsodpipe",
    cls=_Commands,
    help="From raw videos to scores: flow, manifests, stores, training, saliency maps, evaluation.",
    epilog="First time here? Run: vsodpipe demo",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)

DataOption = Annotated[
    Path | None, Option("--data", help="Data root (default: $VSODPIPE_DATA or ./datasets).")
]
ManifestOption = Annotated[
    str, Option("--manifest", help="Manifest: a .json, .txt or .csv file, a folder, or a URL.")
]
DeviceOption = Annotated[
    str,
    Option(
        "--device",
        help="auto, cpu, cuda, cuda:1, xpu or mps.",
        autocompletion=completion.words("auto", "cpu", "cuda", "xpu", "mps"),
    ),
]
NetworkOption = Annotated[
    list[str] | None,
    Option("--network", help="Python file of your own network, if the run used one."),
]
ModelArgument = Annotated[
    str,
    Argument(
        help="Network, such as dbsnet, or your own: FILE.py.", autocompletion=completion.models
    ),
]
DatasetOption = Annotated[
    list[str] | None,
    Option(
        help="Use only this data set of the manifest; repeatable.",
        autocompletion=completion.of_manifest,
    ),
]
BatchOption = Annotated[
    int, Option("--batch", min=0, help="Batch size; 0: 8 frames on CUDA, else 1 frame or clip.")
]
ClusterOption = Annotated[
    str | None,
    Option("--cluster", help="local:N processes, or the tcp:// address of a dask scheduler."),
]
ProtocolOption = Annotated[
    choices.Protocol | None, Option(help="Evaluation protocol (default: that of the data set).")
]
FramesOption = Annotated[
    choices.Frames | None, Option(help="Frames to score (default: as the protocol says).")
]
MasksAsOption = Annotated[
    choices.MasksAs | None,
    Option("--masks-as", help="What counts as foreground in the masks (default: detected)."),
]
ResizeOption = Annotated[bool, Option("--resize", help="Resize maps to the size of their masks.")]
PartialOption = Annotated[bool, Option("--partial", help="Score even if some maps are missing.")]
ScorersOption = Annotated[
    int | None, Option("--workers", min=1, help="Number of processes (default: one per core).")
]
ForceOption = Annotated[bool, Option("--force", help="Replace existing results.")]
JsonOption = Annotated[bool, Option("--json", help="Print the result as JSON.")]
QuietOption = Annotated[bool, Option("--quiet", "-q", help="Print warnings and errors only.")]


def _version(wanted: bool) -> None:
    if wanted:
        typer.echo(__version__)
        raise typer.Exit


@app.callback()
def _common(
    version: Annotated[
        bool, Option("--version", callback=_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    pass


def command(
    name: str | None = None, *, job: str = "", **settings: Any
) -> Callable[[Function], Function]:
    """Make a function a command with the options --json and --quiet.

    The function takes a `reporter` beside its own options and returns an Outcome, which is printed.
    If it only declares options, `job` names the function that takes them, such as `flows.job:run`.
    """

    def add(function: Function) -> Function:
        signature = inspect.signature(function, eval_str=True)
        options = [p for p in signature.parameters.values() if p.name != "reporter"]
        for option, kind in (("as_json", JsonOption), ("quiet", QuietOption)):
            parameter = inspect.Parameter(
                option, inspect.Parameter.KEYWORD_ONLY, default=False, annotation=kind
            )
            options.append(parameter)

        @functools.wraps(function)
        def run(*, as_json: bool, quiet: bool, **options: Any) -> None:
            reporter = Reporter(quiet)
            if as_json and (form := options.get("form", "json")) not in ("table", "json"):
                raise UsageError(f"--json and --format {form} exclude each other. Remove one.")
            if job:
                outcome = _run(job, options, reporter)
            else:
                outcome = function(reporter=reporter, **options)
            if not is_first_process():
                return
            if as_json and outcome.value is not None:
                print_json(outcome.value)
            else:
                for part in outcome.shown:
                    show(part) if isinstance(part, str) else print_tables(part)
            outcome.tell(reporter)
            if outcome.fault:
                raise DataError(outcome.fault)

        del run.__wrapped__  # typer would read the signature of the function itself
        run.__signature__ = signature.replace(parameters=options, return_annotation=None)  # type: ignore[attr-defined]
        run.__annotations__ = {option.name: option.annotation for option in options}
        app.command(name, **settings)(run)
        return function

    return add


def _run(job: str, options: dict[str, Any], reporter: Reporter) -> Outcome:
    """Run a job, whose options have the names of the command's parameters."""
    module, _, name = job.partition(":")
    run = getattr(import_module(f"vsodpipe.{module}"), name)  # imports torch, unlike --help
    chosen = {key: value for key, value in options.items() if value is not None}
    return run(get_type_hints(run)["options"](**chosen), reporter)


def show(text: str) -> None:
    """Print text on stdout; control characters in file names are escaped."""
    typer.echo(printable(text))


def print_json(value: dict[str, Any]) -> None:
    """Print JSON on stdout."""
    typer.echo(json.dumps(value, indent=1, default=str))
