"""`vsodpipe manifest`: write, select and combine manifests, or check existing ones.

`run` turns the names on the command line into `Source`s (manifests with their roots), saves each,
and proposes the next command. Without `--name`, each group gets a complete manifest: davis.json has
DAVIS_train and DAVIS_test. With `--name`, the result is one selection or mixture of datasets, which
records its command in `made_by`. A list is a txt file with a row of paths for each frame.
"""

import os
import shlex
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.curate import check, hold_out
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.errors import DataError, UsageError, counted, few, shell
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.manifest import build, current, mask_reading, pixels, progress, subset
from vsodpipe.manifest.layouts.read import read_layout
from vsodpipe.manifest.schema import Source, Split, read_outline
from vsodpipe.resolve import compact, stores
from vsodpipe.resolve.names import (
    abbreviate,
    is_in_data_root,
    list_datasets,
    open_groups,
    open_source,
)
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import selection, where
from vsodpipe.stats.leaks import find_named_leaks


@dataclass(frozen=True)
class ManifestOptions:
    """What goes into manifests, and where they are written."""

    names: Sequence[str] = ()
    """Anything that `resolve.names.open_source` takes."""
    name: str | None = None
    """Write a single manifest with this name."""
    split: str | None = None
    """Select one split. All options that select or weight need a `name`."""
    video: Sequence[str] = ()
    where: str | None = None
    sample: int | None = None
    hold_out: float | None = None
    hold_out_of: str | None = None
    """The one dataset to split; by default all training data."""
    seed: int | None = None
    weight: Sequence[str] = ()
    start: Path | None = None
    """Folder that the paths in txt files are relative to."""
    layout: str | None = None
    """The published layout of a folder; by default it is detected."""
    masks_as: str | None = None
    preview: int | None = None
    """Frames per dataset on a contact sheet."""
    out: Path = Path("manifests")
    data: Path | None = None
    check: bool = False
    """Check the manifests `names` (default: all in `out`) instead of writing any."""
    quick: bool = False
    """Only read the headers of some images in a check."""

    @property
    def selects_subset(self) -> bool:
        """Whether a subset of the data is selected, or datasets are weighted."""
        is_filtered = self.where is not None or self.hold_out is not None
        return any((self.split, self.video, self.sample, self.weight, is_filtered))


def run(options: ManifestOptions, reporter: Reporter) -> Outcome:
    """Write manifests and return their files by name, or check manifests.

    Raises UsageError for options that exclude each other, and DataError for files that do not fit.
    """
    root = catalogue.data_root(options.data)
    if options.seed is not None and options.sample is None and options.hold_out is None:
        raise UsageError("--seed needs --sample N or --hold-out FRACTION.")
    if options.hold_out is not None:
        hold_out.check_fraction(options.hold_out)
    if options.hold_out is not None and options.name is None and len(options.names) == 1:
        options = replace(options, name=f"{abbreviate(options.names[0])}-split")
    if options.check:
        return _run_check(options, root, reporter)
    if options.quick:
        raise UsageError("--quick needs --check.")
    files: dict[str, list[str]] = {}
    next_steps = []
    missing_flow: list[tuple[Split, str]] = []
    failures: list[DataError] = []
    for source in _collect_sources(options, root, reporter, failures):
        _check_lists_not_overwritten(source, options)
        try:
            written_files = _write_source(source, options, root, reporter)
        except DataError as error:
            failures.append(error)
            continue
        files[source.manifest.name] = [str(file) for file in written_files]
        missing_flow += _list_missing_flow(source, options)
        saved_source = replace(source, file=written_files[0], is_built=False)
        next_steps.append(_propose_flow_of_lists(source, source.manifest.datasets, options))
        next_steps.append(
            progress.propose_after(
                saved_source, command=_format_unrecorded_command(options, saved_source)
            )
        )
    next_step = next(filter(None, next_steps), "")
    printed_step = "" if failures or reporter.quiet else next_step
    _warn_of_missing_flow(missing_flow, printed_step, reporter)
    if failures:
        for failure in failures[1:]:
            reporter.warn(str(failure))
        raise failures[0]
    return Outcome(files, next=next_step)


