"""Files of medicine, weather and driving lose no frames, and get no invented times or vectors."""

import io
import re
import shutil
import tarfile
from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
import torch
from PIL import Image
from sequences.shell import refuse, succeed

import vsodpipe as vp
from helpers.videos import SIZE, read_store, render_shot, write_file
from vsodpipe.datasets.uneven_steps import has_uneven_steps
from vsodpipe.io import video
from vsodpipe.io.disk_space import measure_free_bytes
from vsodpipe.io.video import video_index
from vsodpipe.io.video.recording import measure_times
from vsodpipe.store.reader import Store

FRAMES = render_shot(0, 8)
JPEGS = b"".join(cv2.imencode(".jpg", frame)[1].tobytes() for frame in FRAMES)


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)


def make_tar():
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as archive:
        (member := tarfile.TarInfo("frames")).size = len(JPEGS)
        archive.addfile(member, io.BytesIO(JPEGS))
    return buffer.getvalue()


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("echo.dcm", bytes(128) + b"DICM" + JPEGS, "is a DICOM file"),
        ("echo.mjpeg", bytes(128) + b"DICM" + JPEGS, "is a DICOM file"),
        ("plain.dcm", bytes(128) + b"DICM" + bytes(999), "is a DICOM file"),
        ("clip.bin", make_tar(), "is a tar archive"),
        ("clip.avi", b"vendor" + bytes(99) + JPEGS, "only finds mjpeg somewhere"),
    ],
    ids=["dicom", "renamed", "uncompressed", "tar", "unknown"],
)
def test_a_format_that_ffmpeg_only_guesses_is_refused(name, content, cause):
    Path(name).write_bytes(content)
    with pytest.raises(vp.VsodpipeError, match=f"{cause}.*write_store"):
        list(video.frames(name))


@pytest.mark.parametrize("suffix", [".mjpeg", ".h264", ".ts", ".mpg"])
def test_raw_streams_are_videos_under_any_name_for_every_command(suffix):
    if suffix == ".mjpeg":
        Path("clip.raw").write_bytes(JPEGS)
    else:
        write_file(f"clip{suffix}", FRAMES).rename("clip.raw")
    assert succeed("pack clip.raw --size 16").value["frames"] == len(FRAMES)
    assert "vsodpipe pack clip.raw" in refuse("stats clip.raw").text


def test_a_capture_with_the_suffix_of_its_stream_may_begin_anywhere():
    Path("clip.mjpeg").write_bytes(b"camera 1\n" + JPEGS)
    assert len(list(video.frames("clip.mjpeg"))) == len(FRAMES)


@pytest.mark.parametrize("source", ["radar", "'radar/*.gif'", "'radar/rain_{frame}.gif'"])
def test_gifs_of_one_frame_are_the_images_of_one_video(source):
    Path("radar").mkdir()
    for number, frame in enumerate(FRAMES):
        Image.fromarray(frame[..., 0]).save(f"radar/rain_{number:03d}.gif")
    assert succeed(f"pack {source} --size native --out a.zarr").value["videos"] == 1
    assert np.array_equal(Store("a.zarr").read(0, 5, "img")[..., 1], FRAMES[5, ..., 0])
    succeed(f"import --own lab {source}"), succeed("flow lab --engine dis")
    succeed("pack lab --size native --out b.zarr")
    (first,), (second,) = (read_store(url).values() for url in ("a.zarr", "b.zarr"))
    assert first["img"] == second["img"] and len(second["flow_picture"]) == len(FRAMES)


def test_a_logo_beside_frames_is_no_frame():
    Path("cam").mkdir()
    for number, frame in enumerate(FRAMES):
        Image.fromarray(frame).save(f"cam/{number:03d}.{'gif' if number == 2 else 'jpg'}")
    Image.fromarray(FRAMES[0]).save("cam/logo.gif")
    assert succeed("pack cam --engine dis --size 16").value["frames"] == len(FRAMES)
    succeed("import --own lab cam")
    assert len(list(Path("datasets/lab/cam/RGB").glob("0*"))) == len(FRAMES)


@pytest.mark.parametrize("wrap", [np.asarray, list])
def test_the_advice_for_floats_fits_all_frames(wrap):
    frames = np.linspace(0, 3900, 3 * 16 * 16 * 3).reshape(3, 16, 16, 3)
    with pytest.raises(vp.VsodpipeError, match="frames / 3900"):
        vp.write_store("a.zarr", {"a": {"img": wrap(frames)}}, quiet=True)


def test_h264_in_the_middle_of_an_unknown_file_is_refused():
    stream = write_file("clip.h264", FRAMES).read_bytes()
    Path("clip.bin").write_bytes(b"vendor" + b"\xff" * 99 + stream)
    with pytest.raises(vp.VsodpipeError, match="only finds h264 somewhere"):
        list(video.frames("clip.bin"))


