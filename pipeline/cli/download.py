"""The command `download`."""

from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from vsodpipe.cli import app, completion


@app.command(job="predict.download:run", epilog="Example: vsodpipe download --out weights")
def download(
    names: Annotated[
        list[str] | None,
        Argument(
            help="Networks and flow engines, such as objects, dbsnet, raft_large (default: all).",
            autocompletion=completion.suggest_downloads,
        ),
    ] = None,
    out: Annotated[
        Path | None, Option(help="Also copy the files to this folder, for an offline machine.")
    ] = None,
) -> None:
    """Download pretrained weights in advance, to work offline."""
