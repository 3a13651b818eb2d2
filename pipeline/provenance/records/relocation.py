"""Finding the sources of a store after its project was copied, renamed or moved.

A store records absolute paths. The project is the working directory.
"""

import os
import re
from collections.abc import Iterable
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

from vsodpipe.provenance.records.scanned import ScannedVideo, compress, decompress

PROBED_VIDEOS = 100
"""Videos with labels, and without, whose paths tell whether the project has moved."""


class Relocator:
    """Translates the paths that the local store at `url` has recorded."""

    def __init__(self, url: str) -> None:
        self._project = os.getcwd()
        store = Path(os.path.abspath(url))
        is_inside = "://" not in url and store.is_relative_to(self._project)
        self._store = store.relative_to(self._project) if is_inside else None
        self._inside = os.path.join(self._project, "")
        self._earlier: str | None = None
        self._outside: set[str] = set()

    def locate(self, path: str) -> str:
        """Return the place in this project that `path` had in an earlier one; else `path`."""
        if self._store is None or path.startswith(self._inside) or "://" in path:
            return path
        if self._earlier is None and (folder := os.path.dirname(path)) not in self._outside:
            self._outside.add(folder)
            self._earlier = self._find_earlier_project(Path(path), self._store)
        if self._earlier is not None and path.startswith(self._earlier):
            return self._inside + path.removeprefix(self._earlier)
        return path

    def locate_argument(self, path: str) -> str:
        """Do the same as `locate` for a path that may be a glob or a pattern."""
        # these do not exist themselves, but the folder that they begin with does
        if wildcard := re.search(r"[*?\[{]", path):
            self.locate(os.path.dirname(path[: wildcard.start()]))
        return self.locate(path)

    def locate_videos(self, videos: list[ScannedVideo]) -> list[ScannedVideo]:
        """Return stored `videos` with the places of their files in this project."""
        labelled = (video for video in videos if video.labels.files)
        self.probe((*videos[:PROBED_VIDEOS], *islice(labelled, PROBED_VIDEOS)))
        return self.translate_videos(videos)

    def probe(self, videos: Iterable[ScannedVideo]) -> None:
        """Find out from the files of some `videos` whether the project has moved."""
        for video in videos:
            self._locate_video(video)

    def translate_videos(self, videos: list[ScannedVideo]) -> list[ScannedVideo]:
        """Return `videos` with the places that follow from `probe`."""
        return videos if self._earlier is None else list(map(self._locate_video, videos))

    def translate_paths(self, paths: list[str]) -> list[str]:
        """Return the places of `paths` that follow from `probe`."""
        return paths if self._earlier is None else list(map(self.locate, paths))

    def _locate_video(self, video: ScannedVideo) -> ScannedVideo:
        def locate_files(files: Any) -> Any:
            if isinstance(files, list):
                return list(map(locate_files, files))
            return files and self.locate(files)

        frames = video.frames
        if frames.files:
            pairs = [(name, self.locate(file)) for name, file in decompress(frames.files)]
            frames = replace(frames, files=compress(pairs))
        labels = video.labels
        if labels.files:
            by_kind = {kind: locate_files(files) for kind, files in labels.list_files().items()}
            labels = replace(labels, files=compress(by_kind))
        url = self.locate(video.url)
        if labels.pattern:
            labels = replace(labels, pattern=self.locate_argument(labels.pattern))
        pattern = video.pattern and self.locate_argument(video.pattern)
        return replace(video, url=url, frames=frames, labels=labels, pattern=pattern)

    def _find_earlier_project(self, path: Path, store: Path) -> str | None:
        """Return the folder above `path` that has moved here, or that this project is a copy of."""
        for folder in reversed(path.parents[:-1]):
            if os.path.exists(Path(self._project, path.relative_to(folder))):
                if os.path.exists(folder / store) or not os.path.exists(path):
                    return os.path.join(folder, "")
        return None
