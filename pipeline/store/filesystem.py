"""A store as a read-only file system of PNG files, so that a manifest can have it as its root.

    vsodpipe-store://FINGERPRINT@QUOTED_URL/VIDEO/KIND/FRAME.png

KIND is as in a manifest, such as img, gt or flow; floats are a TIFF file under such a name. With
this, every command that reads the files of a manifest reads a store too. Training opens the store
directly instead.
"""

import io
from functools import lru_cache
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
from vsodpipe.store.reader import Store


@lru_cache(maxsize=8)
def open_store(url: str, fingerprint: str) -> Store:
    """Open the store of a manifest. Raises DataError if it has changed since that was written."""
    store = Store(url)
    check_fingerprint(store, fingerprint)
    return store


def check_fingerprint(store: Store, fingerprint: str) -> None:
    """Raise DataError unless `store` is the one that a manifest was written for."""
    if store.fingerprint != fingerprint:
        raise DataError(
            f"{store.url}: has changed since its manifest was written. Write that again, with the "
            "same vsodpipe manifest or vsodpipe pack command."
        )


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


@lru_cache(maxsize=8)
def _number_videos(store: Store) -> dict[str, int]:
    return {name: number for number, name in enumerate(store.videos)}


@lru_cache(maxsize=8)
def _number_frames(store: Store, video: int) -> dict[str, int]:
    return {name: number for number, name in enumerate(store.frames(video))}


def _read_frame(path: str) -> tuple[arrays.Array, NDArray[Any]]:
    try:
        root, video_name, kind, file = path.split("/")
        fingerprint, _, url = root.partition("@")
        store = open_store(unquote(url), fingerprint)
        video = _number_videos(store)[video_name]
        frame = _number_frames(store, video)[file.removesuffix(".png")]
        array = arrays.get_file_array(kind)
    except (ValueError, KeyError) as error:
        raise FileNotFoundError(path) from error
    return array, store.read(video, frame, array.name)
