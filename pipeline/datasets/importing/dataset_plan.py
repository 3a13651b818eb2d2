"""Plan the update of an imported dataset: `plan_import` for a command, `plan_dataset` to look.

Both pass the record of the dataset and the files found to `updates.plan`.
"""

import os
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from itertools import filterfalse, takewhile
from pathlib import Path

from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets import source_paths
from vsodpipe.datasets.attributes.matching import hash_rows, list_other_rows
from vsodpipe.datasets.discovery import locations, patterns
from vsodpipe.datasets.discovery.found import Convention, FoundVideo
from vsodpipe.datasets.discovery.settling import choose_options
from vsodpipe.datasets.found_labels import (
    drop_unread_labels,
    hash_found_labels,
    hash_mask_pixels,
    list_label_files,
    list_mask_sources,
)
from vsodpipe.datasets.importing import (
    absent_masks,
    dataset_record,
    findings,
    import_record,
    kept_settings,
    older_records,
    source_record,
)
from vsodpipe.datasets.importing.attribute_import import AttributeImport
from vsodpipe.datasets.importing.findings import Finding
from vsodpipe.datasets.importing.import_record import ImportCall
from vsodpipe.datasets.importing.import_types import ImportCommand, ImportSettings
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import archive, images
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.updates.hashes import hash_pixels
from vsodpipe.updates.plan import UpdatePlan, compare_videos, list_moves, plan_update
from vsodpipe.updates.recognition import has_same_frames, recognise_videos
from vsodpipe.updates.record import MASKS, VideoEntry


@dataclass(frozen=True)
class FoundSource:
    """One found video, and the command that imports it."""

    entry: VideoEntry
    video: FoundVideo
    finding: Finding

    @property
    def label_files(self) -> dict[str, list[str]]:
        return list_label_files(self.video, self.finding.map_files)


@dataclass(frozen=True)
class ImportPlan:
    """The `plan` for the `recorded` videos of a dataset, and the `found` ones by their paths."""

    recorded: Sequence[VideoEntry]
    found: dict[str, FoundSource]
    plan: UpdatePlan

    @property
    def moves(self) -> dict[str, tuple[str, str]]:
        return list_moves(self.recorded, self.plan.entries)

    def list_commands(self) -> list[ImportCommand]:
        """Return the commands that import any video."""
        return list({id(s.finding): s.finding.command for s in self.found.values()}.values())

    def compare_values(
        self, old: AttributeTable, new: AttributeTable, *, is_correction: bool = False
    ) -> UpdatePlan:
        """Return the plan with the attributes. `is_correction` lets deleted files get new ones."""
        other_rows = list_other_rows(old, new)
        recorded, entries = [], []
        for before, after in zip(self.recorded, self.plan.entries, strict=True):
            name = before.name
            if name in other_rows and after.path not in self.found:
                is_absent = after.is_absent and not is_correction
                after = replace(after, is_absent=is_absent or dataset_record.is_overwritten(after))
            recorded.append(replace(before, values=before.values or hash_rows(old, [name])))
            entries.append(replace(after, values=hash_rows(new, [name])))
        known_keys = {*old.kinds, *(key for video in recorded for key in video.labels)}
        return replace(compare_videos(recorded, entries, known_keys), added=self.plan.added)


