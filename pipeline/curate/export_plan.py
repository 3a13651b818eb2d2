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
from vsodpipe.arrays import USUAL_MAPS
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.card import Card, find_card_among
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.layouts.table import LAYOUTS, Layout, MaskReading, PathScheme
from vsodpipe.manifest.schema import Frame, Split, Video
from vsodpipe.provenance import readings
from vsodpipe.provenance.outdated import require_current
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True, slots=True)
class ExportedFiles:
    """Where one dataset was exported to, and its numbers of videos and frames."""

    folder: str
    videos: int
    frames: int


@dataclass(frozen=True, slots=True)
class StoredImage:
    """A frame, mask or other image of a store, which has to be encoded as a file."""

    dataset: Dataset
    frame: Frame
    kind: str

    def __str__(self) -> str:
        return self.dataset.locate_file(str(self.frame.get_file(self.kind)))


class PlannedFile(NamedTuple):
    """The origin of one exported file."""

    source: Path | StoredImage | str
    """The file to link, the image to encode, or the text of a list."""
    encoding: mask_decoding.MaskEncoding | None = None
    """How a mask is read, as it may need converting."""
    reading: MaskReading = "grey"
    """How the loader reads that mask."""

    @property
    def is_mask(self) -> bool:
        return self.encoding is not None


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
    """Path -> JSON of a folder's flow settings, or cuts and selections. Empty deletes the file."""
    times: dict[str, dict[str, float]] = field(default_factory=dict)
    """Folder -> the seconds of the frames below it, by their stem."""
    warnings: list[str] = field(default_factory=list)
    """Messages on the videos that are left out."""


def plan_export(
    names: Sequence[str], layout: str, root: Path, reporter: Reporter, allow_outdated: bool
) -> ExportPlan:
    """Return all files of an export, without writing any."""
    plan = ExportPlan()
    cards = catalogue.load_cards(root)
    for name in names:
        source = open_source(name, reporter, data=root)
        datasets = list_datasets(source)
        keys = ("gt", "flow", *USUAL_MAPS)
        require_current(datasets, keys, reporter.warn, allow_outdated=allow_outdated)
        for dataset in datasets:
            split = dataset.split
            if dataset.is_remote and not dataset.is_stored:
                raise UsageError(
                    f"{name}: its files are at {dataset.root}; only local files can be exported. "
                    "Download them first."
                )
            if split.dataset not in plan.datasets:
                readings.require_recorded_reading(dataset)
                scheme = _choose_scheme(layout, split, cards)
                if scheme.flow is not None:
                    dataset.require_flow()
                folder = _name_folder(scheme, split.dataset, LAYOUTS[layout], cards)
                _DatasetPlanner(LAYOUTS[layout], scheme, folder, dataset, plan).add_all()
    for path, rows in plan.list_rows.items():
        plan.files[path] = PlannedFile("".join(f"{row}\n" for row in rows))
    for folder, times in plan.times.items():
        record = inheritance.FolderRecord(times=times)
        plan.folder_records[f"{folder}/{record_files.INHERITED}"] = record.dump()
    for reason, by_dataset in plan.changes.items():
        changed = [name for of_dataset in by_dataset.values() for name in of_dataset]
        example = changed[0] if len(changed) == 1 else f"{len(changed)}; first: {changed[0]}"
        plan.notes.append(f"{', '.join(by_dataset)}: {reason} ({example})")
    return plan


def find_fitting_layout(splits: Sequence[Split], cards: Mapping[str, Card]) -> str | None:
    """Return a layout that takes all these datasets, if possible the one that has txt lists."""

    def fits(layout: str, split: Split) -> bool:
        scheme = _find_scheme(layout, split, cards)
        if scheme is None or (scheme.every_mask and not split.has_any("gt")):
            return False
        return not scheme.flow or all(video.list_present("flow").all() for video in split.videos)

    layouts = ("ianet", "a2s", "davsod")
    return next((name for name in layouts if all(fits(name, split) for split in splits)), None)


def _find_scheme(layout: str, split: Split, cards: Mapping[str, Card]) -> PathScheme | None:
    """Return the first scheme of a layout that matches a dataset."""
    are_stills = _has_stills(split, cards)
    for scheme in LAYOUTS[layout].schemes:
        fits = scheme.stills == are_stills and scheme.train in (None, _is_for_training(split))
        is_listed = not scheme.only_listed or split.dataset in scheme.folders
        has_maps = (v.list_present(kind).all() for kind in scheme.maps for v in split.videos)
        if fits and is_listed and all(has_maps):
            return scheme
    return None


def _choose_scheme(layout: str, split: Split, cards: Mapping[str, Card]) -> PathScheme:
    """Return the result of `_find_scheme`. Raises UsageError if there is none."""
    if scheme := _find_scheme(layout, split, cards):
        return scheme
    content = "still images" if _has_stills(split, cards) else "videos"
    kind = f"{'training' if _is_for_training(split) else 'test'} set of {content}"
    raise UsageError(
        f"{split.dataset}: {LAYOUTS[layout].title} does not support this {kind} "
        f"({LAYOUTS[layout].example}). Choose another layout."
    )


def _is_for_training(split: Split) -> bool:
    return (split.split or "").startswith("train")


