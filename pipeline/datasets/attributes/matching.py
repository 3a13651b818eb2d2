"""Decide which video each row of a table of attributes means."""

import os
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from vsodpipe.datasets.attributes.table_file import TableFile
from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.segment_recordings import RecordingFinder
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io.attribute_table import AttributeRows
from vsodpipe.io.files import shorten_location
from vsodpipe.io.images import IMAGE_SUFFIXES

Whole = tuple[str, str]
"""The name and the URL of a video, or of the recording of a segment."""


class VideoPlace(NamedTuple):
    """What a row may call a video by."""

    name: str
    url: str = ""
    """The video file or the folder of frames that it came from; empty if that is unknown."""
    recording: str = ""
    """For a segment, the name of its recording, which `url` then locates."""


class TableMatch(NamedTuple):
    rows: AttributeRows
    unused_positions: set[int]
    """The rows without a video."""
    named_segments: set[str]
    """The segments that have a row of their own."""
    doubtful_cells: list[str]
    """Paths that were matched by their last part, as the video's folder is unknown."""


def match_table(
    table: TableFile, places: Sequence[VideoPlace], *, is_new: bool = False, is_edited: bool = False
) -> TableMatch:
    """Return the row of each video. A segment without a row has that of its recording.

    A table that `is_new` may mean a later namesake by a video's name; an older one cannot. One
    that is new or `is_edited` may also mean a renamed file by its present name.
    Raises DataError for a row that fits several videos, and for different rows of one video.
    """
    wholes = {(p.recording or p.name, p.url) for p in places}
    segment_names = {place.name for place in places if place.recording}
    if is_new or is_edited:
        _check_renamed_files(table, wholes)
    whole_by_cell = _match_cells(table, wholes, segment_names, is_new)
    positions: dict[Whole | str, int] = {}
    unused_positions = set()
    for position, cell in enumerate(table.videos):
        name = clean_name(cell)
        key = whole_by_cell.get(cell) or (name if cell and name in segment_names else None)
        if key is None:
            unused_positions.add(position)
        elif not table.is_same_row(first := positions.setdefault(key, position), position):
            raise DataError(
                f"{table.file}, line {table.lines[position]}: differs from line "
                f"{table.lines[first]}, which also names {key if isinstance(key, str) else key[0]}."
                " Keep one row for each video; further captions need further columns."
            )
    position_by_video = {}
    for place in places:
        own = positions.get(place.name) if place.recording else None
        row = positions.get((place.recording or place.name, place.url)) if own is None else own
        if row is not None:
            position_by_video[place.name] = row
    doubtful_cells = [
        cell
        for cell, (name, url) in whole_by_cell.items()
        if not url and "/" in _to_stem(cell) and "-" not in name
    ]
    named_segments = {key for key in positions if isinstance(key, str)}
    rows = table.select_rows(position_by_video)
    return TableMatch(rows, unused_positions, named_segments, doubtful_cells)


def _check_renamed_files(table: TableFile, wholes: set[Whole]) -> None:
    """Raise DataError for a row with the name of one video, which only another's file has now."""
    url_by_name = {name: url for name, url in wholes if url}
    url_by_stem = {_name_file(url): url for _, url in sorted(wholes) if url}
    for line, cell in zip(table.lines, table.videos, strict=True):
        if cell in url_by_name and cell in url_by_stem and _name_file(url_by_name[cell]) != cell:
            file, other = map(shorten_location, (url_by_name[cell], url_by_stem[cell]))
            raise DataError(
                f"{table.file}, line {line}: {cell} may be {other}, or the video {cell}, which is "
                f"{file} now. Write the path of the file that you mean."
            )


def _name_file(url: str) -> str:
    """Return the name that a video at `url` gets if no other video has it."""
    return clean_name(_strip_suffix(os.path.basename(url)))


