"""Images of 16 bits, and image files that hold a whole video."""

from contextlib import nullcontext
from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
from PIL import Image

from vsodpipe.errors import DataError
from vsodpipe.io import images, video
from vsodpipe.io.video import stacks, video_writer

FRAMES = np.random.default_rng(0).integers(0, 256, (5, 32, 48, 3), np.uint8)
FRAMES[:, 0, 0] = 255


@pytest.mark.slow
@pytest.mark.parametrize("bits", [8, 10, 12, 14, 16])
@pytest.mark.parametrize("ending", ["png", "tiff", "pgm"])
def test_frames_of_16_bits_share_one_range(tmp_path: Path, bits: int, ending: str) -> None:
    """A dark frame stays dark: its range comes from the whole folder."""
    frames = FRAMES.copy()
    frames[3] //= 8
    frames = frames if ending != "pgm" else frames[..., 0]
    for number, frame in enumerate(frames):
        deep = (frame.astype(np.uint16) << (bits - 8)) | (
            frame >> 8 - (bits - 8) if bits > 8 else 0
        )
        turned = deep[..., ::-1] if deep.ndim == 3 else deep
        cv2.imwrite(str(tmp_path / f"{number}.{ending}"), turned)
    for number, frame in enumerate(frames):
        shown = images.read_image(tmp_path / f"{number}.{ending}")
        np.testing.assert_array_equal(
            shown, frame if frame.ndim == 3 else frame[..., None] + 0 * shown
        )
    assert f"use {bits} of 16 bits" in str(images.levels(tmp_path / f"0.{ending}"))


def test_thermal_levels_far_from_black_keep_their_contrast(tmp_path: Path) -> None:
    for number, frame in enumerate(FRAMES[..., 0]):
        cv2.imwrite(str(tmp_path / f"{number}.png"), 29000 + 4 * frame.astype(np.uint16))
    shown = images.read_image(tmp_path / "2.png")[..., 0].astype(int)
    assert np.abs(shown - FRAMES[2, ..., 0]).max() <= 2


@pytest.mark.parametrize("name, codec, form", [("a.mkv", "ffv1", "le"), ("a.mov", "png", "be")])
def test_grey_videos_of_16_bits_are_read_as_images_are(
    tmp_path: Path, name: str, codec: str, form: str
) -> None:
    """Its camera used 12 of the 16 bits, and the first frame is dark."""
    frames = FRAMES[..., 0].copy()
    frames[0] //= 8
    with av.open(str(tmp_path / name), "w") as out:
        stream = out.add_stream(codec, rate=10, width=48, height=32)
        stream.codec_context.pix_fmt = f"gray16{form}"
        for frame in frames:
            deep = av.VideoFrame.from_ndarray(frame.astype(np.uint16) << 4, f"gray16{form}")
            out.mux(stream.encode(deep))
        out.mux(stream.encode())
    shown = np.stack([*video.frames(tmp_path / name)])
    np.testing.assert_array_equal(shown, frames[..., None] + 0 * shown)


def test_a_frame_above_the_range_of_the_others_is_an_error(tmp_path: Path) -> None:
    for number in range(50):
        level = 60_000 if number == 1 else 900
        cv2.imwrite(str(tmp_path / f"{number:02d}.png"), np.full((4, 4), level, np.uint16))
    with pytest.raises(DataError, match="levels up to 60000, but the other images"):
        images.read_image(tmp_path / "01.png")


def test_fractions_are_refused(tmp_path: Path) -> None:
    Image.fromarray(np.ones((4, 4), np.float32)).save(tmp_path / "a.tif")
    with pytest.raises(DataError, match="expected 8 or 16 bits"):
        images.read_image(tmp_path / "a.tif")


@pytest.mark.parametrize("name", ["a.tif", "a.webp", "a.png"])
def test_an_image_with_several_frames_is_a_video(tmp_path: Path, name: str) -> None:
    first, *others = map(Image.fromarray, FRAMES)
    options = {} if name == "a.tif" else {"duration": 40, "lossless": True}
    first.save(tmp_path / name, save_all=True, append_images=others, **options)
    first.save(tmp_path / f"one_{name}")
    assert stacks.is_stack(tmp_path / name) and not stacks.is_stack(tmp_path / f"one_{name}")
    np.testing.assert_array_equal(list(video.frames(tmp_path / name)), FRAMES)
    np.testing.assert_array_equal(list(video.frames(tmp_path / name, {2}))[0], FRAMES[2])
    assert video.length(tmp_path / name) == 5
    if options:
        assert list(video.times(tmp_path / name)) == pytest.approx([0, 0.04, 0.08, 0.12, 0.16])


