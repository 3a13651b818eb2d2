"""The zarr codec `imagecodecs_jpeg`: one JPEG per chunk.

It lets zarr itself read our stores, through this package's entry point `zarr.codecs`. Our own
reader does not use it.
"""

from dataclasses import dataclass
from typing import Any, Self

import numpy as np
from zarr.abc.codec import ArrayBytesCodec
from zarr.core.array_spec import ArraySpec
from zarr.core.buffer import Buffer, NDBuffer

from vsodpipe.store import shards

JPEG = "imagecodecs_jpeg"


@dataclass(frozen=True)
class JpegCodec(ArrayBytesCodec):
    """JPEG codec for uint8 RGB frames, (1, H, W, 3)."""

    level: int = shards.JPEG_SETTINGS["jpeg"][0]
    is_fixed_size = False

    @classmethod
    def from_dict(cls, data: dict[str, Any]) -> Self:
        return cls(**data.get("configuration", {}))

    def to_dict(self) -> dict[str, Any]:
        return {"name": JPEG, "configuration": {"level": self.level}}

    def compute_encoded_size(self, input_byte_length: int, chunk_spec: ArraySpec) -> int:
        """Raise NotImplementedError: the size depends on the image."""
        raise NotImplementedError

    async def _decode_single(self, chunk: Buffer, spec: ArraySpec) -> NDBuffer:
        out = np.empty(spec.shape, np.uint8)
        shards.decode_into(chunk.to_bytes(), "jpeg", out[0])
        return spec.prototype.nd_buffer.from_numpy_array(out)

    async def _encode_single(self, chunk: NDBuffer, spec: ArraySpec) -> Buffer:
        codec = next(
            (c for c, (level, _) in shards.JPEG_SETTINGS.items() if level == self.level), None
        )
        if codec is None:
            raise ValueError(f"imagecodecs_jpeg: level {self.level} is read-only")
        data = shards.encode(np.asarray(chunk.as_numpy_array())[0], codec)
        return spec.prototype.buffer.from_bytes(data)
