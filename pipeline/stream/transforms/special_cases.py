"""The v2 transforms that need other values from a sample than the rest do.

Most transforms find a kernel by the type of each tensor. Those listed here test for torchvision's
own types instead, or look for the labels by identity. No one set of types suits all of them, so a
sample asks which transform is flattening it, with `find_calling_transform`.
"""

import inspect
from collections.abc import Sequence
from functools import cache
from typing import Any

import torch
import torchvision
from torch.utils._pytree import register_pytree_node
from torchvision import tv_tensors
from torchvision.transforms import v2

from vsodpipe.errors import VsodpipeError
from vsodpipe.stream.transforms.tensor_types import AuxiliaryImage

MIXING = (v2.MixUp, v2.CutMix)
"""They blend the samples of a batch, but only tensors of the types `Image` and `Video`."""
FINDING_LABELS = (
    *MIXING,
    v2.SanitizeBoundingBoxes,
    getattr(v2, "SanitizeKeyPoints", v2.SanitizeBoundingBoxes),  # older releases lack it
)
"""They take the labels from the sample, and look for that very object among its values."""
_ASKING_FOR_SIZE = (
    v2.ElasticTransform,
    v2.RandomAffine,
    v2.RandomCrop,
    v2.RandomPerspective,
    v2.RandomResizedCrop,
    v2.RandomShortestSize,
    v2.RandomZoomOut,
    v2.ScaleJitter,
)
"""They sample their parameters for the size of the frames or masks, and overlook flow."""


def find_calling_transform() -> object:
    """Return the innermost v2 transform that is running; None if there is none.

    torch passes nothing but the container to the function that flattens it.
    """
    frame = inspect.currentframe()
    while frame is not None:
        if str(frame.f_globals.get("__name__")).startswith(v2.__name__):
            return frame.f_locals.get("self")
        frame = frame.f_back
    return None


class _Witness:
    """An empty container that notes which transform has flattened it."""

    transform: object = None

    def flatten(self) -> tuple[list[Any], None]:
        self.transform = find_calling_transform()
        return [], None


register_pytree_node(_Witness, _Witness.flatten, lambda values, context: _Witness())


@cache
def check_containers() -> None:
    """Raise VsodpipeError unless v2 transforms look into our containers, and can be recognised.

    Both rest on private interfaces. Without them, a transform would skip flow and masks.
    """
    transform = v2.Identity()
    witness = _Witness()
    transform(witness)
    if witness.transform is not transform:
        raise VsodpipeError(
            f"torchvision {torchvision.__version__}: its transforms would not move flow and masks "
            "with their frames. Upgrade vsodpipe, or install an earlier torchvision."
        )


def add_size_reference(values: Sequence[Any], transform: object) -> list[Any]:
    """Return the typed values of a sample, and an empty mask if `transform` would find no size."""
    sized_types = (tv_tensors.Image, tv_tensors.Video, tv_tensors.Mask)
    has_size = any(isinstance(value, sized_types) for value in values)
    images = [value for value in values if isinstance(value, AuxiliaryImage)]
    if has_size or not images or not isinstance(transform, _ASKING_FOR_SIZE):
        return list(values)
    return [*values, tv_tensors.Mask(torch.empty(0, *images[0].shape[-2:], dtype=torch.uint8))]
