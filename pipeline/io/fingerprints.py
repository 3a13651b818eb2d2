"""Content digests of files.

Digests are cached with the `Stamp` of their file, as version control systems do, so that a file is
read again only after a change. The cache is `vsodpipe/digests.sqlite` in the user's cache folder;
if it cannot be used, all files are read.
"""

import hashlib
import json
import os
import sqlite3
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import islice, tee
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.io.files import make_read_error
from vsodpipe.runtime import environment
from vsodpipe.runtime.background import map_ahead
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.stamps import Stamp

DigestCache = dict[str, dict[str, tuple[Sequence[int], str]]]
"""Folder -> name -> (stamp, digest)."""

SETTLE_SECONDS = 2.0
"""Seconds after a change before a digest is cached. File system clocks are coarse: a second change
within that time may leave the same stamp."""
MIN_HASH_THREADS = 4
"""Files that are hashed in parallel, even on fewer cores: the threads also wait for the disk."""
MIN_THREADED_BYTES = 2**19
"""Total size of files from which threads gain more time than it takes to start and feed them."""
BLOCK_BYTES = 2**18
"""Bytes of a file that are read and hashed at once."""
WAITING_FILES = 64
"""Files that wait for these threads; each takes more memory than a row of a manifest."""
FILES_PER_BATCH = 2_000
"""Files looked up at once, to bound the memory, unless their folders have more."""
_DIGEST_BYTES = 16


def compute_fingerprints(groups: Iterable[Mapping[str, Path | str]]) -> list[str]:
    """Return 16 hexadecimal digits for the names and contents of each group of files.

    Neither order nor location matters. Raises DataError for a file that cannot be read.
    """
    ahead, groups = tee(groups)
    contents = _iter_digests(file for files in ahead for file in files.values())
    return [combine_digests(dict(zip(files, contents, strict=False))) for files in groups]


def read_time_stamp(file: str) -> str | None:
    """Return the size and the modification time of a local file; None if it is not there.

    Unlike a `Stamp`, these stay the same when the file is moved, so records can keep them.
    """
    try:
        status = os.stat(file)
    except OSError, ValueError:
        return None
    return f"{status.st_size} {status.st_mtime_ns}"


def read_fingerprint(files: Mapping[str, Path | str]) -> str:
    """Return the result of `compute_fingerprints` for one group, reading all its files."""
    return combine_digests(dict(zip(files, read_digests([*files.values()]), strict=True)))


def read_digests(files: Sequence[Path | str]) -> list[str]:
    """Return the result of `compute_digests` without the cache, as for files that will move."""
    return _hash_files(files, sum(_require_stamp(file).size for file in files))


def digest_bytes(data: bytes) -> str:
    """Return the digest that a file with this content has."""
    return hashlib.blake2b(data, digest_size=_DIGEST_BYTES).hexdigest()


def combine_digests(digest_by_name: Mapping[str, str]) -> str:
    """Return the fingerprint of a group of files, given the digest of each."""
    rows = sorted(f"{name}\0{digest}\n" for name, digest in digest_by_name.items())
    return hashlib.sha256("".join(rows).encode(errors="surrogateescape")).hexdigest()[:16]


def compute_digests(files: Iterable[Path | str]) -> list[str]:
    """Return a digest of the content of each file: 32 hexadecimal digits, in order.

    Unchanged files are not read again. Raises DataError for a file that cannot be read.
    """
    return list(_iter_digests(files))


def _iter_digests(files: Iterable[Path | str]) -> Iterator[str]:
    remaining = iter(files)
    cached_count = 0
    # a folder is loaded and saved whole, so small batches of a large one would take quadratic time
    while batch := list(islice(remaining, max(FILES_PER_BATCH, cached_count))):
        digests, cached_count = _digest_batch(batch)
        yield from digests


