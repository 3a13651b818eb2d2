"""Flow of one video: direction, gap, tail and formats, written and read back."""

import json
import pickle
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

import cv2
import numpy as np
import pytest

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import DatasetFolder, VideoFiles
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.flows import Flow, pairwise
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.compute import compute_video
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.compute.compute_video import WrittenFlow
from vsodpipe.flows.compute.video_plan import FlowTask, Output
from vsodpipe.flows.files import read_flo, read_kitti
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output import raw as flow_raw
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import derived, images
from vsodpipe.io.files import remove, write_bytes

LEVELS = (10, 13, 21, 40, 44)


class Levels:
    """An engine whose flow encodes its frames: u is the level of the target, v of the source."""

    fingerprint: dict[str, object] = {"engine": "levels"}
    calls = 0

    def clip(self, frames: Iterable, direction: str = "forward", gap: int = 1) -> Iterator:
        def flow(source: np.ndarray, target: np.ndarray) -> Flow:
            self.calls += 1
            made = np.empty((*source.shape[:2], 2), np.float32)
            made[..., 0], made[..., 1] = target.mean(), source.mean()
            return made

        return pairwise(flow, frames, direction, gap, least=1)


@pytest.fixture(autouse=True)
def small_shards(monkeypatch):
    """A shard of the usual size has room for 32768 of these frames, and takes long to write."""
    monkeypatch.setattr(flow_raw, "SHARD_BYTES", 8 * 16 * 24 * 4)


def nothing() -> None:
    pass


def made_video(root: Path, levels: Iterable[int] = LEVELS) -> VideoFiles:
    for t, level in enumerate(levels):
        image = np.full((16, 24, 3), level, np.uint8)
        write_bytes(root / f"S/a/RGB/f{t + 3:03d}.png", images.encode_png(image))
    return catalogue.find("S", root).videos[0]


def write(
    video: VideoFiles,
    engine: object,
    options: FlowOptions,
    todo: Sequence[Output],
    advance: Callable[[], None],
) -> WrittenFlow:
    task = FlowTask(video, tuple(todo), tuple(todo), len(video.frames))
    return compute_video.compute_video_flow(engine, options, print, task, advance)  # type: ignore[arg-type]


def run(video: VideoFiles, options: FlowOptions, engine: object = None) -> WrittenFlow:
    engine = engine or Levels()
    todo = flow_video.list_outputs(video, engine.fingerprint, options)  # type: ignore[attr-defined]
    done = write(video, engine, options, todo, nothing)
    assert all(flow_video.is_done(video, output) for output in todo)
    return done


def pairs(folder: Path) -> dict[str, tuple[int, int]]:
    """Return the levels of source and target for every `.flo` file."""
    found = {file.stem: read_flo(file)[3, 4] for file in sorted(folder.glob("*.flo"))}
    return {name: (round(float(v)), round(float(u))) for name, (u, v) in found.items()}


def expected(levels: tuple[int, ...], way: str, gap: int, tail: str) -> dict[str, tuple[int, int]]:
    found = {}
    step = gap if way == "forward" else -gap
    inside = [t for t in range(len(levels)) if 0 <= t + step < len(levels)]
    for t, level in enumerate(levels):
        name = f"f{t + 3:03d}"
        if t in inside:
            found[name] = (level, levels[t + step])
        elif tail == "backward":
            found[name] = (level, levels[t - step])
        elif tail == "repeat":
            nearest = inside[-1 if way == "forward" else 0]
            found[name] = (levels[nearest], levels[nearest + step])
        elif tail == "zero":
            found[name] = (0, 0)
    return found


@pytest.mark.parametrize(
    ("gap", "tail", "count"),
    [
        (1, "backward", 1),
        (2, "backward", 3),
        (2, "backward", 4),
        (2, "repeat", 2),
        (2, "repeat", 3),
        (2, "zero", 1),
        (2, "none", 1),
        (2, "none", 5),
    ],
)
def test_the_files_of_each_direction(tmp_path: Path, gap: int, tail: str, count: int) -> None:
    video = made_video(tmp_path, LEVELS[:count])
    least = {"backward": 2 * gap, "repeat": gap + 1}.get(tail, 0)
    for direction in ("forward", "backward", "both"):
        options = FlowOptions(tail, formats=("flo",), direction=direction, gap=gap)  # type: ignore[arg-type]
        remove(tmp_path / "S/a/FLOW_FLO")
        remove(tmp_path / "S/a/FLOW_BACKWARD_FLO")
        if count < least:
            with pytest.raises(DataError, match=f"expected at least {least} frames.*--tail zero"):
                run(video, options)
            assert {p.name for p in (tmp_path / "S/a").iterdir()} == {"RGB"}
            continue
        done = run(video, options)
        assert done.entry_count == flow_video.count_entries(count, options)
        for way, name in (("forward", "FLOW_FLO"), ("backward", "FLOW_BACKWARD_FLO")):
            wanted = expected(LEVELS[:count], way, gap, tail)
            assert pairs(tmp_path / "S/a" / name) == (wanted if way in options.directions else {})
            assert done.entry_count == len(wanted)


