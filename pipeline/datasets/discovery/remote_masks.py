"""Listing a folder of masks at a URL, at a cost that follows the videos of the job.

A bucket may hold millions of masks of other videos. So if each video has a folder of its own name
at the top, only these folders are listed, unless listing everything takes fewer requests. The
listing keeps the stamps of all images, so that no folder is listed again.
"""

import json
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.naming.folders import is_hidden
from vsodpipe.io import images, remote
from vsodpipe.io.remote import FileStatus, url_listing
from vsodpipe.runtime.background import map_in_threads

FEW_VIDEOS = 8
"""Videos up to which their folders are listed first. For more, the whole listing is begun."""
LISTING_THREADS = 8
"""Folders that are listed at once."""

Entry = tuple[str, FileStatus | None]
"""The path of a file below the folder of masks, and its status."""


class RemoteMasks(Mapping[str, Mapping[str, str | None]]):
    """The images below the URL `root` that may be masks of `videos`. Errors are those of `remote`.

    It maps a folder, as `cat/`, to the names and stamps of its images; a web server has none.
    """

    def __init__(self, root: str, videos: VideoNames) -> None:
        self._root = root
        self._parts: dict[str, list[bytes]] = {}
        """Folder -> its images and their stamps, compressed to about 30 bytes each."""
        entries = url_listing.iterate_tree(root)
        if not remote.is_web_url(root) and "::" not in root:  # else names cannot be appended
            is_complete = False
            if len(videos.aliases) > FEW_VIDEOS:
                limit = url_listing.PAGE_FILES * len(videos.aliases)
                is_complete = self._add_files(islice(entries, limit)) < limit
            if is_complete or self._list_own_folders(videos):
                return
        self._add_files(entries)

    def __len__(self) -> int:
        return len(self._parts)

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._parts, key=images.natural_key))

    def __contains__(self, folder: object) -> bool:
        return folder in self._parts

    def __getitem__(self, folder: str) -> Mapping[str, str | None]:
        stamps: dict[str, str | None] = {}
        for part in self._parts[folder]:
            stamps |= json.loads(zlib.decompress(part))
        return {name: stamps[name] for name in sorted(stamps, key=images.natural_key)}

    def get_stamps(self, paths: Sequence[str]) -> dict[str, str | None]:
        """Return the URL and the stamp of some images, given their paths below the root."""
        folders = {path[: path.rfind("/") + 1] for path in paths}
        stamps = {f + name: stamp for f in folders for name, stamp in self[f].items()}
        return {f"{self._root}/{path}": stamps[path] for path in paths}

    def _add_files(self, entries: Iterable[Entry]) -> int:
        """Keep the visible images among `entries`, and return the number of all entries."""
        count = 0
        for folder, files in groupby(entries, lambda entry: entry[0][: entry[0].rfind("/") + 1]):
            stamps = {path[len(folder) :]: status and status.stamp for path, status in files}
            count += len(stamps)
            names = [n for n in stamps if locations.is_image_file(n) and not is_hidden(n)]
            is_visible = not any(map(is_hidden, folder.split("/")))
            if names and is_visible and locations.may_have_masks(folder):
                part = json.dumps({name: stamps[name] for name in names})
                self._parts.setdefault(folder, []).append(zlib.compress(part.encode()))
        return count

    def _list_own_folders(self, videos: VideoNames) -> bool:
        """List the folders that are named like the videos; return whether all videos have one."""

        def list_video(key: str) -> list[Entry]:
            name = videos.aliases[key][0]
            entries = list(self._iterate_folder(name))
            paths = (path for path, _ in entries if locations.is_image_file(path))
            if not any(locations.may_have_masks(path.rpartition("/")[0]) for path in paths):
                return []
            # `dogs/a` competes with `a` for the video `dogs/a.mp4`
            parent = videos.paths[key].parent.name if key in videos.paths else ""
            return entries + list(self._iterate_folder(f"{parent}/{name}") if parent else ())

        with map_in_threads(list_video, list(videos.aliases), LISTING_THREADS) as listings:
            return all(map(self._add_files, listings))

    def _iterate_folder(self, folder: str) -> Iterator[Entry]:
        for path, status in url_listing.iterate_tree(remote.join_url(self._root, folder)):
            yield f"{folder}/{path}", status
