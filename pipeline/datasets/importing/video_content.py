"""The files of a video that an import has found, and the fingerprint of its imported frames."""

from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io.fingerprints import compute_fingerprints


def list_source_files(video: FoundVideo) -> list[Path]:
    """Return the images of a video, or else its video file."""
    return [frame.img for frame in video.frames] or [video.path]


def fingerprint_frames(video_dir: Path) -> str:
    """Return the fingerprint that a store records of all frames; empty if one is unreadable."""
    with suppress(DataError):
        files = folders.index_frames(video_dir / "RGB").values()
        return compute_fingerprints([{str(n): file for n, file in enumerate(files)}])[0]
    return ""
