"""The reading of masks that `vsodpipe manifest` keeps from the manifest that it replaces."""

import os
from dataclasses import replace
from functools import cache
from pathlib import Path

from vsodpipe.curate.options import ManifestOptions
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks.mask_options import MaskReading, ReadingUpdate
from vsodpipe.errors import shell
from vsodpipe.manifest import schema
from vsodpipe.manifest.arguments import read_arguments
from vsodpipe.manifest.source import resolve_root
from vsodpipe.provenance import readings
from vsodpipe.runtime.option_fields import format_flags
from vsodpipe.runtime.progress import Reporter


def inherit_overrides(options: ManifestOptions, reporter: Reporter) -> ManifestOptions:
    """Complete a repeated selection from manifests with the options that overrode their reading."""
    file = options.out / f"{options.name}.json"
    earlier = read_arguments(file) if options.name else None
    inputs = manifest_commands.find_manifests(options.names)
    if earlier is None or not inputs or inputs != earlier.list_input_manifests():
        return options
    if kept := options.inherit_from(earlier.reading):
        reporter.say(f"note: {file} keeps {shell(*format_flags(kept))}")
    return replace(options, **kept)


def plan_update(options: ManifestOptions, reporter: Reporter) -> ReadingUpdate:
    """Return the options, which each dataset completes from its earlier manifest."""

    @cache
    def list_replaced() -> list[tuple[Path, schema.Outline]]:
        manifests = readings.read_chosen_manifests(options.out)
        if options.name is None:  # the name of the file follows from the datasets
            return [(file, manifest) for file, manifest in manifests if not manifest.made_by]
        return [(file, manifest) for file, manifest in manifests if file.stem == options.name]

    def recall_reading(dataset: str, root: str) -> MaskReading:
        for file, manifest in list_replaced():
            listed_root = resolve_root(manifest.root, file)
            has_moved = not os.path.exists(listed_root)
            if options.name or has_moved or Path(root).resolve().is_relative_to(listed_root):
                for split in manifest.datasets:
                    if dataset in (split.dataset, split.original_name):
                        return split.chosen_reading
        return MaskReading()

    return ReadingUpdate(recall=recall_reading, say=reporter.say, **options.reading_arguments)
