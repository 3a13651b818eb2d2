"""Read text files and tables that list video files, one path or URL in each row, for `pack`.

`is_video_list` tells such a file from a list of frames, and `read_videos` returns its videos.
Header rows and further columns, such as a class, are ignored.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from vsodpipe.datasets.discovery.locations import is_video_file, to_path
from vsodpipe.datasets.lists.paths import list_start_folders
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.io import remote, text
from vsodpipe.runtime.progress import Reporter

_QUOTED_CELL = re.compile(r'(?:^|(?<=[,;\t])) *"[^"]*+(?:""[^"]*+)*+"(?=[,;\t]|$)', re.MULTILINE)
"""A whole CSV cell in double quotes, which may contain line breaks and doubled quotes."""
_TIME_COLUMN = re.compile(
    r"(time|clip|segment|frame|t)?(start|begin|end|stop)(time(stamp)?|sec(ond)?s?|m?s|frame)?"
    r"|timestamps?"
)
"""Column names such as `start_time` or `end_sec`, after removing all but their letters."""


def is_video_list(list_file: str) -> bool:
    """Return whether a path or URL is a text file that lists videos, not frames.

    Raises UsageError for a list without any row.
    """
    is_list = to_path(list_file).suffix.lower() in text.LIST_SUFFIXES
    if not is_list or not ("://" in list_file or Path(list_file).is_file()):
        return False
    try:
        rows = read_rows(list_file)
    except DataError:  # reported when it is read as a manifest
        return False
    if not rows:
        raise UsageError(
            f"{list_file}: the list is empty. Write the path or URL of a video on each line."
        )
    return any(_find_video(row) for _, row in rows[: text.MAX_HEADER_ROWS + 1])


def read_videos(
    list_file: str,
    reporter: Reporter,
    check_count: Callable[[int], None],
    has_segments: bool,
) -> list[str]:
    """Return the absolute path or URL of each video in a list.

    `check_count` is called with the number of rows before they are parsed, and raises an error if
    there are too many.
    """
    rows = read_rows(list_file)
    check_count(len(rows))
    entries = list(_parse_list(list_file, rows, reporter))
    start = _choose_start(list_file, entries)
    urls = [locate_entry(list_file, entry, start) for entry in entries]
    if not has_segments:
        _warn_of_segments(list_file, [row for _, row in rows], urls, reporter)
    return urls


def read_rows(list_file: str) -> list[tuple[int, str]]:
    """Return (line number, text) for each row. Line breaks inside quoted cells become spaces."""
    rows = split_table(text.read_text(list_file, file_names=True))
    return [(line, row.replace("\n", " ").strip()) for line, row in rows]


def split_table(content: str, *, keeps_comments: bool = False) -> list[tuple[int, str]]:
    """Return (line number, text) for each row, which may begin with tabs and have line breaks."""
    # a text has no NUL, so it can stand for the line breaks inside cells
    content = _QUOTED_CELL.sub(_hide_line_breaks, content)
    rows = []
    breaks = 0
    lines = content.split("\n")
    for number, _ in text.split_rows(content, keeps_comments=keeps_comments):
        row = lines[number - 1].strip(" \r")
        rows.append((number + breaks, row.replace("\0", "\n")))
        breaks += row.count("\0")
    return rows


def _hide_line_breaks(cell: re.Match[str]) -> str:
    """Return a quoted cell with NUL for its line breaks, unless it is no cell, but several rows.

    Tab-separated tables often quote nothing, so a quotation may close in a later row.
    """
    neighbours = (
        cell.string[cell.start() - 1 : cell.start()],
        cell.string[cell.end() : cell.end() + 1],
    )
    spans_rows = "\t" in neighbours and "\t" in cell[0]
    return cell[0] if spans_rows else cell[0].replace("\n", "\0")


def _find_video(row: str) -> str | None:
    """Return the video in a row of a list, which may have other columns, such as a class."""
    # a web server's URL may have any of the separators in its query
    if is_video_file(row) and row.startswith(("http://", "https://")):
        return re.split(r"\s", row)[0] if "?" in row else row
    for separator in "\t,;":
        if separator in row or row.startswith(("'", '"')):
            cells = text.split_cells(row, separator)
            if videos := [cell for cell in cells if is_video_file(cell)]:
                return videos[0]
    # A path may contain spaces, so take the longest start of the row that names a video file.
    words = row.split(" ")
    prefixes = (" ".join(words[:count]) for count in range(len(words), 0, -1))
    return next(filter(is_video_file, prefixes), None)


def _parse_list(
    list_file: str, rows: Sequence[tuple[int, str]], reporter: Reporter
) -> Iterator[str]:
    """Yield the videos of a list as they are written."""
    header_count = next(position for position, (_, row) in enumerate(rows) if _find_video(row))
    if header_count > 1:
        first_line, _ = rows[header_count]
        reporter.say(
            f"note: {list_file}: the {header_count} rows above line {first_line} are read as "
            "headers"
        )
    for line_number, row in rows[header_count:]:
        video = _find_video(row)
        is_ambiguous = video != row and is_video_file(row)  # `Surf, day 1.mp4`, or `surfing,a.mp4`
        if video is None and re.search(r"[\s,;]", row):
            raise DataError(
                f"{list_file}: line {line_number} names no video file. Write the path or URL of "
                "one video on each line; other columns are ignored."
            )
        if video is None or (is_ambiguous and _is_one_name(list_file, row)):
            video = row
        yield video


def _choose_start(list_file: str, entries: Sequence[str]) -> Path | None:
    """Return the folder at which relative paths start, as in a list of frames; else None."""
    if "://" in list_file:
        return None
    paths = [entry for entry in entries if "://" not in entry and not os.path.isabs(entry)]
    for folder in list_start_folders(Path(list_file)):
        if any(os.path.isfile(locate_entry(list_file, path, folder)) for path in paths):
            return folder
    return None


def _warn_of_segments(
    list_file: str, rows: Sequence[str], urls: Sequence[str], reporter: Reporter
) -> None:
    """Warn if a list seems to give time segments, which `pack` reads only with `--segments`.

    Args:
        list_file: The list, for the message.
        rows: The text of all rows, including the headers.
        urls: The video of each row below the headers.
        reporter: Receives the warning.
    """
    headers = rows[: -len(urls)]
    entries = rows[-len(urls) :]
    cells = (cell for row in headers for cell in re.split(r"[\s,;]+", row))
    time_columns = [
        cell for cell in cells if _TIME_COLUMN.fullmatch(re.sub("[^a-z]", "", cell.lower()))
    ]
    url_by_distinct_row = dict(zip(entries, urls, strict=True))
    rows_per_video = Counter(url_by_distinct_row.values())
    if time_columns:
        finding = f"the columns {few(time_columns)} are ignored"
    elif all(map(_has_time_span, entries)):
        finding = "its columns that may be start and end times are ignored"
    elif repeated := [to_path(url).name for url, count in rows_per_video.items() if count > 1]:
        finding = f"has different rows for {few(repeated)}"
    else:
        return
    reporter.warn(
        f"{list_file}: {finding}; each video is packed whole, and once. For segments, give it "
        f"the columns start and end, and add {shell('--segments', list_file)}"
    )


def _has_time_span(row: str) -> bool:
    """Return whether two adjacent cells look like a start and a later end: `0:01.5, 0:04`."""
    times = [_parse_time(cell) for cell in re.split(r"[\s,;\"]+", row)]
    return any(start and end and start < end for start, end in pairwise(times))


def _parse_time(cell: str) -> list[float] | None:
    """Return [1, 2.5] for `1:02.5` and [7] for `7`; None for other text."""
    if not re.fullmatch(r"(\d+:)*\d+(\.\d+)?", cell):
        return None
    return [float(part) for part in cell.split(":")]


def _is_one_name(list_file: str, row: str) -> bool:
    """Return whether a whole row is the name of one file, although it contains separators."""
    url = locate_entry(list_file, row)
    if "://" in url:  # decided without a request
        return to_path(list_file).suffix.lower() == ".txt" and "\t" not in row
    return os.path.isfile(url)


def locate_entry(list_file: str, entry: str, start: Path | None = None) -> str:
    """Return an entry as a URL or absolute path. The default `start` is the list's folder."""
    if "://" not in list_file:
        # as the file system would name these bytes, which differs in an ASCII locale
        path = os.fsdecode(entry.encode(errors="surrogateescape"))
        return (
            entry if "://" in entry else os.path.abspath((start or Path(list_file).parent) / path)
        )
    if entry.startswith(("file:", "local:")):
        raise DataError(
            f"{list_file}: lists the local file {entry}. Copy the list to this machine."
        )
    # Drop the query of a signed URL: it may have slashes, and is not valid for the videos.
    list_url = list_file.partition("?")[0] if remote.is_web_url(list_file) else list_file
    folder = list_url.rpartition("/")[0]
    return entry if "://" in entry else f"{folder}/{entry.lstrip('/')}"
