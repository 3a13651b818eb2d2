"""The videos that a source of masks is searched for, indexed by their names."""

from collections.abc import Collection, Iterable, Sequence
from functools import cached_property
from pathlib import Path

from vsodpipe.datasets.discovery import found, locations, mask_siblings, roboflow
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.text import make_name_key


class Footage:
    """Some `videos`. Without `has_neighbours`, the source cannot have masks of other videos."""

    def __init__(self, videos: Sequence[FoundVideo], *, has_neighbours: bool = True) -> None:
        self.videos = videos
        self._has_neighbours = has_neighbours
        self._sizes: dict[str, tuple[int, int]] = {}

    @cached_property
    def aliases(self) -> dict[str, list[str]]:
        """The URL of each video -> the names that its masks may have, the best first."""
        aliases = {}
        for video in self.videos:
            names = found.list_aliases(video.name, video.path, is_file=not video.frames)
            aliases[video.url] = list(map(make_name_key, names))
        return aliases

    @cached_property
    def by_alias(self) -> dict[str, list[FoundVideo]]:
        """Each of the `aliases` -> the videos that have it."""
        videos_of: dict[str, list[FoundVideo]] = {}
        for video in self.videos:
            for alias in self.aliases[video.url]:
                videos_of.setdefault(alias, []).append(video)
        return videos_of

    @cached_property
    def frame_owners(self) -> dict[str, list[FoundVideo]]:
        """The stem of each image file -> the videos that have such a frame."""
        owners: dict[str, list[FoundVideo]] = {}
        for video in self.videos:
            for frame in video.frames:
                owners.setdefault(frame.img.stem, []).append(video)
        return owners

    @cached_property
    def parent_names(self) -> set[str]:
        """The names of all folders above the videos, such as those of classes."""
        parents = {locations.get_folder(video.url) for video in self.videos}
        return {name for parent in parents for name in locations.to_path(parent).parts}

    @cached_property
    def neighbours(self) -> dict[str, Path]:
        """Name and path of the files and folders beside the videos, which may be other videos."""
        parents = set()
        for video in self.videos if self._has_neighbours else ():
            if "://" not in video.url and not (video.pattern and video.frames):
                path = video.locate_outer_path()
                parents.add(path.parent)
                if folders.is_inner_name(path):  # dog/video.mp4 is beside cat/video.mp4
                    parents.add(path.parent.parent)
        above = {folder for parent in parents for folder in (parent, *parent.parents)}
        neighbours = {}
        for parent in parents:
            for path in folders.list_entries(parent):
                name = make_name_key(mask_siblings.strip_suffix(path).name)
                if name not in self.by_alias and path not in above:
                    neighbours[name] = path
        return neighbours

    def is_other_video(self, name: str) -> bool:
        """Return whether a video with this `name` lies beside the videos."""
        path = self.neighbours.get(make_name_key(name))
        if path is None or folders.is_mask_or_result(path) or folders.guess_kind(path):
            return False
        return locations.is_video_file(str(path)) or folders.find_frame_folder(path) is not None

    def match_videos(self, names: Iterable[str]) -> set[str]:
        """Return those `names` of files or folders that stand for one of the videos."""
        known = [*self.by_alias, *self.neighbours]
        matches = frame_names.match_names(known, names, stills=True).frames
        return {name for name, alias in matches.items() if alias in self.by_alias}

    def select_masks(self, paths: Collection[str]) -> set[str]:
        """Return the `paths` of masks, such as `cat/00000`, without those of other videos.

        If no folder is named like one of the videos, all are kept for the only video.
        """
        folder_names = dict.fromkeys(name for path in paths for name in path.split("/")[:-1])
        ours = self.match_videos(folder_names)
        has_exported_frames = any(map(roboflow.is_exported, self.frame_owners))
        selected = set()
        for path in paths:
            *parents, stem = path.split("/")
            if has_exported_frames and roboflow.is_exported(stem):
                is_selected = stem in self.frame_owners
            else:
                is_selected = not ours or not parents or not ours.isdisjoint(parents)
            if is_selected:
                selected.add(path)
        return selected

    def find_size(self, stem: str, folder_names: Sequence[str]) -> tuple[int, int] | None:
        """Return (height, width) for a label file, given its names; None if it is of no video."""
        aliases = (name for name in map(make_name_key, folder_names) if name in self.by_alias)
        candidates = [self.frame_owners.get(stem, [])]
        for alias in reversed(list(aliases)):
            namesakes = self.by_alias[alias]
            candidates += [namesakes, [v for v in namesakes if v.path.parent.name in folder_names]]
        for videos in (*candidates, self.videos):
            if len(videos) == 1:
                return self.read_size(videos[0])
        return None

    def read_size(self, video: FoundVideo) -> tuple[int, int]:
        """Return (height, width) of the frames of a video. Raises DataError if it is damaged."""
        if video.url not in self._sizes:
            if video.frames:
                size = images.image_size(video.frames[0].img)
            else:
                stamp = video.stamp or locations.read_stamp(video.url)
                size = video_files.size(locations.locate_file(video.url, stamp))
            self._sizes[video.url] = size
        return self._sizes[video.url]
