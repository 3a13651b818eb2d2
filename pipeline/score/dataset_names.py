"""The names that published folders of saliency maps have for a dataset, such as DAVIS16."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from vsodpipe.datasets import card, catalogue
from vsodpipe.manifest.layouts import table as layouts
from vsodpipe.resolve.dataset import Dataset

ALIASES: Mapping[str, tuple[str, ...]] = {
    "davis": ("davis16", "davis2016"),
    "davis17": ("davis2017",),
    "fbms": ("fbms59",),
    "longvideos": ("lvid",),
    "pascals": ("pascal",),
    "segtrack2": ("segv2",),
    "ytobj": ("ytobj", "ytobjects", "yto"),
}
"""Names that published maps use for datasets, besides name and key on the card."""

NON_TEST_SPLITS = ("train", "train2985", "val", "valid", "all")
"""Splits that a bare dataset name does not stand for, as published maps are of test splits."""


def index_by_folder_name(datasets: Sequence[Dataset]) -> dict[str, Dataset]:
    """Return each dataset by the possible names of its folder, normalised."""
    full = {normalise_dataset_name(dataset.name): dataset for dataset in datasets}
    short: dict[str, Dataset] = {}
    for dataset in datasets:
        for name in _list_aliases(dataset.name, catalogue.cards_root(dataset.root)):
            short.setdefault(normalise_dataset_name(name), dataset)
    for folder, names in layouts.ALIASES.items():  # as published code and `export` name them
        for dataset in datasets:
            if names == [dataset.name] and dataset.split.split not in NON_TEST_SPLITS:
                short.setdefault(normalise_dataset_name(folder), dataset)
    return {**short, **full}


def index_by_published_name(datasets: Sequence[Dataset]) -> dict[str, Dataset]:
    """Like `index_by_folder_name`, for tables, in which DAVIS-2017 means its validation split."""
    index = index_by_folder_name(datasets)
    for name, dataset in list(index.items()):
        if dataset.name in ("DAVIS17_val", "DAVIS17U_val"):
            index.setdefault(name.removesuffix("val"), dataset)
    return index


def _list_aliases(dataset: str, root: Path) -> Iterator[str]:
    """Yield other names of `dataset`; `root` is the data root with the user's own cards."""
    on_card = card.find_card(dataset, root)
    if on_card is None:
        if dataset.endswith("_test"):
            yield dataset.removesuffix("_test")
        return
    described, split = on_card
    main = next((s for s in described.splits if s not in NON_TEST_SPLITS), None)
    aliases = ALIASES.get(described.key, ())
    for base in (described.name, described.key, *described.folders, *aliases):
        yield f"{base}{split}"
        if split == "train":
            yield f"{base}tr"
        if split == main:
            yield from (base, f"{base}te", f"{base}test")
            if "val" not in described.splits:
                yield f"{base}val"
    if split not in (*NON_TEST_SPLITS, "test"):
        yield split


def normalise_dataset_name(name: str) -> str:
    """Return the letters and digits of `name` in lower case: `DAVIS-16` becomes `davis16`."""
    return re.sub(r"[^a-z0-9]", "", name.lower())
