"""What a Python call must leave alone in the process of its caller."""

import gc
import logging
import os
import random
import signal
import sys

import av
import cv2
import numpy as np
import torch

_VARIABLES = ("OMP", "MKL", "OPENBLAS", "MALLOC", "PYTHON", "PYTORCH", "CUDA", "VSODPIPE", "PATH")
"""Libraries set other variables when they are first imported."""


class RandomPosition:
    """Equals an earlier position unless `random` was seeded or rewound. Dask draws from it."""

    def __init__(self):
        self.state = random.getstate()

    def draw_numbers(self, count):
        generator = random.Random()
        generator.setstate(self.state)
        return [generator.getrandbits(32) for _ in range(count)]

    def __eq__(self, earlier):
        return set(self.draw_numbers(2)) <= set(earlier.draw_numbers(10_000))


def read_process_state():
    """Return the state, to be compared as `later == earlier`."""
    gc.collect()  # a loader that another test has abandoned restores its threads
    _, words, position, *_ = np.random.get_state()
    cudnn = torch.backends.cudnn
    loggers = [logging.getLogger(name) for name in (None, "vsodpipe")]
    return {
        "random": RandomPosition(),
        "numpy": (hash(words.tobytes()), position),
        "torch": hash(torch.get_rng_state().numpy().tobytes()),
        "seed": torch.initial_seed(),
        "threads": (torch.get_num_threads(), cv2.getNumThreads()),
        "modes": (torch.is_grad_enabled(), torch.is_inference_mode_enabled()),
        "precision": (torch.is_autocast_enabled("cpu"), torch.get_default_dtype()),
        "cudnn": (cudnn.benchmark, cudnn.deterministic),
        "deterministic": torch.are_deterministic_algorithms_enabled(),
        "logging": [(logger.level, list(logger.handlers)) for logger in loggers],
        "ffmpeg": av.logging.get_level(),
        "signals": [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)],
        "main": (sys.modules["__main__"], getattr(sys.modules["__main__"], "__spec__", None)),
        "environment": {k: v for k, v in os.environ.items() if k.startswith(_VARIABLES)},
        "folder": os.getcwd(),
    }
