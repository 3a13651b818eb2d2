"""Decide which video a cell of a table names, by the present paths of the videos.

`find_owners` does so for the tables of attributes and of segments. A *claim* is one way in which a
cell may mean a video. `_Table` lists the claims of each cell, and `find_owners` chooses among them.
"""

import os
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from pathlib import PurePosixPath
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations, video_lists
from vsodpipe.datasets.discovery.found import derive_video_name
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.io.images import IMAGE_SUFFIXES, VIDEO_SUFFIXES
from vsodpipe.io.text import make_name_key
from vsodpipe.redaction import redact
from vsodpipe.updates.record import is_vacated

_ABSOLUTE = re.compile(r"(file:)?/|[A-Za-z]:/")
_SUFFIXES = {*VIDEO_SUFFIXES, *IMAGE_SUFFIXES, ".eaf"}
"""What a cell may leave out or change. ELAN names its own file, which is called like the video."""

Parts = tuple[str, ...]
"""The folders and the name of a path, without its suffix."""


class VideoPlace(NamedTuple):
    """A video or a recording, with all that a row may call it by."""

    name: str
    url: str = ""
    """Its video file or its folder of frames; empty if that is unknown."""
    is_gone: bool = False
    """Whether its file was deleted."""
    has_pattern: bool = False
    """Whether a pattern has named it, and not its file."""

    @property
    def is_renamed(self) -> bool:
        """Whether its file is called otherwise than when the video got its name."""
        if self.has_pattern or not self.url:
            return False
        *folders, stem = _split_path(self.url) or ("",)
        if f"-{clean_name(stem)}-" in f"-{_strip_suffix(self.name)}-":  # `day1-cat`, `clips-cat-2`
            return False
        is_named_by_folder = folders and f"-{self.name}".endswith(f"-{clean_name(folders[-1])}")
        return not (is_named_by_folder or locations.is_image_file(self.url))

    @property
    def present_name(self) -> str:
        """The name that options take besides the stored one."""
        is_new = self.is_renamed and not is_vacated(self.url)
        return derive_video_name(self.url) if is_new else self.name


class Owner(NamedTuple):
    """What a cell means."""

    videos: list[VideoPlace]
    """One video; none if it is absent; several if nothing decides between them."""
    is_assumed: bool = False
    """Whether only the end of the cell fits the video."""


class _Claim(NamedTuple):
    video: VideoPlace
    url: str
    """The path that fits the cell; empty if the video's name fits."""
    shared_parts: int = 0
    """If the cell is a path that the video does not have: the length of their common end."""
    is_preferred: bool = False
    """Whether the table's folder speaks for this video."""


def find_owners(table: str, cells: Iterable[str], videos: Sequence[VideoPlace]) -> dict[str, Owner]:
    """Return the video of each of the `cells` of the table at a path or URL.

    If a cell may mean several `videos`, those that another cell names without doubt drop out.
    """
    claims_by_cell = _Table(table, cells, videos).list_claims()
    certain = {
        cell: claims[0].video
        for cell, claims in claims_by_cell.items()
        if len(claims) == 1 and not _is_loose(claims[0])
    }
    named_videos = set(certain.values())
    owners = {}
    for cell, claims in claims_by_cell.items():
        free = [claim for claim in claims if cell in certain or claim.video not in named_videos]
        chosen = _choose_claims(free)
        owners[cell] = Owner([c.video for c in chosen], any(c.shared_parts for c in chosen))

    with_row = {owner.videos[0] for owner in owners.values() if len(owner.videos) == 1}
    for cell, owner in owners.items():
        if len(owner.videos) > 1:
            others = [video for video in owner.videos if video not in with_row]
            owners[cell] = owner._replace(videos=others or owner.videos)
    return owners


def translate_names(names: Iterable[str], videos: Collection[VideoPlace]) -> list[str]:
    """Return `names` with the stored name in place of the present one of each renamed video."""
    stored = {video.present_name: video.name for video in videos}
    stored |= {video.name: video.name for video in videos}
    return [stored.get(name, name) for name in names]


