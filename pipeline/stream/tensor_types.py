"""The released import path of `vsodpipe.Flow`, which pickled tensors name too."""

from vsodpipe.stream.transforms.tensor_types import AuxiliaryImage, Flow

__all__ = ["AuxiliaryImage", "Flow"]
