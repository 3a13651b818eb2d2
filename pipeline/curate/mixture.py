"""`vsodpipe manifest --name`: build one manifest that selects from or mixes several datasets.

`build_mixture` joins the inputs, and applies `--split`, `--video`, `--where`, `--sample`,
`--weight` and `--hold-out` in this order. The manifest records the command in `made_by`. A group is
the datasets that share a complete manifest, such as DAVIS_train and DAVIS_test in davis.json.
"""

import glob
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path

from vsodpipe.curate import attribute_splits, hold_out
from vsodpipe.curate.inputs import open_names, sort_splits
from vsodpipe.curate.options import ManifestOptions, build_command, collect_arguments
from vsodpipe.datasets import catalogue, owners
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks.mask_options import ReadingUpdate
from vsodpipe.errors import DataError, shell
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest import freshness, subset
from vsodpipe.manifest.arguments import parse_old_command, read_arguments
from vsodpipe.manifest.schema import Manifest
from vsodpipe.manifest.source import Source, read_outline
from vsodpipe.provenance import video_places
from vsodpipe.provenance.outdated import require_current_attributes
from vsodpipe.provenance.selected_masks import hash_all_masks
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import (
    locate_datasets,
    open_groups,
)
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import selection, where
from vsodpipe.stats.video_attributes import VideoAttributes
from vsodpipe.updates.record import MASKS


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

    @cache
    def open_parts() -> list[Source]:
        return open_names(options, names, root, reporter)

    @cache
    def open_attributes() -> VideoAttributes:
        return VideoAttributes(list_datasets(subset.join_sources(open_parts(), name)))

    # A faulty expression is refused before the data is opened, unless it names an attribute.
    expression = held_out = None
    if options.where is not None:
        expression = where.parse_expression(options.where, open_attributes)
    if isinstance(options.hold_out, str):
        held_out = where.parse_expression(options.hold_out, open_attributes, "--hold-out")
    parts = open_parts()
    for part in parts:
        if part.is_built:  # just built from the files, so it cannot be outdated
            continue
        for dataset in list_datasets(part):
            freshness.check_listed_files(part, dataset.split, lambda _: True, reporter.warn)
            dataset.open_store()  # raises if the store has changed
    source = subset.join_sources(parts, name)
    if not options.selects_subset and _is_whole_group(source, root):
        return sort_splits(source)  # an ordinary complete manifest, which records no command
    subset.check_name_is_free(name, options.out)
    manifest = source.manifest
    if options.split is not None:
        manifest = subset.select_split(manifest, options.split)
    if options.video:
        patterns = _translate_names(options.video, parts)
        manifest = _select_videos(manifest, patterns, options.out / f"{name}.json", reporter)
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
    used_names = [n for e in (expression, held_out) if e is not None for n in e.attributes]
    if options.by is not None:
        open_attributes().require_name("--by", options.by)
        used_names.append(options.by)
    if used_names:
        require_current_attributes((d for part in parts for d in list_datasets(part)), used_names)
    own_hashes = open_attributes().hash_columns(used_names) if used_names else {}
    for dataset in list_datasets(source) if "mask_" in (options.where or "") else ():
        if masks := hash_all_masks(dataset):
            own_hashes.setdefault(dataset.split.original_name, {})[MASKS] = masks
    hashes = _inherit_hashes(parts, own_hashes)
    # A manifest that is made from a split by subjects has to keep these subjects apart too.
    inherited = (part.manifest.arguments for part in parts)
    subject_names = [options.by, *(arguments.by for arguments in inherited if arguments)]
    checked_names = list(dict.fromkeys(filter(None, subject_names)))
    kept_arguments = {"attributes": hashes or None, "by": next(iter(checked_names), None)}
    command_fields = {
        "made_by": _format_made_by(options, parts),
        "made_with": collect_arguments(options).model_copy(update=kept_arguments),
        "converted_by": None,
    }
    source = replace(source, manifest=manifest.model_copy(update=command_fields))
    if options.hold_out is not None:
        source = _split_source(source, options, held_out, open_attributes, reporter)
    for subject_name in checked_names:
        attribute_splits.warn_of_unknown_subjects(source, subject_name, reporter)
    return source


