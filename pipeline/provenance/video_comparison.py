"""Comparing one video of a store with its local files, by content.

`VideoSources.compare` detects an edited video file or frame, and masks that were edited, deleted or
added. `video_changes` decides for which videos this slow comparison is needed.
"""

import os
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import chain
from typing import NamedTuple

from vsodpipe.datasets import owners
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.masks.void_masks import find_void_masks
from vsodpipe.io import fingerprints
from vsodpipe.provenance import source_checksums, video_search
from vsodpipe.provenance.records import converted_labels
from vsodpipe.provenance.records.scanned import ScannedVideo, decompress
from vsodpipe.store.reader import Store


class ChangedVideo(NamedTuple):
    """A video whose sources have changed."""

    name: str
    """The name of the video; empty if the change concerns a whole argument."""
    argument: str
    """The argument of `pack` that names the video."""
    files: list[str]
    """The files that differ, and folders that have other files."""
    masks: str | None
    """The value of `--masks` for packing the video again; None if the option is not needed."""


class VideoSources:
    """The frame, mask and map files that a store has recorded for one `video`."""

    def __init__(self, video: ScannedVideo) -> None:
        self.video = video
        self.url = video.url
        self.argument = video_search.locate_argument(video.url, video.pattern)
        frames = decompress(video.frames.files) if video.frames.files else ()
        self._frame_files = [file for _, file in frames]
        self._label_files = {
            kind: list(map(_to_list, files)) for kind, files in video.labels.list_files().items()
        }
        """Kind, such as `gt` or `depth` -> the list of files of each frame."""
        self._mask_files = [
            file for frame_masks in self._label_files.get("gt", ()) for file in frame_masks
        ]
        self._mask_folders = list(dict.fromkeys(map(os.path.dirname, self._mask_files)))
        self.has_masks = bool(self._mask_files)
        self.converted = (
            converted_labels.find_converted(self._mask_files[0]) if self._mask_files else None
        )
        """The folder of the conversion, if the masks came from a labelling tool; else None."""
        # Other modules notice new files of exports, patterns and dataset layouts.
        is_in_layout = video.labels.has_layout_masks
        self._has_plain_mask_folder = (
            self.converted is None and not is_in_layout and not video.labels.pattern
        )

    @cached_property
    def mask_root(self) -> str | None:
        """The folder `masks`, if the masks lie in `masks/VIDEO` or in `masks/VIDEO/OBJECT`."""
        if not self._has_plain_mask_folder or not self._mask_folders:
            return None
        folder = self._mask_folders[-1]
        if "://" in folder:
            return None
        name = self.video.segment.recording if self.video.segment else self.video.name
        video_names = {name, *map(owners.get_stem, (self.url, *self.video.former_urls))}
        for path in (folder, os.path.dirname(folder)):
            if os.path.basename(path) in video_names:
                return os.path.dirname(path)
        return None

    @cached_property
    def _object_parents(self) -> list[str]:
        """`[masks/VIDEO]` if the masks lie in local folders `masks/VIDEO/OBJECT`; else empty."""
        if self.mask_root is None or os.path.dirname(self._mask_folders[-1]) == self.mask_root:
            return []
        parent, name = os.path.split(self._mask_folders[-1])
        return [parent] if locations.is_object_folder(name) else []

    @cached_property
    def _exclusive_mask_folders(self) -> list[str]:
        """The local folders that have only masks of this video."""
        # If several videos share a folder of images, the URL of each is its first frame.
        shares_folder = (
            bool(self._frame_files) and os.path.isfile(self.url) and not self.video.pattern
        )
        if not self._has_plain_mask_folder or (shares_folder and self.mask_root is None):
            return []
        return self._object_parents or [f for f in self._mask_folders if "://" not in f]

    def list_paths(self) -> list[str]:
        """Return all files and folders whose modification can mean a change of the video."""
        paths = [self.url, *self._frame_files]
        for files_by_frame in self._label_files.values():
            paths += chain.from_iterable(files_by_frame)
        return [*paths, *self._mask_folders, *self._object_parents]

    def compare(self, store: Store, number: int) -> ChangedVideo | None:
        """Return how the files differ from video `number` of `store`; None if they do not."""
        changed_paths = [self.url] if self.has_other_frames() else []
        changed_paths += self._find_changed_labels(store, number)
        if self._has_lost_masks():
            changed_paths.append(self._mask_folders[0])
        changed_paths += self.find_added_masks(self._exclusive_mask_folders)
        return self.describe_change(changed_paths) if changed_paths else None

    def _has_lost_masks(self) -> bool:
        """Return whether masks were deleted or renamed.

        Returns False if no mask is left at all, because users may delete what they have packed.
        """
        exists = list(map(os.path.isfile, self._mask_files))
        if all(exists):
            return False
        return any(exists) or any(map(locations.read_mask_stamps, self._exclusive_mask_folders))

    def describe_change(self, files: list[str]) -> ChangedVideo:
        """Return the change in these `files`, with the options that pack the video again."""
        masks = self.video.labels.pattern or self.mask_root
        if masks is None and self._exclusive_mask_folders:
            masks = self._exclusive_mask_folders[-1]
        return ChangedVideo(self.video.name, self.argument, files, masks)

    def has_other_frames(self) -> bool:
        """Return whether the video file was edited, or frame images were edited or deleted."""
        packed_hash = self.video.frames.content
        if not self._frame_files:  # a video file, which is hashed only if its stamp differs
            is_touched = (
                os.path.isfile(self.url) and locations.read_stamp(self.url) != self.video.stamp
            )
            return is_touched and source_checksums.hash_file(self.url) != packed_hash
        present = list(map(os.path.isfile, self._frame_files))
        if not all(present):
            return any(present)  # deleting all frames after packing is allowed
        files = {str(position): file for position, file in enumerate(self._frame_files)}
        return fingerprints.compute_fingerprints([files]) != [packed_hash]

    def lacks_files_of(self, current_video: FoundVideo) -> bool:
        """Return whether a new search has found frames or masks that the store lacks."""
        is_renamed = bool(self._frame_files) and not os.path.exists(self._frame_files[0])
        if len(current_video.frames) > self.video.frames.total or is_renamed:
            return True
        masks = current_video.masks.files if current_video.masks else ()
        if not masks:
            return False
        if self._mask_folders and self._mask_folders != [os.path.dirname(masks[0])]:
            return False  # the store took its masks from another folder
        masks_not_stored = set(masks) - set(self._mask_files)
        return len(masks_not_stored) > self._count_skipped_masks()

    def _count_skipped_masks(self) -> int:
        """Return how many mask files belong to frames that `--stride` or `--fps` has skipped."""
        labels = self.video.labels
        return labels.left_out_files or labels.left_out

    def _find_changed_labels(self, store: Store, number: int) -> Iterator[str]:
        """Yield a mask or map file for each frame whose checksum differs from the stored one."""
        no_vectors = source_checksums.VectorFiles(())  # only flow needs a reader and a frame name
        for kind, files_by_frame in self._label_files.items():
            if kind not in store.arrays:
                continue
            # The table has a row for each frame of the store. `zip` stops at the video's end.
            first_row = store.offsets[number]
            checksums = store.source_crc32c[first_row:, store.arrays.index(kind)]
            void_frames = self.video.labels.list_void_frames() if kind == "gt" else ()
            for position, (files, checksum) in enumerate(
                zip(files_by_frame, checksums, strict=False)
            ):
                if not files or not all(map(os.path.isfile, files)):
                    continue
                if position in void_frames:  # the store has no mask, and so no checksum
                    void = MaskEncoding.parse(self.video.labels.reading).named_void
                    yield from set(files) - find_void_masks(files, void)
                    continue
                source = files[0] if len(files) == 1 else files
                if source_checksums.compute_source_crc(kind, source, "", no_vectors) != checksum:
                    yield files[0]

    def find_added_masks(self, folders: Sequence[str]) -> list[str]:
        """Detect added masks by counting the mask files in local `folders`.

        Returns:
            The non-empty folders, if together they hold more masks than `pack` has seen. Empty
            otherwise, and also if the count at packing is unknown.
        """
        has_object_files = any(
            len(frame_masks) > 1 for frame_masks in self._label_files.get("gt", ())
        )
        labels = self.video.labels
        skipped_count = self._count_skipped_masks()
        # Old stores count skipped frames only, but a frame may have a file for each object.
        is_skipped_count_known = (
            not (has_object_files and skipped_count) or labels.left_out_files is not None
        )
        # a later folder may have replaced masks of an earlier one, which are still there
        is_countable = is_skipped_count_known and (len(self._mask_folders) < 2 or has_object_files)
        counts = {folder: len(locations.read_mask_stamps(folder)) for folder in folders}
        if is_countable and sum(counts.values()) > len(set(self._mask_files)) + skipped_count:
            return [folder for folder, count in counts.items() if count]
        return []


def _to_list(files: str | list[str] | None) -> list[str]:
    return [files] if isinstance(files, str) else files or []
