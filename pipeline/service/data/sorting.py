"""Sorting the files of an upload into the videos and the masks of its dataset.

An archive is unpacked with its folders, in which discovery finds the clips. Masks and labels keep
their folders, and `pack` matches them to the videos as it does for `--masks`. Masks without a
folder get one, so that they stay with their video when others arrive.
"""

import filecmp
import glob
import os
import re
from collections.abc import Collection, Container, Mapping, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path

from vsodpipe.datasets.discovery import folder_videos
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks, label_files, yolo
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io import archive, images
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.data import exports
from vsodpipe.service.server.settings import MASKS, VIDEOS

EXPORT_SUFFIXES = (*annotation_masks.LABEL_SUFFIXES, *array_masks.ARRAY_SUFFIXES)
"""Of the files that hold labels by themselves."""
LABEL_SUFFIXES = (*EXPORT_SUFFIXES, yolo.SUFFIX, ".yaml", ".yml", ".names")
"""These also have YOLO's labels and its names of classes."""


class ReplacementError(Exception):
    """An upload would replace other masks or labels of these `videos`."""

    def __init__(self, reason: str, videos: Collection[str]) -> None:
        super().__init__(reason)
        self.videos = videos


def add_file(file: Path, folder: Path, *, may_replace: bool = False) -> list[str]:
    """Move a video, labels, or the content of an archive into a dataset's `folder`.

    Returns the files that are left out. Before anything is moved, it raises DataError if nothing is
    of use or another video has the same name, and ReplacementError for masks or labels that would
    replace different ones.
    """
    root = file.with_name("unpacked")
    title = "the upload" if _is_made_by_page(file, folder) else file.name
    if file.suffix.lower() in (*images.VIDEO_SUFFIXES, *EXPORT_SUFFIXES):
        root.mkdir(exist_ok=True)
        file.replace(root / file.name)
    else:
        archive.extract_archive(file, root, Reporter(quiet=True))
    files = sorted(list_files(root))
    known = {get_stem(path): path for path in folders.list_entries(folder / VIDEOS)}
    videos = _find_videos(root, files, archive.strip_suffixes(file))
    targets: dict[Path, Path] = {}
    for name, video_files in videos.items():
        targets |= _place_video(video_files, folder / VIDEOS / name, known.get(name))

    masks = _select_masks([path for path in files if path not in targets], root)
    _check_one_kind(masks, folder)
    video_names = {*known, *videos}
    if mask_images := list(filter(_is_image, masks)):
        outer = _find_outer_folder(mask_images, root, video_names)
        owners = dict.fromkeys(mask_images, "")
        if _are_loose(mask_images, root, video_names):
            outer = mask_images[0].parent
            owners = _read_owners(mask_images, video_names) or dict.fromkeys(
                mask_images, _choose_owner(file, title, folder, known, videos)
            )
        targets |= {m: folder / MASKS / owners[m] / m.relative_to(outer) for m in mask_images}
    if labels := [path for path in masks if not _is_image(path)]:
        outer = _find_outer_folder(labels, root, video_names)
        places = {label: folder / MASKS / label.relative_to(outer) for label in labels}
        planned = set(places.values())
        for label in labels:
            place = _place_export(label, places[label], planned)
            if _would_replace(label, place) and _is_of_new_videos(label, known, videos):
                first_new = min(videos.keys() - known.keys())
                place = folder / MASKS / f"with_{first_new}" / label.relative_to(root)
            targets[label] = place
    orphans = exports.check_orphans(folder, videos, set(targets.values()))
    replacing = {mask: targets[mask] for mask in masks if _would_replace(mask, targets[mask])}
    if replacing and not may_replace:
        raise _explain_replacing(title, replacing, targets, folder, video_names)

    left_out = [path.relative_to(root).as_posix() for path in files if path not in targets]
    if not files:
        raise DataError(f"{title}: has no files.")
    if not targets and len(files) == 1 and exports.is_export(files[0]):
        raise DataError(f"{left_out[0]}: {label_files.explain_unread(files[0], True)}.")
    if not targets:
        raise DataError(f"{title}: has neither videos nor masks, but {few(left_out)}.")
    for source, target in targets.items():
        target.parent.mkdir(parents=True, exist_ok=True)
        os.replace(source, target)
    exports.write_orphans(folder, orphans)
    return left_out


def _explain_replacing(
    title: str,
    replacing: Mapping[Path, Path],
    targets: Mapping[Path, Path],
    folder: Path,
    videos: Collection[str],
) -> ReplacementError:
    """Return the error for those of an upload's `targets` that are `replacing` other files."""
    names = [place.relative_to(folder / MASKS).as_posix() for place in replacing.values()]
    before = exports.index_labels({place: place for place in replacing.values()}, folder, videos)
    labels = {file: place for file, place in targets.items() if exports.is_export(file)}
    losses = exports.describe_losses(before, exports.index_labels(labels, folder, videos))
    reason = f"{title}: would replace the uploaded {few(names, 3)} of {folder.name}."
    return ReplacementError(
        " ".join([reason, *losses]), {*before, *exports.group_by_video(names, videos)}
    )


