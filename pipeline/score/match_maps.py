"""Matching folders of saliency maps, in common published layouts, to the frames of a manifest.

    MAPS/METHOD/DATASET/...   MAPS/DATASET/...   DATASET/...   or the videos of a data set

Maps are named `video/frame.png`, `video_frame.png`, or `frame.png` if that is unique. Case, `-`
versus `_`, and the suffix (.png, .jpg, .bmp) do not matter, and names may follow the frame, its
image or its mask. `frame_names.match` adds variants such as `0000` and `00000_sal`.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path, PurePosixPath

from vsodpipe.datasets import card, catalogue, file_tree, folders, frame_names
from vsodpipe.datasets.card import Card
from vsodpipe.datasets.file_tree import Tree
from vsodpipe.errors import DataError, few
from vsodpipe.io import images
from vsodpipe.io.text import name_key
from vsodpipe.manifest.schema import Frame, Source, Split
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import archives

OTHER_NAMES: Mapping[str, tuple[str, ...]] = {
    "davis": ("davis16", "davis2016"),
    "fbms": ("fbms59",),
    "longvideos": ("lvid",),
    "pascals": ("pascal",),
    "segtrack2": ("segv2",),
    "ytobj": ("ytobj", "ytobjects"),
}
"""Names that published maps use for data sets, besides name and key on the card."""

TRAINING = ("train", "train2985", "val", "valid", "all")
"""Splits that a bare data set name does not stand for, as published maps are of test splits."""

Title = tuple[str, str]
"""Video and frame name."""
SourceSplit = tuple[Source, Split]


@dataclass(frozen=True)
class Folder:
    """The maps of one method for one data set."""

    method: str
    root: Path
    """Folder of the method."""
    path: Path
    """Folder of its maps for the data set."""
    source: Source
    split: Split

    @property
    def cards(self) -> Path:
        """Data root with the user's own cards."""
        return catalogue.cards_root(self.source.root)

    @cached_property
    def card(self) -> Card | None:
        """The card of the data set, None if it has none."""
        owner = card.card_of(self.split.dataset, self.cards)
        return owner[0] if owner else None

    @cached_property
    def matched(self) -> "Matched":
        """The maps, matched to frames."""
        return match(self.path, self.split, self.cards)


@dataclass(frozen=True)
class Matched:
    """Maps matched to frames by name."""

    files: dict[Title, Path]
    extra: tuple[str, ...]
    """Maps without a matching frame."""
    assumed: str = ""
    """A map and its frame, if names of maps have other text than that of their video."""


def find(
    paths: Sequence[Path], sources: Sequence[Source], reporter: Reporter | None = None
) -> list[Folder]:
    """Return the folders of maps below `paths`, for the data sets of the manifests `sources`.

    A path may be an archive, which is unpacked. Methods are named by their folder (for `RUN/maps`,
    that of the run) or archive, with parent folders if needed to distinguish them. Raises DataError
    for no maps, or two folders for a data set.
    """
    splits = [(source, split) for source in sources for split in source.manifest.datasets]
    ((twice, count),) = Counter(split.dataset for _, split in splits).most_common(1)
    if count > 1:
        raise DataError(f"{twice} is in {count} manifests. Choose one with --manifest.")
    names = _labels(splits)
    by_place: dict[tuple[Path, str], Folder] = {}
    for path in paths:
        if not path.exists():
            raise DataError(f"{path}: no such folder or archive. Create maps with vsodpipe test.")
        top = path if path.is_dir() else archives.unpack(path, reporter or Reporter(quiet=True))
        below = list(_below(top, splits, names))
        while not below and top != path and len(inner := _folders(top)) == 1:
            top = inner[0]  # most archives have all in one folder
            below = list(_below(top, splits, names))
        if not below:
            datasets = ", ".join(split.dataset for _, split in splits)
            raise DataError(
                f"{path}: expected maps for one of the data sets {datasets} of "
                f"{sources[0].file}. Create them with vsodpipe test."
            )
        for folder in below:
            _check_no_frames(folder)
            first = by_place.setdefault((folder.root, folder.split.dataset), folder)
            if not os.path.samefile(first.path, folder.path):
                raise DataError(
                    f"{folder.root}: {first.path.name} and {folder.path.name} both hold maps of "
                    f"{folder.split.dataset}. Move one of them away."
                )
    methods = _methods({root for root, _ in by_place})
    return [replace(folder, method=methods[folder.root]) for folder in by_place.values()]


def _check_no_frames(folder: Folder) -> None:
    """Raise DataError if a folder is the data set itself, not maps of it."""
    source, split = folder.source, folder.split
    frame = Path(os.path.abspath(source.path(split.videos[0].frames[0].img)))
    if Path(os.path.abspath(folder.path)) in frame.parents:
        raise DataError(
            f"{folder.path}: holds the frames of {split.dataset}, not saliency maps. Name the "
            "folder of the maps, such as RUN/maps."
        )


