"""Propose `vsodpipe flow` with the settings of the flow that is already in the data root.

Flow of different settings cannot share a dataset, and should not be mixed in a training.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue, flat, folders
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.runtime import hints

ENGINE_OPTIONS = {
    "engine": "raft_large",
    "preset": "medium",
    "weights": "C_T_SKHT_V2",
    "updates": 20,
    "tolerance": None,
    "precision": None,
    "max_side": None,
}
"""Options of the engine that are in a record, with their defaults."""
OPTIONS = {
    **ENGINE_OPTIONS,
    "direction": "forward",
    "gap": 1,
    "tail": "backward",
    "colour": "frame",
}
"""Options of `vsodpipe flow` that are in a record, with their defaults."""
FILES = "files"
"""Key in a record's `made`: the paths that `--engine` and `--weights` had, if they were files."""
_NUMBER_TYPES = {"updates": int, "tolerance": float, "max_side": int, "gap": int}
VECTOR_FOLDERS = ("_RAW", "_FLO", "_KITTI")
"""Endings of the folders with flow vectors, beside FLOW."""


def propose_options(dataset: str, root: Path) -> tuple[str, ...]:
    """Return the options with which to compute the flow of a dataset in `root`.

    They reproduce the flow of its own videos, else that of its other splits, else that of any
    dataset. Without any flow, they suit this machine.
    """
    group = dataset.rpartition("_")[0] or dataset
    names = sorted(
        (path.name for path in folders.list_entries(root)),
        key=lambda name: (name != dataset, not name.startswith(f"{group}_"), name),
    )
    for name in names:
        with suppress(DataError):  # commands that use this dataset report it
            for record in _read_records(root / name):
                return reproduce_options(record.settings, record.made.get(FILES))
    return hints.suggest_options("flow")


def propose_arguments(dataset: str, root: Path) -> dict[str, Any]:
    """Return `propose_options` as the arguments of a job over HTTP."""
    words = propose_options(dataset, root)
    arguments: dict[str, Any] = {"names": [dataset]}
    for flag, value in zip(words[::2], words[1::2], strict=True):
        name = flag.removeprefix("--").replace("-", "_")
        if name == "format":
            arguments[name] = [value]
        else:
            arguments[name] = _NUMBER_TYPES.get(name, str)(value)
    return arguments


def reproduce_options(
    settings: Mapping[str, Any], files: Mapping[str, str] | None = None
) -> tuple[str, ...]:
    """Return the non-default options that give flow with the `settings` of a record."""
    engine = settings.get("engine", {})
    values = {**engine, **settings, "engine": engine.get("engine")}
    if isinstance(files, Mapping):
        values |= {name: file for name, file in files.items() if Path(str(file)).exists()}
    words = []
    for name, default in OPTIONS.items():
        if values.get(name) not in (None, default):
            words += [f"--{name.replace('_', '-')}", str(values[name])]
    if settings.get("format") == "png":
        words += ["--format", "png"]
    return tuple(words)


def _read_records(folder: Path) -> Iterator[derived.Record]:
    """Yield the records of the flow that vsodpipe has computed for the dataset in `folder`."""
    for base, inner, video in _list_flow_places(folder):
        for suffix in ("", *VECTOR_FOLDERS):
            place = base.with_name(base.name + suffix) / (inner or video if suffix else inner)
            record = derived.read_record(folders.locate_flow_record(place, video))
            engine = record.settings.get("engine") if record else None
            if record and isinstance(engine, dict) and engine.get("engine") != "unknown":
                yield record


def _list_flow_places(folder: Path) -> Iterator[tuple[Path, str, str]]:
    """Yield each video's flow folder, the path inside it, and its name if the folder is shared."""
    if layout := catalogue.layout_of(folder):
        for video in catalogue.video_names(folder, layout):
            yield *layout.flow_place(folder, video), ""
    elif frame_folder := flat.find_frame_folder(folder):
        flow_folder = flat.find_flow_folder(folder)
        for video in flat.list_frames(frame_folder):
            yield flow_folder, "", video
