"""Complete a `pack` command with the tables of segments that its store remembers.

The rules are:

1. A command with `--segments` reads that table. One without reads the remembered tables of the
   recordings that it names, or else the newest table.
2. Without `--masks`, it takes the masks of the table. A new table takes those of the last table
   for the same recordings or folders.
3. A remembered table also gets its earlier sources, as its other rows need their recordings.

`SegmentedSource` then decides which stored segments the tables speak for.
"""

import os
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import NamedTuple

from vsodpipe.datasets.importing import source_record
from vsodpipe.errors import DataError, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.planner.command import PackCommand
from vsodpipe.provenance.records.mask_choices import NO_MASKS, contains
from vsodpipe.provenance.records.segment_tables import SegmentTable
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.redaction import redact
from vsodpipe.runtime.option_fields import format_flags


class ChosenTables(NamedTuple):
    """The result of `choose_tables`."""

    command: PackCommand
    """The command with the sources and masks of its tables."""
    tables: dict[str, SegmentTable]
    """The file to read, as messages name it -> what the store will record of it."""


def choose_tables(command: PackCommand, stored: Sequence[SegmentTable]) -> ChosenTables:
    """Return the tables that a command reads. Raises DataError if a remembered one is gone."""
    options = command.options
    names = [str(command.root / options.name)] if options.is_dataset else options.names
    related = _find_related_tables(stored, [_make_absolute(name) for name in names])
    kept: dict[str, str] = {}

    # Rule 1
    if options.segments:
        file = _make_absolute(options.segments)
        remembered = [table for table in stored if table.file == file]
        files = [options.segments]
    else:
        remembered = _keep_readable(related or stored[-1:], command)
        files = [shorten_location(table.file) for table in remembered]
        kept["segments"] = files[-1]

    # Rule 2
    masks = options.masks
    if not masks and (earlier := remembered or related):
        earlier_masks = earlier[-1].masks
        if earlier_masks and _is_available(earlier_masks):
            masks = kept["masks"] = shorten_location(earlier_masks)
    if kept:
        others = f", and also reads {', '.join(files[:-1])}" if len(files) > 1 else ""
        command.reporter.say(f"note: the store keeps {shell(*format_flags(kept))}{others}")

    # Rule 3
    names = _add_sources(names, [source for table in remembered for source in table.sources])

    tables = {}
    for file, old in zip_longest(files, remembered):
        sources = old.sources if old and len(files) > 1 else names
        tables[file] = SegmentTable(
            file=_make_absolute(file),
            content="" if "://" in file else hash_file(file),
            sources=sorted(map(_make_absolute, sources)),
            masks=_make_absolute(masks) if masks and masks != NO_MASKS else None,
            recordings=old.recordings if old else [],
        )
    options = replace(options, name=names[0], more=names[1:], segments=files[-1], masks=masks)
    return ChosenTables(PackCommand(options, command.stage, command.reporter), tables)


def _find_related_tables(
    tables: Sequence[SegmentTable], sources: Collection[str]
) -> list[SegmentTable]:
    """Return the tables of the recordings in `sources`; if none has any, those of their folders."""

    def is_named(path: str) -> bool:
        return any(contains(source, path) for source in sources)

    def shares_a_source(table: SegmentTable) -> bool:
        return any(is_named(a) or any(contains(a, b) for b in sources) for a in table.sources)

    def has_named_recording(table: SegmentTable) -> bool:
        if table.recordings is None:
            return shares_a_source(table)
        return any(map(is_named, table.recordings))

    return list(filter(has_named_recording, tables)) or list(filter(shares_a_source, tables))


def _keep_readable(tables: Sequence[SegmentTable], command: PackCommand) -> list[SegmentTable]:
    """Return the `tables` that still exist and that one command can read: those with its masks."""
    available = [table for table in tables if _is_available(table.file)]
    if not available:
        raise DataError(
            f"{shorten_location(tables[-1].file)}: is gone, but lists the segments of the store. "
            "Name the table with --segments."
        )
    masks = available[-1].masks
    if command.options.masks:
        masks = _make_absolute(command.options.masks)
    readable = [table for table in available if table.masks == masks] or available
    for table in tables:
        if table not in readable:
            file = shorten_location(table.file)
            reason = "it is gone"
            if table in available:
                reason = f"it has other masks. To update them, add {shell('--segments', file)}"
            command.reporter.say(f"note: the segments of {file} stay as they are, as {reason}")
    return readable


def _add_sources(names: Sequence[str], sources: Iterable[str]) -> list[str]:
    """Return `names` and the `sources` that still exist, without those that lie within others."""
    name_by_path = {_make_absolute(name): name for name in names}
    for source in filter(_is_available, sources):
        if not any(contains(path, source) for path in name_by_path):
            name_by_path = {p: name for p, name in name_by_path.items() if not contains(source, p)}
            name_by_path[source] = source
    return list(name_by_path.values())


def _make_absolute(name: str) -> str:
    return redact(name) if "://" in name else os.path.abspath(name)


def _is_available(name: str) -> bool:
    return "://" in name or source_record.has_match(name)