def test_both_directions_in_all_formats_are_computed_once(tmp_path: Path) -> None:
    video, engine = made_video(tmp_path), Levels()
    options = FlowOptions(formats=("raw", "kitti", "jpg", "flo"), direction="both")
    steps: list[None] = []
    todo = flow_video.list_outputs(video, engine.fingerprint, options)
    write(video, engine, options, todo, lambda: steps.append(None))
    assert engine.calls == 2 * 4 + 2 and len(steps) == 5
    assert [output.folder.name for output in todo] == [
        *("FLOW", "FLOW_RAW", "FLOW_KITTI", "FLOW_FLO"),
        *("FLOW_BACKWARD", "FLOW_BACKWARD_RAW", "FLOW_BACKWARD_KITTI", "FLOW_BACKWARD_FLO"),
    ]
    kinds = set()
    for output in todo:
        record = flow_record.read_metadata(output.folder)
        assert record is not None and record["direction"] == output.way
        assert ("colour" in record) == (output.format_name == "jpg")
        kinds.add(record["fingerprint"])
    assert len(kinds) == 8
    folder, way = tmp_path / "S/a", expected(LEVELS, "backward", 1, "backward")
    names, array = flow_raw.open_raw_flow(folder / "FLOW_BACKWARD_RAW")
    assert names == list(way)
    for t, (name, (source, target)) in enumerate(way.items()):
        kitti, valid = read_kitti(folder / f"FLOW_BACKWARD_KITTI/{name}.png")
        assert valid.all() and (kitti == (target, source)).all()
        raw = np.asarray(array[t]) * array.attrs["scale_factor"]
        assert (raw[0] == target).all() and (raw[1] == source).all()
    assert len(list((folder / "FLOW_BACKWARD").glob("*.jpg"))) == 5
    # each direction alone finds its finished folder
    for direction in ("forward", "backward"):
        alone = flow_video.list_outputs(video, engine.fingerprint, FlowOptions(direction=direction))
        assert flow_video.is_done(video, alone[0])


def test_only_missing_flow_is_written(tmp_path: Path) -> None:
    video, engine = made_video(tmp_path), Levels()
    options = FlowOptions(formats=("jpg", "flo"), direction="both")
    todo = flow_video.list_outputs(video, engine.fingerprint, options)[3:]
    write(video, engine, options, todo, nothing)
    assert {p.name for p in (tmp_path / "S/a").iterdir()} == {"RGB", "FLOW_BACKWARD_FLO"}
    assert engine.calls == 5
    assert write(video, engine, options, (), nothing) == WrittenFlow(5, 0, was_up_to_date=True)


def test_the_default_record_is_unchanged() -> None:
    """Folders that version 1 wrote, before there were other formats, stay valid."""
    video = VideoFiles("a", Path("a/FLOW"))
    (output,) = flow_video.list_outputs(video, {"engine": "dis"}, FlowOptions())
    record = {
        **{"version": 1, "engine": {"engine": "dis"}, "direction": "forward", "gap": 1},
        **{"tail": "backward", "colour": "frame", "format": "jpeg 95 4:4:4"},
    }
    assert output.metadata == flow_record.add_fingerprint(record) and list(output.metadata)[
        :-1
    ] == list(record)
    for thing in (output, FlowOptions(), WrittenFlow(1, 2.0, {"a": 3})):
        assert pickle.loads(pickle.dumps(thing)) == thing


@pytest.mark.parametrize(
    ("name", "folders"),
    [
        ("a/RGB", ("a/FLOW", "a/FLOW_RAW")),
        ("JPEGImages/480p/a", ("JPEGFlows/480p/a", "JPEGFlows_RAW/480p/a")),
        ("JPEGImages/a", ("JPEGFlows/a", "JPEGFlows_RAW/a")),
    ],
)
def test_formats_have_folders_side_by_side(
    tmp_path: Path, name: str, folders: tuple[str, str]
) -> None:
    image = images.encode_png(np.zeros((16, 24, 3), np.uint8))
    write_bytes(tmp_path / "S" / name / "00000.png", image)
    (video,) = catalogue.find("S", tmp_path).videos
    assert video.flow_folder == tmp_path / "S" / folders[0]
    options = FlowOptions(formats=("raw", "png"))
    found = [output.folder for output in flow_video.list_outputs(video, {}, options)]
    assert found == [tmp_path / "S" / folder for folder in folders]


