"""Attach masks and maps to the frames of `import --own`, and tell the user how they were paired.

`FrameLabeller` turns a video from discovery into `ImportFrame`s. It collects the notes and warnings
of all videos, so that each is printed once. A map is a further array from `--map`, such as depth.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.arrays import get_file_array
from vsodpipe.datasets import given_flow, user_maps
from vsodpipe.datasets.discovery import matching, settling
from vsodpipe.datasets.discovery.found import Convention, FoundVideo
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.importing.annotations.label_targets import AbsentVideo
from vsodpipe.datasets.importing.import_types import ImportFrame
from vsodpipe.datasets.left_out import ArrayCount
from vsodpipe.datasets.naming import frame_names
from vsodpipe.io.video.recording import read_dropped_frames
from vsodpipe.runtime.progress import Reporter


class FrameLabeller:
    """Pairs files with frames for one import. `unlabelled` is the value of `--unlabelled`.

    The methods raise DataError for files that match no frame.
    """

    def __init__(self, map_folders: Mapping[MapFolder, Convention], unlabelled: str | None) -> None:
        self.map_folders = map_folders
        self._unlabelled = unlabelled
        self._notes: list[str] = []
        self._warnings_by_option: dict[str, list[str]] = {}
        self._frame_count = 0
        self._omitted_count = 0
        """Frames that the labels omit, so that they may be either empty or unlabelled."""
        self._map_counts: Counter[str] = Counter()
        self.counts: list[ArrayCount] = []
        self.object_names: dict[str, dict[str, int]] = {}
        """For each video that got masks: the ID for each text of {object}."""

    def label_images(self, video: FoundVideo, step: int) -> list[ImportFrame]:
        """Return the frames of an image sequence with their masks and maps.

        `step` is `--stride`.
        """
        by_name = {
            frame.name: ImportFrame(
                frame.img, (frame.gt,) if frame.gt else (), frame.maps, frame.name
            )
            for frame in video.frames
        }
        selected_names = frame_names.subsample_frames(list(by_name), step)
        return self._attach_masks_and_maps(
            video, [by_name[name] for name in selected_names], list(by_name)
        )

    def label_decoded(
        self, video: FoundVideo, length: int, files: Mapping[str, Path]
    ) -> list[ImportFrame]:
        """Return the decoded frames of a video file with their masks and maps.

        Args:
            video: The video file.
            length: Its number of frames, before `--stride` is applied.
            files: Frame name -> decoded image, for the frames that are imported.
        """
        return self._attach_masks_and_maps(video, list(map(ImportFrame, files.values())), length)

    def _attach_masks_and_maps(
        self, video: FoundVideo, frames: list[ImportFrame], all_frames: Sequence[str] | int
    ) -> list[ImportFrame]:
        """Return `frames` with their masks and maps.

        `frames` may be subsampled, so files are matched against `all_frames`: the names of all
        frames, or the length of a video file.
        """
        given = Counter(kind for frame in video.frames for kind in frame.files() if kind != "img")
        if video.masks is not None:
            matcher = matching.Matcher.from_video(video)
            match = self._match(video, matcher, all_frames, video.convention.names, video.name)
            given["gt"] = len(match.files)
            self.object_names[video.name] = match.object_names
            frames = [_attach_masks(frame, match) for frame in frames]
            if video.masks.omits_empty and self._unlabelled is None:
                self._omitted_count += sum(not frame.masks for frame in frames)
        if self._unlabelled == "empty" and any(frame.masks for frame in frames):
            frames = [replace(frame, is_empty=not frame.masks) for frame in frames]
        for folder, convention in self.map_folders.items():
            if video.name not in folder.files:
                continue
            option = f"--map {folder.name.key}"
            title = f"{option}, {video.name}"
            matcher = matching.Matcher.from_video(video, folder.files[video.name], f"{option}=")
            match = self._match(video, matcher, all_frames, convention.names, title)
            file_of = match.require_one_per_frame()
            given[folder.array.kind] = len(file_of)
            for position, frame in enumerate(frames):
                if frame.stem in file_of:
                    maps = {**frame.maps, folder.array.kind: file_of[frame.stem]}
                    frames[position] = replace(frame, maps=maps)
        for kind, count in given.items():
            stored = sum(bool(f.masks) if kind == "gt" else kind in f.maps for f in frames)
            self.counts.append(ArrayCount(video.name, get_file_array(kind).key, count, stored))
        self._check_given_flow(video, frames)
        self._frame_count += len(frames)
        self._map_counts.update(kind for frame in frames for kind in frame.maps)
        return frames

    def _check_given_flow(self, video: FoundVideo, frames: Sequence[ImportFrame]) -> None:
        """Raise DataError if frames lack flow, which unlike a map has to be complete."""
        for key in (folder.name.key for folder in self.map_folders):
            if key in given_flow.KEYS:
                files = {frame.stem: frame.maps[key] for frame in frames if key in frame.maps}
                given_flow.complete_files(key, video.name, [f.stem for f in frames], files)

    def _match(
        self,
        video: FoundVideo,
        matcher: matching.Matcher,
        all_frames: Sequence[str] | int,
        names: str,
        title: str,
    ) -> matching.FrameMatch:
        """Match files to frames, and keep the notes and warnings for later.

        Args:
            video: The video.
            matcher: That of its masks, or of the files of one map.
            all_frames: The names of all frames, or the length of a video file.
            names: The pattern of the file names in their source.
            title: The prefix of the notes.
        """
        has_file = isinstance(all_frames, int) and not isinstance(video, AbsentVideo)
        dropped = read_dropped_frames(video.path) if has_file else 0
        match = settling.match_files(replace(matcher, frames=all_frames, dropped=dropped), names)
        if match.notes:
            self._notes.append(f"{title}: {'; '.join(match.notes)}")
        self._warnings_by_option.setdefault(matcher.option, []).append(match.doubt)
        return match

    def report(self, reporter: Reporter) -> None:
        """Warn of videos whose files may be paired with the wrong frames."""
        for doubts in self._warnings_by_option.values():
            matching.report_doubts(doubts, reporter)

    def list_notes(self) -> list[str]:
        """Return how many frames have each map or lack labels, and what was assumed."""
        notes = [matching.describe_unlabelled(self._omitted_count)] if self._omitted_count else []
        for folder in self.map_folders if self._frame_count else ():
            count = self._map_counts[folder.array.kind]
            is_detected = folder.name.role is None
            notes.append(
                user_maps.describe_map(folder.array, count, self._frame_count, is_detected)
            )
        return notes + self._notes


def _attach_masks(frame: ImportFrame, match: matching.FrameMatch) -> ImportFrame:
    files = match.files.get(frame.stem, ())
    object_ids = tuple(match.object_ids[file] for file in files) if match.object_ids else ()
    return replace(frame, masks=tuple(map(Path, files)), object_ids=object_ids)
