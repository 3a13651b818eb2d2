"""Build the report's list of shell commands that reproduce its results.

`list_commands` reconstructs import, flow, manifest, train, test and eval from the metadata that
each step has saved. Paths that were not saved appear as placeholders, such as VIDEOS. A `Source` is
an open manifest, a `Split` one of its datasets, and a `Folder` the saliency maps of one method on
one dataset.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from vsodpipe import models, record_files
from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.importing.import_record import read_calls
from vsodpipe.datasets.naming.folders import find_run_folder
from vsodpipe.errors import VsodpipeError, few, shell
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.pack import plan
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.report.runs import find_training_manifest, locate_manifest, read_run_record
from vsodpipe.resolve import stores
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.score import saved
from vsodpipe.score.match_maps import Folder
from vsodpipe.store.settings import FLOW_WORDS, format_size


class Command(NamedTuple):
    """A shell command, and what it produces, such as "flow of DAVIS_train"."""

    product: str
    words: list[object]


def list_commands(
    folders: Sequence[Folder],
    sources: Sequence[Source],
    runs: Sequence[Path],
    scoring: Sequence[str],
) -> list[dict[str, str]]:
    """Return the steps that lead to the metrics on the page, in order, from the import onwards.

    The commands write runs and maps into new folders, named RUN-again.

    Args:
        folders: The evaluated saliency maps.
        sources: The manifests with which the maps were evaluated.
        runs: The run folders on the page.
        scoring: The command-line options of `eval` that affect the metrics.

    Returns:
        For each step, a dict with a description (`what`) and the shell `command`.
    """
    # Runs whose checkpoints made the maps must be trained too, even if they are not on the page.
    all_runs = list(runs)
    for folder in folders:
        if run := _find_run_of_checkpoint(_read_recorded_path(folder, "checkpoint")):
            all_runs.append(run)
    runs = list(dict.fromkeys(all_runs))

    commands: list[Command] = []
    for source in _open_all_manifests(folders, sources, runs):
        commands += _build_data_commands(source)
        commands += _build_manifest_commands(source)
    commands += map(_build_train_command, runs)
    commands += _build_test_and_eval_commands(folders, sources, scoring)
    return [
        {"what": escape_unprintable(command.product), "command": shell(*command.words)}
        for command in commands
    ]


def _open_all_manifests(
    folders: Sequence[Folder], sources: Sequence[Source], runs: Sequence[Path]
) -> list[Source]:
    """Return `sources`, followed by any further manifests used for training or inference."""
    source_by_path = {str(locate_manifest(source)): source for source in sources}
    paths = [str(find_training_manifest(run)) for run in runs]
    paths += [str(_find_test_manifest(folder)) for folder in folders]
    for path in paths:
        if path not in source_by_path:
            with suppress(VsodpipeError):  # the manifest may have been deleted
                source_by_path[path] = open_source(path)
    return list(source_by_path.values())


def _build_test_and_eval_commands(
    folders: Sequence[Folder], sources: Sequence[Source], scoring: Sequence[str]
) -> Iterator[Command]:
    """Yield the `test` commands of each method, then one `eval` of all methods."""
    map_dirs = []
    for root in dict.fromkeys(folder.root for folder in folders):
        tests = list(_build_tests_of_method([folder for folder in folders if folder.root == root]))
        yield from tests
        map_dir = shorten_path(root)
        if tests:  # otherwise the maps cannot be remade, and the existing maps are evaluated
            run = find_run_folder(map_dir)
            map_dir = _name_rerun_folder(run) / "maps" if run else _name_rerun_folder(map_dir)
        map_dirs.append(map_dir)
    if map_dirs:
        words: list[object] = ["vsodpipe", "eval", *map_dirs]
        for source in sources:
            words += ["--manifest", locate_manifest(source)]
        yield Command("scores", [*words, *scoring])


def _name_rerun_folder(folder: Path) -> Path:
    """Return the output folder for a repetition: `runs/a-again` for `runs/a`."""
    absolute = folder.absolute()  # as `.` has no name
    return shorten_path(absolute.with_name(f"{absolute.name}-again"))


def _read_recorded_path(folder: Folder, key: str) -> Path | str | None:
    """Return the path or URL of an input that saliency maps were made with; None if unrecorded.

    `key` is "checkpoint" or "manifest". Records hold paths relative to each video's folder.
    """
    for video, record in saved.read_records(folder).items():
        if name := record.made.get(key):
            if "://" in str(name):
                return str(name)
            return shorten_path(folder.path / video / str(name))
    return None


def _find_run_of_checkpoint(weights: Path | str | None) -> Path | None:
    """Return the run that has this checkpoint, None if it is from elsewhere."""
    folder = Path(weights or "").parent
    in_run = folder.name == "checkpoints" and (folder.parent / record_files.RUN).is_file()
    return folder.parent if in_run else None


def _find_test_manifest(folder: Folder) -> Path | str:
    """Return the manifest that the maps were made with, else the one they are evaluated with."""
    return _read_recorded_path(folder, "manifest") or locate_manifest(folder.source)


def _build_data_commands(source: Source) -> Iterator[Command]:
    """Yield the import and the flow of each dataset, or the command that packs its store."""
    split_by_name = {split.original_name: split for split in source.manifest.datasets}
    unpacked_splits = {
        name: split for name, split in split_by_name.items() if source.of(split).store is None
    }
    if "://" not in source.root:
        yield from _build_import_commands(source, unpacked_splits)
    for name, split in split_by_name.items():
        has_engine = split.flow is not None and "engine" in split.flow
        if name not in unpacked_splits:
            location = source.of(split).location
            store = location if "://" in location else shorten_path(Path(location))
            engine = _list_flow_options(split, flow_hints.ENGINE_OPTIONS) if has_engine else []
            masks = ["--masks", "MASKS"] if split.masks else []
            settings = _list_store_options(source, split)
            yield Command(
                f"store of {name}",
                ["vsodpipe", "pack", "VIDEOS", *masks, *engine, *settings, "--out", store],
            )
        elif has_engine:
            options = _list_flow_options(split, [*flow_hints.OPTIONS, "format"])
            yield Command(
                f"flow of {name}",
                ["vsodpipe", "flow", name, *options, *_build_data_option(source)],
            )


def _list_store_options(source: Source, split: Split) -> list[str]:
    """Return the options of `pack` that decide the frames and the flow in the store of `split`."""
    store = stores.open_store(source, split)
    assert store is not None
    settings = parse_settings(store.attributes, store.url)
    values = plan.settings_to_dict(settings, ("stride", "fps", "direction", "occlusion"))
    values = {"size": format_size(settings.size), "compression": settings.compression, **values}
    if store.holds("flow"):
        values["flow"] = FLOW_WORDS[settings.flow]
    if settings.has_vectors:
        values["flow_error"] = settings.flow_error
    options = list(
        flow_hints.format_settings({key: value for key, value in values.items() if value})
    )
    for array in store.maps.values():
        if array.is_own:
            options += ["--map", f"{array.key}:{array.role.name}=FOLDER"]
    return options


def _build_import_commands(source: Source, splits: Mapping[str, Split]) -> Iterator[Command]:
    """Yield the imports of each dataset: of a download, or of the user's own videos."""
    datasets_by_arguments: dict[tuple[object, ...], list[str]] = {}
    for dataset, split in splits.items():
        card_match = card.find_card(dataset, catalogue.cards_root(source.root))
        target = [card_match[0].key] if card_match else ["--own", dataset]
        masks = ["--masks", "MASKS"] if split.masks else []
        placeholders = ["DOWNLOAD"] if card_match else ["VIDEOS", *masks]
        for call in read_calls(Path(source.of(split).root, dataset)):
            arguments = call.list_arguments() if call.sources else placeholders
            datasets_by_arguments.setdefault((*target, *arguments), []).append(dataset)
    for words, datasets in datasets_by_arguments.items():
        command = ["vsodpipe", "import", *words, *_build_data_option(source)]
        yield Command(f"import of {few(datasets)}", command)


