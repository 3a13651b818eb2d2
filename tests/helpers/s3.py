"""An S3 server on loopback: moto's, in this process."""

from collections.abc import Iterator
from contextlib import contextmanager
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
    moto = pytest.importorskip("moto.server")
    from moto.core.base_backend import BackendDict

    BackendDict.reset()  # all of moto's servers in a process share their buckets
    started = moto.ThreadedMotoServer(HOST, port=0, verbose=False)
    started.start()
    server = S3Server(started.get_host_and_port()[1])
    try:
        with pytest.MonkeyPatch.context() as patch:
            for key, value in server.environment.items():
                patch.setenv(key, value)
            s3fs.S3FileSystem.clear_instance_cache()
            s3fs.S3FileSystem().mkdir(name)
            yield server
    finally:
        s3fs.S3FileSystem.clear_instance_cache()
        started.stop()
