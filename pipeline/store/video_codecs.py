"""The zarr codecs of the compression `video`.

They let zarr itself read such stores, through this package's entry point `zarr.codecs`. Our own
reader does not use them. They refuse to write.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

import numpy as np
from zarr.abc.buffer import Buffer, NDBuffer
from zarr.abc.codec import ArrayBytesCodec
from zarr.registry import register_codec

from vsodpipe.store import bounded_flow, h264, shards

if TYPE_CHECKING:
    from zarr.core.array_spec import ArraySpec

H264 = "vsodpipe.h264"
BOUNDED_FLOW = "vsodpipe.bounded_flow"


@dataclass(frozen=True)
class H264Codec(ArrayBytesCodec):
    """Codec for uint8 RGB frames, (1, H, W, 3): each is the last frame of an H.264 stream."""

    is_fixed_size = False

    @classmethod
    def from_dict(cls, data: dict[str, Any]) -> Self:
        return cls()

    def to_dict(self) -> dict[str, Any]:
        return {"name": H264, "configuration": {}}

    def compute_encoded_size(self, input_byte_length: int, chunk_spec: ArraySpec) -> int:
        """Raise NotImplementedError: the size depends on the images."""
        raise NotImplementedError

    async def _decode_single(self, chunk: Buffer, spec: ArraySpec) -> NDBuffer:
        out = np.empty(spec.shape, np.uint8)
        h264.decode_image(chunk.to_bytes(), out[0])
        return spec.prototype.nd_buffer.from_numpy_array(out)

    async def _encode_single(self, chunk: NDBuffer, spec: ArraySpec) -> Buffer:
        raise ValueError(f"{H264}: {shards.READ_ONLY}")


@dataclass(frozen=True)
class BoundedFlowCodec(ArrayBytesCodec):
    """Codec for int16 flow in 1/64 px, (1, 2, H, W), that is at most `max_error` px off."""

    max_error: float = bounded_flow.DEFAULT_ERROR
    is_fixed_size = False

    @classmethod
    def from_dict(cls, data: dict[str, Any]) -> Self:
        return cls(**data.get("configuration", {}))

    def to_dict(self) -> dict[str, Any]:
        return {"name": BOUNDED_FLOW, "configuration": {"max_error": self.max_error}}

    def compute_encoded_size(self, input_byte_length: int, chunk_spec: ArraySpec) -> int:
        """Raise NotImplementedError: the size depends on the flow."""
        raise NotImplementedError

    async def _decode_single(self, chunk: Buffer, spec: ArraySpec) -> NDBuffer:
        out = np.empty(spec.shape, np.int16)
        bounded_flow.decode_flow(chunk.to_bytes(), out[0])
        return spec.prototype.nd_buffer.from_numpy_array(out)

    async def _encode_single(self, chunk: NDBuffer, spec: ArraySpec) -> Buffer:
        raise ValueError(f"{BOUNDED_FLOW}: {shards.READ_ONLY}")


# Packing needs them also in an editable installation, whose entry points may be out of date.
register_codec(H264, H264Codec)
register_codec(BOUNDED_FLOW, BoundedFlowCodec)