def _build_train_command(run: Path) -> Command:
    """Return the command that trains a run again."""
    initial_weights = read_run_record(run).get("initial_weights")
    words = [
        "vsodpipe",
        "train",
        _read_network_argument(run),
        "--manifest",
        find_training_manifest(run),
    ]
    words += ["--recipe", run / record_files.RECIPE, "--run", _name_rerun_folder(run)]
    if not isinstance(initial_weights, list):
        initial_weights = [initial_weights]
    for weights in initial_weights:
        if isinstance(weights, dict) and "file" in weights:
            words += ["--init", weights["file"]]
    return Command(f"training of {run}", words)


def _read_network_argument(run: Path) -> object:
    """Return the name of a run's network, or the user's own file."""
    record = read_run_record(run)
    network = record.get("network")
    file = network.get("file") if isinstance(network, dict) else None
    return shorten_path(Path(file)) if file else record.get("model")


def _build_tests_of_method(folders: Sequence[Folder]) -> Iterator[Command]:
    """Yield the `test` commands of one method; nothing if vsodpipe did not make all its maps."""
    dataset_options_by_command: dict[tuple[object, ...], list[str]] = {}
    for folder in folders:
        words = _start_test_command(folder)
        if not words:
            return
        words += ["--manifest", _find_test_manifest(folder)]
        dataset_options_by_command.setdefault(tuple(words), []).extend(
            ["--dataset", folder.split.dataset]
        )
    root = shorten_path(folders[0].root)
    for test, dataset_options in dataset_options_by_command.items():
        yield Command(f"maps of {find_run_folder(root) or root}", [*test, *dataset_options])


