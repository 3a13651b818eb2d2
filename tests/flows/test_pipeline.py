"""Which thread prepares, launches and finishes flow, and that the engine need not wait for them."""

import threading
from itertools import count

import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows import pipeline
from vsodpipe.flows.compute import compute_video
from vsodpipe.flows.compute.engine_errors import EngineError, FramePlace
from vsodpipe.flows.engines import resized
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.job import compute_dataset_flow
from vsodpipe.flows.output import writers
from vsodpipe.flows.records.journal import Journal
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.predict.flow import shot_vectors
from vsodpipe.runtime.progress import Reporter

LEVELS = (10, 13, 21, 28, 30, 39, 40, 44, 52)
SIZE = (48, 64)
PATIENCE = 60
"""Seconds after which a thread stops waiting for one that is stuck."""


def make_frames(levels=LEVELS):
    return [np.full((*SIZE, 3), level, np.uint8) for level in levels]


def write_video(folder, levels=LEVELS):
    for number, frame in enumerate(make_frames(levels)):
        write_bytes(folder / f"{number:05d}.png", images.encode_png(frame))
    return folder


def read_levels(first, second):
    """Return a flow whose u is the level of the `first` frame, and v that of the `second`."""
    return np.stack([first[..., 0], second[..., 0]], -1).astype(np.float32)


@pytest.fixture
def threads(monkeypatch):
    """The threads that have shrunk frames and enlarged flow, by the name of the function."""
    found = {}

    def watch(name):
        function = getattr(resized, name)

        def note_thread(*arguments):
            found.setdefault(name, set()).add(threading.current_thread())
            return function(*arguments)

        monkeypatch.setattr(resized, name, note_thread)

    watch("downscale_frame")
    watch("upscale_flow")
    return found


