"""The typer application, and the options that several commands share."""

import copy
import functools
import gc
import inspect
import json
import os
import re
from collections.abc import Callable
from contextvars import ContextVar
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any, get_type_hints

import typer
from typer import Argument, Option
from typer.core import TyperGroup

from vsodpipe import __version__, errors
from vsodpipe.cli import choices, completion, help_page, local_paths, windows_arguments
from vsodpipe.errors import UsageError
from vsodpipe.redaction import redact
from vsodpipe.runtime.global_state import pause_garbage_collection
from vsodpipe.runtime.launcher import read_launch
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.runtime.tables import print_tables

GROUPS = {
    "Try it": ("demo", "doctor"),
    "From videos to a trained network": ("import", "flow", "manifest", "train"),
    "Evaluate": ("test", "eval", "report"),
    "After your data has changed": ("update", "trace"),
    "Stream from a store": ("pack", "store", "unpack"),
    "Several steps at once": ("predict", "run", "serve"),
    "More on data": ("datasets", "stats", "export", "synthetic"),
    "More on networks": ("recipe", "inspect", "download", "pseudo-labels"),
}
"""The commands as listed by --help, in the order of the README and the tutorial."""

outcome_receiver: ContextVar[Callable[[Outcome, Reporter], None] | None] = ContextVar(
    "outcome_receiver", default=None
)
"""If set, it gets the outcome of a command, which is then not printed."""
owns_process: ContextVar[bool] = ContextVar("owns_process", default=False)
"""Whether the process ends with the command, as it does in a shell."""

_HOME = re.compile(r"(?:^|(?<==))~[\w.-]*(?=[/\\]|$)")
"""`~` or `~user` at the start of an argument, or after its `=`."""


class _CommandGroup(TyperGroup):
    """The program itself, whose --help lists the commands as in `GROUPS`."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        commands = settings["commands"]
        for title, names in GROUPS.items():
            for name in commands.keys() & names:
                commands[name].rich_help_panel = title

    def list_commands(self, ctx: Any) -> list[str]:
        return [name for names in GROUPS.values() for name in names if name in self.commands]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        help_page.clear_flag_placeholders(self, ctx)
        super().format_help(ctx, formatter)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Replace the `~` of home folders, which shells leave in `--data=~/data` and in quotes."""
        expanded = [_HOME.sub(lambda home: os.path.expanduser(home[0]), word) for word in args]
        return super().parse_args(ctx, expanded)


