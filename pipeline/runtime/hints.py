"""Options to suggest so that a command finishes within minutes on this machine."""

import platform
import shutil
from functools import cache
from pathlib import Path

from vsodpipe.runtime.python_call import spell_options

_CPU_OPTIONS = {"flow": ("--engine", "dis")}
"""Without a GPU, the default engine needs hours for a dataset; this also works offline."""
CPU_RAFT_SIDE = 448


def propose_cpu_raft() -> str:
    """Return the options of RAFT that suit a CPU."""
    return spell_options(engine="raft_small", max_side=CPU_RAFT_SIDE, tolerance=0.1)


@cache
def has_gpu() -> bool:
    """Return whether there seems to be a GPU, without importing torch."""
    is_apple = platform.system() == "Darwin" and platform.machine() == "arm64"
    return is_apple or has_nvidia_driver() or Path("/dev/kfd").exists()  # the last is AMD's


def has_nvidia_driver() -> bool:
    """Return whether NVIDIA's driver seems to be installed."""
    return Path("/dev/nvidia0").exists() or shutil.which("nvidia-smi") is not None


def suggest_options(command: str) -> tuple[str, ...]:
    """Return the options to propose for `command`, such as `--engine dis` without a GPU."""
    return () if has_gpu() else _CPU_OPTIONS.get(command, ())


def suggest_engine() -> tuple[str, ...]:
    """Return the options to propose for a `pack` that shall compute flow."""
    return suggest_options("flow") or ("--engine", "raft_large")