@pytest.mark.parametrize(
    "job", ["optical_flow", "flow", pytest.param("pack", marks=pytest.mark.slow)]
)
def test_the_calling_thread_only_runs_the_engine(job, threads, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    video = write_video(tmp_path / "clip")
    (tmp_path / "engine.py").write_text(
        "import threading, numpy\n"
        "def flow(frame, following):\n"
        f"    assert threading.get_ident() == {threading.get_ident()}\n"
        "    return numpy.ones((*frame.shape[:2], 2))\n"
    )
    if job == "optical_flow":
        assert {flow.mean() for flow in vp.optical_flow(video, "engine.py", max_side=32)} == {2}
    else:
        out = "out.zarr" if job == "pack" else "out"
        getattr(vp.commands, job)("clip", engine="engine.py", max_side=32, out=out, quiet=True)
    assert set(threads) == {"downscale_frame"} | ({"upscale_flow"} if job != "pack" else set())
    assert threading.current_thread() not in set.union(*threads.values())


@pytest.mark.parametrize("engine", [read_levels, "dis"])
def test_a_camera_is_read_in_the_calling_thread_and_never_ahead(engine, threads):
    readers = []

    def camera():
        for frame in make_frames():
            readers.append(threading.current_thread())
            yield frame

    taken = [len(readers) for _ in vp.optical_flow(camera(), engine, max_side=32)]
    assert taken == list(range(2, len(LEVELS) + 1))
    assert set(readers) | set.union(*threads.values()) == {threading.current_thread()}


def test_frames_that_are_read_ahead_may_share_a_buffer(monkeypatch):
    def reuse_buffer():
        buffer = np.empty((*SIZE, 3), np.uint8)
        for level in LEVELS:
            buffer[:] = level
            yield buffer

    def prepare_late(function, items, *_, **__):
        yield from map(function, list(items))

    engine = flows.create(read_levels)
    monkeypatch.setattr(type(engine), "reads_ahead", True)
    monkeypatch.setattr(pipeline, "map_lazily", prepare_late)
    assert [flow[0, 0, 0] for flow in engine.clip(reuse_buffer())] == list(LEVELS[:-1])


def test_an_engine_may_reuse_its_array_before_the_flow_is_finished():
    class Reusing:
        fingerprint = {}

        def clip(self, frames, direction):
            flow = np.empty((24, 32, 2), np.float32)
            for first, second in pipeline.pair_frames(frames, 1):
                flow[:] = read_levels(first, second)
                yield flow

    engine = resized.Resized(Reusing(), 32)
    launched = list(pipeline.launch_flows(engine, make_frames(), "forward", 1))
    assert [finish()[0, 0, 0] / 2 for (finish,) in launched] == list(LEVELS[:-1])


def test_an_engine_may_require_the_gap(tmp_path):
    class Strict:
        def clip(self, frames, direction, gap):
            return flows.pairwise(read_levels, frames, direction, gap, least=1)

    assert len(list(vp.optical_flow(write_video(tmp_path / "clip"), Strict()))) == len(LEVELS) - 1


def test_the_flow_before_a_corrupt_frame_comes_before_its_error(tmp_path):
    video = write_video(tmp_path / "clip")
    (video / "00006.png").write_bytes((video / "00006.png").read_bytes()[:60])
    before = set(threading.enumerate())
    found = []
    with pytest.raises(DataError, match="00006"):
        for flow in vp.optical_flow(video, read_levels, max_side=32):
            found.append(flow[0, 0, 0] / 2)
    assert found == list(LEVELS[:5])
    assert set(threading.enumerate()) <= before


def test_an_endless_video_is_read_only_a_few_frames_ahead():
    numbers = count()
    frames = (make_frames([0])[0] for _ in numbers)
    results = pipeline.compute_flows(flows.create(read_levels, max_side=32), frames, "forward", 1)
    for _ in range(20):
        next(results)
    assert next(numbers) == 21 + pipeline.PREPARED_AHEAD + pipeline.FINISHED_AHEAD
    results.close()


def run_flow(root, on_pair):
    """Compute two videos with an engine that passes the level of each pair to `on_pair`."""

    def estimate(first, second):
        on_pair(first[0, 0, 0])
        return read_levels(first, second)

    write_video(root / "S/a/RGB", LEVELS[:5])
    write_video(root / "S/b/RGB", LEVELS[5:])
    engine = flows.create(estimate)
    return compute_dataset_flow(
        catalogue.find("S", root), engine, FlowOptions(), Reporter(quiet=True)
    )


@pytest.mark.parametrize("slow_step", ["checkpoint", "publication"])
def test_the_engine_goes_on_to_the_next_video_during_a_slow_step(slow_step, tmp_path, monkeypatch):
    owner, name = (Journal, "commit")
    if slow_step == "publication":
        owner, name = (compute_video, "_publish_draft")
    step, has_gone_on = getattr(owner, name), threading.Event()

    def wait_for_engine(*arguments):
        assert has_gone_on.wait(PATIENCE)
        step(*arguments)

    monkeypatch.setattr(compute_video, "CHECKPOINT_PAIRS", 2)
    monkeypatch.setattr(owner, name, wait_for_engine)
    summary = run_flow(tmp_path, lambda level: level == LEVELS[6] and has_gone_on.set())
    assert summary.computed == len(list(tmp_path.glob("S/*/FLOW/*.jpg"))) == len(LEVELS)


def test_the_next_video_is_decoded_while_the_engine_ends_this_one(tmp_path, monkeypatch):
    has_begun, read_image = threading.Event(), images.read_image

    def note_video(path):
        if path.parts[-3] == "b":
            has_begun.set()
        return read_image(path)

    def wait_for_decoder(level):
        assert level != LEVELS[3] or has_begun.wait(PATIENCE)

    monkeypatch.setattr(images, "read_image", note_video)
    assert run_flow(tmp_path, wait_for_decoder).computed == len(LEVELS)


def test_a_failure_behind_the_engine_is_reported_for_its_own_video(tmp_path, monkeypatch):
    has_gone_on, put = threading.Event(), writers.FrameFileWriter.put

    def fail_late(self, entry):
        if entry.where == "video a, frame 00004":
            assert has_gone_on.wait(PATIENCE)
            raise OSError("broken")
        put(self, entry)

    monkeypatch.setattr(writers.FrameFileWriter, "put", fail_late)
    before = set(threading.enumerate())
    with pytest.raises(VsodpipeError, match=r"a.FLOW.*broken"):
        run_flow(tmp_path, lambda level: level == LEVELS[6] and has_gone_on.set())
    assert not (tmp_path / "S/a/FLOW").exists()
    assert set(threading.enumerate()) <= before


@pytest.mark.parametrize("error", [KeyboardInterrupt, RuntimeError])
def test_the_previous_video_is_finished_if_the_next_one_stops(error, tmp_path):
    def stop(level):
        if level == LEVELS[5]:
            raise error

    with pytest.raises(EngineError if error is RuntimeError else error):
        run_flow(tmp_path, stop)
    assert len(list(tmp_path.glob("S/a/FLOW/*.jpg"))) == 5
    assert [path.name for path in (tmp_path / "S/b").iterdir()] == ["RGB"]


@pytest.mark.parametrize("large_pixels", [1, 10**6])
def test_a_file_gives_the_pairs_of_its_gap(tmp_path, monkeypatch, large_pixels):
    monkeypatch.setattr(pipeline, "LARGE_FRAME_PIXELS", large_pixels)
    computed = vp.optical_flow(write_video(tmp_path), read_levels, gap=2)
    assert [tuple(flow[0, 0]) for flow in computed] == list(zip(LEVELS, LEVELS[2:], strict=False))


def test_flow_goes_on_after_the_main_thread_has_ended(tmp_path, monkeypatch):
    computed = vp.optical_flow(write_video(tmp_path), read_levels)
    levels = [next(computed)[0, 0, 0]]
    with monkeypatch.context() as ended:
        ended.setattr("concurrent.futures.thread._shutdown", True)
        levels += [flow[0, 0, 0] for flow in computed]
    assert levels == list(LEVELS[:-1])


def test_the_first_backward_flows_of_a_shot_repeat_its_first_pair():
    options = FlowOptions(direction="both", gap=2, tail="repeat")
    numbered = [(0, frame) for frame in make_frames()]
    inputs = shot_vectors.compute_vectors(
        flows.create(read_levels),
        numbered,
        options,
        True,
        lambda _: None,
        is_live=True,
        place=FramePlace("v", str),
    )
    backward = [tuple(pending["flow_backward"]()[0, 0]) for pending in inputs]
    assert backward[:4] == [(21, 10), (21, 10), (21, 10), (28, 13)]
