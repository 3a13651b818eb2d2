"""Deciding which mask and map files belong to the frames of one video; see `scan_labels`.

This runs on a worker, as a part of the scan. A video can have masks from three sources:

- *layout* masks lie beside its frames, as in `VIDEO/GT`;
- *new* masks come from this command, through `--masks` or a search near the video;
- *earlier* masks came from a previous command, and the store has recorded their paths.

New masks replace layout masks. A folder of new masks is added to the earlier masks, whereas a
pattern replaces them. No file is decoded if all stamps (sizes and times) are unchanged.

The result is a `Labels` record, which `label_arrays` turns into the arrays of the store.
"""

import os
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import pairwise
from typing import Any

from vsodpipe.arrays import sort_names
from vsodpipe.datasets.discovery import infer, locations, patterns
from vsodpipe.datasets.discovery.found import Convention, FileSet, FoundVideo, derive_video_name
from vsodpipe.datasets.discovery.locations import get_folder
from vsodpipe.datasets.discovery.matching import FrameMatch, Matcher
from vsodpipe.datasets.frame_selection import ANY_FRAME_FLAG
from vsodpipe.datasets.importing.mask_rules import LOSSLESS
from vsodpipe.datasets.masks import class_values, mask_survey, source_encoding
from vsodpipe.datasets.masks.mask_options import MaskReading, are_values
from vsodpipe.errors import DataError, counted, shell
from vsodpipe.pack.sources.decoded.label_arrays import assign_object_ids, to_file_list
from vsodpipe.pack.sources.decoded.label_reading import (
    MaskSettings,
    add_mask_details,
    hash_json,
    read_labels,
    select_files,
)
from vsodpipe.provenance.records.converted_labels import find_converted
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
    stored_labels = stored_video.labels if stored_video else Labels()
    options, value_options = choose_reading(source, settings, stored_labels)
    settings = replace(settings, **vars(value_options))
    # whether frames without a mask get an empty one
    is_filled = settings.unlabelled == "empty" if settings.unlabelled else stored_labels.is_filled

    # 1. Choose among layout masks, new masks and earlier masks.
    files = _index_layout_files(source)
    earlier_masks = _index_earlier_masks(stored_video)
    if stored_video and stored_video.former_urls and source.masks is not None:
        earlier_masks = _drop_moved_masks(source, source.masks, earlier_masks)
    new_masks = _choose_new_masks(source, stored_labels, earlier_masks)
    new_stamps = new_masks.read_stamps()
    if new_stamps:  # new masks replace layout masks
        files["gt"] = {}
    elif files["gt"]:  # layout masks replace earlier masks
        earlier_masks = {}
    layout_urls = [url for url_by_frame in files.values() for url in url_by_frame.values()]
    layout_stamps = {url: locations.read_stamp(url) for url in layout_urls}
    if not layout_stamps and not new_stamps:  # this command brings no files
        if not earlier_masks:
            return Labels()
        has_same_frames = stored_video is not None and stored_video.frames.selects_like(frames)
        is_read_alike = stored_labels.is_filled == is_filled and (
            options.reads_like(stored_labels.chosen_reading)
        )
        if has_same_frames and stored_labels.stamp and is_read_alike:
            return stored_labels
    object_names = tuple(sorted({(f.object, f.object_id) for f in new_masks.placed if f.object}))
    if stored_video and stored_labels.pattern and earlier_masks and not new_stamps:
        new_masks = _restore_pattern_masks(stored_video, frames)
        object_names = stored_labels.object_names
        new_stamps = new_masks.read_stamps()
    pattern = redact(new_masks.source) if patterns.is_pattern(new_masks.source) else ""
    if pattern or stored_labels.pattern:  # the masks of a pattern are never merged with others
        earlier_masks = {}

    # 2. Reuse an earlier result if no file and no setting has changed.
    earlier_listings = _list_earlier_folders(earlier_masks, new_stamps)
    mask_stamps: dict[str, str] = {}
    for listing in (*earlier_listings, new_stamps):
        mask_stamps |= listing
    offset = patterns.read_offset(source.pattern)
    inputs = _LabelInputs(
        layout_stamps, mask_stamps, frames, pattern, is_filled, offset, object_names
    )
    is_unchanged, settings = _compare_with_stored(inputs, stored_labels, settings)
    stamp = inputs.compute_stamp(settings)
    has_found_masks = bool(source.masks == new_masks or files["gt"])
    convention = source.convention if has_found_masks else stored_labels.convention
    is_cached = cached_labels.stamp == stamp and cached_labels.convention == convention
    reusable = [cached_labels] if is_cached else []
    if is_unchanged:
        is_recorded = options.reads_like(stored_labels.chosen_reading)
        reusable = [stored_labels if is_recorded else replace(stored_labels, options=options)]
    if reusable and not frames.files:  # the frames of a video file are named by their positions
        return reusable[0]

    # 3. Match the masks to the frames, and decode them to check them.
    if not new_masks.placed:  # a plain folder: pass its files, so that it is not listed again
        new_masks = replace(new_masks, folder=None, files=tuple(new_stamps))
    settings = _apply_convention(settings, convention, new_masks)
    match = _merge_new_and_earlier_masks(source, frames, new_masks, earlier_masks, earlier_listings)
    files["gt"] |= {name: list(urls) for name, urls in match.files.items()}
    if reusable and _has_files(reusable[0], files, frames):
        return reusable[0]
    video = ScannedVideo(source.url, source.name, source.stamp or "", frames)
    labels = read_labels(files, video, settings, has_layout_masks=not mask_stamps)
    if "gt" in labels.arrays:
        labels = add_mask_details(labels, frames, match.object_ids, is_filled)
    note = "; ".join(match.notes)
    return replace(
        labels,
        stamp=stamp,
        note=note,
        doubt=match.doubt,
        pattern=pattern,
        object_names=object_names,
        options=options if options.reading_arguments else None,
        convention=convention if "gt" in labels.arrays else None,
    )


