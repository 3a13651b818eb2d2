"""Run the command line and turn errors into one line on stderr."""

import gc
import io
import logging
import signal
import sys
import traceback
from typing import Any, NoReturn

import typer

from vsodpipe import errors
from vsodpipe.cli import data, download, predict, run, score, stats, store, train, update  # noqa: F401  (register commands)
from vsodpipe.cli.app import app, owns_process
from vsodpipe.errors import VsodpipeError, format_notes, unwritable
from vsodpipe.runtime import allocator, environment, own_code
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.runtime.signals import InterruptHandler
from vsodpipe.runtime.wrapping import TerminalFormatter, fit_to_terminal

ParserError: type[Exception] = typer.BadParameter.__base__ or Exception
"""Base class of the parser's errors, such as unknown options and invalid values."""
MAX_MESSAGE_LENGTH = 5000
"""Maximum length of an error message, in characters; a path has up to 4096."""

TORCHVISION_MISMATCH = (
    "torch and torchvision do not fit together, for example a CPU build and a CUDA build. Install "
    "both with one command; https://pytorch.org/get-started/locally shows it."
)
"""The message when torchvision cannot register its operators with the installed torch."""
RECIPE_OPTIONS = {
    "--epochs": "epochs=N",
    "--batch-size": "batch=N",
    "--lr": "optim.lr=NUMBER",
    "--learning-rate": "optim.lr=NUMBER",
    "--weight-decay": "optim.weight_decay=NUMBER",
    "--seed": "seed=N",
}
"""Options of most training scripts -> what --set takes in their place."""
INTERRUPTED = (130, "interrupted. Run the same command again to continue.")
"""Exit code and message after Ctrl-C."""


def program() -> NoReturn:
    """Like `main`, as the entry point of a process: repeated Ctrl-C still gives one error line."""
    owns_process.set(True)
    _configure_output()
    if logging.lastResort is not None:
        logging.lastResort.setFormatter(TerminalFormatter())
    ctrl_c = InterruptHandler()
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:  # not a background job
        signal.signal(signal.SIGINT, ctrl_c)
    try:
        code, message = _run_command()
        ctrl_c.mark_finished(code)
    except KeyboardInterrupt:  # while an error or an earlier Ctrl-C was being handled
        code, message = INTERRUPTED
        ctrl_c.mark_finished(code)
    if "triton" in sys.modules:  # it would report frozen objects as leaks
        gc.unfreeze()
    _exit(code, message)


def main() -> None:
    """Run the command line and exit with its code."""
    _exit(*_run_command())


def _configure_output() -> None:
    """Let stdout and stderr take any name. To files and pipes, Windows would write a code page."""
    for stream in (sys.stdout, sys.stderr):
        if not isinstance(stream, io.TextIOWrapper):
            continue
        if errors.IS_WINDOWS and not environment.IO_ENCODING.read():
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
        elif stream.errors == "strict":
            stream.reconfigure(errors="backslashreplace")


def _run_command() -> tuple[int, str]:
    """Run the command line; return its exit code, and its error if it has one."""
    allocator.reuse_memory()
    try:
        code = app(prog_name="vsodpipe", standalone_mode=False, windows_expand_args=False) or 0
    except VsodpipeError as error:
        return error.exit_code, str(error)
    except ParserError as error:
        return _describe_usage_error(error)
    except OSError as error:
        code = unwritable("", error).exit_code
        reason = f"{error.strerror or error}{format_notes(error)}"
        return code, f"{error.filename or 'a file'}: {reason}."
    except Exception as error:
        if environment.DEBUG.read():
            traceback.print_exc()
        return 1, explain_device_error(error) or _describe_unexpected_error(error)
    return INTERRUPTED if code == 130 else (code, "")


def _describe_usage_error(error: Any) -> tuple[int, str]:
    """Return a usage error in one line, or print the help if there were no arguments."""
    message = error.format_message()
    if not message:
        error.show()
        return error.exit_code, ""
    reason = message.replace("Value error, ", "").rstrip(".").replace("?.", "?")
    reason += "" if reason.endswith("?") else "."
    option = getattr(error, "option_name", "")
    if option == "--segments":
        return error.exit_code, (
            "--segments is only for pack, whose store then serves as a dataset: vsodpipe pack "
            "VIDEOS --segments TABLE --engine ENGINE --out NAME.zarr"
        )
    if error.ctx and any("--set" in parameter.opts for parameter in error.ctx.command.params):
        if setting := RECIPE_OPTIONS.get(option.replace("_", "-")):
            reason = f"No such option: {option}. It is a key of the recipe: --set {setting}."
    command = error.ctx.command_path if error.ctx else "vsodpipe"
    return error.exit_code, f"{reason} See: {command} --help"


def explain_device_error(error: Exception) -> str:
    """Return the message for an error that comes from an occupied GPU; else empty."""
    # Commands that use a GPU have imported it. Others must not load torch, which may be broken.
    devices = sys.modules.get("vsodpipe.runtime.devices")
    return devices.explain_occupied_gpu(error) if devices else ""


def _describe_unexpected_error(error: Exception) -> str:
    """Return the message for a bug, with its place if that is in the user's own code."""
    if "operator torchvision::" in str(error):
        return TORCHVISION_MISMATCH
    reason = f"{type(error).__name__}: {error}{format_notes(error)}"
    reason += " (VSODPIPE_DEBUG=1 shows the traceback)."
    location = own_code.locate_error(error)
    return f"{location}: {reason}" if location else f"unexpected {reason} Please report it."


def _exit(code: int, message: str) -> NoReturn:
    """Print `message`, if there is one, on stderr, and exit with `code`."""
    line = escape_unprintable(" ".join(message.split()))
    if len(line) > MAX_MESSAGE_LENGTH:  # it may quote a corrupt file
        half = MAX_MESSAGE_LENGTH // 2
        line = f"{line[:half]} ... {line[-half:]}"
    if line:
        print(fit_to_terminal(f"error: {line}", sys.stderr), file=sys.stderr)
    sys.exit(code)
