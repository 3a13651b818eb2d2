"""The readers that fill the arrays of masks and maps of a scanned video."""

from collections.abc import Collection
from functools import lru_cache

from vsodpipe.arrays import get_array
from vsodpipe.datasets.masks import cut_outs
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.pack.sources.dataset.file_rows import plan_file_rows
from vsodpipe.pack.sources.decoded import (
    decode,
    label_arrays,
    mask_rows,
)
from vsodpipe.pack.writer.rows import RowReader
from vsodpipe.provenance.records.scanned import ScannedVideo

# The tasks of a video follow each other, so one cached video is enough.
_list_sources = lru_cache(maxsize=1)(label_arrays.collect_source_files)


def plan_label_readers(
    video: ScannedVideo, start: int, stop: int, arrays: Collection[str]
) -> list[RowReader]:
    """Return the readers of the masks and maps among `arrays`, for the frames `start` to `stop`."""
    sources = _list_sources(video.labels)
    files = {array: urls[start:stop] for array, urls in sources.items() if array in arrays}
    reading = video.labels.reading
    encoding = MaskEncoding.parse(reading) if reading else WHITE_ON_BLACK
    mask_arrays = tuple(name for name in files if get_array(name).origin in ("masks", "objects"))
    readers: list[RowReader] = []
    if mask_arrays and video.labels.is_filled:  # --unlabelled empty
        void_frames = video.labels.list_void_frames()
        is_missing = {
            name: [not file and n not in void_frames for n, file in enumerate(files[name], start)]
            for name in mask_arrays
        }
        readers.append(mask_rows.EmptyRows(is_missing))
    if mask_arrays and cut_outs.is_lossy(encoding):  # such masks are compared with their frames
        frames = decode.plan_decoded_rows(video, start, stop, ["img"])
        masks = label_arrays.assign_object_ids(video.labels)[start:stop]
        readers.append(mask_rows.CutOutRows(frames, masks, mask_arrays, encoding))
        files = {name: urls for name, urls in files.items() if name not in mask_arrays}
    # only vectors are looked up by the name of their frame
    return [*readers, plan_file_rows([""] * (stop - start), files, video.size, encoding)]
