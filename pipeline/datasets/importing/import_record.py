"""Read and write `DATASET/import.json`, which lists the import commands that made a dataset.

Each command is an `ImportCall`, with its arguments and videos. `write_record` adds a call after an
import. `read_calls` returns the calls, so that later commands can inherit or repeat their options.
"""

import json
import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from pydantic import TypeAdapter

from vsodpipe import record_files
from vsodpipe.datasets import source_paths, user_maps
from vsodpipe.datasets.attributes.kept_tables import KeptTable
from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.discovery.found import Convention
from vsodpipe.datasets.frame_selection import FrameSelection
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.masks import class_values
from vsodpipe.datasets.masks.mask_options import MaskOptions, MaskReading
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.io.files import name_in_project, read_json, shorten_path, write_bytes
from vsodpipe.runtime.option_fields import NONE, collect_given, format_flags

MASK_RULE = "their reading"
"""The key of the rule among the inputs of the record of converted masks."""
STILLS_READING = "mask_options"
"""The key of the user's options among the details of that record."""
_REMOVED_KEY = "removed_contents"
_TABLES_KEY = "attribute_tables"
_CONVENTIONS_KEY = "conventions"
_FIXED_KEYS = (
    *("sources", "masks", "classes", "masks_as", "stride"),
    *("damaged", "maps", "videos", "removed", "unlabelled"),
)
"""The keys that every call in import.json has. Other fields are recorded if they are set."""


def is_imported(folder: Path) -> bool:
    """Return whether a dataset was imported; its masks are then white on black."""
    return (folder / record_files.IMPORT).is_file()


@dataclass(frozen=True)
class ImportCall(FrameSelection, MaskOptions):
    """The arguments of one import into a dataset, with absolute paths."""

    sources: tuple[str, ...] = ()
    """Empty if the arguments are unknown."""
    damaged: bool = False
    maps: tuple[str, ...] = ()
    """The values of `--map`, each as `KEY[:ROLE]=FOLDER`."""
    videos: tuple[str, ...] | None = None
    """The videos that the import wrote; None if unknown."""
    removed: tuple[str, ...] = ()
    """The videos of the sources that `--remove` has excluded."""

    @classmethod
    def from_settings(cls, sources: Sequence[str], settings: ImportSettings) -> ImportCall:
        """Return the call that imports `sources` with `settings`."""
        call = cls(
            sources=tuple(sources),
            damaged=settings.damaged,
            maps=tuple(text for text in settings.maps or () if not text.endswith(f"={NONE}")),
            masks=settings.masks,
            unlabelled=settings.unlabelled,
            **settings.reading_arguments,
            **settings.frame_arguments,
        )
        return call.convert_paths(lambda path: os.path.abspath(os.path.expanduser(path)))

    def has_sources(self, sources: Iterable[str]) -> bool:
        """Return whether this call imported exactly these files, folders and globs."""
        return set(map(os.path.realpath, self.sources)) == set(map(os.path.realpath, sources))

    def is_extended_by(self, sources: Iterable[str]) -> bool:
        """Return whether `sources` include all of this call."""
        own_sources = set(map(os.path.realpath, self.sources))
        return bool(own_sources) and own_sources <= set(map(os.path.realpath, sources))

    def contains(self, sources: Iterable[str]) -> bool:
        """Return whether each of `sources` is one of this call, or lies in one of its folders."""
        own_sources = set(map(os.path.realpath, self.sources))
        paths = map(Path, map(os.path.realpath, sources))
        return all(not own_sources.isdisjoint(map(str, (path, *path.parents))) for path in paths)

    def is_exception_to(self, outer: ImportCall) -> bool:
        """Return whether this call names masks or maps for some videos of an `outer` one."""
        return bool(self.masks or self.maps) and outer.contains(self.sources)

    def repeats(self, earlier: ImportCall) -> bool:
        """Return whether this call covers all sources, masks and maps of an `earlier` call."""
        new, old = (call.convert_paths(os.path.realpath) for call in (self, earlier))
        has_videos = bool(old.sources) and set(old.sources) <= set(new.sources)
        new_maps = dict(text.split("=", 1) for text in new.maps)
        old_maps = dict(text.split("=", 1) for text in old.maps)
        has_maps = all(_supersedes(new_maps.get(key), path) for key, path in old_maps.items())
        return has_videos and has_maps and _supersedes(new.masks, old.masks)

    def replaces_moved(self, earlier: ImportCall) -> bool:
        """Return whether this call wrote all videos of an `earlier` one whose sources are gone."""
        is_gone = not any(map(source_paths.has_match, earlier.sources))
        return (
            is_gone and earlier.videos is not None and {*earlier.videos} <= {*(self.videos or ())}
        )

    def convert_paths(self, convert: Callable[[str], str]) -> ImportCall:
        """Return the call with `convert` applied to each of its paths."""
        maps = (text.partition("=") for text in self.maps)
        return replace(
            self,
            sources=tuple(map(convert, self.sources)),
            masks=convert(self.masks) if self.masks and self.masks != NONE else self.masks,
            maps=tuple(f"{key}={convert(folder)}" for key, _, folder in maps),
        )

    def list_paths(self) -> list[str]:
        """Return the files, folders and globs of the videos, masks and maps."""
        paths = list(self.sources)
        if self.masks and self.masks != NONE:
            paths.append(self.masks)
        return paths + [text.partition("=")[2] for text in self.maps]

    def list_arguments(self) -> list[object]:
        """Return the command-line arguments that follow `vsodpipe import NAME`."""
        short_call = self.convert_paths(lambda path: str(shorten_path(Path(path))))
        options = {
            "maps": short_call.maps,
            **short_call.mask_arguments,
            **self.frame_arguments,
            "remove": self.removed,
            "damaged": self.damaged,
        }
        return [*short_call.sources, *format_flags(options)]

    def as_record(self) -> dict[str, object]:
        return {key: getattr(self, key) for key in _FIXED_KEYS} | collect_given(self, ImportCall)


