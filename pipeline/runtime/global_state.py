"""Protecting a program that calls vsodpipe from what our own code does to the process.

Never use these blocks around a caller's iterator, reader or engine, whose effects have to stay.
"""

import gc
import os
import random
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from importlib.machinery import ModuleSpec
from types import ModuleType


@contextmanager
def keep_global_state() -> Iterator[None]:
    """Restore generators, thread counts and the current GPU after the block, also if it fails.

    It does not import torch, which takes seconds. If the block does, torch is left as after an
    import.
    """
    import cv2  # too slow for --help
    import numpy as np

    with ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        stack.callback(np.random.set_state, np.random.get_state(legacy=False))
        stack.callback(_restore_opencv_threads, cv2.getNumThreads())
        if "torch" in sys.modules:
            stack.enter_context(_keep_torch_state())
        else:
            stack.callback(_reset_torch)
        yield


@contextmanager
def hide_main_script() -> Iterator[None]:
    """Keep worker processes from running the caller's script again, which they do not need.

    So a script works without `if __name__ == "__main__"`: multiprocessing imports no main module
    of that name.
    """
    script = sys.modules["__main__"]
    spec = getattr(script, "__spec__", None)
    script.__spec__ = ModuleSpec("__main__", None)
    try:
        yield
    finally:
        script.__spec__ = spec


@contextmanager
def keep_variables(names: Iterable[str]) -> Iterator[None]:
    """Restore these environment variables after the block."""
    values = {name: os.environ.get(name) for name in names}
    try:
        yield
    finally:
        for name, value in values.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value


@contextmanager
def pause_garbage_collection() -> Iterator[None]:
    """Keep the garbage collector from running during the block."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _restore_opencv_threads(count: int) -> None:
    import cv2

    if cv2.getNumThreads() != count:  # setting it would also turn on threads that are off
        cv2.setNumThreads(count)


@contextmanager
def _keep_torch_state() -> Iterator[None]:
    import torch

    with ExitStack() as stack:
        stack.callback(torch.set_num_threads, torch.get_num_threads())
        stack.callback(torch.set_rng_state, torch.get_rng_state())
        for gpus in (torch.cuda, torch.xpu):
            if gpus.is_initialized():
                stack.callback(_restore_current_gpu, gpus, gpus.current_device())
                stack.callback(gpus.set_rng_state_all, gpus.get_rng_state_all())
            else:
                # Reading their state would initialise the GPUs, after which no fork can use them.
                # They have not drawn a number yet, so a seed is all of their state.
                stack.callback(gpus.manual_seed_all, torch.initial_seed())
        if torch.backends.mps.is_available():
            stack.callback(torch.mps.set_rng_state, torch.mps.get_rng_state())
        yield


def _restore_current_gpu(gpus: ModuleType, index: int) -> None:
    if gpus.current_device() != index:  # setting it would also create a context there
        gpus.set_device(index)


def _reset_torch() -> None:
    """Give torch a random seed and all its threads, if it is imported."""
    if "torch" in sys.modules:
        import torch

        from vsodpipe.runtime import torch_threads

        torch.seed()
        torch_threads.use_threads(torch_threads.ONE_THREAD_PIXELS)
