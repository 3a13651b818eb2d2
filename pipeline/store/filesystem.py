"""A store as a read-only file system of PNG files, so that a manifest can have it as its root.

    vsodpipe-store://FINGERPRINT@QUOTED_URL/VIDEO/KIND/FRAME.png

KIND is as in a manifest, such as img, gt or flow; floats are a TIFF file under such a name. This
serves programs that read `Source.path(frame.img)` of any manifest. Commands read the pixels
directly, through `resolve.dataset.Dataset`.
"""

import io
from typing import Any
from urllib.parse import unquote

import cv2
import numpy as np
from fsspec import AbstractFileSystem
from numpy.typing import NDArray

from vsodpipe import arrays
from vsodpipe.datasets import array_files
from vsodpipe.errors import DataError
from vsodpipe.io.remote import STORE_SCHEME
from vsodpipe.store import view


class StoreFiles(AbstractFileSystem):
    """The frames of stores as PNG files."""

    protocol = STORE_SCHEME

    def cat_file(
        self, path: str, start: int | None = None, end: int | None = None, **_: Any
    ) -> bytes:
        """Return a frame as PNG. Raises FileNotFoundError if the store does not have it."""
        array, pixels = _read_frame(path.removeprefix(f"{STORE_SCHEME}://"))
        if pixels.dtype.kind == "f":
            return array_files.encode_array(array, pixels)[1][start:end]
        if array.role.name == "mask":
            pixels = pixels * np.uint8(255)
        bgr = pixels[..., ::-1] if pixels.ndim == 3 else pixels
        data = cv2.imencode(".png", bgr, [cv2.IMWRITE_PNG_COMPRESSION, 0])[1]
        return data.tobytes()[start:end]

    def info(self, path: str, **_: Any) -> dict[str, Any]:
        """Return name, size and type of a frame's file."""
        return {"name": path, "size": len(self.cat_file(path)), "type": "file"}

    def _open(self, path: str, mode: str = "rb", **_: Any) -> io.BytesIO:
        if mode != "rb":
            raise PermissionError("a store is read-only")
        return io.BytesIO(self.cat_file(path))


def _read_frame(path: str) -> tuple[arrays.Array, NDArray[Any]]:
    root, _, relative = path.partition("/")
    fingerprint, _, url = root.partition("@")
    store = view.open_shared(unquote(url), fingerprint)
    try:
        video, frame, name = view.locate_listed(store, relative)
    except DataError as error:
        raise FileNotFoundError(path) from error
    return arrays.get_array(name), store.read(video, frame, name)
