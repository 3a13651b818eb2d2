"""Check by their headers that the packets of H.264 or HEVC give one frame each, in timestamp order.

Two things break this without a trace in the timestamps: a frame that is coded as two fields, and a
lossless cut in an open group of pictures, after which the decoder drops frames. The headers tell
both, by the flag for fields and by the picture order count (POC). Sections are those of the
standards, H.264 and H.265.

With FFmpeg, the check would have to decode the whole recording.
"""

from array import array
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from av.packet import Packet

_START_CODE = b"\0\0\1"
_SLICE_HEADER_BYTES = 32
"""Enough for the fields of a slice header that are read here."""
_PARAMETER_BYTES = 1024
"""Enough for those of a parameter set, so that the end of a slice need not be searched."""
_H264_HIGH_PROFILES = {44, 83, 86, 100, 110, 118, 122, 128, 134, 135, 138, 139, 244}


class _Bits:
    """Reads the fields of a NAL unit. Raises ValueError beyond its end."""

    def __init__(self, data: bytes) -> None:
        data = data.replace(b"\0\0\3", b"\0\0")
        self._value = int.from_bytes(data)
        self._left = 8 * len(data)

    def read(self, count: int) -> int:
        self._left -= count
        field = self._value >> self._left
        self._value -= field << self._left
        return field

    def read_golomb(self) -> int:
        zeros = self._left - self._value.bit_length()
        return self.read(2 * zeros + 1) - 1

    def skip_golombs(self, count: int) -> None:
        for _ in range(count):
            self.read_golomb()


class _Sequence(NamedTuple):
    """What a sequence parameter set says about the slice headers."""

    has_colour_planes: bool
    poc_bits: int
    """0 if the slices have no POC, as the frames are shown in the order of decoding."""
    frame_number_bits: int = 0
    may_have_fields: bool = False


