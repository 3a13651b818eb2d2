"""Decide all that an `import --own` does to its dataset, and stop it before it writes."""

import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.datasets.discovery.recognition import choose_name
from vsodpipe.datasets.importing import import_record, update
from vsodpipe.datasets.importing.attribute_import import AttributeImport, AttributeUpdate
from vsodpipe.datasets.importing.dataset_plan import ImportPlan
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.confirmation import make_successor_error, require_confirmation
from vsodpipe.updates.record import MASKS, VideoEntry, vacate_path


@dataclass(frozen=True)
class OwnUpdate:
    """The update of a dataset of the user's videos."""

    import_plan: ImportPlan
    entries: Sequence[VideoEntry]
    """All videos afterwards, also the new and the removed ones."""
    attributes: AttributeUpdate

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
    if len(left_out) == len(found) and _names_anew(dataset, sources):
        returning = left_out
    update.report_left_out(dataset, import_plan, left_out - returning, reporter)
    entries = [_apply_removal(entry, removed, returning) for entry in entries]
    _check_successors(entries, plan.added)

    values = attributes.plan_update(dataset, entries, import_plan.recorded, plan)
    attributes.check_updates([values])
    plan = import_plan.compare_values(
        values.old, values.new, is_correction=attributes.is_correction
    )
    by_name = {entry.name: entry for entry in entries}
    require_confirmation(
        str(dataset),
        {name: reason for name, reason in plan.parted.items() if name not in removed},
        settings.confirm or (),
        lambda name: update.list_aliases(by_name[name], by_name),
    )
    return OwnUpdate(import_plan, entries, values)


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


def _check_successors(entries: Sequence[VideoEntry], added: Sequence[str]) -> None:
    """Raise DataError if a new video with masks differs from an absent one only by its suffix."""
    labelled = [entry for entry in entries if entry.labels.get(MASKS) and not entry.is_removed]
    absent = {os.path.splitext(entry.path)[0]: entry.name for entry in labelled if entry.is_absent}
    new_paths = set(added)
    for path in (entry.path for entry in labelled if entry.path in new_paths):
        if is_video_file(path) and (name := absent.get(os.path.splitext(path)[0])):
            raise make_successor_error(name, path)


def _names_anew(dataset: Path, sources: Sequence[str]) -> bool:
    """Return whether a command names other sources than those from which videos were removed."""
    calls = import_record.read_calls(dataset)
    return bool(sources) and not any(call.removed and call.has_sources(sources) for call in calls)


def _apply_removal(
    entry: VideoEntry, removed: Collection[str], returning: Collection[str]
) -> VideoEntry:
    if entry.name in returning or not (entry.is_removed or entry.name in removed):
        return replace(entry, is_removed=False) if entry.is_removed else entry
    # A new file at the path of a deleted one is another video, unless a whole disk is missing.
    is_deleted = entry.is_absent and os.path.isdir(os.path.dirname(entry.path))
    path = vacate_path(entry.path, entry.name) if is_deleted else entry.path
    return replace(entry, path=path, labels={}, is_removed=True)
