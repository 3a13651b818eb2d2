"""Reading `.npy` and `.npz` files, and never the pickles in them."""

import io
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray


def load_array(source: Path | bytes, *, is_mapped: bool = False) -> NDArray[Any]:
    """Return the array in a `.npy` file, or in its bytes; if it `is_mapped`, as a memory map.

    Raises OSError, ValueError or EOFError.
    """
    file = io.BytesIO(source) if isinstance(source, bytes) else source
    array = np.load(file, mmap_mode="r" if is_mapped else None, allow_pickle=False)
    if not isinstance(array, np.ndarray):
        array.close()
        raise ValueError("expected one array, got a .npz archive")
    return array


def load_arrays(file: Path) -> dict[str, NDArray[Any]]:
    """Return the arrays in a `.npz` file by name; that of a `.npy` file has an empty name.

    Raises OSError, ValueError, EOFError or BadZipFile.
    """
    with open(file, "rb") as stream:
        is_archive = stream.read(2) == b"PK"
    if not is_archive:
        return {"": load_array(file)}
    with zipfile.ZipFile(file) as archive:
        names = archive.namelist()
        return {name.removesuffix(".npy"): load_array(archive.read(name)) for name in names}
