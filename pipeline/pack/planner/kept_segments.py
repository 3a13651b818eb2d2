"""Complete a `pack` command with the tables of segments that its store remembers.

The rules are:

1. A command with `--segments` reads that table. One without reads the remembered tables of the
   recordings that it names, or else the newest table.
2. Without `--masks`, it takes the masks of the table. A new table takes those of the last table
   for the same recordings or folders.
3. A remembered table also gets its earlier sources, as its other rows need their recordings.
4. A table without the column `video` has no other rows. If `--segments` gives it for another
   recording, it counts as a new table.

`SegmentedSource` then decides which stored segments the tables speak for.
"""

import os
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import zip_longest
from typing import NamedTuple

from vsodpipe.datasets import segments, source_paths
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.planner.command import PackCommand, Target
from vsodpipe.pack.sources.decoded import recordings
from vsodpipe.pack.sources.decoded.row_assignment import OpenTable
from vsodpipe.provenance.records.mask_choices import NO_MASKS, contains
from vsodpipe.provenance.records.segment_tables import SegmentTable, read_tables
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.redaction import redact
from vsodpipe.runtime.option_fields import format_flags
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.store.settings import check_video_count


class ChosenTables(NamedTuple):
    """The result of `choose_tables`."""

    command: PackCommand
    """The command with the sources and masks of its tables."""
    tables: dict[str, SegmentTable]
    """The file to read, as messages name it -> its record, still with the stored `content`."""
    named: Sequence[str]
    """The sources that the user has named, as absolute paths."""
    added: Sequence[str]
    """The further sources of remembered tables."""

    def is_named(self, url: str) -> bool:
        """Return whether the user has named a recording, be it through a list or a pattern."""
        url = redact(url)
        is_added = any(contains(source, url) for source in self.added)
        return not is_added or any(contains(source, url) for source in self.named)

    def open_tables(self) -> list[OpenTable]:
        """Read the rows. Raises DataError."""
        opened = []
        for file, table in self.tables.items():
            content = "" if "://" in file else hash_file(file)
            source = segments.open_table(file, self.command.reporter.say)
            check_video_count(sum(not row.has_hash for row in source.rows))
            record = table.model_copy(update={"content": content})
            opened_table = OpenTable(file, record, source, is_edited=content != table.content)
            if not source.needs_videos:  # its errors need not wait for the search
                opened_table = opened_table.parse_rows((), self.command.reporter.say)
            opened.append(opened_table)
        return opened


def is_available(name: str) -> bool:
    return "://" in name or source_paths.has_match(name)


def lacks_video_column(file: str) -> bool:
    return segments.open_table(file).video is None


def choose_tables(
    command: PackCommand,
    target: Target,
    is_available: Callable[[str], bool] = is_available,
    lacks_video_column: Callable[[str], bool] = lacks_video_column,
) -> ChosenTables:
    """Return the tables that a command reads. Raises DataError if a remembered one is gone.

    A server replaces the two functions, as it plans before it has the files of its client.
    """
    options = command.options
    names = [str(command.root / options.name)] if options.is_dataset else options.names
    named = [_make_absolute(name) for name in names]
    stored = _recall_tables(command, target)
    related = _find_related_tables(stored, named)
    kept: dict[str, str] = {}

    # Rule 1
    if options.segments:
        file = _make_absolute(options.segments)
        remembered = [table for table in stored if table.file == file]
        files = [options.segments]
        if remembered and lacks_video_column(options.segments):  # Rule 4
            remembered = [t.model_copy(update={"sources": []}) for t in remembered if t in related]
    else:
        remembered = _keep_readable(related or stored[-1:], command, is_available)
        files = [shorten_location(table.file) for table in remembered]
        kept["segments"] = files[-1]

    # Rule 2
    masks = options.masks
    if not masks and (earlier := remembered or related):
        earlier_masks = earlier[-1].masks
        if earlier_masks and is_available(earlier_masks):
            masks = kept["masks"] = shorten_location(earlier_masks)
    if kept:
        others = f", and also reads {', '.join(files[:-1])}" if len(files) > 1 else ""
        command.reporter.say(f"note: the store keeps {shell(*format_flags(kept))}{others}")

    # Rule 3
    added = [source for table in remembered for source in table.sources if is_available(source)]
    names = add_sources(names, added)

    tables = {}
    for file, old in zip_longest(files, remembered):
        sources = old.sources if old and len(files) > 1 else names
        tables[file] = SegmentTable(
            file=_make_absolute(file),
            content=old.content if old else "",
            sources=sorted(map(_make_absolute, sources)),
            masks=_make_absolute(masks) if masks and masks != NO_MASKS else None,
            recordings=old.recordings if old else [],
        )
    options = replace(options, name=names[0], more=names[1:], segments=files[-1], masks=masks)
    completed = PackCommand(options, command.stage, command.reporter, command.turn)
    return ChosenTables(completed, tables, named, added)


def _recall_tables(command: PackCommand, target: Target) -> list[SegmentTable]:
    """Return the tables of the store, with the new paths of recordings that the command names."""
    tables = read_tables(target.url, target.metadata)
    urls = (url for table in tables for url in table.recordings or ())
    if all("://" in url or os.path.exists(url) for url in urls):
        return tables
    with suppress(DataError, UsageError):  # packing reports bad sources, and a damaged store
        stored = load_videos(target.url)
        listed = PackCommand(command.options, None, SilentReporter()).discovery.videos
        moves = recordings.locate_recordings(stored, listed).moves
        return [table.follow_moves(moves) for table in tables]
    return tables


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


def _keep_readable(
    tables: Sequence[SegmentTable], command: PackCommand, is_available: Callable[[str], bool]
) -> list[SegmentTable]:
    """Return the `tables` that still exist and that one command can read: those with its masks."""
    available = [table for table in tables if is_available(table.file)]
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


def add_sources(names: Sequence[str], sources: Iterable[str]) -> list[str]:
    """Return `names` and `sources`, without those that lie within others."""
    name_by_path = {_make_absolute(name): name for name in names}
    for source in sources:
        if not any(contains(path, source) for path in name_by_path):
            name_by_path = {p: name for p, name in name_by_path.items() if not contains(source, p)}
            name_by_path[source] = source
    return list(name_by_path.values())


def _make_absolute(name: str) -> str:
    return redact(name) if "://" in name else os.path.abspath(name)
