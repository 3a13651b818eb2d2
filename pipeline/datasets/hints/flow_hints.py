"""Propose options of `vsodpipe flow` that match the flow that a data root already has.

Flow of different settings cannot share a dataset, and should not be mixed in a training. A record
is the flow.json beside computed flow.

- For a dataset, `propose_settings` finds the nearest record and returns options as a dict.
  `propose_options` formats that dict for the shell, and `propose_arguments` for HTTP.
- For a given record, `read_options` returns the options as a dict, and `reproduce_options` for the
  shell. `name_engine` covers only the engine.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe import record_files
from vsodpipe.datasets import video_layouts
from vsodpipe.datasets.engine_options import RECORDED_OPTIONS, list_missing_files, read_engine
from vsodpipe.datasets.lists.videos import is_list, read_list
from vsodpipe.datasets.naming import flat, folders
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.runtime import hints, own_code
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options

OPTIONS = {
    **RECORDED_OPTIONS,
    "direction": "forward",
    "gap": 1,
    "tail": "backward",
    "colour": "frame",
}
"""Options of `vsodpipe flow` that are in a record, with their defaults."""
FILES = "files"
"""The key under which a record's details (`made`) keep the paths of `--engine` and `--weights`."""
VECTOR_FOLDERS = ("_RAW", "_FLO", "_KITTI")
"""Endings of the folders with flow vectors, beside FLOW."""


def propose_settings(dataset: str, root: Path) -> dict[str, Any]:
    """Return the non-default options with which to compute the flow of a dataset in `root`.

    The options reproduce existing flow: of this dataset, else of its other splits, else of any
    dataset. Without any flow, the options suit this machine. `root` may also be a txt list.
    """
    if (record := _find_nearest_record(dataset, root)) is not None:
        return read_non_default_options(record.settings, record.made.get(FILES))
    words = hints.suggest_options("flow")  # flags and values alternate
    flags = (flag.removeprefix("--") for flag in words[::2])
    return dict(zip(flags, words[1::2], strict=True))


def has_computed_flow(file: Path) -> bool:
    """Return whether vsodpipe has computed flow for the frames of a list."""
    return _find_nearest_record(file.stem, file) is not None


def read_first_record(folder: Path) -> derived.Record | None:
    """Return a record of the flow that vsodpipe has computed for the dataset in `folder`."""
    return next(_read_records(folder), None)


def name_engine(settings: Mapping[str, Any]) -> str:
    """Return the engine in the `settings` of a record, as in `raft_small --max-side 448`."""
    options = read_engine(settings.get("engine") or {}).engine_arguments
    name = options.pop("engine", "unknown")
    defaults = {**RECORDED_OPTIONS, "precision": "fp32"}
    non_defaults = {key: value for key, value in options.items() if value != defaults[key]}
    if name == "unknown":
        return "another program"
    return f"{name} {spell_options(**non_defaults)}".rstrip()


def _find_nearest_record(dataset: str, root: Path) -> derived.Record | None:
    """Return a flow record of `dataset`, else of its other splits, else of any dataset."""
    if is_list(root):
        with suppress(DataError):  # commands that use this list report it
            return read_first_record(root)
    group = dataset.rpartition("_")[0] or dataset  # DAVIS for DAVIS_train
    # False sorts first: the dataset itself, then its group, then the rest.
    names = sorted(
        (path.name for path in folders.list_entries(root)),
        key=lambda name: (name != dataset, not name.startswith(f"{group}_"), name),
    )
    for name in names:
        with suppress(DataError):  # commands that use this dataset report it
            record = read_first_record(root / name)
            if record is not None:
                return record
    return None


def propose_options(dataset: str, root: Path) -> tuple[str, ...]:
    """Return `propose_settings` as the words of a command line."""
    return format_settings(propose_settings(dataset, root))


def propose_arguments(dataset: str, root: Path) -> dict[str, Any]:
    """Return `propose_settings` as the arguments of a job over HTTP."""
    settings = propose_settings(dataset, root)
    formats = {"format": [settings["format"]]} if "format" in settings else {}
    return {"names": [dataset], **settings, **formats}


