"""Find the masks of each video by folder names: in `--masks`, or else near the video.

The entry point is `MaskFinder.find_masks`. A source is a folder, archive or label file that may
hold masks. A source is private if it can only have masks of one video, as `cat/GT` for `cat/RGB`. A
sibling is a source such as `cat_mask` beside `cat`. For patterns, see `mask_patterns`.
"""

from collections import Counter
from dataclasses import replace
from functools import cached_property
from pathlib import Path, PurePosixPath

from vsodpipe.datasets.discovery import roboflow
from vsodpipe.datasets.discovery.footage import Footage
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest, MaskSource
from vsodpipe.datasets.discovery.nearby_masks import NearbyMasks
from vsodpipe.datasets.masks.mask_options import are_values
from vsodpipe.errors import DataError
from vsodpipe.io.files import shorten_location
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter


class MaskFinder:
    """Finds the masks of some videos.

    Args:
        footage: The videos, indexed by name.
        request: The values of `--masks` and `--class`, and folders for temporary files.
        reporter: Receives notes on which masks were taken.
        may_be_part: Whether the videos may be a subset of a larger collection. If True, nearby
            masks that could belong to another video are not used, and a damaged nearby source
            that is not private causes a warning instead of an error.
    """

    def __init__(
        self, footage: Footage, request: MaskRequest, reporter: Reporter, *, may_be_part: bool
    ) -> None:
        self._footage = footage
        self._request = request
        self._reporter = reporter
        self._may_be_part = may_be_part
        self._nearby = NearbyMasks()
        self._siblings: dict[str, Path] = {}
        self._open_sources: dict[tuple[str, bool], MaskSource] = {}
        self._unused_sources: set[Path] = set()
        self._unreadable_sources: set[Path] = set()

    def find_masks(self) -> dict[str, FileSet]:
        """Return the masks by the URL of their video. Raises DataError if that is ambiguous."""
        masks = {video.url: self._find_for_video(video) for video in self._footage.videos}
        if self._unused_sources:
            self._reporter.say(
                f"note: {shorten_location(str(min(self._unused_sources)))} is not used. If it has "
                "masks of these videos, name it with --masks."
            )
        return {url: file_set for url, file_set in masks.items() if file_set is not None}

    def _find_for_video(self, video: FoundVideo) -> FileSet | None:
        """Search a video's Roboflow export, then `--masks` or else the nearby sources."""
        named_source = self._request.source
        if _is_roboflow_clip(video) and (named_source or not (video.has_masks or video.pattern)):
            export = roboflow.locate_export(video.frames[0].img)
            source = self._open_source(named_source or str(export), self._footage)
            masks = source.find_roboflow_masks(video)
            if masks or self._clips_per_export[export] > 1:  # a single clip may have other names
                return masks
        if named_source is not None:
            source = self._open_source(named_source, self._footage)
            return self._find_in_source(video, source, is_private=named_source == video.url)
        for path in self._nearby_sources.get(video.url, ()):
            if path not in self._unreadable_sources and (masks := self._search_nearby(video, path)):
                return masks
        return None

    @cached_property
    def _clips_per_export(self) -> Counter[Path]:
        """The number of videos in each export folder of the labelling tool Roboflow."""
        clips = filter(_is_roboflow_clip, self._footage.videos)
        return Counter(roboflow.locate_export(clip.frames[0].img) for clip in clips)

    @cached_property
    def _nearby_sources(self) -> dict[str, list[Path]]:
        """The URL of a video -> the sources to search, the nearest first.

        The first access also fills `_siblings`, and adds to `_unused_sources`.
        """
        sources_of = {}
        needs_names = self._request.classes and not are_values(self._request.classes)
        for video in self._footage.videos:
            if "://" in video.url or (video.has_masks and not needs_names):
                continue
            sources = self._nearby.list_sources(video.path, is_file=not video.frames)
            paths = (video.locate_outer_path(), *map(Path, video.old_paths))
            if sibling := next(filter(None, map(self._nearby.find_sibling, paths)), None):
                self._siblings[video.url] = sibling
                sources.insert(0, sibling)
            if video.pattern:  # with a pattern, nothing is guessed
                self._unused_sources.update(sources)
            elif sources:
                sources_of[video.url] = sources
        return sources_of

    @cached_property
    def _videos_near(self) -> dict[Path, list[FoundVideo]]:
        """Each nearby source -> the videos that it is searched for."""
        videos_of: dict[Path, list[FoundVideo]] = {}
        for video in self._footage.videos:
            for source in self._nearby_sources.get(video.url, ()):
                videos_of.setdefault(source, []).append(video)
        return videos_of

    def _open_source(self, source: str, footage: Footage, is_beside: bool = False) -> MaskSource:
        """Return the masks at the path `source`, which is opened only once.

        `is_beside` means that `source` also holds the frames or videos.
        """
        if (source, is_beside) not in self._open_sources:
            self._open_sources[source, is_beside] = MaskSource(
                source, footage, self._request, self._reporter, is_beside=is_beside
            )
        return self._open_sources[source, is_beside]

    def _search_nearby(self, video: FoundVideo, path: Path) -> FileSet | None:
        """Return the masks of `video` in the nearby source at `path`, or None."""
        is_sibling = path == self._siblings.get(video.url)
        if is_sibling and not self._may_be_part:
            self._reporter.say(f"note: {video.name}: taking the masks in {path}")
        video_path = video.path
        # clip/GT always has the masks of clip/RGB or clip, even if there are other videos
        is_inside = video.locate_outer_path() in (path, path.parent) or path == video_path
        is_private = (is_sibling or is_inside) and not video.shares_folder
        footage = Footage(
            self._videos_near[path],
            has_neighbours=not is_private,
            absent_paths=self._footage.absent_paths,
        )
        is_beside = path in (video_path, video_path.parent)
        try:
            source = self._open_source(str(path), footage, is_beside)
        except DataError as error:
            if is_private or not self._may_be_part:
                raise
            self._unreadable_sources.add(path)
            self._reporter.warn(f"no masks are taken from {shorten_location(str(path))}: {error}")
            return None
        masks = self._find_in_source(video, source, is_private)
        if masks is not None and path == video_path.parent:
            return replace(masks, is_among_videos=True)
        return masks

    def _find_in_source(
        self, video: FoundVideo, source: MaskSource, is_private: bool
    ) -> FileSet | None:
        """Return the masks of `video` in an open source, or None.

        A folder or image that is named after the video is preferred. Other folders are only
        considered if the source is private, or if there is just one video.
        """
        if (candidates := source.list_own_folders(video)) or source.list_named_folders(video):
            folder = source.index.choose_folder(video.name, candidates, is_certain=bool(candidates))
        elif first_frame_mask := source.find_first_frame_mask(video):
            return first_frame_mask
        elif is_private:
            folder = source.index.choose_folder(video.name, named_folders=[], is_certain=True)
        elif len(self._footage.videos) == 1:
            folder = self._choose_for_only_video(video, source)
        else:
            return None
        return None if folder is None else source.make_file_set(folder)

    def _choose_for_only_video(self, video: FoundVideo, source: MaskSource) -> PurePosixPath | None:
        """Return the mask folder for the only video when no folder has its name; None if unsafe."""
        is_nearby = self._request.source is None
        if is_nearby and source.index.names:
            footage = self._footage
            neighbours = footage.neighbours if self._may_be_part else ()
            has_neighbour = any(map(footage.is_other_video, neighbours))
            has_named_folders = any(source.index.names.values())
            if has_neighbour or has_named_folders:  # the masks may be those of another video
                self._unused_sources.add(Path(source.source))
                return None
        folder = source.index.choose_folder(video.name, named_folders=[], is_certain=True)
        if folder is None or source.has_files_of_neighbour(video, folder):
            return None
        self._report_guess(video, source, folder)
        return folder

    def _report_guess(self, video: FoundVideo, source: MaskSource, folder: PurePosixPath) -> None:
        """Tell the user if the chosen mask folder has another name, or lies above the video."""
        location = source.index.locate(folder)
        # Do not show the folder of converted or unpacked masks.
        origin = location if location.startswith(source.source) else source.source
        has_other_name = bool(source.index.names.get(folder))
        grandparent = video.locate_outer_path().parent.parent
        is_found_above = self._request.source is None and Path(source.source).parent == grandparent
        message = f"{video.name}: taking the masks in {redact(origin)}"
        if has_other_name and "://" in video.url:  # the videos beside it are unknown
            self._reporter.warn(f"{message}, although that folder has another name.")
        elif has_other_name or is_found_above:
            self._reporter.say(f"note: {message}")


def _is_roboflow_clip(video: FoundVideo) -> bool:
    """Return whether all frames have file names as the labelling tool Roboflow exports them."""
    return bool(video.frames) and all(roboflow.is_exported(f.img.stem) for f in video.frames)
