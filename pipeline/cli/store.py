"""The commands for stores: `pack`, `store` and `unpack`."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from vsodpipe.cli import app, choices, completion
from vsodpipe.cli import predict as flow_cli
from vsodpipe.errors import check_suffix, counted, shell
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter

StoreArgument = Annotated[
    str,
    Argument(
        metavar="STORE",
        help="Path or URL of a .zarr or .h5 store.",
        autocompletion=completion.stores,
    ),
]


@app.command(
    job="store.pack.job:run",
    epilog="Example: vsodpipe pack 'clips/*.mp4' --engine dis --out clips.zarr",
)
def pack(
    name: Annotated[
        str,
        Argument(
            help="Dataset or manifest; or videos: a file, folder, glob, archive, URL or .txt list.",
            autocompletion=completion.present,
        ),
    ],
    more: Annotated[list[str] | None, Argument(help="More videos.")] = None,
    container: Annotated[choices.Container, Option("--format", help="Store format.")] = "zarr",
    size: Annotated[
        str | None,
        Option(help="Stored size in pixels: N, HEIGHTxWIDTH, 480p or native (default: 384)."),
    ] = None,
    compression: Annotated[
        choices.Compression, Option(help="raw loads fastest; small is jpeg at a lower quality.")
    ] = "raw",
    flow: Annotated[
        choices.StoredFlow | None,
        Option(help="Flow images, raw vectors or both (default: both if computed, else images)."),
    ] = None,
    network: Annotated[
        str | None,
        Option(
            "--for",
            help="Take size and arrays from the recipe of this network, cached features included.",
            autocompletion=completion.trainable,
        ),
    ] = None,
    stage: Annotated[
        str | None, Option(help="With --for: the stage (default: the last that train runs here).")
    ] = None,
    out: Annotated[
        str | None,
        Option(help="Path or URL to write (default: DATA/NAME.zarr, where train finds it)."),
    ] = None,
    engine: Annotated[
        str | None,
        Option(
            help="Compute flow on the way: raft_large, raft_small, dis, or your own FILE.py.",
            autocompletion=completion.engines,
        ),
    ] = None,
    weights: flow_cli.WeightsOption = None,
    updates: flow_cli.UpdatesOption = None,
    preset: flow_cli.PresetOption = None,
    precision: flow_cli.PrecisionOption = None,
    batch: Annotated[int | None, Option(min=1, help="Frame pairs that RAFT takes at once.")] = None,
    compile: Annotated[bool, Option("--compile", help="Use torch.compile for RAFT.")] = False,
    memory: Annotated[float | None, Option(help="Memory limit for RAFT in GiB.")] = None,
    max_side: flow_cli.MaxSideOption = None,
    occlusion: Annotated[
        bool, Option("--occlusion", help="Also store where forward and backward flow disagree.")
    ] = False,
    masks: Annotated[
        str | None, Option(help="Folder, archive or URL with a folder of masks for each video.")
    ] = None,
    masks_as: app.MasksAsOption = None,
    stride: Annotated[int | None, Option(min=1, help="Store every Nth frame of a video.")] = None,
    fps: Annotated[
        float | None, Option(min=0.001, help="Store at most this many frames per second.")
    ] = None,
    skip_bad: Annotated[
        bool, Option("--skip-bad", help="List videos that cannot be read, and go on without them.")
    ] = False,
    dry_run: Annotated[bool, Option("--dry-run", help="Only estimate size and time.")] = False,
    cluster: app.ClusterOption = None,
    device: app.DeviceOption = "auto",
    data: app.DataOption = None,
    force: app.ForceOption = False,
) -> None:
    """Pack videos or a dataset, with masks and flow, into a zarr or HDF5 store."""


@app.command(epilog="Example: vsodpipe store datasets/DAVIS_train.zarr --check")
def store(
    url: StoreArgument,
    check: Annotated[
        bool, Option("--check", help="Verify all checksums, also those of the source files.")
    ] = False,
    preview: Annotated[
        Path | None, Option(help="Write a contact sheet of its frames: .jpg or .png.")
    ] = None,
    data: app.DataOption = None,
    *,
    reporter: Reporter,
) -> Outcome:
    """Show the contents of a store, or verify its checksums."""
    from vsodpipe.datasets import catalogue
    from vsodpipe.store import inspect as store_inspect
    from vsodpipe.store import reader

    if preview is not None:
        check_suffix("--preview", preview, store_inspect.SUFFIXES)
    opened = reader.Store(url)
    about = store_inspect.describe(opened)
    for line in store_inspect.lines(about):
        reporter.say(line)
    if preview is not None:
        frames = store_inspect.write_preview(preview, opened)
        about["preview"] = str(preview)
        reporter.say(f"wrote {preview}: {frames} stored frames")
    fault = ""
    if check:
        checked = store_inspect.check(opened, catalogue.data_root(data), reporter)
        about["check"] = asdict(checked)
        outcome = f"{len(checked.faults)} faults" if checked.faults else "all intact"
        reporter.say(f"checked {checked.chunks} chunks and {checked.sources} files: {outcome}")
        for problem in checked.faults[:10]:
            reporter.warn(problem)
        if checked.faults:
            fault = f"{url}: {outcome}. Re-pack it with --force."
    return Outcome(about, fault=fault)


@app.command(epilog="Example: vsodpipe unpack datasets/DAVIS_train.zarr --out datasets_384")
def unpack(
    url: StoreArgument,
    out: Annotated[Path, Option(help="Data root to write to.")],
    force: app.ForceOption = False,
    *,
    reporter: Reporter,
) -> Outcome:
    """Turn a store back into image files."""
    from vsodpipe.store import reader
    from vsodpipe.store import unpack as store_unpack

    store = reader.Store(url)
    folder = store_unpack.unpack(store, out, reporter, force=force)
    videos, frames = len(store.videos), len(store)
    return Outcome(
        {"folder": folder, "videos": videos, "frames": frames},
        (f"{folder}: {counted(videos, 'video')}, {counted(frames, 'frame')}",),
        shell("vsodpipe", "manifest", "--data", out),
    )