class _StrictCommand(help_page.Command):
    """Refuses URLs for local paths, and several values for an option that takes one."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        parser = self.make_parser(ctx)
        options: list[Any] = [p for p in self.params if p.param_type_name == "option"]
        single_options = [o for o in options if not o.is_flag and not o.multiple]
        for option in single_options:
            repeatable = copy.copy(option)
            repeatable.multiple = True
            repeatable.add_to_parser(parser, ctx)
        values = parser.parse_args([*args])[0]
        for option in single_options:
            if len(set(values.get(option.name, ()))) > 1 and not ctx.resilient_parsing:
                ctx.fail(f"{option.opts[0]} takes one value, but got several. Give it once.")
        if not ctx.resilient_parsing:
            local_paths.refuse_urls(self, values)
        rest = super().parse_args(ctx, args)
        if errors.IS_WINDOWS:
            windows_arguments.convert_values(self, ctx.params)
        return rest


class _Application(typer.Typer):
    """Makes every command a `_StrictCommand`."""

    def command(self, name: str | None = None, **settings: Any) -> Any:
        return super().command(name, cls=_StrictCommand, **settings)


app = _Application(
    name="vsodpipe",
    cls=_CommandGroup,
    help="A data pipeline for video salient object detection: optical flow, manifests, zarr "
    "stores, training, inference and evaluation.",
    epilog="First time here? Run: vsodpipe demo",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)

DataOption = Annotated[
    Path | None, Option("--data", help="Data root (default: $VSODPIPE_DATA or ./datasets).")
]
ManifestOption = Annotated[
    str,
    Option(
        "--manifest",
        metavar="PATH",
        help="Manifest (.json, .txt, .csv), dataset, folder or store; a name, path or URL.",
    ),
]
DeviceOption = Annotated[
    str,
    Option(
        "--device",
        help="auto, cpu, cuda, cuda:1, xpu or mps.",
        autocompletion=completion.suggest_values("auto", "cpu", "cuda", "xpu", "mps"),
    ),
]
NetworkOption = Annotated[
    list[str] | None,
    Option(
        "--network", metavar="FILE", help="Python file of your own network, if the run used one."
    ),
]
ModelArgument = Annotated[
    str,
    Argument(
        help="Network, such as dbsnet, or your own: FILE.py.",
        autocompletion=completion.suggest_models,
    ),
]
DatasetOption = Annotated[
    list[str] | None,
    Option(
        help="Use only this dataset of the manifest; repeatable.",
        autocompletion=completion.suggest_manifest_datasets,
    ),
]
BatchOption = Annotated[
    int,
    Option("--batch", min=0, help="Batch size; 0 means 8 frames on CUDA, else 1 frame or clip."),
]
ClusterOption = Annotated[
    str | None,
    Option(
        "--cluster",
        metavar="ADDRESS",
        help="Dask cluster: local:N for N processes, or the tcp:// address of a scheduler.",
    ),
]
ProtocolOption = Annotated[
    choices.Protocol | None, Option(help="Evaluation protocol (default: that of the dataset).")
]
FramesOption = Annotated[
    choices.Frames | None, Option(help="Frames to evaluate (default: as the protocol says).")
]
CutsOption = Annotated[
    choices.Cuts | None,
    Option(
        help="none: the videos have no cuts, however much two frames differ, as in a time lapse "
        "(default: as in the existing result, else auto, which detects cuts)."
    ),
]
MasksAsOption = Annotated[
    choices.MasksAs | None,
    Option(
        "--masks-as", help="What counts as foreground in the masks (default: as before, else auto)."
    ),
]
ClassOption = Annotated[
    list[str] | None,
    Option(
        "--class",
        metavar="VALUE",
        help="The foreground: a number or R,G,B in mask images, or a class of exported labels; "
        "repeatable.",
    ),
]
VoidOption = Annotated[
    list[str] | None,
    Option(
        "--void",
        metavar="VALUE",
        help="Unlabelled pixels: a number or R,G,B in mask images, or none; repeatable.",
    ),
]
AttributesOption = Annotated[
    str | None,
    Option(
        metavar="TABLE",
        help="Labels, captions or subjects: a CSV, TSV or JSON file with a row for each "
        "video and a column video, or a list of PATH LABEL.",
    ),
]
MapOption = Annotated[
    list[str] | None,
    Option(
        "--map",
        metavar="NAME=FOLDER",
        help="Add maps of your own as the key NAME; repeatable. NAME:ROLE sets the role: image, "
        "mask, labels, scalar, float or float3 (default: detected). FOLDER may be a pattern. "
        "The names flow, flow_backward and occlusion take flow that you already have. "
        "An import takes maps only with --own.",
    ),
]
ResizeOption = Annotated[
    bool, Option("--resize", help="Resize saliency maps to the size of the ground truth.")
]
SkipVoidOption = Annotated[
    bool, Option("--skip-void", help="Leave void pixels out, even if the protocol counts them.")
]
PartialOption = Annotated[
    bool, Option("--partial", help="Evaluate even if some saliency maps are missing.")
]
EvalWorkersOption = Annotated[
    int | None, Option("--workers", min=1, help="Number of processes (default: one per core).")
]
ForceOption = Annotated[bool, Option("--force", help="Replace existing results.")]
CONFIRM_HELP = (
    "Accept the masks, maps and rows of a video that was moved, replaced or deleted; repeatable, "
    "* is any text."
)
AllowOutdatedOption = Annotated[
    bool,
    Option(
        "--allow-outdated", help="Use the data as it is stored, even if its sources have changed."
    ),
]
JsonOption = Annotated[bool, Option("--json", help="Print the result as JSON.")]
QuietOption = Annotated[bool, Option("--quiet", "-q", help="Print warnings and errors only.")]


def _print_version(requested: bool) -> None:
    if requested:
        typer.echo(__version__)
        raise typer.Exit


@app.callback()
def _declare_global_options(
    version: Annotated[
        bool, Option("--version", callback=_print_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    """Only declares --version, which acts through its callback."""


def command[Function: Callable[..., Any]](
    name: str | None = None, *, job: str = "", **settings: Any
) -> Callable[[Function], Function]:
    """Return a decorator that registers a function as a command, with --json and --quiet.

    The function takes a `reporter` beside its own options and returns an Outcome, which is printed.

    Args:
        name: The command's name; by default, that of the function.
        job: For a function that only declares options: the function that takes them, such as
            `flows.job:run`.
        **settings: Passed to `typer.Typer.command`, such as `epilog`.
    """

    def register(function: Function) -> Function:
        @functools.wraps(function)
        def run(*, as_json: bool, quiet: bool, **options: Any) -> None:
            form = options.get("form", "json")
            if as_json and form not in ("table", "json"):
                raise UsageError(f"--json and --format {form} exclude each other. Remove one.")
            if as_json and "form" in options and not outcome_receiver.get():  # Python shows tables
                options["form"] = "json"
            reporter = Reporter(quiet)
            with reporter.hold_remarks():
                if job:
                    run_job, job_options = _load_job(name or function.__name__, job, options)
                    _wait_for_imports(name or function.__name__, options, reporter)
                    outcome = run_job(job_options, reporter)
                else:
                    outcome = function(reporter=reporter, **options)
                if not _leaves_output_to_rank_0(name or function.__name__):
                    print_outcome(outcome, reporter, as_json=as_json)
                elif receive := outcome_receiver.get():  # a call from Python returns its result
                    receive(outcome, Reporter(quiet=True))

        signature = _build_signature(function)
        del run.__wrapped__  # typer would read the signature of the function itself
        run.__signature__ = signature  # type: ignore[attr-defined]
        run.__annotations__ = {p.name: p.annotation for p in signature.parameters.values()}
        app.command(name, **settings)(run)
        return function

    return register


def _wait_for_imports(command_name: str, options: dict[str, Any], reporter: Reporter) -> None:
    """Let the commands that follow an import wait for it, if it is still running."""
    if command_name in ("flow", "manifest", "pack"):
        from vsodpipe.datasets.running_imports import wait_for_imports

        is_pack = command_name == "pack"
        names = [options["name"], *(options["more"] or ())] if is_pack else options["names"]
        wait_for_imports(names or (), options["data"], reporter.say)


def _leaves_output_to_rank_0(command_name: str) -> bool:
    """Return whether another process prints the result. Tasks of srun only train together."""
    launch = read_launch()
    return launch.rank > 0 and (launch.launcher == "torchrun" or command_name == "train")


def _build_signature(function: Callable[..., Any]) -> inspect.Signature:
    """Return the signature that typer reads: without `reporter`, with --json and --quiet."""
    signature = inspect.signature(function, eval_str=True)
    keyword = inspect.Parameter.KEYWORD_ONLY
    parameters = [
        *(p for p in signature.parameters.values() if p.name != "reporter"),
        inspect.Parameter("as_json", keyword, default=False, annotation=JsonOption),
        inspect.Parameter("quiet", keyword, default=False, annotation=QuietOption),
    ]
    return signature.replace(parameters=parameters, return_annotation=None)


def _load_job(
    command_name: str, job: str, options: dict[str, Any]
) -> tuple[Callable[..., Outcome], Any]:
    """Import a job, and build its options, which have the names of the command's parameters."""
    is_rank = read_launch().world_size > 1  # ranks stop together, once they have connected
    if command_name in ("train", "test", "run", "pack") and not is_rank:
        from vsodpipe.cli.typos import refuse_typos

        refuse_typos(command_name, options)
    if isinstance(manifest := options.get("manifest"), str) and not is_rank:
        from vsodpipe.resolve.names import check_manifest_exists

        check_manifest_exists(manifest)  # before the job's imports, which take seconds
    module, _, name = job.partition(":")
    with pause_garbage_collection():  # it would take a sixth of the time of these imports
        run = getattr(import_module(f"vsodpipe.{module}"), name)  # imports torch, unlike --help
        if owns_process.get():  # later collections, and those at the exit, would take a second
            gc.freeze()
    options_class = get_type_hints(run)["options"]
    values = {key: value for key, value in options.items() if value is not None}
    if hasattr(options_class, "left_out"):  # the job tells a default from the same value as given
        values["left_out"] = options.keys() - values.keys()
    return run, options_class(**values)


def print_outcome(outcome: Outcome, reporter: Reporter, *, as_json: bool) -> None:
    """Print the result on stdout and its summary on stderr. Raises its fault, if any."""
    if receive := outcome_receiver.get():
        receive(outcome, reporter)
        return
    if as_json and outcome.value is not None:
        typer.echo(format_json(outcome.value))
    else:
        for part in outcome.shown:
            if isinstance(part, str):
                typer.echo(escape_unprintable(part))
            else:
                print_tables(part)
    outcome.print_summary(reporter)
    outcome.raise_fault()


def format_json(value: Any) -> str:
    """Return the value of an outcome as JSON, without the secrets of its URLs."""
    return redact(json.dumps(value, indent=1, default=str))
