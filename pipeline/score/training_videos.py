"""Keep the videos that a network was trained on out of the totals of validation and test splits."""

import json
from collections.abc import Collection
from functools import partial

from vsodpipe.errors import DataError, few, shell
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.stats import where
from vsodpipe.stats.leaks import is_official_split


def refuse_training_videos(dataset: Dataset, overlapping: Collection[str]) -> None:
    """Raise DataError if the total of a validation or test split would include these videos.

    They provably overlap the training data. The official splits of benchmarks are never refused.
    """
    if dataset.split.split not in ("val", "test") or is_official_split(dataset.split):
        return
    annotated = [video.name for video in dataset.videos if video.list_present("gt").any()]
    leaked = [name for name in annotated if name in overlapping]
    if not leaked:
        return
    problem = (
        f"{dataset.name}: the network was trained on the frames, recording or subject of "
        f"{few(leaked)}, so the scores of this {dataset.split.split} split would be too good."
    )
    if len(leaked) == len(annotated):
        raise DataError(f"{problem} Test on other videos, or train without these.")
    quote = partial(json.dumps, ensure_ascii=False)  # double quotes read well in a shell
    others = " and ".join(f"video != {quote(name)}" for name in leaked)
    expression = f"dataset != {quote(dataset.name)} or {others}"
    if len(expression) > where.MAX_LENGTH:
        raise DataError(f"{problem} Remove them from it, or train without them.")
    name = f"{dataset.source.manifest.name}-unseen"
    command = shell("vsodpipe", "manifest", dataset.source.file, "--where", expression)
    raise DataError(
        f"{problem} Use manifests/{name}.json, which this command writes without them: "
        f"{command} {shell('--name', name)}"
    )
