"""Measure the CPU time that `vsodpipe serve` and the loader take for a sample, beside nginx.

    python benchmarks/serving.py DAVIS [--rounds 5]

Two videos of DAVIS are packed at 384x384 with masks and flow, raw and as JPEG. A loader streams
them over loopback from each server in turns. nginx has to be installed; it runs as one process,
with `sendfile` and without a log.
"""

import argparse
import contextlib
import os
import random
import statistics
import sys
import tempfile
import time
from pathlib import Path

import psutil
import torch

import vsodpipe as vp

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from helpers.nginx import run_nginx  # noqa: E402
from helpers.serving import quiet_port, serving  # noqa: E402

COMPRESSIONS = ("raw", "jpeg")
EPOCHS = 4
"""Epochs in a round, as the CPU time of another process is known only to 10 ms."""
SITE = """sendfile on; keepalive_requests 1000000;
server {{ listen 127.0.0.1:{port}; location /data/ {{ alias {root}/; }} }}"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("davis", type=Path, help="the folder with JPEGImages and Annotations")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    davis = options.davis.resolve()
    torch.set_num_threads(1)
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        os.environ["XDG_CACHE_HOME"] = f"{folder}/cache"
        root = Path(folder, "datasets")
        videos = [str(davis / "JPEGImages/480p" / name) for name in ("bear", "camel")]
        for compression in COMPRESSIONS:
            vp.commands.pack(
                *videos,
                masks=str(davis / "Annotations/480p"),
                engine="dis",
                preset="ultrafast",
                compression=compression,
                out=str(root / f"{compression}.zarr"),
                quiet=True,
            )
        port = quiet_port()
        with (
            run_nginx(Path(folder), SITE.format(port=port, root=root), port) as nginx,
            serving(root, log=Path(folder, "log")) as server,
        ):
            servers = {
                "nginx": (f"http://127.0.0.1:{port}", psutil.Process(nginx.pid)),
                "vsodpipe": (server.url, psutil.Process(server.process.pid)),
            }
            for compression in COMPRESSIONS:
                compare_servers(servers, compression, options.rounds)


def compare_servers(
    servers: dict[str, tuple[str, psutil.Process]], compression: str, rounds: int
) -> None:
    """Print the median CPU ms a sample of each server and of its loader."""
    loaders = {
        name: vp.VideoLoader(vp.VideoDataset(f"{url}/data/{compression}.zarr"), 8, shuffle=True)
        for name, (url, _) in servers.items()
    }
    sums = {float(sum(b["img"].double().sum() for b in loader)) for loader in loaders.values()}
    assert max(sums) - min(sums) < 1e-6 * abs(max(sums)), "the servers give other samples"
    costs: dict[str, list[tuple[float, float]]] = {name: [] for name in servers}
    for _ in range(rounds):
        for name in random.sample(list(servers), len(servers)):
            process = servers[name][1]
            served, loaded = sum(process.cpu_times()[:2]), time.process_time()
            count = sum(len(batch["img"]) for _ in range(EPOCHS) for batch in loaders[name])
            served, loaded = sum(process.cpu_times()[:2]) - served, time.process_time() - loaded
            costs[name].append((1e3 * served / count, 1e3 * loaded / count))
    medians = {name: list(map(statistics.median, zip(*costs[name], strict=True))) for name in costs}
    for name, (served, loaded) in medians.items():
        ratio = served / medians["nginx"][0]
        print(
            f"{compression:5}{name:9} server {served:.2f} ms ({ratio:.1f}), loader {loaded:.2f} ms"
        )


if __name__ == "__main__":
    main()
