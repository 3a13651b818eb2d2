"""Changing samples: the augmentation of recipes, the transforms of users, and their kernels."""

from vsodpipe.stream.transforms.clip_tensors import ClipTensors, resize, to_float

__all__ = ["ClipTensors", "resize", "to_float"]
