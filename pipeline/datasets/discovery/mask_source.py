"""Open one source of masks: a folder, a URL, an archive, or the export of a labelling tool.

`MaskSource` unpacks archives, renders labels to temporary mask images, and indexes the folders of
images. `MaskFinder` then asks for the `FileSet` of each video. A neighbour is a video that lies
beside the user's videos but was not named; the masks of neighbours are left out.
"""

import os
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain, combinations
from pathlib import Path, PurePosixPath

from vsodpipe.datasets.discovery import locations, roboflow
from vsodpipe.datasets.discovery.footage import Footage
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo, derive_video_name, list_aliases
from vsodpipe.datasets.discovery.mask_folders import MaskFolders
from vsodpipe.datasets.discovery.patterns import PatternFile
from vsodpipe.datasets.discovery.remote_masks import RemoteMasks
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.naming import file_tree, flat, folders
from vsodpipe.io import archive
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class MaskRequest:
    """Which masks to look for, and where to put the files that are made of them."""

    source: str | None
    """The value of `--masks`; None to search near the videos."""
    work: Path
    """A temporary folder for the masks that are converted from labels."""
    locate_unpacked: Callable[[Path], Path]
    """Returns the folder into which an archive is unpacked."""
    classes: Sequence[str] = ()
    """The classes that are foreground; all if there are none."""
    is_required: bool = True
    """Whether it is an error if `source` has no masks of the videos."""

    def choose_work_folder(self) -> Path:
        """Return a new path below `work`."""
        return self.work / uuid.uuid4().hex


