"""Which frames `pack` stores, for many containers and codecs. Each frame shows its number."""

import os
from pathlib import Path

import av
import numpy as np
import pytest

from vsodpipe import commands
from vsodpipe.datasets.frame_selection import FrameSelection
from vsodpipe.errors import DataError
from vsodpipe.io import video
from vsodpipe.io.video import video_index, video_writer
from vsodpipe.store.reader import Store

RATE = 30
BITS = 8
SIDE = 64
B_FRAME = 3
"""FFmpeg's number of this type of frame."""
WITH_B_FRAMES = {
    "libx264": ("avi", "wmv", "mp4", "mov", "mkv", "ts", "flv"),
    "libx265": ("mp4", "mkv", "ts"),
    "mpeg4": ("avi", "wmv", "mp4", "mkv"),
    "mpeg2video": ("avi", "mpg", "ts"),
}
TABLE = [
    *((s, codec, n) for codec, suffixes in WITH_B_FRAMES.items() for s in suffixes for n in (0, 2)),
    ("avi", "libx264", 16),
    ("avi", "mjpeg", 0),
    ("avi", "msmpeg4", 0),
    ("wmv", "wmv2", 0),
    ("webm", "libvpx", 0),
    ("webm", "libvpx-vp9", 0),
]


def write_numbered(file, numbers, codec="libx264", b_frames=2, title=""):
    """Write a video whose frames have a bright stripe for each bit of their numbers."""
    options = {"bf": str(b_frames), "threads": "1"}
    if codec == "libx264":
        options["x264-params"] = "b-adapt=0:scenecut=0"
    elif codec == "libx265":
        options["x265-params"] = f"bframes={b_frames}:b-adapt=0:scenecut=0:pools=none:log-level=0"
    elif codec in WITH_B_FRAMES:
        options["sc_threshold"] = "1000000000"
    with av.open(str(file), "w") as container:
        container.metadata["title"] = title
        stream = container.add_stream(codec, RATE, options)
        stream.codec_context.width = stream.codec_context.height = SIDE
        stream.codec_context.pix_fmt = "yuvj420p" if codec == "mjpeg" else "yuv420p"
        for number in numbers:
            stripes = (60 + 130 * (number >> np.arange(BITS) & 1)).repeat(SIDE // BITS)
            image = np.tile(stripes.astype(np.uint8)[:, None], (SIDE, 1, 3))
            container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "rgb24")))
        container.mux(stream.encode())
    return Path(file)


def read_number(image):
    is_set = image.mean((0, 2)).reshape(BITS, -1).mean(1) > 128
    return int(is_set @ 2 ** np.arange(BITS))


def choose_frames(file, **settings):
    """Return the numbers that the chosen frames show."""
    index = video_index.index_video(file, (8, 8), 1000)
    numbers = FrameSelection(**settings).select_frames(index.times, str(file))
    return [read_number(image) for image in video_index.read_frames(file, numbers, None)]


@pytest.mark.slow
@pytest.mark.parametrize(("suffix", "codec", "b_frames"), TABLE)
def test_frames_are_evenly_spaced(tmp_path, suffix, codec, b_frames):
    file = write_numbered(tmp_path / f"clip.{suffix}", range(40), codec, b_frames)
    assert any(f.pict_type == B_FRAME for f in video.decode(file, None)) == bool(b_frames)
    assert choose_frames(file, fps=RATE) == list(range(40))
    assert choose_frames(file, fps=10) == choose_frames(file, stride=3) == list(range(0, 40, 3))
    assert choose_frames(file, fps=25) == [number for number in range(40) if number % 6 != 1]


def test_a_clock_that_starts_anew(tmp_path):
    parts = (range(9), range(9, 30))
    data = b"".join(write_numbered(tmp_path / "a.ts", part).read_bytes() for part in parts)
    (tmp_path / "joined.ts").write_bytes(data)
    assert choose_frames(tmp_path / "joined.ts", fps=10) == list(range(0, 30, 3))


def test_a_stream_without_timestamps_needs_a_stride(tmp_path):
    file = write_numbered(tmp_path / "clip.h264", range(9))
    assert choose_frames(file, stride=3) == [0, 3, 6]
    with pytest.raises(DataError, match="no timestamps.*--stride"):
        choose_frames(file, fps=10)


@pytest.mark.slow
@pytest.mark.parametrize("force", [True, False])
def test_a_new_scan_replaces_frames_that_were_chosen_wrongly(tmp_path, monkeypatch, force):
    monkeypatch.chdir(tmp_path)
    file = write_numbered("clip.avi", range(12))
    with monkeypatch.context() as patch:
        patch.setattr(FrameSelection, "select_frames", lambda *_: [0, 2, 6, 8])
        commands.pack(file, fps=10, size=SIDE, out="s.zarr", quiet=True)
    if not force:
        os.utime(file, (1e9, 1e9))
    commands.pack(file, out="s.zarr", force=force, quiet=True)
    store = Store("s.zarr")
    shown = [read_number(image) for image in store.read_clip(0, range(4), "img")]
    assert shown == store.numbers(0) == [0, 3, 6, 9]


@pytest.mark.parametrize("suffix", ["avi", "mp4", "mkv"])
def test_a_title_in_another_encoding(tmp_path, suffix):
    file = write_numbered(tmp_path / f"clip.{suffix}", range(3), title="take ####")
    assert b"take ####" in file.read_bytes()
    file.write_bytes(file.read_bytes().replace(b"take ####", b"take caf\xe9"))
    assert [read_number(image) for image in video.frames(file)] == [0, 1, 2]
    assert video_writer.open_audio(file) is None
