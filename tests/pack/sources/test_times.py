"""The time of each frame, from the timestamps of a video file or from `write_store`."""

from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest
import torch
import zarr
from PIL import Image

import vsodpipe as vp
from helpers.serving import serving
from helpers.videos import SIZE, render_shot, write_file
from vsodpipe import record_files
from vsodpipe.io import images
from vsodpipe.io.video.recording import measure_times
from vsodpipe.pack.sources.decoded import decode, scan

MILLISECONDS = [500, 540, 580, 700, 740, 780, 820, 980, 1020, 1060]
"""A recording that starts late, and has dropped frames twice."""
TIMES = [(time - 500) / 1000 for time in MILLISECONDS]
FRAMES = render_shot(0, len(TIMES))


def write_recording(path="clips/walk.mkv"):
    Path(path).parent.mkdir(exist_ok=True)
    with av.open(path, "w") as file:
        stream = file.add_stream("libx264", 25, {"threads": "1"}, width=SIZE[1], height=SIZE[0])
        stream.codec_context.time_base = Fraction(1, 1000)
        for image, time in zip(FRAMES, MILLISECONDS, strict=True):
            frame = av.VideoFrame.from_ndarray(image, "rgb24")
            frame.pts, frame.time_base = time, Fraction(1, 1000)
            file.mux(stream.encode(frame))
        file.mux(stream.encode())


def read_times(source, video=0):
    dataset = vp.VideoDataset(source, keys=("img", "time"))
    times = dataset.read(dataset.videos[video])["time"]
    assert times.dtype == torch.float64
    return times.tolist()


def write(video, url="s.zarr"):
    return vp.write_store(url, {"v": {"img": FRAMES, **video}}, size=16, quiet=True)


@pytest.fixture
def run(vsodpipe):
    def run_command(*words):
        code, _, err = vsodpipe(*words)
        assert code == 0, err
        return err

    return run_command


@pytest.mark.parametrize(
    ("options", "numbers"),
    [
        (("--stride", 3), [0, 3, 6, 9]),
        (("--fps", 5), [0, 3, 7]),
        (("--segments", "t.csv"), [3, 4, 5]),
    ],
)
def test_times_are_those_of_the_recording(run, options, numbers):
    write_recording()
    Path("t.csv").write_text("video,start,end\nwalk.mkv,0.1,0.3\n")
    run("pack", "clips", "--size", 16, *options, "--out", "s.zarr")
    expected = [TIMES[number] for number in numbers]
    assert read_times("s.zarr") == zarr.open_group("s.zarr")["time"][:].tolist() == expected
    assert vp.Store("s.zarr").read(0, -1, "time") == expected[-1]


@pytest.mark.parametrize(
    "options", [(), pytest.param(("--segments", "t.csv"), marks=pytest.mark.slow)]
)
def test_a_repeated_pack_adds_times_and_changes_nothing_else(run, monkeypatch, options):
    write_recording()
    Path("t.csv").write_text("video,start,end\nwalk.mkv,0,1\n")
    words = ("pack", "clips", "--size", 16, "--engine", "dis", *options, "--out", "s.zarr")
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr(scan, "add_times", lambda frames, *_: frames)
        run(*words)
    with pytest.raises(vp.VsodpipeError, match="has no times. .* repeat the vsodpipe pack"):
        vp.VideoDataset("s.zarr", keys=("time",))
    fingerprint = vp.Store("s.zarr").fingerprint
    manifest = Path("manifests/s.json").read_bytes()
    monkeypatch.delattr(decode, "plan_decoded_rows")
    run(*words)
    assert read_times("manifests/s.json") == TIMES
    assert vp.Store("s.zarr").fingerprint == fingerprint
    assert Path("manifests/s.json").read_bytes() == manifest
    assert "already up to date" in run(*words)


@pytest.mark.slow
def test_a_repeated_import_adds_times_and_changes_nothing_else(run, trusted_hdf5):
    write_recording()
    steps = [
        ("import", "--own", "mine", "clips", "--stride", 2),
        ("flow", "mine", "--engine", "dis"),
        ("manifest", "mine"),
        ("pack", "mine", "--size", 16, "--format", "hdf5"),
        ("pack", "mine", "--size", 16, "--engine", "dis", "--out", "s.zarr"),
    ]
    run(*steps[0])
    Path("datasets/mine/walk/RGB", record_files.INHERITED).unlink()  # as an earlier version
    for step in steps[1:]:
        run(*step)
    with pytest.raises(vp.VsodpipeError, match="has no times. .* repeat its vsodpipe import"):
        read_times("manifests/mine.json")
    files = {file: file.stat().st_mtime_ns for file in Path("datasets/mine").rglob("*.jpg")}
    for step in steps:
        run(*step)
    assert files == {file: file.stat().st_mtime_ns for file in files}
    for source in "manifests/mine.json", "datasets/mine.h5", "s.zarr":
        assert read_times(source) == TIMES[::2]
    run("unpack", "s.zarr", "--out", "copy")
    run("import", "--own", "linked", "copy/mine")
    assert read_times("linked") == TIMES[::2]


