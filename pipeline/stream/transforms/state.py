"""Pass settings to, and observations from, the flow kernels during one call of a transform.

torchvision calls the kernels of `tensor_types.py` without any argument of ours, so they read a
context variable. `runner.py` provides the settings, and afterwards warns of what the kernels have
noted.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from torch import Tensor


class FlowColours(Enum):
    """What a flip or rotation does to the colours of flow images.

    In a batch of several datasets, the latest of their rules in this list applies.
    """

    TURN = "turn"
    KEEP = "keep"
    OTHER_WHEEL = "other wheel"
    """It raises, as supplied images do not follow the standard colour wheel."""
    UNKNOWN_WHEEL = "unknown wheel"
    """It raises, as no frames show whether supplied images follow that wheel."""

    def explain_refusal(self, remedy: str | None = None) -> str:
        """Return why the colours cannot be turned. The default `remedy` is for a VideoDataset."""
        keep_colours = "To keep the colours, pass VideoDataset(turn_flow=False)."
        if self is FlowColours.OTHER_WHEEL:
            return (
                "the supplied flow images do not show the motion in the standard colour wheel, as "
                "with HSV or with red and blue swapped, so a flip or rotation cannot adapt them. "
                f"{remedy or keep_colours}"
            )
        return (
            "the frames show no motion that tells whether the supplied flow images follow the "
            "standard colour wheel, so a flip or rotation cannot adapt them. "
            f"{remedy or f'{keep_colours} If they do follow it, pass turn_flow=True.'}"
        )


@dataclass
class TransformState:
    """The dataset's settings for flow, and what the kernels have done to flow so far."""

    colours: FlowColours = FlowColours.TURN
    """Unless it is KEEP, `Tensor.flip` adapts flow images too."""
    normalize: bool = False
    """Whether `Normalize` applies to flow images."""
    attributes: Mapping[str, Any] = field(default_factory=dict)
    """The attributes of the sample. After the call, they are as the transform has returned them."""
    colour_remedy: str | None = None
    """How to keep the colours, if not by an argument of VideoDataset."""
    flips_vectors: bool = False
    """Whether `Tensor.flip` adapts vectors, which many transforms negate themselves."""

    # The kernels set the following fields.
    is_distorted: bool = False
    """Whether a flow image was sheared or warped, which its colours cannot follow."""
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
