"""Write `commands.pyi`, which shows editors and type checkers the functions of `vsodpipe.commands`.

Run this after changing the options of a command:

    python -m vsodpipe.cli.stub
"""

import inspect
import subprocess
import sys
import textwrap
from pathlib import Path

from vsodpipe.cli import functions

FILE = Path(__file__).resolve().parents[1] / "commands.pyi"
_HEAD = """\
# Generated from the declarations of the commands by: python -m vsodpipe.cli.stub

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Literal

"""


def render_stub() -> str:
    """Return the text of the stub, formatted by ruff."""
    source = _HEAD
    for name, function in functions.build_functions().items():
        docstring = textwrap.indent(f'"""{function.__doc__}\n"""', " " * 4)
        source += f"def {name}{inspect.signature(function)}:\n{docstring}\n\n"
    ruff = [sys.executable, "-m", "ruff", "format", "--stdin-filename", str(FILE)]
    return subprocess.run(ruff, input=source, capture_output=True, text=True, check=True).stdout


if __name__ == "__main__":
    FILE.write_text(render_stub(), encoding="utf-8")
