"""Checking an uploaded file in a separate process, as decoders may crash.

python -m vsodpipe.service.data.probe FILE    prints an error to stderr if FILE is invalid
"""

import sys
from pathlib import Path

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import archive, images
from vsodpipe.io import video as video_files

_SIGNATURES = (
    (4, (b"ftyp", b"moov", b"mdat", b"free", b"wide", b"skip")),  # mp4, mov, m4v, 3gp
    (8, (b"AVI ",)),
    (0, (b"\x1aE\xdf\xa3", b"FLV", b"OggS")),  # mkv and webm, flv, ogv
    (0, (b"\0\0\1\xba", b"\0\0\1\xb3", b"0&\xb2u\x8ef\xcf\x11")),  # mpeg, wmv
    (0, (b"GIF8", b"\x06\x0e+4", b"YUV4MPEG2 ")),  # gif, mxf, y4m
    (188, (b"G",)),  # a second packet of ts
    (196, (b"G",)),  # and of m2ts
)
"""Signatures of video containers. FFmpeg would also accept playlists that refer to other files."""


def check_upload(file: Path) -> None:
    """Raise DataError unless `file` is a safe archive, or a video that can be decoded."""
    if file.suffix.lower() not in images.VIDEO_SUFFIXES:
        if not archive.is_archive(file):
            raise DataError(
                f"{file}: is cut short, damaged, or not an archive (zip, tar). Create it again."
            )
        archive.list_members(file)
        return
    with open(file, "rb") as opened:
        head = opened.read(200)
    if not any(head.startswith(starts, place) for place, starts in _SIGNATURES):
        raise DataError(f"{file}: not a known video container (mp4, mkv, avi, ...).")
    next(video_files.frames(file))


if __name__ == "__main__":
    try:
        check_upload(Path(sys.argv[1]))
    except (VsodpipeError, OSError) as error:
        sys.exit(str(error))
