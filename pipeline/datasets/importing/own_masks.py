"""Find the masks of the user's own videos, and match them to the frames."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from pathlib import Path

from vsodpipe import arrays
from vsodpipe.datasets import file_tree, folders, frame_names, mask_siblings, roboflow
from vsodpipe.datasets.folders import is_folder, list_entries, list_images
from vsodpipe.datasets.importing import annotation_masks, yolo
from vsodpipe.datasets.importing.data_folder import ImportFrame
from vsodpipe.datasets.importing.mask_folders import VOC_CLASS_FOLDER, MaskFolders, is_object_folder
from vsodpipe.errors import DataError, shell
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.runtime.progress import Reporter

_POSITION = re.compile(r"position-(\d+)")
_CVAT_POSITION = re.compile(r"cvat-(\d+)")
_CVAT_FRAME = re.compile(r"frame_(\d{6})")
"""Names that CVAT gives to the frames of a video, by position."""


@dataclass(frozen=True, slots=True)
class OwnVideo:
    """A video to import, with its frames or file, and its masks."""

    name: str
    place: Path
    """The video file or the folder of the frames."""
    frames: dict[str, ImportFrame]
    """By name, in order; empty for a video file."""
    unmatched: tuple[Path, ...] = ()
    """Masks that are not matched yet: a video file has no frames before it is decoded."""
    note: str = ""
    """How the masks were matched, if this is not obvious."""
    unmatched_maps: Mapping[str, Sequence[Path]] = field(default_factory=dict)
    """The files of `--map` by kind, until they are matched like its masks."""

    def list_masks(self) -> list[Path]:
        """Return the files of all masks."""
        return [*self.unmatched, *(mask for f in self.frames.values() for mask in f.masks)]


@dataclass(frozen=True)
class MaskFinder:
    """Finds the masks of several videos in `source`, or beside each video if it is None."""

    source: Path | None
    work: Path
    """Folder for the masks that are converted from annotations."""
    classes: Sequence[str]
    videos: Sequence[OwnVideo]
    reporter: Reporter
    mask_folders: dict[Path, MaskFolders] = field(default_factory=dict)
    """By source."""
    images_by_name: dict[tuple[Path, bool], dict[str, list[Path]]] = field(default_factory=dict)
    """The results of `_index_images`."""

    def attach_masks(self, video: OwnVideo) -> OwnVideo:
        """Return `video` with its masks."""
        own = _get_video_path(video)
        is_alone = len(self.videos) == 1
        has_masks = self.source is None and bool(video.list_masks())
        if not has_masks and (exported := self._attach_exported_masks(video)):
            return exported
        places = find_mask_sources(video.place) if self.classes or not video.list_masks() else []
        sibling = None if self.source or has_masks else mask_siblings.find_masks(own)
        if sibling:
            self.reporter.say(f"note: {video.name}: taking the masks in {sibling}")
            places.insert(0, sibling)
        for place in places if self.source is None else [self.source]:
            is_beside = self.source is None and place in (video.place, video.place.parent)
            index = self._open_source(place, is_beside)
            # clip/GT always has the masks of clip/RGB or clip, even if there are other videos
            is_own = (self.source is None and own in (place, place.parent)) or place == video.place
            is_own = is_own or place == sibling
            named = index.list_named(video.name)
            first = self._index_images(place, is_deep=False).get(video.name)
            if first and not named and video.name not in video.frames:  # `sample3.png`
                return _attach_files(video, first)
            if (chosen := index.choose_folder(video.name, named, is_own or is_alone)) is not None:
                folder = Path(index.locate(chosen))
                names = index.names.get(chosen, {video.name})  # else it has folders of objects
                # one level up, they may be of anything
                is_far = self.source is None and own.parent.parent == place.parent
                if is_alone and video.name not in names and (names or is_far):
                    origin = folder if folder.is_relative_to(place) else place
                    self.reporter.say(f"note: {video.name}: taking the masks in {origin}")
                return _attach_files(video, _list_masks(folder))
        return match_masks(video, list(video.frames), video.unmatched) if video.unmatched else video

    def _open_source(self, source: Path, is_beside: bool) -> MaskFolders:
        if source not in self.mask_folders:
            self.mask_folders[source] = self._list_mask_folders(source, is_beside)
        return self.mask_folders[source]

    def _index_images(self, source: Path, is_deep: bool) -> dict[str, list[Path]]:
        """Return the images of an open source by name; those in subfolders only if `is_deep`."""
        if (source, is_deep) not in self.images_by_name:
            index = self.mask_folders[source]
            by_name = self.images_by_name[source, is_deep] = {}
            for path in (path for path in index.names if is_deep or not path.parts):
                for file in list_images(Path(index.locate(path))):
                    by_name.setdefault(file.stem, []).append(file)
        return self.images_by_name[source, is_deep]

    def _attach_exported_masks(self, video: OwnVideo) -> OwnVideo | None:
        """Return a clip of Roboflow with its masks, which have the unique names of its frames."""
        if not video.frames or not all(map(roboflow.is_exported, video.frames)):
            return None
        export = _locate_export(video)
        source = self.source or export
        self._open_source(source, is_beside=False)
        by_name = self._index_images(source, is_deep=True)
        files = {}
        for name, frame in video.frames.items():
            candidates = by_name.get(name + roboflow.MASK_SUFFIX) or by_name.get(name) or []
            if own := tuple(file for file in candidates if not file.samefile(frame.img)):
                files[name] = own[:1]
        # the only clip of a folder may have masks with other names
        return attach_matches(video, files, ()) if files or self._clips[export] > 1 else None

    @cached_property
    def _clips(self) -> Counter[Path]:
        return Counter(_locate_export(video) for video in self.videos if video.frames)

    @cached_property
    def _footage(self) -> annotation_masks.Footage:
        by_name = {video.name: video for video in self.videos}
        by_frame: dict[str, list[OwnVideo]] = {}
        for video in self.videos:
            for name in video.frames:
                by_frame.setdefault(name, []).append(video)

        @cache
        def read_size(name: str) -> tuple[int, int]:
            video = by_name[name]
            if video.frames:
                return images.image_size(next(iter(video.frames.values())).img)
            height, width, _ = next(video_files.frames(video.place)).shape
            return height, width

        def find_size(file: Path) -> tuple[int, int] | None:
            owners = by_frame.get(file.stem, [])
            if len(owners) != 1:
                owners = [by_name[part] for part in file.parts if part in by_name][-1:]
            owners = owners or list(self.videos[:2])
            return read_size(owners[0].name) if len(owners) == 1 else None

        places = {video.place for video in self.videos}
        return annotation_masks.Footage(places, list(by_name), by_frame, find_size)

    def _list_mask_folders(self, source: Path, is_beside: bool) -> MaskFolders:
        """Return the entry of `mask_folders` for `source`, without masks of neighbouring videos."""
        target = self.work / f"{len(self.mask_folders)}-{source.name}"
        ours = [video.name for video in self.videos]
        folder = annotation_masks.convert_annotations(
            source, target, self.classes, self.reporter, self._footage, is_beside
        )
        if folder is None or not is_folder(folder):
            return MaskFolders(str(source), (), source.stem, ())
        neighbours = {
            path.stem if path.suffix.lower() in images.VIDEO_SUFFIXES else path.name
            for parent in {_get_video_path(video).parent for video in self.videos}
            for path in (() if parent.is_relative_to(folder.absolute()) else list_entries(parent))
        } - {*ours, source.stem}
        paths = [path for path in file_tree.scan_folder(folder) if list_images(folder / path)]
        return MaskFolders(str(folder), paths, source.stem, ours, neighbours)


def _locate_export(video: OwnVideo) -> Path:
    return roboflow.locate_export(next(iter(video.frames.values())).img)


def _attach_files(video: OwnVideo, masks: Sequence[Path]) -> OwnVideo:
    if video.frames:
        return match_masks(video, list(video.frames), masks)
    return replace(video, unmatched=tuple(masks))


def _list_masks(folder: Path) -> list[Path]:
    """Return the masks in the folder of a video, or else in the folders of its objects."""
    objects = (path for path in sorted(list_entries(folder)) if is_object_folder(path.name))
    return list_images(folder) or [file for path in objects for file in list_images(path)]


def _get_video_path(video: OwnVideo) -> Path:
    """Return the file or folder of a video, not that of its frames, such as `clip/RGB`."""
    is_inner = folders.is_inner_name(video.place) and video.name == video.place.parent.name
    is_inner = is_inner or folders.guess_kind(video.place) == "img"
    return video.place.parent if is_inner else video.place


def find_mask_sources(video: Path) -> list[Path]:
    """Return where a video, a file or folder, may have masks: inside, beside it, and one level up.

    These are folders or files called `masks` or similar, and the folders of the frames, in which
    labelling tools save their files.
    """
    suffixes = {
        *annotation_masks.LABEL_SUFFIXES,
        *annotation_masks.ARRAY_SUFFIXES,
        *images.VIDEO_SUFFIXES,
        ".zip",
    }
    named = []
    exports = []
    for level, folder in enumerate((video, *video.parents[:2])):
        inside = sorted(list_entries(folder))
        named += [
            path
            for path in inside
            if folders.KIND_OF.get(path.stem.lower()) == "gt"
            and (path.suffix.lower() in suffixes or (not path.suffix and is_folder(path)))
        ]
        if level < 2 and has_label_files(inside):
            exports.append(folder)
    return [*named, *exports]


def has_label_files(entries: Sequence[Path]) -> bool:
    """Return whether some `entries` of a folder may be the files of a labelling tool."""
    frames = {path.stem for path in entries if path.suffix.lower() in images.IMAGE_SUFFIXES}
    has_yolo = any(path.suffix == yolo.SUFFIX and path.stem in frames for path in entries)
    return has_yolo or any(p.suffix.lower() in annotation_masks.LABEL_SUFFIXES for p in entries)


def match_masks(video: OwnVideo, names: Sequence[str], masks: Sequence[Path]) -> OwnVideo:
    """Return `video` with `masks` matched to its frames by `names`; see `match_to_frames`."""
    return attach_matches(video, *match_to_frames(str(video.place), names, masks))


def attach_matches(
    video: OwnVideo, files: Mapping[str, tuple[Path, ...]], notes: Sequence[str]
) -> OwnVideo:
    """Return `video` with the masks of its frames, and a note on what was assumed."""
    note = f"{video.name}: {'; '.join(notes)}" if notes else ""
    frames = {name: replace(f, masks=files.get(name, ())) for name, f in video.frames.items()}
    return replace(video, frames=frames, unmatched=(), note=note)


def match_maps(video: OwnVideo, length: int | None = None) -> OwnVideo:
    """Return `video` with its `unmatched_maps` matched to its frames, as masks are.

    `length` is that of a video file, of which `video.frames` may be a part. Raises DataError for
    files that match no frame, and for several of one frame.
    """
    frames = dict(video.frames)
    notes = [video.note] if video.note else []
    for kind, files in video.unmatched_maps.items():
        place = f"--map {arrays.get_file_array(kind).key}, {video.place}"
        if length is None:
            matches, assumed = match_to_frames(place, list(frames), files)
        else:
            by_position, assumed = match_to_video_file(place, length, files)
            matches = {name: by_position[int(name)] for name in frames if int(name) in by_position}
        for name, file in frame_names.FileMatch(matches, (), 0).require_one_per_frame().items():
            frames[name] = replace(frames[name], maps={**frames[name].maps, kind: file})
        notes += [f"{place}: {text}" for text in assumed]
    return replace(video, frames=frames, unmatched_maps={}, note="; ".join(notes))


def match_to_video_file(
    place: str, length: int, masks: Sequence[Path], *, assume_zero: bool = False
) -> tuple[dict[int, tuple[Path, ...]], list[str]]:
    """Do the same as `match_to_frames` for a video file of `length` frames, by their positions.

    Masks may be numbered from 0 or from 1. If the first is 1, they are numbered from 1 if this
    gives the last frame a mask; otherwise it is ambiguous, which is an error unless `assume_zero`.
    """
    files = {mask.stem: mask for mask in masks}
    positions, _ = _match_by_position(place, [f"{n:05d}" for n in range(length)], masks)
    is_counted = not positions and not frame_names.are_times(files)  # as with numbers of objects
    numbers = frame_names.parse_frame_numbers(files) if is_counted else {}
    first = min(numbers.values(), default=0)
    last = max(numbers.values(), default=0)
    start = 1 if first > 0 and last == length else 0
    if first == 1 and not start and not assume_zero:
        raise DataError(
            f"{files[next(iter(numbers))]}: may belong to the first or the second frame of "
            f"{place}. Extract the frames with the numbers of their masks, starting at 1 or "
            "0, and import that folder: "
            f"{shell('ffmpeg', '-i', place, '-start_number', 1, 'FRAMES/%05d.png')}"
        )
    matches, notes = match_to_frames(place, [f"{n + start:05d}" for n in range(length)], masks)
    if first:
        file = files[list(numbers)[-1 if start else 0]]
        frame = "the last frame" if start else f"frame {first}"
        notes = [f"masks are numbered from {start}; {file.name} is {frame}"]
    return {int(name) - start: own for name, own in matches.items()}, notes


def match_to_frames(
    place: str, names: Sequence[str], masks: Sequence[Path]
) -> tuple[dict[str, tuple[Path, ...]], list[str]]:
    """Return the masks of each frame of the video at `place`, and notes on what was assumed.

    Only the names of the files matter. Raises DataError for masks without a frame, and if it is not
    certain which frame they show.
    """
    numbered, notes = _match_by_position(place, names, masks)
    matches = numbered or frame_names.match_files(names, masks)
    if matches.extra:
        raise DataError(
            f"{place}: {len(matches.extra)} masks match no frame by number (first: "
            f"{min(matches.extra)}). The {len(names)} frames are {names[0]} to {names[-1]}. Rename "
            "or remove these masks."
        )
    if numbered is None and len(matches.files) < len(names):
        _check_leading_numbers(matches, set(names))
    if matches.shift:
        notes.append(f"{matches.describe_shift('mask')}: paired in order")
    several = [own for own in matches.files.values() if len({f.with_suffix("") for f in own}) > 1]
    has_folders = len({mask.parent for mask in masks}) > 1
    if len(several) > (0 if has_folders else len(matches.files) / 2):  # one per object
        most = max(map(len, several))
        notes.append(f"up to {most} masks per frame are combined, such as {several[0][1]}")
    elif numbered is None:
        matches.require_one_per_frame()
    masked = [name in matches.files for name in names]
    if 1 < sum(masked) < len(names) and all(masked[: sum(masked)]):
        notes.append(f"only the first {sum(masked)} frames have masks, according to their numbers")
    return matches.files, notes


def _check_leading_numbers(matches: frame_names.FileMatch[Path], names: set[str]) -> None:
    """Raise DataError if masks are matched by their last number, but begin with a frame's name."""
    starts = {
        file: (file.stem.rpartition("_")[0], frame)
        for frame, files in matches.files.items()
        for file in files
    }
    if all(start in names and start != file.parent.name for file, (start, _) in starts.items()):
        for file, (start, frame) in starts.items():
            if start != frame and file.stem.endswith(f"_{frame}"):
                raise DataError(
                    f"{file}: is ambiguous: it may be of frame {frame}, or an object of frame "
                    f"{start}. Name masks like their frames, in a folder for each object."
                )


