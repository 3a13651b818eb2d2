"""Decide which video a row of a table, or a folder of masks, was written for.

A row or mask belongs to that video whatever its file is called now, and to no other video if that
one is absent. `find_owners` decides this for the tables of attributes and of segments.
`list_free_paths` tells under which former paths a video may still have masks and maps.

A *claim* is one way in which a cell may mean a video. `_Table` lists the claims of each cell, and
`find_owners` chooses among them.
"""

import os
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import PurePosixPath
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations, video_lists
from vsodpipe.datasets.discovery.recognition import clean_name, undo_vacating, vacate_path
from vsodpipe.io.images import IMAGE_SUFFIXES, VIDEO_SUFFIXES
from vsodpipe.io.text import make_name_key
from vsodpipe.redaction import redact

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
    former_urls: tuple[str, ...] = ()
    """Where earlier commands have found it, the oldest first; see `give_up_paths`."""
    is_gone: bool = False
    """Whether its file was deleted."""
    contents: tuple[str, ...] = ()
    """Hashes of its frames. Two videos that share one of them are versions of the same video."""


class Owner(NamedTuple):
    """What a cell means."""

    videos: list[VideoPlace]
    """One video; none if it is absent; several if nothing decides between them."""
    is_assumed: bool = False
    """Whether only the end of the cell fits the video."""
    is_former: bool = False
    """Whether the video is no longer where the cell says."""
    rivals: Sequence[VideoPlace] = ()
    """The other videos that the cell may mean now."""


class _Claim(NamedTuple):
    video: VideoPlace
    url: str
    """The present or former path that fits the cell; empty if the video's name fits."""
    is_current: bool
    """False for a former path, and for a deleted file."""
    shared_parts: int = 0
    """If the cell is a path that the video does not have: the length of their common end."""
    is_preferred: bool = False
    """Whether the table's folder speaks for this video."""
    is_given_up: bool = False
    """Whether another video has had the path since."""


def list_free_paths(video: VideoPlace) -> list[str]:
    """Return the former paths under which a video may have masks and maps, the latest first."""
    return [path for path in reversed(_list_former_paths(video)) if undo_vacating(path) == path]


def is_deleted(video: VideoPlace) -> bool:
    """Return whether the file of a video is gone, but not its folder, as with an unmounted disk."""
    return video.is_gone and os.path.isdir(os.path.dirname(undo_vacating(video.url)))


def move_place(video: VideoPlace, url: str, is_gone: bool = False) -> VideoPlace:
    """Return the place of a video that is at `url` now."""
    paths = dict.fromkeys(map(redact, (*_list_former_paths(video), video.url)))
    former_urls = tuple(path for path in paths if path != redact(url))
    return video._replace(url=url, former_urls=former_urls, is_gone=is_gone)


def give_up_paths(former_urls: Sequence[str], taken_urls: Container[str]) -> tuple[str, ...]:
    """Mark those former paths that other videos have taken, which are never free again."""
    return tuple(vacate_path(url) if url in taken_urls else url for url in former_urls)


def _list_former_paths(video: VideoPlace) -> Sequence[str]:
    """Earlier releases recorded no former paths, so that only the name tells of a renamed file."""
    if video.former_urls or not video.url or not is_renamed(video.name, video.url):
        return video.former_urls
    path = locations.to_path(video.url)
    suffix = path.suffix if locations.is_video_file(video.url) else ""
    old_name = video.name.removeprefix(f"{path.parent.name}-").removesuffix(suffix)
    return [f"{locations.get_folder(video.url)}/{old_name}{suffix}"]


def is_renamed(name: str, url: str) -> bool:
    """Return whether the file at `url` is called otherwise than when the video got its `name`."""
    *folders, stem = _split_path(url) or ("",)
    if f"-{clean_name(stem)}-" in f"-{_strip_suffix(name)}-":  # as in `day1-cat` and `clips-cat-2`
        return False
    is_named_by_folder = bool(folders) and f"-{name}".endswith(f"-{clean_name(folders[-1])}")
    return not (is_named_by_folder or locations.is_image_file(url))


