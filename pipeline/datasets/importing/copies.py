"""Import a repackaged copy of a benchmark, whose folders match none of the layouts on its card.

Papers often hand out such copies. If `may_be_copy` recognises names of videos, `find_splits` lets
`discovery` pair frames and masks. The result has the same form as that of `locate.find_splits` for
an official download.
"""

import os
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from vsodpipe.datasets.card import Card, CardSplit, DownloadLayout
from vsodpipe.datasets.discovery import search
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.importing import locate
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.importing.locate import Files, SplitFiles
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.datasets.naming.file_tree import Tree
from vsodpipe.errors import DataError, UsageError
from vsodpipe.runtime.progress import Reporter

DISCOVERED = DownloadLayout(img="")
"""Stands for any layout that discovery has recognised; the encoding of its masks is detected."""


def may_be_copy(card: Card, cards: Iterable[Card], tree: Tree, name: str) -> bool:
    """Return whether a folder may be a repackaged copy of a benchmark.

    It must have videos of the benchmark, and must not be the official download of another one.
    Editions of a benchmark share videos, but not masks, so they must not stand in for each other.

    Args:
        card: The card of the benchmark.
        cards: All known cards.
        tree: The file names in the folder, by subfolder.
        name: The name of the folder.
    """
    if not _has_known_videos(card, tree):
        return False
    for other_card in cards:
        if other_card is card or other_card.kind != "video":
            continue
        for files in locate.find_splits(other_card, tree, name).values():
            if files.has_masks and (files.list_file or card.key in other_card.includes):
                return False
    return True


def _has_known_videos(card: Card, tree: Tree) -> bool:
    """Return whether a folder or a frame in `tree` is named like a video of the card."""
    names = {name for folder in tree for name in folder.split("/")}
    stems = (os.path.splitext(file)[0] for files in tree.values() for file in files)
    names.update(map(frame_names.parse_video_name, stems))
    official_names = set(map(card.get_official_name, names))
    fits_pattern = (
        any(re.fullmatch(card.pattern, n) for n in official_names) if card.pattern else False
    )
    return card.kind == "video" and (
        fits_pattern or not official_names.isdisjoint(card.list_videos())
    )


def find_splits(
    card: Card, folder: Path, tree: Tree, name: str, reporter: Reporter
) -> dict[str, SplitFiles]:
    """Return the files of each split that discovery finds in `folder`, which is called `name`.

    A split's videos are in a folder named after the split. Without such folders, all splits share
    the videos, and the lists on the card divide them later.
    """
    for base in locate.iter_base_folders(card, tree):
        splits = {}
        for key, split in card.splits.items():
            folder_names = (*split.roots, key, card.get_dataset_name(key))
            for root in filter(None, folder_names):
                # The user may have passed the folder of the split itself.
                is_base = root == (Path(base).name or name)
                path = folder / base / ("" if is_base else root)
                if videos := _find_masked_videos(path, reporter):
                    splits[key] = _build_split_files(card, split, videos, folder, root)
                    break
        if not splits and (videos := _find_masked_videos(folder / base, reporter)):
            for key, split in card.splits.items():
                splits[key] = _build_split_files(card, split, videos, folder, root="")
        if splits := {key: files for key, files in splits.items() if files.videos}:
            return splits
    return {}


def _find_masked_videos(folder: Path, reporter: Reporter) -> list[FoundVideo]:
    """Return the image sequences in `folder`; an empty list unless some have mask images."""
    if not folders.is_folder(folder):
        return []
    with TemporaryDirectory(prefix="vsodpipe-copy-") as temporary, suppress(DataError, UsageError):
        work = Path(temporary, annotation_masks.FOLDER)
        discovery = search.discover_videos(
            [str(folder)], folder, reporter, search.ImportRules(work)
        )
        request = MaskRequest(source=None, work=work, locate_unpacked=lambda file: work / file.name)
        videos = discovery.find_masks(request)
        has_converted = work.exists()  # a copy with other labels is not the benchmark
        if not has_converted and any(video.masks or video.has_masks for video in videos):
            return [video for video in videos if video.frames]
    return []


def _build_split_files(
    card: Card, split: CardSplit, videos: Sequence[FoundVideo], folder: Path, root: str
) -> SplitFiles:
    """Convert discovered videos to `SplitFiles`, with paths relative to `folder`.

    `root` is the name of the split's subfolder, or empty if it has none.
    """

    def index_files(paths: Sequence[str | Path]) -> Files:
        return {str(path): (os.path.relpath(path, folder),) for path in paths}

    files_by_video = {}
    excluded_videos = []
    for video in videos:
        name = card.get_official_name(video.name)
        if video.masks:
            masks = video.masks.list_files()
        else:
            masks = [str(frame.gt) for frame in video.frames if frame.gt]
        if name in split.exclude or (card.masked_only and not masks):
            excluded_videos.append(name)
        else:
            files_by_video[name] = {
                "img": index_files([f.img for f in video.frames]),
                "gt": index_files(masks),
            }
    is_shared = not root and len(card.splits) > 1
    official_names = frozenset(card.list_videos() if is_shared else split.videos)
    return SplitFiles(
        base="",
        root=root,
        layout=DISCOVERED,
        videos=files_by_video,
        excluded=tuple(excluded_videos),
        is_shared=is_shared,
        list_file=None,
        official=official_names,
    )