def _has_stills(split: Split, cards: Mapping[str, Card]) -> bool:
    if card_and_split := find_card_among(split.dataset, cards):
        return card_and_split[0].kind == "image"
    return all(video.list_names() == [video.name] for video in split.videos)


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
    """For each folder that gets a record, its videos with the new name of each frame."""

    def add_all(self) -> None:
        """Add every video, and notes about changes."""
        scheme = self.scheme
        split = self.dataset.split
        frames_by_video = {}
        for video in self._select_videos():
            name = self._name_video(video)
            frames_by_video[name] = self._select_frames(video)
            self._add_video(video, name, frames_by_video[name])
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

    def _select_videos(self) -> list[Video]:
        """Return the videos that the loader can take. Raises DataError if there is none."""
        kind, noun = ("gt", "mask") if self.scheme.every_mask else ("img", "frame")
        minimum = self.scheme.min_frames
        videos, left_out = [], []
        for video in self.dataset.videos:
            if video.list_present(kind).sum() >= minimum:
                videos.append(video)
            else:
                left_out.append(video.name)
        rule = f"{self.layout.title} needs at least {counted(minimum, noun)} of each video"
        if not videos:
            lack = f"too few {noun}s" if self.dataset.split.has_any(kind) else "no masks"
            raise DataError(f"{self.dataset.name} has {lack}: {rule}. Choose another layout.")
        if left_out:
            self.plan.warnings.append(f"{self.dataset.name}: left out {few(left_out)}, as {rule}.")
        return videos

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
        for folder, stems in self.stems.items():
            record = inheritance.make_folder_record(self.dataset.split, stems)
            file = f"{folder}/{record_files.INHERITED}"
            self.plan.folder_records[file] = record.dump()
        if self.dataset.split.selections and not _is_for_training(self.dataset.split):
            self.plan.notes.append(
                f"{self.dataset.name}: has only selected videos or frames, so its scores do not "
                "compare with those of the whole dataset"
            )
        videos = self.dataset.videos
        if with_cuts := [video.name for video in videos if video.cuts]:
            self._note_change("videos have cuts or gaps, which the loader ignores", *with_cuts)
        if resized := [v.name for v in videos if v.size != self.dataset.get_native_size(v)]:
            self._note_change("videos have the size of the store, not their own", *resized)

    def _add_times(self, video: Video, stems: Mapping[str, str], image: str) -> None:
        """Plan the times of a video, if the layout has a place for them above its `image`."""
        _, *outer_folders = inheritance.list_time_folders(image)
        has_place = outer_folders and not self.layout.lists_all_files
        if has_place and (times := self.dataset.read_times(video)):
            by_name = dict(zip(video.list_names(), times, strict=True))
            by_stem = {stem: by_name[name] for name, stem in stems.items()}
            self.plan.times.setdefault(outer_folders[0], {}).update(by_stem)

    def _add_flow_record(self, name: str, placeholders: Mapping[str, str]) -> None:
        """Plan the flow.json of the video `name`, unless its flow is of another program."""
        flow = self.dataset.split.flow
        if self.scheme.flow and flow and not flow_record.is_given(flow):
            folder = posixpath.dirname(self.scheme.flow).format_map(placeholders)
            file = f"{name}.{record_files.FLOW}" if self.scheme.is_flat else record_files.FLOW
            content = flow_record.make_derived_record(flow).dump()
            self.plan.folder_records[f"{folder}/{file}"] = content.decode()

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
        record_folder = posixpath.dirname(scheme.gt if self.layout.lists_all_files else scheme.img)
        self.stems.setdefault(record_folder.format_map(placeholders), []).append((video, stems))
        self._add_flow_record(name, placeholders)
        self._add_times(video, stems, scheme.img.format(**placeholders, frame=""))
        for frame, stem in zip(frames, stems.values(), strict=True):
            if stem != frame.name:
                reason = "frames are renamed, because the loader sorts and pairs them by name"
                self._note_change(reason, f"{frame.name} is {stem}")
            placeholders["frame"] = stem
            row = []
            for kind in frame.files():
                if pattern := scheme.patterns().get(kind):
                    row.append(self._add_file(kind, pattern, placeholders, frame))
                else:
                    self._note_change(f"{kind} images are skipped: the layout has none", frame.name)
                if scheme.still_copies is not None and kind in ("img", "gt"):
                    img_copy, gt_copy = scheme.still_copies
                    self._add_file(kind, gt_copy if kind == "gt" else img_copy, placeholders, frame)
            if scheme.rows is not None:
                rows = self.plan.list_rows.setdefault(scheme.rows.format(set=self.folder), [])
                rows.append(" ".join(row))

    def _add_file(
        self, kind: str, pattern: str, placeholders: Mapping[str, str], frame: Frame
    ) -> str:
        """Plan one file, and return its path in the export. Raises DataError if that is taken.

        Args:
            kind: Such as img or gt.
            pattern: The layout's path pattern. The ending `.*` keeps the file's extension.
            placeholders: The values for the pattern, such as `{"video": "bear", ...}`.
            frame: The frame's entry in the manifest.
        """
        file = Path(self.dataset.root, frame.files()[kind])
        source = StoredImage(self.dataset, frame, kind) if self.dataset.is_stored else file
        suffix = file.suffix.lower()
        suffix = ".jpg" if suffix in images.JPEG_SUFFIXES else suffix
        path = pattern.format_map(placeholders)
        if path.endswith(".*"):
            path = path.removesuffix(".*") + suffix
        elif kind != "gt" and not (path.endswith(suffix) or self.dataset.is_stored):
            reason = "images have another extension; loaders detect the actual format"
            self._note_change(reason, f"{file.name} is {path.rpartition('/')[2]}")
        encoding = self.dataset.mask_encoding if kind == "gt" else None
        planned = PlannedFile(source, encoding, self.scheme.masks)
        first = self.plan.files.setdefault(path, planned).source
        if first != source:
            raise DataError(
                f"{source} and {first} would both become {path}. Rename one of the "
                "videos, or export the datasets to separate folders."
            )
        return path
