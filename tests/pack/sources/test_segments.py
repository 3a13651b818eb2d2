"""`pack --segments`, and what else goes wrong with long recordings."""

import json
import shlex
from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe.datasets.segments import Segment, open_table, parse_rows
from vsodpipe.io import video as video_files
from vsodpipe.io.video import recording, video_index
from vsodpipe.pack.sources.decoded import decode
from vsodpipe.store.reader import Store

SIZE = (32, 48)
PACK = "pack clips --size native --out parts.zarr"
FIRST = f"{PACK} --masks masks --segments parts.csv"
X264 = "keyint=7:min-keyint=7:scenecut=0:bframes=2:b-adapt=0"


def draw_frame(number, seed=0):
    cells = np.random.default_rng(seed).integers(60, 200, (3, 8, 3), np.uint8)
    return cv2.resize(cells, (160, SIZE[0]))[:, number : number + SIZE[1]].copy()


def draw_mask(number):
    mask = np.zeros(SIZE, np.uint8)
    mask[4 : 12 + number // 10, 3 : 14 + number % 10] = 255
    return mask


def save(file, image):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    cv2.imwrite(str(file), image)


def record(file, ticks=range(40), codec="libx264", params=X264, seed=0):
    """Write a recording with a frame at each of `ticks`, in tenths of a second, and its masks."""
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    with av.open(file, "w") as container:
        options = {"x264-params": params} if codec == "libx264" else {"g": "7", "bf": "2"}
        stream = container.add_stream(codec, 10, options)
        stream.codec_context.height, stream.codec_context.width = SIZE
        for number, tick in enumerate(ticks):
            frame = av.VideoFrame.from_ndarray(draw_frame(number, seed), "rgb24")
            frame.pts, frame.time_base = tick, Fraction(1, 10)
            container.mux(stream.encode(frame))
            save(f"masks/{Path(file).stem}/{number:05d}.png", draw_mask(number))
        container.mux(stream.encode())


def write_table(*rows, header="video,start,end,name", file="parts.csv"):
    Path(file).write_text("\n".join([header, *rows]))


def check_store(numbers_by_video, file=None):
    store = Store("parts.zarr")
    assert {name: store.numbers(n) for n, name in enumerate(store.videos)} == {
        name: list(numbers) for name, numbers in numbers_by_video.items()
    }
    frames = list(video_files.frames(file)) if file else None
    for video in range(len(store.videos)):
        for position, number in enumerate(store.numbers(video)):
            assert np.array_equal(store.read(video, position, "gt") * 255, draw_mask(number))
            assert not frames or np.array_equal(store.read(video, position, "img"), frames[number])


@pytest.fixture
def run(vsodpipe):
    def run_command(command, code=0):
        status, printed, said = vsodpipe(*shlex.split(command))
        assert code in (None, status), said
        return printed + said

    return run_command


UNEVEN = [*range(9), *range(12, 20), *range(20, 60, 2)]


@pytest.mark.parametrize(
    "suffix, settings",
    [
        ("mp4", {"params": f"{X264}:open-gop=1", "ticks": [tick + 70 for tick in UNEVEN]}),
        ("ts", {"params": f"{X264}:open-gop=1", "ticks": range(900, 940)}),
        ("avi", {"codec": "mpeg4"}),
        pytest.param("mp4", {}, marks=pytest.mark.slow),
        pytest.param("mkv", {"ticks": [tick + 33 for tick in UNEVEN]}, marks=pytest.mark.slow),
        pytest.param("webm", {"codec": "libvpx-vp9"}, marks=pytest.mark.slow),
    ],
)
def test_segments_have_the_frames_of_decoding_from_the_start(run, monkeypatch, suffix, settings):
    file = f"clips/walk.{suffix}"
    record(file, **settings)
    ticks = np.array(settings.get("ticks", range(40)))
    bounds = {"a": (8, 21), "b": (13, 16), "c": (20, 29), "d": (35, 99)}
    write_table(
        *(f"walk,{start / 10},0:{end / 10},{name}" for name, (start, end) in bounds.items())
    )
    with monkeypatch.context() as patch:
        if suffix != "avi":
            patch.delattr(video_index, "index_video")
            patch.delattr(video_files, "decode_lazily")  # which starts at the first frame
        said = run(FIRST)
    assert ("decoded as a whole" in said) == (suffix == "avi")
    assert "line 5: is shortened" in said and "identical copies" not in said
    check_store({k: range(*np.searchsorted(ticks - ticks[0], v)) for k, v in bounds.items()}, file)


def test_packets_that_are_no_frames_are_noticed(run, monkeypatch):
    record("clips/walk.mp4")
    packets = recording._read_packets("clips/walk.mp4")
    fields = packets._replace(stamps=np.sort([*packets.stamps, *packets.stamps + 1]))
    monkeypatch.setattr(recording, "_read_packets", lambda _: fields)
    write_table("walk,1.5,2,a")
    assert "decoded as a whole" in run(FIRST)
    check_store({"a": range(15, 20)}, "clips/walk.mp4")


def test_an_update_follows_the_table(run, monkeypatch):
    record("clips/walk.mp4")
    record("clips/run.mp4", range(20), seed=1)
    write_table("walk.mp4,0.3,1,same", "walk.mp4,1,1.6,moved", "walk.mp4,2,2.5,")
    assert "no row for 1 recording, left out: run" in run(f"{FIRST} --stride 2")
    check_store({"same": (3, 5, 7, 9), "moved": (10, 12, 14), "walk_2s-2.5s": (20, 22, 24)})
    assert "vsodpipe pack" not in run("trace")

    write_table("run.mp4,1.5,,new", "walk.mp4,0.3,1,same", "walk.mp4,1.1,1.6,moved")
    assert "vsodpipe pack parts.zarr" in run("trace", None)
    decoded = []
    plan = decode.plan_decoded_rows
    monkeypatch.setattr(
        decode, "plan_decoded_rows", lambda v, *a: decoded.append(v.name) or plan(v, *a)
    )
    assert "keeps --segments parts.csv --masks masks" in run(PACK)
    assert sorted(set(decoded)) == ["moved", "new"]
    check_store({"same": (3, 5, 7, 9), "moved": (11, 13, 15), "new": (15, 17, 19)})
    assert "vsodpipe pack" not in run("trace")


@pytest.mark.slow
def test_segments_stay_through_corrections_other_tables_and_new_settings(run):
    record("clips/walk.mp4")
    record("clips/run.mp4", seed=1)
    record("later/swim.mp4", seed=2)
    save("masks/walk/00004.png", draw_mask(30))
    write_table("walk,0.3,0.8,a", "walk,2,2.4,b", "run,1,1.4,c", "run,3,3.4,d")
    write_table("later/swim.mp4,5,9,e", header="path,start_frame,end_frame,name", file="later.csv")
    run(f"{FIRST} --engine dis --cluster local:2")
    assert "ignored" not in run(
        "pack later.csv --segments later.csv --masks masks --out parts.zarr"
    )
    save("masks/walk/00004.png", draw_mask(4))
    run(run("trace", None).partition("  vsodpipe ")[2].splitlines()[0])
    spans = {"a": (3, 8), "b": (20, 24), "c": (10, 14), "d": (30, 34), "e": (5, 9)}
    check_store({name: range(*span) for name, span in spans.items()})
    assert "vsodpipe pack" not in run("trace")
    run("store parts.zarr --check")
    run(f"{PACK} --stride 3 --force")
    Path("clips/run.mp4").unlink()
    run(PACK)
    run("pack parts.zarr --remove e")
    check_store({name: range(*spans[name], 3) for name in "abcd"})
    assert "keeps --segments" in run(PACK)


def test_a_hold_out_keeps_a_recording_on_one_side(run):
    for seed, name in enumerate(("walk", "run")):
        record(f"clips/{name}.mp4", range(60), seed=seed)
    write_table(
        *(f"{v},{n},{n}.2,{v[0]}{'xyz'[n // 2]}" for v in ("walk", "run") for n in (0, 2, 5))
    )
    run(FIRST)
    run("pack parts.zarr --size 24 --out copy.zarr")
    run("manifest copy.zarr --hold-out 0.2 --name split")
    sides = json.loads(Path("manifests/split.json").read_text())["datasets"]
    assert sorted([video["recording"] for video in side["videos"]] for side in sides) == [
        ["run"] * 3,
        ["walk"] * 3,
    ]


def test_a_folder_counts_by_its_names_and_given_flow_stays_within_a_segment(run):
    for number in (*range(11, 17), *range(70, 76)):
        save(f"clips/road/{number:05d}.png", draw_frame(number))
        save(f"masks/road/{number:05d}.png", draw_mask(number))
        Path("flow/road").mkdir(parents=True, exist_ok=True)
        np.save(f"flow/road/{number:05d}.npy", np.full((*SIZE, 2), number / 8, np.float32))
    assert "a row in --segments" in run("pack clips --size 16 --out whole.zarr")
    write_table(
        "road,12,15,a", "road,12,17,b", "road,72,,c", header="video,start_frame,end_frame,name"
    )
    assert "frames are missing" not in run(f"{FIRST} --map flow=flow")
    check_store({"a": range(12, 15), "b": range(12, 17), "c": range(72, 76)})
    flow = vp.VideoDataset("parts.zarr", flow="vectors").read("a")["flow"]
    assert (flow[:, 0, 0, 0] * 8).tolist() == [12, 13, 13]
    assert "vsodpipe pack" not in run("trace")
    np.save("flow/road/00013.npy", np.zeros((*SIZE, 2), np.float32))
    assert "vsodpipe pack" in run("trace", None)
    write_table("road,0,1,a")
    assert "line 2: the frames of road have no times" in run(PACK, 2)


def test_too_many_rows_are_refused_before_they_are_parsed(run, monkeypatch):
    record("clips/walk.mp4", range(4))
    write_table("walk,0,0.2,a", "# a comment", "walk,soon,,b")
    monkeypatch.setattr("vsodpipe.store.settings.MAX_VIDEOS", 1)
    assert "2 videos: a store holds 1 at most" in run(FIRST, 2)


def test_a_wrong_row_is_named_before_any_flow(run):
    record("clips/walk.mp4")
    for row, message in {
        "wakl.mp4,0,1,b": "wakl.mp4 is not among the recordings",
        "walk,2,3,a": "has the name a of line 2",
        "walk,01:03:00,,b": "has no frames; walk lasts 4 s",
        "walk,1.01,1.05,b": "has no frames; walk has a gap between the frames at 1 s and 1.1 s",
        "walk,2,1,b": "has no frames",
        "walk,1:75,,b": "'1:75' is no time",
        "walk,-1,,b": "'-1' is no time",
        "walk,1,5,2,b": "has more cells than the header",
        ",1,2,b": "names no video",
    }.items():
        write_table("walk,0,1,a", row)
        assert f"parts.csv, line 3: {message}" in run(FIRST, 2)
    assert not Path("parts.zarr/zarr.json").exists()
    assert "vsodpipe pack" in run("import --own mine clips --segments parts.csv", 2)
    write_table("walk,0,1,a", "walk,3.5,,b")
    assert vp.commands.pack("clips", segments="parts.csv", dry_run=True)["frames"] == 15


@pytest.mark.parametrize(
    "text, encoding",
    [
        ("sep=;\r\nVideo;Start;End;Name;;\r\nwalk.mp4;12,5;00:01:03;é;;\r\n;;;;;\r\n", "utf-8-sig"),
        ("My parts\t\t\t\nname\tend_time\tstart_time\tfile\né\t63\t0:12.5\twalk.mp4\n", "utf-16"),
        ('video, start, end, name, note\n"walk.mp4","12,5",1:03,é,"two\nlines"\n', "utf-8"),
    ],
)
def test_tables_as_spreadsheets_save_them(tmp_path, text, encoding):
    (tmp_path / "parts.csv").write_bytes(text.encode(encoding))
    ((_, name, segment, _),) = parse_rows(open_table(str(tmp_path / "parts.csv")).fit())
    assert (name, segment) == ("é", Segment("walk.mp4", 12.5, 63, is_timed=True))


@pytest.mark.parametrize("command", [PACK, "import --own mine clips"])
def test_masks_of_a_video_with_dropped_frames(run, command):
    record("clips/walk.mp4", (0, 1, 2, 6, 7, 8))
    assert "about 3 dropped frames" in run(f"{command} --masks masks")
    save("masks/walk/00008.png", draw_mask(8))
    said = run(f"{command} --masks masks", 2)
    assert "-fps_mode passthrough" in said and "remove" not in said


def test_rounded_timestamps_drop_no_frames():
    assert recording.count_dropped_frames(np.round(np.arange(9000) / 59.94, 3)) == 0
    assert recording.count_dropped_frames(np.delete(np.round(np.arange(9000) / 59.94, 3), 70)) == 1


def test_a_list_may_start_above_its_folder_and_names_the_option(run):
    record("sample/cat.mp4", range(3))
    write_table('./sample/cat.mp4,"[1]"', header="url,timestamp", file="sample/list.csv")
    assert "--segments sample/list.csv" in run("pack sample/list.csv --size 16 --out s.zarr")


@pytest.mark.parametrize("files", [1, 2])
def test_a_deep_tree_gets_a_pattern_that_works(run, files):
    for seed, camera in enumerate(("top", "wrist")):
        for number in range(files):
            record(f"robot/{camera}/chunk-000/file-{number}.mp4", range(2 + number), seed=seed)
    pattern = run("pack robot --out s.zarr", 2).partition("as in ")[2].split()[0]
    run(f"pack {pattern} --size 16 --out s.zarr")
    assert len(Store("s.zarr").videos) == 2


def test_a_last_placeholder_is_no_damage(tmp_path):
    """DivX packs two frames into a packet, and decodes the second at the next placeholder."""
    with av.open(str(tmp_path / "xvid.avi"), "w") as container:
        stream = container.add_stream("mpeg4", 10, {"bf": "2"}, height=SIZE[0], width=SIZE[1])
        frames = [av.VideoFrame.from_ndarray(draw_frame(number), "rgb24") for number in range(7)]
        contents = [bytes(packet) for frame in (*frames, None) for packet in stream.encode(frame)]
        contents[0] = contents[0].replace(b"Lavc", b"DivX503b1393p")  # p stands for packed
        contents[-1] += contents[2]  # an outdated B-frame, which the decoder skips
        contents.append(bytes.fromhex("000001b6579f"))  # a P-frame that is not coded
        for tick, packet in enumerate(map(av.Packet, contents)):
            packet.stream, packet.time_base = stream, Fraction(1, 10)
            packet.pts = packet.dts = tick
            container.mux(packet)
    assert len(list(video_files.frames(tmp_path / "xvid.avi"))) == 7


@pytest.mark.parametrize("command", [PACK, "import --own mine clips"])
def test_a_video_file_has_no_wrong_order(run, command):
    Path("clips").mkdir()
    with av.open("clips/road.mkv", "w") as container:
        stream = container.add_stream("ffv1", 10, height=SIZE[0], width=SIZE[1])
        for number in range(24):
            image = draw_frame(number // 2, seed=number % 2)
            save(f"frames/road/{number:05d}.png", image)
            container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "rgb24")))
        container.mux(stream.encode())
    assert "order is wrong" not in run(command)
    assert "order is wrong" in run("import --own folders frames")


