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

_ENCODINGS = {
    codecs.BOM_UTF32_LE: "utf-32",  # first, since it begins as that of UTF-16
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
"""By byte-order mark. All other text is UTF-8, since code pages cannot be told apart reliably."""
_ASCII_RUN = re.compile(rb"[\t\r\n -~]{12}")
"""Rows that were appended to UTF-16 in another encoding, and would decode as ideograms."""
_NON_ASCII_HINT = " Keys with letters like é need quotes, and a no-break space is no blank."


def read_text(path: str | Path, limit: int = MAX_BYTES, *, file_names: bool = False) -> str:
    """Return the Unicode text of the file or URL `path`; its lines end in `\\n`.

    Raises DataError for other content. With `file_names`, bytes that are not Unicode are kept as
    `os.listdir` keeps them, since the files in a list can have names in any encoding; use
    `make_encoding_error` if there is no such file.
    """
    data = read_bytes(path, limit=limit)
    wide = next((name for mark, name in _ENCODINGS.items() if data.startswith(mark)), None)
    errors = "surrogateescape" if file_names and not wide else "strict"
    try:
        text = data.decode(wide or "utf-8-sig", errors)
    except UnicodeDecodeError as error:
        raise make_encoding_error(path) from error
    if "\0" in text or (wide and _ASCII_RUN.search(data)):
        raise make_encoding_error(path)
    return text.replace("\r\n", "\n").replace("\r", "\n")


def make_encoding_error(file: object) -> DataError:
    """Return the error for a file that is binary, or not in one encoding of Unicode."""
    return DataError(f"{file}: is not UTF-8 text. Check the path, or save the file as UTF-8.")


def read_toml(path: str | Path) -> dict[str, Any]:
    """Return the content of a TOML file or URL. Raises DataError if it is invalid."""
    return parse_toml(make_name_key(read_text(path)), path)


def parse_toml(text: str, name: object) -> dict[str, Any]:
    """Return the content of the TOML `text`. Raises DataError, naming the file `name`."""
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:  # ValueError also for huge integers
        hint = "" if text.isascii() else _NON_ASCII_HINT
        raise DataError(
            f"{name}: not a valid TOML file: {summarise_error(error)}. Fix it.{hint}"
        ) from error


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
