"""Read one source of masks: a folder, a URL, an archive, or the export of a labelling tool.

`MaskSource` unpacks archives, and renders labels to temporary mask images. `folder_forms` then
gives each video its files, by one pattern.
"""

import os
import uuid
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath

from vsodpipe.datasets.discovery import locations, roboflow
from vsodpipe.datasets.discovery.folder_forms import FileGroup, SourceTree
from vsodpipe.datasets.discovery.found import Conventions, FileSet, FoundVideo, recall_folders
from vsodpipe.datasets.discovery.patterns import PatternFile
from vsodpipe.datasets.discovery.remote_masks import RemoteMasks
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.label_targets import LabelTargets
from vsodpipe.datasets.naming import file_tree, folders
from vsodpipe.io import archive
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class MaskRequest:
    """Which masks to read, and where to put the files that are made of them."""

    source: str | None
    """The value of `--masks`; None for the `default_sources`."""
    work: Path
    """A temporary folder for the masks that are converted from labels."""
    locate_unpacked: Callable[[Path], Path]
    """Returns the folder into which an archive is unpacked."""
    classes: Sequence[str] = ()
    """The classes that are foreground; all if there are none."""
    is_required: bool = True
    """Whether it is an error if `source` has no masks of the videos."""
    conventions: Conventions = field(default_factory=dict)

    def choose_work_folder(self) -> Path:
        """Return a new path below `work`."""
        return self.work / uuid.uuid4().hex


