"""Reading a zarr store from a zip archive.

Members that are stored without compression (`zip -0`) are read in place. Compressed ones have no
random access, so each is extracted to a temporary folder on first use.
"""

import io
import logging
import os
import shutil
import struct
import zipfile
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from numpy.typing import NDArray
from rich import filesize

from vsodpipe.errors import DataError, unwritable
from vsodpipe.io.files import remove, summarise_error
from vsodpipe.redaction import redact
from vsodpipe.store.fetch import Files, Range, make_temporary_folder
from vsodpipe.store.shards import Data, corruption_error
from vsodpipe.store.updates import Revision
from vsodpipe.store.zarr_format import METADATA_FILE

log = logging.getLogger(__name__)

_LOCAL_HEADER = struct.Struct("<4s22xHH")
"""What precedes a member: a signature, and the lengths of the name and extra field that follow."""
MAX_EXPANSION = 100
"""Maximum ratio of extracted to compressed size, a guard against zip bombs."""
SMALL_BYTES = 256 * 2**20
"""Extracted size up to which any ratio is accepted, and extraction gives no warning."""


class ZipFiles(Files):
    """The files of the store in a zip archive, at its top or in a folder."""

    def __init__(
        self, url: str, cache: Path | None, cache_bytes: int, revision: Revision | None = None
    ) -> None:
        super().__init__(url, cache, cache_bytes, revision)
        self._members = self._list_members()
        self._starts: dict[str, int] = {}
        self._extracted: Files | None = None
        packed = [m for m in self._members.values() if m.compress_type != zipfile.ZIP_STORED]
        if not packed:
            return
        size = sum(member.file_size for member in packed)
        if size > max(SMALL_BYTES, MAX_EXPANSION * sum(m.compress_size for m in packed)):
            raise DataError(
                f"{url}: expands to over {MAX_EXPANSION} times its size. If you trust it, unzip "
                "it and open the folder."
            )
        self._extracted = Files(str(make_temporary_folder(self)), None, 0)
        if size > SMALL_BYTES:
            log.warning(
                f"{redact(url)}: is compressed, so up to {filesize.decimal(size)} are extracted to "
                "a temporary folder. An archive made with zip -0 is read in place."
            )

    def _list_members(self) -> dict[str, zipfile.ZipInfo]:
        """Return the files of the store by their names in it."""
        if self.is_local and not os.path.isfile(self.url):
            raise DataError(
                f"{self.url}: not a store: no such file. Make one with vsodpipe pack.",
                path=self.url,
            )
        try:
            with self.open_stream() as raw, zipfile.ZipFile(raw) as archive:
                members = archive.infolist()
        except (zipfile.BadZipFile, NotImplementedError, OSError, ValueError) as error:
            raise corruption_error(
                self.url, f"not a zip archive ({summarise_error(error)})"
            ) from error
        roots = [m.filename for m in members if m.filename.rpartition("/")[2] == METADATA_FILE]
        if not roots:
            raise DataError(f"{self.url}: not a store: it has no {METADATA_FILE}. Unzip it first.")
        folder = min(roots, key=lambda name: name.count("/")).removesuffix(METADATA_FILE)
        if not all(name.startswith(folder) for name in roots):
            raise DataError(f"{self.url}: holds several stores. Unzip it, and open one of them.")
        inside = [m for m in members if m.filename.startswith(folder) and not m.is_dir()]
        for member in inside:
            encrypted = member.flag_bits & 1
            if encrypted or member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                raise DataError(
                    f"{self.url}: is encrypted, or compressed with another method than deflate. "
                    "Unzip it first."
                )
        return {member.filename.removeprefix(folder): member for member in inside}

    def read_whole(self, names: Sequence[str]) -> Sequence[Data]:
        return self.read_ranges([(name, 0, self._find_member(name).file_size) for name in names])

    def size(self, name: str, *, fresh: bool = False) -> int | None:
        return self._members[name].file_size if name in self._members else None

    def read_ranges(self, wanted: Sequence[Range]) -> Sequence[Data]:
        if self.is_on_disk or self._extracted is not None:
            return [self._read_range(*part) for part in wanted]
        return super().read_ranges([self._locate(*part) for part in wanted])

    def read_into(self, name: str, start: int, slots: Sequence[NDArray[Any]]) -> None:
        if not name:
            super().read_into(name, start, slots)
        elif self._find_member(name).compress_type == zipfile.ZIP_STORED:
            _, first, _ = self._locate(name, start, start + sum(slot.nbytes for slot in slots))
            super().read_into("", first, slots)
        else:
            files, file = self._extract(name)
            files.read_into(file, start, slots)

    def prefetch(self, names: Sequence[str]) -> None:
        super().prefetch([""])

    def _read_range(self, name: str, start: int, end: int) -> Data:
        if not name:
            return super().read_ranges([(name, start, end)])[0]
        if self._find_member(name).compress_type == zipfile.ZIP_STORED:
            return super().read_ranges([self._locate(name, start, end)])[0]
        files, file = self._extract(name)
        return files.read_ranges([(file, start, end)])[0]

    def _find_member(self, name: str) -> zipfile.ZipInfo:
        if name not in self._members:
            raise corruption_error(self.path(name), "missing")
        return self._members[name]

    def _locate(self, name: str, start: int, end: int) -> Range:
        """Return where a range of a member's bytes, as they are stored, lies in the archive."""
        if not name:
            return name, start, end
        member = self._find_member(name)
        if not 0 <= start <= end <= member.compress_size:
            raise corruption_error(self.path(name), "truncated")
        if name not in self._starts:
            after_header = member.header_offset + _LOCAL_HEADER.size
            (header,) = super().read_ranges([("", member.header_offset, after_header)])
            signature, name_bytes, extra_bytes = _LOCAL_HEADER.unpack(header)
            if signature != b"PK\x03\x04":
                raise corruption_error(self.path(name), "invalid zip header")
            self._starts[name] = after_header + name_bytes + extra_bytes
        return "", self._starts[name] + start, self._starts[name] + end

    def _extract(self, name: str) -> tuple[Files, str]:
        """Return the temporary folder and the file in it that holds a compressed member."""
        assert self._extracted is not None
        member = self._members[name]
        file = Path(self._extracted.url, str(member.header_offset))  # names are not trusted
        if not file.exists():
            partial = file.with_name(f"{file.name}.{os.urandom(8).hex()}")
            try:
                file.parent.mkdir(exist_ok=True)  # gone if this copy outlived the original
                self._inflate(name, partial)
                if not file.exists():  # another reader may have been faster
                    shutil.move(partial, file)
            except OSError as error:
                raise unwritable(file.parent, error) from error
            finally:
                remove(partial)
        return self._extracted, file.name

    def _inflate(self, name: str, target: Path) -> None:
        """Decompress a member to `target`, never to more than its declared size."""
        member = self._members[name]
        # `ZipFile.open` would fetch the directory of a remote archive again for each member.
        (packed,) = super().read_ranges([self._locate(name, 0, member.compress_size)])
        try:
            with target.open("wb") as out:
                shutil.copyfileobj(zipfile.ZipExtFile(io.BytesIO(packed), "r", member), out)
        except (zipfile.BadZipFile, zlib.error, EOFError) as error:
            raise corruption_error(self.path(name), summarise_error(error)) from error