_CALLS = TypeAdapter(list[ImportCall])


@dataclass(frozen=True)
class RemovedContent:
    """What a video was when `--remove` took it out. A field is empty if it is unknown."""

    source: str = ""
    """In earlier releases: the digest of its video file, or of one of its images."""
    frames: str = ""
    """The fingerprint of its frames in the dataset."""


class ImportedTable(KeptTable):
    """A table of `--attributes`."""

    rows: dict[str, str]
    """Video -> a hash of each of its cells, separated by blanks."""


def _supersedes(new: str | None, old: str | None) -> bool:
    """Return whether a `new` source of masks or maps makes the `old` source obsolete.

    It does if one of them is none, if both are equal, or if the new source is a pattern in the
    same folder, which is taken as a correction.
    """
    if old in (None, NONE) or new in (old, NONE):
        return True
    if new is None or not patterns.is_pattern(new):
        return False
    return patterns.locate_base(new) == patterns.locate_base(old)


def read_calls(folder: Path) -> list[ImportCall]:
    """Return the imports that made a dataset, in order; one empty call if they are unknown."""
    with suppress(DataError, OSError, KeyError, TypeError, ValueError):
        calls = read_json(folder / record_files.IMPORT, "")["calls"]
        start = os.path.realpath(folder)
        return [
            call.convert_paths(lambda path: os.path.normpath(os.path.join(start, path)))
            for call in _CALLS.validate_python(calls)
        ]
    return [ImportCall()]


def read_card_key(dataset: Path) -> str | None:
    """Return the card with which a dataset was imported; None for `--own` or a damaged record."""
    card: str | None = None
    with suppress(DataError, AttributeError):
        card = read_json(dataset / record_files.IMPORT, "").get("card")
    return card


def read_applied_reading(folder: Path) -> MaskReading:
    """Return the options with which the last import has converted the masks in `folder`."""
    calls = read_calls(folder) if is_imported(folder) else []
    if arguments := next((c.reading_arguments for c in calls[::-1] if c.reading_arguments), None):
        return MaskReading(**arguments)
    with suppress(DataError, OSError, KeyError, ValueError):  # a rule of a card is no encoding
        # Still images record no calls.
        if record := derived.read_record(folder / "GT" / record_files.CONVERTED_MASKS):
            if STILLS_READING in record.made:
                return TypeAdapter(MaskReading).validate_python(record.made[STILLS_READING])
            return class_values.recall_reading(record.inputs[MASK_RULE])
    return MaskReading()


def record_stills_reading(folder: Path, reading: MaskReading) -> None:
    """Add the options for masks to the record of the converted masks of still images."""
    file = folder / "GT" / record_files.CONVERTED_MASKS
    if reading.reading_arguments and (record := derived.read_record(file)):
        record.made[STILLS_READING] = reading.reading_arguments
        write_bytes(file, record.dump())


def read_object_names(folder: Path) -> dict[str, dict[str, int]]:
    """Return video -> text of {object} -> ID; empty if no pattern has named objects."""
    with suppress(DataError, OSError, KeyError, TypeError, ValueError):
        names = read_json(folder / record_files.IMPORT, "")["object_names"]
        return TypeAdapter(dict[str, dict[str, int]]).validate_python(names)
    return {}