class MaskSource:
    """An opened source of masks. Raises DataError for damaged labels.

    Args:
        source: An absolute path or a URL.
        videos: The videos that need masks.
        names: Their index.
        request: The selected classes, and the folders for temporary files.
        reporter: Receives warnings about the labels.
        is_beside: Whether `source` is the folder of the frames or videos themselves. Then only
            label files are read, since its images are not masks.
    """

    def __init__(
        self,
        source: str,
        videos: Sequence[FoundVideo],
        names: VideoNames,
        request: MaskRequest,
        reporter: Reporter,
        *,
        is_beside: bool = False,
    ) -> None:
        self._source = source
        self._videos = videos
        self._names = names
        self._request = request
        self._review = LabelReview(request.classes)
        self._root = source
        """The folder with the mask images."""
        self._origins: dict[str, Path] = {}
        """Each converted mask -> its label file."""
        self._class_files: list[Path] = []
        """The files that have told the colours of the selected classes."""
        self._archive: Path | None = None
        self._tree: Mapping[str, Collection[str]]
        if "://" in source:
            self._tree = RemoteMasks(source, names)
        else:
            tree = self._scan_or_convert(self._unpack(Path(source), reporter), is_beside)
            self._review.report(source, reporter)
            pairs = ((f, [*filter(locations.is_image_file, tree[f])]) for f in tree)
            self._tree = {f: files for f, files in pairs if files and locations.may_have_masks(f)}

    def _unpack(self, path: Path, reporter: Reporter) -> Path:
        """Unpack `path` if it is an archive, and return the folder; return other paths as given."""
        is_array = path.suffix.lower() in array_masks.ARRAY_SUFFIXES  # npz is a zip
        if is_array or not archive.is_archive(path):
            return path
        self._archive = path
        folder = archive.choose_target(self._request.locate_unpacked(path)).absolute()
        archive.extract_archive(path, folder, reporter)
        wrapper = folder / archive.strip_suffixes(path)
        return wrapper if folders.list_entries(folder) == [wrapper] else folder

    def _scan_or_convert(self, path: Path, is_beside: bool) -> file_tree.Tree:
        """Return the tree of mask images at `path`, and set `_root` to their folder.

        Label files are first rendered into a temporary folder, which also sets `_origins`.
        """
        self._root = str(path)
        tree: file_tree.Tree = {}
        if path.is_file():
            files = [path]
        elif is_beside:
            files = folders.list_entries(path)
        else:
            tree = file_tree.scan_folder(path)
            if not self._request.classes and _has_only_mask_images(path, tree):
                return tree
            files = [path / (folder + name) for folder, names in tree.items() for name in names]
        files = sorted(file for file in files if os.path.abspath(file) not in self._names.aliases)
        target = self._request.choose_work_folder() / path.name
        targets = LabelTargets(self._videos, self._names)
        origins = annotation_masks.convert_annotations(
            path, files, target, targets, self._review, is_beside=is_beside
        )
        if not origins:
            return tree
        self._root = str(target)
        self._origins = {str(mask): origin for mask, origin in origins.items()}
        if self._request.classes:
            self._class_files = [f for f in files if f.name == annotation_masks.VOC_CLASS_FILE]
        return file_tree.scan_folder(target)

    def assign(self, owner: str = "", *, is_private: bool = False) -> dict[str, FileSet]:
        """Return the masks by the URL of their video. Raises DataError as `SourceTree` does.

        The video with the URL `owner` gets the masks that name no video. They may lie in a folder
        of any name if the source `is_private` to it, or is a file that the user has named.
        """
        is_named_file = self._request.source is not None and self._root != self._source
        tree = SourceTree(
            self._source,
            self._root,
            self._tree,
            self._names,
            _is_mask_folder,
            owner=owner,
            takes_any_folder=is_private or is_named_file,
            origins=self._origins,
        )
        pattern, groups = tree.assign(recall_folders(self._request.conventions, self._source))
        return {url: self._make_file_set(tree, group, pattern) for url, group in groups.items()}

    def assign_roboflow_masks(self) -> dict[str, FileSet]:
        """Do the same for clips from Roboflow, whose file names are unique across all folders."""
        clips = [video for video in self._videos if roboflow.is_clip(video.frames)]
        by_stem: dict[str, list[Path]] = {}
        for folder in self._tree if clips else ():
            for file in folders.list_images(Path(self._root, folder)):
                by_stem.setdefault(file.stem, []).append(file)
        masks = {}
        for video in clips:
            placed = []
            for frame in video.frames:
                stems = (frame.img.stem + roboflow.MASK_SUFFIX, frame.img.stem)
                files = (file for stem in stems for file in by_stem.get(stem, ()))
                if mask := next((file for file in files if not file.samefile(frame.img)), None):
                    placed.append(PatternFile(str(mask), frame=frame.name))
            if placed:
                masks[video.url] = self._add_source_details(FileSet(placed=tuple(placed)))
        return masks

    def _make_file_set(self, tree: SourceTree, group: FileGroup, pattern: str) -> FileSet:
        folder = f"{self._root}/{group.folder}".removesuffix("/")
        files = tuple(f"{folder}/{name}" for name in group.files)
        masks = FileSet(None if files else folder, files, folder_pattern=pattern)
        if isinstance(self._tree, RemoteMasks):
            masks = masks.add_stamps(self._tree.get_stamps(tree.list_files(group)))
        return self._add_source_details(masks)

    def _add_source_details(self, masks: FileSet) -> FileSet:
        """Return `masks` with what is known about their source."""
        converted_masks = masks.list_files() if self._origins else []
        origins = {file: self._origins[os.path.normpath(file)] for file in converted_masks}
        return replace(
            masks,
            source=self._request.source or self._source,
            is_named=self._request.source is not None,
            origins={file: str(origin) for file, origin in origins.items()},
            label_files=frozenset([*self._class_files, *origins.values()]),
            archive=self._archive,
            omits_empty=self._review.omits_empty,
            has_class_names=bool(self._review.seen_classes),
            is_cvat_video=bool(origins) and self._review.cvat_videos.issuperset(origins.values()),
        )


def _is_mask_folder(name: str) -> bool:
    return name == locations.VOC_CLASS_FOLDER or folders.guess_kind(PurePosixPath(name)) == "gt"


def _has_only_mask_images(root: Path, tree: file_tree.Tree) -> bool:
    """Return whether a folder has mask images and no export, so that nothing is converted."""
    names = (name.lower() for names in tree.values() for name in names)
    if any(name.endswith(annotation_masks.LABEL_SUFFIXES) for name in names):
        return False
    files = (root / (folder + name) for folder, names in tree.items() for name in names)
    return any(map(annotation_masks.is_mask_image, files))
