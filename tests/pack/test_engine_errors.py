"""An engine that fails on a video names it, and `--skip-bad` goes on without that video."""

import json
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.cluster import start_scheduler
from helpers.stores import use_small_shards
from helpers.videos import read_store
from vsodpipe.errors import DataError
from vsodpipe.flows.compute.engine_errors import EngineError
from vsodpipe.pack.writer import write

ENGINE = """
import numpy as np

def flow(frame, following):
    if frame[0, 0, 0] == 107:
        {fault}
    return np.full((*frame.shape[:2], 2), frame[0, 0, 0] / 64)
"""
LEVELS = {"a": 50, "b": 103, "c": 150}
"""The grey level of each video's first frame. It grows by one a frame, so b fails at frame 4."""
SKIP = ("--engine", "engine.py", "--size", "32x40", "--skip-bad", "--json")


def render(level):
    return np.arange(level, level + 7, dtype=np.uint8).repeat(16 * 16 * 3).reshape(7, 16, 16, 3)


def write_engine(fault="raise ValueError('odd frame')"):
    Path("engine.py").write_text(ENGINE.format(fault=fault))


def write_folders(root, names):
    for name in names:
        Path(root, name, "RGB").mkdir(parents=True)
        for number, frame in enumerate(render(LEVELS[name])):
            cv2.imwrite(f"{root}/{name}/RGB/{number:05d}.png", frame)


@pytest.fixture(autouse=True)
def project(vsodpipe, monkeypatch):
    use_small_shards(monkeypatch)
    write_engine()


def write_store(videos, url="s.zarr", **options):
    vp.write_store(url, videos, engine="engine.py", size=(32, 40), quiet=True, **options)


@pytest.mark.parametrize("wrap", [np.asarray, iter])
@pytest.mark.parametrize("stride", [1, 2])
def test_the_error_names_the_video_and_its_own_frame(wrap, stride):
    with pytest.raises(EngineError, match="video b, frame 4: .* ValueError: odd frame") as caught:
        write_store({"b": {"img": wrap(render(103))}}, stride=stride)
    assert "engine.py, line 6" in str(caught.value)


def test_the_frame_of_an_error_counts_from_the_start_and_not_from_a_cut():
    frames = np.concatenate([np.full((5, 16, 16, 3), 250, np.uint8), render(103)])
    with pytest.raises(EngineError, match="video b, frame 9: "):
        write_store({"b": {"img": frames}})


def test_the_frame_that_pack_decodes_counts_from_the_start_too(vsodpipe):
    Path("clips/b").mkdir(parents=True)
    for number, frame in enumerate([*np.full((2, 16, 16, 3), 250, np.uint8), *render(106)]):
        cv2.imwrite(f"clips/b/{number:05d}.png", frame)
    code, _, err = vsodpipe("pack", "clips/b", *SKIP[:4], "--out", "s.zarr")
    assert code == 1 and "00003.png: the flow engine" in " ".join(err.split())


def test_a_stored_video_stays_if_the_engine_fails_on_its_replacement(vsodpipe, monkeypatch):
    write_folders("clips", "ac")
    words = ("pack", "clips/a", "clips/c", *SKIP, "--out", "s.zarr")
    assert vsodpipe(*words)[0] == 0
    before = read_store("s.zarr")
    for number, frame in enumerate(render(LEVELS["b"])):
        cv2.imwrite(f"clips/a/RGB/{number:05d}.png", frame)
    code, _, err = vsodpipe(*words)
    assert code == 0 and "skipped" in err and read_store("s.zarr") == before


@pytest.mark.parametrize(
    "fault", ["return np.full((16, 16, 2), np.nan)", "return np.zeros(3)"], ids=["nan", "shape"]
)
def test_unusable_flow_is_an_error_of_the_engine(fault):
    write_engine(fault)
    with pytest.raises(EngineError, match="video b, frame 4: .* expected .* skip_bad=True"):
        write_store({"b": {"img": render(103)}})


@pytest.mark.parametrize(
    "error",
    [
        "RuntimeError('CUDA error: launch failure')",
        "MemoryError()",
        'RuntimeError("DefaultCPUAllocator: can\'t allocate memory")',
        "RuntimeError('std::bad_alloc')",
        'RuntimeError("can\'t start new thread")',
        "RuntimeError('VK_ERROR_DEVICE_LOST')",
    ],
)
def test_a_fault_of_the_device_stops_the_job(error):
    write_engine(f"raise {error}")
    with pytest.raises((RuntimeError, MemoryError)) as caught:
        write_store({name: {"img": render(LEVELS[name])} for name in "ab"}, skip_bad=True)
    assert caught.value.__notes__ == ["at video b, frame 4"]