@pytest.mark.slow
def test_a_server_gives_the_times_of_files_and_stores(run, tmp_path):
    write_recording()
    Path("served").mkdir()
    with serving(tmp_path / "served", log=tmp_path / "log") as server:
        run("import", "--own", "mine", "./clips", "--server", server.url)
        run("pack", "./clips", "--size", 16, "--out", "s.zarr", "--server", server.url)
        run("manifest", "mine", "--data", "served", "--out", "served")
        assert read_times(f"{server.url}/data/s.zarr") == TIMES
        assert read_times(f"{server.url}/data/mine.json") == TIMES
        run("unpack", "served/s.zarr", "--out", "copy")
        run("pack", "./copy/s/walk/RGB", "--size", 16, "--out", "t.zarr", "--server", server.url)
        assert read_times(f"{server.url}/data/t.zarr") == TIMES


def test_copies_have_times_but_only_frames_in_their_folders_of_frames(run):
    """The loader of A2S-v2, for one, takes all that `os.listdir` gives for frames."""
    masks = np.broadcast_to(np.tri(*SIZE, -8, dtype=bool), (len(FRAMES), *SIZE))
    write({"time": TIMES, "gt": masks}, "s_test.zarr")
    run("unpack", "s_test.zarr", "--out", "datasets")
    run("export", "s_test", "--layout", "davsod", "--out", "theirs")
    (exported,) = Path("theirs").rglob("Imgs")
    for number, folder in enumerate([Path("datasets/s_test/v/RGB"), exported]):
        assert len(list(folder.iterdir())) == len(FRAMES)
        run("pack", f"./{folder}", "--size", 16, "--out", f"{number}.zarr")
        assert read_times(f"{number}.zarr") == TIMES


@pytest.mark.parametrize("step", [1, -1], ids=["same frames", "other frames"])
def test_a_repeated_unpack_follows_the_times_of_its_store(run, step):
    unpack = ("unpack", "s.zarr", "--out", "copy")
    for video in {}, {"time": range(len(TIMES))}, {"time": TIMES}:
        write(video)
        run(*unpack)
    assert read_times("copy/s") == TIMES
    vp.write_store("s.zarr", {"v": {"img": FRAMES[::step]}}, size=16, quiet=True, force=True)
    run(*unpack, "--force")
    with pytest.raises(vp.VsodpipeError, match="has no times"):
        read_times("copy/s")


def test_times_that_are_added_later_are_those_of_a_new_import_or_pack(run, monkeypatch):
    """AVI has no times of display, so B-frames come with those of their neighbours."""
    write_file("clips/b.avi", FRAMES, rate=10, codec="mpeg4")
    commands = [
        ("import", "--own", "lab", "clips"),
        ("pack", "clips", "--size", 16, "--out", "s.zarr"),
    ]
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr(scan, "add_times", lambda frames, *_: frames)
        for words in commands:
            run(*words)
    Path("datasets/lab/b/RGB", record_files.INHERITED).unlink()
    for words in commands:
        run(*words)
    assert read_times("lab") == read_times("s.zarr") == [n / 10 for n in range(len(FRAMES))]


def test_no_frame_rate_is_invented(run):
    file = write_file("any.mp4", FRAMES[:3])
    assert measure_times(file, [0.0, 0.0, 0.0], [0, 2]) == []
    assert measure_times(file, [0, np.nan, 2], [0, 1]) == []
    Path("clips/walk").mkdir(parents=True)
    for number, frame in enumerate(FRAMES[:3]):
        Image.fromarray(frame).save(f"clips/walk/{number}.png")
    run("pack", "./clips", "--size", 16, "--out", "s.zarr")
    run("import", "--own", "mine", "clips")
    with pytest.raises(vp.VsodpipeError, match="walk has no times.*write_store with the key time"):
        vp.VideoDataset("mine", keys=("img", "time"))
    with pytest.raises(vp.VsodpipeError, match="walk has no times.*write_store with the key time"):
        vp.Store("s.zarr").read("walk", 0, "time")


