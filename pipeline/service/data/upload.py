"""Uploads: resumable, checked, then imported or predicted by a job, or kept to be packed.

    POST  /api/uploads      {"name": "surf.mp4", "bytes": 81234, "dataset": "holiday"} -> id, offset
    PATCH /api/uploads/ID   Upload-Offset: 0, and the following bytes; repeat until complete
    HEAD  /api/uploads/ID   -> Upload-Offset

If requests include `crc32c`, the same file always has the same id, so an interrupted upload can be
resumed by repeating the request. Uploads are kept in a separate folder until they are imported.

The requests resemble those of tus, whose servers would not check the files or start their jobs.
"""

import asyncio
import hashlib
import json
import os
import re
import secrets
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import Annotated, Any, NamedTuple

from fastapi import APIRouter, Header
from fastapi import Path as PathParameter
from pydantic import BaseModel, ConfigDict, Field
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from vsodpipe import record_files
from vsodpipe.datasets import card
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import archive, images
from vsodpipe.io.disk_space import measure_free_bytes
from vsodpipe.io.files import read_json, remove, write_bytes
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.service.data import copy_access, inputs, sorting
from vsodpipe.service.data import sources as source_files
from vsodpipe.service.data.inputs import InputBatch
from vsodpipe.service.data.loose_masks import keep_loose_masks
from vsodpipe.service.data.predicted_videos import keep_video
from vsodpipe.service.data.removal import list_runs_on_uploads
from vsodpipe.service.input_files import ARCHIVE_SUFFIXES, compute_checksum
from vsodpipe.service.jobs import ownership, processes, requests
from vsodpipe.service.jobs.queue import OPEN
from vsodpipe.service.plain_text import is_plain_line
from vsodpipe.service.replacing import refuse_replacing
from vsodpipe.service.senders import Sender
from vsodpipe.service.server import schemas
from vsodpipe.service.server.settings import VIDEOS, Settings

KEPT_SECONDS = 7 * 24 * 3600
"""Unfinished uploads, and those with a failed import, are deleted after this time."""
MAX_OPEN_UPLOADS = 64
"""Uploads of one sender without an open job. A further one displaces an idle one, or is refused."""
IDLE_SECONDS = 600
"""Time without new bytes after which an unfinished upload is no longer under way."""
CHECK_SECONDS = 120
"""Time limit for checking a complete upload."""
WRITE_BUFFER_BYTES = 2**20
"""Bytes per write."""
PART = "part"
"""File with the bytes of an unfinished upload."""

UploadId = Annotated[str, PathParameter(alias="id")]


class UploadRequest(BaseModel):
    """A planned upload: a video file or an archive, for a dataset, a prediction or a store."""

    model_config = ConfigDict(extra="forbid", strict=True, use_attribute_docstrings=True)
    name: str = Field(max_length=200)
    bytes: int = Field(gt=0)
    dataset: Annotated[str, Field(pattern=source_files.NAME)] | None = None
    """A new name, or one of your own datasets; for an official archive, its card: davis."""
    predict: dict[str, Any] | None = None
    """Instead of an import: the arguments of a prediction without `names`, {} for the defaults."""
    sources: Annotated[str, Field(pattern=source_files.NAME)] | None = None
    """Instead of an import: keep its videos and masks under this name, for `pack`; no job."""
    is_new: bool = False
    """With `sources`: refuse the upload (409) if a dataset or another upload has that name."""
    replace: bool = False
    """Replace masks, labels or an imported archive of the same name, instead of refusing (412)."""
    inputs: InputBatch | None = None
    """Instead of an import: the bytes are those of these files, one after the other; no job."""
    crc32c: Annotated[str, Field(pattern="^[0-9a-f]{8}$")] | None = None
    """Checksum of the whole file, in hexadecimal."""


class _Listed(NamedTuple):
    """An upload on the disk."""

    folder: Path
    job: int | None
    sender: Sender
    age: float
    """Seconds since its last change."""
    has_bytes: bool


