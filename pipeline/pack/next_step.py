"""The command that follows `vsodpipe pack`."""

import json
from collections.abc import Sequence
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.errors import shell
from vsodpipe.manifest.build import group_in
from vsodpipe.manifest.open import FILES
from vsodpipe.manifest.schema import Split
from vsodpipe.runtime import hints


def propose_training(name: str, root: str, split: Split, training: Sequence[str]) -> str:
    """Return `vsodpipe train` with the words `training`, after writing a manifest if there is none.

    `name` is what was packed, a dataset or a manifest; `split` is its first dataset.
    """
    if name.endswith(FILES):
        return shell("vsodpipe", "train", *training, "--manifest", name)
    group, _ = group_in(catalogue.load_cards(Path(root)), split.dataset)
    manifest = Path("manifests", f"{group}.json")
    train = shell("vsodpipe", "train", *training, "--manifest", manifest)
    if manifest.is_file():
        return train
    return f"{shell('vsodpipe', 'manifest', *catalogue.data_option(root))} && {train}"


def name_training(split: Split, has_flow_images: bool) -> list[str]:
    """Return network and options of a training that reads the store of `split`; empty if none."""
    has_masks = any(frame.gt for video in split.videos for frame in video.frames)
    if not has_masks or not has_flow_images or split.split not in ("train", None):
        return []
    stage = [] if hints.has_gpu() else ["--stage", "debug"]
    datasets = f"data.datasets={json.dumps([split.dataset])}"
    return ["dbsnet", *stage, "--set", "data.source=store", "--set", datasets]
