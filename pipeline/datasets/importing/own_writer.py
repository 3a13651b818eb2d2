"""Carry out the `OwnUpdate` of a dataset: `prepare_batch` for each command, then `write_update`."""

from collections.abc import Container, Iterator, Mapping, Sequence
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
from vsodpipe.datasets.importing.attribute_import import AttributeImport
from vsodpipe.datasets.importing.findings import Finding
from vsodpipe.datasets.importing.frame_labels import FrameLabeller
from vsodpipe.datasets.importing.import_types import (
    ImportFrame,
    ImportSettings,
)
from vsodpipe.datasets.importing.label_folders import LabelFolders, open_labels
from vsodpipe.datasets.importing.leftovers import drop_painted_labels
from vsodpipe.datasets.importing.outgoing import release_replaced
from vsodpipe.datasets.importing.own_update import OwnUpdate
from vsodpipe.datasets.importing.returning import note_returning_files
from vsodpipe.datasets.importing.space_check import warn_of_full_disk
from vsodpipe.datasets.importing.video_content import list_source_files
from vsodpipe.datasets.importing.video_importer import VideoImporter
from vsodpipe.datasets.masks import class_values
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError, counted
from vsodpipe.io import video as video_files
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.updates.plan import is_renamed
from vsodpipe.updates.record import VideoEntry, is_vacated


@dataclass(frozen=True)
class Batch:
    """The videos that one command writes, under their names in the dataset."""

    settings: ImportSettings
    call: import_record.ImportCall
    videos: Sequence[FoundVideo]
    labeller: FrameLabeller
    frames: Mapping[str, Sequence[ImportFrame]]
    """Those of each folder of images. Video files can only be paired once they are decoded."""


def prepare_batch(
    dataset_dir: Path, finding: Finding, own_update: OwnUpdate, reporter: Reporter
) -> Batch:
    """Settle how a command reads its masks and maps, and pair them. This writes nothing."""
    sources, settings = finding.command
    found = own_update.import_plan.found
    own = [
        (entry, found[entry.path].video)
        for entry in own_update.entries
        if entry.path in found and found[entry.path].finding is finding
    ]
    kept = [(entry.name, video) for entry, video in own if not entry.is_removed]
    videos = [replace(video, name=name) for name, video in kept]
    for folder in finding.maps:
        folder.files = {name: folder.files[v.name] for name, v in kept if v.name in folder.files}

    _check_mask_options(videos, settings, dataset_dir)
    warn_of_conversion(videos, reporter)
    if settings.classes or settings.void:
        is_update = any(call.reads_like(settings) for call in import_record.read_calls(dataset_dir))
        warn = reporter.warn if is_update else None
        class_values.require_values(settings, list_masks_with_values(videos), warn=warn)
    old_labels = {entry.name: entry.labels for entry in own_update.import_plan.recorded}
    for folder in finding.maps:
        key = folder.name.key
        hashes = {entry.name: found[entry.path].entry.labels.get(key) for entry, _ in own}
        folder.check_role(v for v in hashes if hashes[v] != old_labels.get(v, {}).get(key))
    videos = conventions.settle_masks(videos, dataset_dir, settings, reporter)
    map_conventions = {
        folder: conventions.settle_map(folder, videos, dataset_dir, settings.force, reporter)
        for folder in finding.maps
    }

    labeller = FrameLabeller(map_conventions, settings.unlabelled)
    stride = settings.require_stride()
    frames = {video.name: labeller.label_images(video, stride) for video in videos if video.frames}
    call = replace(
        import_record.ImportCall.from_settings(sources, settings),
        videos=tuple(video.name for video in videos),
        removed=tuple(entry.name for entry, _ in own if entry.is_removed),
    )
    return Batch(settings, call, videos, labeller, frames)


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
        update.remove_videos(dataset_dir, own_update.removed, reporter)
        for batch, importer in zip(batches, importers, strict=True):
            returning |= importer.returning
            _record_call(dataset_dir, batch)
        attributes.write_update(own_update.attributes)
        dataset_record.write_entries(dataset_dir, _drop_keys(own_update.entries, batches))
        absent = _settle_absent(dataset_dir, own_update, reporter)

    for importer in importers:
        importer.report(dataset_dir.name)
    pairs = zip(own_update.import_plan.recorded, plan.entries, strict=True)
    note_moved_videos([old.name for old, new in pairs if is_renamed(old, new)], reporter)
    return absent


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
    if batch.videos:
        import_record.write_record(
            dataset_dir,
            card=None,
            call=batch.call,
            stride=batch.settings.require_stride(),
            files=_list_nearby_mask_paths(batch.videos),
            object_names=batch.labeller.object_names,
            dropped_maps=batch.settings.dropped_keys,
            conventions=conventions.collect_conventions(batch.videos, batch.labeller.map_folders),
        )


def _drop_keys(entries: Sequence[VideoEntry], batches: Sequence[Batch]) -> Iterator[VideoEntry]:
    """Yield `entries` without values, and without the labels that `none` has taken out."""
    keys = {v.name: batch.settings.dropped_keys for batch in batches for v in batch.videos}
    for entry in entries:
        dropped = keys.get(entry.name, ())
        labels = {key: files for key, files in entry.labels.items() if key not in dropped}
        yield replace(entry, labels=labels, values={})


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
    videos: Sequence[FoundVideo], settings: ImportSettings, folder: Path
) -> None:
    """Raise UsageError for a new option that reads masks, if no video has any that it can read."""
    new = settings.drop_repeated(import_record.read_applied_reading(folder))
    check_void_applies(new.void_values, videos)
    if not videos or any(video.masks or video.has_masks for video in videos):
        return
    if new.classes or settings.unlabelled == "empty":
        option = spell_options(class_=list(new.classes)) if new.classes else "--unlabelled"
        raise UsageError(f"{option}: there are no masks. Name them with --masks.")


def _list_nearby_mask_paths(videos: Sequence[FoundVideo]) -> list[Path]:
    """Return the files and folders with masks that discovery has found by itself."""
    nearby = (video.masks for video in videos if video.masks and not video.masks.is_named)
    return sorted({Path(source) for masks in nearby for source in masks.list_sources()})
