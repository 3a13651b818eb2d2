"""The commands that reproduce the results in a report, from import to evaluation."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe import models
from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.importing.data_folder import read_calls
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

Row = tuple[str, list[object]]
"""Description and words of a command."""


def list_commands(
    folders: Sequence[Folder],
    sources: Sequence[Source],
    runs: Sequence[Path],
    scoring: Sequence[str],
) -> list[dict[str, str]]:
    """Return (description, command) for each step that leads to the scores on the page, in order.

    It begins with the import of the data. Runs and maps go into new folders, RUN-again, which the
    later steps use. `scoring` are the command line options that affect the scores.
    """
    rows: list[Row] = []
    checkpoints = (_read_recorded_path(folder, "checkpoint") for folder in folders)
    checkpoint_runs = filter(None, map(_find_run_of_checkpoint, checkpoints))
    runs = list(dict.fromkeys([*runs, *checkpoint_runs]))
    complete = {str(locate_manifest(source)): source for source in sources}
    for name in map(str, (*map(find_training_manifest, runs), *map(_find_test_manifest, folders))):
        if name not in complete:
            with suppress(VsodpipeError):  # it may be gone
                complete[name] = open_source(name)
    for source in complete.values():
        rows += _build_data_commands(source)
        file = locate_manifest(source)
        if isinstance(file, Path) and file.suffix == ".json":
            rows += (
                (f"manifest {file}", words) for words in _build_manifest_commands(source, file)
            )
    rows += map(_build_train_command, runs)
    maps = {}
    for root in dict.fromkeys(folder.root for folder in folders):
        tests = [*_build_test_commands([folder for folder in folders if folder.root == root])]
        run = find_run_folder(shorten_path(root))
        again = _name_rerun_folder(run) / "maps" if run else _name_rerun_folder(shorten_path(root))
        maps[root] = again if tests else shorten_path(root)
        rows += tests
    if maps:
        options = [word for source in sources for word in ("--manifest", locate_manifest(source))]
        rows.append(("scores", ["vsodpipe", "eval", *maps.values(), *options, *scoring]))
    return [{"what": escape_unprintable(what), "command": shell(*words)} for what, words in rows]


def _name_rerun_folder(folder: Path) -> Path:
    whole = folder.absolute()  # as `.` has no name
    return shorten_path(whole.with_name(f"{whole.name}-again"))


def _read_recorded_path(folder: Folder, key: str) -> Path | str | None:
    """Return `checkpoint` or `manifest` of the maps from their record, None if it has none."""
    for video, note in saved.read_records(folder).items():
        if name := note.made.get(key):
            return (
                str(name) if "://" in str(name) else shorten_path(folder.path / video / str(name))
            )
    return None


def _find_run_of_checkpoint(weights: Path | str | None) -> Path | None:
    """Return the run that has this checkpoint, None if it is from elsewhere."""
    folder = Path(weights or "").parent
    in_run = folder.name == "checkpoints" and (folder.parent / "run.json").is_file()
    return folder.parent if in_run else None


def _find_test_manifest(folder: Folder) -> Path | str:
    """Return the manifest that the maps were made with, else the one they are evaluated with."""
    return _read_recorded_path(folder, "manifest") or locate_manifest(folder.source)


def _build_data_commands(source: Source) -> Iterator[Row]:
    """Yield the import and the flow of each dataset, or the command that packs its store."""
    originals = {split.original_name: split for split in source.manifest.datasets}
    files = {name: split for name, split in originals.items() if source.of(split).store is None}
    if "://" not in source.root:
        yield from _build_import_commands(source, files)
    for name, split in originals.items():
        has_engine = split.flow is not None and "engine" in split.flow
        if name not in files:
            location = source.of(split).location
            store = location if "://" in location else shorten_path(Path(location))
            engine = _list_flow_options(split, flow_hints.ENGINE_OPTIONS) if has_engine else []
            masks = ["--masks", "MASKS"] if split.masks else []
            settings = _list_store_options(source, split)
            yield (
                f"store of {name}",
                ["vsodpipe", "pack", "VIDEOS", *masks, *engine, *settings, "--out", store],
            )
        elif has_engine:
            options = _list_flow_options(split, [*flow_hints.OPTIONS, "format"])
            yield (
                f"flow of {name}",
                ["vsodpipe", "flow", name, *options, *_build_data_option(source)],
            )


def _list_store_options(source: Source, split: Split) -> list[str]:
    """Return the options of `pack` that decide the frames and the flow in the store of `split`."""
    store = stores.open_store(source, split)
    assert store is not None
    settings = parse_settings(store.attributes, store.url)
    values = plan.list_stored(settings, ("stride", "fps", "direction", "occlusion"))
    values = {"size": format_size(settings.size), "compression": settings.compression, **values}
    if store.holds("flow"):
        values["flow"] = FLOW_WORDS[settings.flow]
    if settings.has_vectors:
        values["flow_error"] = settings.flow_error
    maps = [
        f"{array.key}:{array.role.name}=FOLDER" for array in store.maps.values() if array.is_own
    ]
    options = flow_hints.format_settings({key: value for key, value in values.items() if value})
    return [*options, *(word for text in maps for word in ("--map", text))]


def _build_import_commands(source: Source, splits: Mapping[str, Split]) -> Iterator[Row]:
    """Yield the imports of each dataset: of a download, or of the user's own videos."""
    commands: dict[tuple[object, ...], list[str]] = {}
    for dataset, split in splits.items():
        described = card.find_card(dataset, catalogue.cards_root(source.root))
        target = [described[0].key] if described else ["--own", dataset]
        masks = ["--masks", "MASKS"] if split.masks else []
        placeholders = ["DOWNLOAD"] if described else ["VIDEOS", *masks]
        for call in read_calls(Path(source.of(split).root, dataset)):
            arguments = call.list_arguments() if call.sources else placeholders
            commands.setdefault((*target, *arguments), []).append(dataset)
    for words, datasets in commands.items():
        command = ["vsodpipe", "import", *words, *_build_data_option(source)]
        yield f"import of {few(datasets)}", command