def plan_import(
    dataset: Path,
    recorded: Sequence[VideoEntry],
    all_findings: Sequence[Finding],
    *,
    only_looks: bool = False,
) -> ImportPlan:
    """Plan the frames, masks and maps of some commands. Raises DataError for an unreadable file.

    Of the commands that find a video, the last one with masks for it or with `--masks none`
    imports it, or else the last.
    A caller that `only_looks` trusts the stamps of video files, and decodes only changed masks.
    """
    found: dict[str, FoundSource] = {}
    for finding in all_findings:
        for source in _describe_finding(dataset, recorded, finding, only_looks):
            path = source.entry.path
            decides = source.entry.labels.get(MASKS) or finding.command.settings.masks == NONE
            if path not in found or decides or not found[path].entry.labels.get(MASKS):
                found[path] = source
    if not only_looks:
        known = {v.labels.get(key, ""): v.pixels[key] for v in recorded for key in v.pixels}
        found = {path: _add_pixels(source, known) for path, source in found.items()}
    found = _add_mask_pixels(found, recorded, only_looks)

    entries = [source.entry for source in found.values()]
    recorded = older_records.adopt_paths(dataset, recorded, entries)
    unread = {v.path for v in recorded if v.path not in found and os.path.exists(v.path)}
    if any(older_records.UNKNOWN in video.labels.values() for video in recorded):
        older_labels = older_records.OlderLabels(dataset)
        for position, entry in recognise_videos(recorded, entries, unread).items():
            files = found[entry.path].label_files
            recorded[position] = older_labels.recall_hashes(recorded[position], entry, files)
    recorded = older_records.adopt_skipped_frames(dataset, recorded, entries)
    conventions = import_record.read_conventions(dataset).items()
    for position, video in enumerate(recorded):
        own = ((key, by_name.get(video.name)) for key, by_name in conventions)
        keys = tuple(key for key, convention in own if convention and convention.is_by_position)
        recorded[position] = replace(video, by_position=keys if video.images else ())
    return ImportPlan(recorded, found, plan_update(recorded, entries, unread))


def _describe_finding(
    dataset: Path, recorded: Sequence[VideoEntry], finding: Finding, trusts_stamps: bool
) -> Iterator[FoundSource]:
    """Yield the videos of one command with the hashes of their labels.

    A video keeps the labels of a source that the command does not read. Other frames at its path
    keep them only while that source exists, as a first run would have none.
    """
    by_path = {video.path: video for video in recorded}
    conventions = import_record.read_conventions(dataset)
    entries = dataset_record.describe_found(finding.videos, recorded if trusts_stamps else ())
    overruled = _list_overruled(dataset, finding.command, conventions.get(MASKS, {}))
    videos = list(finding.videos)
    for position, entry in enumerate(entries if overruled else ()):
        old = by_path.get(entry.path)
        if old and old.name in overruled and old.labels.get(MASKS) and has_same_frames(old, entry):
            videos[position] = findings.drop_masks(videos[position])
    labels = hash_found_labels(videos, finding.map_files)
    read = list_mask_sources(finding.videos)
    read.update(os.path.realpath(folder.root) for folder in finding.maps)
    has_files = cache(source_paths.has_any_file)
    searched_maps = {
        folder.name.key: [os.path.realpath(folder.root)]
        for folder in finding.maps
        if has_files(folder.source)
    }
    for entry, video, hashes in zip(entries, videos, labels, strict=True):
        if (old := by_path.get(entry.path)) is not None:
            own = {key: c[old.name] for key, c in conventions.items() if old.name in c}
            if old.content and not has_same_frames(old, entry):
                hashes = {key: "" for key in own if not has_files(own[key].source)} | hashes
            elif old.content and not old.is_unchecked:
                sources = {key: convention.source for key, convention in own.items()}
                searched = {MASKS: video.searched, **searched_maps}
                unserved = {key: "" for key in own if sources[key] in searched.get(key, ())}
                new_hashes = {key: files for key, files in hashes.items() if key not in old.labels}
                hashes = unserved | drop_unread_labels(hashes, sources, read) | new_hashes
        yield FoundSource(replace(entry, labels=hashes), video, finding)


def _list_overruled(
    dataset: Path, command: ImportCommand, conventions: Mapping[str, Convention]
) -> set[str]:
    """Return the videos that keep the masks of a later `--masks` than that of a `command`.

    Other masks yield if the command has no `--masks`, or if the later source is gone.
    """
    if command.typed.masks:
        return set()
    named = [call.masks for call in import_record.read_calls(dataset) if call.masks]
    sources = [os.path.realpath(masks) for masks in named if masks != NONE]
    if masks := command.settings.masks:
        later = takewhile(os.path.realpath(masks).__ne__, reversed(sources))
        sources = list(filterfalse(source_paths.has_any_file, later))
    return {name for name, convention in conventions.items() if convention.source in sources}


