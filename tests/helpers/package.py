"""The source files of the package, for tests of its structure."""

import ast
from functools import cache
from pathlib import Path

from helpers import ROOT

FOLDERS = {
    "vsodpipe": "pipeline",
    "vsodpipe.flows": "flows",
    "vsodpipe.models": "models",
    "vsodpipe.cards": "datasets/cards",
}


def sources() -> dict[str, Path]:
    """Map the dotted name of every module to its file; a package goes by its own name."""
    found = {}
    for package, folder in FOLDERS.items():
        for file in (ROOT / folder).rglob("*.py"):
            parts = file.relative_to(ROOT / folder).with_suffix("").parts
            found[".".join((package, *parts)).removesuffix(".__init__")] = file
    return found


@cache
def nodes(file: Path) -> list[ast.AST]:
    """Return every node of the syntax tree of `file`."""
    return list(ast.walk(ast.parse(file.read_text(encoding="utf-8"))))
