"""Keep each manifest and txt list that an update changes or drops, if the user may have edited it.

    with ManifestKeeper(out, reporter) as keeper:
        keeper.release_file(out / "mine.json", draft)

Users prune these files in an editor. A hidden file in their folder has the mark of each file as it
was written. One update puts all others into one folder, `.set-aside/files-DATE-N_FOLDER`.
"""

import json
import mmap
import os
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple, Self

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import DataError, counted, few, unwritable
from vsodpipe.io import sync
from vsodpipe.io.files import read_json, shorten_path, write_bytes
from vsodpipe.io.inventory import FileInventory, digest_files
from vsodpipe.io.set_aside import copy_aside, create_aside_folder, format_restoring_copy
from vsodpipe.manifest import ranges
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import name_option

MAX_POSITION = 20_000_000
"""Bounds the memory for a range that was mistyped; no store has more frames."""

Frames = Mapping[str, Collection[object]]
"""The name of each video -> its frames."""
Splits = defaultdict[str, set[str | None]]
"""The name of each video -> the splits that have a video of this name."""


class ManifestKeeper:
    """Sets the manifests of one folder aside. At the end of its `with` block, it tells the user."""

    def __init__(self, folder: Path, reporter: Reporter | None = None) -> None:
        self._folder = Path(os.path.abspath(folder))
        self._reporter = reporter or Reporter(quiet=True)
        self._aside: Path | None = None
        self._names_by_change: dict[str, list[str]] = defaultdict(list)
        self._has_pruned_frames = False
        self._can_restore = True
        self.unchanged_files: set[Path] = set()
        """The released files whose successor has the same content."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if not self._names_by_change:
            return
        changes = (f"{few(names)}: {change}" for change, names in self._names_by_change.items())
        sentences = [f"note: {'; '.join(changes)}."]
        if self._has_pruned_frames:
            sentences.append(f"To leave frames out, select the others with {name_option('where')}.")
        if self._aside is not None:
            aside = shorten_path(self._aside)
            sentences.append(f"The previous versions are in {aside}.")
            command = format_restoring_copy(aside, shorten_path(self._folder))
            if self._can_restore and command:
                sentences.append(f"To restore them: {command}")
        self._reporter.say(" ".join(sentences))

    def release_file(self, file: Path, successor: Path | None = None) -> None:
        """Make it safe to delete `file`, or to replace it with the finished file `successor`.

        Raises DataError or VsodpipeError if it cannot be set aside.
        """
        marks = self._read_marks()
        written = marks.pop(file.name, None)
        old_mark = _mark_file(file.name, file)
        new_mark = successor and _mark_file(file.name, successor)
        if old_mark == new_mark:
            self.unchanged_files.add(file)
        elif file.is_file():
            comparison = _compare_files(file, successor, is_edited=old_mark != written)
            if old_mark != written:
                self._copy_aside(file)
                # An edited file fits its data if the new file is the one that the user has edited.
                fits_data = written == new_mark and comparison.is_readable
                self._can_restore &= fits_data
                self._has_pruned_frames |= fits_data and comparison.has_new_frames
            else:
                self._can_restore = False  # the others would not fit this file
            if comparison.change:
                self._names_by_change[comparison.change].append(str(shorten_path(file)))
        if new_mark != written:
            marks |= {file.name: new_mark} if new_mark else {}
            write_bytes(self._folder / record_files.MANIFEST_MARKS, json.dumps(marks).encode())

    def _read_marks(self) -> dict[str, str]:
        """Return the mark of each file that was written. Without one, a file counts as edited."""
        with suppress(DataError, TypeError, ValueError):
            return dict(read_json(self._folder / record_files.MANIFEST_MARKS))
        return {}

    def _copy_aside(self, file: Path) -> None:
        try:
            self._aside = self._aside or create_aside_folder(self._folder / self._folder.name)
            copy = self._aside / file.name
            if not copy.exists():
                copy_aside(file, copy)
                sync.sync_paths([copy, self._aside])
        except OSError as error:
            raise unwritable(self._folder / record_files.SET_ASIDE, error) from error


def _mark_file(name: str, file: Path) -> str:
    """Return the mark of a file's content; empty if it cannot be read."""
    digests = digest_files({name: file})
    return FileInventory.take({}, digests).dump()


