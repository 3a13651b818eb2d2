"""Build the report's list of shell commands that reproduce its results.

The data is made by the commands that update it. Those for train, test and eval follow from the
records of runs and maps. A `Source` is an open manifest. A *method* is a network
whose saliency maps are evaluated. A `Folder` has its maps of one dataset, and `Folder.root` is the
directory with all its maps.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Literal, NamedTuple

from vsodpipe import models, record_files
from vsodpipe.datasets.naming.folders import find_run_folder
from vsodpipe.errors import VsodpipeError, shell
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest.source import Source
from vsodpipe.provenance.results import ResultGraph, sort_inputs_first
from vsodpipe.report.runs import locate_manifest
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.score import saved
from vsodpipe.score.map_records import get_details, get_settings
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.run_inputs import find_training_manifest, read_run_record


class ShellCommand(NamedTuple):
    """A shell command, and what it produces, such as "training of runs/first"."""

    product: str
    line: str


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

    commands = _list_data_commands(_open_all_manifests(folders, sources, runs))
    commands += map(_build_train_command, runs)
    commands += _build_test_and_eval_commands(folders, sources, scoring)
    return [
        {"what": escape_unprintable(command.product), "command": command.line}
        for command in commands
    ]


def _list_data_commands(sources: Sequence[Source]) -> list[ShellCommand]:
    """Return the commands that make the datasets, stores and manifests behind `sources`."""
    graph = ResultGraph()
    results = (graph.open(dataset) for source in sources for dataset in list_datasets(source))
    commands = {}
    for result in sort_inputs_first(results):
        with suppress(VsodpipeError):  # the data may have been deleted
            for line in result.commands:
                commands[line] = ShellCommand(f"{result.kind} {result.location}", line)
    return list(commands.values())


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
) -> Iterator[ShellCommand]:
    """Yield the `test` commands of each method, then one `eval` of all methods."""
    map_dirs = []
    for method_dir in dict.fromkeys(folder.root for folder in folders):
        tests = list(
            _build_test_commands([folder for folder in folders if folder.root == method_dir])
        )
        yield from tests
        map_dir = shorten_path(method_dir)
        if tests:  # otherwise the maps cannot be remade, and the existing maps are evaluated
            run = find_run_folder(map_dir)
            map_dir = _locate_rerun_folder(run) / "maps" if run else _locate_rerun_folder(map_dir)
        map_dirs.append(map_dir)
    if map_dirs:
        words: list[object] = ["vsodpipe", "eval", *map_dirs]
        for source in sources:
            words += ["--manifest", locate_manifest(source)]
        yield ShellCommand("scores", shell(*words, *scoring))


def _locate_rerun_folder(folder: Path) -> Path:
    """Return the output folder for a repetition: `runs/a-again` for `runs/a`."""
    absolute = folder.absolute()  # as `.` has no name
    return shorten_path(absolute.with_name(f"{absolute.name}-again"))


def _read_recorded_path(
    folder: Folder, key: Literal["checkpoint", "manifest"]
) -> Path | str | None:
    """Return the path or URL of an input that saliency maps were made with; None if unrecorded.

    Records hold paths relative to each video's folder.
    """
    for video, record in saved.read_records(folder).items():
        if name := get_details(record).get(key):
            if "://" in str(name):
                return str(name)
            path = shorten_path(folder.path / video / str(name))
            # A path leads out of the folder. Stores and datasets are recorded as they were typed.
            is_typed = key == "manifest" and not path.exists()
            is_typed = is_typed and (Path(str(name)).exists() or not str(name).startswith(".."))
            return str(name) if is_typed else path
    return None


def _find_run_of_checkpoint(weights: Path | str | None) -> Path | None:
    """Return the run that has this checkpoint, None if it is from elsewhere."""
    folder = Path(weights or "").parent
    in_run = folder.name == "checkpoints" and (folder.parent / record_files.RUN).is_file()
    return folder.parent if in_run else None


def _find_test_manifest(folder: Folder) -> Path | str:
    """Return the manifest that the maps were made with, else the one they are evaluated with."""
    return _read_recorded_path(folder, "manifest") or locate_manifest(folder.dataset.source)


def _build_train_command(run: Path) -> ShellCommand:
    """Return the command that trains a run again."""
    initial_weights = read_run_record(run).get("initial_weights")
    words: list[object] = [
        "vsodpipe",
        "train",
        _read_network_argument(run),
        "--manifest",
        find_training_manifest(run),
    ]
    words += ["--recipe", run / record_files.RECIPE, "--run", _locate_rerun_folder(run)]
    entries = initial_weights if isinstance(initial_weights, list) else [initial_weights]
    for weights in entries:
        if isinstance(weights, dict) and "file" in weights:
            words += ["--init", weights["file"]]
    return ShellCommand(f"training of {run}", shell(*words))


def _read_network_argument(run: Path) -> Path | str | None:
    """Return the name of a run's network, or the user's own file."""
    record = read_run_record(run)
    network = record.get("network")
    file = network.get("file") if isinstance(network, dict) else None
    return shorten_path(Path(file)) if file else record.get("model")


def _build_test_commands(folders: Sequence[Folder]) -> Iterator[ShellCommand]:
    """Yield the `test` commands of one method; nothing if vsodpipe did not make all its maps."""
    # Datasets with the same network, checkpoint and manifest share one command.
    dataset_options_by_command: dict[tuple[object, ...], list[str]] = {}
    for folder in folders:
        arguments = _recover_test_arguments(folder)
        if arguments is None:
            return
        words = ("vsodpipe", "test", *arguments, "--manifest", _find_test_manifest(folder))
        dataset_options = dataset_options_by_command.setdefault(words, [])
        dataset_options.extend(["--dataset", folder.dataset.name])
    method_dir = shorten_path(folders[0].root)
    product = f"maps of {find_run_folder(method_dir) or method_dir}"
    for command, dataset_options in dataset_options_by_command.items():
        yield ShellCommand(product, shell(*command, *dataset_options))


def _recover_test_arguments(folder: Folder) -> list[object] | None:
    """Return the arguments of `test` that remake some maps, except --manifest and --dataset.

    Returns None if the checkpoint that made the maps is unknown.
    """
    method_dir = shorten_path(folder.root)
    if run := find_run_folder(method_dir):  # the maps are inside a run
        return [_read_network_argument(run), "--checkpoint", _locate_rerun_folder(run)]

    # Maps outside a run have their checkpoint and settings saved beside them.
    checkpoint = _read_recorded_path(folder, "checkpoint")
    if checkpoint is None:
        return None
    settings = get_settings(next(iter(saved.read_records(folder).values())))
    weights = Path(checkpoint)
    is_user_network = "code_sha256" in settings
    model: Path | str | None = "NETWORK.py" if is_user_network else settings.get("model")
    if run := _find_run_of_checkpoint(weights):  # use the same checkpoint of the repeated run
        model = _read_network_argument(run)
        weights = _locate_rerun_folder(run) / weights.relative_to(run)
    elif weights.parent == Path(models.networks.__path__[0]):  # built-in weights go by their name
        weights = Path(weights.stem)
    crf = ["--crf", settings["crf"]] if settings.get("crf") else []
    return [model, "--checkpoint", weights, *crf, "--out", _locate_rerun_folder(method_dir)]
