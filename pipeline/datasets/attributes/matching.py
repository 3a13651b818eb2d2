"""Give each video its row of a table of attributes. `datasets.owners` says whose a row is."""

import json
import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from vsodpipe.attribute_table import AttributeRows, AttributeTable, Value, format_value
from vsodpipe.datasets import owners
from vsodpipe.datasets.attributes.table_file import TableFile
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.owners import Owner, VideoPlace
from vsodpipe.errors import DataError, counted, few

EMPTY_CELL = "-"
"""The hash of an empty cell."""


@dataclass(frozen=True)
class VideoList:
    """The videos that a table may speak of."""

    places: Mapping[str, VideoPlace]
    """The name of each video -> where it came from. A segment has the place of its recording."""
    segments: Collection[str] = ()
    left_out: Sequence[VideoPlace] = ()
    """Removed and skipped videos, whose rows no other video may get."""

    @cached_property
    def names_by_place(self) -> dict[VideoPlace, list[str]]:
        names: dict[VideoPlace, list[str]] = {}
        for name, place in self.places.items():
            names.setdefault(place, []).append(name)
        return names

    def list_places(self) -> list[VideoPlace]:
        """Return all that a row may name, also segments and videos that were left out."""
        return [*self.names_by_place, *self.left_out, *map(VideoPlace, self.segments)]


class TableMatch(NamedTuple):
    rows: AttributeRows
    unused_positions: set[int]
    """The rows without a video."""
    named_segments: set[str]
    """The segments that have a row of their own."""
    doubtful_cells: list[str]
    """Paths that were matched by their last part, as the video's folder is unknown."""


def match_table(table: TableFile, videos: VideoList) -> TableMatch:
    """Return the row of each video. A segment without a row has that of its recording.

    Raises DataError for a row that fits several videos, and for different rows of one video.
    """
    segment_names = set(videos.segments) - {place.name for place in videos.names_by_place}
    cells = [cell for cell in table.videos if clean_name(cell) not in segment_names]
    found = owners.find_owners(table.file, cells, [*videos.names_by_place, *videos.left_out])
    positions: dict[VideoPlace | str, int] = {}
    unused_positions = set()
    for position, cell in enumerate(table.videos):
        key = _require_one(table, position, found[cell]) if cell in found else clean_name(cell)
        if key is None or not (key in videos.names_by_place or key in segment_names):
            unused_positions.add(position)
        elif not table.is_same_row(first := positions.setdefault(key, position), position):
            name = key if isinstance(key, str) else key.name
            raise DataError(
                f"{table.file}, {table.name_row(position)}: differs from "
                f"{table.name_row(first)}, which also names {name}. Keep one row for each video; "
                "further captions need further columns."
            )
    position_by_video = {
        video: positions[video if video in positions else place]
        for video, place in videos.places.items()
        if video in positions or place in positions
    }
    return TableMatch(
        rows=table.select_rows(position_by_video),
        unused_positions=unused_positions,
        named_segments=segment_names.intersection(positions),
        doubtful_cells=[cell for cell, owner in found.items() if _is_doubtful(cell, owner)],
    )


def _require_one(table: TableFile, position: int, owner: Owner) -> VideoPlace | None:
    if len(owner.videos) > 1:
        raise DataError(
            f"{table.file}, {table.name_row(position)}: {table.videos[position]} "
            f"{owners.describe_choices(table.file, owner.videos)}"
        )
    return owner.videos[0] if owner.videos else None


def _is_doubtful(cell: str, owner: Owner) -> bool:
    has_folder = "/" in cell.replace("\\", "/").removeprefix("./").strip("/")
    return has_folder and any(not video.url and "-" not in video.name for video in owner.videos)


def hash_value(value: Value | None) -> str:
    """Return a hash that stays the same if the column gets a wider type."""
    if value is None:
        return EMPTY_CELL
    is_whole = isinstance(value, float) and value.is_integer()
    text = format_value(int(value) if is_whole else value)
    return f"{zlib.crc32(json.dumps(text).encode()):x}"


def hash_rows(table: AttributeTable, videos: Sequence[str]) -> dict[str, str]:
    """Return `VideoEntry.values` of one video, or of the segments of one recording."""
    hashes = {}
    for name, column in table.columns.items():
        if any(video in column for video in videos):
            hashes[name] = " ".join(hash_value(column.get(video)) for video in videos)
    return hashes


def list_other_rows(old: AttributeTable, new: AttributeTable) -> set[str]:
    """Return the videos whose values differ between two tables."""
    videos: set[str] = set()
    for name in {*old.kinds, *new.kinds}:
        before, after = old.columns.get(name, {}), new.columns.get(name, {})
        videos.update(v for v in {*before, *after} if before.get(v) != after.get(v))
    return videos


def describe_unmatched(
    tables: Sequence[tuple[TableFile, set[int]]], videos: Sequence[str], kept_count: int
) -> str | None:
    """Return the one warning for rows without a video, and for `videos` without a row.

    `kept_count` of these videos have attributes from an earlier command.
    """
    parts = []
    for table, positions in tables:
        cells = [table.videos[n] or table.name_row(n) for n in sorted(positions)]
        if cells:
            parts.append(f"{counted(len(cells), 'row')} without a video ({few(cells, 3)})")
    if videos:
        parts.append(f"{counted(len(videos), 'video')} without a row ({few(videos, 3)})")
    if not parts:
        return None
    warning = f"{few([table.file for table, _ in tables])}: {' and '.join(parts)}."
    unused_cells = (table.videos[n] for table, positions in tables for n in sorted(positions))
    if explanation := explain_lost_zeros(unused_cells, videos):
        warning += f" {explanation}"
    if kept_count:
        warning += (
            f" Of these, {kept_count} keep their earlier attributes; to delete a value, leave its "
            "cell empty."
        )
    return warning


def explain_lost_zeros(cells: Iterable[str], videos: Iterable[str]) -> str | None:
    """Return cause and remedy if a row without a video says `1`, and `0001` has no row."""
    padded = [video for video in videos if video.isdecimal() and video[0] == "0" and video != "0"]
    video_by_number = {video.lstrip("0") or "0": video for video in padded}
    for cell in cells:
        if cell in video_by_number:
            return (
                f"A spreadsheet may have turned {video_by_number[cell]} into {cell}. Format that "
                "column as text, and restore the zeros."
            )
    return None


def make_no_match_error(table: TableFile, videos: Sequence[str]) -> DataError:
    cells = few([cell for cell in table.videos[:3] if cell], 3) or "nothing"
    remedy = f"Write these names or the paths of their files into {table.video_column}."
    return DataError(
        f"{table.file}: names none of the videos. Its rows name {cells}, and the videos are "
        f"{few(videos, 3)}. {explain_lost_zeros(table.videos, videos) or remedy}"
    )