def get_stem(video: Path) -> str:
    """Return the name of the video in a file or a folder of frames."""
    return video.name if video.is_dir() else video.stem


def is_class_list(file: Path) -> bool:
    """Return whether a file among YOLO's labels only names their classes."""
    is_text = file.suffix.lower() in set(LABEL_SUFFIXES).difference(EXPORT_SUFFIXES)
    return is_text and not any(map(str.isdigit, file.stem))


def _find_videos(root: Path, files: Sequence[Path], title: str) -> dict[str, list[Path]]:
    """Return the file or the frames of each video, by its name."""
    video_files = [path for path in files if images.is_video_file(path)]
    others = folder_videos.select_masks(video_files) | folders.find_proxies(video_files)
    videos = [
        (path.stem, path.with_suffix(""), [path])
        for path in video_files
        if path not in others and "gt" not in _list_kinds(path, root)
    ]
    if any(map(_is_image, files)):
        with suppress(DataError, UsageError):  # only masks, or files that are named as left out
            for dataset in folder_videos.find_in_folder(root, title, Reporter(quiet=True)):
                for video in dataset.videos:
                    frames = [frame.img for frame in video.frames]
                    has_masks = video.masks or any(frame.gt for frame in video.frames)
                    # A single image, such as a screenshot, is a frame only if it has a mask.
                    if len(frames) > (0 if has_masks else 1) and _are_frames(frames, root):
                        videos.append((video.name, frames[0].parent, frames))
    if not videos:
        return {}
    # As for `import`, cat/video.mp4 and dog/video.mp4 are cat and dog.
    paths = [path.parent if folders.is_inner_name(path) else path for _, path, _ in videos]
    names = folders.make_unique_names([name for name, _, _ in videos], paths)
    if len(set(names)) < len(names):
        twice = next(
            video[0] for video, name in zip(videos, names, strict=True) if names.count(name) > 1
        )
        raise DataError(f"two videos are called {twice}. Rename one of them.")
    return {name: own for name, (_, _, own) in zip(names, videos, strict=True)}


def _place_video(files: Sequence[Path], stem: Path, existing: Path | None) -> dict[Path, Path]:
    """Return where the files of a video go. Raises DataError if they differ from `existing`."""
    if _is_image(files[0]):
        targets = {frame: stem / frame.name for frame in files}
    else:
        targets = {files[0]: existing or stem.with_name(stem.name + files[0].suffix)}
    for file, target in targets.items() if existing else ():
        if not target.is_file() or not filecmp.cmp(file, target, shallow=False):
            raise DataError(
                f"{stem.name}: {stem.parents[1].name} has another video of this name. Rename one "
                "of them, or remove the other."
            )
    return targets


def _select_masks(files: Sequence[Path], root: Path) -> list[Path]:
    """Return those of `files` that may be masks or labels."""
    has_yolo = any(p.suffix == yolo.SUFFIX and any(map(str.isdigit, p.stem)) for p in files)
    suffixes = {*(LABEL_SUFFIXES if has_yolo else EXPORT_SUFFIXES), *images.VIDEO_SUFFIXES}
    masks = []
    images_by_folder: dict[Path, list[Path]] = {}
    for path in files:
        if _list_kinds(path, root) - {"img", "gt"} or folders.has_record(path.parent):
            continue  # such as flow and depth
        if _is_image(path):
            images_by_folder.setdefault(path.parent, []).append(path)
        elif path.suffix.lower() in suffixes and _may_have_labels(path):
            masks.append(path)
    for group in images_by_folder.values():
        if not _are_frames(group, root):
            masks += group
    return masks


def _may_have_labels(file: Path) -> bool:
    """Return False for JSON and XML without shapes, such as settings."""
    try:
        return not exports.is_export(file) or any(label_files.read_export(file, ()))
    except DataError:  # which the pairing reports
        return True


def _are_loose(masks: Sequence[Path], root: Path, video_names: Container[str]) -> bool:
    """Return whether masks are frames in one folder, which names no video."""
    if len({mask.parent for mask in masks}) > 1 or any(m.stem in video_names for m in masks):
        return False
    parents = (parent for parent in masks[0].parents if root in parent.parents)
    is_unnamed = all(folders.guess_kind(p) == "gt" and p.name not in video_names for p in parents)
    return is_unnamed and all(any(map(str.isdigit, mask.stem)) for mask in masks)


def _read_owners(masks: Sequence[Path], video_names: Collection[str]) -> dict[Path, str]:
    """Return the video of each mask, if they have names such as `cat_00000`; else nothing."""
    prefixes = {mask: re.sub(r"[-_. ]*[0-9]+$", "", mask.stem) for mask in masks}
    find_video = exports.make_video_finder(video_names)
    if not any(map(find_video, prefixes.values())):
        return {}
    return {mask: find_video(prefix) or prefix for mask, prefix in prefixes.items()}


