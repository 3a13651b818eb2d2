"""Video files as cameras, recorders and editors write them."""

import re
from fractions import Fraction

import av
import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.h264_fields import get_level, write_with_fields
from vsodpipe.io import video
from vsodpipe.io.video import alpha, recording, video_colour, video_index
from vsodpipe.store.reader import Store

OPEN_GOPS = {
    "libx264": {"x264-params": "keyint=10:min-keyint=10:open-gop=1:bframes=3:b-adapt=0:scenecut=0"},
    "libx265": {"x265-params": "keyint=10:min-keyint=10:bframes=3:b-adapt=0:log-level=none"},
}


def render_frames(count, size=(32, 48)):
    cells = np.random.default_rng(0).integers(40, 220, (4, 24, 3), np.uint8)
    wide = cv2.resize(cells, (size[1] + 2 * count, size[0]), interpolation=cv2.INTER_CUBIC)
    return [wide[:, 2 * n : 2 * n + size[1]].copy() for n in range(count)]


def encode(file, frames, codec="libx264", options=None, start=0, rotation=0, **settings):
    with av.open(str(file), "w") as container:
        height, width, channels = frames[0].shape
        stream = container.add_stream(codec, 25, options, height=height, width=width, **settings)
        if rotation:
            stream.set_display_rotation(rotation)
        for number, image in enumerate(frames):
            frame = av.VideoFrame.from_ndarray(image, "rgb24" if channels == 3 else "rgba")
            frame.pts, frame.time_base = start + number, Fraction(1, 25)
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return file


def open_recording(file):
    return recording.Recording(file, (8, 8), 1000)


@pytest.mark.parametrize("field_coded", [range(20), range(8, 11), ()])
def test_fields_are_neither_damage_nor_frames(tmp_path, field_coded):
    write_with_fields(file := tmp_path / "00000.MTS", 20, field_coded)
    levels = [int(frame.to_ndarray()[0, 0]) for frame in video.decode(file, None)]
    assert levels == list(map(get_level, range(20)))
    opened = open_recording(file)
    assert len(opened.times) == 20 and opened.is_sought == (not field_coded)


@pytest.mark.parametrize("suffix", ["mp4", "ts"])
@pytest.mark.parametrize("codec", OPEN_GOPS)
def test_only_a_file_with_a_lossless_cut_is_decoded_as_a_whole(tmp_path, codec, suffix):
    whole = encode(
        tmp_path / f"whole.{suffix}", render_frames(50, (128, 128)), codec, OPEN_GOPS[codec]
    )
    assert open_recording(whole).is_sought
    with av.open(str(whole)) as source, av.open(cut := f"{tmp_path}/cut.{suffix}", "w") as target:
        stream = target.add_stream_from_template(source.streams.video[0])
        packets = [packet for packet in source.demux(video=0) if packet.size]
        _, first, _, resumed, *_ = (n for n, packet in enumerate(packets) if packet.is_keyframe)
        removed = packets[resumed].dts - packets[first].dts
        for number, packet in enumerate(packets):
            if number >= resumed:
                packet.pts, packet.dts = packet.pts - removed, packet.dts - removed
            if not first <= number < resumed:
                packet.stream = stream
                target.mux(packet)
    assert not recording._read_packets(cut).is_exact


def test_a_video_that_a_phone_has_trimmed_is_sought(tmp_path):
    """An edit list hides its first frames, and those that no other frame needs are gone."""
    whole = encode(
        tmp_path / "a.mp4", render_frames(20, (128, 128)), "libx265", OPEN_GOPS["libx265"]
    )
    with av.open(str(whole)) as source, av.open(cut := f"{tmp_path}/cut.mp4", "w") as target:
        stream = target.add_stream_from_template(source.streams.video[0])
        packets = [packet for packet in source.demux(video=0) if packet.size]
        stamps = sorted(packet.pts for packet in packets)
        for packet in packets:
            if packet.pts != stamps[1]:
                packet.pts, packet.dts = packet.pts - stamps[5], packet.dts - stamps[5]
                packet.stream = stream
                target.mux(packet)
    opened = open_recording(cut)
    assert opened.is_sought and len(opened.times) == 15
    (point,) = opened.index_part(range(7, 9)).seek_points
    expected = list(video.frames(whole))[12:14]
    assert np.array_equal(list(video_index.read_frames(cut, [7, 8], point)), expected)


def test_hevc_without_its_last_b_frames_is_sought(tmp_path):
    whole = encode(tmp_path / "a.mkv", render_frames(19, (64, 64)), "libx265", OPEN_GOPS["libx265"])
    with av.open(str(whole)) as source, av.open(cut := f"{tmp_path}/cut.mkv", "w") as target:
        stream = target.add_stream_from_template(source.streams.video[0])
        for packet in [packet for packet in source.demux(video=0) if packet.size][:-2]:
            packet.stream = stream
            target.mux(packet)
    opened = open_recording(cut)
    assert opened.is_sought and np.diff(opened.times).max() > 0.05
    assert len(opened.index_part(range(12, 17)).times) == 5


