"""The command `stats`."""

from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from vsodpipe.cli import app, completion
from vsodpipe.stats.columns import MEASURES


@app.command(
    job="stats.job:run",
    epilog="Example: vsodpipe stats DAVIS_train --sort mask_jump --preview worst.jpg",
)
def stats(
    names: Annotated[
        list[str],
        Argument(
            help="Datasets, folders, stores or manifests.",
            autocompletion=completion.suggest_datasets,
        ),
    ],
    sort: Annotated[
        str | None,
        Option(
            metavar="COLUMN",
            help=f"Sort the videos and list the worst frames by one of: {', '.join(MEASURES)}. "
            "The highest come first; of brightness and sharpness, the lowest.",
            autocompletion=completion.suggest_values(*MEASURES),
        ),
    ] = None,
    reverse: Annotated[bool, Option("--reverse", help="Sort the other way round.")] = False,
    csv: Annotated[
        Path | None, Option(help="Write a row for each frame to this .csv file.")
    ] = None,
    preview: Annotated[
        Path | None,
        Option(help="Write the worst frames, or else the findings, as a sheet: .jpg or .png."),
    ] = None,
    masks_as: app.MasksAsOption = None,
    cluster: app.ClusterOption = None,
    data: app.DataOption = None,
    force: Annotated[bool, Option("--force", help="Measure all videos again.")] = False,
    classes: app.ClassOption = None,
    void: app.VoidOption = None,
    cuts: app.CutsOption = None,
    allow_outdated: app.AllowOutdatedOption = False,
) -> None:
    """Measure motion, image quality and masks, and find duplicates.

    Motion is in percent of the diagonal for each frame. Results are kept, so only new videos are
    measured. To select frames by these columns, use manifest --where.
    """
