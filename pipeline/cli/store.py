"""The commands for stores: `pack`, `store` and `unpack`."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Literal

from typer import Argument, Option

from vsodpipe.cli import app, choices, completion
from vsodpipe.cli.data import UnlabelledOption
from vsodpipe.cli.engine import ENGINE_SECTION, add_engine_flags
from vsodpipe.errors import check_suffix, counted, shell
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter

StoreArgument = Annotated[
    str,
    Argument(
        metavar="STORE",
        help="Name, path or URL of a .zarr or .h5 store.",
        autocompletion=completion.suggest_stores,
    ),
]
SourceArgument = Annotated[
    str,
    Argument(
        metavar="SOURCE",
        help="Dataset, manifest, store to update, or videos: a file, folder, glob, pattern, "
        "archive, URL or list.",
        autocompletion=completion.suggest_datasets,
    ),
]
MoreVideosArgument = Annotated[list[str] | None, Argument(metavar="VIDEOS", help="More videos.")]

STORE_SECTION = "Store"
"""Title of the section of --help with the options for the contents and format of the store."""
ContainerOption = Annotated[
    choices.Container,
    Option(
        "--format",
        help="Store format; hdf5 is only for a dataset or manifest.",
        rich_help_panel=STORE_SECTION,
    ),
]
SizeOption = Annotated[
    str | None,
    Option(
        metavar="SIZE",
        help="Stored size in pixels: N, HEIGHTxWIDTH, 480p (always 480x854), native, or short:N "
        "for the short side at the same aspect ratio (default: as in the store, else 384).",
        rich_help_panel=STORE_SECTION,
    ),
]
CompressionOption = Annotated[
    choices.Compression | None,
    Option(
        help="raw loads fastest; small is jpeg at a lower quality; video is the smallest, with "
        "H.264 frames and lossy flow vectors (default: as in the store, else raw).",
        rich_help_panel=STORE_SECTION,
    ),
]
StoredFlowOption = Annotated[
    choices.StoredFlow | None,
    Option(
        help="Flow to store; missing images are rendered from the vectors on reading (default: "
        "both if it is computed here, else images; with --compression video, vectors if any).",
        autocompletion=completion.suggest_values("images", "vectors", "both"),
        rich_help_panel=STORE_SECTION,
    ),
]
FlowErrorOption = Annotated[
    float | None,
    Option(
        metavar="PX",
        help="With --compression video: largest error of a flow vector, in pixels of the stored "
        "size (default: as in the store, else 0.25).",
        rich_help_panel=STORE_SECTION,
    ),
]
ForNetworkOption = Annotated[
    str | None,
    Option(
        "--for",
        help="Take size and arrays from the recipe of this network, cached features included.",
        autocompletion=completion.suggest_trainable_models,
        rich_help_panel=STORE_SECTION,
    ),
]
ForStageOption = Annotated[
    str | None,
    Option(
        help="With --for: the stage (default: the last that train runs here).",
        rich_help_panel=STORE_SECTION,
    ),
]
OutOption = Annotated[
    str | None,
    Option(
        metavar="PATH",
        help="Path or URL to write (default: DATA/NAME.zarr, where train finds it).",
        rich_help_panel=STORE_SECTION,
    ),
]
RemoveOption = Annotated[
    list[str] | None,
    Option(
        metavar="VIDEO",
        help="Remove a video from the store, which may be the SOURCE; repeatable, * is any text.",
        rich_help_panel=STORE_SECTION,
    ),
]
ConfirmOption = Annotated[
    list[str] | None, Option(metavar="VIDEO", help=app.CONFIRM_HELP, rich_help_panel=STORE_SECTION)
]

EngineOption = Annotated[
    str | None,
    Option(
        help="Compute flow while packing, with an engine such as dis, or your own FILE.py.",
        autocompletion=completion.suggest_engines,
        rich_help_panel=ENGINE_SECTION,
    ),
]
DirectionOption = Annotated[
    Literal["forward", "both"] | None,
    Option(
        help="both: also store backward flow, as vectors (default: forward).",
        rich_help_panel=ENGINE_SECTION,
    ),
]
OcclusionOption = Annotated[
    bool,
    Option(
        "--occlusion",
        help="Also store occlusion masks (forward-backward consistency).",
        rich_help_panel=ENGINE_SECTION,
    ),
]
NoOcclusionOption = Annotated[
    bool,
    Option(
        "--no-occlusion",
        help="With --force: drop the occlusion masks of the store.",
        rich_help_panel=STORE_SECTION,
    ),
]

VIDEO_SECTION = "Video files"
"""Title of the section of --help with the options for reading video files."""
MasksOption = Annotated[
    str | None,
    Option(
        metavar="PATH",
        help="Folder, archive or URL with a folder of masks for each video, the export of a "
        "labelling tool, a pattern such as 'gt/{video}_{frame+1}.png', or none.",
    ),
]
SegmentsOption = Annotated[
    str | None,
    Option(
        metavar="TABLE",
        help="Pack parts of long recordings: a CSV file with the columns video, start, end and "
        "optionally name. Each row becomes a video, and further columns its attributes.",
        rich_help_panel=VIDEO_SECTION,
    ),
]
StrideOption = Annotated[
    int | None,
    Option(min=1, help="Store every Nth frame of a video.", rich_help_panel=VIDEO_SECTION),
]
FpsOption = Annotated[
    float | None,
    Option(
        min=0.001, help="Store at most this many frames per second.", rich_help_panel=VIDEO_SECTION
    ),
]
SkipBadOption = Annotated[
    bool,
    Option(
        "--skip-bad",
        help="List unreadable videos, those on which the engine fails, and rows without "
        "frames, and continue without them.",
        rich_help_panel=VIDEO_SECTION,
    ),
]

MAX_LISTED_FAULTS = 10
"""`store --check` prints this many faults; --json has all."""


@app.command(
    job="pack.job:run",
    epilog='Example: vsodpipe pack "clips/*.mp4" --engine dis --out clips.zarr',
)
@add_engine_flags()
def pack(
    name: SourceArgument,
    more: MoreVideosArgument = None,
    container: ContainerOption = "zarr",
    size: SizeOption = None,
    compression: CompressionOption = None,
    flow: StoredFlowOption = None,
    flow_error: FlowErrorOption = None,
    network: ForNetworkOption = None,
    stage: ForStageOption = None,
    out: OutOption = None,
    remove: RemoveOption = None,
    engine: EngineOption = None,
    direction: DirectionOption = None,
    occlusion: OcclusionOption = False,
    masks: MasksOption = None,
    masks_as: app.MasksAsOption = None,
    maps: app.MapOption = None,
    segments: SegmentsOption = None,
    attributes: app.AttributesOption = None,
    stride: StrideOption = None,
    fps: FpsOption = None,
    skip_bad: SkipBadOption = False,
    dry_run: Annotated[
        bool, Option("--dry-run", help="Only estimate size, time, and what an update copies.")
    ] = False,
    cluster: app.ClusterOption = None,
    device: app.DeviceOption = "auto",
    data: app.DataOption = None,
    force: app.ForceOption = False,
    unlabelled: UnlabelledOption = None,
    classes: app.ClassOption = None,
    void: app.VoidOption = None,
    cuts: app.CutsOption = None,
    no_occlusion: NoOcclusionOption = False,
    allow_outdated: app.AllowOutdatedOption = False,
    confirm: ConfirmOption = None,
) -> None:
    """Pack videos or a dataset, with masks and flow, into a zarr store."""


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
    from vsodpipe.pack.maintenance import inspect as store_inspect
    from vsodpipe.pack.maintenance.check import check_store, open_checked_store
    from vsodpipe.pack.transaction.interrupted import open_after_finishing
    from vsodpipe.resolve.names import locate_store
    from vsodpipe.store import reader

    if preview is not None:
        check_suffix("--preview", preview, store_inspect.SUFFIXES)
    url = locate_store(url, data)
    if check:
        opened = open_after_finishing(lambda: open_checked_store(url), reporter.say)
    else:
        opened = reader.Store(url)
    about = store_inspect.describe(opened)
    for line in store_inspect.format_description(about):
        reporter.say(line)
    if store_inspect.has_stored_secrets(opened):
        reporter.warn(
            f"{url} holds passwords or signatures of URLs. Before you share it, run its vsodpipe "
            "pack command again, which removes them."
        )
    if preview is not None:
        frames = store_inspect.write_preview(preview, opened)
        about["preview"] = str(preview)
        reporter.say(f"wrote {preview}: {frames} stored frames")
    if not check:
        return Outcome(about)
    result, remedy = check_store(opened, catalogue.data_root(data), reporter)
    about["check"] = asdict(result)
    verdict = counted(len(result.faults), "fault") if result.faults else "all intact"
    checked = f"{counted(result.chunks, 'chunk')} and {counted(result.sources, 'file')}"
    reporter.say(f"checked {checked}: {verdict}")
    for problem in result.faults[:MAX_LISTED_FAULTS]:
        reporter.warn(problem)
    fault = f"{url}: {verdict}. {remedy}" if result.faults else ""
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
    from vsodpipe.datasets import catalogue
    from vsodpipe.provenance import flow_at_cuts
    from vsodpipe.provenance.import_facts import read_import_facts
    from vsodpipe.resolve import names, stores
    from vsodpipe.resolve.dataset import Dataset
    from vsodpipe.store import unpack as store_unpack

    store = stores.open_named_store(names.locate_store(url), catalogue.data_root(None))
    at_cuts = flow_at_cuts.read_from_store(store)
    details = read_import_facts(Dataset.from_store(store)).to_record_entry()
    folder = store_unpack.unpack(
        store, out, reporter, force=force, at_cuts=at_cuts, details=details
    )
    videos = len(store.videos)
    frames = len(store)
    return Outcome(
        {"folder": folder, "videos": videos, "frames": frames},
        (f"{folder}: {counted(videos, 'video')}, {counted(frames, 'frame')}",),
        shell("vsodpipe", "manifest", "--data", out),
    )
