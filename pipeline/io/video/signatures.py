"""Refuse files whose format FFmpeg has only guessed from bytes in their middle.

FFmpeg takes any file with a few JPEG images or H.264 units for a raw stream, and skips what it does
not understand. In a DICOM loop, that can be a third of the frames.
"""

import re
from pathlib import PurePosixPath

from vsodpipe.errors import DataError

HEAD_BYTES = 1024
"""Bytes at the start of a file in which its signature lies."""

_START_CODE = rb"\x00{2,}[\x01\x80-\x83]"
_RAW_STREAMS = {
    "mjpeg": (rb"\xff\xd8", ".mjpeg .mjpg"),
    "h264": (_START_CODE, ".h264 .264 .h26l .avc"),
    "hevc": (_START_CODE, ".hevc .h265 .265"),
    "vvc": (_START_CODE, ".vvc .h266 .266"),
    "m4v": (_START_CODE, ".m4v"),
    "mpegvideo": (_START_CODE, ".m1v .m2v .mpv .mpg .mpeg"),
    "cavsvideo": (_START_CODE, ".avs"),
    "vc1": (_START_CODE, ".vc1"),
    "h263": (_START_CODE, ".h263"),
    "h261": (rb"\x00\x01", ".h261"),
    "dv": (rb"\x1f\x07", ".dv .dif"),
    # Surveillance cameras put a short header of their own before a program stream.
    "mpeg": (rb".{0,256}\x00\x00\x01\xba|RIFF....CDXA", ".mpg .mpeg .mpe .vob .mod"),
    "mpegts": (rb".{0,204}G(.{187}G|.{191}G|.{203}G){2}", ".ts .mts .m2ts .m2t .tod .mpg .mpeg"),
}
"""The formats that FFmpeg searches for -> how such a file begins, and its suffixes.

The suffix vouches for a capture that begins in the middle of a frame.
"""
_CONTAINERS = {
    rb".{128}DICM": "a DICOM file",
    rb"\x89HDF\r\n": "an HDF5 file",
    rb"#ROSBAG": "a ROS bag",
    rb"\x89MCAP": "an MCAP file",
    rb"SQLite format 3": "an SQLite database",
    rb"\xed\xfe\x00\x00N": "a Norpix sequence",
    rb"%PDF-": "a PDF file",
    rb"PK\x03\x04": "a zip archive",
    rb".{257}ustar": "a tar archive",
}
"""The signatures of files that may hold frames, but that FFmpeg does not know."""
_REMEDY = "Read its frames with a library for that format, and pass them to vsodpipe.write_store."


def check_signature(path: str, head: bytes, guessed_format: str = "") -> None:
    """Raise DataError for a foreign container, or if `head` does not bear out a raw stream.

    `guessed_format` is FFmpeg's name for the format; it is empty if FFmpeg has found none.
    """
    for signature, name in _CONTAINERS.items():
        if re.match(signature, head, re.DOTALL):
            raise DataError(f"{path}: is {name}, whose frames FFmpeg cannot read. {_REMEDY}")
    if guessed_format in _RAW_STREAMS:
        start, suffixes = _RAW_STREAMS[guessed_format]
        has_suffix = PurePosixPath(path.partition("?")[0]).suffix.lower() in suffixes.split()
        if not (has_suffix or re.match(start, head, re.DOTALL)):
            raise DataError(
                f"{path}: has an unknown format. FFmpeg only finds {guessed_format} somewhere in "
                f"it, and may skip frames. {_REMEDY} If it is a raw stream, give it the suffix "
                f"{suffixes.split()[0]}."
            )


def has_own_signature(format_name: str) -> bool:
    """Return whether FFmpeg has found one of the usual containers, which needs no check."""
    return format_name.partition(",")[0] in ("mov", "matroska", "avi", "asf", "flv")
