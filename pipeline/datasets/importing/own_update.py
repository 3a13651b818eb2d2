"""Decide all that an `import --own` does to its dataset, and stop it before it writes."""

import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import source_paths
from vsodpipe.datasets.catalogue import data_option
from vsodpipe.datasets.discovery import settling
from vsodpipe.datasets.discovery.found import derive_video_name
from vsodpipe.datasets.discovery.recognition import choose_name
from vsodpipe.datasets.found_labels import make_sharing_error, require_same_class
from vsodpipe.datasets.importing import import_record, update
from vsodpipe.datasets.importing.absent_masks import Correction, find_corrections
from vsodpipe.datasets.importing.attribute_import import AttributeImport, AttributeUpdate
from vsodpipe.datasets.importing.dataset_plan import ImportPlan
from vsodpipe.datasets.importing.import_record import ImportCall
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.importing.kept_settings import follow_videos
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.confirmation import (
    OVERWRITTEN,
    refuse_second_reading,
    refuse_unreached_masks,
    require_confirmation,
)
from vsodpipe.updates.left_labels import describe_left, list_heirs
from vsodpipe.updates.plan import list_moves
from vsodpipe.updates.record import MASKS, VideoEntry, is_vacated, vacate_path


@dataclass(frozen=True)
class OwnUpdate:
    """The update of a dataset of the user's videos."""

    import_plan: ImportPlan
    entries: Sequence[VideoEntry]
    """All videos afterwards, also the new and the removed ones."""
    attributes: AttributeUpdate
    calls: Sequence[ImportCall]
    """The earlier imports, with the paths that their videos have afterwards."""
    corrections: Sequence[Correction] = ()

    @property
    def removed(self) -> set[str]:
        return {entry.name for entry in self.entries if entry.is_removed}


def decide_update(
    dataset: Path,
    import_plan: ImportPlan,
    sources: Sequence[str],
    settings: ImportSettings,
    attributes: AttributeImport,
    reporter: Reporter,
) -> OwnUpdate:
    """Name the new videos, and apply `--remove` and the tables.

    Raises UnconfirmedError if the frames and labels of a video may have parted.
    """
    plan = import_plan.plan
    entries = _add_new_videos(import_plan)
    removed = update.choose_removed(dataset, settings.remove or (), entries)
    found = [entry for entry in entries if entry.path in import_plan.found]
    left_out = {entry.name for entry in found if entry.is_removed} - removed
    returning = left_out.intersection(settings.confirm or ())
    calls = import_record.read_calls(dataset)
    if len(left_out) == len(found) and sources and not update.list_kept_out(calls, sources):
        returning = left_out
    update.report_left_out(dataset, import_plan, left_out - returning, reporter)
    entries = [_apply_removal(entry, removed, returning) for entry in entries]
    _check_shared_masks(dataset, import_plan, entries)
    _check_shared_maps(import_plan, entries)

    if settings.masks and not sources:
        gone = (c for c in calls if not any(map(source_paths.has_any_file, c.sources)))
        unreached = {name for call in gone for name in call.videos or ()} - set(removed)
        refuse_unreached_masks(str(dataset), [n for n in plan.absent if n in unreached])

    values = attributes.plan_update(dataset, entries, import_plan.recorded, plan)
    attributes.check_updates([values])
    plan = import_plan.compare_values(
        values.old, values.new, is_correction=attributes.is_correction
    )
    by_name = {entry.name: entry for entry in entries}
    with_old_class = _list_with_old_class(dataset, import_plan, settings)
    refuse_second_reading(str(dataset), [name for name in with_old_class if name not in removed])
    parted = {n: OVERWRITTEN if attributes.is_correction else why for n, why in plan.parted.items()}
    added = set(plan.added)
    arriving = (e for e in entries if not e.is_removed and (e.name in returning or e.path in added))
    parted |= list_heirs([entry for entry in import_plan.recorded if entry.is_removed], arriving)
    require_confirmation(
        str(dataset),
        {name: reason for name, reason in parted.items() if name not in removed},
        settings.confirm or (),
        lambda name: update.list_aliases(by_name[name], by_name),
    )
    afterwards = [_apply_removal(entry, removed, returning) for entry in plan.entries]
    moves = list_moves(import_plan.recorded, afterwards)
    followed = follow_videos(calls, moves, sources)
    new_calls = [
        ImportCall.from_settings(c.sources, c.settings) for c in import_plan.list_commands()
    ]
    _check_strides(dataset, import_plan, entries, calls)
    _check_classes(dataset, import_plan, entries, calls, settings)

    work_dir = dataset.parent / record_files.SOURCES_FOLDER / dataset.name
    named = [call for call in new_calls if settings.masks or call.classes]
    corrections = list(find_corrections(dataset, entries, (), [*followed, *named], work_dir))
    corrected = {correction.entry.name: correction.entry for correction in corrections}
    for name in corrected:
        import_plan.plan.add_change(name, MASKS)
    entries = [corrected.get(entry.name, entry) for entry in entries]
    return OwnUpdate(import_plan, entries, values, followed, corrections)