def _add_pixels(source: FoundSource, known: Mapping[str, str]) -> FoundSource:
    """Return a video with its `pixels`, given those of some hashes of labels."""
    pixels = {
        key: known[files] if files in known else hash_pixels(source.label_files.get(key, ()))
        for key, files in source.entry.labels.items()
        if files
    }
    return replace(source, entry=replace(source.entry, pixels=pixels))


def _add_mask_pixels(
    found: Mapping[str, FoundSource], recorded: Sequence[VideoEntry], only_looks: bool
) -> dict[str, FoundSource]:
    """Return the `found` videos with their `mask_pixels`, as far as these are needed."""
    known = {v.labels.get(MASKS): v.mask_pixels for v in recorded if v.mask_pixels}
    comparable = {video.content for video in recorded if video.mask_pixels}

    def complete(source: FoundSource) -> FoundSource:
        entry = source.entry
        if not entry.labels.get(MASKS) or (only_looks and entry.content not in comparable):
            return source
        pixels = known.get(entry.labels[MASKS]) or hash_mask_pixels(source.video)
        return replace(source, entry=replace(entry, mask_pixels=pixels))

    return {path: complete(source) for path, source in found.items()}


def plan_dataset(dataset: Path) -> UpdatePlan:
    """Return what an import of its recorded sources would do to a dataset, and write nothing."""
    if not import_record.is_imported(dataset):
        return UpdatePlan()
    edited_tables = [t.file for t in import_record.read_tables(dataset) if t.is_edited()]
    if import_record.read_card_key(dataset):
        return UpdatePlan(files=[*map(str, source_record.list_changed(dataset)), *edited_tables])

    recorded = dataset_record.read_entries(dataset)
    with tempfile.TemporaryDirectory(prefix="vsodpipe-") as work_dir:
        calls = import_record.read_calls(dataset)
        import_plan, files = _plan_recorded(dataset, calls, recorded, Path(work_dir))
        if (followed := kept_settings.follow_videos(calls, import_plan.moves)) != calls:
            import_plan, files = _plan_recorded(dataset, followed, recorded, Path(work_dir))
        plan = import_plan.plan
        corrections = list(
            absent_masks.find_corrections(
                dataset, plan.entries, plan.added, followed, Path(work_dir)
            )
        )
    if edited_tables or plan.moved or plan.replaced:
        try:
            attributes = AttributeImport(None, SilentReporter())
            update = attributes.plan_update(dataset, plan.entries, import_plan.recorded, plan)
            plan = import_plan.compare_values(update.old, update.new)
        except DataError:
            files += edited_tables
    for name in _list_with_old_reading(dataset, import_plan):
        plan.add_change(name, MASKS)
    for correction in corrections:
        plan.add_change(correction.entry.name, MASKS)
    return replace(plan, files=files, gone=list_gone_sources(dataset))


def list_gone_sources(dataset: Path) -> list[str]:
    """Return `UpdatePlan.gone` of a dataset of the user's videos."""
    entries = dataset_record.read_entries(dataset)
    absent = {v.name for v in entries if not (v.is_removed or os.path.exists(v.path))}
    calls = (c for c in import_record.read_calls(dataset) if absent.intersection(c.videos or ()))
    sources = [s for call in calls for s in call.sources if not locations.is_video_file(s)]
    conventions = import_record.read_conventions(dataset)
    sources += (
        conventions[key][entry.name].source
        for entry in entries
        for key, files in entry.labels.items()
        if files and entry.name in conventions.get(key, ())
    )
    return source_paths.list_gone(sources)