def _write_source(
    source: Source, options: ManifestOptions, root: Path, reporter: Reporter
) -> list[Path]:
    """Write a manifest with its lists and its preview, and report it; return the files."""
    files = save_source(source, options.out, root, reporter)
    if options.preview is not None:
        from vsodpipe.manifest import preview

        files.append(options.out / f"{source.manifest.name}.jpg")
        preview.write_preview(files[-1], source, options.preview)
    _report_manifest(source, [str(file) for file in files], options, reporter)
    return files


def save_source(source: Source, out: Path, root: Path, reporter: Reporter) -> list[Path]:
    """Write a manifest and its txt lists to the folder `out`; return the files, JSON first.

    `root` is the data root, as the lists should spell it.
    """
    source = replace(source, manifest=current.add_fingerprints(source))
    manifest = build.relocate(source, out)
    if isinstance(source.file, Path) and source.file.is_dir():
        # A folder that is read where it lies does not move with the project: keep its full path.
        manifest = manifest.model_copy(update={"root": source.root})
    build.warn_of_dropped_datasets(manifest, out, reporter)
    if manifest.made_by is not None:
        subset.remove_stale_lists(manifest, out)
    is_data_root = source.root == os.path.realpath(root)
    data = compact.encode_manifest(manifest, out)
    return build.write_manifest(manifest, out, root if is_data_root else source.root, data)


def _run_check(options: ManifestOptions, root: Path, reporter: Reporter) -> Outcome:
    """Check the manifests that `options` name."""
    if options.preview is not None:
        raise UsageError("--check writes nothing. Remove --preview.")
    if options.selects_subset or options.name or options.layout or options.masks_as:
        raise UsageError("--check only works on whole manifests. Remove the other options.")
    locations = [_locate_manifest(name, options.out) for name in options.names]
    locations = locations or sorted(map(str, options.out.glob("*.json")))
    if not locations:
        raise UsageError(f"no manifest in {options.out}. Write one with vsodpipe manifest.")
    sources = [
        open_source(location, reporter, data=root, start=options.start) for location in locations
    ]
    for source in sources:  # one error for a changed store, not one for each of its frames
        for split in source.manifest.datasets:
            stores.open_store(source, split)
    verdict = check.check_sources(sources, reporter, quick=options.quick, data=root)
    if not verdict.ok:
        fault = f"{', '.join(locations)}: {verdict.summarise()}."
        return Outcome(verdict.as_dict(), tuple(verdict.format_faults()), fault=fault)
    lines = [
        *verdict.format_faults(),
        *(f"warning: {n} {kind}" for kind, n in verdict.warnings.items()),
    ]
    return Outcome(verdict.as_dict(), (*lines, f"ok: {verdict.summarise()}"))


def _locate_manifest(name: str, out: Path) -> str:
    """Return the manifest `name` in `out`, or else `name` itself: a file, folder or URL."""
    file = out / f"{name}.json"
    in_out = "://" not in name and not Path(name).exists() and file.is_file()
    return str(file) if in_out else name


def _collect_sources(
    options: ManifestOptions, root: Path, reporter: Reporter, failures: list[DataError]
) -> list[Source]:
    """Return the manifests to write. Bad datasets of the data root only add to `failures`."""
    names = [_shorten_name(name, root) for name in options.names]
    lists = [Path(name) for name in names if name.lower().endswith(LIST_SUFFIXES)]
    if options.start is not None and not lists:
        raise UsageError("--root is only for txt files. Remove it.")
    if options.name is not None:
        if options.layout is not None:
            raise UsageError("--layout does not go with --name. Write the folder's manifest first.")
        subset.check_name(options.name)
        return [_build_mixture(options, options.name, names, root, reporter)]
    if options.selects_subset or any(name.endswith(".json") for name in names):
        raise UsageError("a selection or mixture needs a new name. Add --name NAME.")
    if lists:
        return [_convert_lists(options, lists, root, reporter)]
    if options.layout is not None:
        if len(names) != 1:
            raise UsageError(
                f"--layout {options.layout}: expected one folder, got {len(names)} names."
            )
        folder = Path(options.names[0])
        manifest = read_layout(folder, options.layout, reporter, root, options.masks_as)
        return [Source(manifest, folder, manifest.root, is_built=True)]
    return _open_complete_manifests(options, names, root, reporter, failures)


