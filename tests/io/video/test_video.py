"""Videos with various colours, lengths, rotations and damage, all encoded here."""

from collections.abc import Iterator, Sequence
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import av
import numpy as np
import pytest

from vsodpipe.errors import DataError
from vsodpipe.io import video
from vsodpipe.io.video.video_colour import RgbConverter

PATCHES = np.array(
    [(255, 0, 0), (0, 255, 0), (0, 0, 255), (255, 255, 255), (0, 0, 0), (200, 120, 60)], np.uint8
)
BT2020 = 9
"""The colour matrix, which is missing in the type stubs of PyAV."""
FINE = {"crf": "4", "preset": "ultrafast"}


def patches(height: int, width: int) -> np.ndarray:
    """Return the patches side by side."""
    return np.tile(PATCHES[np.arange(width) * len(PATCHES) // width], (height, 1, 1))


def moving(count: int, height: int = 64, width: int = 96) -> Iterator[np.ndarray]:
    """Yield a coarse pattern that moves left by one column of blocks per frame."""
    blocks = np.random.default_rng(0).integers(0, 255, (height // 8, width // 8, 3), np.uint8)
    for number in range(count):
        yield np.roll(blocks, -number, 1).repeat(8, 0).repeat(8, 1)


def write(
    file: Path,
    pictures: Sequence[np.ndarray] | Iterator[np.ndarray],
    codec: str = "libx264",
    form: str = "yuv420p",
    matrix: str | int = "ITU709",
    times: Sequence[int] | None = None,
    sound: float = 0.0,
    tags: dict[str, Any] | None = None,
    options: dict[str, str] | None = None,
    container: dict[str, str] | None = None,
) -> Path:
    """Write a video; `times` are in milliseconds; `tags` are set on the codec."""
    with av.open(str(file), "w", options=container or {}) as out:
        stream: Any = out.add_stream(codec, rate=25, options=options or {})
        stream.codec_context.pix_fmt = form
        audio: Any = out.add_stream("aac", rate=48000, layout="mono") if sound else None
        for name, value in (tags or {}).items():
            setattr(stream.codec_context, name, value)
        if times:
            stream.codec_context.time_base = Fraction(1, 1000)
        full = (tags or {}).get("color_range", 1)
        for number, picture in enumerate(pictures):
            if not number:
                stream.codec_context.height, stream.codec_context.width = picture.shape[:2]
            frame = av.VideoFrame.from_ndarray(picture, format="rgb24")
            if form not in ("rgba", "rgb24", "bgr24"):
                frame = frame.reformat(format=form, dst_colorspace=matrix, dst_color_range=full)
            else:
                frame = frame.reformat(format=form)
            if times:
                frame.pts, frame.time_base = times[number], Fraction(1, 1000)
            out.mux(stream.encode(frame))
        out.mux(stream.encode())
        for start in range(0, int(sound * 48000), 1024):
            tone = av.AudioFrame.from_ndarray(np.zeros((1, 1024), "f4"), "fltp", "mono")
            tone.sample_rate, tone.pts = 48000, start
            out.mux(audio.encode(tone))
        if audio:
            out.mux(audio.encode())
    return file


def count(file: Path) -> int:
    """Return the number of frames. Raises for damaged ones."""
    return sum(1 for _ in video.frames(file))


@pytest.mark.parametrize(
    ("size", "form", "matrix", "tags"),
    [
        ((48, 720), "yuv420p", "ITU601", {}),
        ((48, 1280), "yuv420p", "ITU709", {}),
        ((96, 192), "yuv420p", "ITU709", {"colorspace": 1}),
        ((48, 1280), "yuv420p", "ITU601", {"colorspace": 6}),
        ((96, 192), "yuvj420p", "ITU709", {"colorspace": 1, "color_range": 2}),
        ((96, 192), "yuvj420p", "ITU601", {"color_range": 2}),
        ((96, 192), "yuv420p", BT2020, {"colorspace": 9}),
        ((96, 192), "yuv420p10le", "ITU709", {"colorspace": 1}),
        ((97, 193), "yuv444p", "ITU601", {}),
    ],
)
def test_colours_follow_the_tags(
    tmp_path: Path, size: tuple[int, int], form: str, matrix: str | int, tags: dict[str, int]
) -> None:
    expected = patches(*size)
    file = write(tmp_path / "a.mkv", [expected], "libx264", form, matrix, tags=tags, options=FINE)
    (found,) = video.frames(file)
    assert (found.shape, found.dtype, found.flags.c_contiguous) == (expected.shape, np.uint8, True)
    middles = (np.arange(len(PATCHES)) * 2 + 1) * size[1] // (2 * len(PATCHES))
    assert np.abs(found[size[0] // 2, middles].astype(int) - PATCHES).max() <= 4


@pytest.mark.parametrize(
    ("name", "codec", "form"),
    [
        ("a.mov", "png", "rgba"),
        ("a.mkv", "ffv1", "gray"),
        ("a.avi", "rawvideo", "bgr24"),
        ("a.avi", "mjpeg", "yuvj420p"),
    ],
)
def test_other_kinds_of_images(tmp_path: Path, name: str, codec: str, form: str) -> None:
    grey = np.full((50, 70, 3), 90, np.uint8)
    tags = {"color_range": 2} if form != "bgr24" else {}
    file = write(tmp_path / name, [grey] * 3, codec, form, "ITU601", tags=tags)
    found = list(video.frames(file))
    assert len(found) == 3
    assert np.abs(found[1].astype(int) - 90).max() <= 3


@pytest.mark.parametrize("curve", [16, 18], ids=["PQ", "HLG"])
def test_hdr_is_mapped_to_standard_range(curve: int) -> None:
    def shown(level: int) -> list[int]:
        frame = av.VideoFrame(64, 32, "yuv420p10le")
        for plane, value in zip(frame.planes, (level, 512, 512), strict=True):
            plane.update(np.full(plane.buffer_size // 2, value, "<u2").tobytes())
        frame.colorspace = frame.color_primaries = 9
        frame.color_trc, frame.color_range = curve, 1
        return RgbConverter("a.mp4", frame)(frame)[5, 5].tolist()

    white = {16: 573, 18: 721}[curve]  # 203 cd/m2: 58 % of PQ, 75 % of HLG
    black, paper, brightest = shown(64), shown(white), shown(940)
    assert black == [0, 0, 0]
    assert 230 <= min(paper) <= max(paper) <= 250
    assert min(brightest) > 250


@pytest.mark.parametrize(("angle", "turns"), [(90, 1), (180, 2), (-90, 3)])
@pytest.mark.parametrize("is_mirrored", [False, True])
def test_videos_are_upright(tmp_path: Path, angle: int, turns: int, is_mirrored: bool) -> None:
    pictures = list(moving(2))
    plain = write(tmp_path / "a.mp4", pictures, options=FINE)
    with av.open(str(plain)) as source, av.open(str(tmp_path / "b.mp4"), "w") as out:
        stream = out.add_stream_from_template(source.streams.video[0])
        stream.set_display_rotation(angle, hflip=is_mirrored)
        for packet in source.demux(video=0):
            if packet.dts is not None:
                packet.stream = stream
                out.mux(packet)
    expected = np.rot90(next(video.frames(plain)), turns)
    expected = np.fliplr(expected) if is_mirrored else expected
    np.testing.assert_array_equal(next(video.frames(tmp_path / "b.mp4")), expected)
    assert video.size(tmp_path / "b.mp4") == expected.shape[:2]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "a.mov", "a.flv", "a.ts"])
@pytest.mark.parametrize("sound", [0.0, 2.5])
def test_complete_videos_are_read_completely(tmp_path: Path, name: str, sound: float) -> None:
    file = write(tmp_path / name, moving(30), sound=sound, options={"bf": "3"})
    assert count(file) == 30


@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "a.flv", "a.avi"])
def test_cut_off_videos_are_refused(tmp_path: Path, name: str) -> None:
    codec = "mpeg4" if name == "a.avi" else "libx264"
    flags = {"movflags": "+faststart"} if name == "a.mp4" else {}
    file = write(tmp_path / name, moving(50), codec, container=flags)
    file.write_bytes(file.read_bytes()[: int(file.stat().st_size * 0.8)])
    with pytest.raises(DataError, match=r"expected 5\d frames, only \d\d could be read.*ffmpeg -i"):
        list(video.frames(file, warn=video.ignore))


@pytest.mark.parametrize("name", ["a.mp4", "a.mkv"])
def test_videos_of_variable_rate_give_each_frame_once(tmp_path: Path, name: str) -> None:
    times = [0, 40, 200, 240, 2000]
    file = write(tmp_path / name, moving(5), times=times, options={"bf": "0"})
    assert count(file) == 5
    np.testing.assert_allclose(list(video.times(file)), np.array(times) / 1000, atol=0.002)


def test_a_frame_rate_that_is_a_clock_rate_is_ignored(tmp_path: Path) -> None:
    """An AVI of variable rate has 1000 frames per second, most of them empty."""
    file = write(tmp_path / "a.avi", moving(12), "mpeg4", times=range(0, 1200, 100))
    assert count(file) == 12


def test_only_wanted_frames_are_yielded(tmp_path: Path) -> None:
    file = write(tmp_path / "a.mp4", moving(9), options=FINE)
    whole = list(video.frames(file))
    for found, number in zip(video.frames(file, {2, 7}), (2, 7), strict=True):
        np.testing.assert_array_equal(found, whole[number])
    assert (video.length(file), video.rate(file), video.size(file)) == (9, 25.0, (64, 96))


def test_damage_is_reported(tmp_path: Path) -> None:
    options = {"g": "10", "bf": "0", "sc_threshold": "0"}
    file = write(tmp_path / "a.mp4", moving(30, 256, 256), options=options)
    with av.open(str(file)) as container:
        packets = [p for p in container.demux(video=0) if p.pos is not None and p.size]
        hit = packets[14]
    data = bytearray(file.read_bytes())
    assert hit.pos is not None
    middle = hit.pos + hit.size // 3
    data[middle : middle + 40] = bytes(range(40))
    file.write_bytes(bytes(data))
    said: list[str] = []
    assert len(list(video.frames(file, warn=said.append))) in (29, 30)
    (line,) = said
    assert "a.mp4: damaged video: 6 of" in line
    assert "starting at frame 14" in line
    with pytest.raises(DataError, match="damaged video"):
        count(file)


def test_files_with_only_audio_are_refused(tmp_path: Path) -> None:
    with av.open(str(tmp_path / "a.m4a"), "w") as out:
        stream: Any = out.add_stream("aac", rate=48000, layout="mono")
        tone = av.AudioFrame.from_ndarray(np.zeros((1, 1024), "f4"), "fltp", "mono")
        tone.sample_rate = 48000
        out.mux(stream.encode(tone))
        out.mux(stream.encode())
    with pytest.raises(DataError, match=r"a\.m4a: contains no video"):
        count(tmp_path / "a.m4a")


def test_a_tile_of_a_photo_is_no_video() -> None:
    """HEIC files of phones have dozens, each as a stream."""
    tile = SimpleNamespace(disposition=av.stream.Disposition.dependent)
    photo: Any = SimpleNamespace(streams=SimpleNamespace(video=[tile, tile]))
    with pytest.raises(DataError, match=r"a\.heic: contains only .* tiles of a photo"):
        video.shown("a.heic", photo)


def test_all_frames_have_the_size_of_the_first(tmp_path: Path) -> None:
    small = write(tmp_path / "a.ts", moving(5, 64, 96), options=FINE)
    large = write(tmp_path / "b.ts", moving(5, 128, 192), options=FINE)
    both = tmp_path / "both.ts"
    both.write_bytes(small.read_bytes() + large.read_bytes())
    assert [frame.shape for frame in video.frames(both)] == [(64, 96, 3)] * 10


def test_playlists_are_refused(tmp_path: Path) -> None:
    write(tmp_path / "a.ts", moving(3))
    for text in (
        "#EXTM3U\n#EXTINF:1,\na.ts\n#EXT-X-ENDLIST\n",
        "ffconcat version 1.0\nfile a.ts\n",
    ):
        (tmp_path / "list.mp4").write_text(text)
        with pytest.raises(DataError, match=r"list\.mp4: not a video"):
            count(tmp_path / "list.mp4")


def test_ffmpeg_is_silent(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = write(tmp_path / "a.mp4", moving(3))
    file.write_bytes(file.read_bytes().partition(b"moov")[0])
    av.logging.set_level(av.logging.ERROR)  # as older versions of torchvision do
    with pytest.raises(DataError, match=r"a\.mp4: not a video"):
        count(file)
    av.logging.set_level(None)
    assert not caplog.records


def test_a_recording_may_begin_between_key_frames(tmp_path: Path) -> None:
    file = write(tmp_path / "a.ts", moving(40), options={"g": "10", "sc_threshold": "0"})
    data = file.read_bytes()
    file.write_bytes(data[len(data) // 188 // 3 * 188 :])
    assert 10 <= count(file) < 40
