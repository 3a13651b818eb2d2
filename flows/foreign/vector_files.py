"""Read flow vectors that other programs wrote: `.flo`, KITTI PNG, `.npy`, `.npz` and `.pfm`."""

import zipfile
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.flows import Flow
from vsodpipe.flows.files import read_flo, read_kitti
from vsodpipe.io import numpy_files
from vsodpipe.io.files import summarise_error

_MAX_NPZ_BYTES = 2**31
"""Maximum size of an unpacked npz file."""
_UNKNOWN_FLOW = 1e9
"""Middlebury marks unknown flow with larger values."""


def read_vectors(file: Path) -> Flow:
    """Return the flow in a file of vectors as float32 (H, W, 2), (u, v) in pixels, 0 where unknown.

    `.flo` holds float32 or float16, `.npy` and `.npz` (H, W, 2) or (2, H, W), and `.pfm` u and v as
    its first two channels. Raises DataError for a file that does not hold flow.
    """
    flow, _valid = read_with_validity(file)
    return flow


def read_with_validity(file: Path) -> tuple[Flow, NDArray[np.bool_]]:
    """Return the flow as `read_vectors` does, and where it is known, bool (H, W)."""
    suffix = file.suffix.lower()
    if suffix == ".png":
        flow, valid = read_kitti(file)
        if not valid.any():
            raise DataError(
                f"{file}: has no valid pixel as KITTI flow, since its third channel is 0. If it "
                "has another encoding, decode it, and pass the flow to vsodpipe.write_store."
            )
        return flow, valid
    if suffix == ".flo":
        flow = read_flo(file, allow_half=True)
    else:
        values = _load_array(file)
        if values.ndim == 4 and len(values) == 1:  # a batch, as flow networks return it
            values = values[0]
        if values.ndim == 3 and values.shape[0] == 2 and values.shape[2] != 2:
            values = values.transpose(1, 2, 0)
        if values.ndim != 3 or values.shape[2] != 2 or values.dtype.kind not in "fi":
            raise DataError(f"{file}: expected flow (H, W, 2), got {values.dtype} {values.shape}.")
        flow = np.ascontiguousarray(values, np.float32)
    is_unknown = ~(np.abs(flow) < _UNKNOWN_FLOW)  # NaN too
    valid = ~(is_unknown[..., 0] | is_unknown[..., 1])
    return (flow if valid.all() else np.where(is_unknown, np.float32(0), flow)), valid


def _load_array(file: Path) -> NDArray[Any]:
    """Return the flow array of a `.pfm`, `.npy` or `.npz` file. Raises DataError if invalid."""
    try:
        if file.suffix.lower() == ".pfm":
            values = cv2.imread(str(file), cv2.IMREAD_UNCHANGED)
            if values is None or values.ndim != 3:
                raise ValueError("expected a PFM image with three channels")
            return values[..., :0:-1]  # OpenCV's order is B, G, R
        if file.suffix.lower() == ".npy":
            return numpy_files.load_array(file, is_mapped=True)
        with zipfile.ZipFile(file) as archive:
            names = archive.namelist()
            size = sum(info.file_size for info in archive.infolist())
        if (len(names) != 1 and "flow.npy" not in names) or size > _MAX_NPZ_BYTES:
            raise ValueError(f"expected one array, or one named flow, got {', '.join(names[:5])}")
        arrays = numpy_files.load_arrays(file)
        return arrays["flow" if len(arrays) > 1 else next(iter(arrays))]
    except (OSError, ValueError, EOFError, zipfile.BadZipFile, cv2.error) as error:
        raise DataError(f"{file}: not an array of flow ({summarise_error(error)}).") from error
