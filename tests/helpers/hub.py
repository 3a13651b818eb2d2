"""A Hugging Face Hub on loopback, which sends its files through Xet, as the real one does."""

import hashlib
import json
import os
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import hf_xet

MAIN = 40 * "a"
"""The commit of the branch main."""
CHUNK_BYTES = 2**16


def make_default_environment(home, url):
    """Return the environment of a user without any setting for the hub, except its address."""
    prefixes = ("HF_", "HUGGINGFACE_", "HUGGING_FACE_", "TORCH_HOME", "XDG_CACHE_HOME")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(prefixes)}
    return kept | {"HOME": str(home), "HF_ENDPOINT": url, "no_proxy": "127.0.0.1"}


class _XetFile:
    """A file as Xet stores it: one block of uncompressed chunks, each with a header."""

    def __init__(self, path):
        content = path.read_bytes()
        self.size = len(content)
        self.sha256 = hashlib.sha256(content).hexdigest()
        self.hash = hf_xet.hash_files([str(path)])[0].hash
        starts = range(0, self.size, CHUNK_BYTES)
        self.chunk_count = len(starts)
        self.block = bytearray()
        for start in starts:
            chunk = content[start : start + CHUNK_BYTES]
            length = len(chunk).to_bytes(3, "little")
            self.block += b"\0" + length + b"\0" + length + chunk

    def describe_reconstruction(self, url):
        chunks = {"start": 0, "end": self.chunk_count}
        source = {
            "range": chunks,
            "url": f"{url}/xet/block",
            "url_range": {"start": 0, "end": len(self.block) - 1},
        }
        return {
            "offset_into_first_range": 0,
            "terms": [{"hash": self.hash, "unpacked_length": self.size, "range": chunks}],
            "fetch_info": {self.hash: [source]},
        }


class _Handler(BaseHTTPRequestHandler):
    def do_HEAD(self):
        hub, file = self.server, self.server.file
        if self.path != f"/{hub.model}/resolve/main/model.safetensors":
            return self._send(404)
        headers = {
            "X-Repo-Commit": MAIN,
            "X-Linked-Etag": f'"{file.sha256}"',
            "X-Linked-Size": file.size,
            "X-Xet-Hash": file.hash,
            "X-Xet-Refresh-Route": f"{hub.url}/xet/token",
        }
        self._send(200, headers=headers)

    def do_GET(self):
        hub, file = self.server, self.server.file
        if self.path == "/xet/token":
            token = {"casUrl": hub.url, "accessToken": "dummy", "exp": int(time.time()) + 3600}
            names = ("X-Xet-Cas-Url", "X-Xet-Access-Token", "X-Xet-Token-Expiration")
            self._send(
                200, json.dumps(token).encode(), dict(zip(names, token.values(), strict=True))
            )
        elif self.path == f"/v1/reconstructions/{file.hash}":
            # The client asks for further parts until it is told that there is none.
            if self.headers.get("Range", "bytes=0-").startswith("bytes=0-"):
                self._send(200, json.dumps(file.describe_reconstruction(hub.url)).encode())
            else:
                self._send(416)
        elif self.path == "/xet/block":
            hub.downloads += 1
            size = len(file.block)
            self._send(206, file.block, {"Content-Range": f"bytes 0-{size - 1}/{size}"})
        else:
            self._send(404)

    def _send(self, status, body=b"", headers=None):
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextmanager
def serve_hub(model, weights_file):
    """Serve the weights of one `model`. The server has `url`, and counts its `downloads`."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.url = f"http://127.0.0.1:{server.server_port}"
        server.model, server.file, server.downloads = model, _XetFile(weights_file), 0
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
