"""Carry out the `OwnUpdate` of a dataset: `prepare_batch` for each command, then `write_update`."""

from collections.abc import Container, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.attributes.matching import hash_rows
from vsodpipe.datasets.discovery.found import (
    FoundVideo,
    check_void_applies,
    list_masks_with_values,
    warn_of_conversion,
)
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.recognition import note_moved_videos
from vsodpipe.datasets.importing import (
    conventions,
    data_folder,
    dataset_record,
    import_record,
    kept_settings,
    older_records,
    update,
)
from vsodpipe.datasets.importing.absent_masks import Correction
from vsodpipe.datasets.importing.attribute_import import AttributeImport
from vsodpipe.datasets.importing.dataset_plan import FoundSource
from vsodpipe.datasets.importing.findings import Finding
from vsodpipe.datasets.importing.frame_labels import FrameLabeller
from vsodpipe.datasets.importing.import_types import (
    ImportCommand,
    ImportFrame,
    ImportSettings,
)
from vsodpipe.datasets.importing.label_folders import LabelFolders, open_labels
from vsodpipe.datasets.importing.leftovers import drop_painted_labels
from vsodpipe.datasets.importing.outgoing import release_replaced
from vsodpipe.datasets.importing.own_update import OwnUpdate
from vsodpipe.datasets.importing.returning import note_returning_files
from vsodpipe.datasets.importing.space_check import warn_of_full_disk
from vsodpipe.datasets.importing.unchanged import find_unchanged, hash_state
from vsodpipe.datasets.importing.video_content import list_source_files
from vsodpipe.datasets.importing.video_importer import VideoImporter
from vsodpipe.datasets.masks import class_values
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError, counted
from vsodpipe.io import video as video_files
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.updates.plan import is_renamed
from vsodpipe.updates.record import MASKS, VideoEntry, is_vacated


@dataclass(frozen=True)
class Batch:
    """The videos of one command, under their names in the dataset."""

    settings: ImportSettings
    call: import_record.ImportCall
    sources: Mapping[str, FoundSource]
    """All videos of the command, by their names."""
    videos: Sequence[FoundVideo]
    """Those of them that are not `unchanged`."""
    unchanged: Mapping[str, str]
    """The name of each other one -> its `VideoEntry.written`."""
    labeller: FrameLabeller
    frames: Mapping[str, Sequence[ImportFrame]]
    """Those of each folder of images. Video files can only be paired once they are decoded."""
    names_masks: bool
    """Whether the user has given `--masks`."""


def prepare_batch(
    dataset_dir: Path, finding: Finding, own_update: OwnUpdate, reporter: Reporter
) -> Batch:
    """Settle how a command reads its masks and maps, and pair them. This writes nothing."""
    settings = finding.command.settings
    found = own_update.import_plan.found
    own = [v for v in own_update.entries if v.path in found and found[v.path].finding is finding]
    sources = {entry.name: found[entry.path] for entry in own if not entry.is_removed}
    call = replace(
        import_record.ImportCall.from_settings(finding.command.sources, settings),
        videos=tuple(sorted(sources)),
        removed=tuple(entry.name for entry in own if entry.is_removed),
    )
    recorded = own_update.import_plan.recorded
    is_trusted = data_folder.is_finished(dataset_dir) and not settings.force
    unchanged = find_unchanged(dataset_dir, sources, own_update.import_plan) if is_trusted else {}
    all_videos = [replace(source.video, name=name) for name, source in sources.items()]
    videos = [video for video in all_videos if video.name not in unchanged]

    if videos:
        _check_mask_options(all_videos, finding.command, dataset_dir, reporter)
    warn_of_conversion(videos, reporter)
    map_folders = [_rename_videos(folder, sources) for folder in finding.maps]
    for folder in map_folders:
        key = folder.name.key
        old_hashes = {entry.name: entry.labels.get(key) for entry in recorded}
        folder.check_role(
            v for v in sources if sources[v].entry.labels.get(key) != old_hashes.get(v)
        )
    videos = conventions.settle_masks(videos, dataset_dir, settings, reporter)
    map_conventions = {
        folder: conventions.settle_map(folder, videos, dataset_dir, settings.force, reporter)
        for folder in map_folders
    }

    labeller = FrameLabeller(map_conventions, settings.unlabelled)
    stride = settings.require_stride()
    frames = {video.name: labeller.label_images(video, stride) for video in videos if video.frames}
    names_masks = finding.command.typed.masks is not None
    return Batch(settings, call, sources, videos, unchanged, labeller, frames, names_masks)


def _rename_videos(folder: MapFolder, sources: Mapping[str, FoundSource]) -> MapFolder:
    """Return the files of a map by the names that their videos have in the dataset."""
    names = {name: source.video.name for name, source in sources.items()}
    renamed = copy(folder)
    renamed.files = {new: folder.files[old] for new, old in names.items() if old in folder.files}
    return renamed