def _is_loose(claim: _Claim) -> bool:
    return bool(claim.shared_parts) or (not claim.url and bool(claim.video.url))


def _choose_claims(claims: Sequence[_Claim]) -> Sequence[_Claim]:
    preferred = [claim for claim in claims if claim.is_preferred] or claims
    return [claim for claim in preferred if not claim.video.is_gone] or preferred


def describe_choices(table: str, videos: Sequence[VideoPlace]) -> str:
    """Return the end of the error for a cell that may mean several `videos`."""
    cells = []
    for video in videos[:3]:
        is_local = video.url and "://" not in video.url and "://" not in table
        if video.is_gone:
            cells.append(video.name)
        elif is_local and video.url.startswith(os.path.join(os.path.abspath(""), "")):
            cell = os.path.relpath(video.url, os.path.dirname(os.path.abspath(table)))
            cells.append(cell if os.sep in cell else os.path.join(".", cell))
        else:
            cells.append(redact(video.url) or video.name)
    return f"may be {len(videos)} videos. Write the one that you mean: {' or '.join(cells)}"


class _Table:
    """Lists the claims of all cells of one table, which are read in the same way."""

    def __init__(self, file: str, cells: Iterable[str], videos: Sequence[VideoPlace]) -> None:
        self._file = file
        self._cells = [cell for cell in dict.fromkeys(cells) if cell]
        self._resolve_folder = cache(os.path.realpath)
        self._folder = self._resolve(video_lists.locate_entry(file, "table"))[:-1]
        self._by_name: dict[str, list[VideoPlace]] = defaultdict(list)
        self._paths: list[tuple[Parts, _Claim]] = []
        for video in videos:
            if is_vacated(video.url):  # its rows are those of the video that has its path now
                continue
            if not video.is_renamed:
                self._by_name[_strip_suffix(clean_name(video.name))].append(video)
            if video.url:
                self._paths.append((_split_path(video.url), _Claim(video, video.url)))

        self._by_path: dict[Parts, list[_Claim]] = defaultdict(list)
        for _, claim in self._paths:
            self._by_path[self._resolve(claim.url)].append(claim)
        self._index_ends = cache(self._group_by_end)
        self._list_video_folders = cache(lambda n: {p[-n] for p, _ in self._paths if len(p) >= n})
        self._list_cell_folders = cache(
            lambda n: {parts[-n] for parts in map(_split_path, self._cells) if len(parts) >= n}
        )

    def list_claims(self) -> dict[str, list[_Claim]]:
        """Return the claims of each cell, one for each video."""
        exact = {cell: self._find_by_path(cell) for cell in self._cells}
        has_exact_absolute = any(claims and is_absolute(cell) for cell, claims in exact.items())
        others = {}
        for cell in self._cells:
            if not is_absolute(cell):
                others[cell] = self._find_by_end(cell) + self._find_by_name(cell)
            elif not exact[cell] and not _is_on_this_machine(cell, has_exact_absolute):
                others[cell] = self._find_foreign(cell) or self._find_by_name(cell)
            else:
                others[cell] = self._find_by_name(cell)
        others = self._drop_neighbours(exact, others)

        # Cells of one spelling are paths from the table's folder if at least half are such paths.
        balance: Counter[tuple[bool, ...]] = Counter()
        for cell in self._cells:
            if exact[cell]:
                balance[_describe_spelling(cell)] += 1
            elif any(claim.url for claim in others[cell]):
                balance[_describe_spelling(cell)] -= 1
        local_spellings = {_describe_spelling(cell) for cell in self._cells if exact[cell]}
        local_spellings = {spelling for spelling in local_spellings if balance[spelling] >= 0}
        is_about_own_folder = all(
            any(map(self._is_inside, claims)) for claims in others.values() if claims
        )

        claims_by_cell = {}
        for cell in self._cells:
            claims = others[cell]
            if exact[cell]:
                claims = [*(claim._replace(is_preferred=True) for claim in exact[cell]), *claims]
            elif _describe_spelling(cell) in local_spellings:
                claims = list(filter(_is_own_name, claims))
            elif is_about_own_folder:
                claims = [claim._replace(is_preferred=self._is_inside(claim)) for claim in claims]
            claims_by_cell[cell] = _merge_claims(claims)
        return _drop_shorter_ends(claims_by_cell)

    def _resolve(self, url: str) -> Parts:
        if "://" in url:
            return tuple(_strip_suffix(make_name_key(redact(url).partition("?")[0])).split("/"))
        folder, name = os.path.split(url)
        return _split_path(os.path.join(self._resolve_folder(folder), name))

    def _group_by_end(self, length: int) -> dict[Parts, list[_Claim]]:
        claims_by_end = defaultdict(list)
        for parts, claim in self._paths:
            claims_by_end[parts[-length:]].append(claim)
        return claims_by_end

    def _is_inside(self, claim: _Claim) -> bool:
        url = claim.url or claim.video.url
        return bool(url) and self._resolve(url)[: len(self._folder)] == self._folder

    def _find_by_path(self, cell: str) -> list[_Claim]:
        """Return the videos at an absolute path, or at a path from the table's folder."""
        path = cell if "://" in cell else cell.replace("\\", "/")
        claims = self._by_path.get(self._resolve(video_lists.locate_entry(self._file, path)))
        if not claims and path.startswith("../"):
            claims = self._by_path.get(self._resolve(os.path.abspath(path)))
        return _compare_suffixes(cell, claims or [])

    def _find_by_end(self, cell: str) -> list[_Claim]:
        parts = _split_path(cell)
        return _compare_suffixes(cell, self._index_ends(len(parts)).get(parts, []) if parts else [])

    def _find_by_name(self, cell: str) -> list[_Claim]:
        """Return the videos that are called like a cell, or, without a path, like its end."""
        parts = _split_path(cell)
        for length in range(len(parts), 0, -1):
            claims = []
            for video in self._by_name.get(clean_name("-".join(parts[-length:])), ()):
                if not video.url:
                    claims.append(_Claim(video, "", 0 if length == len(parts) else length))
                elif len(parts) == 1:
                    claims.append(_Claim(video, ""))
            if claims:
                return [c for c in claims if c.video.name == clean_name(cell)] or claims
        return []

    def _find_foreign(self, cell: str) -> list[_Claim]:
        """Return the videos whose paths have the longest common end with one of another machine.

        `day1/a` is not `day2/a` if the videos have a folder day1, or the table has a folder day2.
        """
        parts = _split_path(cell)
        for length in range(len(parts), 0, -1):
            if found := self._index_ends(length).get(parts[-length:]):
                break
        else:
            return []
        claims = []
        depth = length + 1
        for claim in _compare_suffixes(cell, found):
            own_parts = _split_path(claim.url)
            is_other_folder = min(len(parts), len(own_parts)) >= depth and (
                parts[-depth] in self._list_video_folders(depth)
                or own_parts[-depth] in self._list_cell_folders(depth)
            )
            if not is_other_folder:
                claims.append(claim._replace(shared_parts=length))
        return claims

    def _drop_neighbours(
        self, exact: Mapping[str, list[_Claim]], others: Mapping[str, list[_Claim]]
    ) -> dict[str, list[_Claim]]:
        """Leave out the videos of folders that are built like the table's, as `train` and `test`.

        Such a folder lies beside the table's folder. It has a table of the same name, or its videos
        in the same subfolder.
        """
        depth = len(self._folder)
        subfolders = {
            self._resolve(claim.url)[depth:-1]
            for claims in (*exact.values(), *others.values())
            for claim in claims
            if claim.url and self._is_inside(claim)
        }

        @cache
        def has_own_table(sibling: str) -> bool:
            folder, name = os.path.split(os.path.abspath(self._file))
            return os.path.isfile(os.path.join(self._resolve_folder(folder), "..", sibling, name))

        def is_neighbour(cell: str, claim: _Claim) -> bool:
            parts = self._resolve(claim.url or claim.video.url) if claim.video.url else ()
            if len(parts) <= depth or parts[:depth] == self._folder or _is_own_name(claim):
                return False
            is_spelled_out = len(_split_path(cell)) > len(parts) - depth
            if parts[: depth - 1] != self._folder[:-1] or is_spelled_out:
                return False
            return parts[depth:-1] in subfolders or has_own_table(parts[depth - 1])

        return {
            cell: [claim for claim in claims if not is_neighbour(cell, claim)]
            for cell, claims in others.items()
        }


