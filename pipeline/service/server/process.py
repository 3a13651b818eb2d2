"""The server process: one per data root, with its log and graceful shutdown."""

import errno
import logging
import signal
import socket
import sys
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from types import FrameType

import uvicorn

from vsodpipe.errors import UsageError
from vsodpipe.io.remote import local_tokens
from vsodpipe.runtime import locks
from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.server import app as server_app
from vsodpipe.service.server import connections, telemetry
from vsodpipe.service.server.settings import Settings

LOG = logging.getLogger("vsodpipe.service")
TOKEN_LENGTH = 16
"""Minimum length of a token."""

_OPEN_FILES = 65536
"""Open files, enough for all limits in Settings."""
_EVERYWHERE = ("0.0.0.0", "::")


def check_settings(settings: Settings, token: str | None) -> None:
    """Raise UsageError for invalid or insecure settings."""
    if not settings.data.is_dir():
        raise UsageError(f"{settings.data}: no such data root. Choose one with --data.")
    if token is not None and len(token) < TOKEN_LENGTH:
        raise UsageError(f"VSODPIPE_TOKEN: expected at least {TOKEN_LENGTH} characters.")
    if settings.watch is not None and not settings.watch.is_dir():
        raise UsageError(f"--watch {settings.watch}: no such folder.")


def run(settings: Settings, token: str | None) -> None:
    """Serve until SIGTERM or Ctrl-C; running jobs continue at the next start.

    If the user gives no `token`, the server keeps one in a file.
    """
    check_settings(settings, token)
    _raise_open_file_limit()
    settings.state.mkdir(mode=0o700, exist_ok=True)
    lock = settings.state / "lock"
    lock.touch()
    busy = UsageError(f"{settings.data}: in use by another vsodpipe serve. Use that or stop it.")
    with locks.hold_lock_or_raise(lock, lambda _: busy), ExitStack() as stack:
        listeners = [stack.enter_context(_open_listener(settings.host, settings.port))]
        host, port = listeners[0].getsockname()[:2]
        token_file = None
        if token is None:
            token_file = local_tokens.locate_token_file(port)
            token = local_tokens.keep_secret(token_file)
            if len(token) < TOKEN_LENGTH:
                raise UsageError(f"{token_file}: has no valid token. Delete it to get a new one.")
            if host in (*local_tokens.LOOPBACK_ADDRESSES, *_EVERYWHERE):
                listeners += map(stack.enter_context, _listen_on_other_loopback(host, port))
                stack.enter_context(local_tokens.announce_server(port))
        settings = replace(settings, token=token)

        handler = logging.StreamHandler()
        is_terminal = sys.stderr.isatty()
        handler.setFormatter(telemetry.PlainLines() if is_terminal else telemetry.JsonLines())
        if is_terminal:  # a page makes requests all the time
            handler.addFilter(lambda record: record.msg != "request")
        logging.basicConfig(handlers=[handler])  # also for warnings of libraries
        LOG.setLevel(logging.INFO)
        hub = Hub()

        class Server(uvicorn.Server):
            """A server that ends its event streams on shutdown instead of waiting for them."""

            def handle_exit(self, sig: int, frame: FrameType | None) -> None:
                """Handle a signal."""
                hub.close()
                super().handle_exit(sig, frame)

        app = server_app.create_app(settings, hub)
        config = uvicorn.Config(
            app,
            http=connections.choose_protocol(app, settings),
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            ws="none",
            lifespan="on",
            timeout_graceful_shutdown=5,
        )
        if is_terminal:
            sys.stderr.write(format_greeting(host, port, settings, token_file))
        else:
            # Others may read a log, so it only says where the token is.
            facts = {"data": str(settings.data), "token_file": token_file and str(token_file)}
            LOG.info("serving", extra={"url": _format_url(host, port), **facts})
        server = Server(config)
        # for signals before uvicorn runs; it also raises the final signal again at the end
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, server.handle_exit)
        server.run(sockets=listeners)
        LOG.info("ended")
    if not server.started:
        sys.exit(1)


def format_greeting(host: str, port: int, settings: Settings, token_file: Path | None) -> str:
    """Return the lines for a person who has started the server on a terminal."""
    local = ("::1" if ":" in host else "127.0.0.1") if host in _EVERYWHERE else host
    # A browser does not send the fragment, so that no proxy logs it.
    sign_in = f"/#token={settings.token}" if token_file else ""
    lines = [f"Open {_format_url(local, port)}{sign_in} in a browser."]
    if host in _EVERYWHERE:
        lines.append(f"From other machines: {_format_url(socket.gethostname(), port)}{sign_in}")
    lines.append(f"Everyone with the token sees the data in {settings.data} and all results.")
    lines.append(f"The token is in {token_file or 'VSODPIPE_TOKEN'}.")
    return "\n".join([*lines, "Ctrl-C stops the server.\n"])


def _format_url(host: str, port: int) -> str:
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"


def _raise_open_file_limit() -> None:
    """Raise the limit of open files, usually 1024, as each connection needs one."""
    try:
        import resource
    except ImportError:  # Windows, which has no such limit
        return
    current, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    target = _OPEN_FILES if most == resource.RLIM_INFINITY else min(_OPEN_FILES, most)
    if current != resource.RLIM_INFINITY and current < target:
        resource.setrlimit(resource.RLIMIT_NOFILE, (target, most))


def _open_listener(host: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, backlog=1024)
    except OSError as error:
        address = _format_url(host, port).removeprefix("http://")
        raise UsageError(f"{address}: {error.strerror or error}. Choose another --port.") from error


def _listen_on_other_loopback(host: str, port: int) -> list[socket.socket]:
    """Take the port in the other version of IP too, if the machine has that.

    `localhost` means both, so another user's program there would receive the token.
    """
    try:
        return [_open_listener("127.0.0.1" if ":" in host else "::1", port)]
    except UsageError as error:
        if getattr(error.__cause__, "errno", None) == errno.EADDRINUSE:
            raise
        return []
