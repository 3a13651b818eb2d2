"""`Footage`: an index of the videos for which masks are searched, by their names and frames.

An alias is a name by which a mask folder may refer to a video: `cat/video.mp4` may be `cat` or
`video`. A neighbour is a file or folder beside the videos that the user did not name. A neighbour
may be another video, whose masks must not be taken for those of the named videos.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import cached_property
from pathlib import Path

from vsodpipe.datasets.discovery import found, locations, mask_siblings, roboflow
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import folders, frame_pairing
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.text import make_name_key


class Footage:
    """Answers which of the `videos` a mask file or folder belongs to.

    Pass `has_neighbours=False` if the searched masks cannot include masks of other videos.
    `absent_paths` are those of deleted or unlisted videos, which count as neighbours.
    """

    def __init__(
        self,
        videos: Sequence[FoundVideo],
        *,
        has_neighbours: bool = True,
        absent_paths: Sequence[str] = (),
    ) -> None:
        self.videos = videos
        self.absent_paths = absent_paths
        self._has_neighbours = has_neighbours
        self._sizes: dict[str, tuple[int, int]] = {}

    @cached_property
    def aliases(self) -> dict[str, list[str]]:
        """The URL of each video -> the names that its masks may have, the best first."""
        aliases = {}
        for video in self.videos:
            names = found.list_aliases(video.name, video.path, is_file=not video.frames)
            aliases[video.url] = list(map(make_name_key, names))
        return found.add_old_aliases(aliases, {v.url: v.old_paths for v in self.videos})

    @cached_property
    def qualified_aliases(self) -> dict[str, list[str]]:
        """The `aliases`, and for videos of the same name one such as `day1/cat`."""
        return found.qualify_aliases(self.aliases, {v.url: v.path for v in self.videos})

    @cached_property
    def by_alias(self) -> dict[str, list[FoundVideo]]:
        """Each of the `aliases` -> the videos that have it."""
        videos_by_alias: dict[str, list[FoundVideo]] = {}
        for video in self.videos:
            for alias in self.aliases[video.url]:
                videos_by_alias.setdefault(alias, []).append(video)
        return videos_by_alias

    @cached_property
    def videos_by_frame(self) -> dict[str, list[FoundVideo]]:
        """The stem of each image file -> the videos that have such a frame."""
        owners: dict[str, list[FoundVideo]] = {}
        for video in self.videos:
            for frame in video.frames:
                owners.setdefault(frame.img.stem, []).append(video)
        return owners

    @cached_property
    def parent_names(self) -> set[str]:
        """The names of all folders above the videos, such as those of classes."""
        urls = [url for video in self.videos for url in (video.url, *video.old_paths)]
        parents = set(map(locations.get_folder, (*urls, *self.absent_paths)))
        return {name for parent in parents for name in locations.to_path(parent).parts}

    @cached_property
    def neighbours(self) -> dict[str, Path]:
        """Name and path of the files and folders beside the videos, which may be other videos."""
        if not self._has_neighbours:
            return {}
        parents = set()
        for video in self.videos:
            if "://" not in video.url and not (video.pattern and video.frames):
                path = video.locate_outer_path()
                parents.add(path.parent)
                if folders.is_inner_name(path):  # dog/video.mp4 is beside cat/video.mp4
                    parents.add(path.parent.parent)
        ancestors = {folder for parent in parents for folder in (parent, *parent.parents)}
        neighbours = {}
        for parent in parents:
            for path in folders.list_entries(parent):
                name = make_name_key(mask_siblings.strip_suffix(path).name)
                if name not in self.by_alias and path not in ancestors:
                    neighbours[name] = path
        for url in self.absent_paths:
            if (name := make_name_key(found.derive_video_name(url))) not in self.by_alias:
                neighbours.setdefault(name, Path(url))
        return neighbours

    def is_other_video(self, name: str) -> bool:
        """Return whether a video with this `name` lies beside the videos."""
        path = self.neighbours.get(make_name_key(name))
        if path is None or folders.is_mask_or_result(path) or folders.guess_kind(path):
            return False
        return locations.is_video_file(str(path)) or folders.find_frame_folder(path) is not None

    def filter_video_names(self, names: Iterable[str]) -> set[str]:
        """Return the file or folder `names` that refer to one of the indexed videos."""
        video_names = [*self.by_alias, *self.neighbours]
        # Reuse the matching of masks to still images, with video names in place of image names.
        matches = frame_pairing.match_names(video_names, names, stills=True).frames
        return {name for name, alias in matches.items() if alias in self.by_alias}

    def select_masks(self, paths: Collection[str]) -> set[str]:
        """Filter mask paths, such as `cat/00000`, to those that may belong to the indexed videos.

        A path is kept if one of its folders is named like a video, or if it has no folder. If no
        path has such a folder, all are kept. Masks from the labelling tool Roboflow are matched by
        their unique file names instead.
        """
        folder_names = dict.fromkeys(name for path in paths for name in path.split("/")[:-1])
        video_folders = self.filter_video_names(folder_names)
        has_exported_frames = any(map(roboflow.is_exported, self.videos_by_frame))
        selected = set()
        for path in paths:
            *parents, stem = path.split("/")
            if has_exported_frames and roboflow.is_exported(stem):
                is_selected = stem in self.videos_by_frame
            else:
                is_selected = (
                    not video_folders or not parents or not video_folders.isdisjoint(parents)
                )
            if is_selected:
                selected.add(path)
        return selected

    def find_size(self, stem: str, folder_names: Sequence[str]) -> tuple[int, int] | None:
        """Return (height, width) of the video that a label file belongs to; None if unclear.

        Args:
            stem: The name of the label file without its extension.
            folder_names: The folders in the path of the label file, the outermost first.
        """
        aliases = (name for name in map(make_name_key, folder_names) if name in self.by_alias)
        # Clues, best first: a frame with this name, then folder names from the innermost outwards.
        candidates = [self.videos_by_frame.get(stem, [])]
        for alias in reversed(list(aliases)):
            namesakes = self.by_alias[alias]
            same_parent = [video for video in namesakes if video.path.parent.name in folder_names]
            candidates += [namesakes, same_parent]
        # The first clue that leaves exactly one video decides.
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
