"""Deciding which mask and map files belong to the frames of one video; see `scan_labels`.

This runs on a worker, as a part of the scan. A video has its masks from one source: those that this
command has found, or else those of its layout, as in `VIDEO/GT`. If the command brings no masks,
a stored video keeps its own. No file is decoded if all stamps (sizes and times) are unchanged.

The result is a `Labels` record, which `label_arrays` turns into the arrays of the store.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise
from typing import Any

from vsodpipe.arrays import sort_names
from vsodpipe.datasets.discovery import locations, patterns, settling
from vsodpipe.datasets.discovery.found import Convention, FileSet, FoundVideo
from vsodpipe.datasets.discovery.locations import get_folder
from vsodpipe.datasets.discovery.matching import FrameMatch, Matcher
from vsodpipe.datasets.frame_selection import ANY_FRAME_FLAG
from vsodpipe.datasets.importing.mask_rules import LOSSLESS
from vsodpipe.datasets.masks import class_values, mask_survey, source_encoding
from vsodpipe.datasets.masks.mask_options import MaskReading, are_values
from vsodpipe.datasets.pairing.matcher import read_offset
from vsodpipe.errors import DataError, shell
from vsodpipe.pack.sources.decoded.label_arrays import assign_object_ids, to_file_list
from vsodpipe.pack.sources.decoded.label_hashes import hash_videos
from vsodpipe.pack.sources.decoded.label_reading import (
    MaskSettings,
    add_mask_details,
    hash_json,
    read_labels,
    select_files,
)
from vsodpipe.provenance.records.converted_labels import is_converted
from vsodpipe.provenance.records.scanned import Frames, Labels, ScannedVideo
from vsodpipe.redaction import redact


def scan_labels(
    source: FoundVideo,
    frames: Frames,
    settings: MaskSettings,
    stored_video: ScannedVideo | None,
    cached_labels: Labels,
) -> Labels:
    """Return the masks and maps of a video.

    Args:
        source: The video, with the masks that this command has found.
        frames: The frames that the store gets.
        settings: How to read masks.
        stored_video: The video in the existing store, if any.
        cached_labels: The result of the last scan, which an interrupted job may have made.

    Raises:
        DataError: If masks match no frame, have another size, cannot be decoded, or have been
            deleted so that the store would lose them.
    """
    stored = stored_video.labels if stored_video else Labels()
    options, value_options = choose_reading(source, settings, stored)
    settings = replace(settings, **vars(value_options))
    is_filled = settings.unlabelled == "empty" if settings.unlabelled else stored.is_filled
    is_read_alike = options.reads_like(stored.chosen_reading)

    masks = _MaskFiles(source, frames, _choose_masks(source, stored_video))
    if stored_video and _has_own_masks(stored) and not masks.has_masks:
        is_same = is_read_alike and stored.is_filled == is_filled and not masks.layout_files
        if is_same and stored.stamp and stored_video.frames.selects_like(frames):
            return stored
        masks = _StoredMaskFiles(source, frames, stored_video)
    if not masks.stamps and not masks.layout_files:
        return Labels()

    inputs = _LabelInputs(masks, frames, is_filled, read_offset(source.pattern))
    is_unchanged, settings = _compare_with_stored(inputs, stored, settings)
    stamp = inputs.compute_stamp(settings)
    reusable = None
    if is_unchanged:
        reusable = stored if is_read_alike else replace(stored, options=options)
    elif cached_labels.stamp == stamp and cached_labels.convention == masks.convention:
        reusable = cached_labels
    # The frames of a video file are named by their positions, so equal stamps mean equal pairs.
    if reusable and (not frames.files or _has_files(reusable, masks.files, frames)):
        return reusable
    if stored_video:
        _check_merged_folders(stored_video, masks)
    labels = masks.read_labels(masks.files, frames, settings, is_filled)
    return masks.describe(labels, stamp, options)


class _MaskFiles:
    """The masks of a video, which are those of `masks` or else of its layout, and its maps."""

    def __init__(self, source: FoundVideo, frames: Frames, masks: FileSet) -> None:
        self._source = source
        self._frames = frames
        self._masks = masks
        self.stamps = masks.read_stamps()
        self.layout_files = _index_layout_files(source, with_masks=not self.stamps)
        self.has_masks = bool(self.stamps) or "gt" in self.layout_files
        self.convention: Convention | None = source.convention
        self.pattern = redact(masks.source) if patterns.is_pattern(masks.source) else ""
        objects = {(entry.object, entry.object_id) for entry in masks.placed if entry.object}
        self.object_names = tuple(sorted(objects))

    @cached_property
    def layout_stamps(self) -> dict[str, str]:
        urls = (url for by_frame in self.layout_files.values() for url in by_frame.values())
        return {url: locations.read_stamp(url) for url in urls}

    @cached_property
    def match(self) -> FrameMatch:
        """The files of `masks` for all frames, also for those that are not stored."""
        if not self.stamps:
            return FrameMatch({})
        masks, frames = self._masks, self._frames
        listed = masks if masks.placed else replace(masks, folder=None, files=tuple(self.stamps))
        matcher = Matcher.from_video(self._source, listed)
        matcher = replace(matcher, frames=matcher.frames or frames.total, dropped=frames.dropped)
        match = settling.match_files(matcher, self._source.convention.names)
        if not frames.span:  # masks may rightly end anywhere in a recording
            _check_numbering(self._source, match, frames)
        return match

    @cached_property
    def files(self) -> dict[str, dict[str, Any]]:
        """Kind -> frame name -> its file, or the masks of its objects."""
        masks = {name: list(urls) for name, urls in self.match.files.items()}
        return {"gt": masks, **self.layout_files}

    def read_labels(
        self, files: Mapping[str, Any], frames: Frames, settings: MaskSettings, is_filled: bool
    ) -> Labels:
        """Decode and check some of the `files`, by the encoding of their source."""
        source, convention = self._source, self.convention
        holds = convention is not None and convention.options == settings.reading
        encoding = convention.encoding if convention and holds else ""
        settings = replace(settings, encoding=encoding, is_drawn=self._masks.is_drawn)
        video = ScannedVideo(source.url, source.name, source.stamp or "", frames)
        labels = read_labels(files, video, settings, has_layout_masks=not self.stamps)
        if "gt" not in labels.arrays:
            return labels
        labels = add_mask_details(labels, frames, self.match.object_ids, is_filled)
        return replace(labels, convention=convention)

    def describe(self, labels: Labels, stamp: str, options: MaskReading) -> Labels:
        """Return `labels` with the record of how they were found and read."""
        return replace(
            labels,
            stamp=stamp,
            note="; ".join(self.match.notes),
            doubt=self.match.doubt,
            pattern=self.pattern,
            object_names=self.object_names,
            options=options if options.reading_arguments else None,
        )


class _StoredMaskFiles(_MaskFiles):
    """The masks of a `stored` video, each with its frame. Raises DataError if any is gone."""

    def __init__(self, source: FoundVideo, frames: Frames, stored: ScannedVideo) -> None:
        self._stored = labels = stored.labels
        is_same_file = not frames.files and frames.content == stored.frames.content
        is_part = is_same_file and {*frames.list_numbers()} <= {*stored.frames.list_numbers()}
        if labels.left_out and not (is_part or stored.frames.selects_like(frames)):
            raise DataError(
                f"{stored.url}: other frames are stored now. Name its masks with "
                f"{shell('--masks', labels.pattern) if labels.pattern else '--masks'} again."
            )
        pairs = zip(stored.list_names(), assign_object_ids(labels), strict=True)
        masks_of = {name: masks for name, masks in pairs if masks}
        ids = {file: number for masks in masks_of.values() for file, number in masks.items()}
        if gone := next((f for f in ids if "://" not in f and not os.path.exists(f)), None):
            raise DataError(
                f"{stored.url}: its stored masks would be lost, as {gone} is gone. Restore it, "
                "name its new place with --masks, or first take the video out with --remove."
            )
        super().__init__(source, frames, FileSet(files=tuple(ids)))
        self.convention, self.pattern = labels.convention, labels.pattern
        self.object_names = labels.object_names
        files = {name: tuple(masks) for name, masks in masks_of.items()}
        self.match = FrameMatch(files, ids if labels.object_ids else {})

    def describe(self, labels: Labels, stamp: str, options: MaskReading) -> Labels:
        if (old := self._stored).left_out:
            labels = replace(
                labels, left_out=old.left_out, left_out_files=old.left_out_files, ends=old.ends
            )
        return super().describe(labels, stamp, options)


class RecordingLabels:
    """The masks and maps of a recording, which are matched once for all its segments.

    `frames` are those of any segment. Raises DataError as `scan_labels` does.
    """

    def __init__(self, source: FoundVideo, frames: Frames, settings: MaskSettings) -> None:
        self._source = source
        self._settings = settings
        self._masks = _MaskFiles(source, frames, source.masks or FileSet())
        self._files = self._masks.files
        self._is_checked = False

    def _check_encoding(self) -> None:
        """Raise DataError if the masks of the recording contradict the encoding of their source."""
        if not self._is_checked:
            files = [url for urls in self._files["gt"].values() for url in to_file_list(urls)]
            convention = self._source.convention
            source_encoding.check_video(files, convention.encoding, convention.options)
            self._is_checked = True

    def scan_segment(
        self, frames: Frames, stored_video: ScannedVideo | None, is_rebuilt: bool
    ) -> Labels:
        """Return the labels of one segment. Of other masks, only a sample is decoded."""
        source, masks = self._source, self._masks
        stored = stored_video.labels if stored_video else Labels()
        stored = replace(stored, stamp="") if is_rebuilt else stored
        if stored_video and not any(self._files.values()):  # it keeps the masks that it has
            return scan_labels(
                source, frames, self._settings, replace(stored_video, labels=stored), Labels()
            )
        names = [source.frames[n].name if source.frames else f"{n:05d}" for n in frames.candidates]
        files = {
            kind: {n: urls[n] for n in names if n in urls} for kind, urls in self._files.items()
        }
        urls = [url for kind in files.values() for f in kind.values() for url in to_file_list(f)]
        if not urls:
            return Labels(left_out=len(self._files["gt"]))

        options, value_options = choose_reading(source, self._settings, stored)
        settings = replace(self._settings, **vars(value_options))
        is_filled = settings.unlabelled == "empty"
        stamps = {url: masks.stamps.get(url) or locations.read_stamp(url) for url in urls}
        inputs = [files, stamps, settings.mask_key, frames.numbers, frames.size, is_filled]
        stamp = hash_json([*inputs, masks.object_names])
        labels = stored
        if stamp != stored.stamp or not _has_files(stored, files, frames):
            self._check_encoding()
            labels = masks.read_labels(files, frames, settings, is_filled)
        own_masks = [to_file_list(f) for f in labels.list_files().get("gt", ()) if f]
        return replace(
            masks.describe(labels, stamp, options),
            # By these counts, later commands notice that masks were added to the folder.
            left_out=len(self._files["gt"]) - len(own_masks),
            left_out_files=len(masks.stamps) - sum(map(len, own_masks)) if masks.stamps else None,
        )


def _has_files(labels: Labels, files: Mapping[str, Mapping[str, Any]], frames: Frames) -> bool:
    """Return whether `labels` give each frame its `files`, as no stamp has the names of frames."""
    return hash_json(labels.list_files()) == hash_json(select_files(files, frames))


def choose_reading(
    source: FoundVideo, settings: MaskSettings, stored: Labels
) -> tuple[MaskReading, MaskReading]:
    """Return the reading of a video, and the part of it that applies to the values of its files.

    The masks of a labelling tool are converted files, whose classes are selected already.
    """
    if source.masks is not None and source.masks.has_class_names:
        return settings.for_new_masks, MaskReading(masks_as=settings.for_new_masks.masks_as)
    earlier = stored.chosen_reading
    has_names = earlier.classes and not class_values.list_classes(stored.reading)
    if source.masks is None and not source.has_masks:  # only the stored files are known
        masks = filter(None, stored.list_files()["gt"]) if "gt" in stored.arrays else ()
        names_classes = settings.classes and not are_values(settings.classes)
        has_converted = (
            settings.reading_arguments
            and not earlier.classes
            and all(is_converted(to_file_list(mask)[0]) for mask in masks)
        )
        if has_names or names_classes or has_converted:
            return earlier, replace(earlier, classes=class_values.list_classes(stored.reading))
    is_new = "gt" not in stored.arrays or has_names
    options = settings.for_new_masks if is_new else settings.complete_from(earlier)
    if not are_values(options.classes):
        return options, options
    sorted_values = class_values.list_classes(class_values.parse_classes(options.classes))
    return options, replace(options, classes=sorted_values)


def _index_layout_files(source: FoundVideo, with_masks: bool) -> dict[str, dict[str, Any]]:
    """Return kind -> frame name -> file, for the masks and maps that lie beside the frames."""
    files: dict[str, dict[str, Any]] = {}
    for frame in source.frames:
        for kind, file in {"gt": frame.gt if with_masks else None, **frame.maps}.items():
            if file:
                files.setdefault(kind, {})[frame.name] = str(file)
    return {kind: files[kind] for kind in sort_names(files)}


@dataclass(frozen=True)
class _LabelInputs:
    """Everything that the labels of a video depend on, except the options for reading them."""

    masks: _MaskFiles
    frames: Frames
    is_filled: bool
    offset: int
    """That of the pattern of the frames."""

    def compute_stamp(self, settings: MaskSettings, *, is_legacy: bool = False) -> str:
        """Return a hash of these inputs; with `is_legacy`, as earlier versions computed it."""
        masks = self.masks
        values: list[object] = [masks.layout_stamps, masks.stamps, *settings.mask_key]
        values += [self.frames.numbers, self.frames.size]
        if not is_legacy:
            values += [masks.pattern, self.is_filled]
            if self.offset or masks.object_names:  # other stamps stay as they are stored
                values += [self.offset, masks.object_names]
        return hash_json(values)


def _compare_with_stored(
    inputs: _LabelInputs, stored_labels: Labels, settings: MaskSettings
) -> tuple[bool, MaskSettings]:
    """Return whether the stored labels are still valid, and the settings to read them with if not.

    Earlier versions have their `--masks-as` only inside the hash. Such labels stay valid with any
    value of that option, so that their store is not packed again with another reading.
    """
    is_known = settings.masks_as or stored_labels.options
    choices = [settings.masks_as] if is_known else [None, *mask_survey.CHOICES]
    for choice in choices:
        candidate = replace(settings, masks_as=choice)
        if stored_labels.stamp == inputs.compute_stamp(candidate):
            return True, settings
        if stored_labels.stamp == inputs.compute_stamp(candidate, is_legacy=True):
            is_outdated = inputs.masks.pattern or inputs.is_filled or _may_be_misread(stored_labels)
            return not is_outdated, candidate
    return False, settings


def _may_be_misread(labels: Labels) -> bool:
    """Return whether masks may be lossy cut-outs or overlap, which earlier versions misread."""
    masks = filter(None, labels.list_files().get("gt", ()))
    return any(isinstance(mask, list) or not mask.lower().endswith(LOSSLESS) for mask in masks)


def _has_own_masks(labels: Labels) -> bool:
    """Return whether a stored video has masks from another source than its layout."""
    return "gt" in labels.arrays and not labels.has_layout_masks


def _choose_masks(source: FoundVideo, stored: ScannedVideo | None) -> FileSet:
    """Return the masks that were found, unless a default source would displace a named one."""
    masks = source.masks or FileSet()
    if masks.is_named or stored is None or not _has_own_masks(stored.labels):
        return masks
    if stored.labels.convention and stored.labels.convention.source == source.convention.source:
        return masks
    folders = set(map(get_folder, index_stored_frames(stored)))
    folders |= set(map(get_folder, folders))  # objects may have folders of their own
    is_same_source = not stored.labels.pattern and masks.folder in (None, *folders)
    stored_hash = dict(stored.labels.hashes).get("gt")
    has_moved_along = stored_hash and stored_hash == dict(hash_videos([source])[0]).get("gt")
    return masks if is_same_source or has_moved_along else FileSet()


def _check_merged_folders(stored: ScannedVideo, masks: _MaskFiles) -> None:
    """Raise DataError if an earlier version has merged the `masks` with those of another folder."""
    frame_of = index_stored_frames(stored) if _has_own_masks(stored.labels) else {}
    if masks.pattern or frame_of.keys().isdisjoint(masks.stamps):
        return
    folders = set(map(get_folder, masks.stamps))
    for file, frame in frame_of.items():
        if (
            frame not in masks.files["gt"]
            and get_folder(file) not in folders
            and os.path.exists(file)
        ):
            raise DataError(
                f"{stored.url}: has masks from both {min(folders)} and {get_folder(file)}, but a "
                "video has one source. Move the masks of the second folder into the first."
            )


def index_stored_frames(video: ScannedVideo) -> dict[str, str]:
    """Return mask file -> frame name for a stored video that has masks."""
    pairs = zip(video.list_names(), video.labels.list_files()["gt"], strict=True)
    return {url: name for name, urls in pairs for url in to_file_list(urls or ())}


def _check_numbering(source: FoundVideo, match: FrameMatch, frames: Frames) -> None:
    """Raise DataError if masks seem to be numbered by the stored frames, not the video's frames.

    With 100 frames and `--stride 5`, the masks 0, 1, ..., 19 probably mean frames 0, 5, ..., 95.
    """
    positions = [n for n, frame in enumerate(source.frames) if frame.name in match.files]
    positions = positions or sorted(map(int, match.files))
    if len(positions) < 2 or set(positions) <= set(frames.list_numbers()):
        return
    step = min(later - earlier for earlier, later in pairwise(positions))
    last = positions[-1]
    ends_with_stored_frames = last - 1 <= frames.count <= last + step
    ends_before_video = last + step < frames.total
    if ends_with_stored_frames and ends_before_video:
        raise DataError(
            f"{source.url}: its masks end at number {last}, so they seem to count the "
            f"{frames.count} frames that {ANY_FRAME_FLAG} selects, not all {frames.total}. Number "
            "each mask as its frame in the whole video; if they are, remove those of frames that "
            "are not stored."
        )
