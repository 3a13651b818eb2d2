"""The state in which every test starts, whatever the machine, the checkout and earlier tests.

There is one fixture per scope, since pytest resolves each automatic fixture again for every test.
"""

import logging
import os
import signal
import sys
from collections.abc import Iterator
from functools import cache
from importlib.metadata import entry_points

import pytest
import torch
import typer.main
from fsspec.implementations.memory import MemoryFileSystem
from hypothesis import settings

from vsodpipe import models
from vsodpipe.runtime import devices, hints, plugins, torch_threads
from vsodpipe.store.filesystem import StoreFiles
from vsodpipe.stream import video_loader

# The same examples in every run, without a time limit.
# `--hypothesis-profile default` looks for new ones.
settings.register_profile("same", derandomize=True, deadline=None)
settings.load_profile("same")

HAS_GPU = any(map(devices.count_devices, devices.ACCELERATORS))
if not HAS_GPU:  # as in a CPU build of torch; see `pytest_unconfigure` in conftest.py
    sys.modules.setdefault("triton", None)


@pytest.fixture(scope="session", autouse=True)
def isolated_process(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep tests apart from the user's files, and from the cores and speed of the machine."""
    _use_one_thread()
    _unlist_torch_loggers()
    # Child processes handle Ctrl-C, even if the tests run as a background job of a shell.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path_factory.mktemp("working"))  # a checkout has manifests and datasets
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        patch.setattr(video_loader, "HINT_SECONDS", float("inf"))  # no transform counts as slow
        _cache_lookups(patch)
        if not HAS_GPU:  # each seed would wait for a GPU, with a formatted traceback
            patch.setattr(torch.cuda, "manual_seed_all", lambda seed: None)
            patch.setattr(torch.xpu, "manual_seed_all", lambda seed: None)
        yield


@pytest.fixture(scope="module", autouse=True)
def isolated_module() -> Iterator[None]:
    """Remove networks that the tests of a file registered."""
    before = dict(models._registered)
    yield
    models._registered.clear()
    models._registered.update(before)


@pytest.fixture(autouse=True)
def isolated_test(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    """Give a test the same random numbers and device in every run, and remove its `memory://`."""
    torch.manual_seed(0)
    # `--device auto` is the test's `device`, or else the CPU, whose results repeat exactly.
    device = request.getfixturevalue("device") if "device" in request.fixturenames else "cpu"
    monkeypatch.setattr(devices, "find_best_device", lambda: device)
    monkeypatch.setattr(hints, "has_gpu", lambda: True)  # proposes the same everywhere
    # Only users' programs may read a store through its file system, which encodes each frame.
    monkeypatch.setattr(
        StoreFiles, "cat_file", lambda _, path, *a, **k: pytest.fail(f"{path} is read as a file")
    )
    yield
    MemoryFileSystem.store.clear()
    MemoryFileSystem.pseudo_dirs[:] = [""]


def _use_one_thread() -> None:
    """Tiny tensors gain nothing from threads and lose much when tests share the cores."""
    torch.set_num_threads(1)
    torch_threads._THREADS = 1  # the number that training and prediction use for larger steps
    os.environ["OMP_NUM_THREADS"] = "1"  # for child processes of tests


def _unlist_torch_loggers() -> None:
    """Spare pytest a search through hundreds of loggers, six times per test. They still log."""
    loggers = logging.root.manager.loggerDict
    for name in [name for name in loggers if name.startswith("torch.")]:
        del loggers[name]


def _cache_lookups(patch: pytest.MonkeyPatch) -> None:
    """Build the commands once, and list plug-ins and networks once for each search path."""
    patch.setattr(typer.main, "get_command", cache(typer.main.get_command))
    read_once = cache(lambda group, *folders: entry_points(group=group))
    patch.setattr(plugins, "entry_points", lambda group: read_once(group, *sys.path))
    list_files = models.list_built_in
    list_once = cache(lambda *folders: list_files())
    patch.setattr(models, "list_built_in", lambda: list_once(*models.networks.__path__))
