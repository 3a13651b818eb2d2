"""The server process: one per data root, with its log and graceful shutdown."""

import ipaddress
import logging
import signal
import socket
import sys
from types import FrameType

import uvicorn

from vsodpipe.errors import UsageError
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


def check_settings(settings: Settings) -> None:
    """Raise UsageError for invalid or insecure settings."""
    if not settings.data.is_dir():
        raise UsageError(f"{settings.data}: no such data root. Choose one with --data.")
    if settings.token is None and not _is_loopback(settings.host):
        raise UsageError(
            f"--host {settings.host}: other machines could connect, so a token is required: "
            "export VSODPIPE_TOKEN=$(openssl rand -hex 16)"
        )
    if settings.token is not None and len(settings.token) < TOKEN_LENGTH:
        raise UsageError(f"VSODPIPE_TOKEN: expected at least {TOKEN_LENGTH} characters.")
    if settings.watch is not None and not settings.watch.is_dir():
        raise UsageError(f"--watch {settings.watch}: no such folder.")


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def run(settings: Settings) -> None:
    """Serve until SIGTERM or Ctrl-C; running jobs continue at the next start."""
    check_settings(settings)
    _raise_open_file_limit()
    settings.state.mkdir(mode=0o700, exist_ok=True)
    lock = settings.state / "lock"
    lock.touch()
    busy = UsageError(f"{settings.data}: in use by another vsodpipe serve. Use that or stop it.")
    with locks.hold_lock_or_raise(lock, lambda _: busy), _open_listener(settings) as listener:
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
        host, port = listener.getsockname()[:2]
        if is_terminal:
            sys.stderr.write(format_greeting(host, port, settings))
        else:
            LOG.info("serving", extra={"url": _format_url(host, port), "data": str(settings.data)})
        server = Server(config)
        # for signals before uvicorn runs; it also raises the final signal again at the end
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, server.handle_exit)
        server.run(sockets=[listener])
        LOG.info("ended")
    if not server.started:
        sys.exit(1)


def format_greeting(host: str, port: int, settings: Settings) -> str:
    """Return the lines for a person who has started the server on a terminal."""
    is_everywhere = host in ("0.0.0.0", "::")
    local = ("::1" if ":" in host else "127.0.0.1") if is_everywhere else host
    lines = [f"Open {_format_url(local, port)} in a browser."]
    if is_everywhere:
        lines.append(f"From other machines: {_format_url(socket.gethostname(), port)}")
    audience = "on this machine" if settings.token is None else "with the token"
    lines.append(f"Everyone {audience} sees the data in {settings.data} and all results.")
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


def _open_listener(settings: Settings) -> socket.socket:
    family = socket.AF_INET6 if ":" in settings.host else socket.AF_INET
    try:
        return socket.create_server((settings.host, settings.port), family=family, backlog=1024)
    except OSError as error:
        address = f"{settings.host}:{settings.port}"
        raise UsageError(f"{address}: {error.strerror or error}. Choose another --port.") from None
