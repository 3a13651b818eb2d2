"""The command `run`."""

from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from vsodpipe.cli import app, completion
from vsodpipe.cli.engine import ENGINE_SECTION, add_engine_flags


@app.command(job="run.job:run", epilog="Example: vsodpipe run davis ~/Downloads/DAVIS")
@add_engine_flags("--flow-batch")
def run(
    name: Annotated[
        str,
        Argument(
            help="Dataset (davis; cars for cars_train and cars_test), store or manifest.",
            autocompletion=completion.suggest_cards,
        ),
    ],
    source: Annotated[
        str | None, Argument(help="Its downloaded folder or archive, unless it is imported.")
    ] = None,
    network: Annotated[
        list[str] | None,
        Option(
            help="Network to train: a name, a2s-v2, or your FILE.py; repeatable (default: dbsnet).",
            autocompletion=completion.suggest_trainable_models,
        ),
    ] = None,
    extra: Annotated[
        list[str] | None,
        Option(
            "--with",
            help="Add the training split of another imported dataset, such as duts; repeatable.",
            autocompletion=completion.suggest_cards,
        ),
    ] = None,
    no_objects: Annotated[
        bool,
        Option("--no-objects", help="Leave out the pretrained network objects and its download."),
    ] = False,
    stage: Annotated[
        list[str] | None,
        Option(
            help="Stage of every network; repeatable (default: the full recipe; on a CPU, cpu)."
        ),
    ] = None,
    assignments: Annotated[
        list[str] | None,
        Option(
            "--set",
            metavar="KEY=VALUE",
            help="Change a recipe key of every network, such as epochs=2; repeatable.",
        ),
    ] = None,
    backbone_weights: Annotated[
        str | None,
        Option(
            metavar="FILE|NAME",
            help="Backbone weights of every network: imagenet, a FILE, or none (random).",
            autocompletion=completion.suggest_values("imagenet", "none"),
        ),
    ] = None,
    task: Annotated[
        str | None,
        Option(
            help="For a2s-v2: c, d, o or t (default: o for videos, c for still images).",
            autocompletion=completion.suggest_values("c", "d", "o", "t"),
        ),
    ] = None,
    engine: Annotated[
        str | None,
        Option(
            help="Flow engine (default: that of existing flow, else raft_large; dis on a CPU).",
            rich_help_panel=ENGINE_SECTION,
            autocompletion=completion.suggest_engines,
        ),
    ] = None,
    out: Annotated[
        Path | None, Option(help="Folder for runs, table and report (default: runs/NAME).")
    ] = None,
    manifests: Annotated[Path, Option(help="Folder for the manifest.")] = Path("manifests"),
    dry_run: Annotated[bool, Option("--dry-run", help="Only print the plan.")] = False,
    force: Annotated[
        bool, Option("--force", help="Replace flow and maps of other settings, but never a run.")
    ] = False,
    cluster: app.ClusterOption = None,
    device: app.DeviceOption = "auto",
    data: app.DataOption = None,
    cuts: app.CutsOption = None,
    allow_outdated: app.AllowOutdatedOption = False,
) -> None:
    """Go from a download to a table: import, flow, train, test and compare networks.

    Of a dataset with only one split, about a fifth of the videos is held out for evaluation.
    """
