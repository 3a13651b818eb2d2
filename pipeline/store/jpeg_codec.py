"""The zarr codec `imagecodecs_jpeg`: one JPEG per chunk.

It lets zarr itself read our stores, through this package's entry point `zarr.codecs`. Our own
reader does not use it. The name belongs to the package imagecodecs, so the arrays of others have it
too: where imagecodecs is installed, the entry point is its codec, which writes only their arrays.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from importlib import import_module
from typing import TYPE_CHECKING, Any, Self

import numpy as np
import simplejpeg
from zarr.abc.buffer import Buffer, NDBuffer
from zarr.abc.codec import ArrayBytesCodec

from vsodpipe.store import shards

if TYPE_CHECKING:
    from zarr.core.array_spec import ArraySpec

JPEG = "imagecodecs_jpeg"

_ENCODER_OPTIONS = ("subsampling", "optimize", "smoothing", "iccprofile")
"""Options of imagecodecs that make no difference to decoding."""
_REMEDY = "Install the package that defines this codec: pip install imagecodecs"


@dataclass(frozen=True)
class JpegCodec(ArrayBytesCodec):
    """Reads chunks that are a grey or RGB JPEG of 8 bits. It writes none."""

    level: int | None = shards.JPEG_SETTINGS["jpeg"][0]
    other_options: tuple[tuple[str, Any], ...] = ()
    """The rest of an array's configuration."""
    is_fixed_size = False

    @classmethod
    def from_dict(cls, data: Mapping[str, Any]) -> Self:
        options = dict(data.get("configuration", {}))
        return cls(options.pop("level", None), tuple(options.items()))

    def to_dict(self) -> dict[str, Any]:
        level = {} if self.level is None else {"level": self.level}
        return {"name": JPEG, "configuration": level | dict(self.other_options)}

    def compute_encoded_size(self, input_byte_length: int, chunk_spec: ArraySpec) -> int:
        """Raise NotImplementedError: the size depends on the image."""
        raise NotImplementedError

    async def _decode_single(self, chunk: Buffer, spec: ArraySpec) -> NDBuffer:
        for name, value in self.other_options:
            if name not in _ENCODER_OPTIONS and value is not None:
                raise ValueError(f"{JPEG}: the option {name} is not supported. {_REMEDY}")
        data = chunk.to_bytes()
        height, width, colour_space, _ = simplejpeg.decode_jpeg_header(data)
        channels = 1 if colour_space == "Gray" else 3
        is_uint8 = spec.dtype.to_native_dtype() == np.uint8
        if not is_uint8 or height * width * channels != np.prod(spec.shape):
            raise ValueError(
                f"{JPEG}: a {colour_space} image of {width}x{height} does not fill a chunk of "
                f"{spec.dtype.to_native_dtype()} {spec.shape}. {_REMEDY}"
            )
        image = simplejpeg.decode_jpeg(data, "GRAY" if channels == 1 else "RGB")
        return spec.prototype.nd_buffer.from_numpy_array(image.reshape(spec.shape))

    async def _encode_single(self, chunk: NDBuffer, spec: ArraySpec) -> Buffer:
        raise ValueError(f"{JPEG}: {shards.READ_ONLY} Is this array your own? {_REMEDY}")


class _StoreGuard:
    """Keeps the codec of imagecodecs from encoding the frames of a store again.

    A codec sees no path or attribute, so it knows our arrays by their unusual fill value.
    """

    def _encode_sync(self, chunk: NDBuffer, spec: ArraySpec) -> Any:
        if spec.fill_value == shards.UNUSED_FILL_VALUE:
            raise ValueError(f"{JPEG}: {shards.READ_ONLY}")
        return super()._encode_sync(chunk, spec)  # type: ignore[misc]


def choose_codec_class() -> type[ArrayBytesCodec]:
    """Return the JPEG codec of imagecodecs if that is installed and has one, else ours."""
    try:
        codec: type[ArrayBytesCodec] = import_module("imagecodecs.zarr").Jpeg
    except ImportError, AttributeError:
        return JpegCodec
    # pickle finds the class by this name
    return type("REGISTERED_CODEC", (_StoreGuard, codec), {"__module__": __name__})


REGISTERED_CODEC = choose_codec_class()
"""What the entry point gives to zarr."""
