"""Errors with advice for a dataset name that is unknown, or names a store instead of files."""

from collections.abc import Iterable
from pathlib import Path

from vsodpipe.datasets.card import load_cards
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError, shell, similar

DEMO_HINT = "To try all steps without data, run vsodpipe demo."


def make_not_found_error(name: str, root: Path, in_data_root: Iterable[str]) -> UsageError:
    """Return the error for an unknown dataset, with advice on how to get it.

    `in_data_root` are the names of the datasets and stores that `root` does have.
    """
    if "://" in name and name.rstrip("/").endswith(folders.STORE_SUFFIXES):
        return make_store_error(name)
    if "://" in name:
        return UsageError(f"{name}: expected a local file or folder. Download it first.")
    installed = list(in_data_root)
    content = (
        f"In {root}: {', '.join(installed)}."
        if installed
        else f"The data root {root} has no datasets. {DEMO_HINT}"
    )
    official_names: set[str] = set()
    for card in load_cards(root).values():
        datasets = {card.get_dataset_name(split) for split in card.splits}
        is_group = name.lower() in (card.key.lower(), card.name.lower())
        if name in datasets or (is_group and datasets.isdisjoint(installed)):
            download = f" ({card.download})" if card.download else ""
            return UsageError(
                f"dataset {name} is not in {root}. Get it from {card.home}{download}, then: "
                f"{shell('vsodpipe', 'import', card.key, 'FOLDER')}. {content}"
            )
        official_names |= datasets
    if "/" in name or Path(name).suffix:
        return UsageError(f"{name}: no such file or folder. Check the path. {content}")
    hint = similar(name, sorted(official_names | set(installed)))
    return UsageError(
        f"unknown dataset {name!r}.{hint} {content} To see all that can be imported, run: "
        "vsodpipe datasets"
    )


def check_not_store(path: Path) -> None:
    """Raise UsageError if `path` is a store, where videos are needed as files."""
    if folders.is_store(path):
        raise make_store_error(str(path))


def make_store_error(url: str) -> UsageError:
    """Return the error for a store in a command that needs image or video files."""
    return UsageError(
        f"{url}: is a store, and this command needs files. Name its videos instead, or the "
        f"folder that this writes: {shell('vsodpipe', 'unpack', url, '--out', 'unpacked')}"
    )
