"""The path under which earlier versions have pickled `vsodpipe.Flow` and `AuxiliaryImage`."""

from vsodpipe.stream.transforms.tensor_types import AuxiliaryImage, Flow

__all__ = ["AuxiliaryImage", "Flow"]
