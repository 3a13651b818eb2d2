"""Find the files of each frame in a folder that has the layout of published code, such as DPA.

`LayoutReader.find` matches each `PathScheme` of the layout: the path patterns of one kind of
dataset. `split_into_official` then names datasets and videos as their cards do. Only file names are
used. Frame, mask and flow are paired by video and name, never by sorted position.

A pattern looks like `{set}/RGB/{video}/{frame}.jpg`, where `{set}` is the dataset. In a *flat*
scheme, all videos share one folder, with files named VIDEO_NUMBER. *Stills* are single images, each
of which counts as a video of one frame.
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
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.errors import DataError, counted
from vsodpipe.manifest.dataset_entry import DatasetFiles, Files
from vsodpipe.manifest.layouts.table import ALIASES, LAYOUTS, PathScheme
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
    """Receives notes on how txt lists are read."""
    notes: list[str] = field(default_factory=list)
    """Messages about skipped files and videos."""
    used: set[str] = field(default_factory=set)
    """Paths, without extensions, that an earlier scheme of the layout has matched."""
    list_files: list[Path] = field(default_factory=list)
    """The txt lists that have been read."""

    def find(self) -> list[DatasetFiles]:
        """Return the datasets. Raises DataError for duplicate frames and invalid rows."""
        schemes = LAYOUTS[self.layout].schemes
        # Some schemes define a dataset by a txt list of its files, whose path pattern is `rows`.
        lists = {scheme.rows: scheme.train for scheme in schemes if scheme.rows}
        datasets: list[DatasetFiles] = []
        for pattern, is_train in lists.items():
            datasets += self._read_frame_lists(pattern, is_train)
        for scheme in schemes:
            if not scheme.rows:
                for dataset in self._find_in_scheme(scheme):
                    datasets += self._split_by_video_lists(dataset, scheme)
        return datasets

    def _read_frame_lists(self, pattern: str, is_train: bool | None) -> Iterator[DatasetFiles]:
        """Yield a dataset for each txt list that matches `pattern`."""
        for placeholders, path in file_tree.match_pattern(self.tree, pattern, {}):
            file = self.folder / path
            self.list_files.append(file)
            rows = read_rows(file, [self.folder], self.reporter)
            for row in rows:
                img = Path(row.img)
                if self.folder not in img.parents[2:]:
                    raise DataError(
                        f"{file}: expected paths `{self.folder}/.../VIDEO/FOLDER/FRAME`, "
                        f"got {img}. Correct its rows."
                    )
            flow_count = sum(bool(row.flow) for row in rows)
            if flow_count not in (0, len(rows)):
                raise DataError(f"{file}: some rows have no flow. Split it into two lists.")
            yield DatasetFiles(
                placeholders["set"],
                {
                    video.location.name: index_files(file, video, self.folder.as_posix())
                    for video in group_rows(file, rows, self.reporter, are_stills=not flow_count)
                },
                stills=not flow_count,
                split="train" if is_train else "test",
            )

    def _match_files(self, scheme: PathScheme) -> tuple[dict[str, _Videos], dict[str, list[str]]]:
        """Find the files that match the patterns of `scheme`.

        Returns:
            Dataset -> video -> files, and dataset -> images in a flat folder whose names are not
            VIDEO_NUMBER.
        """
        # Without `{set}`, a dataset is named after the pattern's top folder, else after `folder`.
        first_part = scheme.img.split("/")[0]
        default_name = self.folder.resolve().name if "{" in first_part else first_part
        datasets: dict[str, _Videos] = {}
        unnumbered: dict[str, list[str]] = {}
        for kind, pattern in scheme.patterns().items():
            pattern_with_any_suffix = f"{_strip_suffix(pattern)}.*"
            for placeholders, path in file_tree.match_pattern(
                self.tree, pattern_with_any_suffix, {}
            ):
                stem = placeholders.pop("frame")
                name = placeholders.pop("set", default_name)
                if scheme.is_flat:
                    video = frame_names.parse_video_name(stem)
                elif scheme.stills:
                    video = stem
                else:  # what remains is `{video}`, or `{class}` and `{video}`
                    video = "_".join(placeholders.values())
                if scheme.is_flat and not video:
                    unnumbered.setdefault(name, [])
                    if kind == "img":
                        unnumbered[name].append(path)
                elif _strip_suffix(path) not in self.used and (kind == "img" or name in datasets):
                    files = datasets.setdefault(name, {}).setdefault(video, {}).setdefault(kind, {})
                    earlier = files.setdefault(stem, path)
                    if earlier != path:
                        raise DataError(
                            f"{self.folder / path}: {stem} appears twice (also "
                            f"{posixpath.basename(earlier)}). Remove one."
                        )
        return datasets, unnumbered

    def _find_in_scheme(self, scheme: PathScheme) -> Iterator[DatasetFiles]:
        """Yield the datasets that match `scheme`, and mark their files as used."""
        datasets, unnumbered = self._match_files(scheme)
        schemes = LAYOUTS[self.layout].schemes
        # If a scheme of stills has the same pattern, keep only the datasets that are videos.
        if scheme.is_flat and any(rival.stills and rival.img == scheme.img for rival in schemes):
            datasets = {
                name: videos
                for name, videos in datasets.items()
                if self._has_video_frames(name, videos, unnumbered.get(name))
            }
            unnumbered = {name: paths for name, paths in unnumbered.items() if name in datasets}
        if skipped := [path for paths in unnumbered.values() for path in paths]:
            self.notes.append(
                f"{counted(len(skipped), 'image', 'are')} skipped: the name of a frame must end in "
                f"_NUMBER (first: {skipped[0]})"
            )
        for name, videos in datasets.items():
            for files in videos.values():
                self._mark_used(files, scheme)
            if scheme.has_video_frames:
                videos = self._drop_video_frames(name, videos)
            if not scheme.stills:
                videos = {
                    video: _index_by_frame(files, self.folder) for video, files in videos.items()
                }
            split = {True: "train", False: "test", None: None}[scheme.train]
            yield DatasetFiles(name, videos, scheme.stills, split)

    def _mark_used(self, files: Files, scheme: PathScheme) -> None:
        """Keep later schemes from matching a video's files, or their copies among still images."""
        for paths in files.values():
            self.used.update(map(_strip_suffix, paths.values()))
        for pattern in scheme.still_copies or ():
            for frame in files.get("img", ()):
                self.used.add(_strip_suffix(pattern.format(frame=frame)))

    def _has_video_frames(
        self, name: str, videos: Mapping[str, Files], unnumbered: list[str] | None
    ) -> bool:
        """Return whether a flat folder has video frames, by its card or its file names."""
        if card_splits := _find_cards(name, self.cards):
            card, _ = card_splits[0]
            return card.kind == "video"
        has_several_frames = all(len(files["img"]) > 1 for files in videos.values())
        return not unnumbered and (
            has_several_frames or any("flow" in files for files in videos.values())
        )

    def _drop_video_frames(self, name: str, stills: dict[str, Files]) -> dict[str, Files]:
        """Remove video frames from a folder of still images, and add a note.

        Raises DataError if no still images are left.
        """
        dataset_by_video = {}
        for card in reversed(list(self.cards.values())):  # the first card of a video wins
            if card.kind == "video":
                for key, split in card.splits.items():
                    for video in split.videos:
                        dataset_by_video[sanitise_name(video)] = card.get_dataset_name(key)
        dataset_by_frame = {}
        for stem in stills:
            video = sanitise_name(frame_names.parse_video_name(stem))
            if video in dataset_by_video:
                dataset_by_frame[stem] = dataset_by_video[video]
        if not dataset_by_frame:
            return stills
        first = " of ".join(next(iter(dataset_by_frame.items())))
        if len(dataset_by_frame) == len(stills):
            raise DataError(
                f"{self.folder}: {name} only has video frames (first: {first}). Choose a folder "
                "that also has their flow."
            )
        self.notes.append(
            f"{name}: {counted(len(dataset_by_frame), 'image', 'are')} named like video frames, "
            f"and skipped (first: {first})"
        )
        return {stem: files for stem, files in stills.items() if stem not in dataset_by_frame}

    def _split_by_video_lists(
        self, dataset: DatasetFiles, scheme: PathScheme
    ) -> Iterator[DatasetFiles]:
        """Divide a dataset into splits, such as train and test, by the layout's lists of videos.

        Without such lists, the dataset is yielded whole. Videos on no list are dropped with a note.
        """
        lists = {split: file.format(set=dataset.name) for split, file in scheme.lists.items()}
        lists = {split: file for split, file in lists.items() if (self.folder / file).is_file()}
        if not lists:
            yield dataset
            return
        unlisted = dict(dataset.videos)
        for split, file in lists.items():
            self.list_files.append(self.folder / file)
            names = read_video_list(self.folder / file, dataset.videos)
            videos = {video: unlisted.pop(video) for video in list(unlisted) if video in names}
            if missing := [name for name in names if name not in videos]:
                self.notes.append(
                    f"{file}: {counted(len(missing), 'video', 'are')} missing (first: {missing[0]})"
                )
            if videos:
                yield replace(dataset, split=split, videos=videos)
        if unlisted:
            self.notes.append(
                f"{dataset.name}: {counted(len(unlisted), 'video', 'are')} on no list (first: "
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
            matched = frame_pairing.match_files(frames, (folder / path for path in paths.values()))
            matched.check_numbers(kind)
            by_frame[kind] = {
                frame: paths[file.stem] for frame, file in matched.require_one_per_frame().items()
            }
            by_frame[kind] |= {file.stem: paths[file.stem] for file in matched.extra}
    return by_frame


def split_into_official(dataset: DatasetFiles, cards: Cards) -> list[DatasetFiles]:
    """Divide a folder's videos among the benchmark datasets whose cards list them.

    For example, a folder DAVIS becomes DAVIS_train and DAVIS_test. Videos get their names from the
    card. A video that cannot be assigned stays in a dataset with the folder's name.
    """
    card_splits = _find_cards(dataset.name, cards)
    same_split = [(card, split) for card, split in card_splits if split == dataset.split]
    if same_split:  # the layout already says whether this is training or test data
        card_splits = same_split
    by_name: dict[str, DatasetFiles] = {}
    for video, files in dataset.videos.items():
        candidates = []
        for card, split in card_splits:
            official_name = _find_official_name(card, split, video)
            if official_name is not None or len(card_splits) == 1:
                candidates.append((card.get_dataset_name(split), official_name or video))
        dataset_name, name = candidates[0] if len(candidates) == 1 else (dataset.name, video)
        target = by_name.setdefault(dataset_name, replace(dataset, name=dataset_name, videos={}))
        if name in target.videos:
            raise DataError(f"{dataset.name}: two videos are named {name}. Rename one of them.")
        target.videos[name] = files
    return list(by_name.values())


def _find_cards(name: str, cards: Cards) -> list[tuple[Card, str]]:
    """Return card and split of the datasets that a folder called `name` can contain."""
    lookups = [find_card_among(dataset, cards) for dataset in ALIASES.get(name, [name])]
    card_splits = [pair for pair in lookups if pair is not None]
    if card_splits:
        return card_splits
    # Card names come first: a folder DAVIS means DAVIS, though DAVIS17 unpacks to that name too.
    matches = [card for card in cards.values() if name.lower() == card.name.lower()]
    if not matches:
        matches = [card for card in cards.values() if name.lower() in map(str.lower, card.folders)]
    return [(card, split) for card in matches for split in card.splits]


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
    return "".join("-" if char in "_. \t" else char for char in name)
