"""What surrounds a library's download of pretrained weights: one line, a checksum, one error."""

import hashlib
import logging
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import lru_cache
from pathlib import Path

from vsodpipe.redaction import redact
from vsodpipe.runtime.stamps import Stamp

log = logging.getLogger(__name__)

MIN_REMEMBERED_BYTES = 2**24
"""The size from which a process hashes a file only once, as a recording for all its segments."""


class DownloadError(Exception):
    """A download failed. The message has the cause, and says how to work offline."""


@contextmanager
def report_download(name: str, server: str) -> Iterator[None]:
    """Announce the download that the block makes, and turn its failure into a DownloadError."""
    # without a handler of the program, Python shows warnings on stderr
    log.warning("Downloading %s from %s, once", name, redact(server))
    try:
        yield
    except Exception as error:  # each library has its own
        cause = error.__cause__ or error
        reason = str(cause).strip().partition("\n")[0].rstrip(".") or type(cause).__name__
        raise DownloadError(
            f"cannot download {name} from {redact(server)}: {redact(reason)}. To work offline, run "
            "vsodpipe download --out FOLDER on a machine with internet access, and copy the "
            "contents of that folder into ~/.cache."
        ) from error


@contextmanager
def redact_logs(package: str) -> Iterator[None]:
    """Remove passwords from the URLs that the imported modules of a `package` log in the block."""

    def redact_record(record: logging.LogRecord) -> bool:
        record.msg, record.args = redact(record.getMessage()), None
        return True

    # The filter of a logger does not see the records of its children.
    names = [name for name in [*logging.root.manager.loggerDict] if name.split(".")[0] == package]
    with ExitStack() as stack:
        for logger in map(logging.getLogger, names):
            logger.addFilter(redact_record)
            stack.callback(logger.removeFilter, redact_record)
        yield


def compute_sha256(file: Path) -> str:
    """Return the SHA-256 of a file; a process reads a large unchanged file only once."""
    stamp = Stamp.from_status(file.stat())
    return _hash_file(file) if stamp.size < MIN_REMEMBERED_BYTES else _hash_once(file, stamp)


@lru_cache(maxsize=1024)
def _hash_once(file: Path, _stamp: Stamp) -> str:
    return _hash_file(file)


def _hash_file(file: Path) -> str:
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()