def _match_cells(
    table: TableFile, wholes: set[Whole], segment_names: set[str], is_new: bool
) -> dict[str, Whole]:
    """Return (name, URL) of the whole video that each cell names, if there is one."""
    name_by_url = {url: name for name, url in wholes if url}
    by_name = defaultdict(list)
    for whole in sorted(wholes):
        by_name[whole[0]].append(whole)
    cells = [cell for cell in dict.fromkeys(table.videos) if cell]
    found = {cell: by_name[cell] for cell in cells if len(by_name.get(cell, ())) == 1}
    found |= _match_namesakes(table.file, found, wholes, is_new)
    cells = [cell for cell in cells if cell not in found and cell not in segment_names]
    if name_by_url and cells:
        for cell, match in RecordingFinder(name_by_url).match_cells(table.file, cells).items():
            if match.urls:
                found[cell] = [(name_by_url[url], url) for url in match.urls]

    # Without a path to compare with, the names decide. The longest that fits comes first.
    claims = defaultdict(list)
    claimed = {whole for matches in found.values() for whole in matches}
    for cell in (cell for cell in cells if cell not in found):
        stem = _to_stem(cell)
        for rank, name in enumerate(_list_names(stem, cell)):
            if matches := [w for w in by_name.get(name, ()) if _may_be_at(w[1], stem)]:
                claims[tuple(matches)].append((rank, cell))
                break
    for whole_group, claimants in claims.items():
        best_rank = min(claimants)[0]
        for rank, cell in claimants:
            if rank == best_rank and not (claimed.intersection(whole_group) and rank):
                found[cell] = list(whole_group)

    for cell, matches in found.items():
        if len(matches) > 1:
            line = table.lines[table.videos.index(cell)]
            urls = few([url or name for name, url in matches])
            raise DataError(
                f"{table.file}, line {line}: {cell} may be {urls}. Write its folder too."
            )
    return {cell: matches[0] for cell, matches in found.items()}


def _match_namesakes(
    file: str, by_name: Mapping[str, list[Whole]], wholes: Iterable[Whole], is_new: bool
) -> dict[str, list[Whole]]:
    """Return the videos for each name that another video's file has too, as `two-cat` has `cat`.

    The only one in the table's folder is meant. Else the name is, if the others have their rows.
    """
    namesakes = defaultdict(list)
    for name, url in sorted(wholes):
        stem = _name_file(url) if url else name
        if stem != name and stem in by_name:
            namesakes[stem].append((name, url))
    folder = os.path.join(os.path.dirname(os.path.realpath(file)), "")
    found = {}
    for cell, others in namesakes.items():
        candidates = by_name[cell] + [other for other in others if other[0] not in by_name]
        near = [whole for whole in candidates if os.path.realpath(whole[1]).startswith(folder)]
        if len(near) == 1 or is_new:
            found[cell] = near if len(near) == 1 else candidates
    return found


def derive_name(cell: str) -> str:
    """Return the name of the video that a cell would fit best."""
    return clean_name(_to_stem(cell).replace("/", "-"))


def _to_stem(cell: str) -> str:
    return _strip_suffix(cell.replace("\\", "/").removeprefix("./").strip("/"))


def _strip_suffix(path: str) -> str:
    suffix = PurePosixPath(path).suffix
    return (
        path.removesuffix(suffix)
        if is_video_file(path) or suffix.lower() in IMAGE_SUFFIXES
        else path
    )


def _list_names(stem: str, cell: str) -> Iterable[str]:
    """Return the names that a video at this path may have: `day1-cat` and `cat` for `day1/cat`."""
    parts = stem.split("/")
    names = ("-".join(parts[start:]) for start in range(len(parts)))
    return map(clean_name, (*names, PurePosixPath(cell).name))


def _may_be_at(url: str, stem: str) -> bool:
    """Return whether a video from `url` may be the one at the path `stem`, which has no suffix."""
    if not url or "/" not in stem:
        return True
    return _strip_suffix(url.replace(os.sep, "/")).endswith(f"/{stem}")


def describe_unmatched(
    tables: Sequence[tuple[TableFile, set[int]]], videos: Sequence[str], kept_count: int
) -> str | None:
    """Return the one warning for rows without a video, and for `videos` without a row.

    `kept_count` of these videos have attributes from an earlier command.
    """
    parts = []
    for table, positions in tables:
        cells = [table.videos[n] or f"line {table.lines[n]}" for n in sorted(positions)]
        if cells:
            parts.append(f"{counted(len(cells), 'row')} without a video ({few(cells, 3)})")
    if videos:
        parts.append(f"{counted(len(videos), 'video')} without a row ({few(videos, 3)})")
    if not parts:
        return None
    kept = (
        f" Of these, {kept_count} keep their earlier attributes; to delete a value, leave its cell "
        "empty."
    )
    files = few([table.file for table, _ in tables])
    return f"{files}: {' and '.join(parts)}.{kept * bool(kept_count)}"


def make_no_match_error(table: TableFile, videos: Sequence[str]) -> DataError:
    cells = few([cell for cell in table.videos[:3] if cell], 3) or "nothing"
    return DataError(
        f"{table.file}: names none of the videos. Its rows name {cells}, and the videos are "
        f"{few(videos, 3)}. Write these names or the paths of their files into the column video."
    )
