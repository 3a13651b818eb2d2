"""An S3 server on loopback: moto's, in this process.

VSODPIPE_TEST_S3_PORT names the port of another one on 127.0.0.1, such as SeaweedFS, whose access
key and secret key are `test`. The tests empty its bucket, so run them in one process.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass

import pytest

HOST = "127.0.0.1"


@dataclass(frozen=True)
class S3Server:
    port: int

    @property
    def environment(self) -> dict[str, str]:
        """The variables that lead a process to this server."""
        return {
            "AWS_ENDPOINT_URL": f"http://{HOST}:{self.port}",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_DEFAULT_REGION": "us-east-1",
        }


@contextmanager
def serve_bucket(name: str) -> Iterator[S3Server]:
    """Start a server with one empty bucket, and lead `s3://` URLs of this process to it."""
    s3fs = pytest.importorskip("s3fs")
    own_port = os.environ.get("VSODPIPE_TEST_S3_PORT")
    with (
        nullcontext(int(own_port)) if own_port else _start_moto() as port,
        pytest.MonkeyPatch.context() as patch,
    ):
        server = S3Server(port)
        for key, value in server.environment.items():
            patch.setenv(key, value)
        s3fs.S3FileSystem.clear_instance_cache()
        system = s3fs.S3FileSystem()
        if own_port and system.exists(name):
            for path in system.find(name):
                system.rm_file(path)
        else:
            system.mkdir(name)
        try:
            yield server
        finally:
            s3fs.S3FileSystem.clear_instance_cache()


@contextmanager
def _start_moto() -> Iterator[int]:
    moto = pytest.importorskip("moto.server")
    from moto.core.base_backend import BackendDict

    BackendDict.reset()  # all of moto's servers in a process share their buckets
    server = moto.ThreadedMotoServer(HOST, port=0, verbose=False)
    server.start()
    try:
        yield server.get_host_and_port()[1]
    finally:
        server.stop()