@dataclass(frozen=True)
class _SharedConvention:
    """The convention by which some videos have got their masks or one of their maps."""

    key: str
    convention: Convention
    videos: list[str]


_CONVENTIONS = TypeAdapter(list[_SharedConvention])


def read_conventions(folder: Path) -> dict[str, dict[str, Convention]]:
    """Return `gt` or the key of a map -> video -> how its files were read, as far as recorded."""
    conventions: dict[str, dict[str, Convention]] = {}
    with suppress(DataError, OSError, KeyError, TypeError, ValueError):
        entries = read_json(folder / record_files.IMPORT, "")[_CONVENTIONS_KEY]
        for entry in _CONVENTIONS.validate_python(entries):
            present = (video for video in entry.videos if (folder / video).is_dir())
            source = entry.convention.source
            source = source if "://" in source else os.path.realpath(folder / source)
            convention = replace(entry.convention, source=source)
            conventions.setdefault(entry.key, {}).update(dict.fromkeys(present, convention))
    return conventions


def _dump_conventions(
    folder: Path, conventions: Mapping[str, Mapping[str, Convention]]
) -> dict[str, object]:
    """Return the record of the earlier conventions of a dataset, updated with `conventions`."""
    earlier = read_conventions(folder)
    shared: dict[tuple[str, Convention], list[str]] = {}
    for key in sorted({*earlier, *conventions}):
        by_video = {**earlier.get(key, {}), **conventions.get(key, {})}
        for video in sorted(by_video):
            shared.setdefault((key, by_video[video]), []).append(video)
    entries = [
        _SharedConvention(
            key, replace(convention, source=_name_file(convention.source, folder)), videos
        )
        for (key, convention), videos in shared.items()
    ]
    values = _CONVENTIONS.dump_python(entries, mode="json", exclude_defaults=True)
    return {_CONVENTIONS_KEY: values} if values else {}


def add_conventions(
    folder: Path, masks: Mapping[str, Convention], object_names: Mapping[str, dict[str, int]]
) -> None:
    """Record how some videos have got their `masks`, if no call of `write_record` has them."""
    record = read_json(folder / record_files.IMPORT, "Import the dataset again.")
    record |= _dump_conventions(folder, {"gt": masks})
    if any((all_names := {**read_object_names(folder), **object_names}).values()):
        record["object_names"] = {video: ids for video, ids in all_names.items() if ids}
    _write_calls(folder, record, read_calls(folder))


def read_removed_contents(folder: Path) -> dict[str, RemovedContent]:
    """Return the contents of removed videos by name. Earlier versions recorded none."""
    with suppress(DataError, OSError, KeyError, TypeError, ValueError):
        contents = read_json(folder / record_files.IMPORT, "")[_REMOVED_KEY]
        return TypeAdapter(dict[str, RemovedContent]).validate_python(contents)
    return {}


def add_removed_contents(folder: Path, contents: Mapping[str, RemovedContent]) -> None:
    """Record the contents of removed videos, until they are imported again."""
    if contents and is_imported(folder):
        record = read_json(folder / record_files.IMPORT, "Import the dataset again.")
        contents = {**read_removed_contents(folder), **contents}
        record[_REMOVED_KEY] = {name: asdict(content) for name, content in contents.items()}
        _write_calls(folder, record, read_calls(folder))


def _name_file(file: str, folder: Path) -> str:
    parent, name = os.path.split(file)
    return file if "://" in file else os.path.join(name_in_project(parent, folder), name)


def read_tables(folder: Path) -> list[ImportedTable]:
    """Return the tables of attributes that a dataset remembers, with absolute paths."""
    tables = []
    with suppress(DataError, OSError, KeyError, TypeError, ValueError):
        entries = read_json(folder / record_files.IMPORT, "")[_TABLES_KEY]
        tables = TypeAdapter(list[ImportedTable]).validate_python(entries)
    for table in (table for table in tables if "://" not in table.file):
        table.file = os.path.normpath(os.path.join(os.path.realpath(folder), table.file))
    return tables


def replace_tables(folder: Path, tables: Sequence[ImportedTable]) -> None:
    if is_imported(folder) and list(tables) != read_tables(folder):
        record = read_json(folder / record_files.IMPORT, "Import the dataset again.")
        record = {key: record[key] for key in record if key not in (_TABLES_KEY, "calls")}
        _write_calls(folder, record | _dump_tables(folder, tables), read_calls(folder))


def _dump_tables(folder: Path, tables: Sequence[ImportedTable]) -> dict[str, object]:
    entries = [table.model_dump() | {"file": _name_file(table.file, folder)} for table in tables]
    return {_TABLES_KEY: entries} if entries else {}