def test_formats_below_out(tmp_path: Path) -> None:
    video, out = (
        VideoFiles("clip", tmp_path / "clip.mp4_FLOW", file=tmp_path / "clip.mp4"),
        Path("o"),
    )
    two = FlowOptions(formats=("flo", "jpg"))

    def moved(*videos: VideoFiles, several: bool) -> VideoFiles:
        dataset = DatasetFolder("clips", tmp_path, videos)
        return flow_video.redirect_flow(dataset, out, several).videos[0]

    def places(video: VideoFiles, options: FlowOptions) -> list[str]:
        return [output.folder.as_posix() for output in flow_video.list_outputs(video, {}, options)]

    assert places(video, two)[1] == (tmp_path / "clip.mp4_FLOW_FLO").as_posix()
    one = moved(video, several=False)
    assert places(one, FlowOptions(formats=("flo",), direction="backward")) == ["o"]
    one = moved(video, video, several=False)
    assert places(one, FlowOptions(formats=("flo",))) == ["o/clip"]
    several = moved(video, several=True)
    assert places(several, two) == ["o/FLOW", "o/FLOW_FLO"]
    several = moved(video, video, several=True)
    assert places(several, two) == ["o/FLOW/clip", "o/FLOW_FLO/clip"]


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"formats": ("jpg", "png")}, "jpg or png"),
        ({"formats": ()}, "none twice"),
        ({"formats": ("flo", "flo")}, "none twice"),
        ({"formats": ("gif",)}, "unknown flow format 'gif'"),
        ({"direction": "up"}, "unknown flow direction"),
        ({"gap": 0}, "gap of 1"),
        ({"tail": "x"}, "tail rule"),
        ({"colour": "radius:-1"}, "colour rule"),
    ],
)
def test_wrong_options(wrong: dict, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        FlowOptions(**wrong)


class Given(Levels):
    """An engine that returns the given flows."""

    def __init__(self, given: list[Flow]) -> None:
        self.given = given

    def clip(self, frames: Iterable, direction: str = "forward", gap: int = 1) -> Iterator:
        list(frames)
        return iter(self.given)


def smooth_flow(seed: int, size: tuple[int, int] = (16, 24)) -> Flow:
    noise = np.random.default_rng(seed).normal(size=(*size, 2)).astype(np.float32)
    return np.asarray(cv2.GaussianBlur(noise * (seed + 1) * 9, (0, 0), 2), np.float32)


@pytest.mark.parametrize("colour", ["frame", "radius:3", "video"])
def test_the_colour_rule_sets_the_radius(tmp_path: Path, colour: str) -> None:
    given = [smooth_flow(t) for t in range(4)]
    given[1][2, 3] = (30, -40)
    run(made_video(tmp_path), FlowOptions("none", colour, formats=("png",)), Given(given))
    radius = {"frame": None, "radius:3": 3, "video": 50}[colour]
    for t, flow in enumerate(given):
        file = tmp_path / f"S/a/FLOW/f{t + 3:03d}.png"
        assert file.read_bytes() == images.encode_png(flow_to_picture(flow, radius))


def test_frames_without_motion_are_counted(tmp_path: Path) -> None:
    video = made_video(tmp_path)
    given = [np.full((16, 24, 2), size, np.float32) for size in (0, (1, 0), 3, 0.5)]
    for colour in ("frame", "video", "radius:2"):
        remove(tmp_path / "S/a/FLOW")
        done = run(video, FlowOptions("zero", colour), Given(given))
        assert done == WrittenFlow(5, pytest.approx(3 * 2**0.5), {"a": 2}), (
            "the zero flow of the tail was counted"
        )
    remove(tmp_path / "S/a/FLOW")
    still = [np.zeros((16, 24, 2), np.float32)] * 4
    written = run(video, FlowOptions("repeat", "video"), Given(still))
    assert written.still_counts == {video.name: 5}
    assert images.read_image(tmp_path / "S/a/FLOW/f003.jpg").min() == 255


@pytest.mark.parametrize("form", ["kitti", "raw"])
def test_motion_that_is_no_number_is_refused(tmp_path: Path, form: str) -> None:
    video, given = made_video(tmp_path), [smooth_flow(t) for t in range(4)]
    given[2][3, 4, 1] = np.nan
    with pytest.raises(DataError, match="expected finite numbers"):
        run(video, FlowOptions("none", formats=(form,)), Given(given))
    assert {p.name for p in (tmp_path / "S/a").iterdir()} == {"RGB"}


@pytest.mark.parametrize("form", ["kitti", "raw"])
def test_motion_beyond_16_bits_is_shortened_and_counted(tmp_path, form, caplog):
    video, given = made_video(tmp_path), [smooth_flow(t) for t in range(4)]
    given[2][3, 4] = 512, -1024
    run(video, FlowOptions("none", formats=(form, "flo")), Given(given))
    assert "video a: shortened 1 flow vector in 1 frame to 512 px" in caplog.text
    if form == "kitti":
        stored = read_kitti(tmp_path / "S/a/FLOW_KITTI/f005.png")[0]
    else:
        stored = flow_raw.open_raw_flow(tmp_path / "S/a/FLOW_RAW")[1][2].transpose(1, 2, 0) / 64
    np.testing.assert_array_equal(read_flo(tmp_path / "S/a/FLOW_FLO/f005.flo"), given[2])
    given[2][3, 4] = 256, -512
    np.testing.assert_allclose(stored, given[2], atol=1 / 64)


def test_raw_flow_has_no_entries_for_frames_without_flow(tmp_path):
    run(made_video(tmp_path), FlowOptions("none", formats=("raw",), direction="both", gap=2))
    for way, folder, sign in (("forward", "FLOW_RAW", "+"), ("backward", "FLOW_BACKWARD_RAW", "-")):
        names, array = flow_raw.open_raw_flow(tmp_path / "S/a" / folder)
        levels = [(v, u) for u, v in (array[:, :, 0, 0] / 64).tolist()]
        assert dict(zip(names, levels, strict=True)) == expected(LEVELS, way, 2, "none")
        assert (array.attrs["direction"], array.attrs["last_frame"]) == (f"t -> t{sign}2", "none")


def test_cuts_are_recorded_by_the_names_of_their_frames(tmp_path):
    video = made_video(tmp_path, (10, 12, 90, 93, 94))
    assert run(video, FlowOptions()).cuts == {"a": ["f005"]}
    details = json.loads((tmp_path / "S/a/FLOW/flow.json").read_text())["made"]
    assert (details["cuts"], details["entries"]) == (["f005"], 5)


def test_raw_flow_without_a_shard_is_unfinished(tmp_path: Path) -> None:
    video = made_video(tmp_path)
    options = FlowOptions(formats=("raw",))
    run(video, options)
    (output,) = flow_video.list_outputs(video, Levels.fingerprint, options)
    (tmp_path / "S/a/FLOW_RAW/flow.zarr/flow/c/0/0/0/0").unlink()
    assert not flow_video.is_done(video, output)
    with pytest.raises(DataError, match="0 of 1 flow shards"):
        flow_raw.open_raw_flow(output.folder)


def test_too_few_flows_write_nothing(tmp_path: Path) -> None:
    video = made_video(tmp_path)
    for form in ("jpg", "flo", "raw"):
        with pytest.raises(VsodpipeError, match="has ended after 3 flows for 5 frames"):
            run(
                video,
                FlowOptions("none", formats=(form,)),
                Given([smooth_flow(t) for t in range(3)]),
            )
    assert {p.name for p in (tmp_path / "S/a").iterdir()} == {"RGB"}


@pytest.mark.parametrize("error", [DataError("a"), KeyboardInterrupt(), OSError(28, "disk full")])
@pytest.mark.parametrize("place", ["decode", "engine", "write", "progress"])
def test_an_error_ends_all_threads_and_leaves_no_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: BaseException, place: str
) -> None:
    video = made_video(tmp_path, range(20))
    engine, advance = Levels(), nothing

    def fail_at(number: int) -> Callable[..., None]:
        left = [number]

        def step(*_: object) -> None:
            left[0] -= 1
            if not left[0]:
                raise error

        return step

    step = fail_at(3)
    if place == "decode":
        read = images.read_image
        monkeypatch.setattr(images, "read_image", lambda path: (step(), read(path))[1])
    elif place == "engine":
        whole = engine.clip
        monkeypatch.setattr(
            engine, "clip", lambda *a: ((step(), flow)[1] for flow in whole(*a)), raising=False
        )
    elif place == "write":
        encode = images.encode_jpeg
        monkeypatch.setattr(images, "encode_jpeg", lambda *a: (step(), encode(*a))[1])
    else:
        advance = step
    before = set(threading.enumerate())
    (output,) = flow_video.list_outputs(video, engine.fingerprint, FlowOptions())
    wanted = VsodpipeError if isinstance(error, OSError) else type(error)
    with pytest.raises(wanted):
        write(video, engine, FlowOptions(), [output], advance)
    assert set(threading.enumerate()) <= before
    assert {p.name for p in (tmp_path / "S/a").iterdir()} == {"RGB"}


def test_a_folder_that_only_lacks_its_name_is_not_computed_again(tmp_path, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    video, engine = made_video(tmp_path, (10, 12, 90, 93, 94)), Levels()
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(derived, "check_unchanged", interrupt)
        run(video, FlowOptions())
    written = run(video, FlowOptions(), engine)
    assert written == WrittenFlow(5, 0, resumed_count=5, cuts={"a": ["f005"]})
    assert engine.calls == 0
