"""`vsodpipe import`: add an official download, or the user's videos (`--own`), to the data root.

`run` checks the options and lets `datasets.importing` write the files. It then reads the result
back, and returns a summary with the next command.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from vsodpipe.curate import read_back
from vsodpipe.datasets import catalogue, scanning, video_layouts
from vsodpipe.datasets.card import load_cards
from vsodpipe.datasets.hints import next_step
from vsodpipe.datasets.importing.attribute_import import AttributeImport
from vsodpipe.datasets.importing.data_folder import lock_data_root
from vsodpipe.datasets.importing.dataset_plan import list_gone_sources
from vsodpipe.datasets.importing.import_record import ImportCall, is_imported
from vsodpipe.datasets.importing.import_types import ImportedDataset, ImportSettings
from vsodpipe.datasets.importing.official import import_dataset
from vsodpipe.datasets.importing.user_videos import import_own
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.datasets.pixels import pixel_check, pixel_measures
from vsodpipe.errors import UsageError, counted, few, shell, unknown
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.option_fields import collect_given, format_flags, name_flag
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.confirmation import describe_gone, propose_confirming


@dataclass(frozen=True, kw_only=True)
class ImportOptions(ImportSettings):
    """What to import, and how."""

    name: str
    """A card, such as davis; with `own`, a new name."""
    source: Sequence[str] = ()
    """Paths of the official download, or of the user's videos. Empty for the recorded ones."""
    data: Path | None = None
    """The data root (default: `catalogue.data_root`)."""
    own: bool = False
    """Whether `source` has the user's own videos, which need no card."""
    attributes: str | None = None
    """A table with a row for each video."""


def run(options: ImportOptions, reporter: Reporter) -> Outcome:
    """Import a dataset into the data root. See `import_dataset` and `import_own` for errors."""
    root = catalogue.data_root(options.data)
    if not options.source:
        _check_without_source(options, root)
    elif file := next(filter(is_list, options.source), None):
        raise UsageError(
            f"{file}: a list needs no import. For frames, run {shell('vsodpipe', 'manifest', file)}"
            f" and for videos, {shell('vsodpipe', 'pack', file)}"
        )
    # The summary reads the dataset, which another import would mark as unfinished meanwhile.
    with lock_data_root(root, reporter):
        return _import_and_summarize(options, root, reporter)


def _import_and_summarize(options: ImportOptions, root: Path, reporter: Reporter) -> Outcome:
    """Import and verify the datasets; return their counts, a summary and the next command."""
    name = options.name
    card = None
    if options.own:
        with propose_confirming(partial(_format_command, options)):
            imported = [
                import_own(name, options.source, root, reporter, options, options.attributes)
            ]
        if imported[0].written:
            read_back.verify_or_roll_back(imported[0], reporter)
    else:
        _check_official(options)
        attributes = AttributeImport(options.attributes, reporter, force=options.force)
        imported = import_dataset(name, Path(options.source[0]), root, reporter, options)
        card = load_cards(root)[name]
        for split in imported:
            read_back.verify_or_roll_back(split, reporter)
        attributes.update_benchmark(imported)

    counts = {s.dataset: {"videos": s.videos, "frames": s.frames} for s in imported}
    lines = list(map(_format_line, imported))
    if gone := list_gone_sources(root / name) if options.own else []:
        lines[0] += f"; {describe_gone(list(map(shorten_location, gone)))}"
    if not (options.force or options.attributes or any(map(_has_changed, imported))):
        return Outcome(counts, tuple(line if gone else f"{line} (up to date)" for line in lines))
    for split in imported:
        if split.videos:  # the number of videos, which is 0 for still images
            _warn_of_pixels(split.folder, reporter)
        for note in split.notes:
            reporter.say(f"note: {split.dataset}: {note}")
    if card is not None and all(split.changes is None for split in imported):
        terms = f" ({card.terms})" if card.terms else ""
        cite = f"Please cite: {card.citation}" if card.citation else f"How to cite: {card.home}"
        lines.append(f"{card.title}{terms}. {cite}.")
    datasets = [next_step.inspect_folder(name, root) for name in counts]
    return Outcome(counts, tuple(lines), next_step.propose_command(datasets))


def _has_changed(split: ImportedDataset) -> bool:
    return split.changes is None or any(split.changes.values())


def _format_line(split: ImportedDataset) -> str:
    """Return what a dataset has, and which videos an update has changed."""
    amount = counted(split.frames, "frame" if split.videos else "image")
    if split.videos:
        amount = f"{counted(split.videos, 'video')}, {amount}"
    changes = (f"{kind}: {few(names)}" for kind, names in (split.changes or {}).items() if names)
    return "; ".join([f"{split.folder}: {amount}", *changes])


def _warn_of_pixels(folder: Path, reporter: Reporter) -> None:
    """Warn if a sample of an imported dataset has frames that seem wrongly ordered or paired."""
    # Spell the paths as `vsodpipe manifest` does, so that it can reuse the cached result.
    folder = folder.parent.resolve() / folder.name
    layout = video_layouts.LAYOUTS[0]  # the layout that imports write
    names = video_layouts.list_video_names(folder, layout)

    def open_video(number: int) -> pixel_measures.CheckedVideo:
        frames = scanning.scan_video(folder, layout, names[number]).frames
        return pixel_measures.CheckedVideo(
            names[number],
            images.image_size(frames[0].img),
            [str(frame.img) for frame in frames],
            [str(frame.gt) if frame.gt else None for frame in frames],
        )

    pixel_check.warn_of_dataset(folder.name, len(names), open_video, reporter)


def _format_command(options: ImportOptions, confirmed: Sequence[str]) -> str:
    """Return the command line of an `import --own` that also confirms these videos."""
    given = collect_given(replace(options, confirm=()), ImportOptions)
    flags = {key: value for key, value in given.items() if key not in ("name", "source", "own")}
    flags["confirm"] = [*(options.confirm or ()), *confirmed]
    return shell("vsodpipe", "import", "--own", options.name, *options.source, *format_flags(flags))


def _check_without_source(options: ImportOptions, root: Path) -> None:
    """Raise UsageError unless a call without SOURCE names a dataset of `--own`."""
    if options.remove and not options.own:
        raise UsageError(
            "--remove is only for your own videos. Add --own, or select videos of a benchmark with "
            "vsodpipe manifest --video."
        )
    reads_nothing = bool(options.remove or options.attributes)
    if not options.own or not (reads_nothing or is_imported(root / options.name)):
        raise UsageError(
            f"import {options.name}: missing argument SOURCE. Name the downloaded folder or "
            "archive; with --own, your videos."
        )
    if reads_nothing and ImportCall.from_settings((), options) != ImportCall():
        only = "--remove only removes some" if options.remove else "only --attributes applies"
        raise UsageError(
            f"import {options.name}: without videos to import, {only}. Name the videos, or leave "
            "out the other options."
        )
    if not (root / options.name).is_dir():
        raise unknown("dataset", options.name, catalogue.list_datasets(root))


def _check_official(options: ImportOptions) -> None:
    """Raise UsageError unless a benchmark's import has one source, and no option of `--own`."""
    if len(options.source) != 1 or not options.source[0]:
        count = len(options.source) if len(options.source) != 1 else "an empty name"
        raise UsageError(
            f"import {options.name}: expected one folder or archive, got {count}. Name their "
            "parent folder, or add --own for your own videos."
        )
    for name in (*options.own_mask_options, "maps", "damaged", "remove", "confirm"):
        if getattr(options, name):
            raise UsageError(
                f"{name_flag(name)} is only for your own videos. Add --own, or remove it."
            )