class PictureOrder:
    """Takes the packets of a stream in the order of the file. Other codecs are always regular."""

    def __init__(self, codec: str, extradata: bytes) -> None:
        self._codec = codec
        self._is_regular = True
        self._length_bytes = 0
        """The size of the length before each NAL unit; 0 if start codes separate them."""
        self._sequences: dict[int, _Sequence] = {}
        self._picture_sets: dict[int, tuple[int, int]] = {}
        """ID -> the ID of its sequence, and for HEVC the bits to skip in a slice header."""
        self._last_reference: tuple[int, int] | None = None
        """The frame number and the POC from which those of the next picture follow."""
        self._period = 0
        """The number of IDR pictures so far, at which the POC starts anew."""
        self._rows = array("q")
        """Timestamp, period and POC of each picture."""
        self._hidden_stamps: list[int] = []
        """The timestamps of the pictures that an edit list cuts."""
        self._last_key_stamp = 0
        if codec in ("h264", "hevc"):
            self._read_units(self._split_extradata(extradata), pts=0)

    def add_packet(self, packet: Packet, pts: int) -> None:
        if self._is_regular and self._codec in ("h264", "hevc"):
            has_picture = self._read_units(self._split_packet(bytes(packet)), pts)
            self._is_regular &= has_picture
            if packet.is_keyframe:
                self._last_key_stamp = pts
            if packet.is_discard:
                self._hidden_stamps.append(pts)

    def is_regular(self) -> bool:
        """Return whether each packet gives a frame, in the order of the timestamps."""
        rows = np.array(self._rows).reshape(-1, 3)
        # Of the pictures that it trims, a phone keeps only those that others refer to.
        rows = rows[~np.isin(rows[:, 0], self._hidden_stamps)]
        rows = rows[np.argsort(rows[:, 0])]
        _, period_steps, poc_steps = np.diff(rows, axis=0).T
        steps = poc_steps[period_steps == 0]
        # HEVC has no frame numbers, so only a jump of the POC shows that pictures are missing.
        # A file that just ends early lacks its last B-frames, to which no picture refers.
        is_checked = (period_steps == 0) & (rows[1:, 0] <= self._last_key_stamp)
        has_jumps = self._codec == "hevc" and bool(
            (poc_steps[is_checked] != steps.min(initial=2**62)).any()
        )
        is_in_order = (period_steps >= 0).all() and (steps > 0).all()
        return self._is_regular and bool(is_in_order) and not has_jumps

    def _split_extradata(self, data: bytes) -> Iterator[bytes]:
        """Yield the parameter sets of MP4's avcC or hvcC box, or those between start codes."""
        if data[:1] != b"\1":
            yield from self._split_packet(data)
            return
        is_h264 = self._codec == "h264"
        self._length_bytes = (data[4 if is_h264 else 21] & 3) + 1
        position = 5 if is_h264 else 23
        for group in range(2 if is_h264 else data[22]):
            if is_h264:
                count, position = data[position] & (0xFF if group else 0x1F), position + 1
            else:
                count, position = int.from_bytes(data[position + 1 : position + 3]), position + 3
            for _ in range(count):
                start = position + 2
                position = start + int.from_bytes(data[position:start])
                yield data[start:position]

    def _split_packet(self, data: bytes) -> Iterator[bytes]:
        if not self._length_bytes:
            start = data.find(_START_CODE)
            while start >= 0:
                end = data.find(_START_CODE, start + 3, start + _PARAMETER_BYTES)
                yield data[start + 3 : end if end >= 0 else start + _PARAMETER_BYTES]
                start = end if end >= 0 else data.find(_START_CODE, start + 3)
            return
        position = 0
        while position + self._length_bytes < len(data):
            start = position + self._length_bytes
            position = start + int.from_bytes(data[position:start])
            yield data[start:position]

    def _read_units(self, units: Iterator[bytes], pts: int) -> bool:
        """Read up to the first slice; return whether there is one."""
        read_unit = self._read_h264_unit if self._codec == "h264" else self._read_hevc_unit
        try:
            return any(read_unit(unit, pts) for unit in units if unit)
        except ValueError, LookupError:  # damaged, or a parameter set is missing
            self._is_regular = False
            return False

    def _read_h264_unit(self, unit: bytes, pts: int) -> bool:
        kind, is_reference = unit[0] & 0x1F, bool(unit[0] & 0x60)
        if kind == 7:
            self._sequences |= _parse_h264_sequence(_Bits(unit[1:]))
        elif kind == 8:
            bits = _Bits(unit[1:])
            number = bits.read_golomb()
            self._picture_sets[number] = bits.read_golomb(), 0
        if kind not in (1, 5):
            return False
        bits = _Bits(unit[1:_SLICE_HEADER_BYTES])  # 7.3.3
        bits.skip_golombs(2)
        sequence = self._sequences[self._picture_sets[bits.read_golomb()][0]]
        bits.read(2 * sequence.has_colour_planes)
        frame_number = bits.read(sequence.frame_number_bits)
        if sequence.may_have_fields and bits.read(1):
            self._is_regular = False
        if kind == 5:
            bits.read_golomb()
            self._start_period()
        elif self._last_reference is not None:
            step = (frame_number - self._last_reference[0]) % 2**sequence.frame_number_bits
            self._is_regular &= step == 1
        poc = self._read_poc(bits, sequence) if sequence.poc_bits else len(self._rows)
        self._add_picture(pts, poc, frame_number, is_reference)
        return True

    def _read_hevc_unit(self, unit: bytes, pts: int) -> bool:
        header = _Bits(unit[:2])
        _, kind, layer, temporal_id = (header.read(count) for count in (1, 6, 6, 3))
        if layer:  # such as a second view
            return False
        if kind == 33:
            self._sequences |= _parse_hevc_sequence(_Bits(unit[2:]))
        elif kind == 34:  # 7.3.2.3
            bits = _Bits(unit[2:])
            number, sequence_id = bits.read_golomb(), bits.read_golomb()
            _, has_output_flag, extra_bits = (bits.read(count) for count in (1, 1, 3))
            self._picture_sets[number] = sequence_id, extra_bits
            self._is_regular &= not has_output_flag  # by which a picture may be hidden
        if kind > 21:
            return False
        bits = _Bits(unit[2:_SLICE_HEADER_BYTES])  # 7.3.6.1
        bits.read(2 if kind >= 16 else 1)
        sequence_id, extra_bits = self._picture_sets[bits.read_golomb()]
        sequence = self._sequences[sequence_id]
        bits.read(extra_bits)
        bits.read_golomb()
        bits.read(2 * sequence.has_colour_planes)
        is_idr = kind in (19, 20)
        if is_idr:
            self._start_period()
        self._is_regular &= kind not in (16, 17, 18)  # a broken link, which marks a cut
        is_reference = temporal_id == 1 and (kind >= 16 or kind in (1, 3, 5))  # 8.3.1
        self._add_picture(pts, 0 if is_idr else self._read_poc(bits, sequence), 0, is_reference)
        return True

    def _start_period(self) -> None:
        self._period += 1
        self._last_reference = None

    def _read_poc(self, bits: _Bits, sequence: _Sequence) -> int:
        """Return the POC with the low bits of a slice that is nearest to the last reference's."""
        low_bits, modulus = bits.read(sequence.poc_bits), 1 << sequence.poc_bits
        if self._last_reference is None:
            return low_bits
        lowest = self._last_reference[1] - modulus // 2 + 1
        return lowest + (low_bits - lowest) % modulus

    def _add_picture(self, pts: int, poc: int, frame_number: int, is_reference: bool) -> None:
        self._rows.extend((pts, self._period, poc))
        if is_reference:
            self._last_reference = frame_number, poc


