"""The job queue in an SQLite file, which survives crashes.

A job is queued (for a free slot), waiting (for a job that it follows or conflicts with),
running, done, failed or cancelled. Identical requests share one job until it has ended.

Task queues such as huey have neither shared jobs nor the locks by dataset of `conflicts`.
"""

import json
import sqlite3
import sys
import time
import weakref
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, cast

from vsodpipe.errors import VsodpipeError
from vsodpipe.service.data.removal import UploadRemoval
from vsodpipe.service.jobs import conflicts
from vsodpipe.service.jobs.job_record import JobRecord, format_title
from vsodpipe.service.jobs.requests import Request
from vsodpipe.service.page_wording import reword_job
from vsodpipe.service.senders import UNKNOWN, Sender

OPEN = ("queued", "waiting", "running")
ENDED = ("done", "failed", "cancelled")
STATES = (*OPEN, *ENDED)

_SCHEMA = Path(__file__).with_suffix(".sql").read_text()
_VERSION = 1
_PUBLIC_COLUMNS = (
    "id, kind, arguments, command, locks, state, code, created, started, ended, progress, "
    "message, summary, COALESCE(warnings, '[]') AS warnings, NULLIF(sender, '') AS sender"
)
_PUBLIC_TABLES = "jobs LEFT JOIN senders ON senders.job = id LEFT JOIN warned ON warned.job = id"
_JSON_COLUMNS = ("arguments", "locks", "progress", "summary", "warnings")


