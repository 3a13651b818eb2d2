"""Translate between the paths that a store records, and those of its sources on this machine.

A path inside the project is recorded relative to the store, as `../../clips/cat.mp4`, so a copy of
the project has its own sources. Earlier releases recorded `/old/project/clips/cat.mp4`. If the
project now has `clips/cat.mp4`, its old folder is inferred from that file.
"""

import os
import re
from collections.abc import Callable
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

from vsodpipe.io.files import locate_project
from vsodpipe.provenance.records.scanned import ScannedVideo, compress, decompress

PROBED_VIDEOS = 100
"""The paths of this many videos, and of as many labelled videos, are tried to detect a move."""
_UP = "../"


class Relocator:
    """Translates the paths of the store at `url`."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._is_remote = "://" in url
        self._store = Path(os.path.abspath(url))
        self._real_store = Path(os.path.realpath(url))
        self._project = None if self._is_remote else locate_project(self._store)
        self._project_prefix = os.path.join(self._project or "", "")
        self._prefixes: dict[int, str] = {}
        """The folder that some steps up from the store lead to, with a final slash."""
        self._old_prefix: str | None = None
        """The former project folder with a final slash; None until a move is detected."""
        self._probed_folders: set[str] = set()

    def locate(self, path: str) -> str:
        """Return the current location of a recorded `path`.

        Until a move is known, the first absolute path of each folder is used to look for one.
        """
        if path.startswith(_UP):
            return self._resolve(path)
        if self._project is None or path.startswith(self._project_prefix):
            return path
        folder = os.path.dirname(path)
        if self._old_prefix is None and folder not in self._probed_folders and os.path.isabs(path):
            self._probed_folders.add(folder)
            self._old_prefix = self._infer_old_prefix(Path(path), self._project)
        if self._old_prefix is not None and path.startswith(self._old_prefix):
            return self._project_prefix + path.removeprefix(self._old_prefix)
        return path

    def locate_argument(self, path: str) -> str:
        """Return the current location of a path that may be a glob or a `{video}` pattern."""
        if wildcard := re.search(r"[*?\[{]", path):
            # `clips/*.mp4` is not on the disk, so only its folder `clips` can reveal a move.
            base_folder = os.path.dirname(path[: wildcard.start()])
            self.locate(base_folder)  # sets `_old_prefix` if the folder has moved
        return self.locate(path)

    def locate_values(self, values: Any) -> Any:
        """Return JSON `values` with the current location of each path among them."""
        return _convert_texts(values, self.locate_argument)

    def locate_videos(self, videos: list[ScannedVideo]) -> list[ScannedVideo]:
        """Probe the first few `videos`, and return all videos with their current paths."""
        labelled = (video for video in videos if video.labels.files)
        for video in (*videos[:PROBED_VIDEOS], *islice(labelled, PROBED_VIDEOS)):
            _convert_paths(video, self.locate, self.locate_argument)  # may set `_old_prefix`
        return [_convert_paths(video, self.locate, self.locate_argument) for video in videos]

    def shorten_values(self, values: Any) -> Any:
        """Return JSON `values` to record, in which the paths inside the project are relative."""
        return _convert_texts(values, self._make_shortener())

    def shorten_videos(self, videos: list[ScannedVideo]) -> list[ScannedVideo]:
        """Do the same for the entries of the source list."""
        shorten = self._make_shortener()
        return [_convert_paths(video, shorten, shorten) for video in videos]

    def _make_shortener(self) -> Callable[[str], str]:
        project = None if self._is_remote else locate_project(self._real_store)
        if project is None or project == self._real_store:
            return str
        prefix = os.path.join(project, "")
        up = _UP * (len(self._real_store.parts) - len(project.parts))

        def shorten(path: str) -> str:
            return up + path[len(prefix) :] if (path + os.sep).startswith(prefix) else path

        return shorten

    def _resolve(self, path: str) -> str:
        steps = 1
        while path.startswith(_UP, steps * len(_UP)):
            steps += 1
        if steps not in self._prefixes:
            if self._is_remote:
                protocol, _, location = self._url.partition("?")[0].rstrip("/").partition("://")
                self._prefixes[steps] = f"{protocol}://{location.rsplit('/', steps)[0]}/"
            else:
                folder = os.path.normpath(self._real_store / (_UP * steps))
                self._prefixes[steps] = os.path.join(folder, "")
        rest = path[steps * len(_UP) :]
        return self._prefixes[steps] + rest if rest else os.path.dirname(self._prefixes[steps])

    def _infer_old_prefix(self, path: Path, project: Path) -> str | None:
        """Return the ancestor of `path` that was the project folder, with a final slash, or None.

        For `/old/project/clips/cat.mp4`, this tries `/old`, `/old/project` and so on, until the
        rest of the path exists in the current `project`.
        """
        for folder in reversed(path.parents[:-1]):
            if not os.path.exists(project / path.relative_to(folder)):
                continue
            # The name may match by chance, so require the original store, or a vanished file.
            was_copied = os.path.exists(folder / self._store.relative_to(project))
            was_moved = not os.path.exists(path)
            if was_copied or was_moved:
                return os.path.join(folder, "")
        return None


def _convert_texts(values: Any, convert: Callable[[str], str]) -> Any:
    """Return JSON `values` with each text and key converted."""
    if isinstance(values, str):
        return convert(values)
    if isinstance(values, dict):
        return {_convert_texts(k, convert): _convert_texts(v, convert) for k, v in values.items()}
    if isinstance(values, list | tuple):
        return [_convert_texts(value, convert) for value in values]
    return values


def _convert_paths(
    video: ScannedVideo, convert: Callable[[str], str], convert_pattern: Callable[[str], str]
) -> ScannedVideo:
    """Return `video` with all its paths converted."""

    def convert_files(text: str) -> str:
        files = decompress(text)
        converted = _convert_texts(files, convert)
        return text if converted == files else compress(converted)

    frames, labels = video.frames, video.labels
    if frames.files:
        frames = replace(frames, files=convert_files(frames.files))
    if labels.files:
        pattern = convert_pattern(labels.pattern)
        labels = replace(labels, files=convert_files(labels.files), pattern=pattern)
    if labels.convention:
        source = convert_pattern(labels.convention.source)
        labels = replace(labels, convention=replace(labels.convention, source=source))
    url, pattern = convert(video.url), video.pattern and convert_pattern(video.pattern)
    return replace(video, url=url, frames=frames, labels=labels, pattern=pattern)
