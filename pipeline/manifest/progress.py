"""Describe a manifest for `datasets.next_step`, which proposes the command that follows."""

import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import catalogue, next_step
from vsodpipe.datasets.next_step import DatasetProgress, ManifestProgress
from vsodpipe.errors import shell
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest.schema import Source, Split


def propose_after(source: Source, network: Sequence[str] = ()) -> str:
    """Return the next command for the data of `source`; see `next_step.propose_command`."""
    datasets = [describe_dataset(source, split) for split in source.manifest.datasets]
    return next_step.propose_command(datasets, describe_manifest(source), network=network)


def describe_dataset(source: Source, split: Split) -> DatasetProgress:
    """Return what one dataset of a manifest has."""
    source = source.of(split)
    frames = [frame for video in split.videos for frame in video.frames]
    progress = DatasetProgress(
        split.dataset,
        split.split,
        has_videos=len(frames) > len(split.videos),
        has_masks=any(frame.gt for frame in frames),
        flow="images" if all(frame.flow for frame in frames) else "partial",
        store=_shorten_location(source.location) if source.store else None,
    )
    # lists and published layouts have no `files`
    if split.files is not None and Path(source.root, split.original_name).is_dir():
        progress = replace(progress, root=shorten_path(Path(source.root)))
        if progress.split != "train" or split.flow is None:  # commands need the folder's name
            progress = replace(progress, name=split.original_name)
    if split.flow is not None:
        return progress
    is_folder = progress.root is not None and progress.has_videos
    in_folder = next_step.inspect_folder(progress.name, Path(source.root)) if is_folder else None
    return replace(
        progress, flow="vectors" if in_folder and in_folder.flow == "vectors" else "none"
    )


def _shorten_location(location: str) -> str:
    return location if "://" in location else str(shorten_path(Path(location)))


def describe_manifest(source: Source) -> ManifestProgress:
    """Return how commands name the manifest of `source`, and how it is written."""
    file = Path(source.file)
    if source.is_built or "://" in source.root or file.suffix != ".json":
        return ManifestProgress(str(source.file))
    with suppress(ValueError):
        words = shlex.split(source.manifest.made_by or "")
        if words[:2] == ["vsodpipe", "manifest"]:  # never propose another command from a file
            return ManifestProgress(str(source.file), shell(*words))
    folder = shorten_path(file.parent)
    out = () if folder == Path("manifests") else ("--out", folder)
    command = shell("vsodpipe", "manifest", *out, *catalogue.data_option(source.root))
    return ManifestProgress(str(source.file), command)
