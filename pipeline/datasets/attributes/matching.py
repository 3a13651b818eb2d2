"""Give each video its row of a table of attributes. `datasets.owners` says whose a row is.

A row that may mean another video than its own is *held*: the store or dataset remembers its video,
and the row stays with that video until the user edits it.
"""

import json
import re
import zlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import NamedTuple

from vsodpipe.attribute_table import AttributeRows, Value, format_value
from vsodpipe.datasets import owners
from vsodpipe.datasets.attributes.table_file import TableFile
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.owners import Owner, VideoPlace
from vsodpipe.errors import DataError, counted, few

EMPTY_CELL = "-"
"""The hash of an empty cell."""
NOBODY = "/"
"""The holder of a row that is at a former path of a video, but was written for none of them."""
HeldRows = dict[str, tuple[str, str]]
"""Cell -> its video, and a hash of its row. A video whose file is gone is named by its content."""


@dataclass(frozen=True)
class VideoList:
    """The videos that a table may speak of."""

    places: Mapping[str, VideoPlace]
    """The name of each video -> where it came from. A segment has the place of its recording."""
    segments: Collection[str] = ()
    left_out: Sequence[VideoPlace] = ()
    """Removed and skipped videos, whose rows no other video may get."""
    replaced: Collection[str] = ()
    """The videos that have other frames than before the update."""
    settled: Collection[VideoPlace] = ()
    """Those that have a row under their present path in another table."""

    @cached_property
    def names_by_place(self) -> dict[VideoPlace, list[str]]:
        names: dict[VideoPlace, list[str]] = {}
        for name, place in self.places.items():
            names.setdefault(place, []).append(name)
        return names

    def list_places(self) -> list[VideoPlace]:
        """Return all that a row may name, also segments and videos that were left out."""
        return [*self.names_by_place, *self.left_out, *map(VideoPlace, self.segments)]


class EarlierRows(NamedTuple):
    """What the last update has read from a table."""

    columns: Sequence[str] = ()
    held: HeldRows | None = None
    """None if an earlier release has read the table."""
    read_hash: Callable[[str, str], str] = lambda attribute, video: EMPTY_CELL
    """Returns the `hash_value` of the value that a video has got."""


class TableMatch(NamedTuple):
    rows: AttributeRows
    unused_positions: set[int]
    """The rows without a video."""
    named_segments: set[str]
    """The segments that have a row of their own."""
    doubtful_cells: list[str]
    """Paths that were matched by their last part, as the video's folder is unknown."""
    held: HeldRows
    withheld_cells: list[str]
    """Held rows whose path has another video now, which has no row."""
    misled_videos: set[str]
    """The videos without a row whose stored values are those of another video."""
    is_former: dict[VideoPlace, bool]
    """For each video or recording with a row: whether the row has one of its former paths."""
    positions: Mapping[VideoPlace | str, int]
    """The row of each video, recording or segment that has one."""
    left_positions: dict[VideoPlace, int]
    """The unchanged row that a moved video has had, and now leaves for one under its new path."""


