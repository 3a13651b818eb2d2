"""Retrying network errors. Unlike a bad video, a bad connection is never skipped."""

import time
from collections.abc import Callable
from typing import TypeVar

from vsodpipe.errors import VsodpipeError
from vsodpipe.io.files import summarise_error
from vsodpipe.store import cache

T = TypeVar("T")


def retry_network(read: Callable[[], T], url: str) -> T:
    """Return `read()`, retrying if the connection to `url` fails.

    Errors of vsodpipe pass at once. Raises VsodpipeError, not DataError, if all attempts fail.
    """
    if "://" not in url:
        return read()
    attempt = 0
    while True:
        try:
            return read()
        except VsodpipeError:
            raise
        except Exception as error:  # each remote file system has its own exceptions
            attempt += 1
            if attempt == cache.ATTEMPTS or isinstance(error, PermissionError):
                raise VsodpipeError(
                    f"{url}: cannot be read: {summarise_error(error)}. Check the connection and "
                    "the credentials of every worker, and run again: finished work is kept."
                ) from error
            time.sleep(cache.FIRST_WAIT * 2 ** (attempt - 1))
