"""Reconstruct the shell commands that prepared a manifest's data, for the report.

`build_data_commands` gives `import`, `flow` and `pack`, and `build_manifest_commands` gives
`manifest`. Paths that were not saved appear as placeholders, such as VIDEOS.
"""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from vsodpipe.arrays import get_array
from vsodpipe.datasets import card, catalogue, given_flow
from vsodpipe.datasets.engine_options import RECORDED_OPTIONS
from vsodpipe.datasets.frame_selection import FRAME_OPTIONS
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.importing.import_record import read_calls
from vsodpipe.errors import few
from vsodpipe.flows.records.record import is_given
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.pack import plan
from vsodpipe.provenance.records.segment_tables import read_tables
from vsodpipe.provenance.records.store_record import DECODE_KEYS, parse_settings
from vsodpipe.provenance.records.stored_maps import read_stored_maps
from vsodpipe.report.runs import locate_manifest
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.store_inputs import read_mask_reading
from vsodpipe.store.settings import FLOW_WORDS, format_size


class ShellCommand(NamedTuple):
    """A shell command, and what it produces, such as "flow of DAVIS_train"."""

    product: str
    words: list[object]


def build_data_commands(source: Source) -> Iterator[ShellCommand]:
    """Yield the import and the flow of each dataset, or the command that packs its store."""
    datasets = {dataset.split.original_name: dataset for dataset in list_datasets(source)}
    in_files = {name: dataset for name, dataset in datasets.items() if not dataset.is_stored}
    if "://" not in source.root:
        yield from _build_import_commands(source, in_files)
    for name, dataset in datasets.items():
        split = dataset.split
        has_engine = split.flow is not None and "engine" in split.flow and not is_given(split.flow)
        if dataset.is_stored:
            location = dataset.location
            store = location if "://" in location else shorten_path(Path(location))
            engine = _list_flow_options(split, RECORDED_OPTIONS) if has_engine else []
            masks = ["--masks", "MASKS"] if split.masks else []
            settings = _list_store_options(dataset)
            yield ShellCommand(
                f"store of {name}",
                ["vsodpipe", "pack", "VIDEOS", *masks, *engine, *settings, "--out", store],
            )
        elif has_engine:
            options = _list_flow_options(split, [*flow_hints.OPTIONS, "format"])
            yield ShellCommand(
                f"flow of {name}",
                ["vsodpipe", "flow", name, *options, *_build_data_option(source)],
            )


def build_manifest_commands(source: Source) -> Iterator[ShellCommand]:
    """Yield the commands that write a manifest, if it is a local JSON file."""
    file = locate_manifest(source)
    if not isinstance(file, Path) or file.suffix != ".json":
        return
    recorded_commands = manifest_commands.split_commands(source.manifest.made_by)
    flags = {
        split.dataset: split.chosen_reading.reading_flags for split in source.manifest.datasets
    }
    if len(set(map(tuple, flags.values()))) == 1:  # else each dataset needs its own command
        flags = {source.manifest.name: next(iter(flags.values()))}
    plain_commands = [["vsodpipe", "manifest", name, *map(str, flags[name])] for name in flags]
    for words in recorded_commands or plain_commands:
        data_option = [] if "--data" in words else _build_data_option(source)
        yield ShellCommand(f"manifest {file}", [*words, "--out", str(file.parent), *data_option])


def _build_import_commands(
    source: Source, datasets: Mapping[str, Dataset]
) -> Iterator[ShellCommand]:
    """Yield the imports of each dataset: of a download, or of the user's own videos."""
    datasets_by_arguments: dict[tuple[object, ...], list[str]] = {}
    for name, dataset in datasets.items():
        card_match = card.find_card(name, catalogue.cards_root(source.root))
        target = [card_match[0].key] if card_match else ["--own", name]
        masks = ["--masks", "MASKS"] if dataset.split.masks else []
        placeholders = ["DOWNLOAD"] if card_match else ["VIDEOS", *masks]
        for call in read_calls(Path(dataset.root, name)):
            arguments = call.list_arguments() if call.sources else placeholders
            datasets_by_arguments.setdefault((*target, *arguments), []).append(name)
    for words, names in datasets_by_arguments.items():
        command = ["vsodpipe", "import", *words, *_build_data_option(source)]
        yield ShellCommand(f"import of {few(names)}", command)


def _list_store_options(dataset: Dataset) -> list[str]:
    """Return the options of `pack` that decide the frames and the flow in a dataset's store."""
    store = dataset.open_store()
    assert store is not None
    settings = parse_settings(store.metadata, store.url)
    values = plan.settings_to_dict(settings, (*FRAME_OPTIONS, *sorted(DECODE_KEYS)))
    values = {"size": format_size(settings.size), "compression": settings.compression, **values}
    if store.holds("flow"):
        values["flow"] = FLOW_WORDS[settings.flow]
    if settings.has_vectors:
        values["flow_error"] = settings.flow_error
    options = list(
        flow_hints.format_settings({key: value for key, value in values.items() if value})
    )
    mapped_keys = {get_array(name).key for name in read_stored_maps(store.metadata)}
    for key in sorted(mapped_keys.intersection(given_flow.KEYS)):
        options += ["--map", f"{key}=FOLDER"]
    for table in read_tables(store.url, store.metadata)[-1:]:
        options += ["--segments", shorten_location(table.file)]
    options += map(str, read_mask_reading(store.metadata).reading_flags)
    for array in store.maps.values():
        if array.is_own:
            options += ["--map", f"{array.key}:{array.role.name}=FOLDER"]
    return options


def _list_flow_options(split: Split, keys: Iterable[str]) -> list[str]:
    """Return the settings `keys` of a dataset's flow as command-line words, as `--engine dis`."""
    options = flow_hints.read_options(split.flow or {})
    return list(flow_hints.format_settings({key: options[key] for key in keys if key in options}))


def _build_data_option(source: Source) -> list[str]:
    """Return the option for the data root, empty for the default and for URLs."""
    is_default = source.root == str(Path("datasets").resolve())
    return (
        []
        if is_default or "://" in source.root
        else ["--data", str(shorten_path(Path(source.root)))]
    )
