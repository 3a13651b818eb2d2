"""Compare masks and maps with the checksums that a store has of the file of each frame."""

from collections.abc import Iterable, Sequence

from vsodpipe.provenance.source_checksums import FrameFile, VectorFiles, compute_source_crc
from vsodpipe.store.reader import Store


def read_checksums(store: Store, videos: Iterable[str], array: str) -> set[int]:
    """Return those of the files from which some stored `videos` have got an `array`."""
    checksums: set[int] = set()
    if array in store.arrays:
        column = store.source_crc32c[:, store.arrays.index(array)]
        for number in map(store.video_numbers.__getitem__, videos):
            checksums.update(column[store.offsets[number] : store.offsets[number + 1]].tolist())
    return checksums - {0}


def compute_checksums(array: str, files: Sequence[FrameFile]) -> set[int]:
    """Return the same for the present `files` of some frames. Raises DataError."""
    no_vectors = VectorFiles(())  # only a folder of vectors needs a reader and a frame name
    return {compute_source_crc(array, file, "", no_vectors) for file in files if file}