def test_animated_gifs_stay_videos_and_an_even_rate_is_even():
    Path("clips").mkdir()
    first, *others = map(Image.fromarray, FRAMES)
    for name in "ab":
        first.save(
            f"clips/{name}.gif", append_images=others, save_all=True, duration=[30, 40, 30] * 3
        )
    result = succeed("pack clips --engine dis --size 16")
    assert result.value["videos"] == 2 and "uneven" not in result.text
    assert has_uneven_steps(np.cumsum([3, 3, 7, 3]) / 100)
    assert has_uneven_steps(np.cumsum([3] * 9 + [4] * 9) / 100)
    assert has_uneven_steps(np.cumsum([1, 1, 2, 1]) / 100)


@pytest.mark.parametrize("b_frames", [0, 1, 3])
def test_a_gap_in_an_avi_lies_at_its_frame(b_frames):
    ticks = [0, 1, 2, 3, 9, 10, 11, 12]
    with av.open("gap.avi", "w") as container:
        stream = container.add_stream("libx264", rate=10, options={"bf": str(b_frames)})
        stream.codec_context.height, stream.codec_context.width = SIZE
        for tick, image in zip(ticks, FRAMES, strict=True):
            frame = av.VideoFrame.from_ndarray(image, "rgb24")
            frame.pts, frame.time_base = tick, Fraction(1, 10)
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    stamps = video_index.index_video("gap.avi", (9, 16), 99).times
    assert measure_times("gap.avi", stamps, range(8)) == pytest.approx([n / 10 for n in ticks])


def test_raw_av1_has_no_times():
    if "libsvtav1" not in av.codecs_available:
        pytest.skip("this PyAV cannot write AV1")
    with av.open("clip.obu", "w") as container:
        stream = container.add_stream("libsvtav1", rate=10)
        stream.codec_context.height = stream.codec_context.width = 64
        for image in render_shot(0, 3, (64, 64)):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "rgb24")))
        container.mux(stream.encode())
    assert measure_times("clip.obu", list(video.times("clip.obu")), range(3)) == []


def test_a_disk_without_a_size_has_unknown_free_space(monkeypatch):
    write_file("clips/a.mp4", FRAMES)
    archive = shutil.make_archive("clips", "zip", "clips")
    monkeypatch.setattr(shutil, "disk_usage", lambda _: shutil._ntuple_diskusage(0, 0, 0))
    assert measure_free_bytes(".") is None
    assert "would take" not in succeed(f"import --own lab {archive}").text


@pytest.mark.parametrize("route", ["pack", "import"])
@pytest.mark.parametrize(("scale", "stored"), [(1, 0.5), (2, 0.5), (2, 1), (1, 2)])
def test_known_vectors_of_sparse_flow_keep_their_length(route, scale, stored):
    size = np.multiply(SIZE, scale)
    Path("clips/a").mkdir(parents=True), Path("truth/a").mkdir(parents=True)
    for number, frame in enumerate(FRAMES[:3]):
        cv2.imwrite(f"clips/a/{number}.png", frame)
        flow = np.full((*size, 2), (4 * scale, -2 * scale), np.float32)
        flow[np.random.default_rng(number).random(size) < 0.8] = np.nan
        np.save(f"truth/a/{number}.npy", flow)
    pack = f"--size {48 * stored:g}x{64 * stored:g} --flow both --out lab.zarr"
    if route == "pack":
        text = succeed(f"pack clips --map flow=truth {pack}").text
    else:
        text = succeed("import --own lab clips --map flow=truth").text
        succeed(f"pack lab {pack}")
    assert re.findall(r"(\d+)% of its vectors are unknown", text) in (["79"], ["80"], ["81"])
    vectors = vp.VideoDataset("lab.zarr", flow="vectors")[1]["flow"].flatten(1).T
    assert {*map(tuple, vectors.tolist())} == {(0, 0), (4 * stored, -2 * stored)}


@pytest.mark.parametrize(("high", "advice"), [(7.03, "0, 7.1"), (200, "0, 255"), (4000, "0, 4000")])
def test_floats_outside_the_range_get_their_own_range_proposed(high, advice):
    frames = torch.linspace(0, high, 2 * 3 * 32 * 32).view(2, 3, 32, 32)
    with pytest.raises(vp.VsodpipeError, match=rf"value_range=\({advice}\)"):
        vp.FlowEstimator("dis")(frames[:1], frames[1:])


@pytest.mark.parametrize(("low", "high"), [(0, 7.03), (-2.1, 2.6), (1000.001, 1000.004)])
def test_the_proposed_scaling_brings_floats_into_the_range(low, high):
    frames = np.linspace(low, high, 32 * 32 * 3).reshape(1, 32, 32, 3).repeat(2, axis=0)
    for call in (
        lambda frames: list(vp.optical_flow(frames, engine="dis")),
        lambda frames: vp.write_store("a.zarr", {"a": {"img": frames}}, size=16, quiet=True),
    ):
        with pytest.raises(vp.VsodpipeError, match="as with") as error:
            call(frames)
        call(eval(str(error.value).rpartition("as with ")[2].removesuffix("."), {"frames": frames}))
