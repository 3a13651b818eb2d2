"""The options of a flow engine, which `flow`, `pack`, `predict` and `run` share.

A new option takes five steps, and tests fail if one of the last four is missing:

1. Add the argument to the engine. If it changes the flow, put it into the engine's `fingerprint`,
   but only when it is given: otherwise all stored flow would count as made with other settings.
2. Add a field here.
3. Add its flag to `cli/engine.py`.
4. If it changes the flow, add it with its default to `ENGINE_OPTIONS` in
   `datasets/hints/flow_hints.py`.
5. Run `python -m vsodpipe.cli.stub`.
"""

from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from vsodpipe.runtime import own_code

DEFAULT_ENGINE = "raft_large"


@dataclass(frozen=True, kw_only=True)
class EngineOptions:
    """An engine and its options, as --help explains them. The options of a job inherit them.

    Options that are not given are left to the engine, which refuses those that it does not have.
    """

    engine: str | None = None
    weights: str | None = None
    updates: int | None = None
    tolerance: float | None = None
    preset: str | None = None
    precision: str | None = None
    batch: int | None = None
    compile: bool = False
    memory: float | None = None
    max_side: int | None = None

    @property
    def engine_arguments(self) -> dict[str, Any]:
        """The fields that the user has set, such as {"engine": "dis", "preset": "fast"}."""
        values = {field.name: getattr(self, field.name) for field in fields(EngineOptions)}
        return {name: v for name, v in values.items() if v is not None and v is not False}

    @property
    def engine_settings(self) -> dict[str, Any]:
        """`engine_arguments` without the key "engine", as `create_engine` takes them."""
        return {name: value for name, value in self.engine_arguments.items() if name != "engine"}

    @property
    def engine_files(self) -> dict[str, str]:
        """Absolute paths under "engine" and "weights", for each option that names a file."""
        files = {}
        if self.engine is not None and own_code.parse_file_spec(self.engine):
            files["engine"] = own_code.make_spec_absolute(self.engine)
        if (weights := find_weights_file(self.weights)) is not None:
            files["weights"] = str(weights)
        return files


def find_weights_file(weights: object) -> Path | None:
    """Return the absolute path of `weights` if they are a file, and not a name or a state dict."""
    if isinstance(weights, str | Path) and Path(weights).is_file():
        return Path(weights).absolute()
    return None
