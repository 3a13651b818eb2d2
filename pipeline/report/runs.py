"""The runs on a page: training curves, recipe, fingerprints, and commands to reproduce them."""

import json
import math
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe import models
from vsodpipe.datasets import card, catalogue, flow_hints
from vsodpipe.datasets.folders import run_of
from vsodpipe.errors import DataError, VsodpipeError, few, shell
from vsodpipe.io.files import near, read_json
from vsodpipe.io.text import read_text
from vsodpipe.manifest.open import open_manifest
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.runtime.progress import printable
from vsodpipe.score import saved
from vsodpipe.score.frames import VALUES
from vsodpipe.score.match_maps import Folder

POINTS = 400
"""Maximum number of points in a training curve; each is the mean of several steps."""

Event = Mapping[str, Any]
Row = tuple[str, list[object]]
"""Description and words of a command."""


def record(run: Path) -> dict[str, Any]:
    """Return the content of a run's `run.json`. Raises DataError if it is invalid."""
    note = read_json(run / "run.json")
    if not isinstance(note, dict):
        raise DataError(f"{run / 'run.json'}: expected an object. Restore the file.")
    return note


def described(run: Path) -> dict[str, Any]:
    """Return name, record, recipe and curves of a run. Raises DataError if it is invalid."""
    recipe = run / "recipe.toml"
    text = read_text(recipe) if recipe.is_file() else ""
    return {
        "name": printable(str(run)),
        "record": {printable(key): _lines(value) for key, value in record(run).items()},
        "recipe": printable(text),
        "stages": curves(run / "events.jsonl"),
    }


def curves(file: Path) -> list[dict[str, Any]]:
    """Return loss, learning rate and proxies of each stage in an `events.jsonl`, averaged.

    Proxies are the scores of validations, with the `step` after which they were computed. Invalid
    rows, such as the last one of a killed run, are ignored.
    """
    stages: dict[str, list[Event]] = {}
    proxies: dict[str, list[Event]] = {}
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    for line in text.splitlines():
        try:
            row = json.loads(line)
            stage = str(row["stage"])
            steps = stages.setdefault(stage, [])
            if "proxy" in row:
                _add(proxies.setdefault(stage, []), {"step": len(steps), **row["proxy"]})
            else:
                _add(steps, {"loss": row["loss"], "lr": row["lr"]})
        except (ValueError, KeyError, TypeError, OverflowError, RecursionError):
            continue
    described = []
    for stage, rows in stages.items():
        if not rows:
            continue
        curve = {"name": printable(stage), "steps": len(rows), **_means(rows, ("loss", "lr"))}
        validated = proxies.get(stage, [])
        keys = [key for key in VALUES if all(key in row for row in validated)]
        curve["proxies"] = _means(validated, ("step", *keys)) if validated and keys else None
        described.append(curve)
    return described


def _add(rows: list[Event], values: Event) -> None:
    """Add a row if all its values are finite numbers."""
    numbers = {key: float(value) for key, value in values.items()}
    if all(map(math.isfinite, numbers.values())):
        rows.append(numbers)


