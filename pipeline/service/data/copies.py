"""The folders of sent copies: who uses them, and when they are deleted. See also `inputs`."""

import asyncio
import json
import logging
import os
import re
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError, VsodpipeError, few
from vsodpipe.io.files import remove_atomically
from vsodpipe.provenance.records import source_list
from vsodpipe.service.data import stores
from vsodpipe.service.input_files import TEMPORARY
from vsodpipe.service.senders import Sender
from vsodpipe.service.server.settings import INPUTS, Settings
from vsodpipe.store.reader import Store

LOG = logging.getLogger("vsodpipe.service")
KEPT_SECONDS = 30 * 24 * 3600
"""Time since their last use after which copies are deleted, if nothing refers to them."""
SWEEP_SECONDS = 24 * 3600
"""Interval at which expired copies are looked for."""
SHOWN_FILES = 3
"""Files whose names the list of copies shows for each folder."""
KEY_FILE = ".key"
"""The file in each folder with which `copy_access` recognises its sender."""
_FOLDER_IN_PATH = re.compile(re.escape(INPUTS) + r"[/\\]+([\w.-]+-[0-9a-f]{16})")


@dataclass
class Users:
    """The datasets, stores and manifests that refer to a folder of copies."""

    names: list[str] = field(default_factory=list)
    dependent: list[str] = field(default_factory=list)
    """Those without a copy of their own: they link to its files, or list them."""


def find_folder_names(texts: Iterable[str]) -> set[str]:
    """Return the folders of copies that paths or metadata mention."""
    return {name for text in texts for name in _FOLDER_IN_PATH.findall(text)}


def read_references(dataset: Path) -> set[str]:
    """Return the folders of copies in the metadata of a dataset or store.

    Raises VsodpipeError or OSError if that is unreadable.
    """
    if (record := dataset / record_files.IMPORT).is_file():
        return find_folder_names([record.read_text(errors="replace")])
    is_store = dataset.name.endswith(folders.STORE_SUFFIXES)
    if not (is_store and stores.locate_metadata(dataset).is_file()):
        return set()
    texts = [json.dumps(dict(Store(str(dataset), allow_damage=True).metadata), default=str)]
    for video in source_list.load_videos(str(dataset)) if stores.is_decoded(dataset) else ():
        texts += [video.url, *stores.list_label_files(video.labels)]
    return find_folder_names(texts)


def _list_link_targets(dataset: Path) -> Iterable[str]:
    for parent, _, names in os.walk(dataset):
        files = (os.path.join(parent, name) for name in names)
        yield from map(os.readlink, filter(os.path.islink, files))


def find_users(settings: Settings) -> dict[str, Users]:
    """Return who refers to each folder of copies."""
    users: dict[str, Users] = {}
    for path in sorted([*folders.list_entries(settings.data), *settings.manifests.glob("*.json")]):
        needed: set[str] = set()
        try:
            if path.parent == settings.manifests:
                needed = find_folder_names([path.read_text(errors="replace")])
            elif not path.name.endswith(folders.STORE_SUFFIXES):
                needed = find_folder_names(_list_link_targets(path))
            referred = needed | read_references(path)
        except VsodpipeError, OSError:  # a damaged store is repaired from its sources
            referred = {folder.name for folder in settings.inputs.glob(f"{path.stem}-*")}
        for folder in referred:
            users.setdefault(folder, Users()).names.append(path.name)
        for folder in needed:
            users[folder].dependent.append(path.name)
    return users


def list_copies(settings: Settings, senders: Mapping[str, Sender]) -> list[dict[str, Any]]:
    """Return a row for each folder of copies, the latest first."""
    users = find_users(settings) if folders.list_entries(settings.inputs) else {}
    rows = []
    for folder in folders.list_entries(settings.inputs):
        with suppress(OSError):  # it is being deleted
            files = sorted(filter(Path.is_file, set(folder.rglob("*")) - {folder / KEY_FILE}))
            sizes = {file: file.stat().st_size for file in files}
            used = folder.stat().st_mtime
            names = users.get(folder.name, Users()).names
            is_for_flow = folder.name.startswith(TEMPORARY)
            largest = sorted(files, key=lambda file: -sizes[file])[:SHOWN_FILES]
            rows.append(
                {
                    "folder": folder.name,
                    "dataset": None if is_for_flow else folder.name.rpartition("-")[0],
                    "sender": senders.get(folder.name, Sender()).name or None,
                    "files": len(files),
                    "bytes": sum(sizes.values()),
                    "largest": [file.name for file in largest],
                    "sent": used,
                    "used_by": names,
                    "expires": None if names else used + KEPT_SECONDS,
                }
            )
    return sorted(rows, key=lambda row: -row["sent"])


def delete_folder(name: str, settings: Settings) -> None:
    """Delete a folder of copies. Raises UsageError if that would break a dataset."""
    if dependent := find_users(settings).get(name, Users()).dependent:
        raise UsageError(
            f"these copies are the only frames or masks of {few(dependent)}. Delete that data on "
            "the server first."
        )
    remove_atomically(settings.inputs / name)


def delete_expired(settings: Settings, in_use: Collection[str]) -> None:
    """Delete the old copies to which nothing refers, except those `in_use` by open jobs."""

    def is_old(folder: Path) -> bool:
        return folder.name not in in_use and time.time() - folder.stat().st_mtime > KEPT_SECONDS

    with suppress(FileNotFoundError):  # another request deletes them
        old_folders = list(filter(is_old, folders.list_entries(settings.inputs)))
        users = find_users(settings) if old_folders else {}
        for folder in old_folders:
            if folder.name not in users and is_old(folder):  # a client may have come meanwhile
                remove_atomically(folder)
                LOG.info("expired", extra={"copies": folder.name})


def list_folders_in_use(jobs: Any) -> set[str]:
    """Return the folders of copies that the open jobs of a `Runner` name."""
    return find_folder_names(jobs.queue.list_open_arguments())


async def expire_copies(settings: Settings, jobs: Any) -> None:
    """Delete expired copies now and at intervals, until cancelled."""
    while True:
        try:
            await asyncio.to_thread(delete_expired, settings, list_folders_in_use(jobs))
        except Exception:  # the next round may succeed, and jobs go on meanwhile
            LOG.exception("expiry")
        await asyncio.sleep(SWEEP_SECONDS)
