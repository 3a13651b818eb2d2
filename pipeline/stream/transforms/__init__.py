"""Augment and transform samples. Read `runner.py` first, which applies a user's transform.

clip_tensors, augmentation      resizing, normalisation and the augmentation of recipes
typed_call, *_types, state      let torchvision's v2 transforms handle flow, masks and depth
special_cases                   MixUp and CutMix, and random crops of flow without frames
kernels                         the pixel operations, in OpenCV
probe*, value_check, isolation  raise if a transform misaligns or destroys masks or flow
random_state                    seed every random generator that a transform uses
"""

from vsodpipe.stream.transforms.clip_tensors import ClipTensors, resize, to_float

__all__ = ["ClipTensors", "resize", "to_float"]