def test_an_error_of_the_frames_is_not_blamed_on_the_engine():
    class Frames:
        reads = 0

        def __len__(self):
            return 7

        def __getitem__(self, number):
            self.reads += number == 5
            return render(50 + (self.reads > 1))[number]

    with pytest.raises(DataError, match="has changed since it was checked") as caught:
        write_store({"a": {"img": Frames()}})
    assert not isinstance(caught.value, EngineError)


@pytest.mark.slow
@pytest.mark.parametrize("wrap", [np.asarray, iter])
def test_write_store_skips_the_video(wrap):
    write_store({name: {"img": wrap(render(LEVELS[name]))} for name in "abc"}, skip_bad=True)
    write_store({name: {"img": render(LEVELS[name])} for name in "ac"}, "good.zarr")
    assert read_store("s.zarr") == read_store("good.zarr")
    assert [bad["video"] for bad in vp.Store("s.zarr").metadata["skipped"]] == ["b"]


@pytest.mark.slow
def test_an_engine_that_always_fails_stops_the_job(monkeypatch):
    monkeypatch.setattr(write, "MAX_ENGINE_FAILURES", 2)
    with pytest.raises(EngineError, match="failed on 1 other video too"):
        write_store({name: {"img": render(107)} for name in "xyz"}, skip_bad=True)


def test_failures_that_a_store_knows_do_not_stop_its_update(monkeypatch):
    videos = {name: {"img": render(107)} for name in "xyz"} | {"a": {"img": render(50)}}
    write_store(videos, skip_bad=True)
    monkeypatch.setattr(write, "MAX_ENGINE_FAILURES", 2)
    write_store(videos | {"c": {"img": render(150)}}, skip_bad=True)
    assert vp.Store("s.zarr").videos == ["a", "c"]


@pytest.mark.slow
@pytest.mark.parametrize("route", ["folders", "segments", "cluster"])
def test_pack_skips_the_video_and_tries_it_again(vsodpipe, route):
    write_folders("clips", "abc")
    Path("t.csv").write_text("video,start_frame,end_frame\na,0,6\nb,2,6\nc,1,6\n")
    with start_scheduler(workers=int(route == "cluster")) as scheduler:
        options = {
            "segments": ("--segments", "t.csv"),
            "cluster": ("--cluster", scheduler.scheduler_address),
        }.get(route, ())
        words = ("pack", "clips/a", "clips/b", "clips/c", *SKIP, *options)
        for is_repeated in (False, True):
            code, out, err = vsodpipe(*words, "--out", "s.zarr")
            assert code == 0 and "interrupted" not in err, err
            summary = json.loads(out)
            assert (summary["videos"], summary["kept"]) == (2, is_repeated)
            assert "00004.png: the flow engine has raised" in summary["skipped"][0]["reason"]
            assert not Path("s.zarr/.pack").exists()
    assert vsodpipe("store", "s.zarr", "--check")[0] == 0
    store = vp.Store("s.zarr")
    assert store.read(1, -1, "img")[0, 0, 0] in (155, 156)


@pytest.mark.slow
def test_flow_names_the_video_and_pack_skips_it_among_flow_files(vsodpipe):
    write_folders("datasets/mine", "abc")
    code, _, err = vsodpipe("flow", "mine", "--engine", "engine.py")
    assert code == 1 and "video b, frame 00004: the flow engine has raised" in " ".join(err.split())
    code, out, err = vsodpipe("pack", "mine", *SKIP)
    assert code == 0 and Path("datasets/mine/c/FLOW").is_dir(), err
    assert vp.Store(json.loads(out)["path"]).videos == ["a", "c"]


@pytest.mark.slow
def test_a_worker_in_another_folder_writes_the_same_records(vsodpipe, monkeypatch):
    from vsodpipe.flows import job

    compute = job._compute_on_worker

    def compute_elsewhere(_function, items, *_, **__):
        monkeypatch.chdir("datasets")
        results = [compute(*_function.args, item, lambda: None) for item in items]
        monkeypatch.chdir("..")
        return results

    monkeypatch.setattr(job.clusters, "map_unordered", compute_elsewhere)
    records = []
    for name, options in (("near", ()), ("far", ("--cluster", "tcp://127.0.0.1:1"))):
        write_folders(f"datasets/{name}", "a")
        code, _, err = vsodpipe("flow", name, "--engine", "engine.py", *options)
        assert code == 0, err
        records.append(Path(f"datasets/{name}/a/FLOW/flow.json").read_text())
    assert all(str(Path("engine.py").absolute()) in record for record in records)
