"""Finding the folder with the masks of each listed video, as `vsodpipe import` does."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath

from vsodpipe.datasets import catalogue, file_tree, folders, mask_siblings, roboflow
from vsodpipe.datasets.importing import annotation_masks, own_masks
from vsodpipe.datasets.importing.mask_folders import MaskFolders
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import archive, images, remote_listing
from vsodpipe.pack.sources import label_exports, listing
from vsodpipe.pack.sources.listing import ListedVideo
from vsodpipe.runtime.progress import Reporter

NO_MASKS = "none"
"""The value of `--masks` with which none are looked for."""


def attach_masks(
    videos: Sequence[ListedVideo], masks: str | None, root: Path, reporter: Reporter
) -> Sequence[ListedVideo]:
    """Return `videos` with their folders in `masks`, or else in such a folder beside them.

    `masks` is a folder, an archive, a URL, or a file that `label_exports` converts. `root` is the
    data root. Raises DataError if it has the masks of no video.
    """
    if masks == NO_MASKS:
        return videos
    if masks is None:
        return _attach_masks_beside(videos, root, reporter)
    source = _locate_source(masks, root, reporter)
    chosen = {}
    is_export = any(v.frames and roboflow.is_exported(v.frames[0].name) for v in videos)
    if "://" in source or (Path(source).is_dir() and not is_export):
        chosen = _choose_folders(source, videos, belongs=len(videos) == 1)
    if not chosen and "://" not in source:
        chosen = label_exports.convert_named(videos, Path(source), root, reporter)
    if not chosen:
        raise DataError(
            f"--masks {masks}: has no folder of images named like a video "
            f"({few([video.name for video in videos])}), and no labels of one. Check the path; "
            "exports of labelling tools have to be on this machine."
        )
    return [replace(video, mask_folder=chosen.get(video.url)) for video in videos]


def _locate_source(masks: str, root: Path, reporter: Reporter) -> str:
    """Return the place of `--masks` for any worker; an archive is unpacked."""
    if "://" in masks:
        return masks.rstrip("/")
    path = Path(masks).absolute()
    is_array = path.suffix.lower() in annotation_masks.ARRAY_SUFFIXES  # npz is a zip
    if path.is_file() and archive.is_archive(path) and not is_array:
        folder = archive.choose_target(listing.choose_unpacked_folder(path, root))
        archive.extract_archive(path, folder, reporter)
        wrapper = folder / archive.strip_suffixes(path)
        return str(wrapper if wrapper.is_dir() else folder)
    if not path.exists():
        raise DataError(f"--masks {masks}: no such file or folder. Check the path.")
    return str(path)


def _attach_masks_beside(
    videos: Sequence[ListedVideo], root: Path, reporter: Reporter
) -> Sequence[ListedVideo]:
    """Return `videos`; local files get masks from a folder `masks` or so, beside or above them.

    Frames in `VIDEO/RGB` get those in `VIDEO/GT`. The others may have labels to convert.
    """
    by_parent: dict[str, list[ListedVideo]] = {}
    for video in videos:
        if not video.frames and "://" not in video.url:
            by_parent.setdefault(str(Path(video.url).parent), []).append(video)
    by_source: dict[Path, list[ListedVideo]] = {}
    for siblings in by_parent.values():
        for source in own_masks.find_mask_sources(Path(siblings[0].url)):
            if folders.guess_kind(source) == "gt" and source.is_dir():
                by_source.setdefault(source, []).extend(siblings)
    chosen = {video.url: own for video in videos if (own := _find_own_folder(video))}
    for source in sorted(by_source, key=lambda path: -len(path.parts)):  # the nearest first
        waiting = [video for video in by_source[source] if video.url not in chosen]
        files = [
            path for path in folders.list_entries(source.parent) if listing.is_video_file(str(path))
        ]
        is_alone = len(waiting) == 1 and files == [Path(waiting[0].url)]
        belongs = is_alone and bool(folders.list_images(source))
        if matches := _choose_folders(str(source), waiting, belongs):
            count = counted(len(matches), "video")
            reporter.say(f"note: {source} has masks of {count}; --masks {NO_MASKS} ignores it")
            chosen |= matches
    rest = [v for v in videos if not (v.url in chosen or v.has_masks or "://" in v.url)]
    if converted := label_exports.convert_beside(rest, root, reporter):
        count = counted(len(converted), "video")
        reporter.say(f"note: {count} came with labels; --masks {NO_MASKS} ignores them")
        chosen |= converted
    return [
        replace(video, mask_folder=chosen[video.url], is_mask_folder_named=False)
        if video.url in chosen
        else video
        for video in videos
    ]


def _find_own_folder(video: ListedVideo) -> str | None:
    """Return the masks in the folder of a video that is named without its dataset, if any."""
    if not video.frames or video.has_masks:
        return None
    frames = Path(video.url)
    if (place := catalogue.locate_in_layout(frames)) is None:
        sibling = mask_siblings.find_masks(frames)
        return str(sibling) if sibling and sibling.is_dir() else None
    dataset, layout, name = place
    masks = layout.mask_folder(dataset, name)
    is_own = masks is not None and masks.parent == frames.parent and folders.list_images(masks)
    return str(masks) if is_own else None


def _choose_folders(source: str, videos: Sequence[ListedVideo], belongs: bool) -> dict[str, str]:
    """Return the URL of a video -> its folder in `source`.

    With `belongs`, all masks there are of the only video. Raises DataError if a video has several
    folders.
    """
    paths = {video.url: listing.to_path(video.url) for video in videos}
    aliases = {v.url: [v.name] if v.frames else [v.name, paths[v.url].stem] for v in videos}
    names = list(dict.fromkeys(name for own in aliases.values() for name in own))
    index = MaskFolders(source, list_image_folders(source), listing.to_path(source).stem, names)
    # such as the folders of classes: `cats/a` has no masks of `dogs/a.mp4`
    parents = {part for path in paths.values() for part in path.parent.parts}
    chosen = {}
    for video in videos:
        own = {*paths[video.url].parent.parts, *aliases[video.url]}
        named = next(filter(None, map(index.list_named, aliases[video.url])), [])
        named = [path for path in named if parents.isdisjoint(index.names[path] - own)]
        named = [path for path in named if index.names[path] <= own] or named
        folder = index.choose_folder(video.name, named, belongs or bool(named))
        if folder is not None:
            chosen[video.url] = index.locate(folder)
    return chosen


def list_image_folders(source: str) -> Iterable[str]:
    """Return the folders in and below `source` that have images, relative to it."""
    if "://" in source:
        start = len(listing.to_path(source).parts)
        files = (listing.to_path(url).parts[start:] for url in remote_listing.list_tree(source))
        tree = file_tree.build_tree("/".join(parts) for parts in files)
    else:
        tree = file_tree.scan_folder(Path(source))
    return [
        folder
        for folder, names in tree.items()
        if any(PurePosixPath(name).suffix.lower() in images.IMAGE_SUFFIXES for name in names)
    ]
