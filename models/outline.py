"""The stages and recipe keys of the built-in networks, read from their files without torch.

Importing a network takes seconds, which nobody should wait to hear of a typo.
"""

import ast
import re
from collections.abc import Sequence
from dataclasses import make_dataclass
from pathlib import Path
from typing import Any

from vsodpipe.errors import unknown
from vsodpipe.io.text import read_toml
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.models.recipe_toml import parse_assignments

_FOLDER = Path(__file__).with_name("networks")
_STAGES_LINE = "STAGES = read_stages(__file__, Options)"
_OPTIONS_ORIGIN = re.compile(r"(\w+)(?:\.Options\):| import Options\b)")
"""The module from which a network's file inherits or imports its class `Options`."""


def has_outline(model: str) -> bool:
    """Return whether a file in `networks/` takes all its stages from the TOML file beside it."""
    file = _FOLDER / f"{model}.py"
    return file.is_file() and _STAGES_LINE in file.read_text(encoding="utf-8").splitlines()


def check_names(model: str, stages: Sequence[str], assignments: Sequence[str]) -> None:
    """Raise UsageError for a stage or a key of --set that the built-in network `model` lacks."""
    known_stages = list_stages(model)
    for name in stages:
        if name not in known_stages:
            raise unknown(f"stage of {model}", name, known_stages)
    options = make_dataclass("Options", [(name, Any, None) for name in list_options(model)])
    parse_assignments(Stage(name="", network=options(), data=Data()), assignments)


def list_stages(model: str) -> list[str]:
    """Return the names of the stages of a built-in network."""
    return list(read_toml(_FOLDER / f"{model}.toml"))


def list_options(module: str) -> list[str]:
    """Return the fields of `Options` in a file of `networks/`: the recipe keys `network.*`."""
    code = (_FOLDER / f"{module}.py").read_text(encoding="utf-8")
    origin = _OPTIONS_ORIGIN.search(code)
    names = list_options(origin[1]) if origin else []
    for node in ast.parse(code).body:
        if isinstance(node, ast.ClassDef) and node.name == "Options":
            names += [ast.unparse(f.target) for f in node.body if isinstance(f, ast.AnnAssign)]
    return list(dict.fromkeys(names))