class Uploads:
    """The uploads of a server."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._busy = set[str]()
        self._starting = asyncio.Lock()
        self._sorting = asyncio.Lock()
        self._folder = settings.state / "uploads"

    async def start_upload(self, request: Request, about: UploadRequest) -> dict[str, Any]:
        """Start or resume an upload; returns its id and the offset at which to continue."""
        _check_name(about, self._settings)
        async with self._starting:  # so that only one of two uploads gets a new name
            kept = await self.delete_stale(request.app.state.jobs)
            upload_id = _choose_id(about)
            sender = Sender.read_headers(request.headers)
            if about.inputs is not None:
                copy_access.claim_folder(about.inputs.folder, sender, self._settings)
            if all(upload.folder.name != upload_id for upload in kept):
                await self._make_room([upload for upload in kept if upload.sender == sender])
            upload = await run_in_threadpool(self._create_upload, upload_id, about, sender)
        if _get_job_state(request.app.state.jobs, upload["job"]) in ("failed", "cancelled"):
            # uploaded before, but the import failed: try it again
            with self._lock_upload(upload["id"]):
                upload = await self._finish_upload(request, upload["id"])
        return upload

    async def list_unfinished(self) -> dict[str, Any]:
        """List the uploads that have begun and not ended."""
        return {"uploads": await run_in_threadpool(self._find_unfinished)}

    async def get_upload(self, upload_id: UploadId, response: Response) -> dict[str, Any]:
        """Return the state of an upload, also in the header Upload-Offset."""
        upload = await run_in_threadpool(self._read_state, upload_id)
        response.headers.update(_build_offset_headers(upload))
        return upload

    async def append_bytes(
        self,
        upload_id: UploadId,
        request: Request,
        response: Response,
        upload_offset: Annotated[str, Header(description="The bytes that have arrived.")] = "",
    ) -> dict[str, Any]:
        """Append bytes at Upload-Offset; the last ones start the check and import."""
        with self._lock_upload(upload_id):  # first, as the offset may change otherwise
            upload = await run_in_threadpool(self._read_state, upload_id)
            if upload_offset != str(upload["offset"]):
                raise HTTPException(
                    409,
                    f"expected Upload-Offset: {upload['offset']}.",
                    headers=_build_offset_headers(upload),
                )
            await self._append_body(request, upload_id, upload["bytes"] - upload["offset"])
            upload = await run_in_threadpool(self._read_state, upload_id)
            if upload["offset"] == upload["bytes"] and upload["job"] is None:
                upload = await self._finish_upload(request, upload_id)
        response.headers.update(_build_offset_headers(upload))
        return upload

    async def delete_upload(self, upload_id: UploadId) -> Response:
        """Cancel an upload and delete its bytes."""
        with self._lock_upload(upload_id):
            await run_in_threadpool(self._read_state, upload_id)
            await run_in_threadpool(remove, self._folder / upload_id)
        return Response(status_code=204)

    @contextmanager
    def _lock_upload(self, upload_id: str) -> Iterator[None]:
        if upload_id in self._busy:
            raise HTTPException(
                409, "another request is sending bytes. Ask for Upload-Offset later."
            )
        self._busy.add(upload_id)
        try:
            yield
        finally:
            self._busy.discard(upload_id)

    async def delete_stale(self, jobs: Any) -> list[_Listed]:
        """Delete imported uploads and week-old ones; return the others that have no open job."""
        kept = []
        for upload in await run_in_threadpool(self._list_uploads):
            state = _get_job_state(jobs, upload.job)
            if state in OPEN:
                continue
            if upload.folder.name in self._busy or (state != "done" and upload.age <= KEPT_SECONDS):
                kept.append(upload)
            else:
                await self._remove_upload(upload)
        return kept

    async def _make_room(self, uploads: list[_Listed]) -> None:
        """Displace idle `uploads` of a sender who has too many, those without any bytes first."""
        idle = [u for u in uploads if u.job is not None or u.age > IDLE_SECONDS]
        idle = [upload for upload in idle if upload.folder.name not in self._busy]
        surplus = max(0, len(uploads) + 1 - MAX_OPEN_UPLOADS)
        if surplus > len(idle):
            raise HTTPException(
                429, f"you have {len(uploads)} uploads under way. Finish or delete one of them."
            )
        for upload in sorted(idle, key=lambda upload: (upload.has_bytes, -upload.age))[:surplus]:
            await self._remove_upload(upload)

    async def _remove_upload(self, upload: _Listed) -> None:
        with self._lock_upload(upload.folder.name):
            await run_in_threadpool(remove, upload.folder)

    def _list_uploads(self) -> list[_Listed]:
        uploads = []
        for folder in self._folder.glob("*"):
            with suppress(OSError, ValueError, DataError):  # just being deleted
                files = list(folder.iterdir())
                age = time.time() - max(path.stat().st_mtime for path in (folder, *files))
                record = folder / record_files.UPLOAD
                about = read_json(record) if record.is_file() else {"job": None}
                has_bytes = any(file != record for file in files)
                uploads.append(_Listed(folder, about["job"], _get_sender(about), age, has_bytes))
        return uploads

    def _find_unfinished(self) -> list[dict[str, Any]]:
        uploads = []
        for folder in sorted(self._folder.glob("*")):
            with suppress(OSError, ValueError, DataError, HTTPException):  # just being deleted
                uploads.append(self._read_state(folder.name))
        return [upload for upload in uploads if upload["job"] is None]

    def _create_upload(
        self, upload_id: str, about: UploadRequest, sender: Sender
    ) -> dict[str, Any]:
        folder = self._folder / upload_id
        if not (folder / record_files.UPLOAD).is_file():
            if about.bytes > self._settings.upload_bytes:
                most = self._settings.upload_bytes
                raise HTTPException(413, f"{about.name}: expected at most {most} bytes.")
            self._folder.mkdir(parents=True, exist_ok=True)
            if about.is_new and about.sources is not None and self._is_taken(about.sources):
                raise HTTPException(
                    409,
                    f"{about.sources}: someone has begun a dataset of this name. Choose another "
                    "name, or open that dataset to add to it.",
                )
            if about.dataset is not None:
                _check_import(about.dataset, about, self._settings)
            free_bytes = measure_free_bytes(self._folder)
            if free_bytes is not None and about.bytes > free_bytes:
                raise HTTPException(507, f"{about.name}: not enough disk space on the server.")
            folder.mkdir(exist_ok=True)
            state: dict[str, Any] = {
                "job": None,
                "sender": sender.name or None,
                "sender_id": sender.id,
            }
            if about.dataset is not None:
                state["is_new"] = not ownership.list_existing(about.dataset, self._settings.data)
            write_bytes(
                folder / record_files.UPLOAD, json.dumps(about.model_dump() | state).encode()
            )
        return self._read_state(upload_id)

    def _is_taken(self, dataset: str) -> bool:
        places = (self._settings.sources / dataset, self._settings.data / f"{dataset}.zarr")
        is_begun = any(upload.get("sources") == dataset for upload in self._find_unfinished())
        return is_begun or any(place.exists() for place in places)

    def _read_state(self, upload_id: str) -> dict[str, Any]:
        folder = self._folder / upload_id
        if (
            not re.fullmatch("[0-9a-f]{32}", upload_id)
            or not (folder / record_files.UPLOAD).is_file()
        ):
            raise HTTPException(404, "no such upload. Start it again.")
        about = read_json(folder / record_files.UPLOAD)
        part = folder / PART
        whole = folder / about["name"]
        file = whole if whole.exists() else part
        size = file.stat().st_size if file.exists() else 0
        return {"id": upload_id, "offset": size, **about}

    async def _append_body(self, request: Request, upload_id: str, remaining: int) -> None:
        """Append the request body to the file; if the connection breaks, keep what has arrived."""
        try:
            with open(self._folder / upload_id / PART, "ab", buffering=WRITE_BUFFER_BYTES) as file:
                with suppress(ClientDisconnect):
                    async for data in request.stream():
                        remaining -= len(data)
                        if remaining < 0:
                            raise HTTPException(413, "got more bytes than announced.")
                        await run_in_threadpool(file.write, data)
        except OSError as error:  # on a full disk, a part may be written
            raise HTTPException(507, f"cannot be written: {error.strerror}.") from None

    async def _finish_upload(self, request: Request, upload_id: str) -> dict[str, Any]:
        """Check the complete file and submit its job."""
        folder = self._folder / upload_id
        about = read_json(folder / record_files.UPLOAD)
        part = folder / PART
        whole = folder / about["name"]
        if not whole.exists():
            os.replace(part, whole)  # the check needs the suffix
        try:
            await run_in_threadpool(_check_content, whole, about, self._settings)
        except DataError, HTTPException:
            await run_in_threadpool(remove, folder)
            raise
        if about.get("sources") or about.get("inputs"):
            state = self._read_state(upload_id)
            try:
                if about.get("inputs"):
                    batch = InputBatch.model_validate(about["inputs"])
                    await run_in_threadpool(inputs.add_batch, whole, batch, self._settings)
                else:
                    async with self._sorting:  # or two uploads could both find a name free
                        state["left_out"] = await run_in_threadpool(
                            _add_source, whole, about, self._settings
                        )
            except OSError as error:
                raise HTTPException(507, f"cannot be written: {error.strerror}.") from None
            finally:
                await run_in_threadpool(remove, folder)
            return state
        if about.get("predict") is not None:
            kind = "predict"
            video = await run_in_threadpool(keep_video, whole, self._settings)
            arguments = {**about["predict"], "names": [video]}
        else:
            own = about["dataset"] not in card.load_cards(self._settings.data)
            kind = "import"
            arguments = {"name": about["dataset"], "source": [str(whole)]}
            arguments["own"] = own
        job = request.app.state.jobs.submit(
            kind, arguments, _get_sender(about), about.get("is_new", False)
        )
        write_bytes(folder / record_files.UPLOAD, json.dumps({**about, "job": job["id"]}).encode())
        return self._read_state(upload_id)


def create_router(settings: Settings) -> APIRouter:
    """Return the routes of uploads."""
    uploads = Uploads(settings)
    router = APIRouter(prefix="/api/uploads")
    # The body is streamed to the disk, so it is no parameter.
    body = {
        "requestBody": {"required": True, "content": {"application/octet-stream": schemas.BINARY}}
    }
    router.post("", status_code=201, response_model=schemas.Upload)(uploads.start_upload)
    router.get("", response_model=schemas.UploadList)(uploads.list_unfinished)
    router.get("/{id}", response_model=schemas.Upload)(uploads.get_upload)
    router.patch("/{id}", response_model=schemas.Upload, openapi_extra=body)(uploads.append_bytes)
    router.delete("/{id}", status_code=204)(uploads.delete_upload)
    return router


def _choose_id(about: UploadRequest) -> str:
    if about.crc32c is None:
        return secrets.token_hex(16)
    return hashlib.sha256(about.model_dump_json().encode()).hexdigest()[:32]


def _get_sender(about: dict[str, Any]) -> Sender:
    return Sender(about.get("sender") or "", about.get("sender_id", ""))


def _get_job_state(jobs: Any, job: int | None) -> str | None:
    """Return the state of an import, None if there is none, done if the queue has dropped it."""
    try:
        return None if job is None else str(jobs.get(job)["state"])
    except KeyError:
        return "done"


def _check_name(about: UploadRequest, settings: Settings) -> None:
    name = about.name
    is_plain = is_plain_line(name) and not name.startswith(".") and not re.search(r"[/\\]", name)
    if not is_plain or name in ("", record_files.UPLOAD, PART) or len(name.encode()) > 200:
        raise UsageError(f"{name[:80]!r}: expected a file name without a path.")
    suffixes = (*ARCHIVE_SUFFIXES, *(sorting.EXPORT_SUFFIXES if about.sources else ()))
    if about.inputs is not None:
        if sum(file.bytes for file in about.inputs.files) != about.bytes:
            raise UsageError("bytes: expected the sum of the files in inputs.")
    elif not _is_video(name) and not name.lower().endswith(suffixes):
        raise UsageError(f"{name}: expected a video file, or an archive (zip, tar).")
    if [about.dataset, about.predict, about.sources, about.inputs].count(None) != 3:
        raise UsageError("expected either dataset, for an import, or predict, or sources.")
    if about.sources is not None:
        source_files.check_name(about.sources, settings)
    if about.predict is not None:  # before the file is sent
        requests.validate_request("predict", {**about.predict, "names": ["clip"]}, settings)
    if about.dataset in card.load_cards(settings.data) and _is_video(name):
        raise UsageError(
            f"{about.dataset} is a known dataset: expected its official archive. Choose another "
            "name for your own videos."
        )


def _check_import(dataset: str, about: UploadRequest, settings: Settings) -> None:
    """Refuse an archive that `import` would unpack in the place of earlier files."""
    folder = settings.sources / dataset
    is_imported = (settings.data / dataset).is_dir()
    if not is_imported and (folder / VIDEOS).is_dir():
        raise UsageError(f"{dataset}: is a dataset of uploaded videos. Choose another name.")
    is_taken = is_imported and (folder / archive.strip_suffixes(Path(about.name))).is_dir()
    if is_taken and not _is_video(about.name) and not about.replace:
        raise refuse_replacing(
            f"{about.name}: would replace the videos that {dataset} has from an archive of this "
            "name. To add videos, rename the archive."
        )


def _is_video(name: str) -> bool:
    return Path(name).suffix.lower() in images.VIDEO_SUFFIXES


def _add_source(file: Path, about: dict[str, Any], settings: Settings) -> list[str]:
    """Sort a file into the uploads of its dataset, and return what is left out of it."""
    with keep_loose_masks(about["sources"], settings):
        folder = settings.sources / about["sources"]
        try:
            return sorting.add_file(file, folder, may_replace=about.get("replace", False))
        except sorting.ReplacementError as error:
            runs = list_runs_on_uploads(folder.name, error.videos, settings)
            raise refuse_replacing(str(error), runs) from None


def _check_content(file: Path, about: dict[str, Any], settings: Settings) -> None:
    if about["crc32c"] and (digest := compute_checksum(file)) != about["crc32c"]:
        raise DataError(
            f"{file.name}: got checksum {digest}, expected {about['crc32c']}. Upload it again."
        )
    if not about.get("inputs") and file.suffix.lower() not in sorting.EXPORT_SUFFIXES:
        _probe_file(file, settings)
    is_first_import = about.get("dataset") and about["job"] is None
    if is_first_import and not _is_video(file.name) and not about.get("replace"):
        _check_imported_names(file, settings.data / about["dataset"])


def _check_imported_names(file: Path, dataset: Path) -> None:
    """Refuse an archive that names videos of the `dataset`, whose masks `import` would replace."""
    videos = {path.name for path in folders.list_entries(dataset) if path.is_dir()}
    paths = (PurePosixPath(member.name) for member in archive.list_members(file))
    names = {name for path in paths for name in (*path.parts[:-1], path.stem)}
    if shared := sorted(videos & names):
        raise refuse_replacing(
            f"{file.name}: has {few(shared)}, whose masks in {dataset.name} it would replace."
        )


def _probe_file(file: Path, settings: Settings) -> None:
    """Check an uploaded file in a separate process, as decoders may crash or hang."""
    try:
        probe = subprocess.run(
            [sys.executable, "-m", "vsodpipe.service.data.probe", str(file)],
            stdin=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env=processes.build_environment(settings),  # without the token
            timeout=CHECK_SECONDS,
        )
    except subprocess.TimeoutExpired:
        raise DataError(f"{file.name}: takes too long to open.") from None
    if probe.returncode:
        words = probe.stderr.decode(errors="replace").strip().replace(f"{file.parent}/", "")
        lines = words.splitlines() or [f"{file.name}: cannot be read."]
        raise DataError(escape_unprintable(lines[-1]))


def _build_offset_headers(upload: dict[str, Any]) -> dict[str, str]:
    return {"upload-offset": str(upload["offset"]), "upload-length": str(upload["bytes"])}
