"""The advice in messages about a store that is missing, outdated, or lacks a kind of flow.

`resolve.choice` finds out why a store cannot serve a dataset. The functions here turn that reason
into text with a command that the user can run as printed. They change no file.

- Missing or outdated store: `require_store`, which uses `explain_refusal`.
- Missing flow: `propose_vectors` and `explain_missing_backward_flow`.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.engine_options import RECORDED_OPTIONS
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.datasets.hints.pack_commands import format_pack_command
from vsodpipe.errors import DataError, few, shell, use_slashes
from vsodpipe.flows.records.record import is_given
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.manifest import inheritance
from vsodpipe.provenance.records.removed_videos import list_removed_names
from vsodpipe.provenance.records.store_record import has_computed_flow, read_metadata
from vsodpipe.provenance.results import ResultGraph, find_updates
from vsodpipe.resolve.choice import Candidate, StoreChoice
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.differences import Difference, Kind, is_decoded
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.runtime.python_call import name_option, spell_options
from vsodpipe.store import schema
from vsodpipe.store.reader import Store
from vsodpipe.updates.remedy import format_remedy


def _format_pack(name: object, root: str | Path, **options: Any) -> str:
    """Return the command `pack NAME`, with `--data` unless `root` is the default data root."""
    data = shorten_path(Path(root)) if catalogue.data_option(root) else None
    return format_pack_command(use_slashes(str(name)), data=data, **options)


def explain_refusal(refused: Candidate, dataset: Dataset) -> str:
    """Return a message with the reason why a store was not chosen for a dataset, and a remedy."""
    difference = refused.differences[0]
    store = refused.store
    if store is None:  # it could not be opened
        return str(difference)
    # A store of decoded videos may have been given other masks, or only some of the frames.
    differs_on_purpose = is_decoded(store) and (
        difference.kind in (Kind.DECODED, Kind.OTHER_MASKS)
        or inheritance.METADATA_KEY in store.metadata
    )
    if difference.kind is Kind.TWIN:  # two stores hold the same frames
        remedy = "Delete the one that you do not need."
    elif difference == Difference(Kind.LACKS, ("flow",)):
        remedy = propose_vectors(dataset)
    elif differs_on_purpose and difference.kind is not Kind.CHANGED_FILES:
        remedy = f"To read it, name it in place of {dataset.name}."
    elif removed := {v.name for v in dataset.videos}.intersection(
        list_removed_names(store.metadata)
    ):
        names = few(sorted(removed))
        remedy = f"--remove has taken out {names}. To read it, name it in place of {dataset.name}."
    elif any(update.commands for update in find_updates([ResultGraph().open(store)]).values()):
        remedy = format_remedy(store.url)
    else:  # it fits its own sources, but was packed with other options than the manifest has
        remedy = f"Run: {_format_manifest_pack(dataset)}"
    return f"{shorten_location(store.url)}: {difference}. {remedy}"


def _format_manifest_pack(dataset: Dataset) -> str:
    return format_pack_command(use_slashes(str(dataset.source.file)))


def require_store(choice: StoreChoice, dataset: Dataset) -> Store:
    """Return the chosen store of a dataset. Raises DataError with a remedy if there is none."""
    if choice.store is not None:
        return choice.store
    if choice.refused:
        raise DataError(explain_refusal(choice.refused[0], dataset))
    url = shorten_location(f"{dataset.locate_stem()}.zarr")
    raise DataError(f"{url}: no such store. Run: {_format_manifest_pack(dataset)}")


def propose_vectors(dataset: Dataset, record: Mapping[str, Any] | None = None) -> str:
    """Return the advice on how to get a store with flow vectors for a dataset.

    The commands pack the whole dataset, whose store also serves selections and splits. They compute
    missing vectors with the settings of the flow `record`, or else of the flow in the data root.
    """
    split = dataset.split
    root = Path(dataset.root)
    name = split.original_name
    if is_given(split.flow) and not dataset.is_stored:
        if not has_vector_files(split, dataset.root):
            return (
                f"For the vectors of its flow, pack it with {spell_options(map='flow=FOLDER')}, "
                "and name that store."
            )
        if not (root / name).is_dir():
            return f"For vectors, pack it with {spell_options(flow='both')}, and name that store."
    if "://" in dataset.root or not (root / name).is_dir():
        engines = flows.format_engines()
        remedy = f"For vectors, pack its videos with {name_option('engine')}, such as {engines}."
        if dataset.is_stored:  # a store from `write_store` gets advice on that function's arguments
            arguments = schema.WITH_VECTORS if split.flow else schema.WITH_FLOW
            return dataset.store.choose_remedy(remedy, arguments)
        return remedy
    options: dict[str, Any] = {"flow": "both"}
    if (root / f"{name}.zarr").exists():
        options["force"] = True
    elif (root / f"{name}.h5").exists():
        options |= {"container": "hdf5", "force": True}
    commands = [_format_pack(name, root, **options)]
    if not has_vector_files(split, dataset.root):
        settings = (
            flow_hints.read_options(record) if record else flow_hints.propose_settings(name, root)
        )
        flow_options = flow_hints.format_settings(settings | {"format": "vectors"})
        commands.insert(
            0, shell("vsodpipe", "flow", name, *flow_options, *catalogue.data_option(root))
        )
    return f"For vectors, run: {' && '.join(commands)}"


def explain_missing_backward_flow(dataset: Dataset) -> str:
    """Return the error message for a dataset without backward flow, with the command to add it."""
    split = dataset.split
    if dataset.is_stored and (store := dataset.store).is_from_arrays:
        remedy = store.choose_remedy(for_pack="", arguments=schema.WITH_BACKWARD_FLOW)
        return f"{dataset.name}: has no backward flow. {remedy}"
    if is_given(split.flow):
        return (
            f"{dataset.name}: no store has its backward flow. Pack it with "
            f"{spell_options(flow='both')}. Unless it was imported with them, add "
            f"{spell_options(map='flow=FOLDER')} and {spell_options(map='flow_backward=FOLDER')}."
        )
    name = split.original_name
    url = dataset.location if dataset.is_stored else f"{dataset.root}/{name}.zarr"
    path = Path(f"{name}.zarr" if "://" in url else url)
    root = path.parent
    options: dict[str, Any] = {"direction": "both"}
    metadata = read_metadata(url) if "://" not in url and path.is_dir() else None
    if metadata and has_computed_flow(metadata):  # it keeps its engine and other settings
        options["force"] = True
    else:
        settings = {"engine": RECORDED_OPTIONS["engine"], **flow_hints.propose_settings(name, root)}
        options |= {key: value for key, value in settings.items() if key in RECORDED_OPTIONS}
        if path.exists():  # keep the existing store, and write a second one
            path = root / f"{name}.both.zarr"
    options["out"] = shorten_path(path)
    if catalogue.is_dataset(root / name):
        command = _format_pack(name, root, **options)
    else:  # the user has to fill in the placeholder
        command = format_pack_command("VIDEOS", **options)
    remedy = f"Pack a store with it, and name that store: {command}"
    return f"{dataset.name}: has no backward flow. {remedy}"
