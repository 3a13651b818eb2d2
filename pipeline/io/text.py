"""Text that users write: recipes, cards, lists and manifests, as any editor or shell saves it."""

import codecs
import re
import tomllib
import unicodedata
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes, summarise_error
from vsodpipe.runtime.progress import escape_unprintable

MAX_BYTES = 2**26
"""Size limit of text files in bytes; manifests have their own."""

LIST_SUFFIXES = (".txt", ".csv", ".tsv", ".lst")
"""Suffixes of lists of files."""

_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF32_LE: "utf-32-le",  # starts with the BOM of UTF-16
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_ASCII_RUN = re.compile(rb"[\t\r\n -~]{12}")
"""Bytes of ordinary text, which UTF-16 never has in a row unless its words are rare ideograms."""


def read_text(path: str | Path, limit: int = MAX_BYTES, *, file_names: bool = False) -> str:
    """Return the text of the file or URL `path`; its lines end in `\\n`.

    UTF-8 and UTF-16 are read, with or without a byte-order mark, and all kinds of line ends. Raises
    DataError for anything else. With `file_names`, other bytes are kept as in the names of files,
    which can have any encoding; use `make_encoding_error` if there is no such file.
    """
    return decode_text(read_bytes(path, limit=limit), path, file_names=file_names)


def read_toml(path: str | Path) -> dict[str, Any]:
    """Return the content of a TOML file or URL. Raises DataError if it is invalid."""
    return parse_toml(make_name_key(read_text(path)), path)


def parse_toml(text: str, name: object) -> dict[str, Any]:
    """Return the content of the TOML `text`. Raises DataError, naming the file `name`."""
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:  # ValueError also for huge integers
        remedy = "Fix it." if text.isascii() else "Fix it; keys with letters like é need quotes."
        if space := _find_unusual_space(text, error):
            remedy = f"That line has a {unicodedata.name(space).lower()}. Type a plain space."
        raise DataError(
            f"{name}: not a valid TOML file: {summarise_error(error)}. {remedy}"
        ) from error


def _find_unusual_space(text: str, error: Exception) -> str | None:
    """Return a space that is not ASCII, as web pages have them, in the line of a TOML `error`."""
    line_match = re.search(r"at line (\d+)", str(error))
    line = text.split("\n")[int(line_match[1]) - 1 if line_match else -1]
    return next((c for c in line if not c.isascii() and unicodedata.category(c) == "Zs"), None)


def decode_text(data: bytes, name: object, *, file_names: bool = False) -> str:
    """Return the text in `data`, the content of the file `name`; see `read_text`."""
    bom = next((bom for bom in _BYTE_ORDER_MARKS if data.startswith(bom)), b"")
    encoding = _BYTE_ORDER_MARKS.get(bom) or _guess_encoding(data)
    if encoding == "utf-8":
        if b"\0" in data:
            raise DataError(f"{name}: not a text file. Check the path.")
        try:
            text = data[len(bom) :].decode(errors="surrogateescape" if file_names else "strict")
        except UnicodeDecodeError as error:
            raise make_encoding_error(
                name, data.count(b"\n", 0, len(bom) + error.start) + 1
            ) from error
    else:
        text = data[len(bom) :].decode(encoding, "replace")
        if "\0" in text or "\ufffd" in text or _ASCII_RUN.search(data):
            raise DataError(
                f"{name}: begins as {encoding[:6].upper()} but goes on in another encoding, as "
                "`>>` of Windows PowerShell leaves it. Save all of it as UTF-8."
            )
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _guess_encoding(data: bytes) -> str:
    """Return the encoding of text without a BOM: in UTF-16, every ASCII character has a zero."""
    even = data[:4096:2].count(0)
    odd = data[1:4096:2].count(0)
    if len(data) % 2 or max(even, odd) <= 4 * min(even, odd):
        return "utf-8"
    return "utf-16-le" if odd > even else "utf-16-be"


def make_encoding_error(name: object, line: int) -> DataError:
    """Return the error for a file in another encoding, first seen in this `line`."""
    return DataError(
        f"{name}: line {line} is not UTF-8 text, but probably in an older code page such as "
        "Windows-1252. Save the file as UTF-8."
    )


def shown(text: str, most: int = 80) -> str:
    """Return untrusted `text` quoted, escaped and shortened to `most` characters."""
    return repr(text if len(text) <= most else text[: most - 3] + "...")


def escape_csv(name: str) -> str:
    """Return a name that a spreadsheet does not take for a formula."""
    text = escape_unprintable(name)
    return f"'{text}" if text.startswith(("=", "+", "-", "@")) else text


def make_name_key(name: str) -> str:
    """Return `name` in Unicode NFC: macOS stores `é` as two characters, other systems as one.

    Compare names that users type with names of files only in this form.
    """
    return unicodedata.normalize("NFC", name)
