"""`write_store` keeps the displayed shape of a video that `read_frames` reads."""

from fractions import Fraction

import av
import numpy as np

import vsodpipe as vp


def test_frames_of_an_anamorphic_video_keep_their_displayed_shape(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with av.open("a.mp4", "w") as container:
        stream = container.add_stream("mpeg4", rate=10, width=96, height=64)
        stream.codec_context.sample_aspect_ratio = Fraction(2)
        for frame in np.random.default_rng(0).integers(0, 255, (2, 64, 96, 3), np.uint8):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(frame)))
        container.mux(stream.encode())
    masks = np.ones((2, 64, 96), bool)

    def write(name, frames):
        vp.write_store("s.zarr", {name: {"img": frames, "gt": masks}}, size="short:32", quiet=True)
        store = vp.Store("s.zarr")
        return [store.read("a", 1, key).shape[:2] for key in ("img", "gt")]

    assert write("a", list(vp.read_frames("a.mp4"))) == [(32, 48)] * 2  # arrays have square pixels
    assert write("a", vp.read_frames("a.mp4")) == [(32, 96)] * 2
    assert write("b", list(vp.read_frames("a.mp4"))) == [(32, 96)] * 2
