"""Copies of the local files of clients, which jobs read in their place.

    DATA/.sources/+inputs/DATASET-CLIENT/home/ann/clips/cat.mp4

Files keep their whole path, so a command finds what it would find on the client. Each dataset has
a folder of its own, so that sending files for one changes no other. Equal files are hard links.

A copy may be all that is left of its original. So it stays as it is while a job needs it, and a
dataset that links to it gets the file itself before the copy is deleted or replaced.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

from fastapi import APIRouter, Depends
from pydantic import BaseModel, ConfigDict, Field
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, Response

from vsodpipe.errors import UsageError
from vsodpipe.io.links import hand_over_files, share_file
from vsodpipe.service.data import copies, copy_access
from vsodpipe.service.input_files import TEMPORARY, InputFile, is_data_file, is_inner_path
from vsodpipe.service.senders import Sender
from vsodpipe.service.server import schemas
from vsodpipe.service.server.settings import Settings

_COPY_BYTES = 2**20
"""Bytes per write."""

FolderName = Annotated[str, Field(pattern=r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}-[0-9a-f]{16}$")]
"""The dataset, and a number that identifies the client."""


class InputList(BaseModel):
    """Files in a folder of inputs."""

    model_config = ConfigDict(extra="forbid")
    files: list[InputFile]


class InputBatch(InputList):
    """The files of an upload, and their folder of inputs."""

    folder: FolderName


def create_router(settings: Settings) -> APIRouter:
    """Return the routes. They read the disk in threads."""
    router = APIRouter()

    def check_sender(request: Request, folder: FolderName) -> None:
        copy_access.check_folder(folder, Sender.read_headers(request.headers), settings)

    for_sender = [Depends(check_sender)]

    @router.get("/api/inputs", response_model=schemas.CopiesList)
    async def list_copies(request: Request) -> dict[str, Any]:
        """List the folders of copies that clients have sent, with sender and size."""
        jobs = request.app.state.jobs
        await run_in_threadpool(copies.delete_expired, settings, copies.list_folders_in_use(jobs))
        senders = jobs.queue.list_owners()
        return {"copies": await run_in_threadpool(copies.list_copies, settings, senders)}

    @router.delete("/api/inputs/{folder}", status_code=204)
    async def delete_copies(request: Request, folder: FolderName) -> None:
        """Delete a folder of copies, unless an open job reads it or a dataset links to it."""
        if not (settings.inputs / folder).is_dir():
            raise HTTPException(404, "no such copies.")
        if _is_in_use(request, folder):
            raise HTTPException(409, "a job reads these copies. Cancel it, or wait for its end.")
        try:
            await run_in_threadpool(copies.delete_folder, folder, settings)
        except UsageError as error:
            raise HTTPException(409, str(error)) from None

    @router.get("/api/inputs/{folder}", dependencies=for_sender)
    def list_inputs(folder: FolderName) -> InputList:
        """List the files that a client has sent, and those that jobs have written beside them."""
        root = settings.inputs / folder
        files = []
        for parent, _, names in os.walk(root):
            for file in (Path(parent, name) for name in names):
                with suppress(OSError, ValueError):  # the lock or draft of a job
                    files.append(InputFile.describe(file.relative_to(root).as_posix(), file))
        return InputList(files=files)

    @router.post("/api/inputs/{folder}")
    async def find_missing(request: Request, folder: FolderName, wanted: InputList) -> InputList:
        """Fill a folder with files that the client has sent before; return those to upload."""
        sender = Sender.read_headers(request.headers)
        copy_access.claim_folder(folder, sender, settings)
        request.app.state.jobs.queue.set_owner(folder, sender)
        is_in_use = _is_in_use(request, folder)
        return await run_in_threadpool(_fill_folder, folder, wanted, sender, is_in_use, settings)

    @router.get(
        "/api/inputs/{folder}/{path:path}",
        dependencies=for_sender,
        **schemas.declare_content("application/octet-stream"),
    )
    def get_input(folder: FolderName, path: str) -> Response:
        """Return a file of a folder of inputs, such as a flow image."""
        return FileResponse(
            _locate_file(folder, path, settings), media_type="application/octet-stream"
        )

    @router.delete("/api/inputs/{folder}/{path:path}", status_code=204, dependencies=for_sender)
    async def delete_input(request: Request, folder: FolderName, path: str) -> None:
        """Delete a file that the client no longer has. A dataset that links to it keeps it."""
        if _is_in_use(request, folder):
            raise _make_busy_error()
        await run_in_threadpool(_delete_file, folder, path, settings)

    return router


def add_batch(upload: Path, batch: InputBatch, settings: Settings) -> None:
    """Cut a complete upload into its files."""
    root = settings.inputs / batch.folder
    hand_over_files(settings.data, (root / entry.path for entry in batch.files))
    offset = 0
    for entry in batch.files:
        draft = upload.with_name(".draft")
        if len(batch.files) == 1:
            upload.replace(draft)
        else:
            with open(upload, "rb") as source, open(draft, "wb") as copy:
                source.seek(offset)
                for start in range(0, entry.bytes, _COPY_BYTES):
                    copy.write(source.read(min(_COPY_BYTES, entry.bytes - start)))
        offset += entry.bytes
        os.utime(draft, ns=(entry.modified, entry.modified))
        target = root / entry.path
        target.parent.mkdir(parents=True, exist_ok=True)
        draft.replace(target)


def _fill_folder(
    folder: str, wanted: InputList, sender: Sender, is_in_use: bool, settings: Settings
) -> InputList:
    """Reuse the copies that `sender` has elsewhere; return the files that are still missing."""
    root = settings.inputs / folder
    os.utime(root)  # its copies expire from now on
    others = [
        other
        for other in settings.inputs.glob(f"*-{folder.rpartition('-')[2]}")
        if copy_access.may_use(other.name, sender, settings)
    ]
    outdated = [root / f.path for f in wanted.files if not _is_copy(root / f.path, f)]
    is_needed = is_in_use and not folder.startswith(TEMPORARY)  # `flow` changes its own files
    if is_needed and any(os.path.isfile(file) and file.stat().st_size for file in outdated):
        raise _make_busy_error()
    try:
        hand_over_files(settings.data, outdated)
        return InputList(files=[f for f in wanted.files if not _reuse_file(f, root, others)])
    except OSError as error:
        raise UsageError(f"{error.filename}: cannot be written: {error.strerror}.") from None


def _locate_file(folder: str, path: str, settings: Settings) -> Path:
    file = settings.inputs / folder / path
    if not (is_inner_path(path) and is_data_file(path) and os.path.isfile(file)):
        raise HTTPException(404, "no such file.")
    return file


def _delete_file(folder: str, path: str, settings: Settings) -> None:
    with suppress(HTTPException):  # a repeated request
        file = _locate_file(folder, path, settings)
        hand_over_files(settings.data, [file])
        file.unlink()
    with suppress(OSError):  # it is not empty
        for parent in Path(path).parents[:-1]:
            (settings.inputs / folder / parent).rmdir()


def _is_in_use(request: Request, folder: str) -> bool:
    return folder in copies.list_folders_in_use(request.app.state.jobs)


def _make_busy_error() -> UsageError:
    return UsageError(
        "an earlier job still needs files that you have changed or deleted since. Wait for its "
        "end or cancel it, and run the command again."
    )


def _is_copy(file: Path, entry: InputFile) -> bool:
    return os.path.isfile(file) and InputFile.describe(entry.path, file).is_copy_of(entry)


def _reuse_file(entry: InputFile, root: Path, others: list[Path]) -> bool:
    """Put a file into `root` if that needs no upload; return whether it is there."""
    target = root / entry.path
    if _is_copy(target, entry):
        return True
    files = (other / entry.path for other in others)
    source = next((file for file in files if _is_copy(file, entry)), None)
    if source is None and entry.bytes:
        return False
    target.parent.mkdir(parents=True, exist_ok=True)
    target.unlink(missing_ok=True)
    if source is None:
        target.touch()
        os.utime(target, ns=(entry.modified, entry.modified))
        return True
    share_file(source, target)
    return True