def _split_path(path: str) -> Parts:
    if "://" in path:
        path = str(locations.to_path(path))
    parts = _strip_suffix(make_name_key(path).replace("\\", "/").rstrip("/")).split("/")
    return tuple(part for part in parts if part not in ("", "."))


def derive_name(cell: str) -> str:
    """Return the name of the video that a cell would fit best: `day1-cat` for `day1/cat.mp4`."""
    return clean_name("-".join(_split_path(cell)))


def get_stem(path: str) -> str:
    """Return the name of the file or folder that a cell, path or URL names, without a suffix."""
    return "".join(_split_path(path)[-1:])


def _strip_suffix(path: str) -> str:
    stem, suffix = os.path.splitext(path)
    return stem if suffix.lower() in _SUFFIXES else path


def is_absolute(cell: str) -> bool:
    return bool(_ABSOLUTE.match(cell.replace("\\", "/")))


def _is_on_this_machine(cell: str, has_exact_absolute: bool) -> bool:
    return os.path.exists(cell) or (has_exact_absolute and os.path.isdir(os.path.dirname(cell)))


def _describe_spelling(cell: str) -> tuple[bool, ...]:
    return is_absolute(cell), len(_split_path(cell)) > 1, _strip_suffix(cell) != cell


def _is_own_name(claim: _Claim) -> bool:
    """Return whether a claim is by a name that no file has had, such as `day1-cat`."""
    name, url, *_ = claim.video
    if claim.url or not url:
        return not claim.url
    return _strip_suffix(name) != get_stem(url)