def _check_strides(
    dataset: Path,
    import_plan: ImportPlan,
    entries: Sequence[VideoEntry],
    calls: Sequence[ImportCall],
) -> None:
    """Raise DataError if a changed stride would not reach all videos that have had the old one."""
    old = {name: call.stride or 1 for call in calls for name in call.videos or ()}
    kept = [entry for entry in entries if not entry.is_removed]
    found = {v.name: import_plan.found[v.path] for v in kept if v.path in import_plan.found}
    changes = {(old.get(n), s.finding.command.settings.require_stride()) for n, s in found.items()}
    for command in import_plan.list_commands():  # all its earlier videos may be absent
        own_calls = (call for call in calls if call.has_sources(command.sources))
        changes.update((call.stride or 1, command.settings.require_stride()) for call in own_calls)
    for before, stride in changes:
        others = [v for v in kept if v.name not in found and old.get(v.name) == before]
        if before in (None, stride) or not others:
            continue
        words = ("vsodpipe", "import", "--own", dataset.name, "--stride", stride, "--force")
        remedy = f"First change it for all: {shell(*words, *data_option(dataset.parent))}"
        if absent := [entry.name for entry in others if entry.is_absent]:
            remedy = f"Restore the file of {few(absent)}, or take it out with --remove."
        raise DataError(
            f"{dataset}: stays as it is, since {few([v.name for v in others])} would keep another "
            f"stride than {stride}. {remedy}"
        )


def _check_classes(
    dataset: Path,
    import_plan: ImportPlan,
    entries: Sequence[VideoEntry],
    calls: Sequence[ImportCall],
    settings: ImportSettings,
) -> None:
    """Raise UnconfirmedError if a further source would get another `--class` than the others."""
    earlier = [call for call in calls if call.classes and call.videos]
    added = set(import_plan.plan.added)
    if settings.classes and added == import_plan.found.keys():
        videos = [
            replace(import_plan.found[v.path].video, name=v.name)
            for v in entries
            if v.path in added
        ]
        require_same_class(str(dataset), videos, settings, earlier, settings.confirm or ())


def _list_with_old_class(
    dataset: Path, import_plan: ImportPlan, settings: ImportSettings
) -> list[str]:
    """Return the absent videos that a changed `--class` would reach if they were there."""
    if not (settings.classes and import_plan.plan.absent):
        return []
    conventions = import_record.read_conventions(dataset).get(MASKS, {})
    classes = {
        name: {*c.options.classes} if c.options else set() for name, c in conventions.items()
    }
    present = (v.name for v in import_plan.plan.entries if v.path in import_plan.found)
    replaced = [classes[n] for n in present if classes.get(n) not in (None, {*settings.classes})]
    return [name for name in import_plan.plan.absent if classes.get(name) in replaced]


def _add_new_videos(import_plan: ImportPlan) -> list[VideoEntry]:
    """Return the recorded videos, and the new ones with names that no other video has."""
    added = [import_plan.found[path].entry for path in import_plan.plan.added]
    new_names = {entry.name for entry in added}
    entries = [  # a removed video that is gone leaves its name to a new one
        entry
        for entry in import_plan.plan.entries
        if not (entry.is_removed and entry.is_absent and entry.name in new_names)
    ]
    used_names = {make_name_key(entry.name) for entry in entries}
    for entry in added:
        if make_name_key(entry.name) in used_names:
            name = choose_name(entry.name, entry.path, used_names | new_names)
            entry = replace(entry, name=name)
        used_names.add(make_name_key(entry.name))
        entries.append(entry)
    return entries


def _check_shared_masks(
    dataset: Path, import_plan: ImportPlan, entries: Sequence[VideoEntry]
) -> None:
    """Raise DataError if a video would get the masks of a namesake that is not listed."""
    kept = [entry for entry in entries if not (entry.is_removed or is_vacated(entry.path))]
    unlisted = [entry for entry in kept if entry.path and entry.path not in import_plan.found]
    conventions = import_record.read_conventions(dataset).get(MASKS, {}) if unlisted else {}
    owners = {
        (derive_video_name(entry.path), conventions[entry.name].source): entry
        for entry in unlisted
        if entry.labels.get(MASKS) and entry.name in conventions
    }
    names = {name for name, _ in owners}
    for entry in (entry for entry in kept if entry.path in import_plan.found):
        video, name = import_plan.found[entry.path].video, derive_video_name(entry.path)
        if name not in names or not (masks := video.list_masks()):
            continue
        source = settling.find_source(video)
        if (owner := owners.get((name, source))) and owner.content != entry.content:
            own_folders = set(Path(entry.path).parent.parts) - set(Path(owner.path).parent.parts)
            if own_folders.isdisjoint(set(Path(masks[0]).parts) - set(Path(source).parts)):
                raise make_sharing_error(owner.path, entry.path, masks[0])


def _check_shared_maps(import_plan: ImportPlan, entries: Sequence[VideoEntry]) -> None:
    """Raise DataError if the commands of two namesakes would give both the same files of a map."""
    owners: dict[tuple[str, str], VideoEntry] = {}
    for entry in (e for e in entries if e.path in import_plan.found and not e.is_removed):
        source = import_plan.found[entry.path]
        for key, files in source.label_files.items() if source.finding.maps else ():
            if key != MASKS and files:
                owner = owners.setdefault((key, str(files[0])), entry)
                if owner.content != entry.content:
                    raise DataError(
                        f"{shorten_location(str(files[0]))}: may be the {key} of {owner.name} or "
                        f"of {entry.name}. Give --map together with the videos that it is for."
                    )


def _apply_removal(
    entry: VideoEntry, removed: Collection[str], returning: Collection[str]
) -> VideoEntry:
    if entry.name in returning or not (entry.is_removed or entry.name in removed):
        return replace(entry, is_removed=False, left_behind={}) if entry.is_removed else entry
    # A new file at the path of a deleted one is another video, unless a whole disk is missing.
    is_deleted = entry.is_absent and os.path.isdir(os.path.dirname(entry.path))
    path = vacate_path(entry.path, entry.name) if is_deleted else entry.path
    if not entry.is_removed:
        entry = replace(entry, left_behind=describe_left(entry))
    return replace(
        entry, path=path, labels={}, pixels={}, mask_pixels="", written="", is_removed=True
    )