def _open_complete_manifests(
    options: ManifestOptions,
    names: Sequence[str],
    root: Path,
    reporter: Reporter,
    failures: list[DataError],
) -> list[Source]:
    """Return a manifest for each named group, folder or store; without names, for all groups."""
    in_root = [name for name in names if is_in_data_root(name, root)]
    outside_root = [name for name in names if name not in in_root]
    sources = []
    if in_root or not names:
        sources += _open_valid_groups(options, in_root, root, reporter, failures)
    if outside_root:
        sources += _open_names(options, outside_root, root, reporter)
    for name, count in Counter(source.manifest.name for source in sources).items():
        if count > 1:
            raise UsageError(f"{count} of these would be written to {name}.json. Add --name NAME.")
    if not names:
        return sources
    complete_sources = []
    for source in sources:
        # Naming only DAVIS_train must not drop DAVIS_test from davis.json.
        if source.manifest.name not in names and not isinstance(source.file, Path):
            source = _keep_other_splits(source, options.out)
        complete_sources.append(source)
    return complete_sources


def _shorten_name(name: str, root: Path) -> str:
    """Return the name of a dataset of the data root that is given by its path; else `name`."""
    if catalogue.is_bare(name) or os.path.realpath(Path(name).parent) != os.path.realpath(root):
        return name
    by_file = {path.name: dataset for dataset, path in list_datasets(root).items()}
    return by_file.get(Path(name).name, name)


def _open_names(
    options: ManifestOptions, names: Sequence[str], root: Path, reporter: Reporter
) -> list[Source]:
    """Return a manifest for each group of the data root among `names`, and for each other name."""
    in_root = [name for name in names if is_in_data_root(name, root)]
    groups = open_groups(in_root, root, reporter, options.masks_as) if in_root or not names else {}
    outside_sources = (
        open_source(name, reporter, data=root, start=options.start, masks_as=options.masks_as)
        for name in names
        if name not in in_root
    )
    return [*groups.values(), *outside_sources]


def _open_valid_groups(
    options: ManifestOptions,
    names: Sequence[str],
    root: Path,
    reporter: Reporter,
    failures: list[DataError],
) -> list[Source]:
    """Return a manifest for each group of the named datasets (default: all in the data root).

    A dataset that cannot be read is left out, and its error is appended to `failures`.
    """

    def try_opening(datasets: Sequence[str]) -> list[Source]:
        try:
            return list(open_groups(datasets, root, reporter, options.masks_as).values())
        except DataError as error:
            if str(error) not in map(str, failures):
                failures.append(error)
            return []

    sources = []
    groups = build.select_datasets(names, root, reporter, stores.open_stores(root, names))
    for group, datasets in groups.items():
        group_sources = try_opening(datasets)
        sources += group_sources
        if not group_sources and len(datasets) > 1:
            if parts := [part for dataset in datasets for part in try_opening([dataset])]:
                sources.append(_keep_other_splits(subset.join_sources(parts, group), options.out))
    return sources