class MaskSource:
    """An opened source of masks. Raises DataError for damaged labels.

    Args:
        source: An absolute path or a URL.
        footage: The videos that need masks, indexed by name.
        request: The selected classes, and the folders for temporary files.
        reporter: Receives warnings about the labels.
        is_beside: Whether `source` is the folder of the frames or videos themselves. Then only
            label files are read, since its images are not masks.

    Attributes:
        index: The folders that have mask images, by the video names in their paths.
    """

    def __init__(
        self,
        source: str,
        footage: Footage,
        request: MaskRequest,
        reporter: Reporter,
        *,
        is_beside: bool = False,
    ) -> None:
        self.source = source
        self._footage = footage
        self._request = request
        self._review = LabelReview(request.classes)
        self._origins: dict[str, list[Path]] = {}
        """Each converted mask -> its label files."""
        self._class_files: list[Path] = []
        """The files that have told the colours of the selected classes."""
        self._root = source
        """The folder with the mask images."""
        self._remote: RemoteMasks | None = None
        self._top_stamps: Mapping[str, str | None]
        """The name of each file directly in that folder, with its stamp if that is known."""
        if "://" in source:
            self._remote = RemoteMasks(source, footage, self._make_index)
            self._top_stamps = self._remote.list_images("")
            image_folders = self._remote.list_folders()
        else:
            tree = self._scan_or_convert(self._unpack(Path(source), reporter), is_beside)
            self._review.report(source, reporter)
            self._top_stamps = dict.fromkeys(tree.get("", ()))
            image_folders = [f for f in tree if any(map(locations.is_image_file, tree[f]))]
        self.index = self._make_index(image_folders)

    def _make_index(self, image_folders: list[str]) -> MaskFolders:
        stem = locations.to_path(self.source).stem
        neighbours = self._list_neighbours(image_folders) - {stem}
        return MaskFolders(self._root, image_folders, stem, [*self._footage.by_alias], neighbours)

    def _unpack(self, path: Path, reporter: Reporter) -> Path:
        """Unpack `path` if it is an archive, and return the folder; return other paths as given."""
        is_array = path.suffix.lower() in array_masks.ARRAY_SUFFIXES  # npz is a zip
        if is_array or not archive.is_archive(path):
            return path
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
        video_paths = self._footage.aliases.keys()
        files = sorted(file for file in files if os.path.abspath(file) not in video_paths)
        target = self._request.choose_work_folder() / path.name
        origins = annotation_masks.convert_annotations(
            path, files, target, self._footage, self._review, is_beside=is_beside
        )
        if not origins:
            return tree
        self._root = str(target)
        self._origins = {str(mask): label_files for mask, label_files in origins.items()}
        if self._request.classes:
            self._class_files = [f for f in files if f.name == annotation_masks.VOC_CLASS_FILE]
        return file_tree.scan_folder(target)

    def _list_neighbours(self, image_folders: Sequence[str]) -> set[str]:
        """Return the names of the other videos that the source may have masks of."""
        if not image_folders:
            return set()
        footage = self._footage
        names = {n for n, path in footage.neighbours.items() if not path.is_relative_to(self._root)}
        if "" in image_folders:  # the masks are at the top, so subfolders are not needed
            return names
        for folder in image_folders:
            parts = folder.split("/")
            if not names.isdisjoint(parts) and not footage.by_alias.keys().isdisjoint(parts):
                # `train/cat` has masks of cat, also if some folder `train` lies beside that video
                names -= {part for part in parts if not footage.is_other_video(part)}
        return names

    def list_named_folders(self, video: FoundVideo) -> list[PurePosixPath]:
        """Return the folders that have a name of `video` in their path."""
        for alias in self._footage.aliases[video.url]:
            if named_folders := self.index.list_named(alias):
                return named_folders
        return []

    def list_own_folders(self, video: FoundVideo) -> list[PurePosixPath]:
        """Return the named folders of `video` under its present path, or else under an old one."""
        old_names = [make_name_key(derive_video_name(path)) for path in video.old_paths]
        aliases = self._footage.aliases[video.url]
        # An old name counts only together with the old folder, as `day1/cat`.
        present_names = map(make_name_key, list_aliases(video.name, video.path, not video.frames))
        name = next(filter(self.index.list_named, present_names), "")
        own_folders = self._drop_namesakes(video.path, aliases, name)
        for path, name in zip(video.old_paths, old_names, strict=True):
            # If a video has this name now, only the old folder can tell.
            parent = "" if name in aliases else locations.to_path(path).parent.name
            own_folders = own_folders or self._drop_namesakes(Path(path), [name], name, parent)
        return own_folders

    def _drop_namesakes(
        self, path: Path, aliases: Sequence[str], name: str, parent: str = ""
    ) -> list[PurePosixPath]:
        """Return the mask folders with a `name`, except those of another video of that name.

        For the video at the `path` cats/a.mp4, this drops `dogs/a`. With a `parent`, a folder has
        to have that name in its path too.
        """
        candidates = self.index.list_named(name)
        if len(candidates) == 1 and len(self.index.names[candidates[0]]) == 1 and not parent:
            return candidates
        names = {*path.parent.parts, *aliases}
        candidates = self._list_below(name, names)
        candidates = [f for f in candidates if not parent or parent in self.index.names[f]]

        def is_other_parent(name: str) -> bool:
            """Return whether `name` is the folder of another video, as `dogs` above."""
            namesake = path.parent.parent / name / path.name
            is_video = os.path.exists(namesake) and not namesake.is_relative_to(self._root)
            is_beside_own = self.index.are_siblings(name, path.parent.name)
            return is_video or is_beside_own

        extra_names = {folder: self.index.names[folder] - names for folder in candidates}
        plausible_folders = [
            folder for folder in candidates if not any(map(is_other_parent, extra_names[folder]))
        ]
        exact_folders = [folder for folder in plausible_folders if not extra_names[folder]]
        return exact_folders or plausible_folders

    def _list_below(self, name: str, parents: set[str]) -> list[PurePosixPath]:
        """Return the folders with a `name` whose paths name no folders of videos but `parents`.

        They are looked up, since thousands of videos may have one name.
        """
        own = sorted(
            parent
            for parent in parents & self._footage.parent_names
            if self.index.list_named(parent)
        )
        subsets = (frozenset(c) for count in range(len(own) + 1) for c in combinations(own, count))
        return [f for subset in subsets for f in self._by_parents.get((name, subset), ())]

    @cached_property
    def _by_parents(self) -> dict[tuple[str, frozenset[str]], list[PurePosixPath]]:
        """(A name in its path, the names there that folders above videos have) -> mask folders."""
        by_parents: dict[tuple[str, frozenset[str]], list[PurePosixPath]] = {}
        for folder, names in self.index.names.items():
            for name in names:
                key = (name, frozenset(names & self._footage.parent_names))
                by_parents.setdefault(key, []).append(folder)
        return by_parents

    def has_files_of_neighbour(self, video: FoundVideo, folder: PurePosixPath) -> bool:
        """Return whether files in a `folder` are named after another video, as `bee_0001.png`."""
        stems = {locations.to_path(f).stem for f in self.make_file_set(folder).list_files()}
        stems -= {frame.img.stem for frame in video.frames}
        names = {*map(flat.strip_number, stems), *(stem for stem in stems if not stem.isdecimal())}
        names -= {locations.to_path(self.source).stem}
        return any(map(self._footage.is_other_video, names))

    def make_file_set(self, folder: PurePosixPath) -> FileSet:
        """Return the masks in one of the folders of `index`."""
        masks = FileSet(folder=self.index.locate(folder))
        if self._remote is not None:
            stamps = self._remote.list_video_masks("".join(f"{part}/" for part in folder.parts))
            masks = masks.add_stamps({f"{masks.folder}/{name}": stamps[name] for name in stamps})
        return self._add_source_details(masks)

    def find_first_frame_mask(self, video: FoundVideo) -> FileSet | None:
        """Return the first frame's mask if it is named like the video, as `cat.png`; else None."""
        old_names = set(map(derive_video_name, video.old_paths))
        names = (video.name, *(n for n in self._footage.aliases[video.url] if n in old_names))
        name = next((name for name in names if name in self._top_images), video.name)
        files = self._top_images.get(name)
        if not files or any(frame.name == name for frame in video.frames):
            return None
        stamps = {file: self._top_stamps[file.removeprefix(f"{self._root}/")] for file in files}
        return self._add_source_details(FileSet(files=tuple(files)).add_stamps(stamps))

    def find_roboflow_masks(self, video: FoundVideo) -> FileSet | None:
        """Return the masks of a video from the labelling tool Roboflow; None without any.

        Roboflow's frame names are unique, so the masks are looked up by name in all folders.
        """
        mask_files = []
        for frame in video.frames:
            stems = (frame.img.stem + roboflow.MASK_SUFFIX, frame.img.stem)
            files = (file for stem in stems for file in self._all_images.get(stem, ()))
            if mask := next((file for file in files if not file.samefile(frame.img)), None):
                mask_files.append(PatternFile(str(mask), frame=frame.name))
        return self._add_source_details(FileSet(placed=tuple(mask_files))) if mask_files else None

    @cached_property
    def _top_images(self) -> dict[str, list[str]]:
        """File stem -> the images with that stem directly in the root folder."""
        by_stem: dict[str, list[str]] = {}
        for name in filter(locations.is_image_file, self._top_stamps):
            by_stem.setdefault(os.path.splitext(name)[0], []).append(f"{self._root}/{name}")
        return by_stem

    @cached_property
    def _all_images(self) -> dict[str, list[Path]]:
        """File stem -> the images with that stem in any mask folder."""
        by_stem: dict[str, list[Path]] = {}
        for folder in self.index.names:
            for file in folders.list_images(Path(self.index.locate(folder))):
                by_stem.setdefault(file.stem, []).append(file)
        return by_stem

    def _add_source_details(self, masks: FileSet) -> FileSet:
        """Return `masks` with what is known about their source."""
        converted_masks = masks.list_files() if self._origins else []
        origins = {file: self._origins[os.path.normpath(file)] for file in converted_masks}
        return replace(
            masks,
            source=self._request.source or self.source,
            root=self._root,
            is_named=self._request.source is not None,
            origins={file: str(label_files[-1]) for file, label_files in origins.items()},
            label_files=frozenset(chain(self._class_files, *origins.values())),
            omits_empty=self._review.omits_empty,
            has_class_names=bool(self._review.seen_classes),
        )


def _has_only_mask_images(root: Path, tree: file_tree.Tree) -> bool:
    """Return whether a folder has mask images and no export, so that nothing is converted."""
    names = (name.lower() for names in tree.values() for name in names)
    if any(name.endswith(annotation_masks.LABEL_SUFFIXES) for name in names):
        return False
    files = (root / (folder + name) for folder, names in tree.items() for name in names)
    return any(map(annotation_masks.is_mask_image, files))
