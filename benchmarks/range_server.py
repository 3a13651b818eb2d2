"""A file server with a simulated latency and bandwidth, for benchmarks/stream.py.

    python benchmarks/range_server.py FOLDER LATENCY BYTES_PER_SECOND [shared]

It prints its port. LATENCY is the delay of each response in seconds, the bandwidth is per
connection, or `shared` by all. Files are sent by the kernel, to use little CPU time. /served
returns the number of requests and bytes so far. For s3fs, it is an S3 server whose bucket `data` is
the folder.
"""

import asyncio
import sys
from pathlib import Path

PIECE = 2**18
IS_SHARED = sys.argv[4:] == ["shared"]
requests = sent = 0
busy_until = 0.0
"""When a shared line has sent all that was asked for so far."""


async def answer(
    folder: Path,
    latency: float,
    rate: float,
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
) -> None:
    """Answer the requests of one connection."""
    global requests, sent, busy_until
    loop = asyncio.get_running_loop()
    try:
        while line := await reader.readline():
            method, target, _ = line.decode().split()
            wanted = ""
            while (header := (await reader.readline()).decode().strip()) != "":
                name, _, value = header.partition(":")
                if name.lower() == "range":
                    wanted = value.strip().removeprefix("bytes=")
            if target == "/served":
                body = f"[{requests}, {sent}]".encode()
                head = f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n"
                writer.write(head.encode() + body)
                continue
            await asyncio.sleep(latency)
            requests += 1
            path = folder / target.partition("?")[0].strip("/").removeprefix("data/")
            if not path.is_file():
                writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
                continue
            size = path.stat().st_size
            first, _, last = wanted.partition("-")
            start = int(first) if first else size - int(last or size)
            end = min(size, int(last) + 1) if first and last else size
            status = f"206 Partial Content\r\nContent-Range: bytes {start}-{end - 1}/{size}"
            head = status if wanted else "200 OK"
            writer.write(
                f"HTTP/1.1 {head}\r\nContent-Length: {end - start}\r\n"
                'Accept-Ranges: bytes\r\nETag: "0"\r\n'
                "Last-Modified: Sat, 01 Jan 2000 00:00:00 GMT\r\n\r\n".encode()
            )
            await writer.drain()
            if method == "GET" and end > start:
                with open(path, "rb") as file:
                    for first in range(start, end, PIECE):
                        length = min(PIECE, end - first)
                        due = loop.time() + length / rate
                        if IS_SHARED:
                            busy_until = max(busy_until, loop.time()) + length / rate
                            await asyncio.sleep(busy_until - loop.time())
                        await loop.sendfile(writer.transport, file, first, length)
                        sent += length
                        await asyncio.sleep(due - loop.time())
    except ConnectionError:
        pass
    finally:
        writer.close()


async def main(folder: Path, latency: float, rate: float) -> None:
    """Serve until the process ends."""

    async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await answer(folder, latency, rate, reader, writer)

    server = await asyncio.start_server(connected, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    async with server:
        await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), float(sys.argv[2]), float(sys.argv[3])))