def _keep_other_splits(source: Source, out: Path) -> Source:
    """Return `source` plus the other datasets of its old manifest in `out` that still exist."""
    file = out / f"{source.manifest.name}.json"
    try:
        outline = read_outline(file)
        # without the datasets that are renewed, whose stores may have changed
        old_splits = tuple(
            split for split in outline.datasets if split.dataset not in source.names()
        )
        if not old_splits or outline.made_by is not None:
            return source
        old_source = compact.expand_outline(
            outline.model_copy(update={"datasets": old_splits}), file
        )
    except DataError:  # no readable manifest yet
        return source
    existing_splits = tuple(
        split
        for split in old_source.manifest.datasets
        if _still_exists(old_source.of(split), split)
    )
    if not existing_splits:
        return source
    old_source = replace(
        old_source, manifest=old_source.manifest.model_copy(update={"datasets": existing_splits})
    )
    return _sort_splits(subset.join_sources([source, old_source], source.manifest.name))


def _still_exists(source: Source, split: Split) -> bool:
    if "://" in source.location:
        return True
    return os.path.exists(source.location) and current.has_local_files(source, split)


def _sort_splits(source: Source) -> Source:
    """Return `source` with its datasets in the order of a complete manifest."""
    splits = sorted(source.manifest.datasets, key=lambda s: (build.rank_split(s.split), s.dataset))
    return replace(source, manifest=source.manifest.model_copy(update={"datasets": tuple(splits)}))


def _convert_lists(
    options: ManifestOptions, lists: Sequence[Path], root: Path, reporter: Reporter
) -> Source:
    """Return one manifest of the txt `lists`, plus the other datasets of the file it replaces."""
    if options.layout is not None:
        raise UsageError("--layout is for folders, not for txt files. Remove it.")
    if len(lists) < len(options.names):
        raise UsageError(
            f"{lists[0]}: txt files cannot be mixed with other names. Add --name NAME to mix them."
        )
    parts = _open_names(options, options.names, root, reporter)
    list_source = subset.join_sources(
        parts, "_".join(sorted({part.manifest.name for part in parts}))
    )
    source = _keep_other_splits(list_source, options.out)
    head = manifest_commands.read_head(options.out / f"{source.manifest.name}.json")
    old_commands = (
        [] if source is list_source else manifest_commands.split_commands(head.get("converted_by"))
    )
    commands = [*(shell(*words) for words in old_commands), shell(*_build_command(options))]
    converted_by = " && ".join(dict.fromkeys(commands))
    return replace(
        source, manifest=source.manifest.model_copy(update={"converted_by": converted_by})
    )


def _check_lists_not_overwritten(source: Source, options: ManifestOptions) -> None:
    """Raise UsageError if a txt file written for `source` would replace a list of the user.

    The user's lists are the inputs, and the lists beside them in a folder without any manifest.
    """
    lists = [Path(name) for name in options.names if is_list(name)]
    for file in filter(is_list, build.row_files(source.manifest, options.out).values()):
        is_beside = any(file.parent.samefile(input_list.parent) for input_list in lists)
        heads = map(manifest_commands.read_head, options.out.glob("*.json"))
        if any(map(file.samefile, lists)) or (is_beside and not any(heads)):
            raise UsageError(f"{file} would be overwritten. Choose another folder with --out.")


def _propose_flow_of_lists(
    source: Source, splits: Sequence[Split], options: ManifestOptions
) -> str:
    """Return the commands that add missing flow to the `splits` from txt lists; empty for none."""
    input_lists = {Path(name).stem.lower(): Path(name) for name in options.names if is_list(name)}
    output_lists = build.row_files(source.manifest, options.out)
    lists = []
    for split in splits:
        input_list = input_lists.get(split.original_name.lower())
        if split.flow is None and input_list is not None and not split.is_still:
            # `flow` has no --root, and the rows that were written need none
            lists.append(output_lists[split.dataset] if options.start else input_list)
    if not lists:
        return ""
    flow_options = flow_hints.propose_options("", lists[0])
    flow_command = shell("vsodpipe", "flow", *dict.fromkeys(lists), *flow_options)
    out_option = manifest_commands.list_out_option(options.out)
    return f"{flow_command} && {shell(*_build_command(options), *out_option)}"


