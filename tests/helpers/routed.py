"""The service in a thread of the test process, on a free port."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import uvicorn
from starlette.testclient import TestClient

from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.server.app import create_app
from vsodpipe.service.server.settings import Settings


def settings_of(folder: Path, **more: Any) -> Settings:
    """Return settings with data root, runs and manifests in `folder`."""
    places = {"data": "datasets", "runs": "runs", "manifests": "manifests"}
    for name in places.values():
        (folder / name).mkdir(exist_ok=True)
    return Settings(**{key: folder / name for key, name in places.items()}, **more)


def connect(settings: Settings, **headers: str) -> TestClient:
    """Return a client with the token, for the whole application. Jobs run inside `with` only."""
    headers["authorization"] = f"Bearer {settings.token}"
    return TestClient(create_app(settings, Hub()), "http://127.0.0.1:8765", headers=headers)


@contextmanager
def served(app: Any, **options: Any) -> Iterator[str]:
    """Serve an application over HTTP, with `options` of uvicorn; yield its URL."""
    config = uvicorn.Config(app, port=0, log_level="error", timeout_graceful_shutdown=1, **options)
    server = uvicorn.Server(config)
    thread = threading.Thread(target=server.run, daemon=True)
    thread.start()
    try:
        while not server.started and thread.is_alive():
            time.sleep(0.01)
        port = server.servers[0].sockets[0].getsockname()[1]
        yield f"http://127.0.0.1:{port}"
    finally:
        server.should_exit = True
        thread.join()