def _start_test_command(folder: Folder) -> list[object]:
    """Return the words of `test` without --manifest and --dataset; empty if they are unknown."""
    root = shorten_path(folder.root)
    if run := find_run_folder(root):
        return [
            "vsodpipe",
            "test",
            _read_network_argument(run),
            "--checkpoint",
            _name_rerun_folder(run),
        ]
    file = _read_recorded_path(folder, "checkpoint")
    if file is None:
        return []
    settings = next(iter(saved.read_records(folder).values())).settings
    weights = Path(file)
    is_user_network = "code_sha256" in settings
    model = "NETWORK.py" if is_user_network else settings.get("model")
    if run := _find_run_of_checkpoint(weights):
        model = _read_network_argument(run)
        weights = _name_rerun_folder(run) / weights.relative_to(run)
    elif weights.parent == Path(models.networks.__path__[0]):  # comes with vsodpipe
        weights = Path(weights.stem)
    crf = ["--crf", settings["crf"]] if settings.get("crf") else []
    return [
        "vsodpipe",
        "test",
        model,
        "--checkpoint",
        weights,
        *crf,
        "--out",
        _name_rerun_folder(root),
    ]


def _list_flow_options(split: Split, keys: Iterable[str]) -> list[str]:
    """Return the settings `keys` of a dataset's flow as command-line words, as `--engine dis`."""
    options = flow_hints.read_options(split.flow or {})
    return list(flow_hints.format_settings({key: options[key] for key in keys if key in options}))


def _build_manifest_commands(source: Source) -> Iterator[Command]:
    """Yield the commands that write a manifest, if it is a local JSON file."""
    file = locate_manifest(source)
    if not isinstance(file, Path) or file.suffix != ".json":
        return
    recorded_commands = manifest_commands.split_commands(source.manifest.made_by)
    for words in recorded_commands or [["vsodpipe", "manifest", source.manifest.name]]:
        data_option = [] if "--data" in words else _build_data_option(source)
        yield Command(f"manifest {file}", [*words, "--out", str(file.parent), *data_option])


def _build_data_option(source: Source) -> list[str]:
    """Return the option for the data root, empty for the default and for URLs."""
    is_default = source.root == str(Path("datasets").resolve())
    return (
        []
        if is_default or "://" in source.root
        else ["--data", str(shorten_path(Path(source.root)))]
    )
