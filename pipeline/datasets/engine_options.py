"""The options of a flow engine, which `flow`, `pack`, `predict` and `run` share.

They lie below `flows`, because a dataset's records are read back into them. A new option takes four
steps, and tests fail if one is missing:

1. Add the argument to the engine. If it changes the flow, put it into the engine's `fingerprint`,
   which is the record and the cache key of flow. Do so only when it is given: otherwise all stored
   flow would count as made with other settings.
2. Add a field here.
3. Add its flag to `cli/engine.py`.
4. If it changes the flow, add a row to `ENGINE_CASES` in `tests/pack/test_settings.py`.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from vsodpipe.runtime import own_code
from vsodpipe.runtime.option_fields import collect_given, inherit_options

DEFAULT_ENGINE = "raft_large"
_OFF_AT_ZERO = ("max_side", "tolerance")
"""The options for which 0 takes back the value that an update would keep."""
_PUBLISHED_WEIGHTS = re.compile("[A-Z0-9_]+")
"""The name of weights that can be downloaded, such as C_T_V2."""


@dataclass(frozen=True, kw_only=True)
class EngineOptions:
    """An engine and its options, as --help explains them. The options of a job inherit them.

    Options that are not given are left to the engine, which refuses those that it does not have.
    In a field's metadata, `implied` is the value that the engine then takes, which proposed
    commands leave out. `same_flow` marks an option for speed or memory, which is not recorded.
    """

    engine: str | None = field(default=None, metadata={"implied": DEFAULT_ENGINE})
    weights: str | None = field(default=None, metadata={"implied": "C_T_SKHT_V2"})
    updates: int | None = field(default=None, metadata={"implied": 20})
    tolerance: float | None = None
    preset: str | None = field(default=None, metadata={"implied": "medium"})
    precision: str | None = None
    batch: int | None = field(default=None, metadata={"same_flow": True})
    compile: bool = field(default=False, metadata={"same_flow": True})
    memory: float | None = field(default=None, metadata={"same_flow": True})
    max_side: int | None = None

    @property
    def engine_arguments(self) -> dict[str, Any]:
        """The fields that the user has set, such as {"engine": "dis", "preset": "fast"}."""
        return collect_given(self, EngineOptions)

    @property
    def engine_settings(self) -> dict[str, Any]:
        """`engine_arguments` without the key "engine", as `create_engine` takes them."""
        return {
            name: value
            for name, value in self.engine_arguments.items()
            if name != "engine" and not (name in _OFF_AT_ZERO and value == 0)
        }

    @property
    def engine_files(self) -> dict[str, str]:
        """Absolute paths under "engine" and "weights", for each option that names a file."""
        files = {}
        if self.engine is not None and own_code.parse_file_spec(self.engine):
            files["engine"] = own_code.make_spec_absolute(self.engine)
        if (weights := find_weights_file(self.weights)) is not None:
            files["weights"] = str(weights)
        return files

    def replaces_engine(self, recorded: EngineOptions) -> bool:
        return self.engine not in (None, recorded.engine)

    def inherit_engine(self, recorded: EngineOptions) -> dict[str, Any]:
        """Return the `recorded` options that an update keeps; none if it names another engine."""
        displaced = recorded.engine_arguments if self.replaces_engine(recorded) else ()
        return inherit_options(self.engine_arguments, recorded.engine_arguments, displaced)


RECORDED_OPTIONS = {
    option.name: option.metadata.get("implied")
    for option in fields(EngineOptions)
    if not option.metadata.get("same_flow")
}
"""The options that are in an engine's fingerprint, with their implied values."""


def read_engine(
    fingerprint: Mapping[str, Any], files: Mapping[str, str] | None = None
) -> EngineOptions:
    """Return the options that reproduce the engine of a record.

    `files` are the recorded `engine_files`. A path that still exists becomes its option's value.
    """
    values = {name: fingerprint.get(name) for name in RECORDED_OPTIONS}
    if values["precision"] == "tf32":  # the default where it exists, and refused elsewhere
        values["precision"] = None
    arguments: dict[str, Any] = values | _find_existing_files(fingerprint, files)
    return EngineOptions(**arguments)


def list_missing_files(
    fingerprint: Mapping[str, Any], files: Mapping[str, str] | None = None
) -> list[str]:
    """Return the options, `engine` or `weights`, that were files which the user must name again."""
    file_options = []
    # An engine from the user's Python file has the entry `source`, or is named after that file.
    if "source" in fingerprint or own_code.parse_file_spec(str(fingerprint.get("engine"))):
        file_options.append("engine")
    weights = fingerprint.get("weights")
    if weights is not None and not _PUBLISHED_WEIGHTS.fullmatch(str(weights)):
        file_options.append("weights")
    return [name for name in file_options if name not in _find_existing_files(fingerprint, files)]


def _find_existing_files(fingerprint: Mapping[str, Any], files: object) -> dict[str, str]:
    paths = files.items() if isinstance(files, Mapping) else ()
    recorded = [name for name in RECORDED_OPTIONS if fingerprint.get(name) is not None]
    return {name: path for name, path in paths if name in recorded and Path(str(path)).exists()}


def find_weights_file(weights: object) -> Path | None:
    """Return the absolute path of `weights` if they are a file, and not a name or a state dict."""
    if isinstance(weights, str | Path) and Path(weights).is_file():
        return Path(weights).absolute()
    return None