def test_a_seek_knows_the_build_of_x264(tmp_path):
    """The decoder repeats the faults of old builds, so a false name changes the pixels."""
    options = {"qp": "0", "g": "3", "x264-params": "partitions=i8x8:8x8dct=1"}
    file = encode(tmp_path / "old.mp4", render_frames(6), options=options, pix_fmt="yuv444p")
    right = list(video.frames(file))
    file.write_bytes(re.sub(rb"x264 - core \d{3}", b"x264 - core 138", file.read_bytes()))
    old = list(video.frames(file))
    assert not np.array_equal(old[3], right[3])
    (point,) = open_recording(file).index_part(range(3, 5)).seek_points
    assert np.array_equal(list(video_index.read_frames(file, [3, 4], point)), old[3:5])


def test_the_clock_of_a_recording_may_wrap(tmp_path):
    file = encode(tmp_path / "a.ts", render_frames(30), start=2**33 // 3600 - 12)
    assert len(list(video.frames(file))) == video.check_end(file) == 30


@pytest.mark.parametrize(
    ("name", "codec", "pixels"),
    [("a.mov", "prores_ks", "yuva444p10le"), ("a.webm", "libvpx-vp9", "yuva420p")],
)
def test_a_mask_video_keeps_its_alpha_channel(vsodpipe, tmp_path, name, codec, pixels):
    frames = render_frames(3)
    masks = np.zeros((3, 32, 48), np.uint8)
    for number in range(3):
        masks[number, 8:24, 4 * number : 20 + 6 * number] = 255
    encode("cat.mp4", frames)
    encode(name, list(map(np.dstack, zip(frames, masks, strict=True))), codec, pix_fmt=pixels)
    assert not list(alpha.decode_alpha(tmp_path / "cat.mp4"))
    code, _, err = vsodpipe("import", "--own", "mine", "cat.mp4", "--masks", name, "--data", "d")
    assert code == 0, err
    imported = [cv2.imread(f"d/mine/cat/GT/{number:05d}.png", 0) for number in range(3)]
    assert (np.array(imported) != masks).mean() < 0.005


@pytest.mark.parametrize(("white", "foreground"), [(253, slice(8, 24)), (255, slice(0, 8))])
def test_noise_in_a_mask_video_is_no_object(vsodpipe, white, foreground):
    mask = np.zeros((32, 48, 3), np.uint8)
    mask[:8, 8:40] = 1  # noise if white has some too, else an object beside void
    mask[8:16, 8:40] = white
    mask[16:24, 8:40] = 255
    encode("cat.mp4", render_frames(2))
    encode("matte.mov", [mask, mask], "png", pix_fmt="rgb24")
    code, _, err = vsodpipe(*"pack cat.mp4 --masks matte.mov --size native --out a.zarr".split())
    assert code == 0, err
    expected = np.zeros((32, 48), bool)
    expected[foreground, 8:40] = True
    assert np.array_equal(Store("a.zarr").read(0, 0, "gt"), expected)


def test_the_alpha_channel_is_upright(tmp_path):
    image = np.dstack([render_frames(1)[0], np.zeros((32, 48), np.uint8)])
    image[:8, :16, 3] = 255
    file = encode(tmp_path / "a.mov", [image], "png", rotation=90, pix_fmt="rgba")
    (opacity,) = alpha.decode_alpha(file)
    assert np.array_equal(opacity, np.rot90(image[..., 3]))


@pytest.mark.parametrize(
    "command",
    [
        "pack --size 16",
        "import --own mine",
        "flow --engine dis",
        pytest.param("predict --checkpoint motion --engine dis", marks=pytest.mark.slow),
    ],
)
def test_distorted_frames_are_named(vsodpipe, tmp_path, command):
    (clips := tmp_path / "clips").mkdir()
    encode(clips / "plain.mp4", render_frames(3), sample_aspect_ratio=Fraction(1280, 1281))
    encode(clips / "tape.mp4", render_frames(3)[::-1], sample_aspect_ratio=Fraction(4, 3))
    parts = [
        encode(tmp_path / "part.ts", render_frames(3, size), start=start).read_bytes()
        for start, size in ((10, (32, 48)), (13, (48, 32)))
    ]
    (clips / "call.ts").write_bytes(b"".join(parts))
    code, _, err = vsodpipe(*command.split(), str(clips))
    assert code == 0, err
    assert re.search(r"tape\S* its pixels have the aspect ratio 4:3", err), err
    assert re.search(r"call\S* its frames change from 32x48 to 48x32 .* at frame 3", err), err
    assert err.count("its pixels") == err.count("its frames change") == 1


def encode_hdr(file, count, transfer, rotation=0):
    tags = {"pix_fmt": "yuv420p10le", "colorspace": 9, "color_primaries": 9, "color_trc": transfer}
    frames = [frame // 4 + 60 for frame in render_frames(count, (192, 320))]
    return encode(file, frames, options={"preset": "ultrafast"}, rotation=rotation, **tags)


def test_an_engine_gets_whole_hdr_frames(vsodpipe, tmp_path, monkeypatch):
    monkeypatch.setattr(video_colour, "MIN_SHRUNK_PIXELS", 1)
    encode_hdr("a.mp4", 2, 18)
    for size in ("96x160", "native"):
        code, _, err = vsodpipe(*f"pack a.mp4 --engine dis --size {size} --out {size}.zarr".split())
        assert code == 0, err
    small, native = (Store(f"{size}.zarr").read(0, 0, "img") for size in ("96x160", "native"))
    assert np.array_equal(small, cv2.resize(native, (160, 96), interpolation=cv2.INTER_AREA))


@pytest.mark.parametrize(("transfer", "rotation"), [(16, 0), (18, 90)])
def test_hdr_that_is_shrunk_first_keeps_its_colours(tmp_path, monkeypatch, transfer, rotation):
    monkeypatch.setattr(video_colour, "MIN_SHRUNK_PIXELS", 96 * 128)
    file = encode_hdr(tmp_path / "a.mp4", 1, transfer, rotation)
    (native,), (small,) = (video_index.read_frames(file, [0], None, s) for s in (None, (96, 128)))
    assert (native.shape, small.shape) == (
        (320, 192, 3) if rotation else (192, 320, 3),
        (96, 128, 3),
    )
    expected = cv2.resize(native, (128, 96), interpolation=cv2.INTER_AREA)
    assert cv2.absdiff(expected, small).mean() < 1
    (for_tiny_store,) = video_index.read_frames(file, [0], None, (24, 32))
    assert np.array_equal(for_tiny_store, small)


def read_stored_sizes(url):
    store = Store(url)
    starts = store.offsets.tolist()
    return {name: store.stored_size(starts[n]) for n, name in enumerate(store.videos)}


@pytest.fixture
def tapes(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (clips := tmp_path / "clips").mkdir()
    wide = {"sample_aspect_ratio": Fraction(4, 3)}
    encode(clips / "plain.mp4", render_frames(3), sample_aspect_ratio=Fraction(1280, 1281))
    encode(clips / "tape.mp4", render_frames(4), **wide)
    encode(clips / "upright.mp4", render_frames(5), rotation=90, **wide)
    return {"plain": (16, 24), "tape": (16, 32), "upright": (32, 16)}


@pytest.mark.parametrize(
    "commands",
    [
        "pack clips",
        "pack clips --size native --out n.zarr; pack n.zarr",
        "import --own mine clips; pack mine",
        "import --own mine clips; pack mine --engine dis",
    ],
)
def test_the_short_side_keeps_the_shape_that_a_player_shows(vsodpipe, tapes, commands):
    for command in f"{commands} --size short:16 --out s.zarr".split(";"):
        code, _, err = vsodpipe(*command.split())
        assert code == 0, err
    assert read_stored_sizes("s.zarr") == tapes
    assert "up to date" in "".join(vsodpipe(*command.split())[1:])
    assert vsodpipe("pack", "s.zarr", "--remove", "plain")[0] == 0
    assert read_stored_sizes("s.zarr") == {name: tapes[name] for name in ("tape", "upright")}


@pytest.mark.parametrize(
    "command", ["pack clips --out datasets/mine.zarr", "import --own mine clips"]
)
def test_samples_keep_the_shape_that_a_player_shows(vsodpipe, tapes, command):
    assert vsodpipe(*command.split())[0] == 0
    samples = vp.VideoDataset("mine", size="short:16")
    assert {tuple(sample["img"].shape[-2:]) for sample in samples} == set(tapes.values())


def test_an_update_gives_squeezed_videos_their_shape(vsodpipe, tapes, monkeypatch, tmp_path):
    command = ("pack", "clips", "--engine", "dis", "--size", "short:16", "--out")
    assert vsodpipe(*command, "new.zarr")[0] == 0
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr(video, "read_pixel_ratio", lambda _: 1)
        assert vsodpipe(*command, "old.zarr")[0] == 0
    (tmp_path / "clips/upright.mp4").unlink()
    assert vsodpipe(*command, "old.zarr")[0] == 0
    assert read_stored_sizes("old.zarr") == tapes | {"upright": (24, 16)}
    for key in ("img", "flow"):
        old, new = (Store(url).read(1, 2, key) for url in ("old.zarr", "new.zarr"))
        np.testing.assert_array_equal(old, new)