def match(folder: Path, split: Split, root: Path | None = None) -> Matched:
    """Match the maps below `folder` to frames; `root` is the data root with the user's own cards.

    Raises DataError if several maps match a frame, such as a .png and a .jpg, and if maps are
    numbered from 1 but frames from 0.
    """
    described = card.card_of(split.dataset, root)
    official = described[0].official if described else str
    names = {
        name: _key(name, official)
        for name in _pictures(file_tree.of_folder(folder))
        if os.path.isfile(folder / name)  # no pipes or broken links
    }
    matched: dict[Title, str] = {}
    used: dict[str, Title] = {}
    for frames, maps, alone in _groups(split, names):
        for name, title in _of_frames(folder, frames, maps, alone):
            first = matched.setdefault(title, name)
            if first != name:
                raise DataError(
                    f"{folder}: {first} and {name} both match frame {'/'.join(title)}. "
                    "Remove one of them."
                )
            if used.setdefault(name, title) != title:
                raise DataError(
                    f"{folder}: {name} matches both {'/'.join(used[name])} and {'/'.join(title)}. "
                    "Use one folder per video."
                )
    extra = tuple(name for name in names if name not in used)
    assumed = (
        f"{name} is taken as the map of {video}/{frame}"
        for (video, frame), name in matched.items()
        if video != frame  # no still picture
        and not (text := names[name].replace(_plain(frame), "")).startswith(f"{_plain(video)}/")
        and re.search("[a-z]", text.removeprefix(_plain(video)))
    )
    files = {title: folder / name for title, name in matched.items()}
    return Matched(files, extra, next(assumed, ""))


def _groups(
    split: Split, names: Mapping[str, str]
) -> Iterator[tuple[dict[Title, Frame], dict[str, list[str]], bool]]:
    """Yield frames, the maps that may belong to them (by the part of the name after the video), and
    whether the frames are all from one video."""
    videos = {_plain(video.name): video for video in split.videos}
    stems = {key: {stem for f in v.frames for stem in _stems(f)} for key, v in videos.items()}
    stills = all(len(v.frames) == 1 and v.frames[0].name == v.name for v in split.videos)
    by_video: dict[str, dict[str, list[str]]] = {key: {} for key in videos}
    bare: dict[str, list[str]] = {}
    for name, key in names.items():
        place, _, stem = key.rpartition("/")
        flat = key.replace("/", "_")
        owners = [(place, stem)] if place in videos else []
        if not owners and not stills:
            marks = (i for i, letter in enumerate(flat) if letter == "_")
            owners = [(flat[:i], flat[i + 1 :]) for i in marks if flat[:i] in videos]
            # car_2_00000 belongs to car_2, not car, unless both have such a frame
            owners = [(v, rest) for v, rest in owners if rest in stems[v]] or owners[-1:]
        for owner, rest in owners:
            by_video[owner].setdefault(rest, []).append(name)
        if not owners:
            bare.setdefault(flat, []).append(name)
    for key, video in videos.items():
        if by_video[key]:
            yield {(video.name, f.name): f for f in video.frames}, by_video[key], True
    if bare and (stills or not any(by_video.values())):  # else they are from other videos
        every = {(video.name, f.name): f for video in split.videos for f in video.frames}
        often = Counter(stem for frame in every.values() for stem in _stems(frame))
        single = {t: f for t, f in every.items() if all(often[stem] == 1 for stem in _stems(f))}
        yield single, bare, len(videos) == 1


def _of_frames(
    folder: Path, frames: Mapping[Title, Frame], maps: Mapping[str, Sequence[str]], alone: bool
) -> Iterator[tuple[str, Title]]:
    """Yield maps with their frames, comparing the names of frames, masks or images."""
    best = frame_names.Match({}, ())
    titles: dict[str, Title] = {}
    for place in range(3):  # names of frames, of masks, of images
        called = {_stems(f)[: place + 1][-1]: title for title, f in frames.items()}
        matching = frame_names.match(called, maps, stills=not alone)
        if len(matching.frames) > len(best.frames) or (best.shift and not matching.shift):
            best, titles = matching, called
    if best.shift:
        stem, frame = next(reversed(best.frames.items()))
        first, second = ("1", "0") if best.shift > 0 else ("0", "1")
        raise DataError(
            f"{folder}: the maps are numbered from {first}, but the frames from {second}: "
            f"{maps[stem][0]} is the last map, {'/'.join(titles[frame])} the last frame. "
            "Rename the maps."
        )
    for stem, frame in best.frames.items():
        yield from ((name, titles[frame]) for name in maps[stem])


def missing(matched: Matched, wanted: Collection[Title]) -> str:
    """Return a message on missing maps for `wanted` frames, or an empty text."""
    lacking = [title for title in wanted if title not in matched.files]
    total, gone = (Counter(video for video, _ in titles) for titles in (wanted, lacking))
    names = dict.fromkeys(
        f"{video} (all {gone[video]})" if gone[video] == total[video] > 1 else f"{video}/{name}"
        for video, name in lacking
    )
    return f"{len(lacking)} of {len(wanted)} maps are missing: {few([*names])}" if lacking else ""


