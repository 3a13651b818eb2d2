"""Finding the sources of a store after its project folder was copied, renamed or moved.

A store records absolute paths, such as `/old/project/clips/cat.mp4`. If the working directory is
now `/new/project` and has `clips/cat.mp4`, a `Relocator` infers the old project folder from that
file, and from then on replaces the prefix in all paths.
"""

import os
import re
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

from vsodpipe.provenance.records.scanned import ScannedVideo, compress, decompress

PROBED_VIDEOS = 100
"""The paths of this many videos, and of as many labelled videos, are tried to detect a move."""


class Relocator:
    """Translates the paths that the local store at `url` has recorded."""

    def __init__(self, url: str) -> None:
        self._project = os.getcwd()
        store = Path(os.path.abspath(url))
        is_inside = "://" not in url and store.is_relative_to(self._project)
        self._relative_store = store.relative_to(self._project) if is_inside else None
        """The store's path within the project. None if it lies outside: paths then stay as is."""
        self._project_prefix = os.path.join(self._project, "")
        self._old_prefix: str | None = None
        """The former project folder with a final slash; None until a move is detected."""
        self._probed_folders: set[str] = set()

    def locate(self, path: str) -> str:
        """Return the current location of a recorded `path`.

        Until a move is known, the first path of each folder is used to look for one.
        """
        if self._relative_store is None or path.startswith(self._project_prefix) or "://" in path:
            return path
        folder = os.path.dirname(path)
        if self._old_prefix is None and folder not in self._probed_folders:
            self._probed_folders.add(folder)
            self._old_prefix = self._infer_old_prefix(Path(path), self._relative_store)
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

    def locate_videos(self, videos: list[ScannedVideo]) -> list[ScannedVideo]:
        """Probe the first few `videos`, and return all videos with their current paths."""
        labelled = (video for video in videos if video.labels.files)
        for video in (*videos[:PROBED_VIDEOS], *islice(labelled, PROBED_VIDEOS)):
            self._replace_video_paths(video)  # sets `_old_prefix` if a file has moved
        return videos if self._old_prefix is None else list(map(self._replace_video_paths, videos))

    def _replace_video_paths(self, video: ScannedVideo) -> ScannedVideo:
        """Return a copy of `video` in which every path has gone through `locate`."""

        def locate_files(files: Any) -> Any:
            """Locate a path, or nested lists of paths. None stands for a frame without a file."""
            if isinstance(files, list):
                return list(map(locate_files, files))
            return self.locate(files) if files else files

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
        if labels.convention:
            source = self.locate_argument(labels.convention.source)
            labels = replace(labels, convention=replace(labels.convention, source=source))
        pattern = self.locate_argument(video.pattern) if video.pattern else ""
        return replace(video, url=url, frames=frames, labels=labels, pattern=pattern)

    def _infer_old_prefix(self, path: Path, relative_store: Path) -> str | None:
        """Return the ancestor of `path` that was the project folder, with a final slash, or None.

        For `/old/project/clips/cat.mp4`, this tries `/old`, `/old/project` and so on, until the
        rest of the path exists in the current project.
        """
        for folder in reversed(path.parents[:-1]):
            if not os.path.exists(Path(self._project, path.relative_to(folder))):
                continue
            # The name may match by chance, so require the original store, or a vanished file.
            was_copied = os.path.exists(folder / relative_store)
            was_moved = not os.path.exists(path)
            if was_copied or was_moved:
                return os.path.join(folder, "")
        return None
