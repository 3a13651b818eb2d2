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
from pathlib import Path, PurePosixPath

from vsodpipe.datasets import card, catalogue, folders, frame_names
from vsodpipe.errors import DataError, use_slashes
from vsodpipe.flows import vector_files
from vsodpipe.io import images, text
from vsodpipe.manifest.build import DatasetFiles, Files, entry, group_in, with_published_flow
from vsodpipe.manifest.schema import KINDS, MAX_BYTES, Manifest, shown, valid
from vsodpipe.manifest.txt_paths import PathResolver
from vsodpipe.runtime.progress import Reporter

UNKNOWN_METADATA = {"engine": {"engine": "unknown"}, "fingerprint": "published-txt"}
"""The metadata of flow without a flow.json."""
Row = tuple[str, ...]
"""The absolute paths of a frame in the order of `KINDS`, with slashes; empty if missing."""

_FILE_CELL = re.compile(r".*\.\w+|-")
"""A cell that names a file, or `-` for none."""


def read_txt_manifest(
    file: Path, root: Path | None, data: Path | None, masks_as: str | None, reporter: Reporter
) -> Manifest:
    """Return a manifest of the dataset in a list; its root is the common folder of all files.

    Relative paths start from `root`, or else from the folder of the list, a folder above it or the
    working folder, whichever has the first frame. The dataset is named after the list. Cards,
    including those of the data root `data`, are used if the name matches. Videos are named as in
    our layouts, or else by the third part of the path from the end, as in IANet. Frames are sorted
    naturally. Raises DataError for invalid rows and missing files.
    """
    roots = [root] if root is not None else [*Path(os.path.abspath(file)).parents, Path.cwd()]
    rows = read_rows(file, roots, lambda words: reporter.say(f"note: {words}"))
    base = _find_common_folder(file, rows)
    cards = card.load_cards(data)
    stem = file.stem
    official = {
        c.get_dataset_name(s).lower(): (c.get_dataset_name(s), c)
        for c in cards.values()
        for s in c.splits
    }
    name, owner = official.get(stem.lower(), (stem, None))
    videos: dict[str, list[Row]] = {}
    for row in rows:
        is_still = owner is not None and owner.kind == "image"
        video = PurePosixPath(row[0]).stem if is_still else _infer_video_name(row[0], name)
        videos.setdefault(video, []).append(row)
    for video, part in videos.items():
        frame_folders = {os.path.dirname(row[0]) for row in part}
        if len(frame_folders) > 1:
            both = " and ".join(sorted(frame_folders))
            raise DataError(f"{file}: two videos are called {video}: {both}. Use two lists.")
    files = {video: index_files(file, part, base) for video, part in videos.items()}
    with valid(str(file), "Correct its rows."):
        dataset = DatasetFiles(name, files, listed=True)
        dataset = with_published_flow(dataset, Path(base), UNKNOWN_METADATA, reporter)
        split = entry(dataset, Path(base), cards, reporter, masks_as)
        return Manifest(name=group_in(cards, name)[0], root=base, datasets=(split,))


def _find_common_folder(file: Path, rows: Sequence[Row]) -> str:
    """Return the deepest folder that has all files. Raises DataError if there is none."""
    try:
        common = os.path.commonpath({os.path.dirname(path) for row in rows for path in row if path})
    except ValueError as error:
        raise DataError(f"{file}: its files are on several drives. Move them to one.") from error
    return use_slashes(common)


_VIDEO_PATTERNS = [
    re.compile(f"/{layout.img}/[^/]+$".replace("{video}", "([^/]+)"))
    for layout in catalogue.LAYOUTS
]


def _infer_video_name(img: str, dataset: str) -> str:
    """Return the name of the video that a frame belongs to."""
    matches = (match[1] for pattern in _VIDEO_PATTERNS if (match := pattern.search(img)))
    # JPEGImages/480p/00000.jpg has no video name
    name = next((v for v in matches if f"JPEGImages/{v}" not in catalogue.RESOLUTIONS), None)
    if name is None:
        parts = PurePosixPath(img).parts
        # frames/VIDEO/00000.jpg, not VIDEO/frames/00000.jpg
        is_parent_folder = len(parts) <= 3 or folders.KIND_OF.get(parts[-3].lower()) == "img"
        name = parts[max(0, len(parts) - 2)] if is_parent_folder else parts[-3]
    if name.lower() == dataset.lower():  # a flat tree, NAME/RGB/bear_00000.jpg
        match = re.fullmatch(r"(.+?)[_-]?\d+", PurePosixPath(img).stem)
        return match[1] if match else name
    return name


