"""Keep the previous version of each manifest and txt list that an update changes or drops.

    with ManifestKeeper(out, reporter) as keeper:
        keeper.release_file(out / "mine.json", draft)

Users prune these files in an editor, so they are kept whoever wrote them. One update puts them into
one folder, `.set-aside/files-N_FOLDER` within the folder of the manifests.
"""

import filecmp
import json
import mmap
import os
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any, Self

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.errors import counted, few, unwritable
from vsodpipe.io import sync
from vsodpipe.io.files import shorten_path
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
        self._has_new_frames = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._aside is None or not self._names_by_change:
            return
        changes = (f"{few(names)}: {change}" for change, names in self._names_by_change.items())
        advice = ""
        if self._has_new_frames:
            advice = f"To leave frames out, select the others with {name_option('where')}. "
        folder = shorten_path(self._folder)
        aside = shorten_path(self._aside)
        self._reporter.say(
            f"note: {'; '.join(changes)}. {advice}The previous versions are in {aside}. To restore "
            f"them: {format_restoring_copy(aside, folder, replaces=True)}"
        )

    def release_file(self, file: Path, successor: Path | None = None) -> None:
        """Make it safe to delete `file`, or to replace it with the finished file `successor`.

        Raises DataError or VsodpipeError if it cannot be set aside.
        """
        if not file.is_file() or (successor and filecmp.cmp(file, successor, shallow=False)):
            return
        try:
            self._aside = self._aside or create_aside_folder(self._folder / self._folder.name)
            copy = self._aside / file.name
            if not copy.exists():
                copy_aside(file, copy)
                sync.sync_paths([copy, self._aside])
        except OSError as error:
            raise unwritable(self._folder / record_files.SET_ASIDE, error) from error
        change = self._describe_change(file, successor) if successor else "deleted"
        self._names_by_change[change].append(str(shorten_path(file)))

    def _describe_change(self, file: Path, successor: Path) -> str:
        old_splits: Splits = defaultdict(set)
        new_splits: Splits = defaultdict(set)
        if file.suffix == ".json":
            old = _read_manifest_frames(file, old_splits)
            new = _read_manifest_frames(successor, new_splits)
        else:
            old, new = _read_rows(file), _read_rows(successor)
        if not old:
            return "replaced"
        added, dropped = _count_surplus(new, old), _count_surplus(old, new)
        self._has_new_frames |= bool(added)
        changes = [
            f"{counted(sum(counts.values()), 'frame')} {verb} ({few(list(counts))})"
            for verb, counts in (("added", added), ("removed", dropped))
            if counts
        ]
        if moved := [v for v, splits in new_splits.items() if old_splits.get(v, splits) != splits]:
            changes.append(f"{counted(len(moved), 'video')} in another split ({few(moved)})")
        return ", ".join(changes) or "the same frames, with other files or settings"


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
