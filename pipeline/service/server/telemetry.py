"""Metrics in the Prometheus format, and the log as JSON or plain text.

Each metric is read when it is asked for, so a client library would only format the lines.
"""

import asyncio
import json
import logging
import shutil
import subprocess
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.service.jobs.runner import Runner

_RECORD = vars(logging.makeLogRecord({})).keys()
"""Fields that every log record has."""
_DEVICES_SECONDS = 10.0
"""Time for which the output of nvidia-smi is reused."""
REQUEST = "request"
"""Category of ordinary requests."""
FOLLOWER = "follower"
"""Category of event streams."""
GUEST = "guest"
"""Category of requests without the token."""


class JsonLines(logging.Formatter):
    """Formats log records as JSON lines with time, level, event and fields, never with tokens."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a record."""
        line: dict[str, Any] = {
            "time": round(record.created, 3),
            "level": record.levelname.lower(),
            "event": record.getMessage(),
        }
        line |= {key: value for key, value in vars(record).items() if key not in _RECORD}
        if record.exc_info:
            line["trace"] = self.formatException(record.exc_info)
        return json.dumps(line)


class PlainLines(logging.Formatter):
    """Formats log records for a terminal, such as `14:03:22 job 7 done`."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a record."""
        fields = {key: value for key, value in vars(record).items() if key not in _RECORD}
        words = [self.formatTime(record, "%H:%M:%S"), record.getMessage()]
        words += [str(fields.pop(key)) for key in ("job", "state") if key in fields]
        words += [f"{key}={value}" for key, value in fields.items()]
        trace = f"\n{self.formatException(record.exc_info)}" if record.exc_info else ""
        return escape_unprintable(" ".join(words)) + trace


@dataclass
class Meters:
    """Counts requests and responses."""

    in_flight: Counter[str] = field(default_factory=Counter)
    """Requests in progress, by category."""
    responses: Counter[int] = field(default_factory=Counter)
    """Responses by status."""
    sent: int = 0
    """Bytes sent in responses."""
    received: int = 0
    """Bytes received in requests."""
    _lock: threading.Lock = field(default_factory=threading.Lock)
    """The threads of `ranges` count too."""

    def begin_request(self, category: str = REQUEST) -> None:
        with self._lock:
            self.in_flight[category] += 1

    def end_request(
        self, category: str = REQUEST, status: int | None = None, sent: int = 0, received: int = 0
    ) -> None:
        """Count a response; without a `status`, the request is answered and counted elsewhere."""
        with self._lock:
            self.in_flight[category] -= 1
            if status is not None:
                self.responses[status] += 1
            self.sent += sent
            self.received += received


@lru_cache(maxsize=1)
def _query_gpu_memory(moment: int) -> list[tuple[str, int, int]]:
    """Return (number, used bytes, total bytes) for each GPU, as nvidia-smi says at a `moment`."""
    tool = shutil.which("nvidia-smi")
    if tool is None:
        return []
    call = [tool, "--query-gpu=index,memory.used,memory.total", "--format=csv,noheader,nounits"]
    try:
        out = subprocess.run(call, capture_output=True, text=True, timeout=5).stdout
    except subprocess.TimeoutExpired:
        return []
    cells = [line.split(",") for line in out.splitlines() if line.count(",") == 2]
    return [(n.strip(), int(u) * 2**20, int(t) * 2**20) for n, u, t in cells]


async def format_metrics(runner: Runner, meters: Meters) -> str:
    """Return all metrics in the Prometheus text format."""
    counts = runner.queue.counts()
    disk = shutil.disk_usage(runner.settings.data)
    frames = sum(p["rate"] for p in runner.progress.values() if p["unit"] == "frame")
    gpus = await asyncio.to_thread(_query_gpu_memory, int(time.monotonic() / _DEVICES_SECONDS))
    tables = [
        ("jobs", "gauge", "Jobs by state.", {f'state="{k}"': v for k, v in counts.items()}),
        ("queue_length", "gauge", "Jobs not started yet.", counts["queued"] + counts["waiting"]),
        ("frames_per_second", "gauge", "Frames per second of all running jobs.", round(frames, 3)),
        ("requests_in_flight", "gauge", "Requests in progress.",
         meters.in_flight[REQUEST] + meters.in_flight[GUEST]),
        ("followers", "gauge", "Open event streams.", meters.in_flight[FOLLOWER]),
        ("responses_total", "counter", "Responses by status.",
         {f'status="{k}"': v for k, v in sorted(meters.responses.copy().items())}),
        ("sent_bytes_total", "counter", "Bytes sent in responses.", meters.sent),
        ("received_bytes_total", "counter", "Bytes received in requests.", meters.received),
        ("disk_free_bytes", "gauge", "Free bytes on the disk of the data root.", disk.free),
        ("disk_total_bytes", "gauge", "Bytes of the disk of the data root.", disk.total),
        ("device_memory_used_bytes", "gauge", "Memory in use by device.",
         {f'device="cuda:{n}"': used for n, used, _ in gpus}),
        ("device_memory_total_bytes", "gauge", "Memory by device.",
         {f'device="cuda:{n}"': total for n, _, total in gpus}),
    ]  # fmt: skip
    lines = []
    for name, kind, help_text, value in tables:
        lines += [f"# HELP vsodpipe_{name} {help_text}", f"# TYPE vsodpipe_{name} {kind}"]
        rows = value if isinstance(value, dict) else {"": value}
        lines += [
            f"vsodpipe_{name}{f'{{{label}}}' if label else ''} {number}"
            for label, number in rows.items()
        ]
    return "\n".join(lines) + "\n"
