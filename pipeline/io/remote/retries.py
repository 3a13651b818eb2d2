"""Repeating requests that fail, and telling a missing file from a refusal and from an outage.

fsspec repeats only some HTTP requests, and its file systems share neither retries nor
exceptions.
"""

import random
import time
from collections.abc import Callable
from typing import Literal

from vsodpipe.errors import MissingFileError, RefusedError, RemoteError, VsodpipeError
from vsodpipe.redaction import has_secrets

Action = Literal["read", "listed", "written", "deleted"]

ATTEMPTS = 8
"""Attempts per request; the pauses between them add up to about 13 s."""
FIRST_WAIT = 0.1
"""Seconds before the first retry; each further pause is twice as long."""

_JITTER = random.SystemRandom()
"""Leaves the program's own random numbers alone, and differs between forked workers."""

_MISSING_STATUSES = (404, 410)
_BUSY_STATUSES = (408, 425, 429)
"""HTTP statuses below 500 after which a request may succeed."""
_MISSING_ERRORS = (FileNotFoundError, IsADirectoryError, NotADirectoryError)
_CREDENTIAL_ERRORS = ("NoCredentialsError", "PartialCredentialsError", "ProfileNotFound")
"""Exceptions of botocore, which need not be installed."""
_STATUS_ATTRIBUTES = ("status", "status_code", "code")
"""Where the exceptions of aiohttp, of Azure and of gcsfs have the HTTP status."""


def retry[T](request: Callable[[], T], url: str, action: Action = "read") -> T:
    """Return `request()`, trying up to ATTEMPTS times with growing pauses.

    Raises MissingFileError or RefusedError at once, and RemoteError after the last attempt; their
    messages name `url` and the `action`. Errors of vsodpipe pass.
    """
    for attempt in range(1, ATTEMPTS + 1):
        try:
            return request()
        except VsodpipeError:
            raise
        except Exception as error:  # each remote file system has its own exceptions
            failure = _diagnose_lasting_error(error, url, action)
            if failure is None and attempt == ATTEMPTS:
                failure = RemoteError(
                    f"{url}: cannot be {action} after {ATTEMPTS} attempts: {_describe(error)}. "
                    "Check the connection and run again."
                )
            if failure is not None:  # a traceback would show the URL in the cause
                raise failure from (None if has_secrets(url) else error)
        # random, so that many workers do not retry at the same moment
        time.sleep(FIRST_WAIT * 2 ** (attempt - 1) * _JITTER.uniform(0.5, 1.5))
    raise AssertionError("unreachable")


def is_past_end(error: BaseException) -> bool:
    """Return whether `error` says that a requested range starts after the end of its file."""
    return _get_s3_code(error) == "InvalidRange" or _get_status(error) == 416


def is_occupied(error: BaseException) -> bool:
    """Return whether `error` says that a file which was to be created exists."""
    return isinstance(error, FileExistsError) or _get_s3_code(error) == "PreconditionFailed"


def is_unsupported(error: BaseException) -> bool:
    """Return whether `error` says that a file system or a server lacks an option."""
    return (
        isinstance(error, TypeError | NotImplementedError)
        or _get_s3_code(error) == "NotImplemented"
    )


def _get_s3_code(error: BaseException) -> str | None:
    """Return the code of an error of botocore, which s3fs has wrapped."""
    response = getattr(error.__cause__, "response", None)
    return response.get("Error", {}).get("Code") if isinstance(response, dict) else None


def _get_status(error: BaseException) -> int | None:
    """Return the HTTP status of an error, which fsspec may have wrapped."""
    status = getattr(error.__cause__, "status", None)
    for attribute in _STATUS_ATTRIBUTES:
        # not those of the cause: aiohttp gives a short body the `code` 400
        if hasattr(error, attribute):
            status = getattr(error, attribute) or status
            break
    if isinstance(status, int) and status >= 100:
        return status
    # gcsfs has only the text
    return 403 if isinstance(error, OSError) and str(error).startswith("Forbidden") else None


def _diagnose_lasting_error(error: Exception, url: str, action: Action) -> VsodpipeError | None:
    """Return the error to raise if another attempt would fail as well, else None."""
    status = _get_status(error)
    if status is not None and (status >= 500 or status in _BUSY_STATUSES):
        return None
    if status in _MISSING_STATUSES or (status is None and isinstance(error, _MISSING_ERRORS)):
        if action == "written":
            return MissingFileError(
                f"{url}: cannot be written: no such bucket or folder. Create it, or check the URL."
            )
        return MissingFileError(f"{url}: no such file. Check the URL.")
    is_denied = isinstance(error, PermissionError) or type(error).__name__ in _CREDENTIAL_ERRORS
    if is_denied or status in (401, 403):
        remedy = _propose_access(error, url)
    elif status is not None or isinstance(error, ValueError | NotImplementedError):
        remedy = "Check the URL"
    else:
        return None
    return RefusedError(f"{url}: cannot be {action}: {_describe(error)}. {remedy}.")


def _propose_access(error: Exception, url: str) -> str:
    """Return what to do about denied access."""
    if has_secrets(url):
        return "The password or signature in the URL is wrong or has expired: use a new one"
    challenge = (getattr(error, "headers", None) or {}).get("WWW-Authenticate", "Bearer")
    if _get_status(error) == 401 and challenge.startswith("Bearer"):
        return (
            "If it is vsodpipe serve, the server requires a token. Set VSODPIPE_SERVER to its "
            "address, such as http://host:8765, and VSODPIPE_TOKEN to the token; add --server '' "
            "to run locally"
        )
    if url.startswith(("http://", "https://")):
        return "Name it by a URL with its password or signature; stores and logs keep none"
    return "Check the credentials and permissions, also those of the workers of a cluster"


def _describe(error: Exception) -> str:
    """Return the reason for a failed request, on one line."""
    if status := _get_status(error):
        return " ".join(f"HTTP {status} {getattr(error, 'message', '')}".split())
    reason = str(getattr(error, "strerror", None) or error)
    return " ".join(reason.split()).rstrip(".") or type(error).__name__
