"""Find the files of each frame in a folder with a published layout.

Only file names are used. Frame, mask and flow are paired by video and name (`frame_names`), never
by sorted position.
"""

import posixpath
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from vsodpipe.datasets.card import Card, find_card_among, read_video_list
from vsodpipe.datasets.lists.rows import read_rows
from vsodpipe.datasets.lists.videos import group_rows
from vsodpipe.datasets.naming import file_tree, frame_names
from vsodpipe.datasets.naming.file_tree import Tree
from vsodpipe.errors import DataError
from vsodpipe.manifest.build import DatasetFiles, Files
from vsodpipe.manifest.layouts.table import ALIASES, LAYOUTS, FilePlaces
from vsodpipe.manifest.txt import index_files
from vsodpipe.runtime.progress import Reporter

Cards = Mapping[str, Card]
"""Dataset cards by key."""
_Videos = dict[str, Files]
"""The files of a dataset by video."""


@dataclass
class LayoutReader:
    """Finds the datasets in a folder with a published layout."""

    layout: str
    folder: Path
    tree: Tree
    """The files below `folder`."""
    cards: Cards
    reporter: Reporter
    """Is told how lists are read."""
    notes: list[str] = field(default_factory=list)
    """What was skipped."""
    used: set[str] = field(default_factory=set)
    """Files that an earlier place of the layout has matched, without their extensions."""

    def find(self) -> list[DatasetFiles]:
        """Return the datasets. Raises DataError for duplicate frames and invalid rows."""
        places = LAYOUTS[self.layout].places
        lists = {place.rows: place.train for place in places if place.rows}
        datasets: list[DatasetFiles] = []
        for pattern, is_train in lists.items():
            datasets += self._read_lists(pattern, is_train)
        for place in places:
            if not place.rows:
                for dataset in self._find_in_place(place):
                    datasets += self._split_by_lists(dataset, place)
        return datasets

    def _read_lists(self, pattern: str, train: bool | None) -> Iterator[DatasetFiles]:
        """Yield a dataset for each list `pattern`, whose rows name its files."""
        for values, path in file_tree.match_pattern(self.tree, pattern, {}):
            file = self.folder / path
            rows = read_rows(file, [self.folder], self.reporter)
            for row in rows:
                img = Path(row.img)
                if self.folder not in img.parents[2:]:
                    raise DataError(
                        f"{file}: expected paths `{self.folder}/.../VIDEO/FOLDER/FRAME`, "
                        f"got {img}. Correct its rows."
                    )
            with_flow = sum(bool(row.flow) for row in rows)
            if with_flow not in (0, len(rows)):
                raise DataError(f"{file}: some rows have no flow. Split it into two lists.")
            yield DatasetFiles(
                values["set"],
                {
                    video.place.name: index_files(file, video, self.folder.as_posix())
                    for video in group_rows(file, rows, self.reporter, are_stills=not with_flow)
                },
                stills=not with_flow,
                split="train" if train else "test",
            )

    def _match_files(self, place: FilePlaces) -> tuple[dict[str, _Videos], dict[str, list[str]]]:
        """Return the files in one place of the layout by dataset, and frames that name no video."""
        first_part = place.img.split("/")[0]
        default_name = self.folder.resolve().name if "{" in first_part else first_part
        sets: dict[str, _Videos] = {}
        unnumbered: dict[str, list[str]] = {}
        for kind, pattern in place.patterns().items():
            any_image = f"{_strip_suffix(pattern)}.*"
            for values, path in file_tree.match_pattern(self.tree, any_image, {}):
                stem = values.pop("frame")
                name = values.pop("set", default_name)
                if place.is_flat:
                    video = frame_names.parse_video_name(stem)
                else:
                    video = stem if place.stills else "_".join(values.values())
                if place.is_flat and not video:
                    unnumbered.setdefault(name, []).extend([path] if kind == "img" else [])
                elif _strip_suffix(path) not in self.used and (kind == "img" or name in sets):
                    files = sets.setdefault(name, {}).setdefault(video, {}).setdefault(kind, {})
                    earlier = files.setdefault(stem, path)
                    if earlier != path:
                        raise DataError(
                            f"{self.folder / path}: {stem} appears twice (also "
                            f"{posixpath.basename(earlier)}). Remove one."
                        )
        return sets, unnumbered

    def _find_in_place(self, place: FilePlaces) -> Iterator[DatasetFiles]:
        """Yield the datasets in one place of the layout."""
        sets, unnumbered = self._match_files(place)
        places = LAYOUTS[self.layout].places
        if place.is_flat and any(p.stills and p.img == place.img for p in places):
            sets = {
                n: v for n, v in sets.items() if self._has_video_frames(n, v, unnumbered.get(n))
            }
            unnumbered = {name: paths for name, paths in unnumbered.items() if name in sets}
        if skipped := [path for paths in unnumbered.values() for path in paths]:
            self.notes.append(
                f"{len(skipped)} images are skipped: their names do not end in _NUMBER "
                f"(first: {skipped[0]})"
            )
        for name, videos in sets.items():
            for by_kind in videos.values():
                self.used |= {
                    _strip_suffix(path) for paths in by_kind.values() for path in paths.values()
                }
                for copy in place.again or ():
                    self.used |= {
                        _strip_suffix(copy.format(frame=n)) for n in by_kind.get("img", ())
                    }
            if place.frames_too:
                videos = self._drop_video_frames(name, videos)
            if not place.stills:
                videos = {
                    video: _index_by_frame(files, self.folder) for video, files in videos.items()
                }
            split = {True: "train", False: "test", None: None}[place.train]
            yield DatasetFiles(name, videos, place.stills, split)

    def _has_video_frames(
        self, name: str, videos: Mapping[str, Files], others: list[str] | None
    ) -> bool:
        """Return whether a flat folder has video frames, by its card or its file names."""
        if owners := _find_cards(name, self.cards):
            card, _ = owners[0]
            return card.kind == "video"
        several = all(len(files["img"]) > 1 for files in videos.values())
        return not others and (several or any("flow" in files for files in videos.values()))

    def _drop_video_frames(self, name: str, stills: dict[str, Files]) -> dict[str, Files]:
        """Remove video frames from a folder of still images, and add a note.

        Raises DataError if no still images are left.
        """
        videos = {
            sanitise_name(video): card.get_dataset_name(key)
            for card in reversed(list(self.cards.values()))  # the first card of a video names it
            if card.kind == "video"
            for key, split in card.splits.items()
            for video in split.videos
        }
        frames = {
            n: videos[video]
            for n in stills
            if (video := sanitise_name(frame_names.parse_video_name(n))) in videos
        }
        if not frames:
            return stills
        first = " of ".join(next(iter(frames.items())))
        if len(frames) == len(stills):
            raise DataError(
                f"{self.folder}: {name} only has video frames (first: {first}). Choose a folder "
                "that also has their flow."
            )
        self.notes.append(
            f"{name}: {len(frames)} images are skipped: by their names they are video frames "
            f"(first: {first})"
        )
        return {stem: files for stem, files in stills.items() if stem not in frames}

    def _split_by_lists(self, dataset: DatasetFiles, place: FilePlaces) -> Iterator[DatasetFiles]:
        """Yield a dataset, or its splits if the layout has lists of videos."""
        lists = {split: file.format(set=dataset.name) for split, file in place.lists.items()}
        lists = {split: file for split, file in lists.items() if (self.folder / file).is_file()}
        if not lists:
            yield dataset
            return
        unlisted = dict(dataset.videos)
        for split, file in lists.items():
            names = read_video_list(self.folder / file, dataset.videos)
            videos = {video: unlisted.pop(video) for video in list(unlisted) if video in names}
            if missing := [name for name in names if name not in videos]:
                self.notes.append(
                    f"{file}: {len(missing)} videos are missing (first: {missing[0]})"
                )
            if videos:
                yield replace(dataset, split=split, videos=videos)
        if unlisted:
            self.notes.append(
                f"{dataset.name}: {len(unlisted)} videos are on no list (first: "
                f"{next(iter(unlisted))})"
            )