def write_update(
    dataset_dir: Path,
    own_update: OwnUpdate,
    batches: Sequence[Batch],
    attributes: AttributeImport,
    reporter: Reporter,
) -> list[str]:
    """Write the videos, attributes and record of a dataset. Return its absent videos."""
    plan = own_update.import_plan.plan
    force = any(batch.settings.force for batch in batches)
    corrections = _pair_corrections(dataset_dir, own_update.corrections, reporter)
    sources = {v.name: list_source_files(v) for batch in batches for v in batch.videos}
    replaced = {*plan.replaced, *release_replaced(dataset_dir, sources, force, reporter)}
    kept = set() if force else set(dataset_record.list_videos(dataset_dir)) - replaced
    for batch in batches:
        new_videos = [video for video in batch.videos if video.name not in kept]
        warn_of_full_disk(dataset_dir, new_videos, batch.settings.require_stride(), reporter)

    with (
        open_labels(dataset_dir, force, reporter) as labels,
        note_returning_files(dataset_dir, sorted(sources.keys() - replaced), reporter) as returning,
        data_folder.mark_unfinished(dataset_dir, force),
    ):
        _record_old_state(dataset_dir, own_update)
        lost_keys = _list_lost_keys(own_update)
        importers = [_write_videos(batch, replaced, lost_keys, labels) for batch in batches]
        if own_update.calls != import_record.read_calls(dataset_dir):
            import_record.replace_calls(dataset_dir, own_update.calls)
        update.remove_videos(dataset_dir, own_update.removed, reporter)
        for batch, importer in zip(batches, importers, strict=True):
            returning |= importer.returning
            _record_call(dataset_dir, batch)
        importers += (_write_corrections(batch, labels) for batch in corrections)
        attributes.write_update(own_update.attributes)
        entries = _complete_entries(dataset_dir, own_update.entries, batches)
        dataset_record.write_entries(dataset_dir, entries)
        absent = _settle_absent(dataset_dir, own_update, reporter)

    for importer in importers:
        importer.report(dataset_dir.name)
    pairs = zip(own_update.import_plan.recorded, plan.entries, strict=True)
    note_moved_videos([old.name for old, new in pairs if is_renamed(old, new)], reporter)
    return absent


def _pair_corrections(
    dataset_dir: Path, corrections: Sequence[Correction], reporter: Reporter
) -> list[Batch]:
    """Return a batch for the absent videos that share their settings. This writes nothing."""
    batches = []
    for settings in dict.fromkeys(correction.settings for correction in corrections):
        own = [correction for correction in corrections if correction.settings == settings]
        videos = conventions.settle_masks([c.video for c in own], dataset_dir, settings, reporter)
        labeller = FrameLabeller({}, settings.unlabelled)
        frames = {
            video.name: labeller.label_decoded(
                video, correction.length, folders.index_frames(dataset_dir / video.name / "RGB")
            )
            for video, correction in zip(videos, own, strict=True)
        }
        call = import_record.ImportCall()
        batches.append(Batch(settings, call, {}, videos, {}, labeller, frames, names_masks=False))
    return batches


def _write_corrections(batch: Batch, labels: LabelFolders) -> VideoImporter:
    dataset_dir, reporter = labels.dataset, labels.keeper.reporter
    with reporter.task(f"import {dataset_dir.name}", len(batch.videos), "video") as counter:
        importer = VideoImporter(batch.settings, batch.labeller, reporter, counter, labels)
        for video in batch.videos:
            importer.correct_masks(video, batch.frames[video.name], dataset_dir / video.name)
            counter.advance()
    masks = {video.name: video.convention for video in batch.videos}
    import_record.add_conventions(dataset_dir, masks, batch.labeller.object_names)
    return importer


def _record_old_state(dataset_dir: Path, own_update: OwnUpdate) -> None:
    """Record what the update overwrites, so that it gets the same plan after an interruption."""
    recorded, replaced = own_update.import_plan.recorded, {*own_update.import_plan.plan.replaced}
    if replaced or (recorded and not (dataset_dir / record_files.IMPORTED_VIDEOS).exists()):
        old_values = own_update.attributes.old
        entries = (
            replace(entry, values=entry.values or hash_rows(old_values, [entry.name]))
            if entry.name in replaced
            else entry
            for entry in recorded
        )
        dataset_record.write_entries(dataset_dir, entries)


def _list_lost_keys(own_update: OwnUpdate) -> dict[str, set[str]]:
    """Return for each video the labels that it has had, but that its present path lacks."""
    import_plan = own_update.import_plan
    return {
        old.name: {key for key, files in old.labels.items() if files and not new.labels.get(key)}
        for old, new in zip(import_plan.recorded, import_plan.plan.entries, strict=True)
    }