def find_owners(
    table: str,
    cells: Iterable[str],
    videos: Sequence[VideoPlace],
    is_written_for: Callable[[str, VideoPlace], bool] = lambda cell, video: False,
    settled: Iterable[VideoPlace] = (),
) -> dict[str, Owner]:
    """Return the video of each of the `cells` of a table.

    If a cell may mean several videos, those that have a row under their present path drop out.
    Among the others, a row stays with its video while it is unchanged. Else the present paths
    decide, and last the former ones. If that leaves several, those with another row drop out.

    Args:
        table: The path or URL of the table.
        cells: The cells that name videos.
        videos: All videos that the table may speak of, the oldest first.
        is_written_for: Whether an earlier command has given the row of a cell, as it is now, to a
            video.
        settled: The videos that have a row under their present path in another table.
    """
    successors = _find_successors(videos)
    claims_by_cell = _Table(table, cells, [*videos, *successors]).list_claims()
    cell_by_video = dict.fromkeys(settled, "")
    """The videos that have a row under their present path."""
    owners = {}
    open_cells: dict[VideoPlace, list[str]] = defaultdict(list)
    pending = []
    for cell, claims in claims_by_cell.items():
        if len(claims) == 1 and claims[0].is_current and not _is_loose(claims[0]):
            owners[cell] = Owner([claims[0].video])
            cell_by_video[claims[0].video] = cell
            continue
        pending.append(cell)
        for claim in claims:
            open_cells[claim.video].append(cell)

    def is_new(cell: str) -> bool:
        return not any(is_written_for(cell, claim.video) for claim in claims_by_cell[cell])

    pending.sort(key=is_new)  # so that an edited row takes no video from an unchanged one
    for cell in pending:  # a video that gets its row frees its other rows, which are appended
        claims = claims_by_cell[cell]
        free_claims = [claim for claim in claims if cell_by_video.get(claim.video, cell) == cell]
        chosen = _choose_claims(cell, free_claims, is_written_for)
        owners[cell] = Owner(
            [claim.video for claim in chosen],
            any(claim.shared_parts for claim in chosen),
            not any(claim.is_current for claim in chosen),
            [claim.video for claim in claims if claim not in chosen],
        )
        if len(chosen) == 1 and chosen[0].is_current and chosen[0].video not in cell_by_video:
            cell_by_video[chosen[0].video] = cell
            pending += open_cells[chosen[0].video]
    with_row = {owner.videos[0] for owner in owners.values() if len(owner.videos) == 1}
    for cell, owner in owners.items():
        candidates = [video for video in owner.videos if video not in with_row] or owner.videos
        is_absent = all(video in successors for video in candidates)
        owners[cell] = owner._replace(videos=[] if is_absent else candidates)
    return owners


def _find_successors(videos: Sequence[VideoPlace]) -> dict[VideoPlace, None]:
    """Return the unlisted files that lie at the former paths of `videos`, as an ordered set."""
    urls = {video.url for video in videos}
    return dict.fromkeys(
        VideoPlace(get_stem(path), path)
        for video in videos
        for path in map(undo_vacating, video.former_urls)
        if path not in urls and os.path.exists(path) and not _seem_equal(path, video.url)
    )


def _seem_equal(path: str, other: str) -> bool:
    """Return whether two videos have the same size, or two folders the same names of files."""
    with suppress(OSError):
        if os.path.isdir(path):
            return set(os.listdir(path)) == set(os.listdir(other))
        return os.path.getsize(path) == os.path.getsize(other)
    return False


def _is_loose(claim: _Claim) -> bool:
    return bool(claim.shared_parts) or (not claim.url and bool(claim.video.url))


def _choose_claims(
    cell: str, claims: Sequence[_Claim], is_written_for: Callable[[str, VideoPlace], bool]
) -> Sequence[_Claim]:
    if len(claims) < 2:
        return claims
    if earlier := [claim for claim in claims if is_written_for(cell, claim.video)]:
        return [min(earlier, key=lambda c: (c.video.is_gone, not c.is_preferred, c.is_current))]
    preferred = [claim for claim in claims if claim.is_preferred] or claims
    current = [claim for claim in preferred if claim.is_current]
    return current or [claim for claim in preferred if not claim.is_given_up] or preferred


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
            self._by_name[_strip_suffix(clean_name(video.name))].append(video)
            for path in filter(None, (video.url, *reversed(_list_former_paths(video)))):
                url = undo_vacating(path)
                is_current = path == video.url and not video.is_gone
                claim = _Claim(video, url, is_current, is_given_up=url != path)
                self._paths.append((_split_path(url), claim))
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
                    claims.append(_Claim(video, "", True, 0 if length == len(parts) else length))
                elif len(parts) == 1:
                    has_name = clean_name(cell) == video.name
                    is_current = has_name or not is_renamed(video.name, video.url)
                    claims.append(_Claim(video, "", is_current and not video.is_gone))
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
    return _strip_suffix(name) != get_stem(url) and not is_renamed(name, url)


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
    for claim in sorted(claims, key=lambda claim: (not claim.is_preferred, not claim.is_current)):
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
