"""Listing a folder of masks at a URL, at a cost that follows the videos of the job.

A bucket may hold millions of masks of other videos. So if each video has a folder of its own name
at the top, only these folders are listed, unless listing everything takes fewer requests. The
listing keeps the stamps of all images, so that no folder is listed again.
"""

import json
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from itertools import groupby, islice
from pathlib import PurePosixPath

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.footage import Footage
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.mask_folders import MaskFolders, is_object_folder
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


class RemoteMasks:
    """The images below the URL `root` that may be masks of the `footage`.

    `make_index` returns the index of some folders. Errors are those of `remote`.
    """

    def __init__(
        self, root: str, footage: Footage, make_index: Callable[[list[str]], MaskFolders]
    ) -> None:
        self._root = root
        self._parts: dict[str, list[bytes]] = {}
        """Folder, as `cat/` -> its images and their stamps, compressed to about 30 bytes each."""
        entries = url_listing.iterate_tree(root)
        if not remote.is_web_url(root) and "::" not in root:  # else names cannot be appended
            is_complete = False
            if len(footage.videos) > FEW_VIDEOS:
                limit = url_listing.PAGE_FILES * len(footage.videos)
                is_complete = self._add_files(islice(entries, limit)) < limit
            if is_complete or self._list_own_folders(footage, make_index):
                return
        self._add_files(entries)

    def _add_files(self, entries: Iterable[Entry]) -> int:
        """Keep the visible images among `entries`, and return the number of all entries."""
        count = 0
        for folder, files in groupby(entries, lambda entry: entry[0][: entry[0].rfind("/") + 1]):
            stamps = {path[len(folder) :]: status and status.stamp for path, status in files}
            count += len(stamps)
            names = [n for n in stamps if locations.is_image_file(n) and not is_hidden(n)]
            if names and not any(map(is_hidden, folder.split("/"))):
                part = json.dumps({name: stamps[name] for name in names})
                self._parts.setdefault(folder, []).append(zlib.compress(part.encode()))
        return count

    def _list_own_folders(
        self, footage: Footage, make_index: Callable[[list[str]], MaskFolders]
    ) -> bool:
        """List the folders that are named like the videos; return whether all videos have one."""

        def list_video(video: FoundVideo) -> list[Entry]:
            name = footage.aliases[video.url][0]
            entries = list(self._iterate_folder(name))
            paths = (path for path, _ in entries if locations.is_image_file(path))
            folders = {str(PurePosixPath(path).parent) for path in paths}
            if not make_index(sorted(folders)).list_named(name):
                return []
            # `dogs/a` competes with `a` for the video `dogs/a.mp4`
            parent = video.path.parent.name
            return entries + list(self._iterate_folder(f"{parent}/{name}") if parent else ())

        with map_in_threads(list_video, footage.videos, LISTING_THREADS) as listings:
            return all(map(self._add_files, listings))

    def _iterate_folder(self, folder: str) -> Iterator[Entry]:
        for path, status in url_listing.iterate_tree(remote.join_url(self._root, folder)):
            yield f"{folder}/{path}", status

    def list_folders(self) -> list[str]:
        """Return the folders that have images, as `cat/`; the root is the empty text."""
        return sorted(self._parts, key=images.natural_key)

    def list_images(self, folder: str) -> Mapping[str, str | None]:
        """Return name -> stamp of the images in such a folder. A web server has no stamps."""
        stamps: dict[str, str | None] = {}
        for part in self._parts.get(folder, ()):
            stamps |= json.loads(zlib.decompress(part))
        return {name: stamps[name] for name in sorted(stamps, key=images.natural_key)}

    def list_video_masks(self, folder: str) -> dict[str, str | None]:
        """Return the same as `mask_folders.read_mask_stamps`, but by the paths below `folder`."""
        if folder in self._parts:
            return dict(self.list_images(folder))
        return {
            f"{child}/{name}": stamp
            for child in self._children.get(folder, ())
            if is_object_folder(child)
            for name, stamp in self.list_images(f"{folder}{child}/").items()
        }

    @cached_property
    def _children(self) -> dict[str, list[str]]:
        children: dict[str, list[str]] = {}
        for folder in filter(None, self.list_folders()):
            parent, slash, name = folder[:-1].rpartition("/")
            children.setdefault(parent + slash, []).append(name)
        return children