def _apply_convention(
    settings: MaskSettings, convention: Convention | None, masks: FileSet
) -> MaskSettings:
    """Return `settings` with the encoding of a `convention`, unless they have other options."""
    holds = convention is not None and convention.options == settings.reading
    encoding = convention.encoding if convention and holds else ""
    return replace(settings, encoding=encoding, is_drawn=masks.is_drawn)


class RecordingLabels:
    """The masks and maps of a recording, which are matched once for all its segments.

    `frames` are those of any segment. Raises DataError as `scan_labels` does.
    """

    def __init__(self, source: FoundVideo, frames: Frames, settings: MaskSettings) -> None:
        self._source = source
        self._settings = settings
        self._files = _index_layout_files(source)
        self._masks = masks = source.masks or FileSet()
        self._stamps = masks.read_stamps()
        self._match = FrameMatch({})
        if self._stamps:
            listed = masks if masks.placed else replace(masks, folder=None, files=(*self._stamps,))
            self._match = _match_masks(source, frames, listed, source.convention.names)
            self._files["gt"] = {name: list(urls) for name, urls in self._match.files.items()}
        self._object_names = tuple(
            sorted({(f.object, f.object_id) for f in masks.placed if f.object})
        )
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
        source = self._source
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
        pattern = redact(self._masks.source) if patterns.is_pattern(self._masks.source) else ""
        stamps = {url: self._stamps.get(url) or locations.read_stamp(url) for url in urls}
        stamp = hash_json(
            [
                files,
                stamps,
                settings.mask_key,
                frames.numbers,
                frames.size,
                is_filled,
                self._object_names,
            ]
        )
        labels = stored
        if stamp != stored.stamp or not _has_files(stored, files, frames):
            video = ScannedVideo(source.url, source.name, source.stamp or "", frames)
            self._check_encoding()
            settings = _apply_convention(settings, source.convention, self._masks)
            labels = read_labels(files, video, settings, has_layout_masks=not self._stamps)
            if "gt" in labels.arrays:
                labels = add_mask_details(labels, frames, self._match.object_ids, is_filled)
                labels = replace(labels, convention=source.convention)
        own_masks = [to_file_list(f) for f in labels.list_files().get("gt", ()) if f]
        return replace(
            labels,
            stamp=stamp,
            doubt=self._match.doubt,
            note="; ".join(self._match.notes),
            pattern=pattern,
            object_names=self._object_names,
            options=options if options.reading_arguments else None,
            # By these counts, later commands notice that masks were added to the folder.
            left_out=len(self._files["gt"]) - len(own_masks),
            left_out_files=len(self._stamps) - sum(map(len, own_masks)) if self._stamps else None,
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
        is_converted = (
            settings.reading_arguments
            and not earlier.classes
            and all(find_converted(to_file_list(mask)[0]) for mask in masks)
        )
        if has_names or names_classes or is_converted:
            return earlier, replace(earlier, classes=class_values.list_classes(stored.reading))
    is_new = "gt" not in stored.arrays or has_names
    options = settings.for_new_masks if is_new else settings.complete_from(earlier)
    if not are_values(options.classes):
        return options, options
    sorted_values = class_values.list_classes(class_values.parse_classes(options.classes))
    return options, replace(options, classes=sorted_values)


def _index_layout_files(source: FoundVideo) -> dict[str, dict[str, Any]]:
    """Return kind -> frame name -> file, for the masks and maps that lie beside the frames."""
    map_kinds = [kind for frame in source.frames for kind in frame.maps]
    files: dict[str, dict[str, Any]] = {kind: {} for kind in sort_names(["gt", *map_kinds])}
    for frame in source.frames:
        for kind, file in frame.files().items():
            if kind in files and file:
                files[kind][frame.name] = str(file)
    return files


def _list_earlier_folders(
    earlier_masks: Mapping[str, Sequence[str]], new_urls: Collection[str]
) -> list[dict[str, str]]:
    """Return file -> stamp for each folder of earlier masks that this command does not name."""
    new_folders = set(map(get_folder, new_urls))
    folders = dict.fromkeys(get_folder(urls[0]) for urls in earlier_masks.values())
    return [locations.read_image_stamps(folder) for folder in folders if folder not in new_folders]


@dataclass(frozen=True)
class _LabelInputs:
    """Everything that the labels of a video depend on, except the options for reading them."""

    layout_stamps: Mapping[str, str]
    mask_stamps: Mapping[str, str]
    frames: Frames
    pattern: str
    is_filled: bool
    offset: int
    """That of the pattern of the frames."""
    object_names: tuple[tuple[str, int], ...]

    def compute_stamp(self, settings: MaskSettings, *, is_legacy: bool = False) -> str:
        """Return a hash of these inputs; with `is_legacy`, as earlier versions computed it."""
        values: list[object] = [self.layout_stamps, self.mask_stamps, *settings.mask_key]
        values += [self.frames.numbers, self.frames.size]
        if not is_legacy:
            values += [self.pattern, self.is_filled]
            if self.offset or self.object_names:  # other stamps stay as they are stored
                values += [self.offset, self.object_names]
        return hash_json(values)


def _compare_with_stored(
    inputs: _LabelInputs, stored_labels: Labels, settings: MaskSettings
) -> tuple[bool, MaskSettings]:
    """Return whether the stored labels are still valid, and the settings to read them with if not.

    Earlier versions have their `--masks-as` only inside the hash. Such labels stay valid with any
    value of that option, so that their store is not packed again with another reading.
    """
    choices = [settings.masks_as] if settings.masks_as else [None, *mask_survey.CHOICES]
    for choice in choices:
        candidate = replace(settings, masks_as=choice)
        if stored_labels.stamp == inputs.compute_stamp(candidate):
            return True, settings
        if stored_labels.stamp == inputs.compute_stamp(candidate, is_legacy=True):
            is_outdated = inputs.pattern or inputs.is_filled or _may_be_misread(stored_labels)
            return not is_outdated, candidate
    return False, settings


def _may_be_misread(labels: Labels) -> bool:
    """Return whether masks may be lossy cut-outs or overlap, which earlier versions misread."""
    masks = filter(None, labels.list_files().get("gt", ()))
    return any(isinstance(mask, list) or not mask.lower().endswith(LOSSLESS) for mask in masks)


def _merge_new_and_earlier_masks(
    source: FoundVideo,
    frames: Frames,
    masks: FileSet,
    earlier_masks: Mapping[str, Sequence[str]],
    listings: Sequence[Collection[str]],
) -> FrameMatch:
    """Match the new `masks` to the frames. Frames without a new mask keep their earlier mask.

    `earlier_masks` has the stored files by frame, and `listings` the current files of their
    folders. Raises DataError if a stored mask from another folder would be lost.
    """
    current_folders = set(map(get_folder, masks.list_files()))
    match = FrameMatch({})
    if current_folders:
        match = _match_masks(source, frames, masks, source.convention.names)
    kept_masks: dict[str, tuple[str, ...]] = {}
    stored_frames = {url: name for name, urls in earlier_masks.items() for url in urls}
    for listing in filter(None, listings):  # the stored masks show how the others there are read
        earlier = FileSet(files=tuple(listing))
        names = infer.settle_names([_make_matcher(source, frames, earlier)], "", stored_frames)
        kept_masks |= _match_masks(source, frames, earlier, names).files
    for name, urls in earlier_masks.items():
        if name in kept_masks and any(urls[0] in listing for listing in listings):
            kept_masks[name] = tuple(urls)
        is_lost = name not in kept_masks and name not in match.files
        if is_lost and get_folder(urls[0]) not in current_folders:
            raise _make_loss_error(source.url, urls[0])
    if current_folders and (frames_with_kept_mask := kept_masks.keys() - match.files.keys()):
        match.notes.append(
            f"keeps {counted(len(frames_with_kept_mask), 'mask')} of an earlier folder of --masks"
        )
    return replace(match, files=kept_masks | match.files)


def _make_loss_error(video: str, mask: str) -> DataError:
    return DataError(
        f"{video}: its stored masks would be lost, as {mask} is gone. Restore it, name its new "
        "place with --masks, or first take the video out with --remove."
    )


def _restore_pattern_masks(stored: ScannedVideo, frames: Frames) -> FileSet:
    """Return the masks that a pattern gave a `stored` video. Raises DataError if some are gone."""
    labels = stored.labels
    if labels.left_out and not stored.frames.selects_like(frames):
        raise DataError(
            f"{stored.url}: other frames are stored now. Name the video with "
            f"{shell('--masks', labels.pattern)} again."
        )
    placed = []
    for name, masks in zip(stored.list_names(), assign_object_ids(labels), strict=True):
        for file, object_id in (masks or {}).items():
            if "://" not in file and not os.path.exists(file):
                raise _make_loss_error(stored.url, file)
            placed.append(patterns.PatternFile(file, frame=name, object=str(object_id or "")))
    return FileSet(placed=tuple(placed), source=labels.pattern)


def _index_earlier_masks(video: ScannedVideo | None) -> dict[str, list[str]]:
    """Return frame name -> mask files of a stored video; empty if it has layout masks."""
    if video is None or "gt" not in video.labels.arrays or video.labels.has_layout_masks:
        return {}
    pairs = zip(video.list_names(), video.labels.list_files()["gt"], strict=True)
    return {name: to_file_list(file) for name, file in pairs if file}


def _drop_moved_masks(
    source: FoundVideo, masks: FileSet, earlier_masks: Mapping[str, list[str]]
) -> dict[str, list[str]]:
    """Return the earlier masks of a renamed video, except those that were renamed with it.

    Their old folder is gone, or has the masks of another video now.
    """
    names = set(map(derive_video_name, (source.url, *source.old_paths)))

    @cache
    def is_kept(folder: str) -> bool:
        is_replaced = not masks.is_named or folder.startswith(os.path.join(masks.root, ""))
        has_own_name = not names.isdisjoint(locations.to_path(folder).parts[-2:])
        return not is_replaced and has_own_name and ("://" in folder or os.path.isdir(folder))

    return {name: urls for name, urls in earlier_masks.items() if is_kept(get_folder(urls[0]))}


def _choose_new_masks(
    source: FoundVideo, stored_labels: Labels, earlier_masks: Mapping[str, Sequence[str]]
) -> FileSet:
    """Return the new masks. Masks that were only found nearby do not displace earlier masks."""
    masks = source.masks
    if masks is None or (stored_labels.pattern and not masks.is_named):
        return FileSet()
    if masks.is_named or masks.folder is None or not earlier_masks:
        return masks
    folders = {get_folder(urls[0]) for urls in earlier_masks.values()}
    folders |= set(map(get_folder, folders))  # objects may have folders of their own
    return masks if masks.folder in folders else FileSet()


def index_stored_frames(video: ScannedVideo) -> dict[str, str]:
    """Return mask file -> frame name for a stored video that has masks."""
    pairs = zip(video.list_names(), video.labels.list_files()["gt"], strict=True)
    return {url: name for name, urls in pairs for url in to_file_list(urls or ())}


def _make_matcher(source: FoundVideo, frames: Frames, masks: FileSet) -> Matcher:
    matcher = infer.make_matcher(source, masks)
    return replace(matcher, frames=matcher.frames or frames.total, dropped=frames.dropped)


def _match_masks(source: FoundVideo, frames: Frames, masks: FileSet, pattern: str) -> FrameMatch:
    """Match `masks` to all frames of a video, also to those that are not stored.

    `pattern` is that of the file names in their source.
    """
    names = [frame.name for frame in source.frames]
    match = infer.match_files(_make_matcher(source, frames, masks), pattern)
    if frames.span:  # masks may rightly end anywhere in a recording
        return match
    if names:
        positions = [position for position, name in enumerate(names) if name in match.files]
    else:
        positions = sorted(map(int, match.files))
    _check_numbering(source.url, positions, frames)
    return match


def _check_numbering(url: str, positions: Sequence[int], frames: Frames) -> None:
    """Raise DataError if masks seem to be numbered by the stored frames, not the video's frames.

    With 100 frames and `--stride 5`, the masks 0, 1, ..., 19 probably mean the frames 0, 5, ...,
    95. `positions` are the ascending frame numbers that the masks were matched to.
    """
    if len(positions) < 2 or set(positions) <= set(frames.list_numbers()):
        return
    step = min(later - earlier for earlier, later in pairwise(positions))
    last = positions[-1]
    ends_with_stored_frames = last - 1 <= frames.count <= last + step
    ends_before_video = last + step < frames.total
    if ends_with_stored_frames and ends_before_video:
        raise DataError(
            f"{url}: its masks end at number {last}, so they seem to count the {frames.count} "
            f"frames that {ANY_FRAME_FLAG} selects, not all {frames.total}. Number each mask as "
            "its frame in the whole video; if they are, remove those of frames that are not stored."
        )