def _build_train_command(run: Path) -> Row:
    """Return the command that trains a run again."""
    init = read_run_record(run).get("initial_weights")
    train = [
        "vsodpipe",
        "train",
        _read_network_argument(run),
        "--manifest",
        find_training_manifest(run),
    ]
    train += ["--recipe", run / "recipe.toml", "--run", _name_rerun_folder(run)]
    for weights in init if isinstance(init, list) else [init]:
        if isinstance(weights, dict) and "file" in weights:
            train += ["--init", weights["file"]]
    return f"training of {run}", train


def _read_network_argument(run: Path) -> object:
    """Return the name of a run's network, or the user's own file."""
    note = read_run_record(run)
    own = note.get("network")
    file = own.get("file") if isinstance(own, dict) else None
    return shorten_path(Path(file)) if file else note.get("model")


def _build_test_commands(folders: Sequence[Folder]) -> Iterator[Row]:
    """Yield the tests that made the maps of a method, none if some are from elsewhere."""
    tests: dict[tuple[object, ...], list[str]] = {}
    for folder in folders:
        words = _build_test_command(folder)
        if not words:
            return
        words += ["--manifest", _find_test_manifest(folder)]
        tests.setdefault(tuple(words), []).extend(["--dataset", folder.split.dataset])
    root = shorten_path(folders[0].root)
    for test, datasets in tests.items():
        yield f"maps of {find_run_folder(root) or root}", [*test, *datasets]


def _build_test_command(folder: Folder) -> list[object]:
    """Return the test that made these maps, without its data; empty if it is unknown."""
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
    model = "NETWORK.py" if "code_sha256" in settings else settings.get("model")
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
    options = flow_hints.read_options(split.flow or {})
    return list(flow_hints.format_settings({key: options[key] for key in keys if key in options}))


def _build_manifest_commands(source: Source, file: Path) -> list[list[object]]:
    noted = manifest_commands.split_commands(source.manifest.made_by)
    return [
        [
            *words,
            "--out",
            str(file.parent),
            *([] if "--data" in words else _build_data_option(source)),
        ]
        for words in noted or [["vsodpipe", "manifest", source.manifest.name]]
    ]


def _build_data_option(source: Source) -> list[str]:
    """Return the option for the data root, empty for the default and for URLs."""
    usual = source.root == str(Path("datasets").resolve())
    return [] if usual or "://" in source.root else ["--data", str(shorten_path(Path(source.root)))]
