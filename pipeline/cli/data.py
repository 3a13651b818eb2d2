"""The commands that prepare data: `datasets`, `import`, `synthetic`, `manifest` and `export`."""

from collections.abc import Iterable
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

from rich.table import Table
from typer import Argument, Option

from vsodpipe.cli import app, choices, completion
from vsodpipe.errors import counted, unknown
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.runtime.tables import make_table

if TYPE_CHECKING:
    from vsodpipe.datasets.inventory import DatasetState

UnlabelledOption = Annotated[
    Literal["skip", "empty"] | None,
    Option(
        help="empty: in videos with masks, frames without one show no object, and get an empty "
        "mask (default: skip)."
    ),
]


@app.command(epilog="Example: vsodpipe datasets davsod")
def datasets(
    name: Annotated[
        str | None,
        Argument(
            help="Dataset to describe (default: list all).",
            autocompletion=completion.suggest_cards_and_datasets,
        ),
    ] = None,
    data: app.DataOption = None,
    *,
    reporter: Reporter,
) -> Outcome:
    """List datasets and what is installed, or show how to get one."""
    from vsodpipe.datasets import card as dataset_cards
    from vsodpipe.datasets import catalogue, inventory
    from vsodpipe.resolve.inventory import inspect_datasets
    from vsodpipe.resolve.names import locate_datasets

    root = catalogue.data_root(data)
    cards = dataset_cards.load_cards(root)
    if name is not None and name not in cards:
        owner = dataset_cards.find_card(name, root)
        installed = locate_datasets(root)
        if owner is not None:  # DAVIS_train is described by the card davis
            name = owner[0].key
        elif name not in installed:
            raise unknown("dataset", name, {*cards, *installed})
    states = inspect_datasets(root, name)
    about = {"card": dataset_cards.card_to_dict(cards[name])} if name in cards else {}
    value = {"root": str(root), **about, "datasets": {s.dataset: vars(s) for s in states}}
    if name is None:
        hint = "To see how to get a dataset: vsodpipe datasets CARD"
        return Outcome(value, (hint,), shown=(_tabulate_datasets(root, states),))
    card = cards.get(name)
    if card is None:
        return Outcome(value, shown=tuple(inventory.describe_own_dataset(s, root) for s in states))
    return Outcome(value, shown=(inventory.describe_card(card, root, states),))


def _tabulate_datasets(root: Path, states: Iterable[DatasetState]) -> Table:
    """Return a table of what the data root has of each dataset."""
    table = make_table(str(root), ["dataset", "card", "state"], ["videos", "frames", "masks"])
    for state in states:
        table.add_row(
            escape_unprintable(state.dataset),
            escape_unprintable(state.card or "-"),
            f"{state.state} (store)" if state.store else state.state,
            _format_count(state.videos, state.expected_videos),
            _format_count(state.frames, state.expected_frames),
            str(state.masks or ""),
        )
    return table


def _format_count(count: int, expected: int | None) -> str:
    return f"{count}/{expected}" if expected is not None else str(count or "")


@app.command(
    "import",
    job="curate.import_job:run",
    epilog="Example: vsodpipe import davis ~/Downloads/DAVIS",
)
def import_(
    name: Annotated[
        str,
        Argument(
            help="Dataset card, such as davis; with --own, a new name.",
            autocompletion=completion.suggest_cards,
        ),
    ],
    source: Annotated[
        list[str] | None,
        Argument(
            help="Downloaded folder or archive; with --own, your videos (default: as before)."
        ),
    ] = None,
    own: Annotated[
        bool,
        Option(
            "--own", help="Import your own videos: folders, video files, globs, patterns, archives."
        ),
    ] = False,
    masks: Annotated[
        Path | None,
        Option(
            help="With --own: folder, archive, export, or pattern such as "
            "'gt/{video}_{frame+1}.png' (default: found near the videos), or none."
        ),
    ] = None,
    classes: app.ClassOption = None,
    void: app.VoidOption = None,
    maps: app.MapOption = None,
    stride: Annotated[
        int | None, Option(min=1, help="Import every Nth frame (default: as the card says).")
    ] = None,
    damaged: Annotated[
        bool, Option("--damaged", help="With --own: accept video files with corrupt frames.")
    ] = False,
    masks_as: app.MasksAsOption = None,
    data: app.DataOption = None,
    force: app.ForceOption = False,
    remove: Annotated[
        list[str] | None,
        Option(
            metavar="VIDEO",
            help="With --own: remove a video, which needs no SOURCE; repeatable, * is any text.",
        ),
    ] = None,
    unlabelled: UnlabelledOption = None,
    attributes: app.AttributesOption = None,
    confirm: Annotated[list[str] | None, Option(metavar="VIDEO", help=app.CONFIRM_HELP)] = None,
) -> None:
    """Check a downloaded dataset, or your own videos, and link it into the data root."""


