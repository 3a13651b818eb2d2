"""Find the videos of a dataset card in a download, and check that it is the right dataset.

`find_splits` matches the card's layouts against a `Tree` of file names, and `check_download`
compares the result with all cards. Only names are used, so archives can be checked before they are
unpacked. The base is the dataset's folder in the download, and a root is a split's folder in it.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from vsodpipe.datasets.card import Card, CardSplit, DownloadLayout
from vsodpipe.datasets.naming import file_tree
from vsodpipe.datasets.naming.file_tree import Tree
from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.io import images

Files = dict[str, tuple[str, ...]]
"""Stem of an image -> its files, relative to the source."""
MAX_BASE_DEPTH = 5
"""Levels of nested folders in which the dataset is searched."""
MIN_KNOWN_SHARE = 0.5
"""Fraction of its videos that a card must know for a download to be that dataset."""


@dataclass(frozen=True, slots=True)
class SplitFiles:
    """The files of one split in a download."""

    base: str
    """Folder of the dataset in the source."""
    root: str
    """Folder of the split below `base`; empty if its files are in `base` itself."""
    layout: DownloadLayout
    videos: dict[str, dict[str, Files]]
    """Video -> img, gt or a map of the layout -> files. Stills are one video without a name."""
    excluded: tuple[str, ...]
    """Videos to leave out: excluded by the card, or without any mask."""
    is_shared: bool
    """Whether all splits share this folder, so that only listed videos belong to this one."""
    list_file: str | None
    """Path of the list of videos, relative to the source."""
    official: frozenset[str]
    """The names on the card that the videos may have."""
    denser: SplitFiles | None = None
    """Another folder of the split that has more frames, as `train_all_frames` of YouTube-VOS."""

    @property
    def has_masks(self) -> bool:
        """Whether any video has a mask."""
        return any(kinds["gt"] for kinds in self.videos.values())

    def count_frames(self) -> int:
        """Return the number of frames of all videos."""
        return sum(len(kinds["img"]) for kinds in self.videos.values())


class _Mismatch(NamedTuple):
    """Why a download is not the expected split."""

    reason: str
    matching_cards: list[str]
    """The cards that fit better, as `KEY` or `KEY (split NAME)`."""


def find_splits(card: Card, source: Tree, name: str) -> dict[str, SplitFiles]:
    """Return the files of each split of a card; empty if the download has none.

    Args:
        card: The card of the dataset.
        source: The file names in the download, by folder.
        name: The name of the download's folder or archive.
    """
    for base in iter_base_folders(card, source):
        files = {
            key: _find_split(card, split, source, base, name) for key, split in card.splits.items()
        }
        splits = {
            key: replace(split, denser=_find_denser(card, card.splits[key], split, source))
            for key, split in files.items()
            if split
        }
        if splits:  # prefer splits with their own folder to files found in the base folder
            return {key: split for key, split in splits.items() if not split.is_shared} or splits
    return {}


def _find_denser(
    card: Card, split: CardSplit, split_files: SplitFiles, source: Tree
) -> SplitFiles | None:
    """Return another folder of the split that has more frames, or None; see `SplitFiles.denser`."""
    if card.step == 1:
        return None
    with_other_roots = replace(
        split, roots=tuple(root for root in split.roots if root != split_files.root)
    )
    candidate = _find_split(card, with_other_roots, source, split_files.base, name="")
    return (
        candidate if candidate and candidate.count_frames() > split_files.count_frames() else None
    )


def iter_base_folders(card: Card, source: Tree) -> Iterator[str]:
    """Yield the folders to search: the source, then nested folders named like the dataset."""
    path = ""
    dataset_names = {name.lower() for name in (card.name, *card.folders)}
    for _ in range(MAX_BASE_DEPTH):
        yield path
        child_names = (
            folder[len(path) :].split("/")[0] for folder in source if folder.startswith(path)
        )
        folders = list(dict.fromkeys(filter(None, child_names)))
        dataset_folders = [name for name in folders if name.lower() in dataset_names]
        if not dataset_folders and len(folders) != 1:
            return
        path = f"{path}{(dataset_folders or folders)[0]}/"


def _find_split(
    card: Card, split: CardSplit, source: Tree, base: str, name: str
) -> SplitFiles | None:
    """Return the files of a split, in the first layout with masks or else the first with frames."""
    lists = (p for file in split.lists for _, p in file_tree.match_pattern(source, file, {}, base))
    list_file = next(lists, None)
    needs_masks = card.masked_only or card.kind == "image"
    for root in split.roots:
        root_name = root.rpartition("/")[2]
        # the user may have passed the folder of the split
        is_split_folder = bool(root) and root_name == _get_base_name(base, name)
        paths = [f"{base}{root}/" if root else base]
        if is_split_folder:
            paths.append(base)
        for path in paths:
            without_masks = None
            for layout in card.layouts:
                files = _collect_videos(card, layout, source, path, root_name or card.name)
                videos = {
                    video: kinds
                    for video, kinds in files.items()
                    if video not in split.exclude and (kinds["gt"] or not needs_masks)
                }
                skipped = tuple(video for video in files if video not in videos)
                is_shared = not root and len(card.splits) > 1 and card.kind == "video"
                names = frozenset(card.list_videos() if is_shared or list_file else split.videos)
                split_files = SplitFiles(
                    base, root, layout, videos, skipped, is_shared, list_file, names
                )
                if split_files.has_masks:
                    return split_files
                if videos and without_masks is None:
                    without_masks = split_files
            if without_masks:
                return without_masks
    return None


def _get_base_name(base: str, download_name: str) -> str:
    """Return the name of the folder `base`, which is the download itself if `base` is empty."""
    return base.rstrip("/").rpartition("/")[2] or download_name


def _collect_videos(
    card: Card, layout: DownloadLayout, source: Tree, path: str, root: str
) -> dict[str, dict[str, Files]]:
    """Return the files of each video in the folder `path`, by kind."""
    patterns = {"img": (layout.img,), "gt": layout.gt}
    patterns |= {name: (pattern,) for name, pattern in layout.maps.items()}
    files_of: dict[str, dict[str, Files]] = {}
    kind_patterns = [(kind, pattern) for kind in patterns for pattern in patterns[kind]]
    for kind, pattern in kind_patterns:
        for values, file in file_tree.match_pattern(source, pattern, {"root": root}, path):
            # All other placeholders together form the name of the video.
            parts = [v for k, v in values.items() if k not in ("frame", "object", "root")]
            video = card.get_official_name("_".join(parts))
            if kind == "img" or video in files_of:
                files = files_of.setdefault(video, {k: {} for k in patterns})[kind]
                stem = values.get("frame", "")
                files[stem] = (*files.get(stem, ()), file)
    return files_of


def check_download(
    card: Card,
    splits: dict[str, SplitFiles],
    source: Tree,
    name: str,
    download_path: str,
    cards: Iterable[Card],
) -> None:
    """Raise DataError if the download is not the expected dataset, and suggest a better card.

    Videos are recognised by the names or the name pattern on the card, and stills by their number.

    Args:
        card: The card of the expected dataset.
        splits: The result of `find_splits`.
        source: The file names in the download, by folder.
        name: The name of the download's folder or archive.
        download_path: Its path, for messages.
        cards: All known cards.
    """
    other_cards = [candidate for candidate in cards if candidate is not card]
    if not splits:
        matching_cards = find_matching_cards(source, name, other_cards)
        if matching_cards:
            hint = f"It looks like {_suggest_cards(matching_cards, download_path)}."
        elif card.download:
            hint = f"Unpack {card.download} from {card.home} and pass its folder."
        else:
            hint = f"See {card.home} and pass its folder."
        expected_paths = [file for card_split in card.splits.values() for file in card_split.lists]
        if not expected_paths:
            for layout in card.layouts:
                expected_paths += [f"{root}/{layout.img}".lstrip("/") for root in _list_roots(card)]
        raise DataError(
            f"{download_path}: not the official {card.name} folder: it has none of "
            f"{few(expected_paths, 4)}. {hint}"
        )
    for key, split in splits.items():
        if card.kind == "image":
            folder_name = _get_base_name(split.base, name)
            mismatch = _diagnose_images(card, key, split.count_frames(), folder_name, other_cards)
        else:
            mismatch = _diagnose_videos(card, split, other_cards)
        if mismatch:
            reason, matching_cards = mismatch
            hint = (
                f"Try {_suggest_cards(matching_cards, download_path)}."
                if matching_cards
                else "Check the download."
            )
            raise DataError(f"{download_path}: not {card.get_dataset_name(key)}: {reason}. {hint}")


def _list_roots(card: Card) -> list[str]:
    return list(dict.fromkeys(root for split in card.splits.values() for root in split.roots))


def _suggest_cards(matching_cards: list[str], download_path: str) -> str:
    """Return the cards as text, followed by the import command for the first of them."""
    command = shell("vsodpipe", "import", matching_cards[0].split(" ")[0], download_path)
    return f"{' or '.join(matching_cards)}: {command}"


def find_matching_cards(source: Tree, name: str, cards: Iterable[Card]) -> list[str]:
    """Return the keys of the `cards` that match `source`, a folder called `name`."""
    keys = []
    for card in cards:
        files = find_splits(card, source, name)
        if card.kind == "video":
            shares = (_measure_known_share(card, split) for split in files.values())
            is_match = bool(files) and all(share >= MIN_KNOWN_SHARE for share in shares)
        else:  # many datasets use the same folder names: compare also the number of images
            is_match = any(
                split_files.root or split_files.count_frames() == card.splits[key].count
                for key, split_files in files.items()
            )
        if is_match:
            keys.append(card.key)
    return keys


def _measure_known_share(card: Card, split_files: SplitFiles) -> float:
    """Return the fraction of videos that match the names or the pattern on the card."""
    names = split_files.videos.keys()
    if split_files.official:
        return len(names & split_files.official) / len(names)
    if card.pattern:
        return sum(bool(re.fullmatch(card.pattern, name)) for name in names) / len(names)
    return 1.0


def _diagnose_videos(
    card: Card, split_files: SplitFiles, other_cards: Sequence[Card]
) -> _Mismatch | None:
    """Return why the videos are not the expected split of `card`; None if they may be."""
    names = set(split_files.videos)
    official = split_files.official
    if card.file is not None and not official and not card.pattern:
        return None  # a private card that names no video takes any
    known_share = _measure_known_share(card, split_files)
    # For every other known split: the fraction of these videos that it lists.
    shares = {}
    for candidate in (card, *other_cards):
        for key, split in candidate.splits.items():
            is_expected = candidate is card and split.videos.keys() <= official
            if split.videos and not is_expected:
                common_names = names & split.videos.keys()
                shares[f"{candidate.key} (split {key})"] = len(common_names) / len(names)
    best_share = max(shares.values(), default=0.0)
    # listed names count more than a matching pattern
    if best_share >= MIN_KNOWN_SHARE and (best_share > known_share or not official):
        matching_cards = [label for label, share in shares.items() if share == best_share]
        count = round(best_share * len(names))
        return _Mismatch(f"{count} of its {len(names)} videos are from another one", matching_cards)
    if known_share == 0:
        keys = set()
        for candidate in other_cards:
            if candidate.pattern and not candidate.list_videos():
                if all(re.fullmatch(candidate.pattern, name) for name in names):
                    keys.add(candidate.key)
        examples = ", ".join(sorted(names, key=images.natural_key)[:3])
        return _Mismatch(
            f"none of its {len(names)} videos ({examples}) belongs to it", sorted(keys)
        )
    return None


def _diagnose_images(
    card: Card, expected_split: str, count: int, folder_name: str, other_cards: Sequence[Card]
) -> _Mismatch | None:
    """Return a mismatch if the image count or folder name is that of another split; else None."""
    image_cards = [candidate for candidate in (card, *other_cards) if candidate.kind == "image"]
    split = card.splits[expected_split]
    matching_cards = [
        f"{candidate.key} (split {split_key})"
        for candidate in image_cards
        for split_key, card_split in candidate.splits.items()
        if card_split.count == count
        and not card_split.unsure
        and candidate.auxiliary == card.auxiliary
    ]
    if matching_cards and count != split.count and not split.unsure:
        return _Mismatch(
            f"it has {counted(count, 'image')} instead of {split.count}", matching_cards
        )
    cards_with_name = []
    for candidate in image_cards:
        roots = (root.rpartition("/")[2] for root in _list_roots(candidate) if root)
        if folder_name.lower() in {
            name.lower() for name in (candidate.name, *candidate.folders, *roots)
        }:
            cards_with_name.append(candidate.key)
    if cards_with_name and card.key not in cards_with_name:
        return _Mismatch(f"the folder is called {folder_name}", cards_with_name)
    return None