def reproduce_options(settings: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the non-default options that give flow with the `settings` of a record."""
    return format_settings(read_non_default_options(settings))


def read_options(
    settings: Mapping[str, Any], files: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Return option name -> value for the `settings` of a record, including default values.

    `files` is as in `read_engine`. A lost engine file becomes the placeholder `FILE.py`.
    """
    values = {key: settings.get(key) for key in OPTIONS if key not in RECORDED_OPTIONS}
    fingerprint = settings.get("engine") or {}
    values |= read_engine(fingerprint, files).engine_arguments
    is_lost = "engine" in list_missing_files(fingerprint, files)
    if is_lost and not own_code.parse_file_spec(str(values.get("engine"))):
        values["engine"] = "FILE.py"
    options = {key: values[key] for key in OPTIONS if values.get(key) is not None}
    if settings.get("format") == "png":
        options["format"] = "png"
    return options


def read_non_default_options(
    settings: Mapping[str, Any], files: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Return the result of `read_options` without the options that have their default value."""
    options = read_options(settings, files)
    return {key: value for key, value in options.items() if value != OPTIONS.get(key)}


def format_settings(settings: Mapping[str, Any]) -> tuple[str, ...]:
    """Return options as command-line words: `{"max_side": 448}` gives `--max-side 448`."""
    words = []
    for key, value in settings.items():
        flag = f"--{key.replace('_', '-')}"
        words += [flag] if value is True else [flag, str(value)]
    return tuple(words)


def has_all_vectors(folder: Path) -> bool:
    """Return whether each video of a dataset has flow vectors of one format. It lists no frame."""
    places = list(_list_flow_locations(folder))
    return bool(places) and any(
        all(place.locate_beside(suffix).is_dir() for place in places) for suffix in VECTOR_FOLDERS
    )


def _read_records(folder: Path) -> Iterator[derived.Record]:
    """Yield the records of the flow that vsodpipe has computed for the dataset in `folder`."""
    for record in map(derived.read_record, _list_record_files(folder)):
        engine = record.settings.get("engine") if record else None
        # Flow of another program has the engine "unknown".
        if record and isinstance(engine, dict) and engine.get("engine") != "unknown":
            yield record


def _list_record_files(folder: Path) -> Iterator[Path]:
    """Yield the paths at which the dataset in `folder` may have flow records."""
    for place in _list_flow_locations(folder):
        yield folders.locate_flow_record(place.base / place.subfolder, place.flat_video)
        for suffix in (*VECTOR_FOLDERS, "_BACKWARD"):
            yield folders.locate_flow_record(place.locate_beside(suffix), place.flat_video)
    yield folder / record_files.DELETED_FLOW


class _FlowLocation(NamedTuple):
    """Where the flow images of one video are: in `base / subfolder`."""

    base: Path
    subfolder: str = ""
    flat_video: str = ""
    """The video's name, if all videos share the folder."""

    def locate_beside(self, suffix: str) -> Path:
        """Return the folder of another format, of which each video has its own."""
        return self.base.with_name(self.base.name + suffix) / (self.subfolder or self.flat_video)


def _list_flow_locations(folder: Path) -> Iterator[_FlowLocation]:
    """Yield the flow location of each video of a dataset folder or a txt list."""
    if is_list(folder):
        silent = Reporter(quiet=True)
        silent.console.quiet = True
        frame_list = read_list(folder, None, silent)
        for listed_video in frame_list.videos:
            files = listed_video.location
            if files.is_flat:
                yield _FlowLocation(files.flow_base, flat_video=files.flow_inner)
            else:
                yield _FlowLocation(files.flow_base, files.flow_inner)
        yield from _list_flow_locations(Path(frame_list.root))  # the videos of its other splits
    elif layout := video_layouts.detect_layout(folder):
        for name in video_layouts.list_video_names(folder, layout):
            for video in video_layouts.list_class_videos(folder, layout, name) or [name]:
                yield _FlowLocation(*layout.flow_place(folder, video))
    elif frame_folder := flat.find_frame_folder(folder):
        flow_folder = flat.find_flow_folder(folder)
        for video in flat.index_frames_by_video(frame_folder):
            yield _FlowLocation(flow_folder, flat_video=video)
