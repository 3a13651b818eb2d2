"""Read text files and tables that list video files, one path or URL in each row, for `pack`.

`is_video_list` tells such a file from a list of frames, and `read_videos` returns its videos.
Header rows, comments and further columns, such as a class, are ignored.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise, takewhile
from pathlib import Path

from vsodpipe.datasets.discovery.locations import is_video_file, to_path
from vsodpipe.datasets.lists.paths import list_start_folders
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.io import remote, table_rows, text
from vsodpipe.io.table_rows import Row, Say, TableText
from vsodpipe.runtime.progress import Reporter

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
        rows = read_rows(list_file, only_first=True)
    except DataError:  # reported when it is read as a manifest
        return False
    if not rows:
        raise UsageError(
            f"{list_file}: the list is empty. Write the path or URL of a video on each line."
        )
    return any(map(_find_video, rows[: table_rows.MAX_HEADER_ROWS + 1]))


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
    rows = read_rows(list_file, reporter.say)
    check_count(len(rows))
    entries = list(_parse_list(list_file, rows, reporter))
    start = _choose_start(list_file, entries)
    urls = [locate_entry(list_file, entry, start) for entry in entries]
    if not has_segments:
        _check_for_segments(list_file, [row.text for row in rows], urls, reporter)
    return urls


def read_rows(list_file: str, say: Say = lambda _: None, *, only_first: bool = False) -> list[Row]:
    """Return the rows that are no comments. Line breaks inside quoted cells become spaces."""
    table_text = TableText(list_file, text.read_text(list_file, file_names=True))
    samples = {s: table_text.read_first_rows(s) for s in table_rows.SEPARATORS}
    separator = max(samples, key=lambda separator: _count_split_rows(samples[separator]))
    sample = samples[separator]
    widths = {len(row.cells) for row in sample if _find_video(row)}
    all_rows: Iterator[Row] = map(_join_lines, table_text.read_rows(separator))
    if only_first and len(sample) > table_rows.MAX_HEADER_ROWS and not sample[-1].has_hash:
        all_rows = takewhile(lambda row: row.number <= sample[-1].number, all_rows)
    return table_rows.drop_comments(
        list_file,
        list(all_rows),
        is_full=lambda row: len(row.cells) in widths and bool(_find_video(row)),
        say=say,
        get_name=_get_entry,
        find_known=lambda entries: {entry for entry in entries if _is_present(list_file, entry)},
    )


def _join_lines(row: Row) -> Row:
    cells = [cell.replace("\n", " ") for cell in row.cells]
    return Row(row.number, row.text.replace("\n", " ").strip(), cells)


def _count_split_rows(rows: Sequence[Row]) -> int:
    """Return how many rows have a video in one cell, beside other cells."""
    return sum(
        any(is_video_file(cell) and '"' not in cell for cell in row.cells)
        for row in rows
        if len(row.cells) > 1
    )


def _get_entry(row: Row) -> str:
    """Return the path in a row with `#`. Only in a list with columns can it stand further on."""
    video = _find_video(row)
    return video if video.startswith("#") or len(row.cells) > 1 else row.text


def _is_present(list_file: str, entry: str) -> bool:
    """Return whether an entry is the path of a file. One that is a URL gets no request."""
    if "://" in entry:
        return False
    if "://" not in list_file:
        folders = list_start_folders(Path(list_file))
        return any(os.path.isfile(locate_entry(list_file, entry, folder)) for folder in folders)
    with suppress(DataError):
        url = locate_entry(list_file, entry)
        return is_video_file(url) and remote.is_file(url)
    return False


def _find_video(row: Row) -> str:
    """Return the video in a row, which may have other columns, such as a class; else nothing."""
    # a web server's URL may have any of the separators in its query
    if is_video_file(row.text) and row.text.startswith(("http://", "https://")):
        return re.split(r"\s", row.text)[0] if "?" in row.text else row.text
    if len(row.cells) > 1 and (video := next(filter(is_video_file, row.cells), "")):
        return video
    for separator in table_rows.SEPARATORS:  # lists that were joined may differ in them
        if separator in row.text or row.text.startswith('"'):
            if video := next(filter(is_video_file, table_rows.split_line(row.text, separator)), ""):
                return video
    # A path may contain spaces, so take the longest start of the row that names a video file.
    words = row.text.split(" ")
    prefixes = (" ".join(words[:count]) for count in range(len(words), 0, -1))
    return next(filter(is_video_file, prefixes), "")


def _parse_list(list_file: str, rows: Sequence[Row], reporter: Reporter) -> Iterator[str]:
    """Yield the videos of a list as they are written."""
    header_count = next(position for position, row in enumerate(rows) if _find_video(row))
    if header_count > 1:
        reporter.say(
            f"note: {list_file}: the {header_count} rows above line {rows[header_count].number} "
            "are read as headers"
        )
    for row in rows[header_count:]:
        video = _find_video(row)
        if not video and re.search(r"[\s,;]", row.text):
            raise DataError(
                f"{list_file}: line {row.number} names no video file. Write the path or URL of "
                "one video on each line; other columns are ignored."
            )
        # `Surf, day 1.mp4`, or `surfing,a.mp4`
        is_ambiguous = video != row.text and is_video_file(row.text)
        if not video or (is_ambiguous and _is_one_name(list_file, row.text)):
            video = row.text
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


def _check_for_segments(
    list_file: str, rows: Sequence[str], urls: Sequence[str], reporter: Reporter
) -> None:
    """Warn if a list seems to give time segments, which `pack` reads only with `--segments`.

    Raises UsageError if its header says so.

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
    if bounds := [cell for cell in time_columns if not cell.lower().startswith("timestamp")]:
        raise UsageError(
            f"{list_file}: has the columns {few(bounds)}, but its videos would be read "
            "whole. For segments, call the columns start and end, and run vsodpipe pack with "
            f"{shell('--segments', list_file)}. For whole videos, delete or rename these columns."
        )
    if time_columns:  # these may also be dates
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
