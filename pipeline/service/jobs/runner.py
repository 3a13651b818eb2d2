"""Running the jobs of the queue as child processes, and reporting their progress."""

import asyncio
import json
import logging
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.service.data import copy_access
from vsodpipe.service.data.removal import UploadRemoval, finish_removal
from vsodpipe.service.jobs import ownership, processes, requests, results
from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.jobs.job_record import JobRecord
from vsodpipe.service.jobs.queue import OPEN, Queue
from vsodpipe.service.senders import UNKNOWN, Sender
from vsodpipe.service.server.settings import Settings

LOG = logging.getLogger("vsodpipe.service")
MAX_ATTEMPTS = 3
"""Attempts to run a job whose process is killed."""
LOG_BYTES = 8 * 2**20
"""Size limit of a job's log; later lines are dropped."""
MAX_REMEMBERED_JOBS = 100
"""Number of ended jobs whose finished tasks are kept."""
RETRY_SECONDS = 2.0
"""Pause before trying again to write to the queue."""
SUMMARY_BYTES = 256 * 2**10
"""Size limit of results in job records; /output returns any."""
MAX_WARNINGS = 20
"""Warnings in a job record; its log has all."""


class Runner:
    """Submits, starts, follows and stops jobs, all in the server's event loop."""

    def __init__(self, settings: Settings, hub: Hub) -> None:
        self.settings = settings
        self.hub = hub
        self.progress: dict[int, dict[str, Any]] = {}
        """Latest progress of each running job."""
        self.finished: dict[int, list[dict[str, Any]]] = {}
        """Final progress of each earlier task of a job, also for recently ended jobs.

        Followers may otherwise miss short tasks.
        """
        self._active: dict[int, processes.Process | None] = {}
        """Process of each running job, None while it is starting."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._cancelled: set[int] = set()
        self._stopping = False
        self._due = asyncio.Event()
        self.folder = settings.state / "jobs"
        self.folder.mkdir(parents=True, exist_ok=True)
        self.queue = Queue(settings.state / record_files.JOB_QUEUE)

    # requests

    def submit(
        self, kind: str, arguments: dict[str, Any], sender: Sender = UNKNOWN, is_new: bool = False
    ) -> JobRecord:
        """Return the job for a request, possibly an existing one. Raises UsageError."""
        return self.submit_or_reuse(kind, arguments, sender=sender, is_new=is_new)[0]

    def submit_removal(self, removal: UploadRemoval, sender: Sender = UNKNOWN) -> JobRecord:
        """Return a job that takes a video out of its store, and then finishes the `removal`."""
        arguments = {"name": f"./{removal.store_name}", "remove": removal.stored_videos}
        return self.submit_or_reuse("pack", arguments, removal=removal, sender=sender)[0]

    def submit_or_reuse(
        self,
        kind: str,
        arguments: dict[str, Any],
        after: int | None = None,
        removal: UploadRemoval | None = None,
        sender: Sender = UNKNOWN,
        is_new: bool = False,
    ) -> tuple[JobRecord, bool]:
        """Return the job for a request, and whether it is new.

        It starts when the job `after` is done, and is cancelled if that fails. `is_new` says that
        its dataset did not exist when the sender began to upload.
        """
        request = requests.validate_request(kind, arguments, self.settings)
        copy_access.claim_arguments(request.values, sender, self.settings)
        is_new = is_new or ownership.is_target_new(request, self.settings.data)
        request = replace(request, after=after, removal=removal, sender=sender, is_new=is_new)
        try:
            predecessor = None if after is None else self.queue.get(after)
        except KeyError:
            raise UsageError(f"after: no such job: {after}.") from None
        job, new = self.queue.submit(request)
        if new:
            self._report_state(job["id"], "queued", kind=kind)
            self._due.set()
        if predecessor is not None:
            self._cancel_followers(predecessor["id"], predecessor["state"])
        return self.get(job["id"]), new

    def _cancel_followers(self, job: int, state: str) -> None:
        """Cancel the jobs that follow `job` if its `state` is an end without success."""
        if state in ("failed", "cancelled"):
            for follower in self.queue.list_followers(job):
                self._end_job(
                    follower, "cancelled", 130, f"not started, as job {job} did not finish"
                )

    def attach_progress(self, job: JobRecord) -> JobRecord:
        """Return a job with its latest progress."""
        progress = self.progress.get(job["id"])
        return job | ({"progress": progress} if progress else {})

    def get(self, job: int) -> JobRecord:
        """Return a job with its latest progress. Raises KeyError."""
        return self.attach_progress(self.queue.get(job))

    def cancel(self, job: int) -> JobRecord:
        """Cancel a job; if it is running, interrupt it. Raises UsageError if it has ended."""
        state = self.queue.get(job)["state"]
        if state not in OPEN:
            raise UsageError(f"job {job}: has already ended ({state}).")
        if job in self._active:
            self.queue.cancel(job)
            process = self._active[job]
            if process is not None and job not in self._cancelled:
                self._start_task(processes.stop_job(process))
            self._cancelled.add(job)
        else:
            self._end_job(job, "cancelled", 130, "cancelled before it started")
        return self.get(job)

    def delete(self, job: int) -> None:
        """Remove a job that has ended, with its log and output."""
        self.queue.delete(job)
        self.finished.pop(job, None)
        self.get_log_file(job).unlink(missing_ok=True)
        self.get_output_file(job).unlink(missing_ok=True)
        self._report_state(job, "deleted")

    def get_log_file(self, job: int) -> Path:
        """Return the log file of a job."""
        return self.folder / f"{job}.log"

    def get_output_file(self, job: int) -> Path:
        """Return the file with a job's output on stdout."""
        return self.folder / f"{job}.out"

    # main loop

    async def run(self) -> None:
        """Start queued jobs until cancelled; then stop them so that they can continue later."""
        orphans = await asyncio.to_thread(processes.end_orphans, self.settings.state)
        try:
            await self._retry_write(lambda: self._recover_jobs(orphans))
            while True:
                self._due.clear()
                await self._retry_write(self._start_due)
                await self._due.wait()
        finally:
            await self._stop_jobs()

    def _recover_jobs(self, orphans: int) -> None:
        for job, cancelled in self.queue.find_unfinished().items():
            if cancelled:
                self._end_job(job, "cancelled", 130, "cancelled")
            else:
                self.queue.requeue(job, "continues after a restart of the server", counts=False)
                self._report_state(job, "queued", orphans=orphans)

    async def _retry_write(self, work: Callable[[], None]) -> None:
        """Run `work`, which writes to the queue, again and again until the disk has space."""
        while True:
            try:
                return work()
            except sqlite3.Error as error:
                LOG.error("queue", extra={"problem": str(error)})
                if self._stopping:  # the next server treats the job like after a crash
                    return
                await asyncio.sleep(RETRY_SECONDS)

    def _start_due(self) -> None:
        free = self.settings.jobs - len(self._active)
        start, waiting = self.queue.schedule_jobs(free)
        for job in waiting:
            self.hub.publish("job", job)
        for job in start:
            self.queue.begin(job)
            self._active[job] = None
            self._start_task(self._run_job(job))

    def _start_task(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _stop_jobs(self) -> None:
        self._stopping = True
        running = [process for process in self._active.values() if process is not None]
        await asyncio.gather(*(processes.stop_job(process) for process in running))
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self.queue.close()

    # a single job

    async def _run_job(self, job: int) -> None:
        """Run a job and store its result."""
        code = last_line = process = None
        try:
            await self._check_ownership(job)
            words = requests.build_command_line(self.queue.get(job), self.settings)
            process = await processes.start_job(words, self.get_output_file(job), self.settings)
            self._active[job] = process
            self._report_state(job, "running", pid=process.pid)
            if self._stopping or job in self._cancelled:  # requested while it was starting
                self._start_task(processes.stop_job(process))
            async for line in self._read_stderr(job, process):
                last_line = line
            exit_code = await process.wait()
            if exit_code == 0:
                await asyncio.to_thread(
                    results.hide_report_paths, self.queue.get(job), self.settings
                )
            # the store decides, as a job may be cancelled too late, or repeated after a crash
            removal = self.queue.get_removal(job)
            if removal is not None and await asyncio.to_thread(
                finish_removal, removal, self.settings
            ):
                exit_code = 0
                last_line = removal.outcome
            code = exit_code
        except (VsodpipeError, OSError) as error:
            code = error.exit_code if isinstance(error, ownership.TakenError) else None
            last_line = self.settings.hide_paths(str(error))
        except Exception as error:
            LOG.exception("job", extra={"job": job})
            last_line = f"{type(error).__name__}: {error}"
        if process is not None:
            # its remaining workers, or the job itself if following it failed
            processes.kill_group(process.pid)
        await self._retry_write(lambda: self._handle_exit(job, code, last_line))
        self._active.pop(job, None)
        self._cancelled.discard(job)
        self._due.set()

    async def _check_ownership(self, job: int) -> None:
        """Refuse or warn if a job writes to another sender's dataset; record who makes one."""
        record = self.queue.get(job)
        sender, is_new = self.queue.get_sender(job)
        request = requests.validate_request(record["kind"], record["arguments"], self.settings)
        request = replace(request, sender=sender, is_new=is_new)
        owners = self.queue.list_owners()
        warning = await asyncio.to_thread(ownership.check_target, request, owners, self.settings)
        if warning:
            with suppress(OSError), open(self.get_log_file(job), "a", encoding="utf-8") as log:
                log.write(f"warning: {warning}\n")
        if name := ownership.name_claim(request, self.settings.data):
            await self._retry_write(lambda: self.queue.set_owner(name, sender))

    async def _read_stderr(self, job: int, process: processes.Process) -> AsyncIterator[str]:
        """Read progress from the process; log its other output, and yield results and errors."""
        assert process.stderr is not None
        with open(self.get_log_file(job), "ab", buffering=0) as log:
            while True:
                try:
                    line = await process.stderr.readline()
                except ValueError:  # an overlong line
                    continue
                if not line:
                    return
                if line.startswith(b'{"progress":'):
                    self._update_progress(job, line)
                    continue
                text = line.decode(errors="replace").rstrip().rpartition("\r")[2]
                text = self.settings.hide_paths(text)
                if text:
                    if not text.startswith(("Next: ", "warning: ")):
                        yield text
                    if log.tell() < LOG_BYTES:
                        with suppress(OSError):  # on a full disk, the job may still finish
                            log.write(text.encode() + b"\n")
                    self.hub.publish("progress", job)

    def _update_progress(self, job: int, line: bytes) -> None:
        previous = self.progress.get(job)
        try:
            progress = self.progress[job] = {"job": job, **json.loads(line)["progress"]}
        except ValueError, KeyError, TypeError:  # a partial line of a killed process
            return
        progress["label"] = self.settings.hide_paths(progress["label"])
        if previous is not None and previous["label"] != progress["label"]:
            self.finished.setdefault(job, []).append(previous)
        self.hub.publish("progress", job)

    def _handle_exit(self, job: int, code: int | None, last_line: str | None) -> None:
        cancelled = job in self._cancelled
        if self._stopping and code not in (0, 2) and not cancelled:
            self.queue.requeue(job, "continues when the server starts again", counts=False)
        elif (
            code is not None
            and code < 0
            and not cancelled
            and self.queue.count_attempts(job) < MAX_ATTEMPTS
        ):
            self.queue.requeue(job, f"was killed (signal {-code}), trying again", counts=True)
            self._report_state(job, "queued", signal=-code)
        elif code == 0:
            self._end_job(job, "done", 0, last_line)
        elif cancelled:
            self._end_job(job, "cancelled", 130, "cancelled")
        else:
            exit_code = 1 if code is None else code
            if exit_code < 0:  # killed by a signal, reported as a shell does
                exit_code = 128 - exit_code
            self._end_job(job, "failed", exit_code, (last_line or "").removeprefix("error: "))
        self.progress.pop(job, None)

    def _end_job(self, job: int, state: str, code: int | None, message: str | None) -> None:
        summary, warnings = self._read_summary(job), self._read_warnings(job)
        self.queue.end(job, state, code, message, self.progress.get(job), summary, warnings)
        self.progress.pop(job, None)
        for old in [number for number in self.finished if number not in self._active][
            :-MAX_REMEMBERED_JOBS
        ]:
            del self.finished[old]
        reason = {"reason": message} if state == "failed" else {}
        self._report_state(job, state, code=code, **reason)
        self._cancel_followers(job, state)
        self._due.set()

    def _report_state(self, job: int, state: str, **facts: Any) -> None:
        """Report a change of state to the log and to followers."""
        level = logging.WARNING if state == "failed" or "signal" in facts else logging.INFO
        LOG.log(level, "job", extra={"job": job, "state": state, **facts})
        self.hub.publish("job", job)

    def _read_warnings(self, job: int) -> list[str]:
        try:
            lines = self.get_log_file(job).read_text("utf-8", "replace").split("\n")
        except OSError:  # it has never started
            return []
        texts = (line.removeprefix("warning: ") for line in lines if line.startswith("warning: "))
        return list(dict.fromkeys(texts))[:MAX_WARNINGS]

    def _read_summary(self, job: int) -> Any:
        """Return the result printed with --json, None if there is none."""
        try:
            if self.get_output_file(job).stat().st_size > SUMMARY_BYTES:
                return None
            # without NaN, which is invalid JSON for browsers
            return json.loads(self.get_output_file(job).read_bytes(), parse_constant=lambda _: None)
        except OSError, ValueError:
            return None
