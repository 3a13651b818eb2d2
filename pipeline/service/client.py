"""`--server URL`: run a command on a `vsodpipe serve`.

Output, progress and exit code are those of the job. `predict` sends videos and gets the results.
"""

import io
import json
import re
import shutil
import ssl
import sys
import tempfile
import time
import zipfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx2

from vsodpipe import record_files
from vsodpipe.errors import Interrupted, UsageError, VsodpipeError, shell
from vsodpipe.io.remote import local_tokens
from vsodpipe.runtime.option_fields import format_flags
from vsodpipe.runtime.progress import Counter, Reporter
from vsodpipe.service.input_files import compute_checksum
from vsodpipe.service.page_wording import REPLACE_REMEDY
from vsodpipe.service.part_size import PartSize
from vsodpipe.service.senders import Sender
from vsodpipe.updates.confirmation import split_remedy

RETRY_SECONDS = 300.0
"""Seconds for which a server that does not respond is tried again, as it may be restarting."""
_TIMEOUT_SECONDS = 60.0
"""Seconds without data after which a connection counts as lost; event streams send more often."""
_RENAME_REMEDY = "Give the result another name, or replace it on the web page."
_ENDS_WITH_UPDATE = re.compile(
    r": vsodpipe (import --own|pack) \S+ (--data \S+ )?--remove [^&]*[^.]$"
)
"""Matches a line that ends with a command which names no videos, and so works for a client."""


class _NotFoundError(UsageError):
    """The response 404."""


class _TooLargeError(UsageError):
    """The response 413 of a proxy."""


