"""Plan the files that `vsodpipe export` writes. The entry point is `plan_export`.

A `Layout` is the folder structure that some published code expects, and "the loader" is that code's
data loader. A layout has a `PathScheme`, a set of path patterns, for each type of dataset. Names
that the loader could not read are changed, with a note that says why.
"""

import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.datasets import catalogue, lookup_errors
from vsodpipe.datasets.card import Card, find_card_among
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.manifest import freshness, inheritance
from vsodpipe.manifest.layouts.table import LAYOUTS, Layout, MaskReading, PathScheme
from vsodpipe.manifest.schema import Frame, Split, Video
from vsodpipe.provenance import readings
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True, slots=True)
class ExportedFiles:
    """Where one dataset was exported to, and its numbers of videos and frames."""

    folder: str
    videos: int
    frames: int


class PlannedFile(NamedTuple):
    """The origin of one exported file."""

    source: Path | str
    """The file to link, or the text of a list."""
    encoding: mask_decoding.MaskEncoding | None = None
    """How a mask is read, as it may need converting."""
    reading: MaskReading = "grey"
    """How the loader reads that mask."""


@dataclass
class ExportPlan:
    """Files to write, by path relative to the output folder."""

    files: dict[str, PlannedFile] = field(default_factory=dict)
    list_rows: dict[str, list[str]] = field(default_factory=dict)
    """The rows of each txt list, by its path."""
    notes: list[str] = field(default_factory=list)
    """Messages on how the export differs from the datasets."""
    changes: dict[str, dict[str, list[str]]] = field(default_factory=dict)
    """Reason -> dataset -> the names that are changed or left out; each reason becomes a note."""
    datasets: dict[str, ExportedFiles] = field(default_factory=dict)
    """The folder and the counts of each exported dataset, by its name."""
    folder_records: dict[str, str] = field(default_factory=dict)
    """Path -> JSON of a folder's cuts and selections. An empty text deletes the file."""


def plan_export(names: Sequence[str], layout: str, root: Path, reporter: Reporter) -> ExportPlan:
    """Return all files of an export, without writing any."""
    plan = ExportPlan()
    cards = catalogue.load_cards(root)
    for name in names:
        source = open_source(name, reporter, data=root)
        freshness.warn_or_raise_if_outdated(source, reporter)
        for dataset in list_datasets(source):
            split = dataset.split
            if dataset.is_stored:
                raise lookup_errors.make_store_error(dataset.location)
            if dataset.is_remote:
                raise UsageError(
                    f"{name}: its files are at {dataset.root}; only local files can be linked. "
                    "Download them first."
                )
            if split.dataset not in plan.datasets:
                readings.warn_of_other_readings(dataset, reporter.warn)
                scheme = _choose_scheme(layout, split, cards)
                if scheme.flow is not None:
                    dataset.require_flow()
                folder = _name_folder(scheme, split.dataset, LAYOUTS[layout], cards)
                _DatasetPlanner(LAYOUTS[layout], scheme, folder, dataset, plan).add_all()
    for path, rows in plan.list_rows.items():
        plan.files[path] = PlannedFile("".join(f"{row}\n" for row in rows))
    for reason, by_dataset in plan.changes.items():
        changed = [name for of_dataset in by_dataset.values() for name in of_dataset]
        plan.notes.append(f"{', '.join(by_dataset)}: {len(changed)} {reason} (first: {changed[0]})")
    return plan


def _choose_scheme(layout: str, split: Split, cards: Mapping[str, Card]) -> PathScheme:
    """Return the first matching scheme for a dataset. Raises UsageError if there is none."""
    card_and_split = find_card_among(split.dataset, cards)
    is_train = (split.split or "").startswith("train")
    if card_and_split:
        are_stills = card_and_split[0].kind == "image"
    else:
        are_stills = all(video.list_names() == [video.name] for video in split.videos)
    frames = [frame for video in split.videos for frame in video.frames]
    for scheme in LAYOUTS[layout].schemes:
        fits = scheme.stills == are_stills and scheme.train in (None, is_train)
        is_listed = not scheme.only_listed or split.dataset in scheme.folders
        if fits and is_listed and all(f.get_file(kind) for kind in scheme.maps for f in frames):
            return scheme
    content = "still images" if are_stills else "videos"
    kind = f"{'training' if is_train else 'test'} set of {content}"
    raise UsageError(
        f"{split.dataset}: {LAYOUTS[layout].title} does not support this {kind} "
        f"({LAYOUTS[layout].example}). Choose another layout."
    )


