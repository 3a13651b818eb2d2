"""The web page, and read-only URLs for data and results, with ranges and ETags.

    /api/folders/dbsnet-1/maps.zip          a folder of a run as an archive
    /data/DAVIS_train.zarr/img/c/0/0/0/0    a file in the data root
    /manifests/davis.json                   a manifest, unchanged
    /runs/dbsnet-1/report.html              a file of a run

Manifests give their data root relative to themselves, such as `../datasets`. The data root is also
served at the resulting URL, so that manifests work without changes.
"""

import os
import stat
import zipfile
from collections.abc import Iterator
from email.utils import formatdate
from importlib import resources
from pathlib import Path
from urllib.parse import urlsplit

import starlette
from fastapi import APIRouter
from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, Response, StreamingResponse
from starlette.routing import BaseRoute, Mount
from starlette.staticfiles import NotModifiedResponse, StaticFiles
from starlette.types import Receive, Scope, Send

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError, use_slashes
from vsodpipe.io import images
from vsodpipe.manifest.saving import make_root_relative
from vsodpipe.manifest.source import resolve_root
from vsodpipe.service.server import schemas
from vsodpipe.service.server.settings import Settings
from vsodpipe.store.updates import COMMIT, STAGED

MEDIA_TYPES = {
    **dict.fromkeys(images.JPEG_SUFFIXES, "image/jpeg"),
    ".png": "image/png",
    ".webp": "image/webp",
    ".bmp": "image/bmp",
    ".mp4": "video/mp4",
    ".webm": "video/webm",
    ".json": "application/json",
    ".zip": "application/zip",
    ".html": "text/html",
    **dict.fromkeys((".txt", ".csv", ".toml", ".jsonl", ".log"), "text/plain"),
}
"""Types that a browser may show; other files are served as plain bytes."""
_PAGE = Path(str(resources.files("vsodpipe.service.page")))
_STATS = Path(str(resources.files("vsodpipe.stats")))
_ASSETS = {
    "report.css": Path(str(resources.files("vsodpipe.report"))) / "report.css",
    **{f"stats_table.{suffix}": _STATS / f"stats_table.{suffix}" for suffix in ("css", "js")},
    **{file.name: file for suffix in ("css", "js") for file in _PAGE.glob(f"*.{suffix}")},
}
"""Scripts and styles by name; the page shares style and statistics with reports."""
_FILE_POLICY = "default-src 'none'; sandbox; frame-ancestors 'none'"
_REPORT_POLICY = (
    "sandbox allow-scripts allow-popups; default-src 'none'; img-src data:; "
    "style-src 'unsafe-inline'; script-src 'unsafe-inline'; frame-ancestors 'none'"
)
"""Reports are self-contained. Without an origin, they cannot use the viewer's session."""


def create_router(settings: Settings) -> APIRouter:
    """Return the routes of the three folders and of the page."""
    router = APIRouter()
    runs = ServedFolder(settings.runs)
    _add_folder(router, "data", ServedFolder(settings.data), "a file of a store or dataset")
    _add_folder(router, "manifests", ServedFolder(settings.manifests), "a manifest")
    _add_folder(router, "runs", runs, "a file of a run, such as its weights")

    @router.get("/", **schemas.declare_content("text/html"))
    async def get_page() -> Response:
        """Return the page."""
        return FileResponse(_PAGE / "page.html", headers={"cache-control": "no-cache"})

    @router.get("/static/{name}", **schemas.declare_content("text/css", "text/javascript"))
    async def get_asset(name: str) -> Response:
        """Return a script or stylesheet of the page."""
        file = _ASSETS.get(name)
        if file is None:
            raise HTTPException(404, "no such file.")
        return FileResponse(file, headers={"cache-control": "no-cache"})

    @router.get("/api/folders/{folder:path}.zip", **schemas.declare_content("application/zip"))
    def download_folder(folder: str) -> Response:
        """Return a folder of a run, such as its maps, as a zip file."""
        path, status = runs.lookup_path(folder)
        if status is None or not os.path.isdir(path):
            raise HTTPException(404, "no such folder.")
        return StreamingResponse(_stream_zip(Path(path)), media_type="application/zip")

    return router


def _add_folder(router: APIRouter, name: str, folder: ServedFolder, content: str) -> None:
    async def get_file(request: Request, path: str) -> Response:
        return await folder.get_response(os.path.normpath(path.lstrip("/")), request.scope)

    url = f"/{name}/{{path:path}}"
    files = schemas.declare_content("application/octet-stream", "*/*", statuses=(200, 206))
    router.get(url, description=f"Return {content}, or a Range of its bytes.", **files)(get_file)
    router.head(url, include_in_schema=False)(get_file)


def list_data_urls(settings: Settings) -> dict[str, bool]:
    """Return /data and the URL by which manifests name the data root.

    The value says whether no other route can lie below the URL.
    """
    root = make_root_relative(settings.data, settings.manifests)
    named = urlsplit(resolve_root(root, "http://host/manifests/x.json")).path
    first_part = named.strip("/").partition("/")[0]
    return {named: first_part not in ("", "api", "static", "manifests", "runs"), "/data": True}


def mount_data_root(routes: list[BaseRoute], settings: Settings) -> None:
    """Serve the data root at its URLs. These mounts go first, to spare it FastAPI's routing."""
    folder = ServedFolder(settings.data)
    for url, is_separate in list_data_urls(settings).items():
        routes.insert(0 if is_separate else len(routes), Mount(url, folder))


