"""Find the videos of a dataset card in a download, and check that it is the right dataset.

Only names are used, so archives can be checked before they are unpacked.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from vsodpipe.datasets.card import Card, CardSplit, DownloadLayout
from vsodpipe.datasets.naming import file_tree
from vsodpipe.datasets.naming.file_tree import Tree
from vsodpipe.errors import DataError, few, shell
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
    denser: "SplitFiles | None" = None
    """Another folder of the split that has more frames, as `train_all_frames` of YouTube-VOS."""

    @property
    def has_masks(self) -> bool:
        """Whether any video has a mask."""
        return any(kinds["gt"] for kinds in self.videos.values())

    def count_frames(self) -> int:
        """Return the number of frames of all videos."""
        return sum(len(kinds["img"]) for kinds in self.videos.values())


def find_splits(card: Card, source: Tree, name: str) -> dict[str, SplitFiles]:
    """Return the files of each split of `card` in `source`, a folder or archive called `name`."""
    for base in iter_base_folders(card, source):
        files = {
            key: _find_split(card, split, source, base, name) for key, split in card.splits.items()
        }
        present = {
            key: replace(split, denser=_find_denser(card, card.splits[key], split, source))
            for key, split in files.items()
            if split
        }
        if present:  # prefer splits with their own folder to files found in the base folder
            return {key: split for key, split in present.items() if not split.is_shared} or present
    return {}


def _find_denser(
    card: Card, split: CardSplit, found: SplitFiles, source: Tree
) -> SplitFiles | None:
    """Return `SplitFiles.denser`, for a dataset whose usual package skips frames."""
    if card.step == 1:
        return None
    others = replace(split, roots=tuple(root for root in split.roots if root != found.root))
    other = _find_split(card, others, source, found.base, "")
    return other if other and other.count_frames() > found.count_frames() else None


def iter_base_folders(card: Card, source: Tree) -> Iterator[str]:
    """Yield the folders to search: the source, then nested folders named like the dataset."""
    path = ""
    labels = {name.lower() for name in (card.name, *card.folders)}
    for _ in range(MAX_BASE_DEPTH):
        yield path
        below = (folder[len(path) :].split("/")[0] for folder in source if folder.startswith(path))
        folders = list(dict.fromkeys(filter(None, below)))
        named = [name for name in folders if name.lower() in labels]
        if not named and len(folders) != 1:
            return
        path = f"{path}{(named or folders)[0]}/"


def _find_split(
    card: Card, split: CardSplit, source: Tree, base: str, name: str
) -> SplitFiles | None:
    """Return the files of a split, in the first layout with masks or else the first with frames."""
    lists = (p for file in split.lists for _, p in file_tree.match_pattern(source, file, {}, base))
    listed = next(lists, None)
    needs_masks = card.masked_only or card.kind == "image"
    for root in split.roots:
        last = root.rpartition("/")[2]
        # the user may have passed the folder of the split
        is_split_folder = root and last == (base.rstrip("/").rpartition("/")[2] or name)
        for path in (f"{base}{root}/" if root else base, *([base] if is_split_folder else [])):
            without_masks = None
            for layout in card.layouts:
                files = _collect_videos(card, layout, source, path, last or card.name)
                videos = {
                    video: kinds
                    for video, kinds in files.items()
                    if video not in split.exclude and (kinds["gt"] or not needs_masks)
                }
                skipped = tuple(video for video in files if video not in videos)
                shared = not root and len(card.splits) > 1 and card.kind == "video"
                names = frozenset(card.list_videos() if shared or listed else split.videos)
                files_found = SplitFiles(base, root, layout, videos, skipped, shared, listed, names)
                if files_found.has_masks:
                    return files_found
                without_masks = without_masks or (files_found if videos else None)
            if without_masks:
                return without_masks
    return None


def _collect_videos(
    card: Card, layout: DownloadLayout, source: Tree, path: str, root: str
) -> dict[str, dict[str, Files]]:
    """Return the files of each video in the folder `path`, by kind."""
    patterns = {"img": (layout.img,), "gt": layout.gt}
    patterns |= {name: (pattern,) for name, pattern in layout.maps.items()}
    files_of: dict[str, dict[str, Files]] = {}
    for kind, pattern in ((kind, p) for kind, several in patterns.items() for p in several):
        for values, file in file_tree.match_pattern(source, pattern, {"root": root}, path):
            parts = [v for k, v in values.items() if k not in ("frame", "object", "root")]
            video = card.get_official_name("_".join(parts))
            if kind == "img" or video in files_of:
                files = files_of.setdefault(video, {k: {} for k in patterns})[kind]
                stem = values.get("frame", "")
                files[stem] = (*files.get(stem, ()), file)
    return files_of


def check_download(
    card: Card,
    found: dict[str, SplitFiles],
    source: Tree,
    name: str,
    place: str,
    cards: Iterable[Card],
) -> None:
    """Raise DataError if the download is not the dataset of `card`; suggests others of `cards`.

    Videos are recognised by the names on the card, else by its pattern for names, still images by
    their number. Without a list of videos in the download, the names of all splits are accepted.
    """
    others = [c for c in cards if c is not card]
    if not found:
        fits = find_matching_cards(source, name, others)
        remedy = f"Unpack {card.download} from {card.home}" if card.download else f"See {card.home}"
        hint = (
            f"It looks like {_suggest_cards(fits, place)}."
            if fits
            else f"{remedy} and pass its folder."
        )
        expected = [e for s in card.splits.values() for e in s.lists] or [
            f"{root}/{layout.img}".lstrip("/")
            for layout in card.layouts
            for root in _list_roots(card)
        ]
        raise DataError(
            f"{place}: not the official {card.name} folder: it has none of {few(expected, 4)}. "
            f"{hint}"
        )
    for key, split in found.items():
        if card.kind == "image":
            label = split.base.rstrip("/").rpartition("/")[2] or name
            problem = _diagnose_images(card, key, split.count_frames(), label, others)
        else:
            problem = _diagnose_videos(card, split, others)
        if problem:
            reason, fits = problem
            hint = f"Try {_suggest_cards(fits, place)}." if fits else "Check the download."
            raise DataError(f"{place}: not {card.get_dataset_name(key)}: {reason}. {hint}")


def _list_roots(card: Card) -> list[str]:
    return list(dict.fromkeys(root for split in card.splits.values() for root in split.roots))


def _suggest_cards(fits: list[str], place: str) -> str:
    command = shell("vsodpipe", "import", fits[0].split(" ")[0], place)
    return f"{' or '.join(fits)}: {command}"


def find_matching_cards(source: Tree, name: str, cards: Iterable[Card]) -> list[str]:
    """Return the keys of the `cards` that match `source`, a folder called `name`."""
    keys = []
    for card in cards:
        files = find_splits(card, source, name)
        if card.kind == "video":
            shares = (_measure_known_share(card, split) for split in files.values())
            fits = bool(files) and all(share >= MIN_KNOWN_SHARE for share in shares)
        else:  # many datasets use the same folder names: compare also the number of images
            fits = any(f.root or f.count_frames() == card.splits[k].count for k, f in files.items())
        if fits:
            keys.append(card.key)
    return keys


def _measure_known_share(card: Card, found: SplitFiles) -> float:
    """Return the fraction of videos that match the names or the pattern on the card."""
    names = found.videos.keys()
    if found.official:
        return len(names & found.official) / len(names)
    if card.pattern:
        return sum(bool(re.fullmatch(card.pattern, name)) for name in names) / len(names)
    return 1.0


def _diagnose_videos(
    card: Card, found: SplitFiles, others: Sequence[Card]
) -> tuple[str, list[str]] | None:
    """Return why `found` is not this split, and the cards that match; None if it may be right."""
    names = set(found.videos)
    official = found.official
    if card.file is not None and not official and not card.pattern:
        return None  # a private card that names no video takes any
    own_share = _measure_known_share(card, found)
    shares = {
        f"{c.key} (split {k})": len(names & split.videos.keys()) / len(names)
        for c in (card, *others)
        for k, split in c.splits.items()
        if split.videos and not (c is card and split.videos.keys() <= official)
    }
    best = max(shares.values(), default=0.0)
    # listed names count more than a matching pattern
    if best >= MIN_KNOWN_SHARE and (best > own_share or not official):
        fits = [split for split, share in shares.items() if share == best]
        return f"{round(best * len(names))} of its {len(names)} videos are from another one", fits
    if own_share == 0:
        like = {
            c.key
            for c in others
            if c.pattern and not c.list_videos() and all(re.fullmatch(c.pattern, n) for n in names)
        }
        first = ", ".join(sorted(names, key=images.natural_key)[:3])
        return f"none of its {len(names)} videos ({first}) belongs to it", sorted(like)
    return None


def _diagnose_images(
    card: Card, key: str, count: int, label: str, others: Sequence[Card]
) -> tuple[str, list[str]] | None:
    """Do the same as `_diagnose_videos` for `count` still images in a folder called `label`."""
    image_cards = [c for c in (card, *others) if c.kind == "image"]
    split = card.splits[key]
    fits = [
        f"{c.key} (split {k})"
        for c in image_cards
        for k, s in c.splits.items()
        if s.count == count and not s.unsure and c.auxiliary == card.auxiliary
    ]
    if fits and count != split.count and not split.unsure:
        return f"it has {count} images instead of {split.count}", fits
    named = []
    for c in image_cards:
        roots = (root.rpartition("/")[2] for root in _list_roots(c) if root)
        if label.lower() in {name.lower() for name in (c.name, *c.folders, *roots)}:
            named.append(c.key)
    return (f"the folder is called {label}", named) if named and card.key not in named else None