@pytest.mark.parametrize(("name", "form"), [("a.gif", "webp"), ("a.png", "gif")])
def test_the_ending_may_be_that_of_another_format(tmp_path: Path, name: str, form: str) -> None:
    """Browsers save animations of the web like this."""
    first, *others = map(Image.fromarray, FRAMES)
    first.save(tmp_path / name, form, save_all=True, append_images=others, duration=40)
    assert [frame.shape for frame in video.frames(tmp_path / name)] == [(32, 48, 3)] * 5
    assert list(video.times(tmp_path / name))[1] == pytest.approx(0.04)


def test_a_stack_of_16_bit_colours(tmp_path: Path) -> None:
    cv2.imwritemulti(str(tmp_path / "a.tif"), [f[..., ::-1].astype(np.uint16) << 4 for f in FRAMES])
    np.testing.assert_array_equal(list(video.frames(tmp_path / "a.tif")), FRAMES)


def test_a_thumbnail_is_no_second_frame(tmp_path: Path) -> None:
    small = Image.fromarray(FRAMES[0, ::4, ::4])
    Image.fromarray(FRAMES[0]).save(tmp_path / "a.tif", save_all=True, append_images=[small])
    assert not stacks.is_stack(tmp_path / "a.tif")


def test_a_stack_with_channels_is_refused(tmp_path: Path) -> None:
    text = "ImageJ=1.54f\nimages=10\nchannels=2\nframes=5\n"
    Image.fromarray(FRAMES[0]).save(tmp_path / "a.tif", description=text)
    with pytest.raises(DataError, match="one channel at a time"):
        list(video.frames(tmp_path / "a.tif"))


@pytest.mark.parametrize(
    ("about", "is_video"),
    [
        ("ImageJ=1.54f\nimages={0}\nframes={0}\n", True),
        ("ImageJ=1.54f\nimages={0}\nslices=2\nframes=2\n", False),
        ('<OME ><Pixels SizeX="9" SizeC="3" SizeZ="1" SizeT="{0}">', True),  # RGB
        ('<OME ><Pixels SizeX="9" SizeC="3" SizeZ="2" SizeT="2">', False),
        ('<OME ><Pixels SizeX="9" SizeC="6" SizeZ="1" SizeT="2">', False),
    ],
)
def test_pages_of_microscopes(tmp_path: Path, about: str, is_video: bool) -> None:
    """Those of several depths or channels would alternate in the video."""
    first, *others = map(Image.fromarray, FRAMES)
    text = about.format(len(FRAMES))
    first.save(tmp_path / "a.tif", save_all=True, append_images=others, description=text)
    with nullcontext() if is_video else pytest.raises(DataError, match="several channels or depth"):
        assert len(list(video.frames(tmp_path / "a.tif"))) == len(FRAMES)


def test_mp3_audio_can_be_copied(tmp_path: Path) -> None:
    with av.open(str(tmp_path / "a.mkv"), "w") as file:
        picture = file.add_stream("mpeg4", rate=10)
        context = picture.codec_context
        context.height, context.width, context.pix_fmt = 32, 48, "yuv420p"
        sound = file.add_stream("libmp3lame", rate=44100, layout="mono")
        for frame in FRAMES:
            file.mux(picture.encode(av.VideoFrame.from_ndarray(frame, "rgb24")))
        tone = av.AudioFrame.from_ndarray(np.zeros((1, 1152), np.float32), "fltp", "mono")
        tone.sample_rate = 44100
        file.mux(sound.encode(tone))
        file.mux([*picture.encode(), *sound.encode()])
    copied = video_writer.open_audio(tmp_path / "a.mkv")
    assert copied is not None
    copied.close()


def test_audio_starts_with_the_video_that_is_shown(tmp_path: Path) -> None:
    """A cover may be the first stream."""
    packets: list[av.Packet] = []
    with av.open(str(tmp_path / "a.mkv"), "w") as file:
        for side, times in ((16, [0]), (32, range(4, 9))):
            picture = file.add_stream("mpeg4", rate=10)
            context = picture.codec_context
            context.height, context.width, context.pix_fmt = side, side, "yuv420p"
            for time in times:
                frame = av.VideoFrame(side, side, "yuv420p")
                frame.pts, frame.time_base = time, Fraction(1, 10)
                packets += picture.encode(frame)
        picture.disposition = av.stream.Disposition.default
        sound = file.add_stream("aac", rate=48000, layout="mono")
        tone = av.AudioFrame.from_ndarray(np.zeros((1, 1024), np.float32), "fltp", "mono")
        tone.sample_rate = 48000
        file.mux([*packets, *sound.encode(tone), *sound.encode()])
    copied = video_writer.open_audio(tmp_path / "a.mkv")
    assert copied is not None
    first = next(copied.read_until(1))
    copied.close()
    assert float(first.dts * first.time_base) == pytest.approx(-0.4, abs=0.03)