def describe_file(path: str | os.PathLike[str], status: os.stat_result) -> dict[str, str]:
    """Return the headers of a served file, except those of its length."""
    kind = MEDIA_TYPES.get(os.path.splitext(path)[1].lower(), "application/octet-stream")
    return {
        "content-type": f"{kind}; charset=utf-8" if kind.startswith("text/") else kind,
        "accept-ranges": "bytes",
        "etag": _format_etag(status),
        "last-modified": formatdate(status.st_mtime, usegmt=True),
        "cache-control": "private, no-cache",
        "x-content-type-options": "nosniff",
        "content-security-policy": _REPORT_POLICY if kind == "text/html" else _FILE_POLICY,
    }


class ServedFolder:
    """Serves the files of one folder.

    Hidden files, including unfinished ones, are not served. Links may only lead outside the folder
    if they point to images, as imports create them. The files that a committed update of a store
    has yet to move are served, since they are part of the store.

    It is no subclass of `StaticFiles`, whose next version might no longer call these rules.
    """

    def __init__(self, folder: os.PathLike[str]) -> None:
        self._root = os.path.realpath(folder)
        self._static = StaticFiles()
        """Only reads requests; it has no folder."""
        if not hasattr(FileResponse, "set_stat_headers"):  # without it, an ETag could be outdated
            raise VsodpipeError(
                f"starlette {starlette.__version__} is not supported. Run: "
                "pip install starlette==1.11.2"
            )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        response = await self.get_response(self._static.get_path(scope), scope)
        await response(scope, receive, send)

    def locate(self, path: str) -> str:
        """Return the absolute path of a file, without any check."""
        return os.path.join(self._root, path)

    def lookup_path(self, path: str) -> tuple[str, os.stat_result | None]:
        """Return the real path and status of a file, None for files that are not served."""
        try:
            real = os.path.realpath(self.locate(path), strict=True)
            if self._is_private(path) or not self._may_serve(real):
                return "", None
            return real, os.stat(real)
        except OSError, ValueError:
            return "", None

    def _may_serve(self, real: str) -> bool:
        if not Path(real).is_relative_to(self._root):
            return images.is_image_file(Path(real))
        inside = Path(real).relative_to(self._root).as_posix()
        # imported links point to the unpacked archives
        return not self._is_private(inside.removeprefix(f"{record_files.SOURCES_FOLDER}/"))

    def _is_private(self, path: str) -> bool:
        path = use_slashes(path)
        store, is_staged, name = path.partition(f"/{STAGED}/")
        if is_staged and os.path.isfile(os.path.join(self._root, store, COMMIT)):
            return _is_hidden(f"{store}/{name}")
        return _is_hidden(path.removesuffix(f"/{COMMIT}"))

    async def get_response(self, path: str, scope: Scope) -> Response:
        """Return the response for a file; Starlette handles ranges."""
        if scope["method"] not in ("GET", "HEAD"):
            raise HTTPException(405, headers={"allow": "GET, HEAD"})
        real_path, status = await run_in_threadpool(self.lookup_path, path)
        if status is None or not stat.S_ISREG(status.st_mode):
            raise HTTPException(404)
        headers = describe_file(real_path, status)
        answer = _ReplaceableFileResponse(real_path, 200, headers, headers["content-type"])
        if self._static.is_not_modified(answer.headers, Headers(scope=scope)):
            return NotModifiedResponse(answer.headers)
        return answer


class _ReplaceableFileResponse(FileResponse):
    """Describes the file that it has opened: an update may replace or move it after the lookup."""

    chunk_size = 2**20

    def set_stat_headers(self, stat_result: os.stat_result) -> None:
        self.headers["etag"] = _format_etag(stat_result)
        del self.headers["last-modified"]
        super().set_stat_headers(stat_result)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await super().__call__(scope, receive, send)
        except (RuntimeError, FileNotFoundError) as error:
            if "content-length" in self.headers:  # the file was found
                raise
            raise HTTPException(404, "no such file.") from error


def _format_etag(status: os.stat_result) -> str:
    # the inode tells apart versions written within one clock tick
    return f'"{status.st_ino:x}-{status.st_mtime_ns:x}-{status.st_size:x}"'


def _is_hidden(path: str) -> bool:
    """Return whether a path is hidden. The cuts and times of frames belong to their dataset."""
    parts = use_slashes(path).removesuffix(f"/{record_files.INHERITED}").split("/")
    return any(part.startswith(".") and part != "." for part in parts)


class _ChunkBuffer(list[bytes]):
    """A file that is only written to; its parts are taken as it grows."""

    def write(self, data: bytes) -> int:
        """Add bytes."""
        self.append(bytes(data))
        return len(data)

    def flush(self) -> None:
        """Do nothing."""


def _stream_zip(folder: Path) -> Iterator[bytes]:
    """Yield a zip file with the visible files of `folder`, without compressing images again."""
    chunks = _ChunkBuffer()
    with zipfile.ZipFile(chunks, "w") as archive:  # type: ignore[call-overload]
        for file in sorted(folder.rglob("*")):
            inside = file.relative_to(folder).as_posix()
            if file.is_file() and not _is_hidden(inside):
                archive.write(file, f"{folder.name}/{inside}")
                yield b"".join(chunks)
                chunks.clear()
    yield b"".join(chunks)