def one_late(matched: Matched, split: Split) -> list[str]:
    """Return the videos in which only the first frame has no map.

    These may be maps made from flow, which has one frame less, and numbered from 1.
    """
    late = []
    for video in split.videos:
        lacking = tuple(f for f in video.frames if (video.name, f.name) not in matched.files)
        if len(video.frames) > 2 and lacking == video.frames[:1]:
            late.append(video.name)
    return late


def _labels(splits: Sequence[SourceSplit]) -> dict[str, SourceSplit]:
    """Return each data set by the possible names of its folder, in plain letters."""
    full = {_letters(split.dataset): (source, split) for source, split in splits}
    short: dict[str, SourceSplit] = {}
    for source, split in splits:
        for name in _other_names(split.dataset, catalogue.cards_root(source.root)):
            short.setdefault(_letters(name), (source, split))
    return {**short, **full}


def _other_names(dataset: str, root: Path) -> Iterator[str]:
    on_card = card.card_of(dataset, root)
    if on_card is None:
        if dataset.endswith("_test"):
            yield dataset.removesuffix("_test")
        return
    described, split = on_card
    main = next((s for s in described.splits if s not in TRAINING), None)
    aliases = OTHER_NAMES.get(described.key, ())
    for base in (described.name, described.key, *described.folders, *aliases):
        yield f"{base}{split}"
        if split == "train":
            yield f"{base}tr"
        if split == main:
            yield from (base, f"{base}te", f"{base}test")
            yield from () if "val" in described.splits else (f"{base}val",)
    if split not in (*TRAINING, "test"):
        yield split


def _below(
    path: Path, splits: Sequence[SourceSplit], names: Mapping[str, SourceSplit]
) -> Iterator[Folder]:
    """Yield the folders of maps in `path`, still without the names of their methods."""

    def named(folder: Path) -> SourceSplit | None:
        return names.get(_letters(folder.absolute().name))

    def children(root: Path) -> list[Folder]:
        pairs = ((below, named(below)) for below in _folders(root))
        return [Folder("", root.absolute(), below, *hit) for below, hit in pairs if hit]

    if hits := children(path):
        yield from hits
    elif hit := named(path):
        yield Folder("", path.absolute().parent, path, *hit)
    elif hits := [folder for below in _folders(path) for folder in children(below)]:
        yield from hits
    else:  # a folder with the videos of a data set
        inside = {_plain(below.name) for below in _folders(path)}
        fits = [hit for hit in splits if any(_plain(v.name) in inside for v in hit[1].videos)]
        if len(fits) == 1:
            yield Folder("", path.absolute(), path, *fits[0])


def _folders(folder: Path) -> list[Path]:
    return sorted(filter(Path.is_dir, folders.entries(folder)))


def _methods(roots: Collection[Path]) -> dict[Path, str]:
    """Return a unique name for each method."""
    origins = {root: archives.find_origin(root) for root in roots}
    counts = Counter(origins.values())
    # an archive with a single method is named by itself, not by a folder such as `results`
    packed = {root: origin for root, origin in origins.items() if origin and counts[origin] == 1}
    places = {root: (packed.get(root) or folders.run_of(root) or root).parts for root in roots}
    if len(set(places.values())) < len(places):  # such as a.zip beside a
        places = {root: root.parts for root in roots}
    names: dict[Path, str] = {}
    for length in range(1, max(map(len, places.values())) + 1):
        names = {root: "/".join(parts[-length:]) for root, parts in places.items()}
        if len(set(names.values())) == len(roots):
            break
    return names


def _pictures(tree: Tree) -> list[str]:
    """Return the paths of all images in a tree of files, in order."""
    paths = (folder + name for folder, names in tree.items() for name in names)
    return [path for path in paths if os.path.splitext(path)[1].lower() in images.IMAGE_SUFFIXES]


def _stems(frame: Frame) -> list[str]:
    """Return the possible names of a frame's map, without suffix."""
    paths = (PurePosixPath(path).stem for path in (frame.gt, frame.img) if path)
    return list(dict.fromkeys(map(_plain, (frame.name, *paths))))


def _key(name: str, official: Callable[[str], str]) -> str:
    """Return `video/frame` for the relative path of a map, and `a_b/frame` for `a/b/frame`.

    `official` returns the official name of a video that is renamed in re-packed copies.
    """
    path = PurePosixPath(name)
    start, mark, frame = path.stem.rpartition("_")
    stem = f"{official(start)}_{frame}" if mark else path.stem
    video = "_".join(_plain(official(part)) for part in path.parts[:-1])
    return f"{video}/{_plain(stem)}" if video else _plain(stem)


def _plain(name: str) -> str:
    """Normalise a name: `Select-0616` becomes `select_0616`."""
    return re.sub(r"[-_ ]+", "_", name_key(name)).lower()


def _letters(name: str) -> str:
    return re.sub(r"[^a-z0-9]", "", name.lower())
