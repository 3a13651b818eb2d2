"""How far a dataset of a manifest is prepared, from which `next_step` chooses a command."""

from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets.hints import flow_hints
from vsodpipe.datasets.hints.next_step import DatasetProgress
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source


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
    is_folder = progress.root is not None and progress.has_videos
    has_vectors = is_folder and flow_hints.has_all_vectors(Path(source.root, split.original_name))
    return replace(progress, flow="vectors" if has_vectors else "none")
