"""Run the command line and turn errors into one line on stderr."""

import ctypes
import os
import signal
import sys
import traceback
from contextlib import suppress
from typing import Any, NoReturn

import typer

from vsodpipe.cli import data, download, predict, score, store, train  # noqa: F401  (register commands)
from vsodpipe.cli.app import app
from vsodpipe.errors import VsodpipeError, unwritable
from vsodpipe.runtime import own_code
from vsodpipe.runtime.progress import printable
from vsodpipe.runtime.signals import CtrlC

WrongUsage: type[Exception] = typer.BadParameter.__base__ or Exception
"""Base class of the parser's errors, such as unknown options and invalid values."""
LONGEST = 5000
"""Maximum length of an error message, in characters; a path has up to 4096."""

MISMATCH = (
    "torch and torchvision do not fit together, for example a CPU build and a CUDA build. Install "
    "both with one command; https://pytorch.org/get-started/locally shows it."
)
"""Said when torchvision cannot register its operators with the installed torch."""
INTERRUPTED = (130, "interrupted. Run the same command again to continue.")


def program() -> NoReturn:
    """Run `main` as a process of its own, which ends in one line however often Ctrl-C comes."""
    ctrl_c = CtrlC()
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:  # not a background job
        signal.signal(signal.SIGINT, ctrl_c)
    try:
        code, message = _run()
        ctrl_c.ending(code)
    except KeyboardInterrupt:  # while an error, or an earlier Ctrl-C, was on its way here
        code, message = INTERRUPTED
        ctrl_c.ending(code)
    _exit(code, message)


def main() -> None:
    """Run the command line and exit with its code."""
    _exit(*_run())


def _run() -> tuple[int, str]:
    """Run the command line; return its exit code, and its error if it has one."""
    _reuse_memory()
    try:
        code = app(prog_name="vsodpipe", standalone_mode=False) or 0
    except VsodpipeError as error:
        return error.exit_code, str(error)
    except WrongUsage as error:
        return _refusal(error)
    except OSError as error:
        code = unwritable("", error).exit_code
        return code, f"{error.filename or 'a file'}: {error.strerror or error}."
    except Exception as error:
        if os.environ.get("VSODPIPE_DEBUG"):
            traceback.print_exc()
        if "operator torchvision::" in str(error):
            return 1, MISMATCH
        reason = f"{type(error).__name__}: {error} (VSODPIPE_DEBUG=1 shows the traceback)."
        place = own_code.line_of(error)
        return 1, f"{place}: {reason}" if place else f"unexpected {reason} Please report it."
    return INTERRUPTED if code == 130 else (code, "")


def _reuse_memory() -> None:
    """Let the C library reuse freed memory instead of returning it to the system.

    Every layer of a network allocates large tensors. On a CPU, getting new pages for each of them
    took up to a third of the time.
    """
    trim_threshold, mmap_max = -1, -4  # from malloc.h
    with suppress(AttributeError, OSError, TypeError):  # not the C library of GNU
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(trim_threshold, 2**31 - 1)
        mallopt(mmap_max, 0)


def _refusal(error: Any) -> tuple[int, str]:
    """Return a usage error in one line, or print the help if there were no arguments."""
    if not (message := error.format_message()):
        error.show()
        return error.exit_code, ""
    reason = message.replace("Value error, ", "").rstrip(".").replace("?.", "?")
    reason += "" if reason.endswith("?") else "."
    command = error.ctx.command_path if error.ctx else "vsodpipe"
    return error.exit_code, f"{reason} See: {command} --help"


def _exit(code: int, message: str) -> NoReturn:
    line = printable(" ".join(message.split()))
    if len(line) > LONGEST:  # it may quote a corrupt file
        line = f"{line[: LONGEST // 2]} ... {line[-LONGEST // 2 :]}"
    if line:
        print(f"error: {line}", file=sys.stderr)
    sys.exit(code)