def _build_mixture(
    options: ManifestOptions, name: str, names: Sequence[str], root: Path, reporter: Reporter
) -> Source:
    """Return one manifest of the selected videos of all `names`."""
    weights = subset.parse_weights(options.weight)
    expression = None if options.where is None else where.parse_expression(options.where)
    parts = _open_names(options, names, root, reporter)
    for part in parts:
        if part.is_built:
            continue
        current.check_files_are_listed(part, reporter)
        for split in part.manifest.datasets:
            stores.open_store(part, split)
    source = subset.join_sources(parts, name)
    if not options.selects_subset and _is_whole_group(source, root):
        return _sort_splits(source)
    subset.check_name_is_free(name, options.out)
    manifest = source.manifest
    if options.split is not None:
        manifest = subset.select_split(manifest, options.split)
    if options.video:
        manifest = subset.select_videos(manifest, options.video)
    subset.check_name_is_not_reserved(manifest, root)
    if expression is not None:
        selected = replace(source, manifest=manifest)
        for part in parts:
            current.check_up_to_date(part, selected.names())
        manifest = selection.select_frames(selected, expression, reporter)
    if options.sample is not None:
        manifest = subset.sample_videos(manifest, options.sample, options.seed or 0)
    manifest = subset.apply_weights(manifest, weights)
    made_by = _format_made_by(options, parts)
    source = replace(
        source, manifest=manifest.model_copy(update={"made_by": made_by, "converted_by": None})
    )
    if options.hold_out is None:
        return source
    settings = hold_out.HoldOut(options.hold_out, options.seed or 0, _read_earlier_sides(options))

    def format_command(seed: int) -> str:
        out = manifest_commands.list_out_option(options.out)
        return shell(*_build_command(replace(options, seed=seed)), *out)

    return hold_out.split_source(source, settings, reporter, format_command, options.hold_out_of)


def _is_whole_group(source: Source, root: Path) -> bool:
    """Return whether `source` is named after a group and has all its frames, without weights."""
    cards = catalogue.load_cards(root)
    groups = {name: catalogue.group_in(cards, name)[0] for name in list_datasets(root)}
    if {name for name in groups if groups[name] == source.manifest.name} != set(source.names()):
        return False
    whole = open_groups([source.manifest.name], root, Reporter(quiet=True))[source.manifest.name]
    return all(
        source.of(split).root == whole.of(split).root
        and split.frames == whole.split(split.dataset).frames
        and split.weight is None
        for split in source.manifest.datasets
    )


def _read_earlier_sides(options: ManifestOptions) -> dict[str, dict[str, bool]]:
    """Return `HoldOut.earlier` from the old manifest, if it has the same fraction and seed."""
    with suppress(DataError):  # no readable manifest yet
        earlier = read_outline(options.out / f"{options.name}.json")
        if f" {shell(*_list_split_options(options))} " in f"{earlier.made_by} ":
            return hold_out.read_sides(earlier)
    return {}


def _list_split_options(options: ManifestOptions) -> list[object]:
    words: list[object] = [] if options.hold_out is None else ["--hold-out", options.hold_out]
    if options.sample is not None or options.hold_out is not None:
        words += ["--seed", options.seed or 0]
    return words


def _format_made_by(options: ManifestOptions, parts: Sequence[Source]) -> str:
    """Return the shell commands that reproduce a selection.

    If the selection overwrites one of its inputs `parts`, the commands of that input come first.
    """
    file = os.path.realpath(options.out / f"{options.name}.json")
    replaced = (part for part in parts if os.path.realpath(part.file) == file)
    earlier = [part.manifest.made_by for part in replaced if part.manifest.made_by]
    command = shell(*_build_command(options))
    return " && ".join([*earlier, command])


def _format_unrecorded_command(options: ManifestOptions, saved: Source) -> str:
    """Return the command if it has `--masks-as` and the manifest records no command; else empty."""
    if options.masks_as is None or saved.manifest.made_by is not None:
        return ""
    return shell(*_build_command(options), *manifest_commands.list_out_option(options.out))