def _compare_suffixes(cell: str, claims: Sequence[_Claim]) -> list[_Claim]:
    """Return the claims with the suffix of the cell. If there are none, any suffix fits loosely."""
    if _strip_suffix(cell) == cell:
        return list(claims)
    suffix = PurePosixPath(cell).suffix
    same = [claim for claim in claims if locations.to_path(claim.url).suffix == suffix]
    return same or [claim._replace(shared_parts=1) for claim in claims]


def _merge_claims(claims: Iterable[_Claim]) -> list[_Claim]:
    """Return the strongest claim of each video."""
    by_video: dict[VideoPlace, _Claim] = {}
    for claim in sorted(claims, key=lambda claim: not claim.is_preferred):
        by_video.setdefault(claim.video, claim)
    return list(by_video.values())


def _drop_shorter_ends(claims_by_cell: Mapping[str, list[_Claim]]) -> dict[str, list[_Claim]]:
    """Of `day1/a.mp4` and `day2/a.mp4`, at most one is the only `a.mp4` of this machine."""
    lengths: dict[tuple[VideoPlace, str], Counter[int]] = defaultdict(Counter)
    for claims in claims_by_cell.values():
        for claim in claims:
            lengths[claim.video, claim.url][claim.shared_parts] += 1

    def is_longest(claim: _Claim) -> bool:
        counts = lengths[claim.video, claim.url]
        return claim.shared_parts == max(counts) and counts[claim.shared_parts] == 1

    return {
        cell: [claim for claim in claims if not claim.shared_parts or is_longest(claim)]
        for cell, claims in claims_by_cell.items()
    }