def _write_videos(
    batch: Batch, replaced: Container[str], lost_keys: Mapping[str, set[str]], labels: LabelFolders
) -> VideoImporter:
    dataset_dir, reporter = labels.dataset, labels.keeper.reporter
    kept_settings.note_changed_settings(dataset_dir, batch.call, labels.keeper)
    frame_count = sum(len(v.frames) or video_files.length(v.path) for v in batch.videos)
    with reporter.task(f"import {dataset_dir.name}", frame_count, "frame") as counter:
        importer = VideoImporter(batch.settings, batch.labeller, reporter, counter, labels)
        for video in batch.videos:
            target = dataset_dir / video.name
            if video.name in replaced:
                drop_painted_labels(target, labels.keeper)
            if keys := batch.settings.dropped_keys.union(lost_keys.get(video.name, ())):
                data_folder.drop_labels(target, keys, labels)
            importer.import_video(video, batch.frames.get(video.name, ()), target)
    return importer


def _record_call(dataset_dir: Path, batch: Batch) -> None:
    if batch.sources:
        import_record.write_record(
            dataset_dir,
            card=None,
            call=batch.call,
            stride=batch.settings.require_stride(),
            files=_list_nearby_mask_paths([source.video for source in batch.sources.values()]),
            object_names=batch.labeller.object_names,
            dropped_maps=batch.settings.dropped_keys,
            conventions=conventions.collect_conventions(batch.videos, batch.labeller.map_folders),
            names_masks=batch.names_masks,
        )


def _complete_entries(
    dataset_dir: Path, entries: Sequence[VideoEntry], batches: Sequence[Batch]
) -> Iterator[VideoEntry]:
    """Yield the `entries` to record: without values and the labels that `none` has taken out."""
    batch_by_name = {name: batch for batch in batches for name in batch.sources}
    for entry in entries:
        name = entry.name
        if batch := batch_by_name.get(name):
            keys = [key for key in entry.labels if key not in batch.settings.dropped_keys]
            source = batch.sources[name]
            written = batch.unchanged.get(name) or hash_state(dataset_dir, name, source)
            entry = replace(
                entry,
                labels={key: entry.labels[key] for key in keys},
                pixels={key: entry.pixels[key] for key in keys if key in entry.pixels},
                mask_pixels=entry.mask_pixels if MASKS in keys else "",
                written=written,
            )
        yield replace(entry, values={})


def _settle_absent(dataset_dir: Path, own_update: OwnUpdate, reporter: Reporter) -> list[str]:
    """Take out what absent videos only link to, if it is another's now; return those that stay."""
    staying = []
    for entry in (v for v in own_update.entries if v.is_absent and not v.is_removed):
        video_dir = dataset_dir / entry.name
        has_links = any(map(Path.is_symlink, folders.list_images(video_dir / "RGB")))
        if has_links and is_vacated(entry.path):
            update.undo_videos(dataset_dir, [entry.name], reporter)
            reporter.warn(
                f"{dataset_dir}: drops {entry.name}, which only linked to its frames. Their folder "
                "has another video now."
            )
            continue
        if count := older_records.unlink_changed_labels(video_dir):
            reporter.warn(f"{video_dir}: loses {counted(count, 'link')} to deleted masks or maps")
        staying.append(entry.name)
    return staying


def _check_mask_options(
    videos: Sequence[FoundVideo], command: ImportCommand, folder: Path, reporter: Reporter
) -> None:
    """Raise UsageError for a new option that reads masks, if no video has any that it can read."""
    settings = command.settings
    new = settings.drop_repeated(import_record.read_applied_reading(folder))
    check_void_applies(new.void_values, videos)
    has_masks = any(video.masks or video.has_masks for video in videos)
    if not has_masks and (new.classes or settings.unlabelled == "empty"):
        option = spell_options(class_=list(new.classes)) if new.classes else "--unlabelled"
        raise UsageError(f"{option}: there are no masks. Name them with --masks.")
    if settings.classes or settings.void:
        calls = import_record.read_calls(folder)
        is_update = any(call.reads_like(settings) for call in calls)
        masks = import_record.ImportCall.from_settings((), settings).masks
        if is_update and not command.typed.classes and all(c.masks != masks for c in calls):
            class_values.require_inherited_class(settings, list_masks_with_values(videos))
        warn = reporter.warn if is_update else None
        class_values.require_values(settings, list_masks_with_values(videos), warn=warn)


def _list_nearby_mask_paths(videos: Sequence[FoundVideo]) -> list[Path]:
    """Return the files and folders with masks that discovery has found by itself."""
    nearby = (video.masks for video in videos if video.masks and not video.masks.is_named)
    return sorted({Path(source) for masks in nearby for source in masks.list_sources()})
