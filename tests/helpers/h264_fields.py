"""Writes H.264 whose frames may be coded as two fields, which no encoder at hand does.

Each picture is 16x32 pixels of one grey level, in uncompressed macroblocks.
"""

import re
from fractions import Fraction
from pathlib import Path

import av

KEYFRAME_DISTANCE = 8


class Unit:
    def __init__(self, header):
        self.header, self.bits = header, ""

    def put(self, value, width):
        self.bits += f"{value:0{width}b}"
        return self

    def put_codes(self, *values):
        for value in values:
            self.put(value + 1, 2 * (value + 1).bit_length() - 1)
        return self

    def align(self):
        self.bits += "0" * (-len(self.bits) % 8)
        return self

    def finish(self):
        self.put(1, 1).align()
        body = int(self.bits, 2).to_bytes(len(self.bits) // 8)
        return b"\0\0\0\1" + bytes([self.header]) + re.sub(b"\0\0(?=[\0-\3])", b"\0\0\3", body)


def get_level(number):
    return 40 + 4 * number


def _encode_parameters():
    sequence = Unit(0x67).put(77, 8).put(30, 16).put_codes(0, 0, 0, 2, 2).put(0, 1)
    sequence.put_codes(0, 0).put(0b00100, 5)  # it may have fields, and has no further data
    picture = Unit(0x68).put_codes(0, 0).put(0, 2).put_codes(0, 0, 0).put(0, 3)
    return sequence.finish() + picture.put_codes(0, 0, 0).put(0, 3).finish()


def _encode_picture(number, field):
    position = number % KEYFRAME_DISTANCE
    is_key = not position and not field
    unit = Unit(0x65 if is_key else 0x61).put_codes(0, 7, 0).put(position, 4)
    unit.put(*((0, 1) if field is None else (2 + field, 2)))
    unit.put_codes(*[number] * is_key).put(2 * position + (field or 0), 6)
    unit.put(0, 1 + is_key).put_codes(0)
    for _ in range(2 if field is None else 1):
        unit.put_codes(25).align()
        for level in [get_level(number)] * 256 + [128] * 128:
            unit.put(level, 8)
    delimiter = Unit(0x09).put(0, 3).finish()
    return delimiter + (_encode_parameters() if is_key else b"") + unit.finish()


def write_with_fields(file, count, field_coded):
    """Write MPEG-TS with `count` frames. Those in `field_coded` get a packet for each field."""
    pictures = [(n, f) for n in range(count) for f in ((0, 1) if n in field_coded else (None,))]
    contents = [_encode_picture(*picture) for picture in pictures]
    (raw := Path(file).with_suffix(".bin")).write_bytes(b"".join(contents))
    with av.open(str(raw), format="h264") as template, av.open(str(file), "w", "mpegts") as target:
        stream = target.add_stream_from_template(template.streams.video[0])
        for (number, field), packet in zip(pictures, map(av.Packet, contents), strict=True):
            packet.stream, packet.time_base = stream, Fraction(1, 50)
            packet.pts = packet.dts = 2 * number + (field or 0)
            packet.is_keyframe = not number % KEYFRAME_DISTANCE and not field
            target.mux(packet)
    raw.unlink()