def _is_made_by_page(file: Path, folder: Path) -> bool:
    """Return whether a file is the archive into which the page joins dropped files."""
    return file.name == f"{folder.name}.tar"


def _choose_owner(
    file: Path, shown_name: str, folder: Path, known: Collection[str], sent: Collection[str]
) -> str:
    """Return the folder for the loose masks of an archive, which also has the videos `sent`.

    Raises DataError if the masks could be those of several videos.
    """
    if sent:
        return min(sent) if len(sent) == 1 else ""  # `pack` may know them by the names of frames
    title = archive.strip_suffixes(file)
    is_untitled = _is_made_by_page(file, folder) or folders.guess_kind(Path(title)) == "gt"
    if is_untitled and len(known) == 1:
        return min(known)
    stem, *ending = re.split(r"[-_. ](?=[^-_. ]+$)", title)
    names = [title, stem] if ending and folders.guess_kind(Path(ending[0])) == "gt" else [title]
    if not is_untitled and (owners := [name for name in names if name in known]):
        return owners[0]  # as for cat.zip and cat_masks.zip
    if not is_untitled and (not known or (len(known) == 1 and not list_files(folder / MASKS))):
        return title  # whose video may follow
    raise DataError(
        f"{shown_name}: does not say which video its masks belong to. Put them into a folder with "
        f"the name of their video, such as {min(known, default='cat')}/."
    )


def _place_export(file: Path, target: Path, planned: Container[Path]) -> Path:
    """Return `target`, or a numbered name if an export of other frames has that name.

    Labelling tools give all their exports one name. A correction gets the name of the export that
    it corrects. `planned` are the places of the other files of its upload.
    """
    if not exports.is_export(file) or target.stem.isdecimal():  # which is the name of one frame
        return target
    pattern = f"{glob.escape(target.stem)}-[0-9]*{target.suffix}"
    namesakes = [path for path in sorted(target.parent.glob(pattern)) if path not in planned]
    earlier = [path for path in (target, *namesakes) if path.exists()]
    if not earlier or not (frames := exports.list_labelled_frames(file)):
        return target
    overlapping = (path for path in earlier if frames & exports.list_labelled_frames(path))
    numbered = (target.with_stem(f"{target.stem}-{number}") for number in count(2))
    free = (path for path in numbered if not path.exists() and path not in planned)
    return next(overlapping, None) or (next(free) if target.exists() else target)


def _is_of_new_videos(file: Path, known: Collection[str], sent: Collection[str]) -> bool:
    """Return whether labels come with new videos, and name none of those that stay behind."""
    others = set(known).difference(sent)
    frames = exports.list_labelled_frames(file)
    names_other = any(name in frame for name in others for frame in frames)
    return bool(others and set(sent).difference(known)) and not names_other


def _would_replace(file: Path, target: Path) -> bool:
    return target.exists() and not filecmp.cmp(file, target, shallow=False)


def _check_one_kind(masks: Sequence[Path], folder: Path) -> None:
    """Raise DataError for mask images beside an export, as `pack` would read only the export."""
    earlier = list_files(folder / MASKS) if masks else []
    if earlier and any(map(_is_image, earlier)) != any(map(_is_image, masks)):
        raise DataError(
            f"{masks[0].name}: {folder.name} has masks of another kind, such as {earlier[0].name}. "
            "Use either mask images or exported labels, or make a new dataset."
        )


def _is_image(file: Path) -> bool:
    return images.is_image_file(file)


def _list_kinds(file: Path, root: Path) -> set[str]:
    """Return what the folders around a file are named for, such as `gt` for Annotations."""
    inner_folders = (parent for parent in file.parents if root in parent.parents)
    return set(filter(None, map(folders.guess_kind, inner_folders)))


def _are_frames(files: Sequence[Path], root: Path) -> bool:
    """Return whether images are no masks. Masks may arrive alone, so their content decides."""
    if "gt" in _list_kinds(files[0], root):
        return False
    try:
        images.image_size(files[0])
    except DataError:  # which `pack` reports
        return False
    try:
        mask_survey.survey_masks(list(map(str, files)), official=True, sample_size=3)
    except DataError:
        return True
    return "img" in _list_kinds(files[0], root)


def _find_outer_folder(masks: Sequence[Path], root: Path, video_names: Container[str]) -> Path:
    """Return the folder below `root` that has a folder of `masks` for each video."""
    common = Path(os.path.commonpath([mask.parent for mask in masks]))
    for folder in (common, *common.parents):
        if folder == root:
            break
        if folder.name in video_names:
            return folder.parent
    if not any(mask.parent == common for mask in masks):
        return common
    # They are those of one video, which cat/GT names as well as cat.
    named = (
        f for f in (common, *common.parents) if root in f.parents and not folders.guess_kind(f)
    )
    own = next(named, common)
    return root if own == root else own.parent


def list_files(folder: Path) -> list[Path]:
    """Return the files below `folder` that are not hidden."""
    entries = folders.list_entries(folder)
    return [file for path in entries for file in (list_files(path) if path.is_dir() else [path])]
