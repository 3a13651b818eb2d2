"""Keeps the videos of different senders from joining one dataset unnoticed.

The queue records the sender whose job has made a dataset or store: its owner. When a job starts,
`check_target` compares the two.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.service.data import copies, stores
from vsodpipe.service.jobs.requests import Request
from vsodpipe.service.senders import UNKNOWN, Sender
from vsodpipe.service.server.settings import Settings
from vsodpipe.service.targets import list_sources, name_target

_SUFFIXES = ("", ".zarr", ".h5", ".hdf5")


class TakenError(UsageError):
    """The name of a new dataset is that of another sender's."""


def list_existing(target: str, data: Path) -> list[str]:
    """Return `target` if it exists, else the folders and stores with the name of its dataset."""
    stem = Path(target).stem if target.endswith(_SUFFIXES[1:]) else target
    names = [name for name in (stem + suffix for suffix in _SUFFIXES) if _exists(data / name)]
    return [target] if target in names else names


def _exists(path: Path) -> bool:
    if path.name.endswith(folders.STORE_SUFFIXES):  # a failed `pack` leaves only its journal
        return stores.locate_metadata(path).is_file()
    return bool(folders.list_entries(path))


def is_target_new(request: Request, data: Path) -> bool:
    """Return whether a request would make a dataset, and not add to one."""
    target = name_target(request.kind, request.values)
    return target is not None and not list_existing(target, data)


def name_claim(request: Request, data: Path) -> str | None:
    """Return the dataset or store that a job makes, and whose owner its sender becomes."""
    target = name_target(request.kind, request.values)
    is_written = target is not None and not request.values.get("dry_run")
    return target if target and is_written and not _exists(data / target) else None


def check_target(request: Request, owners: Mapping[str, Sender], settings: Settings) -> str | None:
    """Return a warning if a job adds videos to the dataset of another sender.

    Raises TakenError if the sender has meant a new dataset instead.
    """
    target = name_target(request.kind, request.values)
    if target is None or not _adds_videos(request):
        return None
    sources = list_sources(request.kind, request.values)
    sent_folders = copies.find_folder_names(sources)
    for name in list_existing(target, settings.data):
        owner = owners.get(name)
        if owner == request.sender != UNKNOWN or (name != target and name in sources):
            continue
        has_joined = False
        with suppress(DataError):  # the job reports a damaged store
            has_joined = bool(sent_folders & copies.read_references(settings.data / name))
        if owner in (None, UNKNOWN) or request.sender == UNKNOWN:  # as with earlier versions
            if has_joined if sent_folders else owner in (None, request.sender):
                continue
        elif owner and owner.id == request.sender.id:  # two users of one home share their copies
            has_joined = False
        whose = owner.name if owner and owner.name else "another sender"
        has_default_name = request.kind == "pack" and "out" not in request.values
        if request.is_new or (has_default_name and sent_folders and not has_joined):
            raise TakenError(f"{name}: belongs to {whose}. {_advise(request, target)}")
        if request.values.get("force"):
            return f"{name} belongs to {whose}, and --force replaces data in it."
        return f"{name} belongs to {whose}, and your videos join that dataset."
    return None


def _adds_videos(request: Request) -> bool:
    sources = list_sources(request.kind, request.values)
    if request.kind == "import" or "out" in request.values:
        return bool(sources)
    is_listed = sources[0].endswith((".json", *folders.STORE_SUFFIXES))
    return Path(sources[0]).is_absolute() and not is_listed  # else it packs a dataset in place


def _advise(request: Request, target: str) -> str:
    if request.kind == "import":
        return "Choose another name, or import again to add your videos to that dataset."
    return (
        "Name a new store with --out NAME.zarr, or add your videos to that dataset with "
        f"{shell('--out', target)}"
    )
