"""`vsodpipe manifest --name`: build one manifest that selects from or mixes several datasets.

`build_mixture` joins the inputs, and applies `--split`, `--video`, `--where`, `--sample`,
`--weight` and `--hold-out` in this order. The manifest records the command in `made_by`. A group is
the datasets that share a complete manifest, such as DAVIS_train and DAVIS_test in davis.json.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from vsodpipe.curate import hold_out
from vsodpipe.curate.inputs import open_names, sort_splits
from vsodpipe.curate.options import ManifestOptions, build_command, collect_arguments
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks.mask_options import ReadingUpdate
from vsodpipe.errors import DataError, shell
from vsodpipe.manifest import freshness, subset
from vsodpipe.manifest.schema import Source, read_outline
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import (
    locate_datasets,
    open_groups,
)
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import selection, where


def build_mixture(
    options: ManifestOptions, name: str, names: Sequence[str], root: Path, reporter: Reporter
) -> Source:
    """Join the inputs into one manifest, and apply the options that select, weight and split.

    Args:
        options: The command's options.
        name: The name of the new manifest.
        names: The inputs: datasets, groups, stores, manifests or txt lists.
        root: The data root.
        reporter: Receives progress, notes and warnings.
    """
    weights = subset.parse_weights(options.weight)
    expression = None if options.where is None else where.parse_expression(options.where)
    parts = open_names(options, names, root, reporter)
    for part in parts:
        if part.is_built:  # just built from the files, so it cannot be outdated
            continue
        freshness.warn_or_raise_if_outdated(part, reporter)
        for dataset in list_datasets(part):
            dataset.open_store()  # raises if the store has changed
    source = subset.join_sources(parts, name)
    if not options.selects_subset and _is_whole_group(source, root):
        return sort_splits(source)  # an ordinary complete manifest, which records no command
    subset.check_name_is_free(name, options.out)
    manifest = source.manifest
    if options.split is not None:
        manifest = subset.select_split(manifest, options.split)
    if options.video:
        manifest = subset.select_videos(manifest, options.video)
    subset.check_name_is_not_reserved(manifest, root)
    if options.cuts == "none":
        manifest = subset.drop_cuts(manifest)
    if expression is not None:
        selected = replace(source, manifest=manifest)
        for part in parts:
            freshness.check_up_to_date(part, selected.names())
        manifest = selection.select_frames(selected, expression, reporter)
    if options.sample is not None:
        manifest = subset.sample_videos(manifest, options.sample, options.seed or 0)
    manifest = subset.apply_weights(manifest, weights)
    command_fields = {
        "made_by": _format_made_by(options, parts),
        "made_with": collect_arguments(options),
        "converted_by": None,
    }
    source = replace(source, manifest=manifest.model_copy(update=command_fields))
    if options.hold_out is None:
        return source
    settings = hold_out.HoldOut(options.hold_out, options.seed or 0, _read_earlier_sides(options))

    def format_command(seed: int) -> str:
        out = manifest_commands.list_out_option(options.out)
        return shell(*build_command(replace(options, seed=seed)), *out)

    return hold_out.split_source(source, settings, reporter, format_command, options.hold_out_of)


def _is_whole_group(source: Source, root: Path) -> bool:
    """Return whether `source` is named after a group and has all its frames, without weights."""
    cards = catalogue.load_cards(root)
    groups = {name: catalogue.get_group_and_split(cards, name)[0] for name in locate_datasets(root)}
    if {name for name in groups if groups[name] == source.manifest.name} != set(source.names()):
        return False
    quiet = Reporter(quiet=True)
    reading = ReadingUpdate(recall=lambda name, _: source.split(name).chosen_reading, say=quiet.say)
    whole = open_groups([source.manifest.name], root, quiet, reading)[source.manifest.name]
    pairs = zip(list_datasets(source), list_datasets(whole, source.names()), strict=True)
    return all(
        part.root == full.root
        and part.split.frames == full.split.frames
        and part.split.weight is None
        for part, full in pairs
    )


def _read_earlier_sides(options: ManifestOptions) -> dict[str, hold_out.Sides]:
    """Return the sides of each dataset in the manifest that will be replaced.

    Empty unless that manifest was made with the same fraction and seed.
    """
    with suppress(DataError):  # no readable manifest yet
        earlier = read_outline(options.out / f"{options.name}.json")
        given = earlier.arguments
        if given and (given.hold_out, given.seed) == (options.hold_out, options.seed or 0):
            return hold_out.read_sides(earlier)
    return {}


def _format_made_by(options: ManifestOptions, parts: Sequence[Source]) -> str:
    """Return the shell commands that reproduce a selection.

    If the selection overwrites one of its inputs `parts`, the commands of that input come first.
    """
    file = os.path.realpath(options.out / f"{options.name}.json")
    replaced = (part for part in parts if os.path.realpath(part.file) == file)
    earlier = [part.manifest.made_by for part in replaced if part.manifest.made_by]
    command = shell(*build_command(options))
    return " && ".join([*earlier, command])