def _name_folder(
    scheme: PathScheme, dataset: str, layout: Layout, cards: Mapping[str, Card]
) -> str:
    """Return the folder name of `dataset` in `layout`, which fills `{set}` in path patterns."""
    card_and_split = find_card_among(dataset, cards)
    name = dataset if card_and_split is None or scheme.full_names else card_and_split[0].name
    blanks = "".join(char for char in layout.forbidden_in_videos if char.isspace())
    return _replace_characters(scheme.folders.get(dataset, name), blanks)


def _replace_characters(name: str, forbidden: str) -> str:
    """Return `name` with each of the characters `forbidden` replaced by a hyphen."""
    return "".join("-" if char in forbidden else char for char in name)


@dataclass
class _DatasetPlanner:
    """Adds the files of one dataset to an `ExportPlan`. The entry point is `add_all`."""

    layout: Layout
    scheme: PathScheme
    folder: str
    dataset: Dataset
    plan: ExportPlan
    stems: dict[str, list[tuple[Video, dict[str, str]]]] = field(default_factory=dict)
    """For each folder of frames, its videos with the new name of each frame."""

    def add_all(self) -> None:
        """Add every video, and notes about changes."""
        scheme = self.scheme
        split = self.dataset.split
        frames_by_video = {}
        for video in split.videos:
            if frames := self._select_frames(video):
                name = self._name_video(video)
                frames_by_video[name] = frames
                self._add_video(video, name, frames)
        if not frames_by_video:
            raise DataError(
                f"{split.dataset} has no masks, but {self.layout.title} needs them for all frames. "
                "Choose another layout."
            )
        # The summary shows the folder of images and masks, up to the first open placeholder.
        common = posixpath.commonpath([scheme.img, scheme.gt])
        folder = common.replace("{set}", self.folder).partition("/{")[0]
        frames_written = sum(map(len, frames_by_video.values()))
        self.plan.datasets[split.dataset] = ExportedFiles(
            folder, len(frames_by_video), frames_written
        )
        if file := scheme.lists.get("train" if split.split == "train" else "test"):
            self.plan.list_rows[file.format(set=self.folder)] = list(frames_by_video)
        self._add_records()
        if scheme.note:
            self.plan.notes.append(f"{split.dataset}: {scheme.note}")

    def _select_frames(self, video: Video) -> list[Frame]:
        """Return the frames to export: all, or the annotated frames if the loader needs masks."""
        frames = [frame for frame in video.frames if frame.gt or not self.scheme.every_mask]
        if len(frames) < len(video.frames):
            names = [f"{video.name}/{frame.name}" for frame in video.frames if not frame.gt]
            self._note_change("frames without a mask are skipped; the loader needs masks", *names)
        return frames

    def _name_video(self, video: Video) -> str:
        """Return the exported name of a video, without characters that the loader forbids."""
        if self.scheme.stills:
            return video.name
        name = _replace_characters(video.name, self.layout.forbidden_in_videos)
        cause = self.layout.why_forbidden
        if "{class}" in self.scheme.img:
            name = _replace_characters(name, "_").replace("-", "_", 1)
            cause = "the loader splits CLASS_VIDEO at every underscore"
        if name != video.name:
            reason = f"videos are renamed, because {cause}"
            self._note_change(reason, f"{video.name} is {name}")
        return name

    def _add_records(self) -> None:
        """Plan the files that keep cuts and selections, and note that the loader ignores them."""
        for folder, videos in self.stems.items():
            record = inheritance.make_folder_record(self.dataset.split, videos)
            file = f"{folder}/{record_files.INHERITED}"
            self.plan.folder_records[file] = record.dump()
            if self.plan.folder_records[file]:
                reason = "hidden records lie among the frames; delete them if the loader lists them"
                self._note_change(reason, file)
        if self.dataset.split.selections:
            self.plan.notes.append(
                f"{self.dataset.name}: is a selection, which the loader takes for the whole"
            )
        if with_cuts := [video.name for video in self.dataset.split.videos if video.cuts]:
            self._note_change("videos have cuts or gaps, which the loader ignores", *with_cuts)

    def _note_change(self, reason: str, *names: str) -> None:
        self.plan.changes.setdefault(reason, {}).setdefault(self.dataset.name, []).extend(names)

    def _name_frames(self, name: str, frames: Sequence[Frame]) -> list[str]:
        """Return file names for the frames of a video that sort correctly as text."""
        stems = [
            _replace_characters(frame.name, self.layout.forbidden_in_frames) for frame in frames
        ]
        if self.scheme.stills:
            return stems
        numbers = frame_names.parse_frame_numbers(stems)
        if len(numbers) < len(stems):
            raise DataError(
                f"{self.dataset.name}/{name}: a frame name has no number. Number the frames."
            )
        width = max(5, *(len(str(number)) for number in numbers.values()))
        padded_numbers = [f"{numbers[stem]:0{width}d}" for stem in stems]
        if self.scheme.is_flat or self.scheme.numbered:
            return [f"{name}_{number}" for number in padded_numbers]
        return stems if sorted(stems) == stems and not self.scheme.bare_numbers else padded_numbers

    def _add_video(self, video: Video, name: str, frames: Sequence[Frame]) -> None:
        """Plan the files and txt rows of the `frames` of a video, under its exported `name`."""
        scheme = self.scheme
        placeholders = {"set": self.folder, "video": name}
        if "{class}" in scheme.img:
            placeholders["class"], _, placeholders["video"] = name.partition("_")
        stems = dict(zip((f.name for f in frames), self._name_frames(name, frames), strict=True))
        folder = posixpath.dirname(scheme.img).format_map(placeholders)
        self.stems.setdefault(folder, []).append((video, stems))
        for frame, stem in zip(frames, stems.values(), strict=True):
            if stem != frame.name:
                reason = "frames are renamed, because the loader sorts and pairs them by name"
                self._note_change(reason, f"{frame.name} is {stem}")
            placeholders["frame"] = stem
            row = []
            for kind, relative in frame.files().items():
                if pattern := scheme.patterns().get(kind):
                    row.append(self._add_file(kind, pattern, placeholders, relative))
                else:
                    self._note_change(f"{kind} images are skipped: the layout has none", frame.name)
                if scheme.still_copies is not None and kind in ("img", "gt"):
                    img_copy, gt_copy = scheme.still_copies
                    self._add_file(
                        kind, gt_copy if kind == "gt" else img_copy, placeholders, relative
                    )
            if scheme.rows is not None:
                rows = self.plan.list_rows.setdefault(scheme.rows.format(set=self.folder), [])
                rows.append(" ".join(row))

    def _add_file(
        self, kind: str, pattern: str, placeholders: Mapping[str, str], relative: str
    ) -> str:
        """Plan one file, and return its path in the export. Raises DataError if that is taken.

        Args:
            kind: Such as img or gt.
            pattern: The layout's path pattern. The ending `.*` keeps the file's extension.
            placeholders: The values for the pattern, such as `{"video": "bear", ...}`.
            relative: The path of the original file in the manifest.
        """
        source = Path(self.dataset.root, relative)
        suffix = source.suffix.lower()
        suffix = ".jpg" if suffix in images.JPEG_SUFFIXES else suffix
        path = pattern.format_map(placeholders)
        if path.endswith(".*"):
            path = path.removesuffix(".*") + suffix
        elif kind != "gt" and not path.endswith(suffix):
            reason = "images have another extension; loaders detect the actual format"
            self._note_change(reason, f"{source.name} is {path.rpartition('/')[2]}")
        encoding = self.dataset.mask_encoding if kind == "gt" else None
        planned = PlannedFile(source, encoding, self.scheme.masks)
        first = self.plan.files.setdefault(path, planned).source
        if first != source:
            raise DataError(
                f"{source} and {first} would both become {path}. Rename one of the "
                "videos, or export the datasets to separate folders."
            )
        return path
