"""Calls of functions and commands in a process of their own, on real or simulated GPUs.

Each process begins without a CUDA context, and a fault of the runtime ends only that process.
"""

import importlib
import os
import pickle
import sys
from pathlib import Path
from unittest import mock

import pytest
import torch

from gpus import simulate
from helpers.zygote import Zygote
from vsodpipe.cli.main import app

DEVICES = ("cuda:0", "cuda:1")
IS_REAL = torch.cuda.device_count() > 0 and str(simulate.SIMULATION) not in sys.path
"""Whether this process sees a real card."""
GPU = DEVICES[torch.cuda.device_count() != 1]
"""The device of most tests: the second one if there is one, so that they can watch the first."""
needs_two_gpus = pytest.mark.skipif(GPU != DEVICES[1], reason="this machine has only one GPU")
needs_real_gpu = pytest.mark.skipif(not IS_REAL, reason="the simulation has no graphs or Triton")


class Crashed(AssertionError):
    """A process has ended with an error or a signal; the message is what it has printed."""


def start_zygote(folder, environment, simulates=not IS_REAL):
    """Return a zygote with `environment`, and the simulated GPUs if asked; or skip the test."""
    changes = {}
    if simulates:
        if obstacle := simulate.find_obstacle():
            pytest.skip(obstacle)
        added = simulate.make_environment()
        changes = {name: value for name, value in added.items() if os.environ.get(name) != value}
    with mock.patch.dict(os.environ, environment | changes, clear=True):
        return Zygote(folder, imports=("pytest", "timm"))


class Gpus:
    """Starts processes in `folder`. They abort at a context on a simulated GPU that is not `given`.

    `given` lists devices as `--device` does. `settings` are the variables of simulate.py, without
    their prefix.
    """

    def __init__(self, zygote, folder):
        self._zygote = zygote
        self._folder = folder
        self.printed = ""
        """The output and the messages of the last process."""

    def run(self, *words, given, before="", **settings):
        """Run a command of vsodpipe, after the code `before`."""
        zygote = self._zygote.at(self._folder, before)
        self._check(zygote.run(*words, env=_make_variables(given, settings)))

    def call(self, function, *arguments, given, **settings):
        """Return the result of a `function` of this folder, which must not have CUDA tensors."""
        file = self._folder / "call.pickle"
        module = f"gpus.{function.__module__.rpartition('.')[2]}"
        file.write_bytes(pickle.dumps((module, function.__name__, arguments)))
        code = f"from gpus.calls import answer_call; answer_call({str(file)!r})"
        zygote = self._zygote.at(self._folder)
        self._check(zygote.run(code=code, env=_make_variables(given, settings)))
        return pickle.loads(file.read_bytes())

    def _check(self, ended):
        self.printed = ended.out + ended.err
        if ended.code:
            raise Crashed(f"exit code {ended.code}\n{self.printed}")


def _make_variables(given, settings):
    forbidden = ",".join(device[-1] for device in DEVICES if device not in given.split(","))
    settings = {"forbidden": forbidden, **settings}
    return {f"SIMULATED_GPU_{name.upper()}": str(value) for name, value in settings.items()}


def answer_call(file):
    """Replace the call in `file` by its result."""
    if IS_REAL:  # results are compared with those of a CPU
        torch.backends.cudnn.allow_tf32 = False
    module, name, arguments = pickle.loads(Path(file).read_bytes())
    result = getattr(importlib.import_module(module), name)(*arguments)
    Path(file).write_bytes(pickle.dumps(result))


def run_command(*words):
    """Run a command of vsodpipe in this process."""
    assert not app([str(word) for word in words], standalone_mode=False)