class _Comparison(NamedTuple):
    change: str
    """What the user has to know; empty if there is nothing."""
    is_readable: bool = False
    has_new_frames: bool = False


def _compare_files(file: Path, successor: Path | None, is_edited: bool) -> _Comparison:
    """Describe an update. Of a file that nobody has edited, only changed splits are told."""
    if successor is None or not (is_edited or file.suffix == ".json"):
        return _Comparison("deleted" if is_edited else "")
    old_splits: Splits = defaultdict(set)
    new_splits: Splits = defaultdict(set)
    if file.suffix == ".json":
        old = _read_manifest_frames(file, old_splits)
        new = _read_manifest_frames(successor, new_splits)
    else:
        old, new = _read_rows(file), _read_rows(successor)
    if not old:
        return _Comparison("replaced")
    added = _count_surplus(new, old) if is_edited else {}
    dropped = _count_surplus(old, new) if is_edited else {}
    changes = [
        f"{counted(sum(counts.values()), 'frame')} {verb} ({few(list(counts))})"
        for verb, counts in (("added", added), ("removed", dropped))
        if counts
    ]
    if moved := [v for v, splits in new_splits.items() if old_splits.get(v, splits) != splits]:
        changes.append(f"{counted(len(moved), 'video')} in another split ({few(moved)})")
    if is_edited and not changes:
        changes.append("the same frames, with other files or settings")
    return _Comparison(", ".join(changes), is_readable=True, has_new_frames=bool(added))


def _read_rows(file: Path) -> Frames:
    """Return the images of a txt list. Their videos are told by the paths."""
    images = defaultdict(list)
    with open(file, encoding="utf-8", errors="replace") as rows:
        for row in rows:
            if image := re.split("\t" if "\t" in row else " ", row.strip())[0]:
                images[_name_video(PurePosixPath(image))].append(image)
    return images


def _name_video(image: PurePosixPath) -> str:
    """Return `cat` for `cat/RGB/0.jpg`, `JPEGImages/cat/0.jpg` and `RGB/cat_0.jpg`."""
    if folders.guess_kind(Path(image.parent)) != "img":
        return image.parent.name
    return frame_names.parse_video_name(image.stem) or image.parent.parent.name


def _read_manifest_frames(file: Path, splits: Splits) -> Frames:
    """Return the frames of a manifest of any version; none if an edit has left no valid JSON.

    The splits of its videos are added to `splits`.
    """
    frames: dict[str, list[object]] = defaultdict(list)

    def collect_video(entry: dict[str, Any]) -> object:
        """Keep only the name of each frame, as whole frames would take gigabytes."""
        if "frames" in entry:
            frames[entry["name"]] += entry["frames"]
        elif "ranges" in entry:
            frames[entry["name"]] += ranges.parse_positions(entry["ranges"], MAX_POSITION)
        elif "videos" in entry:
            for video in entry["videos"]:
                splits[video].add(entry.get("split"))
        return entry.get("name")

    with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):
        json.loads(_read_json_text(file), object_hook=collect_video)
        return frames
    return {}


def _read_json_text(file: Path) -> str:
    """Return the text of a JSON file, without a second copy of it as bytes. Raises ValueError."""
    with open(file, "rb") as stream, mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return str(data, json.detect_encoding(data[:4]))


def _count_surplus(frames: Frames, others: Frames) -> dict[str, int]:
    """Return for each video the number of its `frames` that the `others` lack, unless it is 0."""
    counts = {
        str(video): (Counter(map(str, names)) - Counter(map(str, others.get(video, ())))).total()
        for video, names in frames.items()
    }
    return {video: count for video, count in counts.items() if count}
