"""Checking the arguments of VideoDataset and VideoLoader. Invalid ones raise UsageError."""

import logging

import numpy as np
import torch

from vsodpipe.errors import UsageError, check_whole
from vsodpipe.models.recipe import is_size
from vsodpipe.stream import selection

log = logging.getLogger(__name__)


def check_flag(name: str, value: object) -> None:
    """Check that the argument `name` is True or False."""
    if not isinstance(value, (bool, np.bool_)):
        raise UsageError(f"{name}: expected True or False, got {value!r}.")


def check_clips(frames_per_clip: int | None, step_between_clips: int, frame_step: int) -> None:
    """Check the arguments that choose the frames of a sample."""
    check_whole("frames_per_clip", 1 if frames_per_clip is None else frames_per_clip, 1)
    check_whole("step_between_clips", step_between_clips, 1)
    check_whole("frame_step", frame_step, 1)


def check_output(size: object, transform: object, flow: object, dtype: object) -> None:
    """Check the arguments that decide the shape and type of a sample's tensors."""
    if size is not None and not is_size(size):
        raise UsageError(f"size: expected (height, width) in pixels, got {size!r}.")
    if transform is not None and not callable(transform):
        raise UsageError(f"transform: expected a function, got {transform!r}.")
    if not isinstance(flow, str) or flow not in selection.FLOW_FORMS:
        raise UsageError(f"flow: expected 'picture' or 'vectors', got {flow!r}.")
    if not isinstance(dtype, torch.dtype) or dtype not in (torch.float32, torch.uint8):
        raise UsageError(f"dtype: expected torch.float32 or torch.uint8, got {dtype}.")


def check_flow_images(frame_step: int, compose_flow: bool | None) -> None:
    """Warn that flow images do not fit a clip that skips frames; refuse to compose them."""
    if frame_step == 1:
        return
    if compose_flow:
        raise UsageError("compose_flow: flow images cannot be composed. Use flow='vectors'.")
    if compose_flow is None:
        log.warning(
            f"frame_step={frame_step}: flow images show the motion to the next frame of the video, "
            "not of the clip. flow='vectors' fits the clip; compose_flow=False keeps the images "
            "without this warning."
        )