def _translate_names(patterns: Sequence[str], parts: Sequence[Source]) -> Sequence[str]:
    """Let `--video` take the present name of a renamed video too."""
    datasets = [dataset for part in parts for dataset in list_datasets(part)]
    names = {video.name for dataset in datasets for video in dataset.videos}
    if all(pattern in names or glob.has_magic(pattern) for pattern in patterns):
        return patterns
    places = {p for dataset in datasets for p in video_places.trace_dataset(dataset).values()}
    return owners.translate_names(patterns, {place for place in places if place.name in names})


def _select_videos(
    manifest: Manifest, patterns: Sequence[str], file: Path, reporter: Reporter
) -> Manifest:
    """Apply `--video`. The command of an existing `file` still works once a video is removed."""
    earlier = read_arguments(file)

    def skip_if_removed(pattern: str) -> bool:
        was_used = earlier is not None and pattern in map(make_name_key, earlier.video)
        if was_used:
            reporter.warn(f"{file}: --video {pattern} matches no video any more.")
        return was_used

    return subset.select_videos(manifest, patterns, skip_if_removed)


def _split_source(
    source: Source,
    options: ManifestOptions,
    expression: where.Expression | None,
    open_attributes: Callable[[], VideoAttributes],
    reporter: Reporter,
) -> Source:
    """Apply `--hold-out`, which is a fraction unless there is an `expression`, and `--by`."""
    training = hold_out.list_training_data(source, options.hold_out_of)
    subjects = {}
    if options.by is not None:
        subjects = attribute_splits.require_subjects(training, options.by, open_attributes())

    def format_command(seed: int) -> str:
        out = manifest_commands.list_out_option(options.out)
        return shell(*build_command(replace(options, seed=seed)), *out)

    if expression is None:
        assert isinstance(options.hold_out, float)
        settings = hold_out.HoldOut(
            options.hold_out, options.seed or 0, _read_earlier_sides(options), options.by, subjects
        )
        return hold_out.split_source(
            source, settings, reporter, format_command, options.hold_out_of
        )
    videos = attribute_splits.choose_by_expression(
        source, training, expression, open_attributes(), reporter
    )
    return hold_out.apply_split(source, videos, shell("--hold-out", expression.text), "", reporter)


def keep_subject(options: ManifestOptions, reporter: Reporter) -> ManifestOptions:
    """Return the options of a split with the `--by` of the manifest that it will replace."""
    if options.by == "none":
        return replace(options, by=None)
    is_left_out = options.hold_out is not None and options.by is None
    if is_left_out and (earlier := _read_given_subject(options)):
        reporter.say(f"{options.name}: keeps --by {earlier}, which --by none takes back")
        return replace(options, by=earlier)
    return options


def _read_given_subject(options: ManifestOptions) -> str | None:
    """Return the `--by` of the command that wrote the manifest, without that of its inputs."""
    head = manifest_commands.read_head(options.out / f"{options.name}.json")
    given = parse_old_command(head.get("made_by"))
    return given.by if given else None


def _inherit_hashes(
    parts: Sequence[Source], own: Mapping[str, Mapping[str, str]]
) -> dict[str, dict[str, str]]:
    """Add the hashes of the attributes by which the inputs were selected."""
    hashes = {dataset: dict(columns) for dataset, columns in own.items()}
    for arguments in (part.manifest.arguments for part in parts):
        for dataset, columns in (arguments and arguments.attributes or {}).items():
            hashes.setdefault(dataset, {}).update(columns)
    return hashes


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

    Empty unless that manifest was made with the same fraction, `--by` and seed.
    """
    with suppress(DataError):  # no readable manifest yet
        earlier = read_outline(options.out / f"{options.name}.json")
        given = earlier.arguments
        settings = options.hold_out, options.by, options.seed or 0
        if given and (given.hold_out, _read_given_subject(options), given.seed) == settings:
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