@app.command(epilog="Example: vsodpipe synthetic SYNTHETIC_train --videos 8000")
def synthetic(
    name: Annotated[str, Argument(help="Name of the new dataset, such as SYNTHETIC_train.")],
    videos: Annotated[int, Option(min=1, help="Number of videos; each has three frames.")],
    seed: Annotated[int, Option(min=0, help="Random seed.")] = 0,
    images: Annotated[
        str | None,
        Option(
            help="Dataset of still images with masks, whose objects move through the videos.",
            autocompletion=completion.suggest_datasets,
        ),
    ] = None,
    processes: Annotated[
        int | None, Option(min=1, help="Number of processes (default: one per core).")
    ] = None,
    data: app.DataOption = None,
    force: app.ForceOption = False,
    *,
    reporter: Reporter,
) -> Outcome:
    """Render synthetic videos with ground-truth masks, for training without real data."""
    from vsodpipe.datasets import catalogue, synthetic_dataset
    from vsodpipe.datasets.hints import next_step
    from vsodpipe.runtime.cores import count_cores

    root = catalogue.data_root(data)
    processes = processes or count_cores()
    result = synthetic_dataset.render_dataset(
        name, videos, root, reporter, seed=seed, images=images, processes=processes, force=force
    )
    summary = f"{result.folder}: {counted(result.videos, 'video')}, {result.drawn} of them new"
    following = next_step.propose_command([next_step.inspect_folder(name, root)])
    return Outcome(vars(result), (summary,), following)


NamesArgument = Annotated[
    list[str] | None,
    Argument(
        help="Datasets, groups, folders, stores or manifests (default: all datasets).",
        autocompletion=completion.suggest_datasets,
    ),
]
SplitOption = Annotated[
    str | None,
    Option(
        help="Only this split: train, val or test.",
        autocompletion=completion.suggest_values("train", "val", "test"),
    ),
]


@app.command(job="curate.job:run", epilog="Example: vsodpipe manifest DAVIS_train DAVIS_test")
def manifest(
    names: NamesArgument = None,
    name: Annotated[str | None, Option(help="Write a single manifest with this name.")] = None,
    split: SplitOption = None,
    video: Annotated[
        list[str] | None, Option(help="Only videos with this name or quoted glob; repeatable.")
    ] = None,
    where: Annotated[
        str | None,
        Option(
            metavar="EXPRESSION",
            help="Only frames for which this holds: comparisons of attributes or columns of stats, "
            "joined by and, or, not. p10 is a quantile, video.motion the median of a video.",
        ),
    ] = None,
    sample: Annotated[
        int | None, Option(min=1, help="Random sample of N videos per dataset.")
    ] = None,
    hold_out: Annotated[
        str | None,
        Option(
            metavar="FRACTION",
            help="Split by video into train and val: about this share is val, or the videos for "
            "which an expression such as 'fold == 2' holds.",
        ),
    ] = None,
    seed: Annotated[
        int | None, Option(help="Random seed of --sample and --hold-out (default: 0).")
    ] = None,
    weight: Annotated[
        list[str] | None,
        Option(metavar="DATASET=W", help="Sampling weight of a dataset in training; repeatable."),
    ] = None,
    check: Annotated[
        bool, Option("--check", help="Check existing manifests, all their files, and leaks.")
    ] = False,
    quick: Annotated[
        bool, Option("--quick", help="With --check: read only the headers of some images.")
    ] = False,
    start: Annotated[
        Path | None, Option("--root", help="Folder that the paths in a .txt are relative to.")
    ] = None,
    layout: Annotated[
        choices.Layout | None, Option(help="Read a folder in the layout of this published code.")
    ] = None,
    masks_as: app.MasksAsOption = None,
    preview: Annotated[
        int | None,
        Option(min=1, max=50, help="Also write a contact sheet with N frames per dataset."),
    ] = None,
    out: Annotated[Path, Option(help="Output folder.")] = Path("manifests"),
    data: app.DataOption = None,
    classes: app.ClassOption = None,
    void: app.VoidOption = None,
    cuts: Annotated[
        choices.Cuts | None,
        Option(help="With --where: none says that the videos have no cuts (default: auto)."),
    ] = None,
    by: Annotated[
        str | None,
        Option(
            metavar="ATTRIBUTE",
            help="With --hold-out: videos with the same value, as of a patient, stay in one split "
            "(default: as in the existing manifest; none takes that back).",
        ),
    ] = None,
) -> None:
    """Write manifests: checked lists of frames, masks and flow, for training and evaluation."""


@app.command(epilog="Example: vsodpipe export DAVIS_train DAVIS_test --layout dpa --out dpa")
def export(
    names: Annotated[
        list[str],
        Argument(
            help="Datasets, groups, stores, or .json manifests.",
            autocompletion=completion.suggest_datasets,
        ),
    ],
    layout: Annotated[choices.Layout, Option(help="Published code base whose layout to write.")],
    out: Annotated[Path, Option(help="Output folder: new, or of an earlier export.")],
    data: app.DataOption = None,
    allow_outdated: app.AllowOutdatedOption = False,
    *,
    reporter: Reporter,
) -> Outcome:
    """Write datasets in the layout of a published code base, as a folder that can be sent."""
    from vsodpipe.curate import export as layouts_export
    from vsodpipe.datasets import catalogue

    root = catalogue.data_root(data)
    exported = layouts_export.run(names, layout, out, root, reporter, allow_outdated=allow_outdated)
    return Outcome(asdict(exported), layouts_export.format_summary(exported, out))
