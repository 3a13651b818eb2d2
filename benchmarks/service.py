"""Measure `vsodpipe serve` under load: many followers, a long queue, many readers.

    python benchmarks/service.py [--followers 200] [--jobs 10000] [--readers 50] [--megabytes 16]

The server runs on a synthetic data root. First, many clients follow one job, and the delay between
the first and the last to see its end is measured. Then many jobs are submitted while one is
running, to measure the response time and the memory of the server. Finally, many readers download a
file at once, from this server and from `python -m http.server`, in turns. On a shared machine, only
the ratio is meaningful.
"""

import argparse
import asyncio
import http.client
import json
import random
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1] / "tests"
sys.path.insert(0, str(TESTS))

from helpers import write_video  # noqa: E402
from helpers.serving import Server, Stuck, serving  # noqa: E402


def main() -> None:
    """Run the three measurements."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--followers", type=int, default=200)
    parser.add_argument("--jobs", type=int, default=10_000)
    parser.add_argument("--readers", type=int, default=50)
    parser.add_argument("--megabytes", type=int, default=16)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder) / "datasets"
        write_video(root / "MADE_train" / "one", 1, 30, (240, 320))
        write_video(root / "HELD_train" / "one", 1, 4)
        file = root / "made.bin"
        file.write_bytes(random.Random(0).randbytes(options.megabytes * 2**20))
        with serving(root, "--jobs", "1", log=Path(folder) / "log") as server:
            measure_followers(server, options.followers)
            measure_queue(server, root, options.jobs)
        with serving(root, log=Path(folder) / "log") as server:
            compare_downloads(server, root, file, options.readers)


def read_memory_mb(server: Server) -> float:
    """Return the resident memory of the server in MB."""
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) / 1024


def read_cpu_seconds(server: Server) -> float:
    """Return the CPU time of the server in seconds."""
    fields = Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / 100


def measure_queue(server: Server, root: Path, jobs: int) -> None:
    """Submit many jobs while another one blocks the queue."""
    held = Stuck(root / "HELD_train" / "one" / "RGB" / "00002.jpg")
    server.submit("flow", names=["HELD_train"], engine="dis")
    before = read_memory_mb(server)
    times = []
    for number in range(jobs):
        started = time.perf_counter()
        server.submit("manifest", names=[f"SET{number}_train"])
        times.append(time.perf_counter() - started)
    first = statistics.median(times[:500])
    last = statistics.median(times[-500:])
    print(f"{jobs} jobs: {sum(times):.0f} s, {jobs / sum(times):.0f} per second; median request:")
    print(f"  {1e3 * first:.1f} ms (first 500), {1e3 * last:.1f} ms (last 500)")
    print(f"  memory {before:.0f} -> {read_memory_mb(server):.0f} MB")
    started = time.perf_counter()
    server.get("/api/jobs?limit=100")
    listed = time.perf_counter() - started
    server.get("/metrics")
    print(f"  list of 100: {1e3 * listed:.1f} ms, metrics after it: ", end="")
    print(f"{1e3 * (time.perf_counter() - started - listed):.1f} ms")
    held.release()


def measure_followers(server: Server, clients: int) -> None:
    """Let many clients follow one job."""
    job = server.submit("flow", names=["MADE_train"], engine="dis")["id"]
    used = read_cpu_seconds(server)
    before = read_memory_mb(server)
    started = time.perf_counter()
    heard = asyncio.run(_heard(server, job, clients))
    seconds = time.perf_counter() - started
    ends = [times[-1] for _, times in heard]
    wrong = sum(last != "done" for last, _ in heard)
    print(f"{clients} followers of a job of {seconds:.1f} s: {wrong} did not see its end;")
    print(f"  the last one saw it {1e3 * (max(ends) - min(ends)):.0f} ms after the first")
    events = sum(len(times) for _, times in heard)
    print(
        f"  {events} events, {read_cpu_seconds(server) - used:.2f} s of CPU time, memory ", end=""
    )
    print(f"{before:.0f} -> {read_memory_mb(server):.0f} MB")


async def _heard(server: Server, job: int, clients: int) -> list[tuple[str, list[float]]]:
    host, _, port = server.url.removeprefix("http://").partition(":")
    headers = f"Host: {host}\r\nAuthorization: {server.headers['Authorization']}\r\n"

    async def client() -> tuple[str, list[float]]:
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(f"GET /api/events?job={job} HTTP/1.1\r\n{headers}\r\n".encode())
        times = []
        state = ""
        while state not in ("done", "failed"):
            line = await reader.readline()
            if not line:
                break
            if line.startswith(b"data: "):
                times.append(time.perf_counter())
                state = json.loads(line[6:]).get("state", state)
        writer.close()
        return state, times

    return await asyncio.gather(*(client() for _ in range(clients)))


def compare_downloads(server: Server, root: Path, file: Path, readers: int) -> None:
    """Compare this server, with ranges and whole files, with Python's server for many readers."""
    other = subprocess.Popen(
        [sys.executable, "-u", "-m", "http.server", "0", "--bind", "127.0.0.1"],
        cwd=root,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    )
    assert other.stdout is not None
    port = other.stdout.readline().partition("port ")[2].split()[0]
    own = f"{server.url}/data/{file.name}"
    whole = file.stat().st_size
    places = {
        "vsodpipe serve, ranges of 1 MiB": (own, 2**20),
        "vsodpipe serve, whole files": (own, whole),
        "python -m http.server, whole files": (f"http://127.0.0.1:{port}/{file.name}", whole),
    }
    found: dict[str, list[float]] = {name: [] for name in places}
    try:
        for _ in range(3):
            for name, (url, size) in places.items():
                found[name].append(_measure_throughput(url, size, whole, readers, server.headers))
    finally:
        other.terminate()
        other.wait()
    for name, rates in found.items():
        print(f"{readers} readers, {name}: {statistics.median(rates):.0f} MB/s")


def _measure_throughput(
    url: str, size: int, whole: int, readers: int, headers: dict[str, str]
) -> float:
    """Return the total MB/s of `readers` that each download the whole file."""

    def read(_: int) -> None:
        host, _, path = url.removeprefix("http://").partition("/")
        connection = http.client.HTTPConnection(host)
        for start in range(0, whole, size):
            end = min(start + size, whole)
            ask = {} if size == whole else {"Range": f"bytes={start}-{end - 1}"}
            connection.request("GET", f"/{path}", headers=headers | ask)
            with connection.getresponse() as answer:
                taken = 0
                while chunk := answer.read(2**18):
                    taken += len(chunk)
            assert taken == end - start, (url, taken)
        connection.close()

    started = time.perf_counter()
    with ThreadPoolExecutor(readers) as pool:
        list(pool.map(read, range(readers)))
    return readers * whole / 1e6 / (time.perf_counter() - started)


if __name__ == "__main__":
    main()
