"""The command `vsodpipe serve`, and `--server` to run the other commands as jobs there."""

import functools
import inspect
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import typer
from typer import Option

from vsodpipe.cli import completion
from vsodpipe.cli.app import DataOption, app, print_outcome
from vsodpipe.cli.parameters import get_json_name
from vsodpipe.errors import UsageError, unknown
from vsodpipe.runtime import environment
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.jobs.kinds import KINDS

ServerOption = Annotated[
    str | None,
    Option(
        "--server",
        metavar="URL",
        envvar=environment.SERVER.name,
        show_envvar=False,
        help="Run on the vsodpipe serve at http://HOST:PORT (default: $VSODPIPE_SERVER).",
    ),
]


@app.command(epilog="Example: vsodpipe serve --data datasets --port 8765")
def serve(
    data: DataOption = None,
    host: Annotated[
        str,
        Option(metavar="HOST", help="Address to listen on; 0.0.0.0 admits other machines."),
    ] = "127.0.0.1",
    port: Annotated[int, Option(min=0, max=65535, help="Port; 0 for any free one.")] = 8765,
    cluster: Annotated[
        str | None,
        Option(
            metavar="ADDRESS", help="Cluster for the tasks of jobs: local:N or tcp://... of dask."
        ),
    ] = None,
    watch: Annotated[
        Path | None, Option(help="Folder whose new videos are imported and packed.")
    ] = None,
    engine: Annotated[
        str, Option(help="With --watch: flow engine.", autocompletion=completion.suggest_engines)
    ] = "raft_large",
    jobs: Annotated[int, Option(min=1, help="Number of jobs to run at once.")] = 2,
) -> None:
    """Offer the commands to other people: a web page, jobs over HTTP, data at URLs."""
    from vsodpipe import flows
    from vsodpipe.datasets import catalogue
    from vsodpipe.io import remote
    from vsodpipe.runtime import cluster as clusters
    from vsodpipe.service.jobs import conflicts

    try:
        from vsodpipe.service.server import process as server_process
        from vsodpipe.service.server import settings as server_settings
    except ModuleNotFoundError as error:
        raise UsageError(
            f"serve: {error.name} is not installed. Run: pip install 'vsodpipe[serve]'"
        ) from error
    clusters.check_cluster(cluster)
    root = catalogue.data_root(data)
    if data is None and not root.exists():
        root.mkdir(parents=True)
    if engine not in flows.names():
        raise unknown("engine", engine, flows.names())
    conflicts.ask_engines()
    server_process.run(
        server_settings.Settings(
            data=root.absolute(),
            runs=Path("runs").absolute(),
            manifests=Path("manifests").absolute(),
            host=host,
            port=port,
            cluster=cluster,
            watch=None if watch is None else watch.absolute(),
            engine=engine,
            jobs=jobs,
        ),
        remote.read_token(),
    )


def add_server_option() -> None:
    """Add `--server` to all commands that can run as jobs."""
    for command in app.registered_commands:
        function = command.callback
        if function is not None and (command.name or function.__name__) in KINDS:
            command.callback = _wrap_with_server_option(function)


def _wrap_with_server_option(function: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(function)
    def run_command(ctx: typer.Context, server: str | None, **values: Any) -> None:
        if not server:
            return function(**values)
        from vsodpipe.io import remote
        from vsodpipe.service import client

        kind = str(ctx.info_name)
        options = _collect_given_options(ctx, values)
        reporter = Reporter(options.pop("quiet", False))
        source = ctx.get_parameter_source("server")
        if source and source.name == "ENVIRONMENT" and "://" in str(options.get("manifest")):
            # The variable is set for the token, and a job could not read a URL.
            reporter.say("note: running on this machine, as the manifest is a URL")
            return function(**values)
        connection = client.Server(server, remote.read_token())
        if kind == "predict" and (files := _find_local_files(options["names"], reporter)):
            arguments = {k: v for k, v in options.items() if k not in ("names", "out", "json")}
            folder = Path(options["out"]) if "out" in options else None
            written = client.predict_remotely(connection, files, arguments, folder, reporter)
            if "json" in options:
                print_outcome(Outcome(written), reporter, as_json=True)
            return
        show = "json" in options or KINDS[kind].prints
        if not KINDS[kind].prints:  # these always return JSON
            options.pop("json", None)
        if kind in ("pack", "import", "flow"):
            from vsodpipe.service.local_inputs import run_with_inputs

            outcome = run_with_inputs(connection, kind, options, reporter)
            print_outcome(outcome, reporter, as_json=show)
        else:
            client.run_remote_job(connection, kind, options, reporter, show=show)

    signature = inspect.signature(function, eval_str=True)
    kind = inspect.Parameter.KEYWORD_ONLY
    parameters = [
        *(parameter.replace(kind=kind) for parameter in signature.parameters.values()),
        inspect.Parameter("server", kind, default=None, annotation=ServerOption),
        inspect.Parameter("ctx", kind, annotation=typer.Context),
    ]
    run_command.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    run_command.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return run_command


def _find_local_files(names: list[str], reporter: Reporter) -> list[Path]:
    """Return the videos if they are files of this machine. Raises UsageError if only some are."""
    from vsodpipe.datasets.discovery.local_videos import drop_results_and_proxies

    paths = drop_results_and_proxies([Path(name) for name in names], reporter)
    files = [path for path in paths if path.is_file()]
    if files and len(files) < len(paths):
        missing = next(path for path in paths if path not in files)
        raise UsageError(
            f"{missing}: no such file on this machine, but {files[0]} is. Name files of this "
            "machine, or videos of the server."
        )
    return files


def _collect_given_options(ctx: typer.Context, values: dict[str, Any]) -> dict[str, Any]:
    """Return the options given on the command line, by their JSON names."""
    options = {}
    for parameter in ctx.command.params:
        source = ctx.get_parameter_source(parameter.name or "")
        if parameter.name in values and source is not None and source.name == "COMMANDLINE":
            value = values[parameter.name]
            if isinstance(value, Path):  # as it was typed, since `./clips` differs from `clips`
                value = ctx.params[parameter.name]
            is_list = isinstance(value, (list, tuple))
            options[get_json_name(parameter)] = (
                [_to_json_value(v) for v in value] if is_list else _to_json_value(value)
            )
    return options


def _to_json_value(value: Any) -> Any:
    return value if isinstance(value, (bool, int, float, str)) else str(value)
