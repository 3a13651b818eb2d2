"""Read lists with the files of a frame in each row, from vsodpipe, other code and spreadsheets.

    JPEGImages/bear/00000.jpg Annotations/bear/00000.png -

Cells are separated by blanks, tabs, commas or semicolons and may be in quotes; `-` means no file.
Empty rows and rows starting with `#` are ignored. The first row may name the columns. Paths may be
of Windows or of another computer, if their last parts fit the files here.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Sequence
from functools import cache, lru_cache
from pathlib import Path, PurePosixPath

from vsodpipe.datasets import card, catalogue, folders, frame_names
from vsodpipe.errors import DataError, shell
from vsodpipe.flows import others as flow_others
from vsodpipe.io import images, text
from vsodpipe.manifest.build import DatasetFiles, Files, entry, group_in, with_published_flow
from vsodpipe.manifest.schema import KINDS, MAX_BYTES, Manifest, shown, valid
from vsodpipe.runtime.progress import Reporter

UNKNOWN = {"engine": {"engine": "unknown"}, "fingerprint": "published-txt"}
"""The record for flow without a flow.json."""
Row = tuple[str, ...]
"""The absolute paths of a frame in the order of `KINDS`; empty if missing."""

_BYTES = re.compile("[\ud800-\udfff]")
"""Bytes of a name that is not UTF-8."""
_FILE = re.compile(r".*\.\w+|-")
_SHORTEST = 3
"""Parts of a path from another computer that must exist here: VIDEO/FOLDER/FRAME."""


def manifest_of(
    file: Path, root: Path | None, data: Path | None, masks_as: str | None, reporter: Reporter
) -> Manifest:
    """Return a manifest of the data set in a list; its root is the common folder of all files.

    Relative paths start from `root`, or else from the folder of the list, a folder above it or the
    working folder, whichever has the first frame. The data set is named after the list. Cards,
    including those of the data root `data`, are used if the name matches. Videos are named as in
    our layouts, or else by the third part of the path from the end, as in IANet. Frames are sorted
    naturally. Raises DataError for invalid rows and missing files.
    """
    roots = [root] if root is not None else [*Path(os.path.abspath(file)).parents, Path.cwd()]
    rows = read_rows(file, roots, lambda words: reporter.say(f"note: {words}"))
    base = os.path.commonpath({os.path.dirname(path) for row in rows for path in row if path})
    cards, stem = card.cards(data), file.stem
    official = {c.dataset(s).lower(): (c.dataset(s), c) for c in cards.values() for s in c.splits}
    name, owner = official.get(stem.lower(), (stem, None))
    videos: dict[str, list[Row]] = {}
    for row in rows:
        is_still = owner is not None and owner.kind == "image"
        video = PurePosixPath(row[0]).stem if is_still else _video(row[0], name)
        videos.setdefault(video, []).append(row)
    for video, part in videos.items():
        if len(places := {os.path.dirname(row[0]) for row in part}) > 1:
            both = " and ".join(sorted(places))
            raise DataError(f"{file}: two videos are called {video}: {both}. Use two lists.")
    files = {video: files_of(file, part, base) for video, part in videos.items()}
    with valid(str(file), "Correct its rows."):
        dataset = DatasetFiles(name, files, listed=True)
        dataset = with_published_flow(dataset, Path(base), UNKNOWN, reporter)
        split = entry(dataset, Path(base), cards, reporter, masks_as)
        return Manifest(name=group_in(cards, name)[0], root=base, datasets=(split,))


_PATTERNS = [
    re.compile(f"/{layout.img}/[^/]+$".replace("{video}", "([^/]+)"))
    for layout in catalogue.LAYOUTS
]


def _video(img: str, dataset: str) -> str:
    """Return the name of the video that a frame belongs to."""
    matches = (match[1] for pattern in _PATTERNS if (match := pattern.search(img)))
    # JPEGImages/480p/00000.jpg has no video name
    name = next((v for v in matches if f"JPEGImages/{v}" not in catalogue.RESOLUTIONS), None)
    if name is None:
        parts = PurePosixPath(img).parts
        inner = (
            len(parts) <= 3 or folders.KIND_OF.get(parts[-3].lower()) == "img"
        )  # frames/VIDEO/00000.jpg
        name = parts[max(0, len(parts) - 2)] if inner else parts[-3]
    if name.lower() == dataset.lower():  # a flat tree, NAME/RGB/bear_00000.jpg
        match = re.fullmatch(r"(.+?)[_-]?\d+", PurePosixPath(img).stem)
        return match[1] if match else name
    return name


def files_of(file: Path, rows: Sequence[Row], base: str) -> Files:
    """Return the files of a video by frame, sorted by number, or by name without numbers."""
    by_name = {PurePosixPath(row[0]).stem: row for row in rows}
    if len(by_name) < len(rows):
        ((name, count),) = Counter(PurePosixPath(row[0]).stem for row in rows).most_common(1)
        raise DataError(f"{file}: name {name!r} appears {count} times in a video. Fix its rows.")
    names = list(frame_names.numbers(by_name))
    if len(names) < len(by_name):
        names = sorted(by_name, key=images.natural_key)
    start = f"{base.rstrip('/')}/"
    return {
        kind: {name: by_name[name][i].removeprefix(start) for name in names if by_name[name][i]}
        for i, kind in enumerate(KINDS)
    }


def read_rows(file: Path, roots: Sequence[Path], say: Callable[[str], None]) -> list[Row]:
    """Return the rows of `file`; relative paths start from the first of `roots` that has one.

    Reports to `say` what was assumed. Raises DataError for invalid rows and missing files.
    """
    lines = list(text.rows(text.read_text(file, MAX_BYTES, file_names=True)))
    if not lines:
        raise DataError(f"{file}: has no rows. Write it with vsodpipe manifest.")
    last = lines[-1][1]
    separator = max(  # the one that leaves the most files in the cells
        "\t;, ", key=lambda mark: len([*filter(_FILE.fullmatch, text.cells(last, mark))])
    )
    columns = _title(*(_cells(lines[i][1], separator) for i in (0, -1)))
    if columns:
        say(f"{file}: row {lines.pop(0)[0]} names the columns: {', '.join(filter(None, columns))}")
    rows: list[Row] = []
    finder = None
    for number, line in lines:
        cells = _cells(line, separator)
        columns = columns or _order(cells, file, say)
        paths = dict(zip(columns, cells, strict=False))
        if not 2 <= len(cells) <= len(columns) or not _FILE.fullmatch(paths.get("img", "")):
            raise DataError(
                f"{file}: row {number}: expected `img gt [flow]`, got {shown(line)}. "
                "Separate paths that contain spaces with tabs."
            )
        if os.path.splitext(paths.get("flow", ""))[1].lower() in flow_others.VECTORS:
            raise DataError(
                f"{file}: row {number}: expected a colour picture of flow, got "
                f"{shown(paths['flow'])}. Put it into the data root as DATASET/VIDEO/FLOW, where "
                "vsodpipe manifest converts it."
            )
        if any("://" in path for path in cells):
            raise DataError(f"{file}: row {number}: expected file paths, got {shown(line)}.")
        finder = finder or _Finder(file, paths["img"], roots, say)
        rows.append(tuple(finder.find(paths.get(kind, ""), number) for kind in KINDS))
    return rows


def _cells(line: str, separator: str) -> list[str]:
    return ["" if cell == "-" else cell for cell in text.cells(line, separator)]


def _title(cells: Sequence[str], sample: Sequence[str]) -> list[str]:
    """Return the kind of each column if the first row names them, else nothing.

    Columns without files in the row `sample` have no kind.
    """
    if any("/" in cell or "\\" in cell or os.path.splitext(cell)[1] for cell in cells):
        return []
    words = [re.sub(r"_?(path|file|name)s?$", "", cell.lower()) for cell in cells]
    kinds = [
        folders.KIND_OF.get(word, "") if not cell or _FILE.fullmatch(cell) else ""
        for word, cell in zip(words, sample, strict=False)
    ]
    return kinds if "img" in kinds else []


def _order(cells: Sequence[str], file: Path, say: Callable[[str], None]) -> list[str]:
    """Return the kinds of the columns: img, gt and flow, unless their folders say otherwise."""
    usual = ["img", "gt", "flow"]
    parents = [cell.lower().replace("\\", "/").split("/")[-2::-1] for cell in cells]
    kinds = [next(filter(None, map(folders.KIND_OF.get, names)), "") for names in parents]
    unclear = "img" not in kinds or "" in kinds or len({*kinds}) < len(kinds)
    if unclear or kinds == usual[: len(kinds)]:
        return usual
    say(f"{file}: by the names of the folders, its columns are {', '.join(kinds)}")
    return kinds


class _Finder:
    """Finds the files of a list on this disk, beginning with the frame of its first row."""

    def __init__(
        self, file: Path, first: str, roots: Sequence[Path], say: Callable[[str], None]
    ) -> None:
        self.file = file
        self.say: Callable[[str], None] | None = say
        self.names = lru_cache(maxsize=64)(_names)
        self.folder = cache(self._folder)
        for spelling in dict.fromkeys((first, _local(first))):
            parts = spelling.lstrip("/").split("/")
            tails = ["/".join(parts[i:]) for i in range(max(1, len(parts) - _SHORTEST + 1))]
            for tail in dict.fromkeys((spelling, *tails)):
                for root in map(os.path.abspath, roots):
                    if os.path.isfile(self.on_disk(os.path.join(root, tail)) or ""):
                        self.start, self.is_local = root, spelling == first
                        self.cut = spelling.removesuffix(tail)
                        return
        raise _missing(file, first, roots)

    def find(self, path: str, number: int) -> str:
        """Return the absolute path of a file as this disk spells it; empty for no file."""
        if not path:
            return ""
        local = path if self.is_local else _local(path)
        expected = os.path.normpath(os.path.join(self.start, local.removeprefix(self.cut)))
        if (spelling := self.on_disk(expected)) is None:
            if _BYTES.search(path):
                raise text.unreadable(self.file, number)
            raise DataError(f"{self.file}: row {number}: {shown(path)} not found. Restore it.")
        if self.say and (self.cut or local != path or spelling != expected):
            self.say(f"{self.file}: {shown(path)} is read as {spelling}, and others likewise")
            self.say = None
        return spelling

    def on_disk(self, path: str) -> str | None:
        """Return the spelling of an absolute path on this disk, whatever its accents and case."""
        parent, name = os.path.split(os.path.normpath(path))
        folder = self.folder(parent)
        names = self.names(folder) if folder else {}
        entry = names.get(name) or names.get(text.name_key(name).casefold())
        return os.path.join(folder or "", entry) if entry else None

    def _folder(self, path: str) -> str | None:
        return path if os.path.isdir(path) or path == "/" else self.on_disk(path)


def _names(folder: str) -> dict[str, str]:
    """Return the entries of a folder by their names, and by these without case if only one fits."""
    try:
        entries = os.listdir(folder)
    except OSError:
        return {}
    keys = [text.name_key(name).casefold() for name in entries]
    often = Counter(keys)
    by_key = {key: name for key, name in zip(keys, entries, strict=True) if often[key] == 1}
    return by_key | {name: name for name in entries}


def _local(path: str) -> str:
    """Return a path with `~`, `$VAR`, backslashes or a drive letter as this computer writes it."""
    path = os.path.expanduser(os.path.expandvars(path)).replace("\\", "/")
    return re.sub(r"^[A-Za-z]:/*", "/", path)


def _missing(file: Path, first: str, roots: Sequence[Path]) -> DataError:
    if _BYTES.search(first):
        return text.unreadable(file, 1)
    cause = ""
    if variable := re.search(r"\$\w+|\$\{\w+\}|%\w+%", _local(first)):
        cause = f" {variable[0]} is not set here."
    elif first.startswith("~"):
        cause = f" ~ is the home folder {os.path.expanduser('~')}."
    elif "\\" in first:
        cause = " It is a path of Windows."
    where = f"{roots[0]}, every folder above it and {roots[-1]}" if roots[1:] else roots[0]
    return DataError(
        f"{file}: first frame {shown(first)} not found (looked in {where}).{cause} Name the folder "
        f"that the paths are relative to: {shell('vsodpipe', 'manifest', file, '--root', 'FOLDER')}"
    )
