"""Options to suggest so that a command finishes within minutes on this machine."""

import platform
import shutil
from functools import cache
from pathlib import Path

_CPU_OPTIONS = {"flow": ("--engine", "dis")}
"""Without a GPU, RAFT needs hours for a dataset."""


@cache
def has_gpu() -> bool:
    """Return whether there seems to be a GPU, without importing torch."""
    is_apple = platform.system() == "Darwin" and platform.machine() == "arm64"
    drivers = Path("/dev/nvidia0"), Path("/dev/kfd")  # of NVIDIA and AMD
    return is_apple or any(map(Path.exists, drivers)) or shutil.which("nvidia-smi") is not None


def suggest_options(command: str) -> tuple[str, ...]:
    """Return the options to propose for `command`, such as `--engine dis` without a GPU."""
    return () if has_gpu() else _CPU_OPTIONS.get(command, ())
