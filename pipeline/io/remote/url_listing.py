"""Finding files at URLs. Unlike fsspec's `glob`, nothing is left out after a failed request.

Results map the URL of each file to its status, which is None on a web server: an index page only
has links. Errors are those of `remote`, but a missing folder is empty.
"""

import glob
from collections.abc import Callable, Iterator, Sequence
from fnmatch import fnmatchcase
from functools import partial
from typing import Any
from urllib.parse import unquote, urljoin, urlsplit

from vsodpipe.errors import MissingFileError
from vsodpipe.io import remote
from vsodpipe.io.remote import FileStatus
from vsodpipe.io.remote.retries import retry

Listing = dict[str, FileStatus | None]

MAX_WEB_DEPTH = 32
"""Levels of folders that `**` follows on a web server, whose links may lead in a circle."""
PAGE_FILES = 1000
"""Files that S3 lists in one request."""


def has_wildcards(url: str) -> bool:
    """Return whether `url` may be a glob."""
    return "*" in urlsplit(url).path if remote.is_web_url(url) else glob.has_magic(url)


def list_folder(url: str) -> Listing:
    """Return the files in a folder."""
    return _list_entries(url)[0]


def list_tree(url: str) -> Listing:
    """Return the files in a folder and in all folders below it."""
    if remote.is_web_url(url):
        return dict(_walk_web_folder(url, MAX_WEB_DEPTH))
    system, path = remote.open_filesystem(url)
    return _split_entries(url, lambda: system.find(path, detail=True).values())[0]


def iterate_tree(url: str) -> Iterator[tuple[str, FileStatus | None]]:
    """Yield the path below `url` and the status of each file of `list_tree`.

    On S3, a page is requested only when it is needed, and is not kept.
    """
    system, path = remote.open_filesystem(url)
    if not hasattr(system, "call_s3"):
        depth = len(_split_names(url.partition("::")[0]))
        for file, status in list_tree(url).items():
            yield "/".join(_split_names(file.partition("::")[0])[depth:]), status
        return
    bucket, key, _ = system.split_path(path.strip("/"))  # the ARN of an access point has a slash
    prefix = f"{key}/".lstrip("/")
    request = partial(
        system.call_s3, "list_objects_v2", Bucket=bucket, Prefix=prefix, **system.req_kw
    )
    position: dict[str, str] = {}
    while True:
        try:
            page = retry(partial(request, **position), url, "listed")
        except MissingFileError:
            return
        for info in page.get("Contents", ()):
            if not info["Key"].endswith("/"):  # as from "Create folder" in the console of S3
                status = FileStatus.parse_info({**info, "size": info["Size"]})
                yield info["Key"].removeprefix(prefix), status
        if not page.get("IsTruncated"):
            return
        position = {"ContinuationToken": page["NextContinuationToken"]}


def match_files(pattern: str) -> Listing:
    """Return the files that match a glob with `*`, `**`, `?` and `[...]`.

    A file or folder that is itself called like a part of the glob, such as `Surf [id].mp4`, is the
    only match of that part.
    """
    if "*" not in pattern and remote.is_file(pattern):
        return {pattern: None}
    parts = pattern.split("/")
    # the first three are the scheme, an empty one, and the host or bucket
    first = next((n for n in range(3, len(parts)) if glob.has_magic(parts[n])), len(parts) - 1)
    return dict(_match_below("/".join(parts[:first]), [part or "*" for part in parts[first:]]))


def _match_below(folder: str, parts: Sequence[str]) -> Iterator[tuple[str, FileStatus | None]]:
    part, *rest = parts
    if part == "**":
        for url, status in list_tree(folder).items():
            if _is_match(_split_names(url)[len(_split_names(folder)) :], parts):
                yield url, status
    elif rest and not glob.has_magic(part):
        yield from _match_below(f"{folder}/{part}", rest)
    else:
        files, folders = _list_entries(folder)
        names = {url: _split_names(url)[-1] for url in (folders if rest else files)}
        matches = [url for url, name in names.items() if name == part]
        for url in matches or [url for url, name in names.items() if _is_match([name], [part])]:
            yield from _match_below(url, rest) if rest else [(url, files[url])]


def _is_match(names: Sequence[str], parts: Sequence[str]) -> bool:
    """Return whether the `names` of a path match the `parts` of a glob."""
    if not names or not parts:
        return not names and not parts
    if parts[0] == "**":
        starts = range(len(names))
        return len(parts) == 1 or any(_is_match(names[start:], parts[1:]) for start in starts)
    is_same = names[0] == parts[0] or fnmatchcase(names[0], unquote(parts[0]))
    return is_same and _is_match(names[1:], parts[1:])


def _split_names(url: str) -> list[str]:
    if remote.is_web_url(url):
        return [unquote(name) for name in url.partition("?")[0].split("/") if name]
    return [name for name in url.split("/") if name]


def _walk_web_folder(url: str, depth: int) -> Iterator[tuple[str, FileStatus | None]]:
    files, folders = _list_entries(url)
    yield from files.items()
    for folder in folders if depth else ():
        yield from _walk_web_folder(folder, depth - 1)


def _list_entries(url: str) -> tuple[Listing, list[str]]:
    """Return the files and the folders in a folder."""
    if remote.is_web_url(url):  # links are relative to the slash
        url = f"{url.rstrip('/')}/"
    system, path = remote.open_filesystem(url)
    return _split_entries(url, partial(system.ls, path, detail=True))


def _split_entries(url: str, request: Callable[[], Any]) -> tuple[Listing, list[str]]:
    """Return the files and the folders that `request` finds below the folder `url`."""
    system, path = remote.open_filesystem(url)
    system.invalidate_cache()
    try:
        infos = retry(request, url, "listed")
    except MissingFileError:
        return {}, []
    finally:  # s3fs would take this listing for the truth, also after others have written
        system.invalidate_cache()
    files: Listing = {}
    folders = []
    prefix = f"{path.strip('/')}/".lstrip("/")
    for info in sorted(infos, key=lambda info: info["name"]):
        name = info["name"].lstrip("/")
        if remote.is_web_url(url):  # resolves `./`, and `..`, which leads out of the folder
            name = urljoin(url, urlsplit(name)._replace(scheme="", netloc="", fragment="").geturl())
        inside = name.removeprefix(prefix)
        if not name.startswith(prefix) or not inside.partition("?")[0].strip("/"):
            continue
        # built from the folder's URL, as the names of ftp and sftp lack host and user
        entry = _append_name(url, inside.rstrip("/"))
        # "Create folder" in the console of S3 makes an empty file whose name ends in a slash
        if info["type"] == "directory" or name.endswith("/"):
            folders.append(entry)
        else:
            files[entry] = None if remote.is_web_url(url) else FileStatus.parse_info(info)
    return files, folders


def _append_name(url: str, name: str) -> str:
    """Return the URL of `name` in the folder `url`, which may lie in an archive."""
    inner, chain, outer = url.partition("::") if url.startswith(("zip:", "tar:")) else (url, "", "")
    return f"{inner if inner.endswith('/') else inner + '/'}{name}{chain}{outer}"