def _list_with_old_reading(dataset: Path, import_plan: ImportPlan) -> Iterator[str]:
    """Yield the videos that have returned since 0.10 changed the reading of their masks."""
    conventions = import_record.read_conventions(dataset).get(MASKS, {})
    for entry in import_plan.plan.entries:
        source = import_plan.found.get(entry.path)
        if source and entry.name in conventions and source.entry.labels.get(MASKS):
            options = choose_options(source.video, source.finding.command.settings) or MaskReading()
            if not options.reads_like(conventions[entry.name].options or MaskReading()):
                yield entry.name


def _plan_recorded(
    dataset: Path, calls: Sequence[ImportCall], recorded: Sequence[VideoEntry], work_dir: Path
) -> tuple[ImportPlan, list[str]]:
    """Return the plan of the recorded `calls`, and the changed files that they cannot compare.

    Archives are not unpacked, and labels are converted only if a source has changed.
    """
    files = source_record.read_converted_files(dataset)
    archives = [Path(file) for file in files if archive.is_archive(Path(file))]
    plain_suffixes = tuple(images.IMAGE_SUFFIXES | images.VIDEO_SUFFIXES)
    commands = kept_settings.list_recorded_commands(calls, ImportSettings())
    is_costly = not all(file.lower().endswith(plain_suffixes) for file in files) or any(
        os.path.isfile(command.settings.masks or "") for command in commands
    )
    changed = source_record.list_changed(dataset) if is_costly else []

    all_findings = []
    uncompared: list[Path] = []
    for command in commands:
        if _select_files(archives, command.sources):
            call = ImportCall.from_settings(command.sources, command.settings)
            uncompared += _select_files(changed, call.list_paths())
            continue
        try:
            all_findings.append(findings.find_videos(command, work_dir, SilentReporter()))
        except DataError, UsageError:  # the import says what is wrong, unless its videos are gone
            bases = [Path(patterns.locate_base(source)).resolve() for source in command.sources]
            paths = (v.path for v in recorded if any(map(Path(v.path).is_relative_to, bases)))
            if any(map(locations.has_frames, paths)):
                uncompared += map(Path, command.sources)
    if changed or not is_costly:
        for position, finding in enumerate(all_findings):
            try:
                all_findings[position] = _peek_labels(finding, dataset, recorded, work_dir)
            except DataError, UsageError:  # the import says what is wrong
                uncompared += source_record.list_changed(dataset)
    import_plan = plan_import(dataset, recorded, all_findings, only_looks=True)
    return import_plan, list(dict.fromkeys(map(str, uncompared)))


def _peek_labels(
    finding: Finding, dataset: Path, recorded: Sequence[VideoEntry], work_dir: Path
) -> Finding:
    """Add the labels of all videos, or of those that have them if another is in the way."""
    with suppress(DataError, UsageError):
        return findings.find_labels(finding, dataset, recorded, work_dir)
    settings = finding.command.settings
    others = set()
    if settings.masks and not settings.maps:
        conventions = import_record.read_conventions(dataset).get(MASKS, {})
        others = {n for n, c in conventions.items() if c.source != os.path.realpath(settings.masks)}
    paths = {v.path for v in recorded if any(v.labels.values()) and v.name not in others}
    stored = [video for video in finding.videos if os.path.realpath(video.url) in paths]
    added = [video for video in finding.videos if os.path.realpath(video.url) not in paths]
    part = Finding(finding.command, finding.discovery.select_videos(stored), stored)
    part = findings.find_labels(part, dataset, recorded, work_dir) if stored else part
    return replace(part, videos=[*part.videos, *added])


def _select_files(files: Sequence[Path], sources: Sequence[str]) -> list[Path]:
    """Return those `files` that belong to any of some paths, globs and patterns."""
    bases = [os.path.realpath(patterns.locate_base(source)) for source in sources]
    return [file for file in files if any(file.is_relative_to(b) or file.match(b) for b in bases)]
