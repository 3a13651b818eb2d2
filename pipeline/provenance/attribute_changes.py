"""Detecting that attributes are older than their table, or a selection older than its attributes.

Attributes change no frame. So only the code that reads them warns of an edited table, and only a
manifest that has selected or split by an attribute is outdated with it.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path

from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets.attributes.kept_tables import KeptTable
from vsodpipe.datasets.importing import import_record
from vsodpipe.errors import few, shell
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.provenance import dataset_changes, origin_changes
from vsodpipe.provenance.finding import Change
from vsodpipe.provenance.records import attribute_sources
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store.reader import Store

Warn = Callable[[str], None]


def read_attributes(
    data: Dataset | Store, names: Collection[str] | None, warn: Warn
) -> AttributeTable:
    """Return some attributes, by default all, and warn if their table was edited since."""
    store = data if isinstance(data, Store) else data.store if data.is_stored else None
    if store is None:
        assert isinstance(data, Dataset)
        for warning in _describe_edited_imports(data.attribute_files, names):
            warn(warning)
        return data.read_attributes(names)
    store = store.open_current()
    for warning in describe_edited_tables(store, names):
        warn(warning)
    return store.read_attribute_table(names)


def describe_edited_tables(store: Store, names: Collection[str] | None = None) -> Iterator[str]:
    """Yield a sentence for each table that was edited since `store` got the attributes `names`."""
    if "://" not in store.url:
        sources = attribute_sources.read_sources(store.url, store.metadata)
        yield from _describe_edited_imports((t.file for t in sources.dataset_files), names)
        yield from _describe_edits(
            store.url, (*sources.tables, *sources.dataset_files), names, "pack"
        )


def find_outdated_attributes(store: Store) -> Change | None:
    """Return how a local store differs from its tables, or from the store that it is a copy of."""
    sources = attribute_sources.read_sources(store.url, store.metadata)
    location = shorten_location(store.url)
    commands = []
    edited = [t.file for t in (*sources.tables, *sources.dataset_files) if t.is_edited()]
    if any(table.file in edited for table in sources.dataset_files):
        root = Path(sources.dataset_files[0].file).parent.parent
        commands = dataset_changes.propose_update(store, (), shorten_path(root))
    elif edited:  # --attributes would also give deleted videos their changed rows
        commands = [shell("vsodpipe", "pack", location)]
    elif sources.inherited and (origin := origin_changes.compare_with_origin(store)):
        dataset = Dataset.from_name(origin.source, store.metadata["dataset"])
        columns = set(sources.inherited).difference(*(table.columns for table in sources.tables))
        original = dataset.read_attributes(columns).select_videos(store.videos)
        if original.columns != store.read_attribute_table(original.kinds).columns:
            edited = [dataset.location]
            commands = origin.update_commands
    reason = f"its attributes are older than those of {few(list(map(shorten_location, edited)))}"
    return Change(location, reason, commands) if edited else None


def _describe_edited_imports(files: Iterable[str], names: Collection[str] | None) -> Iterator[str]:
    """Yield such sentences for the datasets whose `attributes.csv` are these `files`."""
    for folder in (Path(file).parent for file in files if "://" not in file):
        yield from _describe_edits(str(folder), import_record.read_tables(folder), names, "import")


def _describe_edits(
    place: str, tables: Iterable[KeptTable], names: Collection[str] | None, command: str
) -> Iterator[str]:
    for table in tables:
        is_used = names is None or not set(names).isdisjoint(table.columns)
        if is_used and table.is_edited():
            yield (
                f"{shorten_location(place)}: has the attributes that {shorten_location(table.file)}"
                f" had before it was edited. To update them, repeat its vsodpipe {command}."
            )


def explain_outdated_selection(dataset: Dataset) -> str | None:
    """Return why a manifest that has used attributes may select other videos now, if it may."""
    arguments = dataset.source.manifest.arguments
    key = dataset.split.original_name
    hashes = (arguments.attributes or {}).get(key) if arguments else None
    if not hashes:
        return None
    table = dataset.read_attributes(hashes)
    changed = [name for name, content in hashes.items() if table.hash_column(name) != content]
    return f"was selected by {few(changed)}, which has new values in {key}" if changed else None
