"""`LabelTargets`: the videos for which labels are rendered, with their names and sizes."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property

from vsodpipe.datasets.discovery import locations, patterns, roboflow
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.text import make_name_key


@dataclass(frozen=True, slots=True)
class AbsentVideo(FoundVideo):
    """A video whose files are gone, with the `size` that a dataset or store knows of its frames."""

    size: tuple[int, int] = (0, 0)


class LabelTargets:
    """Tells the readers of labels which masks are needed. `names` has the `videos` by URL."""

    def __init__(self, videos: Sequence[FoundVideo], names: VideoNames) -> None:
        self.names = names
        self.videos = {video.url: video for video in videos}
        self._sizes: dict[str, tuple[int, int]] = {}

    @cached_property
    def urls_by_frame(self) -> dict[str, list[str]]:
        """The stem of each image file -> the videos that have such a frame."""
        owners: dict[str, list[str]] = {}
        for url, video in self.videos.items():
            for frame in video.frames:
                owners.setdefault(frame.img.stem, []).append(url)
        return owners

    def find_video_names(self, texts: Iterable[str]) -> dict[str, str]:
        """Return the name of the video for those names of files or folders that have one."""
        names = {text: self.names.find_name(text) for text in texts}
        return {text: name for text, name in names.items() if name in self.names.index}

    def select_masks(self, paths: Collection[str]) -> set[str]:
        """Filter mask paths, such as `cat/00000`, to those that may belong to the videos.

        A path is kept if one of its folders is named like a video, or if it has no folder. If no
        path has such a folder, all are kept. Masks from the labelling tool Roboflow are matched by
        their unique file names instead.
        """
        named = self.find_video_names({name for path in paths for name in path.split("/")[:-1]})
        video_folders = {f for f in named if make_name_key(f) == named[f]} or set(named)
        has_exported_frames = any(map(roboflow.is_exported, self.urls_by_frame))

        def is_selected(path: str) -> bool:
            *parents, stem = path.split("/")
            if has_exported_frames and roboflow.is_exported(stem):
                return stem in self.urls_by_frame
            return not (video_folders and parents and video_folders.isdisjoint(parents))

        return set(filter(is_selected, paths))

    def find_size(self, stem: str, folder_names: Sequence[str]) -> tuple[int, int] | None:
        """Return (height, width) of the video that a label file belongs to; None if unclear.

        Args:
            stem: The name of the label file without its extension.
            folder_names: The folders in the path of the label file, the outermost first.
        """
        folder = "/".join(folder_names)
        names = (n for n in map(make_name_key, reversed(folder_names)) if n in self.names.index)
        named = [patterns.look_up_videos(self.names.index, name, folder) for name in names]
        for urls in (self.urls_by_frame.get(stem, []), *named, self.videos):
            if len(urls) == 1:  # the first clue that leaves one video decides
                return self.read_size(self.videos[next(iter(urls))])
        return None

    def read_size(self, video: FoundVideo) -> tuple[int, int]:
        """Return (height, width) of the frames of a video. Raises DataError if it is damaged."""
        if isinstance(video, AbsentVideo):
            return video.size
        if video.url not in self._sizes:
            if video.frames:
                size = images.image_size(video.frames[0].img)
            else:
                stamp = video.stamp or locations.read_stamp(video.url)
                size = video_files.size(locations.locate_file(video.url, stamp))
            self._sizes[video.url] = size
        return self._sizes[video.url]
