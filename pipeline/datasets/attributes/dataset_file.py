"""`attributes.csv`, in which a dataset of files keeps its attributes. Users may edit it."""

import os
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from itertools import takewhile
from pathlib import Path, PurePosixPath

from vsodpipe import record_files
from vsodpipe.attribute_table import AttributeTable, Value, format_value
from vsodpipe.datasets import owners
from vsodpipe.datasets.attributes import cells, matching, table_file
from vsodpipe.datasets.attributes.matching import TableMatch, VideoList
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.io import remote
from vsodpipe.io.files import shorten_location, write_bytes
from vsodpipe.runtime.progress import Reporter

_MAX_DATASETS = 20
"""The most datasets with attributes that one list of frames may join."""
_FORMULA = re.compile(r"'*[=+\-@]")


def find_files(
    first_images: Mapping[str, str], locate: Callable[[str], str]
) -> dict[str, list[str]]:
    """Return each file with its videos, given an image of each as a path below the root.

    The file lies in a folder that all videos share, or else in the top folder of each.
    """
    paths = {video: PurePosixPath(image).parts[:-1] for video, image in first_images.items()}
    pairs = zip(min(paths.values()), max(paths.values()), strict=False)
    shared = [first for first, _ in takewhile(lambda pair: pair[0] == pair[1], pairs)]
    for length in reversed(range(len(shared) + 1)):
        file = locate("/".join((*shared[:length], record_files.ATTRIBUTES)))
        if remote.is_visible_file(file):
            return {file: list(paths)}
    if shared:
        return {}
    videos_by_top = defaultdict(list)
    for video, parts in paths.items():
        videos_by_top["/".join((*parts[:1], record_files.ATTRIBUTES))].append(video)
    if len(videos_by_top) > _MAX_DATASETS:  # these are the folders of videos
        return {}
    files = {locate(relative): videos for relative, videos in videos_by_top.items()}
    return {file: videos for file, videos in files.items() if remote.is_visible_file(file)}


def read_files(videos_by_file: Mapping[str, Sequence[str]]) -> AttributeTable:
    """Return the attributes in the result of `find_files`. Raises DataError."""
    table = AttributeTable()
    for file, videos in videos_by_file.items():
        part = read_file(file, videos)
        table.update(part.select_videos(videos) if len(videos_by_file) > 1 else part)
    return table


def read_file(file: str | Path, videos: Sequence[str] = ()) -> AttributeTable:
    """Return all rows of the file. A row that names one of `videos` by its file gets its name.

    Raises DataError.
    """
    table = table_file.read_table(shorten_location(os.fspath(file)), [*map(VideoPlace, videos)])
    rows, unused_positions, *_ = _match_names(table, videos)
    other_cells = filter(None, (table.videos[position] for position in unused_positions))
    other_names = set(map(owners.derive_name, other_cells)).difference(rows.videos)
    if not other_names:
        return rows.table
    other_rows, *_ = _match_names(table, sorted(other_names))
    for name, column in other_rows.table.columns.items():
        rows.table.columns[name] = column | rows.table.columns[name]
    return rows.table


def _match_names(table: table_file.TableFile, videos: Iterable[str]) -> TableMatch:
    return matching.match_table(table, VideoList({name: VideoPlace(name) for name in videos}))


def read_folder(folder: Path, videos: Sequence[str] = ()) -> AttributeTable:
    """Return the attributes of a local dataset; an empty table if it has none."""
    file = folder / record_files.ATTRIBUTES
    return read_file(file, videos) if file.is_file() else AttributeTable()


def warn_of_lost_zeros(
    file: str | Path, names: Set[str], videos: Collection[str], reporter: Reporter
) -> None:
    """Warn if the `names` in such a file have `1` in place of the video `0001`."""
    if explanation := matching.explain_lost_zeros(sorted(names - {*videos}), {*videos} - names):
        place = shorten_location(os.fspath(file))
        reporter.warn(f"{place}: some videos have no row. {explanation}")


def write_folder(folder: Path, table: AttributeTable, videos: Sequence[str]) -> None:
    """Write a row for each of `videos`, and for any other with a value. No column, no file."""
    file = folder / record_files.ATTRIBUTES
    if table:
        write_bytes(file, encode_table(table, videos))
    else:
        file.unlink(missing_ok=True)


def encode_table(table: AttributeTable, videos: Sequence[str]) -> bytes:
    """Return the CSV file from which `read_file` gets the same values, of the same kinds."""
    others = sorted(table.list_videos().difference(videos))
    names = [*videos, *others]
    titles = ["video"]
    for name, kind in table.kinds.items():
        texts = list(map(format_value, table.columns[name].values()))
        looks_typed = kind == "text" and cells.parse_cells(texts).kind != "text"
        titles.append(name + cells.TEXT_SUFFIX if looks_typed else name)
    # Blanks around a cell are dropped, but not those within a path.
    name_cells = [name if name == name.strip() else f"./{name}/" for name in names]
    columns = [name_cells, *(table.list_values(name, names) for name in table.kinds)]
    rows = (",".join(map(format_cell, row)) for row in zip(*columns, strict=True))
    return "".join(f"{row}\n" for row in (",".join(titles), *rows)).encode()


def format_cell(value: Value | None) -> str:
    """Return a cell. Text is in quotes, and gets a `'` if a spreadsheet would run it."""
    if not isinstance(value, str):
        return "" if value is None else format_value(value)
    guard = "'" if _FORMULA.match(value) else ""
    return '"' + guard + value.replace('"', '""') + '"'