class Queue:
    """The jobs of a data root. To be used by one thread."""

    def __init__(self, file: Path) -> None:
        """Open the queue in `file`. Raises VsodpipeError if that fails."""
        self._db = sqlite3.connect(file, isolation_level=None, check_same_thread=False)
        # also the queue of an application that never starts; any thread may collect it
        weakref.finalize(self, self._db.close)
        self._db.row_factory = sqlite3.Row
        self._blockers: dict[int, list[int]] = {}
        try:
            # WAL: safe against crashes, and submissions do not wait for the disk
            self._db.execute("PRAGMA journal_mode=WAL")
            self._db.execute("PRAGMA synchronous=NORMAL")
            (version,) = self._db.execute("PRAGMA user_version").fetchone()
            (condition,) = self._db.execute("PRAGMA quick_check(1)").fetchone()
            if condition != "ok":
                raise sqlite3.DatabaseError(condition)
            if version in (0, _VERSION):
                self._db.executescript(f"{_SCHEMA}; PRAGMA user_version={_VERSION}")
        except sqlite3.Error as error:
            self.close()
            raise VsodpipeError(
                f"{file}: cannot open the queue ({error}). Free some disk space or fix the "
                "permissions. If you move the file away, a new queue starts without earlier jobs."
            ) from error
        if version not in (0, _VERSION):
            self.close()
            raise VsodpipeError(f"{file}: written by another version of vsodpipe. Move it away.")

    def close(self) -> None:
        """Close the file."""
        self._db.close()

    def submit(self, request: Request) -> tuple[JobRecord, bool]:
        """Return the job for a request, and whether it is new; open jobs are reused."""
        arguments = json.dumps(request.arguments)
        locks = json.dumps(request.locks)
        with self._db:
            self._db.execute("BEGIN IMMEDIATE")
            new = self._db.execute(
                "INSERT INTO jobs (kind, arguments, command, locks, digest, state, created) "
                "VALUES (?, ?, ?, ?, ?, 'queued', ?) ON CONFLICT DO NOTHING",
                (request.kind, arguments, request.command, locks, request.digest, time.time()),
            ).rowcount
            (job,) = self._db.execute(
                f"SELECT id FROM jobs WHERE digest = ? AND state IN {OPEN}", (request.digest,)
            ).fetchone()
            if new:
                row = (job, request.sender.name, request.sender.id, request.is_new)
                self._db.execute("INSERT INTO senders VALUES (?, ?, ?, ?)", row)
            if new and request.after is not None:
                self._db.execute("INSERT INTO followers VALUES (?, ?)", (job, request.after))
            if new and request.removal is not None:
                removal = json.dumps(asdict(request.removal))
                self._db.execute("INSERT INTO removals VALUES (?, ?)", (job, removal))
        return self.get(job), bool(new)

    def get_sender(self, job: int) -> tuple[Sender, bool]:
        """Return who has submitted a job, and `Request.is_new`."""
        row = self._db.execute("SELECT * FROM senders WHERE job = ?", (job,)).fetchone()
        if row is None:  # a job of an earlier version
            return UNKNOWN, False
        return Sender(row["sender"], row["sender_id"]), bool(row["is_new"])

    def set_owner(self, name: str, sender: Sender) -> None:
        """Record who has sent a dataset, a store or a folder of copies."""
        self._db.execute("REPLACE INTO owners VALUES (?, ?, ?)", (name, sender.name, sender.id))

    def list_owners(self) -> dict[str, Sender]:
        """Return what `set_owner` has recorded."""
        rows = self._db.execute("SELECT name, sender, sender_id FROM owners")
        return {name: Sender(sender, sender_id) for name, sender, sender_id in rows}

    def get_removal(self, job: int) -> UploadRemoval | None:
        """Return the removal that a job is a part of, if any."""
        row = self._db.execute("SELECT removal FROM removals WHERE job = ?", (job,)).fetchone()
        return None if row is None else UploadRemoval(**json.loads(row["removal"]))

    def list_followers(self, job: int) -> list[int]:
        """Return the open jobs that were submitted to run after `job`."""
        rows = self._db.execute(
            "SELECT id FROM followers JOIN jobs ON id = job "
            f"WHERE predecessor = ? AND state IN {OPEN}",
            (job,),
        )
        return [row["id"] for row in rows]

    def get(self, job: int) -> JobRecord:
        """Return a job. Raises KeyError."""
        row = self._db.execute(
            f"SELECT {_PUBLIC_COLUMNS} FROM {_PUBLIC_TABLES} WHERE id = ?", (job,)
        ).fetchone()
        if row is None:
            raise KeyError(job)
        return self._decode_job(row)

    def list_jobs(
        self,
        state: str | None,
        limit: int,
        before: int | None,
        naming: str = "",
        kind: str | None = None,
    ) -> list[JobRecord]:
        """Return up to `limit` jobs older than job `before` with `naming` in their arguments."""
        filters = {key: value for key, value in (("state", state), ("kind", kind)) if value}
        where = "id < ? AND INSTR(arguments, ?)" + "".join(f" AND {key} = ?" for key in filters)
        values = [before or 2**62, naming, *filters.values(), limit]
        call = f"SELECT {_PUBLIC_COLUMNS} FROM {_PUBLIC_TABLES} WHERE {where}"
        rows = self._db.execute(f"{call} ORDER BY id DESC LIMIT ?", values)
        return [self._decode_job(row) for row in rows]

    def list_latest(self, kinds: Sequence[str]) -> list[JobRecord]:
        """Return the jobs of these `kinds`, newest first; of equal requests only the latest."""
        marks = ", ".join("?" * len(kinds))
        latest = f"SELECT MAX(id) FROM jobs WHERE kind IN ({marks}) GROUP BY kind, arguments"
        call = f"SELECT {_PUBLIC_COLUMNS} FROM {_PUBLIC_TABLES} WHERE id IN ({latest})"
        return [
            self._decode_job(row) for row in self._db.execute(f"{call} ORDER BY id DESC", kinds)
        ]

    def list_open_arguments(self) -> list[str]:
        """Return the arguments of each open job, as JSON."""
        rows = self._db.execute(f"SELECT arguments FROM jobs WHERE state IN {OPEN}")
        return [row["arguments"] for row in rows]

    def _decode_job(self, row: sqlite3.Row) -> JobRecord:
        job = dict(row)
        for key in _JSON_COLUMNS:
            job[key] = None if job[key] is None else json.loads(job[key])
        del job["locks"]
        job["title"] = format_title(job["kind"], job["arguments"])
        job["waits_for"] = self._blockers.get(job["id"], []) if job["state"] == "waiting" else []
        return cast(JobRecord, job | reword_job(job))

    def _list_open_jobs(self) -> list[conflicts.OpenJob]:
        rows = self._db.execute(
            "SELECT id, locks, state, predecessor FROM jobs LEFT JOIN followers ON job = id "
            f"WHERE state IN {OPEN}"
        )
        return [
            conflicts.OpenJob(job, json.loads(locks), state == "running", predecessor)
            for job, locks, state, predecessor in rows
        ]

    def find_conflict(self, locks: conflicts.Locks) -> JobRecord | None:
        """Return an open job that work with these `locks` would have to wait for."""
        work = conflicts.OpenJob(sys.maxsize, locks)
        blockers = conflicts.find_blockers([*self._list_open_jobs(), work])[work.id]
        return self.get(blockers[0]) if blockers else None

    def counts(self) -> dict[str, int]:
        """Return the number of jobs in each state."""
        rows = self._db.execute("SELECT state, COUNT(*) AS jobs FROM jobs GROUP BY state")
        return dict.fromkeys(STATES, 0) | {row["state"]: row["jobs"] for row in rows}

    def schedule_jobs(self, free: int) -> tuple[list[int], list[int]]:
        """Return the jobs to start now, at most `free`, and those whose wait has changed."""
        blockers = conflicts.find_blockers(self._list_open_jobs())
        start = [job for job in blockers if not blockers[job]][:free]
        changed = [
            job for job in blockers if job not in start and blockers[job] != self._blockers.get(job)
        ]
        with self._db:  # commits, or rolls back after an error
            self._db.execute("BEGIN IMMEDIATE")
            self._db.executemany(
                "UPDATE jobs SET state = ? WHERE id = ?",
                [("waiting" if blockers[job] else "queued", job) for job in changed],
            )
        self._blockers = blockers
        return start, changed

    def begin(self, job: int) -> None:
        """Mark a job as running."""
        self._db.execute(
            "UPDATE jobs SET state = 'running', started = COALESCE(started, MAX(created, ?)), "
            "tries = tries + 1 "
            "WHERE id = ?",
            (time.time(), job),
        )

    def count_attempts(self, job: int) -> int:
        """Return how often a job was started."""
        row = self._db.execute("SELECT tries FROM jobs WHERE id = ?", (job,)).fetchone()
        return int(row["tries"])

    def requeue(self, job: int, message: str | None, *, counts: bool) -> None:
        """Put a job back in the queue; `counts` tells whether this was a failed attempt."""
        self._db.execute(
            "UPDATE jobs SET state = 'queued', message = ?, tries = tries - ? WHERE id = ?",
            (message, 0 if counts else 1, job),
        )

    def end(
        self,
        job: int,
        state: str,
        code: int | None,
        message: str | None = None,
        progress: dict[str, Any] | None = None,
        summary: Any = None,
        warnings: Sequence[str] = (),
    ) -> None:
        """Store the result of a job."""
        if warnings:
            self._db.execute("REPLACE INTO warned VALUES (?, ?)", (job, json.dumps(warnings)))
        self._db.execute(
            "UPDATE jobs SET state = ?, code = ?, ended = MAX(COALESCE(started, created), ?), "
            "message = ?, progress = ?, "
            "summary = ? WHERE id = ?",
            (state, code, time.time(), message, _encode_json(progress), _encode_json(summary), job),
        )

    def cancel(self, job: int) -> None:
        """Mark a running job as cancelled, in case the server stops before the job ends."""
        self._db.execute("UPDATE jobs SET cancelled = 1 WHERE id = ?", (job,))

    def delete(self, job: int) -> None:
        """Remove a job. Its number is never used again, so its link shows no other result."""
        self._db.execute("DELETE FROM jobs WHERE id = ?", (job,))
        self._db.execute("DELETE FROM warned WHERE job = ?", (job,))

    def find_unfinished(self) -> dict[int, bool]:
        """Return the jobs left running by a killed server, and whether they were cancelled."""
        rows = self._db.execute("SELECT id, cancelled FROM jobs WHERE state = 'running'")
        return {row["id"]: bool(row["cancelled"]) for row in rows}


def _encode_json(value: Any) -> str | None:
    return None if value is None else json.dumps(value)