def match_table(
    table: TableFile, videos: VideoList, earlier: EarlierRows | None = None
) -> TableMatch:
    """Return the row of each video. A segment without a row has that of its recording.

    Raises DataError for a row that fits several videos, and for different rows of one video.
    """
    history = _History(table, videos, earlier or EarlierRows())
    segment_names = set(videos.segments) - {place.name for place in videos.names_by_place}
    found = history.find_owners([c for c in table.videos if clean_name(c) not in segment_names])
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
    held = history.hold_rows(found)
    lone_places = videos.names_by_place.keys() - positions.keys()
    withheld_cells = [
        cell
        for cell in held
        if found[cell].is_former
        and held[cell][0] != NOBODY
        and any(rival in lone_places and not rival.is_gone for rival in found[cell].rivals)
    ]
    return TableMatch(
        rows=table.select_rows(position_by_video),
        unused_positions=unused_positions,
        named_segments=segment_names.intersection(positions),
        doubtful_cells=[cell for cell, owner in found.items() if _is_doubtful(cell, owner)],
        held=held,
        withheld_cells=withheld_cells,
        misled_videos=history.list_misled(lone_places) - position_by_video.keys(),
        is_former={video: owner.is_former for owner in found.values() for video in owner.videos},
        positions=positions,
        left_positions=history.find_left_rows(found),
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


class _History:
    """Compares the rows of a table with what the last update has read from it."""

    def __init__(self, table: TableFile, videos: VideoList, earlier: EarlierRows) -> None:
        self._table = table
        self._videos = videos
        self._earlier = earlier
        self._positions = {cell: position for position, cell in enumerate(table.videos)}
        self._columns = [name for name in earlier.columns if name in table.columns]
        self._holders: dict[str, str] = {}
        """Each held cell whose row is unchanged -> the name or content of its video."""
        self._edited_cells: set[str] = set()
        for cell, (holder, row) in (earlier.held or {}).items():
            if cell in self._positions and self._hash_row(cell, self._columns) == row:
                self._holders[cell] = holder
            elif len(self._columns) == len(earlier.columns):
                self._edited_cells.add(_drop_dot(cell))

    def find_owners(self, cells: Sequence[str]) -> dict[str, Owner]:
        """Do `owners.find_owners`, but leave a held row without a video if its own is absent."""
        find = partial(
            owners.find_owners,
            self._table.file,
            videos=[*self._videos.names_by_place, *self._videos.left_out],
            is_written_for=self._is_written_for,
            settled=self._videos.settled,
        )
        found = find(cells)
        orphans = {}
        for cell in self._holders.keys() & found.keys():
            if self._holders[cell] == NOBODY and not found[cell].is_former:
                continue  # its file has arrived
            candidates = [*found[cell].videos, *found[cell].rivals]
            if not any(self._is_written_for(cell, video) for video in candidates):
                orphans[cell] = Owner([], is_former=True, rivals=candidates)
        if orphans:
            found |= find([cell for cell in cells if cell not in orphans])
        return self._keep_unedited_rows(found | orphans)

    def _keep_unedited_rows(self, found: dict[str, Owner]) -> dict[str, Owner]:
        """Let no row lose its video to an edited row that another video has had so far.

        That video then has two rows, which is an error if they differ.
        """
        takers = {
            video for cell in self._edited_cells & found.keys() for video in found[cell].videos
        }
        for cell, owner in found.items():
            rivals = [video for video in owner.rivals if video in takers]
            own = [video for video in rivals if self._is_written_for(cell, video)]
            if own and not any(self._is_written_for(cell, video) for video in owner.videos):
                found[cell] = owner._replace(videos=own[:1])
        return found

    def hold_rows(self, found: Mapping[str, Owner]) -> HeldRows:
        """Return the rows that the next update has to remember."""
        # If a whole source is gone, as with an unmounted disk, none of its paths has a new video.
        has_files = not all(place.is_gone for place in self._videos.names_by_place)
        held = {}
        for cell, owner in found.items():
            holder = None
            if not owner.videos:
                holder = self._holders.get(cell, NOBODY if owner.rivals else None)
            for video in owner.videos:
                is_left_out = video not in self._videos.names_by_place
                if video.contents and (is_left_out or (video.is_gone and has_files)):
                    holder = video.contents[0]
                elif owner.rivals and not is_left_out:
                    holder = video.name
            if holder is not None:
                held[cell] = holder, self._hash_row(cell, self._table.columns)
        return held

    def find_left_rows(self, found: Mapping[str, Owner]) -> dict[VideoPlace, int]:
        """Return the rows without a video that a moved video has had until now."""
        return {
            video: self._positions[cell]
            for cell, owner in found.items()
            for video in owner.rivals
            if not owner.videos and video.former_urls and self._is_written_for(cell, video)
        }

    def list_misled(self, lone_places: Collection[VideoPlace]) -> set[str]:
        """Return the videos whose values from this table are those of another video.

        These are new recordings in place of old ones, and videos to which an earlier release has
        given the row of a namesake.
        """
        misled = set(self._videos.replaced) if self._columns else set()
        if self._earlier.held is None and self._columns:
            cells_by_stem: dict[str, list[str]] = {}
            for cell in self._positions:
                cells_by_stem.setdefault(owners.get_stem(cell), []).append(cell)
            for place in lone_places:
                cells = cells_by_stem.get(owners.get_stem(place.url or place.name), ())
                if any(self._has_values(cell, place) for cell in cells):
                    misled.update(self._videos.names_by_place[place])
        return misled

    def _is_written_for(self, cell: str, video: VideoPlace) -> bool:
        if cell in self._holders:
            return self._holders[cell] in (video.name, *video.contents)
        return _drop_dot(cell) not in self._edited_cells and self._has_values(cell, video)

    def _has_values(self, cell: str, video: VideoPlace) -> bool:
        """Return whether a video, or one of its segments, has got the values of a row."""
        row = self._hash_cells(cell, self._columns)
        return not set(row) <= {EMPTY_CELL} and any(
            row == [self._earlier.read_hash(column, name) for column in self._columns]
            for name in self._videos.names_by_place.get(video, [video.name])
        )

    def _hash_row(self, cell: str, columns: Collection[str]) -> str:
        return hash_value(" ".join(self._hash_cells(cell, sorted(columns))))

    def _hash_cells(self, cell: str, columns: Sequence[str]) -> list[str]:
        position = self._positions[cell]
        return [hash_value(self._table.columns[name].values[position]) for name in columns]


def _drop_dot(cell: str) -> str:
    """Return `cat` for `./cat`, which is how a user gives a held row to the video at its path."""
    return re.sub(r"(^|[/\\])\./", r"\1", cell, count=1)


def respell_cell(cell: str) -> str:
    """Return a cell for the same path that frees a held row."""
    if _drop_dot(cell) != cell:
        return _drop_dot(cell)
    if owners.is_absolute(cell):
        return re.sub(r"[^/\\]+[/\\]?$", r"./\g<0>", cell, count=1)
    return f"./{cell}"


def hash_value(value: Value | None) -> str:
    """Return a hash that stays the same if the column gets a wider type."""
    if value is None:
        return EMPTY_CELL
    is_whole = isinstance(value, float) and value.is_integer()
    text = format_value(int(value) if is_whole else value)
    return f"{zlib.crc32(json.dumps(text).encode()):x}"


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
