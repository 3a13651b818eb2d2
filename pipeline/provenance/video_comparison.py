"""Comparing one video of a store with its local files, by content."""

import os
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations, mask_folders
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.io import fingerprints
from vsodpipe.provenance import source_checksums, video_search
from vsodpipe.provenance.records import converted_labels
from vsodpipe.provenance.records.scanned import ScannedVideo, decompress
from vsodpipe.store.reader import Store


class ChangedVideo(NamedTuple):
    """A video whose sources have changed."""

    name: str
    argument: str
    """What names the video to `pack`."""
    files: list[str]
    """The files that differ, and folders that have other files."""
    masks: str | None
    """The folder or pattern for `--masks`, if its masks are not a part of its layout."""


class VideoSources:
    """The files of a stored `video`."""

    def __init__(self, video: ScannedVideo) -> None:
        self.video = video
        self.url = video.url
        self.argument = video_search.locate_argument(video.url, video.pattern)
        frames = decompress(video.frames.files) if video.frames.files else ()
        self._frames = [file for _, file in frames]
        self._labels = {
            kind: list(map(_wrap, files)) for kind, files in video.labels.list_files().items()
        }
        self._masks = [file for own in self._labels.get("gt", ()) for file in own]
        self._mask_folders = list(dict.fromkeys(map(os.path.dirname, self._masks)))
        self.has_masks = bool(self._masks)
        self.converted = converted_labels.find_converted(self._masks[0]) if self._masks else None
        """The folder with the origin of its masks, if they were converted from an export."""
        is_in_layout = "gt" in dict(video.labels.fingerprints)
        self._has_named_masks = (
            self.converted is None and not is_in_layout and not video.labels.pattern
        )

    @cached_property
    def mask_root(self) -> str | None:
        """The folder above that of its masks, if that is named after the video."""
        if not self._has_named_masks:
            return None
        names = (self.video.name, os.path.splitext(os.path.basename(self.url))[0])
        for folder in (folder for folder in self._mask_folders[-1:] if "://" not in folder):
            for path in (folder, os.path.dirname(folder)):  # objects have folders of their own
                if os.path.basename(path) in names:
                    return os.path.dirname(path)
        return None

    @cached_property
    def _object_parents(self) -> list[str]:
        """The local folder that has a subfolder of masks for each object, if there is one."""
        if self.mask_root is None or os.path.dirname(self._mask_folders[-1]) == self.mask_root:
            return []
        parent, name = os.path.split(self._mask_folders[-1])
        return [parent] if mask_folders.is_object_folder(name) else []

    @cached_property
    def _private_folders(self) -> list[str]:
        """The local folders that have only masks of this video."""
        shares_folder = bool(self._frames) and os.path.isfile(self.url) and not self.video.pattern
        if not self._has_named_masks or (shares_folder and self.mask_root is None):
            return []
        return self._object_parents or [f for f in self._mask_folders if "://" not in f]

    def list_paths(self) -> list[str]:
        """Return its URL, and the other files and folders whose change concerns it."""
        labels = [file for files in self._labels.values() for own in files for file in own]
        return [self.url, *self._frames, *labels, *self._mask_folders, *self._object_parents]

    def compare(self, store: Store, number: int) -> ChangedVideo | None:
        """Return how it differs from the video `number` of `store`, if at all."""
        frames = [self.url] if self.has_other_frames() else []
        present = list(map(os.path.isfile, self._masks))
        is_gone = not any(present) and not any(map(mask_folders.list_masks, self._private_folders))
        lost = [] if all(present) or is_gone else self._mask_folders[:1]
        added = self.find_added_masks(self._private_folders)
        files = [*frames, *self._find_changed_labels(store, number), *lost, *added]
        if not files:
            return None
        return self.describe_change(files)

    def describe_change(self, files: list[str]) -> ChangedVideo:
        """Return the change in these `files`, with the options that pack the video again."""
        masks = self.video.labels.pattern or self.mask_root
        if masks is None and self._private_folders:
            masks = self._private_folders[-1]
        return ChangedVideo(self.video.name, self.argument, files, masks)

    def has_other_frames(self) -> bool:
        """Return whether its video file or its image files have changed."""
        frames = self.video.frames
        if not self._frames:
            is_touched = (
                os.path.isfile(self.url) and locations.read_stamp(self.url) != self.video.stamp
            )
            return is_touched and source_checksums.hash_file(self.url) != frames.content
        present = list(map(os.path.isfile, self._frames))
        if not all(present):
            return any(present)
        files = {str(position): file for position, file in enumerate(self._frames)}
        return fingerprints.compute_fingerprints([files]) != [frames.content]

    def lacks_files_of(self, found: FoundVideo) -> bool:
        """Return whether the video, as it is `found` now, has frames or layout masks to add."""
        is_renamed = bool(self._frames) and not os.path.exists(self._frames[0])
        if len(found.frames) > self.video.frames.total or is_renamed:
            return True
        masks = found.masks.files if found.masks else ()
        if not masks or self._mask_folders not in ([], [os.path.dirname(masks[0])]):
            return False
        labels = self.video.labels
        return len(set(masks) - set(self._masks)) > (labels.left_out_files or labels.left_out)

    def _find_changed_labels(self, store: Store, number: int) -> Iterator[str]:
        no_vectors = source_checksums.VectorFiles(())
        for kind in (kind for kind in self._labels if kind in store.arrays):
            checksums = store.source_crc32c[store.offsets[number] :, store.arrays.index(kind)]
            for files, checksum in zip(self._labels[kind], checksums, strict=False):
                if files and all(map(os.path.isfile, files)):
                    own = files[0] if len(files) == 1 else dict.fromkeys(files, 0)
                    if source_checksums.compute_source_crc(kind, own, "", no_vectors) != checksum:
                        yield files[0]

    def find_added_masks(self, folders: Sequence[str]) -> list[str]:
        """Return those local `folders` that have masks, if there are more than were packed."""
        has_objects = any(len(own) > 1 for own in self._labels.get("gt", ()))
        labels = self.video.labels
        left_out = labels.left_out_files or labels.left_out
        is_left_out_known = not (has_objects and left_out) or labels.left_out_files is not None
        # a later folder may have replaced masks of an earlier one, which are still there
        is_countable = is_left_out_known and (len(self._mask_folders) < 2 or has_objects)
        counts = {folder: len(mask_folders.list_masks(folder)) for folder in folders}
        if is_countable and sum(counts.values()) > len(set(self._masks)) + left_out:
            return [folder for folder, count in counts.items() if count]
        return []


def _wrap(files: str | list[str] | None) -> list[str]:
    return [files] if isinstance(files, str) else files or []