def _match_by_position(
    place: str, names: Sequence[str], masks: Sequence[Path]
) -> tuple[frame_names.FileMatch[Path] | None, list[str]]:
    """Match masks that labelling tools number by position or task, not by the names of frames."""
    stems = {mask.stem for mask in masks}
    if len(masks) == 1 and stems.isdisjoint(names) and _is_named_like(masks[0], place):
        note = f"{masks[0].name} is named like the video, and is taken as its first frame's mask"
        return frame_names.FileMatch({names[0]: (masks[0],)}, (), 0), [note]
    # probably by CVAT, for a video whose frames had no names
    is_cvat = bool(stems) and not stems & set(names)
    is_cvat = is_cvat and all(
        _CVAT_FRAME.fullmatch(mask.stem)
        and (mask.parent.name == VOC_CLASS_FOLDER or annotation_masks.FOLDER in mask.parts)
        for mask in masks
    )
    notes: list[str] = []
    if tasks := {
        m: task for m in masks if (task := annotation_masks.LABEL_STUDIO_NAME.fullmatch(m.stem))
    }:
        positions, notes = _place_tasks(place, names, tasks)
        masks = [mask for mask in masks if mask in positions or mask not in tasks]
    elif stems and all(map(_CVAT_POSITION.fullmatch, stems)):
        positions = _place_cvat_frames(names, masks)
    elif is_cvat or all(map(_POSITION.fullmatch, stems)):
        positions = {mask: int(mask.stem[-6:]) for mask in masks}
        notes = ["frame_000000 of CVAT is taken as the first frame"] if is_cvat else []
    else:
        return None, []
    files: dict[str, tuple[Path, ...]] = {}
    for mask, position in sorted(positions.items()):
        if position < len(names):
            files[names[position]] = (*files.get(names[position], ()), mask)
    extra = tuple(mask for mask in masks if positions.get(mask, len(names)) >= len(names))
    return frame_names.FileMatch(files, extra, 0), notes


