"""Propose a command that works on the data of a new manifest."""

from pathlib import Path

from vsodpipe.datasets import catalogue, flow_hints
from vsodpipe.errors import shell
from vsodpipe.flows.formats import FLOW_FORMATS
from vsodpipe.manifest.schema import Manifest, Split
from vsodpipe.runtime import hints


def propose_command(manifest: Manifest, base: Path | str, file: str) -> str:
    """Return the next command for the manifest in `file`, whose data is below `base`.

    That is flow where it is missing, training where there is ground truth for it, and else
    inference. The result is empty if no command fits.
    """
    data = catalogue.data_option(base)
    for split in filter(lacks_flow, manifest.datasets):
        if has_only_vectors(split, base):
            return shell("vsodpipe", "pack", split.dataset, "--flow", "raw", *data)
        if is_in_data_root(split, base):
            options = flow_hints.propose_options(split.dataset, Path(base))
            return shell("vsodpipe", "flow", split.dataset, *options, *data)
        return ""
    training = [split for split in manifest.datasets if split.split == "train"]
    training = training or [split for split in manifest.datasets if split.split is None]
    if training and all(map(_has_masks, training)):
        if all(frame.flow for split in training for v in split.videos for frame in v.frames):
            return shell("vsodpipe", "train", "dbsnet", "--manifest", file)
        if not any(map(_has_videos, training)):
            # unlike DBSNet, it has no stage that is useful on a CPU
            stage = () if hints.has_gpu() else ("--stage", "debug")
            # its recipe names DUTS; an empty list stands for the training splits of the manifest
            words = ("train", "dpa_pretrain", *stage, "--set", "data.datasets=[]")
            return shell("vsodpipe", *words, "--manifest", file)
    for split in manifest.datasets:
        if _has_videos(split) and is_in_data_root(split, base):
            out = Path("maps", split.dataset)
            return shell("vsodpipe", "predict", split.dataset, "--out", out, *data)
    return ""


def lacks_flow(split: Split) -> bool:
    """Return whether a dataset of videos has no flow images."""
    return split.flow is None and _has_videos(split)


def is_in_data_root(split: Split, base: Path | str) -> bool:
    """Return whether commands find a dataset by its name with `--data base`."""
    if "://" in str(base) or split.files is None:  # from a list or a published layout
        return False
    return (Path(base) / split.dataset).is_dir()


def has_only_vectors(split: Split, base: Path | str) -> bool:
    """Return whether a dataset without flow images has raw flow, which only stores can hold."""
    if not is_in_data_root(split, base):
        return False
    video = catalogue.find(split.dataset, Path(base)).videos[0]
    folders = (
        video.flow_beside(form.folder) for form in FLOW_FORMATS.values() if not form.is_flow_image
    )
    return any(folder.is_dir() for folder in folders)


def _has_videos(split: Split) -> bool:
    return any(len(video.frames) > 1 for video in split.videos)


def _has_masks(split: Split) -> bool:
    return any(frame.gt for video in split.videos for frame in video.frames)
