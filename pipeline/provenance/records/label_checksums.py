"""Compare masks and maps with the checksums that a store has of the file of each frame."""

from collections.abc import Iterable, Sequence

from vsodpipe.provenance.source_checksums import FrameFile, VectorFiles, compute_source_crc
from vsodpipe.store.reader import Store


def read_checksums(store: Store, videos: Iterable[str], array: str) -> set[int]:
    """Return those of the files from which some stored `videos` have got an `array`."""
    return {crc for video in videos for crc in index_checksums(store, video, array).values()}


def index_checksums(store: Store, video: str, array: str) -> dict[str, int]:
    """Return frame name -> that checksum, for the frames of one video that have a file."""
    if array not in store.arrays:
        return {}
    number = store.video_numbers[video]
    rows = slice(store.offsets[number], store.offsets[number + 1])
    checksums = store.source_crc32c[rows, store.arrays.index(array)].tolist()
    return {name: crc for name, crc in zip(store.frames(video), checksums, strict=True) if crc}


def compute_checksums(array: str, files: Sequence[FrameFile]) -> set[int]:
    """Return the same for the present `files` of some frames. Raises DataError."""
    no_vectors = VectorFiles(())  # only a folder of vectors needs a reader and a frame name
    return {compute_source_crc(array, file, "", no_vectors) for file in files if file}
