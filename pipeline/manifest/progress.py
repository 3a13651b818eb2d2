"""Propose the command that a user should run next on the datasets of a manifest.

`propose_after` summarises how far each dataset is prepared (masks, flow, store), and lets
`next_step.propose_command` choose the command.
"""

from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import manifest_commands, next_step
from vsodpipe.datasets.hints.next_step import DatasetProgress, ManifestProgress
from vsodpipe.errors import shell
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source


def propose_after(source: Source) -> str:
    """Return the next shell command for the data of a manifest."""
    datasets = [inspect_dataset(source, split) for split in source.manifest.datasets]
    return next_step.propose_command(datasets, inspect_manifest(source))


def inspect_dataset(source: Source, split: Split) -> DatasetProgress:
    """Return how far one dataset of a manifest is prepared: its masks, flow and store."""
    source = source.of(split)
    has_all_flow = all(video.list_present("flow").all() for video in split.videos)
    progress = DatasetProgress(
        split.dataset,
        split.split,
        has_videos=split.frames > len(split.videos),
        has_masks=split.has_any("gt"),
        flow="images" if has_all_flow else "partial",
        store=shorten_location(source.location) if source.store else None,
    )
    # Only datasets of a data root have a hash of their file names, unlike txt lists, for example.
    is_from_data_root = split.files is not None
    if is_from_data_root and Path(source.root, split.original_name).is_dir():
        progress = replace(progress, root=shorten_path(Path(source.root)))
        # `--hold-out` may have renamed the dataset, but commands such as `flow` need its folder.
        if progress.split != "train" or split.flow is None:
            progress = replace(progress, name=split.original_name)
    if split.flow is not None:
        return progress
    # A manifest lists only flow images, but the folder may have flow vectors.
    if progress.root is not None and progress.has_videos:
        folder_progress = next_step.inspect_folder(progress.name, Path(source.root))
        if folder_progress.flow == "vectors":
            return replace(progress, flow="vectors")
    return replace(progress, flow="none")


def inspect_manifest(source: Source) -> ManifestProgress:
    """Return the manifest's name on a command line, and the command that rewrites its file."""
    file = Path(source.file)
    if source.is_built or "://" in source.root or file.suffix != ".json":
        return ManifestProgress(str(source.file))  # not a saved JSON manifest of local files
    if recorded_command := manifest_commands.format_rewrite(file):
        return ManifestProgress(str(source.file), recorded_command, is_selection=True)
    out_option = manifest_commands.list_out_option(file.parent)
    command = shell("vsodpipe", "manifest", *out_option, *catalogue.data_option(source.root))
    return ManifestProgress(str(source.file), command)
