"""The tokens of this user's own servers, in files that no other user can read.

    ~/.local/state/vsodpipe/HOSTNAME-8765.token    stays, so that a restart ends no session
    ~/.local/state/vsodpipe/HOSTNAME-8765.json     the process that listens on that port of loopback

The names have the host name, because the machines of a cluster share their home folders.
"""

import json
import os
import secrets
import socket
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from vsodpipe.errors import UsageError
from vsodpipe.runtime import environment

LOOPBACK_ADDRESSES = ("127.0.0.1", "::1")
CHECK_SECONDS = 1.0
"""Time for which a server that was found running counts as running; a stream asks very often."""

_found_tokens: dict[int, tuple[str, float]] = {}
"""Port -> the token of its server, and when that was last found running."""


def locate_state_folder() -> Path:
    """Return the folder with this user's secrets."""
    return Path(environment.STATE_HOME.read() or Path.home() / ".local/state") / "vsodpipe"


def locate_token_file(port: int) -> Path:
    """Return the file with the token of this user's server on a port of this machine."""
    return locate_state_folder() / f"{socket.gethostname()}-{port}.token"


def keep_secret(file: Path) -> str:
    """Return the secret in `file`, which is created if it is missing. Raises UsageError."""
    try:
        if not file.exists():
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            # The draft has the mode 0600, and only the first of two processes gets its link.
            with tempfile.NamedTemporaryFile("w", dir=file.parent) as draft:
                draft.write(secrets.token_hex(24))
                draft.flush()
                os.fsync(draft.fileno())
                with suppress(FileExistsError):
                    os.link(draft.name, file)
        return file.read_text().strip()
    except OSError as error:
        raise UsageError(
            f"{file}: cannot be kept: {error.strerror}. Set XDG_STATE_HOME to a folder of your own."
        ) from None


@contextmanager
def announce_server(port: int) -> Iterator[None]:
    """Let this user's clients use the token of `port`, on which this process has loopback."""
    file = locate_token_file(port).with_suffix(".json")
    file.write_text(json.dumps(_describe_process(os.getpid())))
    try:
        yield
    finally:
        file.unlink(missing_ok=True)


def find_token(url: str) -> str | None:
    """Return the token for `url` if that is on a running server of this user and machine."""
    parts = urlsplit(url)
    if parts.scheme != "http" or parts.hostname not in ("localhost", *LOOPBACK_ADDRESSES):
        return None
    port = parts.port or 80
    if port in _found_tokens and time.monotonic() - _found_tokens[port][1] < CHECK_SECONDS:
        return _found_tokens[port][0]

    import psutil

    file = locate_token_file(port)
    with suppress(OSError, ValueError, psutil.Error):
        announced = json.loads(file.with_suffix(".json").read_text())
        # After a crash the file stays, and anyone's program may have the port.
        if announced == _describe_process(announced["pid"]):
            _found_tokens[port] = (file.read_text().strip(), time.monotonic())
            return _found_tokens[port][0]
    return None


def _describe_process(pid: int) -> dict[str, Any]:
    import psutil

    process = psutil.Process(pid)
    return {"pid": pid, "user": process.username(), "command": process.cmdline()}