class Server:
    """A connection to a server."""

    def __init__(self, url: str, token: str | None) -> None:
        try:
            parts = urlsplit(url if "://" in url else f"http://{url}")
            port = parts.port
            httpx2.URL(parts.geturl()).host.encode("idna")
        except ValueError, httpx2.InvalidURL:
            parts = urlsplit("")
            port = None
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise UsageError(f"--server {url}: expected http://HOST:PORT of a vsodpipe serve.")
        if parts.username or parts.query:
            raise UsageError("--server: put the token in VSODPIPE_TOKEN, not in the address.")
        self.url = f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"
        self.sender = Sender.describe_this_user()
        self._token = token
        self._port = port or 80
        self._ssl_context = ssl.create_default_context()
        self._part_size = PartSize()
        self._last_progress = 0.0
        """When a step of `retry` last got further, although it may have failed afterwards."""
        self._has_responded = False

    def load_key(self) -> None:
        """Send this user's key from now on, which the copies of local files need."""
        key = local_tokens.keep_secret(local_tokens.locate_state_folder() / "sender.key")
        self.sender = replace(self.sender, key=key)

    def format_curl_option(self) -> str:
        """Return the option with which curl sends the token, without revealing that."""
        token = "$VSODPIPE_TOKEN"
        if local_tokens.find_token(self.url):
            token = f"$({shell('cat', local_tokens.locate_token_file(self._port))})"
        return f'-H "Authorization: Bearer {token}"'

    def _format_headers(self) -> dict[str, str]:
        headers = self.sender.format_headers()
        if token := local_tokens.find_token(self.url) or self._token:
            headers["Authorization"] = f"Bearer {token}".strip()
        return headers

    @contextmanager
    def open(
        self, method: str, path: str, body: Any = None, **headers: str
    ) -> Iterator[httpx2.Response]:
        """Yield the response to a request. Raises ConnectionError if it breaks, else its error."""
        try:
            # Only this server gets the token: no redirect is followed, and $HTTP_PROXY is not read.
            with httpx2.stream(
                method,
                f"{self.url}/{path.removeprefix('/')}",
                content=body if body is None or isinstance(body, bytes) else json.dumps(body),
                headers=self._format_headers() | headers,
                timeout=_TIMEOUT_SECONDS,
                verify=self._ssl_context,
                follow_redirects=False,
                trust_env=False,
            ) as response:
                if not response.is_success:
                    raise self._parse_error(response, method)
                self._has_responded = True
                yield response
        except httpx2.RequestError as error:
            if "CERTIFICATE_VERIFY_FAILED" in str(error):
                raise VsodpipeError(
                    f"--server {self.url}: its certificate is refused ({error}). For your own "
                    "authority, set SSL_CERT_FILE to a certificate with the key usage keyCertSign."
                ) from error
            raise ConnectionError(str(error).rstrip(".")) from error

    def _request_json(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        """Return the JSON response to one request; None if it is empty."""
        with self.open(method, path, body, **headers) as response:
            content = response.read()
        try:
            return json.loads(content or "null")
        except ValueError:
            raise UsageError(f"{self.url}: this is not a vsodpipe serve.") from None

    def _parse_error(self, response: httpx2.Response, method: str) -> Exception:
        status = response.status_code
        try:
            reason = str(json.loads(response.read())["error"])
        except ValueError, KeyError, TypeError:
            reason = f"answered {status} {response.reason_phrase}"
            if status == 413:
                return _TooLargeError(
                    f"{self.url}: a proxy refuses requests of this size. Raise its limit, which is "
                    "client_max_body_size in nginx."
                )
        still_sending = status == 409 and method == "PATCH"  # an earlier, broken request
        if still_sending or status in (429, 502, 503, 504):
            return ConnectionError(reason)
        if status == 401:
            return UsageError(
                f"{self.url}: a token is required. Set VSODPIPE_TOKEN to the token of that server; "
                "whoever has started it knows the token."
            )
        if status == 412:
            return UsageError(reason.replace(REPLACE_REMEDY, _RENAME_REMEDY))
        return _NotFoundError(reason) if status == 404 else UsageError(reason)

    def post_job_request(self, path: str, body: Any = None) -> int:
        """Send a POST request; return the id of the job in the response. Raises UsageError."""
        try:
            return int(self._request_json("POST", path, body)["id"])
        except ValueError, KeyError, TypeError:
            raise UsageError(f"{self.url}: this is not a vsodpipe serve.") from None

    def retry[T](self, reporter: Reporter, step: Callable[[], T]) -> T:
        """Return `step()`, and repeat it until the connection has failed for RETRY_SECONDS.

        The retries of httpx2 only repeat connecting, so they would continue no upload or stream.
        """
        failing_since = None
        while True:
            try:
                return step()
            except ConnectionError as error:
                if failing_since is None or failing_since < self._last_progress:
                    failing_since = time.monotonic()
                    reporter.warn(f"{self.url}: {error}; trying again")
                if time.monotonic() - failing_since > RETRY_SECONDS:
                    raise VsodpipeError(
                        f"{self.url}: no progress for {RETRY_SECONDS:.0f} s ({error}). Check the "
                        "network and any proxy. Jobs go on, and the same command continues."
                    ) from error
                time.sleep(1)

    def check_is_running(self) -> None:
        """Raise VsodpipeError at once for a wrong address, which `retry` would try for minutes."""
        if self._has_responded:
            return
        try:
            self._request_json("GET", "/api/me")
        except ConnectionError as error:
            raise VsodpipeError(
                f"--server {self.url}: no vsodpipe serve is running there ({error}). Check the "
                "address."
            ) from error

    def ask(self, method: str, path: str, reporter: Reporter, body: Any = None) -> Any:
        """Return the JSON response to a request that may be repeated."""
        return self.retry(reporter, partial(self._request_json, method, path, body))

    def download(self, url: str, file: Path) -> None:
        """Write a file of the server to `file`."""
        with self.open("GET", url) as response, open(file, "wb") as copy:
            copy.writelines(response.iter_bytes())

    def upload_files(
        self, files: Sequence[Path], about: dict[str, Any], counter: Counter, reporter: Reporter
    ) -> dict[str, Any]:
        """Send one file or several small ones as the upload `about`; return its last state."""
        size = sum(file.stat().st_size for file in files)
        if "inputs" in about:  # with a checksum, a later command continues this upload
            about = {**about, "crc32c": compute_checksum(*files)}
        upload = self.ask("POST", "/api/uploads", reporter, {**about, "bytes": size})
        path = f"/api/uploads/{upload['id']}"

        confirmed: dict[str, Any] | None = upload  # None after a failure
        arrived = upload["offset"]

        def ask_for_state() -> dict[str, Any]:
            try:
                return dict(self._request_json("GET", path))
            except _NotFoundError:
                if "inputs" not in about:
                    raise
                return {"offset": size, "job": 0}  # it has ended, and only the response was lost

        def send_next_part() -> dict[str, Any]:
            nonlocal confirmed, arrived
            state, confirmed = confirmed or ask_for_state(), None
            if state["offset"] > arrived:  # an interrupted part may have arrived in part
                arrived = state["offset"]
                self._last_progress = time.monotonic()
            if state["job"] is None:
                content.seek(arrived)
                if not (part := content.read(self._part_size.bytes)) and arrived < size:
                    raise VsodpipeError(f"{files[0]}: has changed. Run the same command again.")
                state = self._send_part(path, part, state)
            confirmed = state
            return state

        start = counter.done
        joined = io.BytesIO(b"".join(map(Path.read_bytes, files))) if len(files) > 1 else None
        with joined or open(files[0], "rb") as content:
            while True:
                state = self.retry(reporter, send_next_part)
                counter.advance(start + state["offset"] - counter.done)
                if state["offset"] == size:
                    return state

    def _send_part(self, path: str, part: bytes, state: dict[str, Any]) -> dict[str, Any]:
        """Append to an upload, and return its new state: the old one if the part was too large."""
        started = time.monotonic()
        headers = {"Upload-Offset": str(state["offset"])}
        try:
            new_state = dict(self._request_json("PATCH", path, part, **headers))
            if part and new_state["offset"] == state["offset"]:
                raise ConnectionError("no bytes have arrived")
        except _TooLargeError:
            if not self._part_size.limit_below(len(part)):
                raise
            return state
        except ConnectionError:
            self._part_size.note_failure(len(part))
            raise
        self._part_size.note_success(len(part), time.monotonic() - started)
        return new_state

    def download_results(
        self, job: int, folder: Path, force: bool, reporter: Reporter
    ) -> list[str]:
        """Write the results of a prediction into `folder`; return their paths."""
        from vsodpipe.io import derived
        from vsodpipe.io.files import remove, replace_atomically, use_partial_path
        from vsodpipe.io.replacement import replace_folder
        from vsodpipe.io.set_aside import FileKeeper
        from vsodpipe.predict.outputs.box_checksum import release_boxes

        videos = self.ask("GET", f"/api/jobs/{job}/results", reporter)["videos"]
        files = [file for video in videos for file in video["files"]]
        targets = [folder / Path(file["name"].removesuffix(".zip")).name for file in files]
        for target in targets:
            if target.exists() and not force:
                raise UsageError(
                    f"{target}: already exists. Use --out FOLDER, or --force to replace it. The "
                    f"results are also at {self.url}/#job-{job}"
                )
        for file, target in zip(files, targets, strict=True):
            if not file["name"].endswith(".zip"):
                with FileKeeper(target, reporter) as keeper, replace_atomically(target) as draft:
                    self.retry(reporter, partial(self.download, file["url"], draft))
                    if target.suffix == ".json":
                        release_boxes(target, keeper)
                continue
            with (
                use_partial_path(target) as draft,
                tempfile.TemporaryDirectory() as unpacked,
                FileKeeper(target, reporter) as keeper,
            ):
                copy = Path(unpacked, "zip")
                self.retry(reporter, partial(self.download, file["url"], copy))
                zipfile.ZipFile(copy).extractall(unpacked)
                remove(draft)
                shutil.copytree(Path(unpacked, target.name), draft)
                old = partial(derived.describe_old_result, target / record_files.MAPS, [".png"])
                replace_folder(draft, target, record_files.MAPS, old, keeper)
        return [str(target) for target in targets]

    def stream_events(self, job: int, after: str) -> Iterator[httpx2.ServerSentEvent]:
        """Yield the events of a job until the stream ends. Raises ConnectionError if it breaks."""
        with self.open("GET", f"/api/events?job={job}", **{"Last-Event-ID": after}) as response:
            for event in httpx2.EventSource(response, max_event_size=None):
                self._last_progress = time.monotonic()
                yield event


def run_remote_job(
    server: Server,
    kind: str,
    arguments: dict[str, Any],
    reporter: Reporter,
    *,
    show: bool = False,
    shows_next: bool = True,
    is_new: bool = False,
) -> int:
    """Run a command as a job on a server until it ends; return its number.

    With `show`, print its output, and with `shows_next` the command that it proposes. `is_new`
    says that the dataset which it writes did not exist when the command began.
    Raises VsodpipeError if it failed, and Interrupted if the user leaves it.
    """
    request = {"kind": kind, "arguments": arguments} | ({"is_new": True} if is_new else {})
    submit = partial(server.post_job_request, "/api/jobs", request)
    server.check_is_running()
    job = server.retry(reporter, submit)  # equal requests share their job
    _wait_for_job(server, job, reporter, lines=True, show=show, shows_next=shows_next)
    return job


def predict_remotely(
    server: Server,
    files: Sequence[Path],
    arguments: dict[str, Any],
    out: Path | None,
    reporter: Reporter,
) -> dict[str, Any]:
    """Predict local videos on the server; write the results next to them, or in `out`."""
    server.check_is_running()
    written = {}
    for file in files:
        about = {"name": file.name, "predict": arguments}
        with reporter.task(f"send {file.name}", file.stat().st_size, "byte") as counter:
            job = server.upload_files([file], about, counter, reporter)["job"]
        _wait_for_job(server, job, reporter, lines=False)  # they name paths of the server
        folder = file.parent if out is None else out
        folder.mkdir(parents=True, exist_ok=True)
        written[str(file)] = server.download_results(
            job, folder, bool(arguments.get("force")), reporter
        )
        for path in written[str(file)]:
            reporter.say(f"wrote {path}")
        reporter.say(f"To share it: {server.url}/#job-{job}")
    return {"files": written}


def _wait_for_job(
    server: Server,
    job: int,
    reporter: Reporter,
    *,
    lines: bool,
    show: bool = False,
    shows_next: bool = True,
) -> None:
    """Follow a job to its end, with its `lines` or only its warnings.

    Raises VsodpipeError with the exit code of the command if it failed.
    """
    try:
        files = ", with its files" if lines and shows_next else ""
        reporter.say(f"running on {server.url}{files} (--server or VSODPIPE_SERVER)")
        ended = _follow_job(server, job, reporter, lines, shows_next)
    except KeyboardInterrupt:
        _ask_to_cancel(server, job)
        reporter.say("cancelling; finished work is saved")
        ended = _follow_job(server, job, reporter, lines, shows_next)
    if show:
        with server.open("GET", f"/api/jobs/{job}/output") as response:
            sys.stdout.buffer.writelines(response.iter_bytes())
        sys.stdout.flush()
    if ended["state"] != "done":
        message, patterns = split_remedy(ended["message"] or f"job {job} {ended['state']}.")
        if patterns:
            message += f"repeat the command with {shell(*format_flags({'confirm': patterns}))}"
        failure = VsodpipeError(message)
        failure.exit_code = ended["code"] or 1
        raise failure


def _follow_job(
    server: Server, job: int, reporter: Reporter, lines: bool, shows_next: bool
) -> dict[str, Any]:
    """Show the events of a job until it ends; return it. Reconnects if the connection breaks."""
    after = "0"

    def show_events() -> dict[str, Any]:
        nonlocal after
        for event in server.stream_events(job, after):
            after = event.id or after
            data: dict[str, Any] = json.loads(event.data)
            view.show(event.event, data)
            if event.event == "job" and data["ended"] is not None:
                return data
        raise ConnectionError("the stream ended")

    with _EventPrinter(reporter, server.url, lines, shows_next) as view:
        try:
            return server.retry(reporter, show_events)
        except (ValueError, KeyError, TypeError) as error:
            raise VsodpipeError(
                f"{server.url}: uses another version of vsodpipe "
                f"({type(error).__name__} {error}). Job {job} continues there."
            ) from error


class _EventPrinter(ExitStack):
    """Shows events on the terminal: lines as they are, progress as a bar, which it can close."""

    def __init__(self, reporter: Reporter, url: str, lines: bool, shows_next: bool = True) -> None:
        super().__init__()
        self._reporter = reporter
        self._url = url
        self._lines = lines
        # The error is also the job's message.
        self._hidden_starts = ("error: ",) if shows_next else ("error: ", "Next: ")
        self._counter: Counter | None = None
        self._finished: set[tuple[str, int]] = set()
        """Tasks whose end was shown. After a reconnection, they are sent again."""
        self._awaited = ""

    def show(self, event: str, data: dict[str, Any]) -> None:
        """Show one event."""
        if event == "line":
            self._show_line(data["text"])
        elif event == "progress":
            self._show_progress(data)
        elif event == "job":
            awaited = " and ".join(f"job {job}" for job in data.get("waits_for", ())) or "its turn"
            if data["state"] in ("queued", "waiting") and awaited != self._awaited:
                self._awaited = awaited
                self._reporter.say(f"job {data['id']} is waiting for {awaited}")

    def _show_line(self, text: str) -> None:
        if self._counter is not None and self._counter.done >= self._counter.total:
            self.close()  # so that the line appears below the finished bar
        if _ENDS_WITH_UPDATE.search(text):
            text += f" {shell('--server', self._url)}"
        if text.startswith("warning: "):
            self._reporter.warn(text.removeprefix("warning: "))
        elif self._lines and not text.startswith(self._hidden_starts):
            self._reporter.say(text)

    def _show_progress(self, data: dict[str, Any]) -> None:
        counter = self._counter
        label = data["label"]
        total = data["total"]
        same = counter is not None and (counter.title, counter.total) == (label, total)
        if not same and (label, total) in self._finished and data["done"] == total:
            return
        if counter is None or not same or data["done"] < counter.done:  # less: it started again
            self.close()
            task = self._reporter.task(label, total, data["unit"], data["resumed_at"])
            counter = self._counter = self.enter_context(task)
            counter.started = counter.printed = time.monotonic() - data["elapsed"]
        if data["done"] == total:
            self._finished.add((label, total))
        if data["done"] != counter.done or data["note"] != counter.note:
            counter.advance(data["done"] - counter.done, data["note"])


def _ask_to_cancel(server: Server, job: int) -> None:
    """Cancel the job if the user wants that. Otherwise raises Interrupted."""
    if sys.stdin.isatty() and sys.stderr.isatty():
        sys.stderr.write(f"\nLeave job {job} running on {server.url}? [Y/n] ")
        sys.stderr.flush()
        if sys.stdin.readline().strip().lower() in ("n", "no"):
            server.post_job_request(f"/api/jobs/{job}/cancel")
            return
    raise Interrupted(
        f"job {job} keeps running. Run the same command to follow it again, or cancel it with: "
        f"curl -X POST {server.format_curl_option()} {server.url}/api/jobs/{job}/cancel"
    )