def _build_command(options: ManifestOptions) -> list[object]:
    """Return the command line without `--out`, as a manifest may move to another folder."""
    words: list[object] = ["vsodpipe", "manifest", *options.names]

    def add_option(flag: str, value: object) -> None:
        if value is not None:
            words.extend([flag, value])

    add_option("--name", options.name)
    add_option("--split", options.split)
    for video in options.video:
        add_option("--video", video)
    if options.where is not None:
        add_option("--where", " ".join(options.where.splitlines()))
    add_option("--sample", options.sample)
    words.extend(_list_split_options(options))
    for weight in options.weight:
        add_option("--weight", weight)
    add_option("--root", options.start)
    add_option("--layout", options.layout)
    add_option("--masks-as", options.masks_as)
    return [*words, *catalogue.data_option(catalogue.data_root(options.data))]


def _warn_of_named_leaks(source: Source, reporter: Reporter) -> None:
    """Warn of videos that by name are in training and evaluation data. No pixels are compared."""
    splits = source.manifest.datasets
    training = [split for split in splits if split.split == "train"]
    evaluated = [split for split in splits if split.split in ("val", "test")]
    if leaks := [str(leak) for leak in find_named_leaks(training, evaluated)]:
        reporter.warn(f"{source.manifest.name}: its splits leak: {few(leaks, 3)}.")


def _report_manifest(
    source: Source, files: Sequence[str], options: ManifestOptions, reporter: Reporter
) -> None:
    """Report what was written, and warn of what is doubtful in it."""
    is_settled = options.masks_as is not None
    for split in source.manifest.datasets:
        flow_text = "no flow"
        if split.flow is not None:
            flow_text = f"flow from {flow_hints.name_engine(split.flow)}"
        weight = "" if split.weight is None else f", weight {split.weight:g}"
        count = f"{counted(len(split.videos), 'video')}, {counted(split.frames, 'frame')}"
        reporter.say(f"{split.dataset}: {count}, {flow_text}{weight}")
        is_known = not is_settled and mask_reading.is_encoding_known(source, split)
        mask_reading.report_masks(
            split, source.of(split).root, reporter, is_settled=is_settled, is_known=is_known
        )
    reporter.say(f"wrote {', '.join(files)}")
    if problem := subset.describe_mixed_flow(source.manifest):
        reporter.warn(problem)
    _warn_of_named_leaks(source, reporter)
    for split in source.manifest.datasets:
        pixels.warn_of_files(split, source.of(split).root, reporter)


def _list_missing_flow(source: Source, options: ManifestOptions) -> list[tuple[Split, str]]:
    """Return the datasets of videos that have no flow, each with its remedy."""
    if isinstance(source.file, Path) and source.file.is_dir():  # where no flow is written
        return []
    root = catalogue.data_root(options.data)
    missing = []
    for split in source.manifest.datasets:
        if split.flow is not None:
            continue
        dataset = progress.describe_dataset(source, split)
        if dataset.has_videos and dataset.flow == "none":
            split_root = source.of(split).root
            displayed_root = root if split_root == os.path.realpath(root) else split_root
            remedy = flow_record.format_remedy(split.original_name, displayed_root)
            if command := _propose_flow_of_lists(source, [split], options):
                remedy = f"Run: {command}"
            missing.append((split, remedy))
    return missing


def _warn_of_missing_flow(
    missing: Sequence[tuple[Split, str]], next_step: str, reporter: Reporter
) -> None:
    """Warn of datasets without flow; leave out a command that `next_step` is about to show."""
    words = shlex.split(next_step.partition(" && ")[0])
    next_flow_args = words[2:] if words[:2] == ["vsodpipe", "flow"] else []
    has_offered_engines = False
    for split, remedy in missing:
        engine_advice, separator, command = remedy.partition("Run: ")
        if separator:
            is_next = command == next_step or split.original_name in next_flow_args
            remedy = "" if has_offered_engines else engine_advice
            remedy += "" if is_next else f"Run: {command}"
            has_offered_engines |= bool(engine_advice)
        reporter.warn(f"{split.dataset} has no flow yet. {remedy}".rstrip())