def test_skip_bad_lists_the_rows_of_missing_and_short_videos(run):
    record("clips/walk.mp4")
    write_table("gone,0,1,a", "walk,0.3,1,b", "gone,1,2,c", "walk,5,6,d")
    said = run(f"{FIRST} --skip-bad")
    assert "line 2: gone is not among the recordings, and has 2 rows" in said
    assert "line 5: has no frames; walk lasts 4 s" in said
    check_store({"b": range(3, 10)})


def test_a_table_needs_neither_video_nor_name_where_these_are_clear(run):
    for seed, camera in enumerate(("top", "wrist")):
        record(f"robot/{camera}/chunk/file.mp4", range(6), seed=seed)
    write_table("0.1,0.3", header="start,end")
    assert "but there are 2 recordings" in run("pack 'robot/*/*/*' --segments parts.csv", 2)
    run("pack robot/top/chunk/file.mp4 --size native --segments parts.csv --out parts.zarr")
    assert Store("parts.zarr").numbers(0) == [1, 2]
    write_table(*(f"robot/{c}/chunk/file.mp4,0,0.2," for c in ("top", "wrist")), file="all.csv")
    run("pack all.csv --size 16 --segments all.csv --out all.zarr")
    assert list(Store("all.zarr").videos) == [f"{c}-chunk-file_0s-0.2s" for c in ("top", "wrist")]