def list_videos_with_flow(folder: Path) -> set[str]:
    """Return the videos of a dataset that were imported with `--map flow`."""
    calls = (c for c in read_calls(folder) if any(text.startswith("flow=") for text in c.maps))
    return {video for call in calls for video in call.videos or ()}


def write_record(
    folder: Path,
    card: str | None,
    call: ImportCall,
    stride: int,
    files: Iterable[Path] = (),
    object_names: Mapping[str, dict[str, int]] = {},
    dropped_maps: Collection[str] = (),
    conventions: Mapping[str, Mapping[str, Convention]] = {},
    names_masks: bool = True,
) -> None:
    """Record an import and the state of its sources in the dataset's folder.

    Args:
        folder: The folder of the dataset.
        card: The key of the card; None for `--own`, whose calls add to the earlier calls.
        call: The arguments of the import.
        stride: The distance between the numbers of the imported frames.
        files: What was read besides the paths of `call`: the masks of a download, or the mask
            sources that were found near the user's videos.
        object_names: For each video that got masks, the ID for each text of {object}.
        dropped_maps: The keys of the maps that the videos of `call` have lost.
        conventions: How the files of these videos were read; see `read_conventions`.
        names_masks: Whether the user has given `--masks`. Otherwise a repeated call stays before
            those that have given some of its videos other masks, since the last one counts.
    """
    calls: list[ImportCall] = []
    position = None
    videos = call.videos or ()
    earlier_calls = read_calls(folder) if card is None and is_imported(folder) else []
    for earlier in earlier_calls:
        if {*(earlier.videos or ())} <= {*(call.videos or ())}:
            maps = (text for text in earlier.maps if user_maps.get_key(text) not in dropped_maps)
            earlier = replace(earlier, maps=tuple(maps))
        if call.repeats(earlier):  # its videos stay, also if they have left their source
            videos = tuple(dict.fromkeys([*videos, *(earlier.videos or ())]))
            position = len(calls)
        elif not call.replaces_moved(earlier):
            removed = tuple(name for name in earlier.removed if name not in (call.videos or ()))
            calls.append(replace(earlier, removed=removed))
    if card is None:
        source_record.scan_and_record(folder, [*call.list_paths(), *map(str, files)])
    else:
        source_record.record_source_files(folder, files, {})
    record: dict[str, object] = {
        "card": card,
        "source": str(Path(call.sources[0]).resolve()),
        "stride": stride,
    }
    all_names = {**read_object_names(folder), **object_names}
    if any(all_names.values()):
        record["object_names"] = {video: ids for video, ids in all_names.items() if ids}
    contents = read_removed_contents(folder)
    if still_removed := {name: asdict(contents[name]) for name in contents if name not in videos}:
        record[_REMOVED_KEY] = still_removed
    record |= _dump_conventions(folder, conventions) | _dump_tables(folder, read_tables(folder))
    has_exceptions = any(later.is_exception_to(call) for later in calls[position:])
    if position is None or names_masks or not has_exceptions:
        position = len(calls)
    calls.insert(position, replace(call, videos=videos or None))
    _write_calls(folder, record, calls)


def replace_calls(folder: Path, calls: Sequence[ImportCall]) -> None:
    """Replace the imports in the record of a dataset."""
    _write_calls(
        folder, read_json(folder / record_files.IMPORT, "Import the dataset again."), calls
    )


def copy_without_calls(folder: Path, copy: Path) -> None:
    """Give a `copy` of imported videos their stride and object names, but no sources."""
    if is_imported(folder):
        record = read_json(folder / record_files.IMPORT, "Delete it.")
        for key in (_TABLES_KEY, _CONVENTIONS_KEY):
            record.pop(key, None)
        _write_calls(copy, record, [])


def _write_calls(folder: Path, record: Mapping[str, object], calls: Sequence[ImportCall]) -> None:
    """Write `record` and `calls` as import.json. Paths inside the project become relative."""
    relative_calls = (
        call.convert_paths(lambda path: name_in_project(path, folder)) for call in calls
    )
    text = json.dumps({**record, "calls": [call.as_record() for call in relative_calls]}, indent=1)
    write_bytes(folder / record_files.IMPORT, text.encode() + b"\n")


def read_stride(folder: Path) -> int | None:
    """Return the distance between imported frame numbers, None without a record.

    Raises DataError if the file is not a valid record.
    """
    if not is_imported(folder):
        return None
    record = read_json(folder / record_files.IMPORT, "Delete it, or import the dataset again.")
    stride = record.get("stride") if isinstance(record, dict) else None
    if not isinstance(stride, int) or stride < 1:
        raise DataError(
            f"{folder / record_files.IMPORT}: not a valid import record. Delete it or import again."
        )
    return stride