def _digest_batch(files: Sequence[Path | str]) -> tuple[list[str], int]:
    """Return the digests of `files`, and about how many the cache has of their folders."""
    folders_and_names = [os.path.split(os.path.abspath(file)) for file in files]
    stamps = [_require_stamp(file) for file in files]
    settled_before = (time.time() - SETTLE_SECONDS) * 1e9
    is_settled = [stamp.changed_ns < settled_before for stamp in stamps]
    if not any(is_settled):  # the cache neither has nor takes such files
        return _hash_files(files, sum(stamp.size for stamp in stamps)), 0
    cached = _load_cache({folder for folder, _ in folders_and_names})
    digests: list[str] = []
    missing = []
    for number, ((folder, name), stamp) in enumerate(zip(folders_and_names, stamps, strict=True)):
        cached_stamp, digest = cached[folder].get(name, ((), ""))
        digests.append(digest)
        if tuple(cached_stamp) != stamp:
            missing.append(number)
    if missing:
        new: DigestCache = {}
        size = sum(stamps[number].size for number in missing)
        computed = _hash_files([files[number] for number in missing], size)
        for number, digest in zip(missing, computed, strict=True):
            digests[number] = digest
            if is_settled[number]:
                folder, name = folders_and_names[number]
                new.setdefault(folder, {})[name] = (stamps[number], digest)
        if new:
            _update_cache(new)
    return digests, sum(map(len, cached.values())) + len(missing)


def _hash_files(files: Sequence[Path | str], size: int) -> list[str]:
    """Return the digests of `files`, which have `size` bytes together."""
    if size < MIN_THREADED_BYTES:
        return list(map(_hash_file, files))
    threads = MIN_HASH_THREADS
    if len(files) > WAITING_FILES:
        threads = max(threads, choose_threads())
    with ThreadPoolExecutor(threads) as pool:
        return list(map_ahead(_hash_file, files, pool, WAITING_FILES))


def _require_stamp(file: Path | str) -> Stamp:
    try:
        return Stamp.from_status(os.stat(file))
    except (OSError, ValueError) as error:
        raise make_read_error(file, error) from error


def _hash_file(file: Path | str) -> str:
    digest = hashlib.blake2b(digest_size=_DIGEST_BYTES)
    try:
        # `hashlib.file_digest` first fills a buffer with zeros, which is slow for a small mask.
        with open(file, "rb", buffering=0) as stream:
            while block := stream.read(BLOCK_BYTES):
                digest.update(block)
    except OSError as error:
        raise make_read_error(file, error) from error
    return digest.hexdigest()


def locate_cache() -> Path:
    """Return the folder of vsodpipe in the user's cache; it may not exist yet."""
    return Path(environment.CACHE_HOME.read() or Path.home() / ".cache") / "vsodpipe"


def _open_cache() -> sqlite3.Connection:
    """Open the cache. Raises OSError or sqlite3.Error if that fails."""
    home = locate_cache()
    home.mkdir(parents=True, exist_ok=True)
    database = sqlite3.connect(home / record_files.DIGEST_CACHE, timeout=10)
    try:
        database.execute("CREATE TABLE IF NOT EXISTS folders (path TEXT PRIMARY KEY, files TEXT)")
    except sqlite3.Error:
        database.close()
        raise
    return database


def _load_cache(folders: set[str]) -> DigestCache:
    """Return the cached digests of the files in these folders."""
    cached: DigestCache = {folder: {} for folder in folders}
    with (
        suppress(OSError, RuntimeError, sqlite3.Error, ValueError),
        closing(_open_cache()) as database,
    ):
        for folder in folders:
            row = database.execute("SELECT files FROM folders WHERE path = ?", (folder,)).fetchone()
            if row is not None:
                cached[folder] = json.loads(row[0])
    return cached


def _update_cache(new: DigestCache) -> None:
    """Cache new digests, and drop those of deleted files in the same folders."""
    with (
        suppress(OSError, RuntimeError, sqlite3.Error, ValueError),
        closing(_open_cache()) as database,
    ):
        with database:  # one transaction, to keep what other processes add
            database.execute("BEGIN IMMEDIATE")
            for folder, files in new.items():
                query = "SELECT files FROM folders WHERE path = ?"
                row = database.execute(query, (folder,)).fetchone()
                present = set(os.listdir(folder))
                entries = json.loads(row[0]) if row is not None else {}
                entries = {name: value for name, value in entries.items() if name in present}
                text = json.dumps({**entries, **files})
                database.execute("INSERT OR REPLACE INTO folders VALUES (?, ?)", (folder, text))