@pytest.mark.parametrize(("rate", "is_uneven"), [(25, True), (30, False)])
def test_a_note_names_a_stride_for_uneven_steps(run, rate, is_uneven):
    write_file("clips/walk.mp4", render_shot(0, 11), rate)
    words = ("pack", "clips", "--size", 16, "--engine", "dis", "--out", "s.zarr")
    said = run(*words, "--fps", 10)
    assert ("uneven steps, from 80 to 120 ms" in said) == ("uneven" in said) == is_uneven
    if is_uneven:
        assert "use --stride 3 --force in place of --fps 10" in said
        assert "uneven" not in run(*words, "--stride", 3, "--force")


@pytest.mark.parametrize(
    ("words", "steps"),
    [
        (("import", "--own", "lab", "--stride", 2), "80 to 200"),
        (("flow", "--engine", "dis"), "40 to 160"),
    ],
)
def test_dropped_frames_get_the_note_once(run, words, steps):
    write_recording()
    write_file("clips/even.mkv", FRAMES[:4], 30)
    assert f"note: walk: frames have uneven steps, from {steps} ms" in run(*words, "clips")
    assert "uneven" not in run(*words, "clips")


@pytest.mark.parametrize("convert", [list, iter])
def test_given_times_get_the_note_with_an_engine(vsodpipe, capsys, convert):
    for engine in None, "dis":
        video = {"img": convert(FRAMES[:4]), "time": [0, 0.1, 0.22, 0.32]}
        vp.write_store(f"{engine}.zarr", {"v": video}, size=16, engine=engine)
        assert ("uneven steps, from 100 to 120 ms" in capsys.readouterr().err) == bool(engine)


@pytest.mark.parametrize("convert", [list, iter, lambda times: torch.tensor(times, dtype=float)])
def test_given_times_keep_their_clock_and_can_be_corrected(vsodpipe, convert):
    write({})
    for start in (1.7e9, 5):
        times = [start + time for time in TIMES]
        write({"time": convert(times)})
        assert read_times("manifests/s.json") == times
    with pytest.raises(vp.VsodpipeError, match="would lose its stored time"):
        write({})


@pytest.mark.parametrize(
    ("times", "message"),
    [
        (np.arange(9), r"shape \(10,\), got int64 \(9,\)"),
        ([0, 1, 2, 1.5, *range(4, 10)], "frame 3: .* ascending order, got 1.5"),
        (np.full(10, np.nan), "frame 0: expected finite"),
        (np.zeros((10, *SIZE)), "as in 'time:float'"),
    ],
)
def test_bad_times_are_refused(vsodpipe, times, message):
    with pytest.raises(vp.VsodpipeError, match=f"video v, key time.*{message}"):
        write({"time": times})


def test_only_the_videos_that_are_read_need_times(vsodpipe):
    write({"time": TIMES})
    vp.write_store("s.zarr", {"w": {"img": FRAMES[:3]}}, quiet=True)
    assert vp.VideoDataset("s.zarr", keys=("time",), videos=["v"])[3]["time"] == TIMES[3]
    with pytest.raises(vp.VsodpipeError, match="w has no times. Call vsodpipe.write_store again"):
        vp.VideoDataset("s.zarr", keys=("img", "time"))


def test_a_map_may_be_named_time(vsodpipe):
    maps = np.arange(10.0).reshape(-1, 1, 1) * np.ones(SIZE)
    write({"time:float": maps})
    sample = vp.VideoDataset("s.zarr", keys=("img", "time"))[2]
    assert sample["time"].shape == (1, 16, 16) and sample["time"].max() == 2 and sample["has_time"]
    assert vp.Store("s.zarr").read("v", 2, "time").shape == (16, 16)
    with pytest.raises(vp.VsodpipeError, match="would hide the key time"):
        write({"time:float": maps, "time": TIMES})


def test_a_series_of_jpegs_gets_no_frame_rate(run):
    Path("cam.mjpeg").write_bytes(b"".join(map(images.encode_jpeg, FRAMES)))
    run("pack", "cam.mjpeg", "--size", "16", "--out", "cam.zarr")
    run("import", "--own", "lab", "cam.mjpeg")
    for source in ("cam.zarr", "lab"):
        with pytest.raises(vp.VsodpipeError, match="has no times"):
            read_times(source)


def test_a_copy_gets_the_times_that_were_corrected_in_this_process(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for step in (0.25, 0.5):
        times = [step * n for n in range(len(FRAMES))]
        write({"time": times})
        vp.commands.pack("s.zarr", out=f"copy{step}.zarr", quiet=True)
        assert read_times(f"copy{step}.zarr") == read_times("manifests/s.json") == times
