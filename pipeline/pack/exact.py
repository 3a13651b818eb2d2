"""Choosing the settings of an *exact* store, whose pixels equal those of its source files.

`make_settings_exact` is the entry point. The reader of image files also uses `is_copyable_jpeg`.
"""

from dataclasses import replace

from vsodpipe.arrays import get_file_array
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.manifest.schema import Split, full_path
from vsodpipe.store import shards
from vsodpipe.store.settings import PackSettings, Size


def is_copyable_jpeg(data: bytes, size: Size) -> bool:
    """Return whether a store of frames of `size` can hold the file `data` without re-encoding."""
    height, width = size
    fits_chunk = shards.is_plausible_length(len(data), "jpeg", 3 * height * width)
    return fits_chunk and images.jpeg_size(data) == size


def make_settings_exact(settings: PackSettings, split: Split, root: str) -> PackSettings:
    """Return `settings` with the size and compression that change no pixel of a dataset's files.

    The compression is `jpeg` if it would copy all images, and otherwise the larger `lossless`.
    """
    # the kinds of files, such as `img`, that the compression `jpeg` stores as JPEG
    kinds = [kind for kind in split.list_kinds() if get_file_array(kind).codecs["jpeg"] == "jpeg"]
    if settings.flow == "raw" and "flow" in kinds:  # the store gets no flow images
        kinds.remove("flow")
    for video in split.videos:
        paths = (frame.get_file(kind) for frame in video.frames for kind in kinds)
        for path in filter(None, paths):
            if not is_copyable_jpeg(read_bytes(full_path(root, path)), video.size):
                return replace(settings, size=None, compression="lossless")
    return replace(settings, size=None, compression="jpeg")
