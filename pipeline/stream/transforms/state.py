"""Pass settings to, and observations from, the flow kernels during one call of a transform.

torchvision calls the kernels of `tensor_types.py` without any argument of ours, so they read a
context variable. `runner.py` provides the settings, and afterwards warns of what the kernels have
noted.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from torch import Tensor


@dataclass
class TransformState:
    """The dataset's settings for flow, and what the kernels have done to flow so far."""

    turn_colours: bool
    """Whether flips and rotations adapt the colours of flow images, and `Tensor.flip` all flow."""
    normalize: bool = False
    """Whether `Normalize` applies to flow images."""
    attributes: Mapping[str, Any] = field(default_factory=dict)
    """The attributes of the sample. After the call, they are as the transform has returned them."""

    # The kernels set the following fields.
    kept_colours: bool = False
    """Whether a flow image was flipped or rotated without a change of its colours."""
    kept_range: bool = False
    """Whether `Normalize` has left a flow image as it was."""
    is_distorted: bool = False
    """Whether a flow image was sheared or warped, which its colours cannot follow."""
    has_guessed_white: bool = False
    """Whether a flow image of an unknown range was padded."""
    mean_and_std: tuple[Tensor, Tensor] | None = None
    """What flow images have been normalised with so far, (3, 1, 1) each."""


current_state: ContextVar[TransformState | None] = ContextVar("transform_state", default=None)


@contextmanager
def use_state(state: TransformState) -> Iterator[TransformState]:
    """Make `state` the current one during the block."""
    token = current_state.set(state)
    try:
        yield state
    finally:
        current_state.reset(token)