def _parse_h264_sequence(bits: _Bits) -> dict[int, _Sequence]:
    """Return a sequence parameter set by its ID (7.3.2.1.1)."""
    profile = bits.read(24) >> 16
    number = bits.read_golomb()
    has_colour_planes = False
    if profile in _H264_HIGH_PROFILES:
        is_444 = bits.read_golomb() == 3
        has_colour_planes = is_444 and bool(bits.read(1))
        bits.skip_golombs(2)
        has_matrices = bits.read(2) & 1
        for matrix in range((12 if is_444 else 8) * has_matrices):
            if bits.read(1):
                _skip_scaling_list(bits, 16 if matrix < 6 else 64)
    frame_number_bits = bits.read_golomb() + 4
    poc_type = bits.read_golomb()
    if poc_type == 1:
        raise ValueError("the POC follows from a cycle, which hardly any encoder writes")
    poc_bits = bits.read_golomb() + 4 if poc_type == 0 else 0
    bits.read_golomb()
    bits.read(1)
    bits.skip_golombs(2)
    return {number: _Sequence(has_colour_planes, poc_bits, frame_number_bits, not bits.read(1))}


def _skip_scaling_list(bits: _Bits, length: int) -> None:
    scale = 8
    for _ in range(length):
        code = bits.read_golomb()
        scale = (scale + ((code + 1) // 2 if code % 2 else -code // 2)) % 256
        if not scale:
            return


def _parse_hevc_sequence(bits: _Bits) -> dict[int, _Sequence]:
    """Return a sequence parameter set by its ID (7.3.2.2 and 7.3.3)."""
    sub_layers = bits.read(8) >> 1 & 7
    bits.read(96)
    flags = [bits.read(2) for _ in range(8 if sub_layers else 0)][:sub_layers]
    bits.read(sum(88 * (flag >> 1) + 8 * (flag & 1) for flag in flags))
    number = bits.read_golomb()
    has_colour_planes = bits.read_golomb() == 3 and bool(bits.read(1))
    bits.skip_golombs(2)
    bits.skip_golombs(4 * bits.read(1))
    bits.skip_golombs(2)
    return {number: _Sequence(has_colour_planes, bits.read_golomb() + 4)}
