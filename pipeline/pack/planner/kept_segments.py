"""Complete a `pack` command with the table of segments that its store remembers."""

import os
from collections.abc import Sequence
from dataclasses import replace

from vsodpipe.datasets.importing import source_record
from vsodpipe.errors import DataError, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.planner.command import PackCommand
from vsodpipe.provenance.records.mask_choices import NO_MASKS, contains
from vsodpipe.provenance.records.segment_tables import SegmentTable
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.redaction import redact
from vsodpipe.runtime.option_fields import format_flags, inherit_options


def inherit_table(
    command: PackCommand, tables: Sequence[SegmentTable]
) -> tuple[PackCommand, list[SegmentTable]]:
    """Return the command with its table and all recordings of that table, and the new record."""
    options = command.options
    names = [str(command.root / options.name)] if options.is_dataset else options.names
    name_by_source = {_make_absolute(name): name for name in names}
    earlier = _find_earlier_table(tables, options.segments, [*name_by_source])
    if earlier is not None:
        has_masks = earlier.masks and _is_available(earlier.masks)
        recorded = {"segments": earlier.file} | ({"masks": earlier.masks} if has_masks else {})
        given = [key for key in recorded if getattr(options, key)]
        kept = {key: shorten_location(v) for key, v in inherit_options(given, recorded).items()}
        if "segments" in kept and not _is_available(earlier.file):
            raise DataError(
                f"{kept['segments']}: is gone, but lists the segments of the store. Name the table "
                "with --segments."
            )
        if kept:
            command.reporter.say(f"note: the store keeps {shell(*format_flags(kept))}")
        options = replace(
            options,
            segments=kept.get("segments", options.segments),
            masks=kept.get("masks", options.masks),
        )
    file = _make_absolute(str(options.segments))
    others = [table for table in tables if table is not earlier]
    if earlier is not None and earlier.file == file:  # its other rows need their recordings too
        for source in filter(_is_available, earlier.sources):
            if not any(contains(named, source) for named in name_by_source):
                name_by_source = {
                    k: v for k, v in name_by_source.items() if not contains(source, k)
                }
                name_by_source[source] = source
    elif earlier is not None and not all(
        any(contains(n, s) for n in name_by_source) for s in earlier.sources
    ):
        others = list(tables)  # the earlier table stays that of its other recordings
    table = SegmentTable(
        file=file,
        content="" if "://" in file else hash_file(str(options.segments)),
        sources=sorted(name_by_source),
        masks=_make_absolute(options.masks)
        if options.masks and options.masks != NO_MASKS
        else None,
    )
    name, *more = name_by_source.values()
    completed = PackCommand(replace(options, name=name, more=more), command.stage, command.reporter)
    return completed, list(tables) if table in tables else [*others, table]


def _find_earlier_table(
    tables: Sequence[SegmentTable], file: str | None, sources: Sequence[str]
) -> SegmentTable | None:
    """Return the table of this `file`, else of these recordings; without a file, else the last."""
    same = [table for table in tables if file and table.file == _make_absolute(file)]
    related = [
        table
        for table in tables
        if any(contains(a, b) or contains(b, a) for a in table.sources for b in sources)
    ]
    return next(reversed(same or related or (() if file else tables)), None)


def _make_absolute(name: str) -> str:
    return redact(name) if "://" in name else os.path.abspath(name)


def _is_available(name: str) -> bool:
    return "://" in name or source_record.has_match(name)
