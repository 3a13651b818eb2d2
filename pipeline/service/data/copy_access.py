"""Only the sender of a folder of copies may read it, change it, or name it in a job.

The client keeps a random key, and the folder has the hash of that key in a hidden file. Datasets
and stores that were made from the copies are shared.
"""

import hashlib
import hmac
import json
from typing import Any

from vsodpipe.errors import UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.service.data.copies import KEY_FILE, find_folder_names
from vsodpipe.service.senders import Sender
from vsodpipe.service.server.settings import Settings


class ForeignCopiesError(UsageError):
    """A request names copies, and lacks the key of their sender."""


def may_use(folder: str, sender: Sender, settings: Settings) -> bool:
    """Return whether `sender` has the key of a folder, or is the one who may give it a key."""
    try:
        kept_hash = (settings.inputs / folder / KEY_FILE).read_bytes()
    except FileNotFoundError:
        return bool(sender.key) and folder.endswith(f"-{sender.id}")
    return hmac.compare_digest(kept_hash, _hash_key(sender))


def check_folder(folder: str, sender: Sender, settings: Settings) -> None:
    """Raise ForeignCopiesError unless `sender` may use a folder."""
    if may_use(folder, sender, settings):
        return
    remedy = "Use the dataset or store that was made from them."
    if sender.key and folder.endswith(f"-{sender.id}"):
        remedy = "Your key has changed. Delete them on the page, under Jobs, and send them again."
    raise ForeignCopiesError(
        f"{folder.rpartition('-')[0]}: only the sender of these copies can use them. {remedy}"
    )


def claim_folder(folder: str, sender: Sender, settings: Settings) -> None:
    """Like `check_folder`, and reserve the folder for the key of `sender`."""
    check_folder(folder, sender, settings)
    if not (file := settings.inputs / folder / KEY_FILE).exists():
        write_bytes(file, _hash_key(sender))


def check_arguments(values: dict[str, Any], sender: Sender, settings: Settings) -> None:
    """Call `check_folder` for the folders in the validated arguments of a job."""
    for folder in find_folder_names([json.dumps(values)]):
        check_folder(folder, sender, settings)


def claim_arguments(values: dict[str, Any], sender: Sender, settings: Settings) -> None:
    """Call `claim_folder` for these folders, as another sender could fill them before the job."""
    for folder in find_folder_names([json.dumps(values)]):
        claim_folder(folder, sender, settings)


def _hash_key(sender: Sender) -> bytes:
    return hashlib.sha256(sender.key.encode()).hexdigest().encode()