def index_files(file: Path, rows: Sequence[Row], base: str) -> Files:
    """Return the files of a video by frame, sorted by number, or by name without numbers."""
    by_name = {PurePosixPath(row[0]).stem: row for row in rows}
    if len(by_name) < len(rows):
        ((name, count),) = Counter(PurePosixPath(row[0]).stem for row in rows).most_common(1)
        raise DataError(f"{file}: name {name!r} appears {count} times in a video. Fix its rows.")
    names = list(frame_names.parse_frame_numbers(by_name))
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
    lines = list(text.split_rows(text.read_text(file, MAX_BYTES, file_names=True)))
    if not lines:
        raise DataError(f"{file}: has no rows. Write it with vsodpipe manifest.")
    first_number, first_line = lines[0]
    _, last_line = lines[-1]
    separator = _detect_separator(last_line)
    columns = _parse_header(_split_cells(first_line, separator), _split_cells(last_line, separator))
    if columns:
        del lines[0]
        say(f"{file}: row {first_number} names the columns: {', '.join(filter(None, columns))}")
    rows: list[Row] = []
    resolver = None
    for number, line in lines:
        cells = _split_cells(line, separator)
        columns = columns or _infer_columns(cells, file, say)
        paths = dict(zip(columns, cells, strict=False))
        if not 2 <= len(cells) <= len(columns) or not _FILE_CELL.fullmatch(paths.get("img", "")):
            raise DataError(
                f"{file}: row {number}: expected `img gt [flow]`, got {shown(line)}. "
                "Separate paths that contain spaces with tabs."
            )
        if os.path.splitext(paths.get("flow", ""))[1].lower() in vector_files.VECTOR_FORMATS:
            raise DataError(
                f"{file}: row {number}: expected a flow image, got "
                f"{shown(paths['flow'])}. Put it into the data root as DATASET/VIDEO/FLOW, where "
                "vsodpipe manifest converts it."
            )
        if any("://" in path for path in cells):
            raise DataError(
                f"{file}: row {number}: expected file paths, got {shown(line)}. "
                "Download the files, or use a JSON manifest whose root is a URL."
            )
        resolver = resolver or PathResolver(file, paths["img"], roots, say)
        rows.append(tuple(resolver.find(paths.get(kind, ""), number) for kind in KINDS))
    return rows


def _detect_separator(line: str) -> str:
    """Return the separator that splits `line` into the most file names."""

    def count_files(separator: str) -> int:
        return sum(bool(_FILE_CELL.fullmatch(cell)) for cell in text.split_cells(line, separator))

    return max("\t;, ", key=count_files)


def _split_cells(line: str, separator: str) -> list[str]:
    return ["" if cell == "-" else cell for cell in text.split_cells(line, separator)]


def _parse_header(cells: Sequence[str], sample: Sequence[str]) -> list[str]:
    """Return the kind of each column if the first row names them, else nothing.

    Columns without files in the row `sample` have no kind.
    """
    if any("/" in cell or "\\" in cell or os.path.splitext(cell)[1] for cell in cells):
        return []
    words = [re.sub(r"_?(path|file|name)s?$", "", cell.lower()) for cell in cells]
    kinds = [
        folders.KIND_OF.get(word, "") if not cell or _FILE_CELL.fullmatch(cell) else ""
        for word, cell in zip(words, sample, strict=False)
    ]
    return kinds if "img" in kinds else []


def _infer_columns(cells: Sequence[str], file: Path, say: Callable[[str], None]) -> list[str]:
    """Return the kinds of the columns: img, gt and flow, unless their folders say otherwise."""
    default_order = ["img", "gt", "flow"]
    parents = [cell.lower().replace("\\", "/").split("/")[-2::-1] for cell in cells]
    kinds = [next(filter(None, map(folders.KIND_OF.get, names)), "") for names in parents]
    unclear = "img" not in kinds or "" in kinds or len({*kinds}) < len(kinds)
    if unclear or kinds == default_order[: len(kinds)]:
        return default_order
    say(f"{file}: by the names of the folders, its columns are {', '.join(kinds)}")
    return kinds
