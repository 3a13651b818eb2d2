"""Written videos have even frame times, and say what their colours mean."""

from fractions import Fraction

import av
import numpy as np
import pytest

from vsodpipe.io.video.video_writer import VideoWriter


def write(file, rate, times):
    form = file.suffix[1:]
    writer = VideoWriter(file, (16, 16), rate, form=form)
    for time in times:
        writer.write(np.full((16, 16, 3 if form == "mp4" else 4), 90, np.uint8), time)
    writer.finish()
    writer.close()
    with av.open(str(file)) as container:
        return list(container.decode(video=0))


@pytest.mark.parametrize("name", ["a.mp4", "a.mov"])
@pytest.mark.parametrize(
    ("rate", "exact"),
    [(23.976, "24000/1001"), (60000 / 1001, "60000/1001"), (24, "24"), (144, "144"), (7.5, "15/2")],
)
def test_frame_times_are_even(tmp_path, name, rate, exact):
    """Also if the source rounds its times to milliseconds, as Matroska does."""
    frames = write(tmp_path / name, rate, [round(n / rate, 3) for n in range(12)])
    assert [f.pts * f.time_base for f in frames] == [n / Fraction(exact) for n in range(12)]


def test_variable_frame_times_are_kept(tmp_path):
    times = [0, 0.04, 0.2, 0.21, 0.5]
    assert [frame.time for frame in write(tmp_path / "a.mp4", 25, times)] == pytest.approx(times)


@pytest.mark.parametrize("name", ["a.mp4", "a.mov"])
def test_frames_are_tagged_as_bt709(tmp_path, name):
    (frame,) = write(tmp_path / name, 25, [0])
    assert (frame.colorspace, frame.color_primaries, frame.color_trc) == (1, 1, 1)
    if name == "a.mov":  # in the header of the frame itself, where editors read them
        data = (tmp_path / name).read_bytes()
        header = data.index(b"icpf") + 4
        assert data[header + 14 : header + 17] == bytes([1, 1, 1])