def _means(rows: Sequence[Event], keys: Sequence[str]) -> dict[str, Any]:
    """Return the means of consecutive rows, at most POINTS, and `every`, the rows per mean."""
    every = -(-len(rows) // POINTS)
    groups = [rows[start : start + every] for start in range(0, len(rows), every)]
    means = {key: [sum(row[key] for row in group) / len(group) for group in groups] for key in keys}
    return {"every": every, **means}


def fingerprints(
    folders: Sequence[Folder], sources: Iterable[Source], runs: Iterable[Path]
) -> list[list[str]]:
    """Return (kind, name, fingerprint) of manifests, flow, weights and runs."""
    rows = []
    for source in sources:
        rows.append(["manifest, SHA-256", str(_file(source)), source.sha256()])
        for split in source.manifest.datasets:
            flow = split.flow["fingerprint"] if split.flow else "no flow"
            rows.append(["flow", split.dataset, flow])
    for run in runs:
        note = record(run)
        rows.append(["manifest of the training", str(run), str(note.get("manifest_sha256", "-"))])
        rows.append(["initial weights", str(run), _lines(note.get("initial_weights", "-"))])
    for folder in folders:
        if records := saved.records(folder):
            digest = str(next(iter(records.values())).settings.get("weights_sha256", "-"))
            rows.append(["weights of the maps, SHA-256", str(near(folder.path)), digest])
    return [list(map(printable, row)) for row in rows]


def commands(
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
    weights = (_recorded(folder, "checkpoint") for folder in folders)
    runs = list(dict.fromkeys([*runs, *(run for file in weights if (run := _run_with(file)))]))
    complete = {str(_file(source)): source for source in sources}
    for name in map(str, (*map(_training_manifest, runs), *map(_test_manifest, folders))):
        if name not in complete:
            with suppress(VsodpipeError):  # it may be gone
                complete[name] = open_manifest(name)
    for source in complete.values():
        if "://" not in source.root:
            rows += _imports(source)
        for split in source.manifest.datasets:
            if split.flow and "engine" in split.flow:
                rows.append((f"flow of {split.dataset}", [*_flow(split), *_data(source)]))
        file = _file(source)
        if isinstance(file, Path) and file.suffix == ".json":
            rows.append((f"manifest {file}", _manifest(source, file)))
    rows += map(_training, runs)
    maps = {}
    for root in dict.fromkeys(folder.root for folder in folders):
        tests = [*_tests([folder for folder in folders if folder.root == root])]
        run = run_of(near(root))
        again = _again(run) / "maps" if run else _again(near(root))
        maps[root] = again if tests else near(root)
        rows += tests
    if maps:
        options = [word for source in sources for word in ("--manifest", _file(source))]
        rows.append(("scores", ["vsodpipe", "eval", *maps.values(), *options, *scoring]))
    return [{"what": printable(what), "command": shell(*words)} for what, words in rows]


def _file(source: Source) -> Path | str:
    """Return the file of a manifest from here, or its URL."""
    return near(source.file) if isinstance(source.file, Path) else source.file


def _again(folder: Path) -> Path:
    whole = folder.absolute()  # as `.` has no name
    return near(whole.with_name(f"{whole.name}-again"))


def _recorded(folder: Folder, key: str) -> Path | str | None:
    """Return `checkpoint` or `manifest` of the maps from their record, None if it has none."""
    for video, note in saved.records(folder).items():
        if name := note.made.get(key):
            return str(name) if "://" in str(name) else near(folder.path / video / str(name))
    return None


def _run_with(weights: Path | str | None) -> Path | None:
    """Return the run that has this checkpoint, None if it is from elsewhere."""
    folder = Path(weights or "").parent
    in_run = folder.name == "checkpoints" and (folder.parent / "run.json").is_file()
    return folder.parent if in_run else None


def _test_manifest(folder: Folder) -> Path | str:
    """Return the manifest that the maps were made with, else the one they are scored with."""
    return _recorded(folder, "manifest") or _file(folder.source)


def _training_manifest(run: Path) -> Path | str:
    """Return the manifest of a run, from here."""
    name = str(record(run).get("manifest"))
    return name if "://" in name else near(saved.located(name, run / "run.json"))


def _imports(source: Source) -> Iterator[Row]:
    """Yield the import of each data set: of a download, or of the user's own videos."""
    cards: dict[str, list[str]] = {}
    for dataset in source.names():
        described = card.card_of(dataset, catalogue.cards_root(source.root))
        cards.setdefault(described[0].key if described else f"--own {dataset}", []).append(dataset)
    for key, datasets in cards.items():
        place = "VIDEOS" if key.startswith("--own") else "DOWNLOAD"
        command: list[object] = ["vsodpipe", "import", *key.split(" "), place, *_data(source)]
        yield f"import of {few(datasets)}", command


def _training(run: Path) -> Row:
    """Return the training of a run."""
    init = record(run).get("initial_weights")
    train = ["vsodpipe", "train", _network(run), "--manifest", _training_manifest(run)]
    train += ["--recipe", run / "recipe.toml", "--run", _again(run)]
    for weights in init if isinstance(init, list) else [init]:
        if isinstance(weights, dict) and "file" in weights:
            train += ["--init", weights["file"]]
    return f"training of {run}", train


def _network(run: Path) -> object:
    """Return the name of a run's network, or the user's own file."""
    note = record(run)
    own = note.get("network")
    file = own.get("file") if isinstance(own, dict) else None
    return near(Path(file)) if file else note.get("model")


def _tests(folders: Sequence[Folder]) -> Iterator[Row]:
    """Yield the tests that made the maps of a method, none if some are from elsewhere."""
    tests: dict[tuple[object, ...], list[str]] = {}
    for folder in folders:
        if not (words := _test(folder)):
            return
        words += ["--manifest", _test_manifest(folder)]
        tests.setdefault(tuple(words), []).extend(["--dataset", folder.split.dataset])
    root = near(folders[0].root)
    for test, datasets in tests.items():
        yield f"maps of {run_of(root) or root}", [*test, *datasets]


def _test(folder: Folder) -> list[object]:
    """Return the test that made these maps, without its data; empty if it is unknown."""
    root = near(folder.root)
    if run := run_of(root):
        return ["vsodpipe", "test", _network(run), "--checkpoint", _again(run)]
    if (file := _recorded(folder, "checkpoint")) is None:
        return []
    settings, weights = next(iter(saved.records(folder).values())).settings, Path(file)
    model = "NETWORK.py" if "code_sha256" in settings else settings.get("model")
    if run := _run_with(weights):
        model, weights = _network(run), _again(run) / weights.relative_to(run)
    elif weights.parent == Path(models.networks.__path__[0]):  # comes with vsodpipe
        weights = Path(weights.stem)
    crf = ["--crf", settings["crf"]] if settings.get("crf") else []
    return ["vsodpipe", "test", model, "--checkpoint", weights, *crf, "--out", _again(root)]


def _flow(split: Split) -> list[str]:
    about = split.flow or {}
    settings = {**about, **about["engine"]}
    words = ["vsodpipe", "flow", split.dataset]
    for key in flow_hints.OPTIONS:
        if settings.get(key) is not None:
            words += [f"--{key.replace('_', '-')}", str(settings[key])]
    return words


def _manifest(source: Source, file: Path) -> list[object]:
    words = ["vsodpipe", "manifest", source.manifest.name]
    with suppress(ValueError):
        noted = shlex.split(source.manifest.made_by or "")
        words = noted if noted[:2] == words[:2] else words  # do not trust the file
    return [*words, "--out", str(file.parent), *_data(source)]


def _data(source: Source) -> list[str]:
    """Return the option for the data root, empty for the default and for URLs."""
    usual = source.root == str(Path("datasets").resolve())
    return [] if usual or "://" in source.root else ["--data", str(near(Path(source.root)))]


def _lines(value: Any) -> str:
    """Return a value of a record as text."""
    return printable(value if isinstance(value, str) else json.dumps(value))
