"""Frames that are encoded by the formulas of the ITU's standards decode to their colours."""

import av
import numpy as np
import pytest
from av.video.reformatter import ColorPrimaries, ColorTrc

from vsodpipe.io.video.video_colour import RgbConverter

LEVELS = np.random.default_rng(0).integers(10, 215, (16, 32, 3))
"""Colours in BT.709, all below the highlights."""
TO_BT2020 = [
    [0.627404, 0.329283, 0.043313],
    [0.069097, 0.91954, 0.011362],
    [0.016391, 0.088013, 0.895595],
]
"""The matrix of BT.2087."""


def encode_pq(light):
    power = (light * 203 / 10_000) ** 0.1593017578125
    return ((0.8359375 + 18.8515625 * power) / (1 + 18.6875 * power)) ** 78.84375


def encode_hlg(light):
    display = light * 203 / 1000
    scene = display / (display @ [0.2627, 0.678, 0.0593])[..., None] ** (1 / 6)
    upper = 0.17883277 * np.log(np.maximum(12 * scene, 1) - 0.28466892) + 0.55991073
    return np.where(scene > 1 / 12, upper, np.sqrt(3 * scene))


def decode(signal, transfer, primaries=ColorPrimaries.BT2020):
    frame = av.VideoFrame.from_ndarray(np.rint(signal * 65535).astype(np.uint16), "rgb48le")
    frame.color_primaries, frame.color_trc = primaries, transfer
    return RgbConverter("a.mp4", frame)(frame)


@pytest.mark.parametrize(
    ("transfer", "encode"),
    [
        (ColorTrc.SMPTE2084, encode_pq),
        (ColorTrc.ARIB_STD_B67, encode_hlg),
        (ColorTrc.BT709, lambda light: light ** (1 / 2.4)),
    ],
)
def test_colours_of_bt709_survive_hdr_and_wide_primaries(transfer, encode):
    light = (LEVELS / 255) ** 2.4 @ np.transpose(TO_BT2020)
    assert np.array_equal(decode(encode(light), transfer), LEVELS)


def test_highlights_are_compressed_and_keep_their_hue():
    """Light of 1 lies one headroom above the knee, and becomes 1 - 0.3 / e = 0.89."""
    light = np.array([[(1, 0.5**2.4, 0), (0, 40, 0)]])
    image = decode(encode_pq(light), ColorTrc.SMPTE2084, ColorPrimaries.BT709)
    assert image.tolist() == [[[243, 121, 0], [0, 255, 0]]]


def test_colours_outside_bt709_are_clipped():
    assert np.array_equal(decode(np.eye(3)[None], ColorTrc.BT709)[0], 255 * np.eye(3))


@pytest.mark.parametrize(
    ("size", "red"), [((576, 8), 198), ((577, 8), 207), ((8, 1279), 198), ((8, 1280), 207)]
)
def test_untagged_frames_of_hd_size_are_bt709(size, red):
    """Red is Y + 1.402 Cr in BT.601, and Y + 1.5748 Cr in BT.709."""
    planes = np.tile(np.uint8([128, 128, 128 + 50])[:, None, None], size)
    frame = av.VideoFrame.from_ndarray(planes, "yuv444p")
    frame.color_range = 2
    assert int(RgbConverter("a.mp4", frame)(frame)[0, 0, 0]) == pytest.approx(red, abs=2)
