"""Decide which recording each row of a table of segments means."""

import os
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations, video_lists
from vsodpipe.io.text import make_name_key

_ABSOLUTE = re.compile(r"(file:)?/|[A-Za-z]:/")
_COUNTER = re.compile(r"|0|[1-9][0-9]{0,3}")
"""An empty cell, or a number such as that of a scene, which only by chance names a recording."""
_ANNOTATION_SUFFIX = ".eaf"
"""ELAN names its own file, which is called like the recording."""


class Match(NamedTuple):
    """The recordings that fit a cell of the column `video`."""

    urls: list[str]
    is_assumed: bool = False
    """Whether only the end of the path fits, as in a table from another machine."""


class RecordingFinder:
    """Finds `recordings`, given as URL -> name, by their names and by the ends of their paths."""

    def __init__(self, recordings: Mapping[str, str]) -> None:
        self._recordings = recordings
        self._urls_by_alias: dict[str, set[str]] = defaultdict(set)
        for url, name in recordings.items():
            path = locations.to_path(url)
            ends = ("/".join(path.parts[n:]) for n in range(1, len(path.parts)))
            short_name = path.stem if name.endswith((f"-{path.stem}", f"-{path.name}")) else name
            for alias in (url, name, short_name, *ends):
                self._urls_by_alias[make_name_key(alias)].add(url)

    def match_cells(self, table: str, cells: Iterable[str]) -> dict[str, Match]:
        """Return the match of each cell of a `table`. An empty cell fits all recordings."""
        matches = {cell: Match(self._find_urls(table, cell)) for cell in cells}
        named_urls = {url for match in matches.values() for url in match.urls}
        claims = defaultdict(list)
        for cell in (cell for cell, match in matches.items() if not match.urls):
            shared_parts, urls = self._find_by_end(cell)
            claims[tuple(urls)].append((shared_parts, cell))
        # Of day1/a.mp4 and day2/a.mp4, at most one can be the only a.mp4 of this machine.
        for claimed_urls, claimants in claims.items():
            (best, cell), *others = sorted(claimants, reverse=True)
            is_alone = not (others and others[0][0] == best)
            if claimed_urls and is_alone and named_urls.isdisjoint(claimed_urls):
                matches[cell] = Match(list(claimed_urls), is_assumed=True)
        return matches

    def find_video_column(self, cells: Iterable[tuple[str, str]]) -> str | None:
        """Return the title of a column that names a recording in some `cells`, but not in all."""
        texts_by_title = defaultdict(set)
        for title, text in cells:
            if not _COUNTER.fullmatch(text):
                texts_by_title[title].add(text)
        for title, texts in texts_by_title.items():
            if len(texts) > 1 and any(map(self._look_up, texts)):
                return title
        return None

    def _find_urls(self, table: str, cell: str) -> list[str]:
        if not cell:
            return sorted(self._recordings)
        if (beside_table := video_lists.locate_entry(table, cell)) in self._recordings:
            return [beside_table]
        urls = self._look_up(cell.replace("\\", "/").removeprefix("./").strip("/"))
        return urls or [url for url in [os.path.abspath(cell)] if url in self._recordings]

    def _find_by_end(self, cell: str) -> tuple[int, list[str]]:
        """Return the recordings with the longest common end of a path, and its number of parts."""
        path = cell.replace("\\", "/")
        if path.endswith(_ANNOTATION_SUFFIX):
            return 1, self._look_up(locations.to_path(path).stem)
        parts = path.split("/") if _ABSOLUTE.match(path) and not os.path.exists(cell) else []
        for count in range(len(parts), 0, -1):
            if urls := self._look_up("/".join(parts[-count:])):
                return count, urls
        return 0, []

    def _look_up(self, alias: str) -> list[str]:
        return sorted(self._urls_by_alias.get(make_name_key(alias), ()))