def _strip_suffix(path: str) -> str:
    return posixpath.splitext(path)[0]


def _index_by_frame(files: Files, folder: Path) -> Files:
    """Return the files of a video by frame instead of by file name.

    Raises DataError for two files of one frame, and for masks or flow with other numbers.
    """
    frames = frame_names.sort_frames(folder / path for path in files.get("img", {}).values())
    by_frame = {"img": {frame: files["img"][frame] for frame in frames}}
    for kind, paths in files.items():
        if kind != "img":
            matched = frame_names.match_files(frames, (folder / path for path in paths.values()))
            matched.check_numbers(kind)
            by_frame[kind] = {
                frame: paths[file.stem] for frame, file in matched.require_one_per_frame().items()
            }
            by_frame[kind] |= {file.stem: paths[file.stem] for file in matched.extra}
    return by_frame


def split_into_official(found: DatasetFiles, cards: Cards) -> list[DatasetFiles]:
    """Split `found` into official datasets, with the official names of their videos.

    They are recognised by the folder name and the videos on the cards; unknown data keeps its name.
    """
    owners = _find_cards(found.name, cards)
    owners = [(card, split) for card, split in owners if split == found.split] or owners
    by_name: dict[str, DatasetFiles] = {}
    for video, files in found.videos.items():
        named = []
        for card, split in owners:
            official_name = _find_official_name(card, split, video)
            if official_name is not None or len(owners) == 1:
                named.append((card.get_dataset_name(split), official_name or video))
        dataset, name = named[0] if len(named) == 1 else (found.name, video)
        target = by_name.setdefault(dataset, replace(found, name=dataset, videos={}))
        if name in target.videos:
            raise DataError(f"{found.name}: two videos are named {name}. Rename one of them.")
        target.videos[name] = files
    return list(by_name.values())


def _find_cards(name: str, cards: Cards) -> list[tuple[Card, str]]:
    """Return card and split of the datasets that a folder called `name` can contain."""
    named = [find_card_among(dataset, cards) for dataset in ALIASES.get(name, [name])]
    # the download of DAVIS17 has the name of DAVIS, which such a folder in a layout means
    owners = [card for card in cards.values() if name.lower() == card.name.lower()] or [
        card for card in cards.values() if name.lower() in map(str.lower, card.folders)
    ]
    return [pair for pair in named if pair is not None] or [
        (card, split) for card in owners for split in card.splits
    ]


def _find_official_name(card: Card, split: str, video: str) -> str | None:
    """Return the name of `video` on the card; None if it is not listed."""
    listed = card.splits[split].videos
    name = card.get_official_name(video)
    if name in listed:
        return name
    # DPA's layout has no underscores in video names
    similar = [name for name in listed if sanitise_name(name) == sanitise_name(video)]
    return similar[0] if len(similar) == 1 else None


def sanitise_name(name: str) -> str:
    """Return the name of a video without characters that some loaders cannot handle."""
    return "".join("-" if mark in "_. \t" else mark for mark in name)
