"""Remote file systems through fsspec, with the access token of a `vsodpipe serve` server."""

import os
from typing import Any
from urllib.parse import urlsplit

import fsspec

from vsodpipe.errors import DataError, UsageError

STORE_SCHEME = "vsodpipe-store"
"""Scheme of the file system that shows the frames of a store as image files."""
fsspec.register_implementation(STORE_SCHEME, "vsodpipe.store.filesystem.StoreFiles", clobber=True)

_systems: dict[int, Any] = {}
"""All file systems in use. A forked process must not drop those of its parent: it would close
connections that the parent waits for."""


def read_token() -> str | None:
    """Return VSODPIPE_TOKEN, None if it is not set. Raises UsageError if it is invalid."""
    secret = os.environ.get("VSODPIPE_TOKEN") or None
    if secret is not None and not (secret.isascii() and secret.isprintable()):
        raise UsageError("VSODPIPE_TOKEN: expected printable ASCII characters.")
    return secret


def get_storage_options(url: str) -> dict[str, Any]:
    """Return the fsspec options for reading `url`.

    VSODPIPE_TOKEN is only sent to the scheme, host and port of VSODPIPE_SERVER.
    """
    server = os.environ.get("VSODPIPE_SERVER", "")
    is_http = server.startswith(("http://", "https://"))
    if not is_http or _parse_origin(server) != _parse_origin(url):
        return {}
    secret = read_token()
    return {"client_kwargs": {"headers": {"Authorization": f"Bearer {secret}"}}} if secret else {}


def open_filesystem(url: str) -> tuple[Any, str]:
    """Return the file system of `url` and the path in it.

    Raises DataError if there is none, or if its package is missing.
    """
    if url.startswith(f"{STORE_SCHEME}://"):  # fsspec would split names at `::`
        return fsspec.filesystem(STORE_SCHEME), url.partition("://")[2]
    try:
        system, path = fsspec.core.url_to_fs(url, **get_storage_options(url))
    except ImportError as error:
        remedy = " ".join(str(error).split()).rstrip(".")
        if url.startswith(("http://", "https://", "s3://")):
            remedy = "its packages are missing. Run: pip install '.[remote]'"
        raise DataError(f"{url}: cannot be reached: {remedy}") from error
    except ValueError as error:
        raise DataError(f"{url}: cannot be reached: {error}.") from error
    _systems[id(system)] = system
    return system, path


def _parse_origin(url: str) -> tuple[str, str | None, int]:
    parts = urlsplit(url)
    return parts.scheme, parts.hostname, parts.port or (443 if parts.scheme == "https" else 80)


def diagnose_refusal(url: str, error: BaseException) -> DataError | None:
    """Return an error about the token if the server refused access, None for other errors."""
    cause: BaseException | None = error
    while cause is not None:
        if getattr(cause, "status", None) in (401, 403):
            return DataError(
                f"{url}: the server requires a token. Set VSODPIPE_SERVER to its address, such as "
                "http://host:8765, and VSODPIPE_TOKEN to the token; add --server '' to run locally."
            )
        cause = cause.__cause__
    return None
