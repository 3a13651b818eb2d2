"""Text files and tables that list video files."""

import os
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from vsodpipe.datasets.discovery.locations import is_video_file, to_path
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import remote, text
from vsodpipe.runtime.progress import Reporter

_QUOTED_CELL = re.compile(r'(?:^|(?<=[,;\t])) *"[^"]*+(?:""[^"]*+)*+"(?=[,;\t]|$)', re.MULTILINE)
_TIME_COLUMN = re.compile(
    r"(time|clip|segment|frame|t)?(start|begin|end|stop)(time(stamp)?|sec(ond)?s?|m?s|frame)?"
)
"""The letters in the name of a column with the start or the end of a segment."""


def is_video_list(name: str) -> bool:
    """Return whether `name` is a text file that lists videos, not the frames of a manifest.

    Raises UsageError for a list without any row.
    """
    is_list = to_path(name).suffix.lower() in text.LIST_SUFFIXES
    if not is_list or not ("://" in name or Path(name).is_file()):
        return False
    try:
        rows = _read_rows(name)
    except DataError:  # reported when it is read as a manifest
        return False
    if not rows:
        raise UsageError(
            f"{name}: the list is empty. Write the path or URL of a video on each line."
        )
    return any(_find_video(row) for _, row in rows[: text.MAX_HEADER_ROWS + 1])


def read_videos(name: str, reporter: Reporter, check_count: Callable[[int], None]) -> list[str]:
    """Return the paths and URLs in the list `name`; `check_count` first gets its number of rows."""
    rows = _read_rows(name)
    check_count(len(rows))
    urls = list(_parse_list(name, rows, reporter))
    _warn_of_segments(name, [row for _, row in rows], urls, reporter)
    return urls


def _read_rows(name: str) -> list[tuple[int, str]]:
    """Return the number of the first line and the text of each row; cells may have line breaks."""
    content = text.read_text(name, file_names=True)
    # a text has no NUL, so it can stand for the line breaks inside cells
    content = _QUOTED_CELL.sub(lambda cell: cell[0].replace("\n", "\0"), content)
    rows = []
    breaks = 0
    for number, row in text.split_rows(content):
        rows.append((number + breaks, row.replace("\0", " ")))
        breaks += row.count("\0")
    return rows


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
    words = row.split(" ")
    starts = (" ".join(words[:count]) for count in range(len(words), 0, -1))
    return next(filter(is_video_file, starts), None)


def _parse_list(name: str, rows: Sequence[tuple[int, str]], reporter: Reporter) -> Iterator[str]:
    """Yield the videos of a list as URLs or absolute paths; relative ones start at the list."""
    first = next(position for position, (_, row) in enumerate(rows) if _find_video(row))
    if first > 1:
        reporter.say(
            f"note: {name}: the {first} rows above line {rows[first][0]} are read as headers"
        )
    for number, row in rows[first:]:
        video = _find_video(row)
        is_ambiguous = video != row and is_video_file(row)  # `Surf, day 1.mp4`, or `surfing,a.mp4`
        if video is None and re.search(r"[\s,;]", row):
            raise DataError(
                f"{name}: line {number} names no video file. Write the path or URL of one video "
                "on each line; other columns are ignored."
            )
        if video is None or (is_ambiguous and _is_one_name(name, row)):
            video = row
        yield _locate_entry(name, video)


def _warn_of_segments(
    name: str, rows: Sequence[str], urls: Sequence[str], reporter: Reporter
) -> None:
    """Warn if a list seems to name parts of its videos. Its last `rows` have these `urls`."""
    headers = rows[: -len(urls)]
    entries = rows[-len(urls) :]
    cells = (cell for row in headers for cell in re.split(r"[\s,;]+", row))
    times = [cell for cell in cells if _TIME_COLUMN.fullmatch(re.sub("[^a-z]", "", cell.lower()))]
    rows_per_video = Counter(dict(zip(entries, urls, strict=True)).values())
    if times:
        finding = f"the columns {few(times)} are ignored"
    elif all(map(_has_time_span, entries)):
        finding = "its columns that may be start and end times are ignored"
    elif repeated := [to_path(url).name for url, count in rows_per_video.items() if count > 1]:
        finding = f"has different rows for {few(repeated)}"
    else:
        return
    reporter.warn(
        f"{name}: {finding}; each video is packed whole, and once. For segments, cut them into "
        "files first."
    )


def _has_time_span(row: str) -> bool:
    """Return whether a number or a time such as 0:01.5 is followed by a larger one."""
    times = [
        list(map(float, cell.split(":"))) if re.fullmatch(r"(\d+:)*\d+(\.\d+)?", cell) else None
        for cell in re.split(r"[\s,;\"]+", row)
    ]
    return any(start and end and start < end for start, end in pairwise(times))


def _is_one_name(name: str, row: str) -> bool:
    """Return whether a row of the list `name` is the name of one file, despite its separators."""
    url = _locate_entry(name, row)
    return (
        to_path(name).suffix.lower() == ".txt" and "\t" not in row
        if "://" in url
        else os.path.isfile(url)
    )


def _locate_entry(name: str, entry: str) -> str:
    if "://" not in name:
        # as the file system would name these bytes, which differs in an ASCII locale
        path = os.fsdecode(entry.encode(errors="surrogateescape"))
        return entry if "://" in entry else os.path.abspath(Path(name).parent / path)
    if entry.startswith(("file:", "local:")):
        raise DataError(f"{name}: lists the local file {entry}. Copy the list to this machine.")
    # the signature of a list, which may have slashes, is not that of its videos
    folder = (name.partition("?")[0] if remote.is_web_url(name) else name).rpartition("/")[0]
    return entry if "://" in entry else f"{folder}/{entry.lstrip('/')}"
