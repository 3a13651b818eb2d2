"""`VideoTable`: the cells of a table of attributes or segments, in which a column names videos.

Two things depend on the videos that there are: whether a line that begins with `#` is a row, and
which of two columns names the videos. `VideoTable.fit` settles both.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Self

from vsodpipe.datasets import owners
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError
from vsodpipe.io import table_rows
from vsodpipe.io.table_rows import Row, Say


@dataclass(frozen=True)
class VideoTable:
    """The titles and rows of a table. Until `fit`, it has comments, and rows of any length."""

    file: str
    titles: Sequence[str]
    rows: Sequence[Row]
    separator: str
    video: int | None
    """The column that names the videos; None in a table of segments for one recording."""
    file_column: int | None = None
    """Another column, with file names, which serves if `video` names no video."""
    has_header: bool = True
    objects: Mapping[int, Mapping[str, Any]] | None = None
    """Of JSON: the object of each row. Then the rows have only the cells that may name videos."""
    unit: str = "line"
    """What the number of a row counts."""

    @property
    def needs_videos(self) -> bool:
        """Whether the result of `fit` depends on the videos."""
        has_hashes = any(row.has_hash for row in self.rows)
        return self.file_column is not None or (self.video is not None and has_hashes)

    def fit(self, videos: Sequence[VideoPlace] = (), say: Say = lambda _: None) -> Self:
        """Return the table without comments, and with a cell for each title. Raises DataError."""
        video = self._choose_column(videos, say)
        rows = table_rows.drop_comments(
            self.file,
            self.rows,
            get_name=lambda row: "" if video is None else row.get_cell(video),
            is_full=lambda row: len(row.cells) == len(self.titles),
            find_known=lambda cells: self._find_known(cells, videos),
            say=say,
        )
        return replace(self, rows=list(map(self._fill_row, rows)), video=video, file_column=None)

    def _choose_column(self, videos: Sequence[VideoPlace], say: Say) -> int | None:
        if self.video is None or self.file_column is None:
            return self.video

        def names_a_video(column: int) -> bool:
            return bool(self._find_known({row.get_cell(column) for row in self.rows}, videos))

        if names_a_video(self.video) or not names_a_video(self.file_column):
            return self.video
        say(
            f"note: {self.file}: taking {self.titles[self.file_column]!r} as video, since "
            f"{self.titles[self.video]!r} names none of the videos"
        )
        return self.file_column

    def _find_known(self, cells: Collection[str], videos: Sequence[VideoPlace]) -> set[str]:
        """Return the cells that mean a video. `#old/cat.mp4` does not, though its end may fit."""
        known = set()
        for cell, owner in owners.find_owners(self.file, sorted(cells), videos).items():
            if any(cell[0] != "#" or "#" in video.name + video.url for video in owner.videos):
                known.add(cell)
        return known

    def _fill_row(self, row: Row) -> Row:
        count = len(self.titles)
        if len(row.cells) == count:
            return row
        if any(row.cells[count:]):
            rule = "the header" if self.has_header else "the first row"
            raise DataError(
                f"{self.file}, line {row.number}: has more cells than {rule}. Write decimals "
                "with a point, and put other text with separators in quotes."
            )
        return row._replace(cells=[row.get_cell(column) for column in range(count)])
