"""Look up datasets by name in the data root, the folder of all datasets (default: `./datasets`).

The entry point is `find`, which returns a `DatasetFolder` with the files of each video.
`list_datasets` and `list_group` tell which datasets exist, and `data_root` where they are. A
*group* is all splits of a benchmark: `davis` has DAVIS_train and DAVIS_test.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from vsodpipe.datasets.card import PRIVATE_FOLDER, Card, find_card_among, load_cards
from vsodpipe.datasets.file_model import DatasetFolder, VideoFiles
from vsodpipe.datasets.lookup_errors import check_not_store, make_not_found_error
from vsodpipe.datasets.naming import flat, folders
from vsodpipe.datasets.naming.folders import is_folder, list_entries
from vsodpipe.datasets.scanning import has_still_images, scan_dataset
from vsodpipe.datasets.video_layouts import detect_layout
from vsodpipe.errors import KEEP_DATA_ROOT_LOCAL, DataError, UsageError, check_local, use_slashes
from vsodpipe.io import images as io_images
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime import environment

SPLITS = ("train", "val", "test")
"""Name endings that group datasets without a card, in manifest order."""


def find(
    name: str, root: Path, *, matched: bool = True, faults: dict[str, str] | None = None
) -> DatasetFolder:
    """Return the dataset `name` in `root`, or else the folder or video file at the path `name`.

    Args:
        name: A dataset or a path. `./cam` is always a path.
        root: The data root.
        matched: Whether to pair masks with frames. If not, the videos at a path list their masks in
            `VideoFiles.masks`.
        faults: If given, videos whose files do not match are left out, and this dict receives video
            name -> error message.

    Raises UsageError if nothing is found, and DataError if files do not match.
    """
    if not name:
        raise UsageError("'': expected the name of a dataset, or a path.")
    path = Path(name)
    if is_plain_name(name):
        folder = locate_dataset(path.name, root)
        if is_folder(folder) and not folders.is_store(folder):
            return scan_dataset(folder, path.name, faults=faults)
    if path.name in ("", ".."):  # these paths do not end in a name
        path = path.resolve()
    check_not_store(path)
    if is_folder(path):
        return scan_dataset(path, path.name, pair_masks=matched, faults=faults)
    if os.path.isfile(path):
        flow_folder = folders.locate_flow_beside(path)
        return DatasetFolder(
            path.stem, path.parent, (VideoFiles(path.stem, flow_folder, file=path),)
        )

    # Nothing was found. A store of this name gets a more helpful error.
    if is_plain_name(name):
        for suffix in ("", *folders.STORE_SUFFIXES):
            check_not_store(root / f"{path.name}{suffix}")
        check_not_in_current_folder(path.name, root)
    stores = (path.name for path in list_entries(root) if folders.is_store(path))
    raise make_not_found_error(name, root, [*list_datasets(root), *sorted(stores)])


def check_not_in_current_folder(group: str, root: Path) -> None:
    """Raise UsageError if the current folder has the datasets of a group that `root` lacks."""
    if (datasets := list_group(group, Path())) and not list_group(group, root):
        raise UsageError(
            f"dataset {group} is not in {root}, but the current folder has {', '.join(datasets)}. "
            f"Set {environment.DATA.name} to this folder, or add `--data .` to a command that has "
            "this option."
        )


def data_root(data: Path | None) -> Path:
    """Return the data root: `data`, else $VSODPIPE_DATA, else ./datasets."""
    if data is not None:
        return data
    configured = environment.DATA.read() or "datasets"
    check_local(environment.DATA.name, configured, KEEP_DATA_ROOT_LOCAL)
    return Path(configured).expanduser()


def data_option(root: str | Path) -> tuple[str, ...]:
    """Return the `--data` option for a suggested command, () if `root` is the default."""
    root = str(root)
    is_default = "://" in root or Path(root).resolve() == data_root(None).resolve()
    return () if is_default else ("--data", use_slashes(root))


def cards_root(root: str) -> Path:
    """Return the data root whose private cards apply to the data below `root`, a folder or URL.

    This is `root` itself if it has any, else the default data root.
    """
    if "://" not in root and (Path(root) / PRIVATE_FOLDER).is_dir():
        return Path(root)
    return data_root(None)


def list_datasets(root: Path) -> list[str]:
    """Return the names of the datasets in the data root `root`, in natural order."""
    names = (path.name for path in list_entries(root) if is_dataset(path))
    return sorted(names, key=io_images.natural_key)


def is_dataset(folder: Path) -> bool:
    """Return whether `folder` is a dataset of videos or of still images."""
    try:
        return has_still_images(folder, folder.name) or has_videos(folder)
    except DataError:  # unreadable; commands that use it report this
        return True


def get_group_and_split(cards: Mapping[str, Card], dataset: str) -> tuple[str, str | None]:
    """Return (group, split) by the card or the name's ending: (davis, train) for DAVIS_train."""
    if card_and_split := find_card_among(dataset, cards):
        card, split = card_and_split
        return card.key, split
    stem, _, end = dataset.lower().rpartition("_")
    return (stem or end, end) if end in SPLITS else (dataset.lower(), None)


def list_group(group: str, root: Path) -> list[str]:
    """Return the folders of `root` that are splits of a group: DAVIS_train and more for davis."""
    cards = load_cards(root)
    groups = {path.name: get_group_and_split(cards, path.name) for path in list_entries(root)}
    names = (name for name, (key, split) in groups.items() if split and key == group)
    return sorted((name for name in names if is_dataset(root / name)), key=io_images.natural_key)


def has_videos(folder: Path) -> bool:
    """Return whether `folder` is a dataset of videos, nested or flat."""
    return detect_layout(folder) is not None or flat.find_frame_folder(folder) is not None


def locate_dataset(name: str, root: Path) -> Path:
    """Return the folder of the dataset `name` in `root`, whatever its Unicode normalisation."""
    if name.isascii() or (root / name).exists():
        return root / name
    matches = (
        path for path in list_entries(root) if make_name_key(path.name) == make_name_key(name)
    )
    return next(matches, root / name)


def is_plain_name(name: str) -> bool:
    """Return whether `name` may be a dataset: a single name, not a path."""
    last_part = Path(name).name
    return name.rstrip("/") == last_part and last_part != ".."