def _is_named_like(mask: Path, place: str) -> bool:
    video = Path(place)
    return mask.stem in (video.stem, video.parent.name if folders.is_inner_name(video) else None)


def _place_tasks(
    place: str, names: Sequence[str], tasks: Mapping[Path, re.Match[str]]
) -> tuple[dict[Path, int], list[str]]:
    """Return the frame position of Label Studio's masks, and notes on what was assumed.

    Of several annotations of a task, the last one counts, as in JSON exports.
    """
    numbers = {mask: (int(name["task"]), int(name["annotation"])) for mask, name in tasks.items()}
    latest = dict(sorted(numbers.values()))
    if len(latest) != len(names):
        raise DataError(
            f"{place}: Label Studio names masks by task, not by frame, and there are "
            f"{len(latest)} tasks for {len(names)} frames. Export them as JSON, which has the "
            "names of the frames, and import that file."
        )
    order = {pair: position for position, pair in enumerate(latest.items())}
    positions = {mask: order[pair] for mask, pair in numbers.items() if pair in order}
    notes = ["the tasks of Label Studio are taken in the order of the frames"]
    if len(positions) < len(tasks):
        notes.append("of several annotations of a task, the last one is used")
    return positions, notes


def _place_cvat_frames(names: Sequence[str], masks: Sequence[Path]) -> dict[Path, int]:
    """Return the frame position of masks from CVAT's tracks, which count the whole video from 0.

    A task with a start frame or a step exports only its own frames, named by these numbers.
    """
    positions = {mask: int(mask.stem.removeprefix("cvat-")) for mask in masks}
    numbers = [int(match[1]) for name in names if (match := _CVAT_FRAME.fullmatch(name))]
    if len(numbers) < len(names) or numbers == list(range(1, len(names) + 1)):  # as from FFmpeg
        return positions
    position_of = {number: position for position, number in enumerate(numbers)}
    return {
        mask: position_of[number] for mask, number in positions.items() if number in position_of
    }
