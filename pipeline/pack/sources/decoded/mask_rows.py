"""Readers for two kinds of masks that cannot be decoded from a file alone.

A *cut-out* is a frame whose background is painted in one colour. In a JPEG cut-out that colour is
noisy, so `CutOutRows` compares the cut-out with the original frame. `EmptyRows` gives the empty
masks of `--unlabelled empty`. Both yield a *row* for each frame: a dict from array name to pixels.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.arrays import get_array
from vsodpipe.datasets.masks import cut_outs, objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.flows import Image
from vsodpipe.io import images
from vsodpipe.pack.sources.decoded import decode
from vsodpipe.pack.writer.rows import Cell, LazyRow, ReadContext, Row, RowReader, resize_frame
from vsodpipe.provenance import source_checksums
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.store.settings import Size


class FramesOnDemand(Sequence[Path]):
    """A lazy list of image files, for the stored frames at `positions`.

    Detecting cut-outs needs a few frames as files. Each is decoded into `folder` on first access.
    """

    def __init__(self, video: ScannedVideo, positions: Sequence[int], folder: Path) -> None:
        self._video = video
        self._positions = positions
        self._folder = folder

    def __len__(self) -> int:
        return len(self._positions)

    def __getitem__(self, index: Any) -> Any:
        position = self._positions[index]
        file = self._folder / f"{position}.png"
        if not file.exists():
            reader = decode.plan_decoded_rows(self._video, position, position + 1, ["img"])
            (image,) = reader.decode_frames()
            file.write_bytes(images.encode_png(image))
        return file


@dataclass(frozen=True, slots=True)
class CutOutRows(RowReader):
    """Reads masks from JPEG cut-outs. `arrays` selects among `gt`, `object_ids` and `ignore`."""

    frames: decode.DecodedRows
    masks: Sequence[Mapping[str, int] | None]
    """For each frame: its cut-outs, each with the ID of its object or 0."""
    arrays: tuple[str, ...]
    encoding: MaskEncoding

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield for each frame a function that returns its arrays at `size`.

        Frames are decoded again, as `decoded` serves only one reader.
        """
        for image, files in zip(self.frames.decode_frames(), self.masks, strict=True):
            yield partial(self._read_row, image, files or {}, size)

    def _read_row(self, image: Image, files: Mapping[str, int], size: Size) -> Row:
        """Return the arrays of one frame, given its `image` and cut-out file -> object ID."""
        if not files:
            return {}
        regions = []
        for file, object_id in files.items():
            mask = cut_outs.compare_with_frame(file, image, self.encoding).mask
            regions.append((object_id or 1, np.flatnonzero(mask)))
        ids = resize_frame(objects.paint_objects(regions, image.shape[:2]), size, is_discrete=True)
        values = {
            "gt": (ids > 0).view(np.uint8),
            "object_ids": ids,
            "ignore": np.zeros(size, np.uint8),
        }
        row = {}
        for array in self.arrays:
            # `store --check` repeats this checksum, and has a single `gt` file as a plain path.
            source = next(iter(files)) if array == "gt" and len(files) == 1 else files
            crc = source_checksums.compute_source_crc(
                array, source, "", source_checksums.VectorFiles(())
            )
            row[array] = Cell(values[array], crc)
        return row


@dataclass(frozen=True, slots=True)
class EmptyRows(RowReader):
    """Gives zeros to the frames that have no file of an array."""

    is_missing: Mapping[str, Sequence[bool]]
    """Array -> whether each frame lacks it."""

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield for each frame a function that returns its arrays at `size`."""
        cells = {name: Cell(np.zeros(size, get_array(name).role.dtype)) for name in self.is_missing}
        for flags in zip(*self.is_missing.values(), strict=True):
            row = {
                name: cells[name]
                for name, is_missing in zip(cells, flags, strict=True)
                if is_missing
            }
            yield row.copy  # a `LazyRow` is a function that returns the row
