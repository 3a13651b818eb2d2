"""Reading frames, masks, flow and maps from their files, at the size of the store.

`plan_file_rows` creates the reader, which then runs on a worker. It yields one row for each frame:
a dict from array name to pixels; see `pack.writer.rows`.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial, reduce
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import SOFT_MASKS, get_array
from vsodpipe.datasets import array_files, given_flow
from vsodpipe.datasets.masks import mask_decoding, objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.flows import Image
from vsodpipe.flows.foreign import foreign_size, sparse_flow
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.manifest.schema import REWRITE
from vsodpipe.pack.writer.rows import (
    Cell,
    LazyRow,
    ReadContext,
    Row,
    RowReader,
    make_flow_cells,
    resize_frame,
)
from vsodpipe.provenance.records.scanned import compress, decompress
from vsodpipe.provenance.source_checksums import FrameFile, VectorFiles, compute_source_crc
from vsodpipe.store import shards
from vsodpipe.store.settings import Size


@dataclass(frozen=True, slots=True)
class FileRows(RowReader):
    """Reads arrays that have a file for each frame, or a folder of raw flow for the video."""

    files: str
    """[frame names, array -> the `FrameFile` of each frame], compressed to keep tasks small."""
    native_size: Size
    """The size that all files must have, before resizing."""
    encoding: MaskEncoding
    """How masks are read."""
    given_arrays: tuple[str, ...] = ()
    """The arrays whose files are flow of another program, in any format and size."""

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        names, files = decompress(self.files)
        vectors = VectorFiles(files.get("flow", ()))
        for number, name in enumerate(names):
            frame_files = {array: urls[number] for array, urls in files.items() if urls[number]}
            yield partial(self._read_row, name, frame_files, vectors, context, size)

    def _read_row(
        self,
        name: str,
        files: Mapping[str, Any],
        vectors: VectorFiles,
        context: ReadContext,
        size: Size,
    ) -> Row:
        """Read all arrays of the frame `name`.

        `files` maps each array to its file; or, for an array that is derived from masks, to a dict
        from mask file to object ID.
        """
        row: Row = {}
        joined_objects = None
        for array, file in files.items():
            if array in self.given_arrays:
                if array not in row:  # one file may give both the vectors and their image
                    arrays = [other for other in self.given_arrays if files.get(other) == file]
                    row |= self._read_given_flow(file, arrays, size)
            elif array == "flow":
                flow, crc = vectors.read_flow(file, name)
                remedy = "Run vsodpipe flow with --force."
                images.check_size(
                    file, flow.shape[:2], self.native_size, "flow like its frame", remedy
                )
                row |= make_flow_cells(flow, [array], size, crc)
            elif array == "gt":
                row |= self._read_mask(file, size)
            elif isinstance(file, str):
                may_copy = context.settings.choose_codec(array) == "jpeg"
                row[array] = self._read_image(file, array, size, may_copy)
            else:  # `object_ids` and `ignore` both follow from the masks, which are decoded once
                joined_objects = joined_objects or objects.join_objects(file, self.encoding)
                values = resize_frame(getattr(joined_objects, array), size, is_discrete=True)
                row[array] = Cell(values, compute_source_crc(array, list(file), name, vectors))
        return row

    def _read_given_flow(self, file: str, arrays: Sequence[str], size: Size) -> Row:
        data = read_bytes(file)
        crc = shards.crc32c(data)
        if arrays != ["flow_picture"] or given_flow.detect_format(Path(file)):
            flow, known = sparse_flow.read_fitted_flow(Path(file), self.native_size)
            return make_flow_cells(flow, arrays, size, crc, known)
        image = foreign_size.fit_flow(Path(file), images.decode_image(file, data), self.native_size)
        return {"flow_picture": Cell(resize_frame(image, size), crc)}

    def _read_mask(self, files: str | Sequence[str], size: Size) -> Row:
        """Return the binary mask `gt` of a frame, and also its grey levels if it has any.

        Several `files`, one for each object, are merged by their maximum.
        """
        object_masks = []
        crcs = []
        for file in [files] if isinstance(files, str) else files:
            data = read_bytes(file)
            object_mask = mask_decoding.pixels_to_levels(
                mask_decoding.decode_pixels(file, data), self.encoding
            )
            self._check_size(file, object_mask)
            object_masks.append(resize_frame(object_mask, size, is_discrete=True))
            crcs.append(shards.crc32c(data))
        levels = reduce(np.maximum, object_masks)
        mask = (levels > mask_decoding.THRESHOLD).view(np.uint8)
        crc = crcs[0] if isinstance(files, str) else shards.crc32c(np.array(crcs, "<u4"))
        row = {"gt": Cell(mask, crc)}
        if not np.array_equal(levels, mask * np.uint8(255)):
            row[SOFT_MASKS] = Cell(levels)
        return row

    def _read_image(self, file: str, array: str, size: Size, may_copy: bool) -> Cell:
        """Return an image or map at `size`.

        With `may_copy`, a JPEG file that has this size already is returned as bytes, and so is not
        encoded a second time.
        """
        data = read_bytes(file)
        crc = shards.crc32c(data)
        if may_copy and size == self.native_size and is_copyable_jpeg(data, size):
            images.check_jpeg(file, data)
            return Cell(data, crc)
        array_files.check_storable(get_array(array), file, data)
        image = array_files.decode_array(get_array(array), file, data, self.encoding)
        self._check_size(file, image)
        return Cell(resize_frame(image, size, get_array(array).role.is_discrete), crc)

    def _check_size(self, file: str, image: NDArray[Any]) -> None:
        remedy = f"Give all files of the video one size. {REWRITE}"
        images.check_size(file, image.shape[:2], self.native_size, "as in the manifest", remedy)


def plan_file_rows(
    names: Sequence[str],
    files: Mapping[str, Sequence[FrameFile]],
    native: Size,
    encoding: MaskEncoding,
    given_arrays: tuple[str, ...] = (),
) -> FileRows:
    """Return a reader for consecutive frames, by whose `names` flow vectors are looked up."""
    return FileRows(compress([names, files]), native, encoding, given_arrays)


def is_copyable_jpeg(data: bytes, size: Size) -> bool:
    """Return whether a store of frames of `size` can hold the file `data` without re-encoding."""
    height, width = size
    fits_chunk = shards.is_plausible_length(len(data), "jpeg", 3 * height * width)
    return fits_chunk and images.jpeg_size(data) == size
