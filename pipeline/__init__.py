"""A data pipeline for video salient object detection, with training, inference and evaluation.

Names are imported when they are first used, so `import vsodpipe` is fast and loads no torch.
"""

from __future__ import annotations

import os
from importlib import import_module

TYPE_CHECKING = False  # as in `typing`, whose import takes longer than all of this file
if TYPE_CHECKING:  # for editors and type checkers; keep it in step with _MODULES
    from typing import Any

    __version__: str
    from vsodpipe import commands as commands
    from vsodpipe.cli.write_store import write_store as write_store
    from vsodpipe.datasets.video_frames import read_frames as read_frames
    from vsodpipe.errors import VsodpipeError as VsodpipeError
    from vsodpipe.flows.estimator import FlowEstimator as FlowEstimator
    from vsodpipe.flows.optical_flow import optical_flow as optical_flow
    from vsodpipe.models import create_model as create_model
    from vsodpipe.predict.outputs.draw import draw as draw
    from vsodpipe.predict.outputs.regions import detections as detections
    from vsodpipe.predict.predictor import Predictor as Predictor
    from vsodpipe.score.memory import Scores as Scores
    from vsodpipe.store.reader import Store as Store
    from vsodpipe.stream.dataset import VideoDataset as VideoDataset
    from vsodpipe.stream.transforms.tensor_types import Flow as Flow
    from vsodpipe.stream.video_loader import VideoLoader as VideoLoader
    from vsodpipe.stream.warping import warp as warp
    from vsodpipe.train.own import fit as fit

# Operations that torch lacks on Apple GPUs run on the CPU, with a warning. Torch reads this when it
# is imported.
os.environ.setdefault("PYTORCH_ENABLE_MPS_FALLBACK", "1")

_MODULES = {
    "VideoDataset": "vsodpipe.stream.dataset",
    "VideoLoader": "vsodpipe.stream.video_loader",
    "write_store": "vsodpipe.cli.write_store",
    "Store": "vsodpipe.store.reader",
    "FlowEstimator": "vsodpipe.flows.estimator",
    "Flow": "vsodpipe.stream.transforms.tensor_types",
    "warp": "vsodpipe.stream.warping",
    "fit": "vsodpipe.train.own",
    "create_model": "vsodpipe.models",
    "Predictor": "vsodpipe.predict.predictor",
    "Scores": "vsodpipe.score.memory",
    "optical_flow": "vsodpipe.flows.optical_flow",
    "read_frames": "vsodpipe.datasets.video_frames",
    "draw": "vsodpipe.predict.outputs.draw",
    "detections": "vsodpipe.predict.outputs.regions",
    "VsodpipeError": "vsodpipe.errors",
}
"""Public name -> the module that defines it, in the order of the reference."""

__all__ = ["__version__", "commands", *_MODULES]


def __getattr__(name: str) -> Any:
    if name == "__version__":
        value = import_module("importlib.metadata").version("vsodpipe")
    elif name == "commands":
        value = import_module("vsodpipe.commands")
    elif name in _MODULES:
        value = getattr(import_module(_MODULES[name]), name)
    else:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