def test_a_recording_does_not_get_the_rows_of_others_under_an_unknown_title(run):
    record("clips/1.mp4", range(6))
    write_table("1.mp4,0,0.2", header="movie,start,end")
    run(f"{PACK} --segments parts.csv")
    write_table("1,0,0.2", "2,0.2,0.4", header="scene,start,end")
    run(f"{PACK} --segments parts.csv")
    record("clips/walk.mp4", range(6), seed=1)
    write_table("walk,0,0.2", "swim,0.2,0.4", header="movie,start,end")
    said = run("pack clips/walk.mp4 --segments parts.csv --out other.zarr", 2)
    assert "'movie' seems to name several videos" in said


def test_an_update_names_the_stored_rows_that_the_tolerance_changes(run, monkeypatch):
    record("clips/walk.mp4")
    write_table("walk,0.5004,1,late", "walk,2,2.3,exact")
    with monkeypatch.context() as patch:  # as version 0.5 has packed it
        patch.setattr("vsodpipe.datasets.segments.TIME_TOLERANCE", 1e-6)
        run(FIRST)
    check_store({"late": range(6, 10), "exact": range(20, 23)})
    sources = Path("parts.zarr/sources/zarr.json")
    sources.write_text(sources.read_text().replace(', "has_nearest_bounds": true', ""))
    assert "of a frame means that frame: late (5 to 9)\n" in run(FIRST)
    check_store({"late": range(5, 10), "exact": range(20, 23)}, "clips/walk.mp4")
    assert "means that frame" not in run(FIRST)


def test_the_clock_of_a_player_is_named(run):
    Path("clips").mkdir()
    with av.open("clips/talk.mkv", "w") as container:
        video = container.add_stream("ffv1", 10, height=SIZE[0], width=SIZE[1])
        sound = container.add_stream("pcm_s16le", 8000, layout="mono")
        silence = av.AudioFrame.from_ndarray(np.zeros((1, 8000), np.int16), "s16", "mono")
        silence.sample_rate, silence.pts = 8000, 0
        container.mux(sound.encode(silence))
        for number in range(5):
            frame = av.VideoFrame.from_ndarray(draw_frame(number), "rgb24")
            frame.pts = 4 + number
            container.mux(video.encode(frame))
    write_table("talk,0,0.2,a")
    assert "shows the first frame of talk at 0.400 s" in run(f"{PACK} --segments parts.csv")
