"""A real server with a large upload, and with a reader that reaches it only over a network."""

import hashlib
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

import vsodpipe as vp
from helpers.serving import serving
from helpers.uploading import make_video

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]

MEGABYTE = 10**6
SERVER_ADDRESS, READER_ADDRESS = "192.0.2.1", "192.0.2.2"
"""The ends of a virtual cable between two namespaces of the test, which have no other route."""
ISOLATE = ("unshare", "--map-root-user", "--net")


def upload_padded_video(server, name, megabytes):
    """Send a video that ends in an MP4 box of so much padding, in one request."""
    head = make_video(0) + b"\0\0\0\1free" + (16 + megabytes * MEGABYTE).to_bytes(8)
    size = len(head) + megabytes * MEGABYTE
    upload = server.post("/api/uploads", {"name": name, "bytes": size, "sources": "large"}).json
    headers = {**server.headers, "Upload-Offset": "0", "Content-Length": str(size)}
    connection = http.client.HTTPConnection(server.url.removeprefix("http://"), timeout=600)
    try:
        body = iter([head, *[bytes(MEGABYTE)] * megabytes])
        connection.request("PATCH", f"/api/uploads/{upload['id']}", body, headers)
        answer = connection.getresponse()
        assert answer.status == 200, answer.read()
    finally:
        connection.close()
    return size


def read_peak_memory(server):
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return 1024 * int(re.search(r"VmHWM:\s*(\d+) kB", status)[1])


def test_a_large_upload_takes_no_more_memory_than_a_small_one(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    if shutil.disk_usage(tmp_path).free < 6000 * MEGABYTE:
        pytest.skip(f"{tmp_path} has less than 6 GB free")
    (root := tmp_path / "datasets").mkdir()
    try:
        with serving(root, log=tmp_path / "log") as server:
            upload_padded_video(server, "small.mp4", 20)
            small_peak = read_peak_memory(server)
            size = upload_padded_video(server, "large.mp4", 3000)
            assert read_peak_memory(server) - small_peak < 30 * MEGABYTE
        assert (root / ".sources/large/videos/large.mp4").stat().st_size == size
    finally:
        shutil.rmtree(root)  # the files of a failed test would be kept


def hash_samples(location):
    digest = hashlib.sha256()
    dataset = vp.VideoDataset(location, frames_per_clip=2)
    for number in range(len(dataset)):
        for key in ("img", "flow"):
            digest.update(dataset[number][key].numpy().tobytes())
    return [len(dataset), digest.hexdigest()]


def run_ip(*commands):
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)


def serve_to_reader():
    """In a new namespace: start a server, and a reader in a further one."""
    words = ["unshare", "--net", sys.executable, __file__, "read"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as reader:
        reader.stdout.readline()  # its namespace exists
        run_ip(
            f"link add server type veth peer name reader netns {reader.pid}",
            f"address add {SERVER_ADDRESS}/30 dev server",
            "link set server up",
        )
        with serving(Path("datasets").absolute(), "--host", "0.0.0.0", log=Path("log")) as server:
            url = server.url.replace("0.0.0.0", SERVER_ADDRESS)
            sys.stdout.buffer.write(reader.communicate(f"{url} {server.token}".encode())[0])
    sys.exit(reader.returncode)


def read_from_server():
    """Print the samples' hash, and the error without the token."""
    print(flush=True)
    url, token = sys.stdin.read().split()
    run_ip(f"address add {READER_ADDRESS}/30 dev reader", "link set reader up")
    os.environ["VSODPIPE_SERVER"] = url
    with pytest.raises(vp.VsodpipeError) as refusal:
        vp.VideoDataset(f"{url}/data/toy.zarr")
    os.environ["VSODPIPE_TOKEN"] = token
    hashes = [hash_samples(f"{url}/{path}") for path in ("data/toy.zarr", "manifests/toy.json")]
    print(json.dumps([hashes, str(refusal.value)]))


def test_a_store_streams_to_another_network_namespace(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:/usr/sbin")
    if not (shutil.which("unshare") and shutil.which("ip")):
        pytest.skip("needs unshare and ip: apt-get install util-linux iproute2")
    trial = subprocess.run([*ISOLATE, "ip", "link", "add", "type", "veth"], capture_output=True)
    if trial.returncode:
        pytest.skip(f"this system allows no network namespace: {trial.stderr.decode().strip()}")
    make_video(0, 5)
    make_video(1, 7)
    vp.commands.pack("made", out="datasets/toy.zarr", engine="dis", size="native", quiet=True)
    paths = [str(Path(__file__).parents[1]), *filter(None, [os.environ.get("PYTHONPATH")])]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths), "no_proxy": "*"}
    words = [*ISOLATE, sys.executable, __file__, "serve"]
    result = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=600)
    assert result.returncode == 0, result.stderr
    hashes, refusal = json.loads(result.stdout)
    expected = hash_samples("datasets/toy.zarr")
    assert hashes == [expected, expected] and expected[0] > 2
    assert "VSODPIPE_TOKEN" in refusal


if __name__ == "__main__":
    {"serve": serve_to_reader, "read": read_from_server}[sys.argv[1]]()
