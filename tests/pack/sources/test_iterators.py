"""`write_store` with iterators: the samples of arrays, little disk space, and no lost episode."""

import json
import os
import re
import signal
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest

import vsodpipe as vp
from helpers.stores import SIZE, use_small_shards
from helpers.videos import render_shot
from vsodpipe.pack.sources.memory import chunks, encoding, recorder
from vsodpipe.runtime import progress

DIS = {"engine": "dis", "preset": "ultrafast"}


@pytest.fixture(autouse=True)
def project(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    use_small_shards(monkeypatch, 20)
    monkeypatch.setattr(encoding, "BLOCK_PIXELS", 1)
    monkeypatch.setattr(encoding, "ENGINE_BLOCK_PIXELS", 1)


def write(videos, url="robot.zarr", **options):
    return vp.write_store(url, videos, **{"size": "native", **options})


def make_video(lengths=(4,), seed=0, keys=()):
    """Return a video with shots of these lengths."""
    images = np.concatenate([render_shot(seed + n, size, SIZE) for n, size in enumerate(lengths)])
    rng, shape = np.random.default_rng(seed), images.shape[:3]
    values = {
        "flow": rng.normal(size=(*shape, 2)).astype(np.float32)[1:],
        "flow_backward": rng.normal(size=(*shape, 2)).astype(np.float32)[1:],
        "gt": rng.random(shape) > 0.5,
        "ignore": rng.random(shape) > 0.8,
        "object_ids": rng.integers(0, 4, shape),
        "range:float": rng.random(shape),
    }
    return {"img": images, **{key: values[key] for key in keys}}


def iterate(videos):
    """Yield the videos with iterators that overwrite one buffer, as simulators do."""

    def reuse_buffer(frames):
        buffer = np.empty_like(frames[0])
        for buffer[...] in frames:
            yield buffer

    for name, video in videos.items():
        yield name, {key: reuse_buffer(frames) for key, frames in video.items()}


def assert_same_samples(url, other_url):
    store, other = vp.Store(url), vp.Store(other_url)
    assert store.videos == other.videos and set(store.arrays) == set(other.arrays)
    for video in store.videos:
        assert store.frames(video) == other.frames(video)
        for key in store.arrays:
            found, expected = (s.read_clip(video, slice(None), key) for s in (store, other))
            np.testing.assert_array_equal(found, expected, f"{key} of {video}")


@pytest.mark.parametrize("stride", [1, 2])
def test_an_engine_sees_the_same_cuts_at_the_end_of_a_block(stride, monkeypatch):
    monkeypatch.setattr(encoding.h264, "choose_group_frames", lambda _: 1)
    video = make_video((5, 9))
    video["img"][9] = 0  # a flash, which only later frames tell from a cut
    write(iterate({"a": video}), stride=stride, **DIS)
    write({"a": video}, "arrays/robot.zarr", stride=stride, **DIS)
    assert_same_samples("robot.zarr", "arrays/robot.zarr")


@pytest.mark.parametrize("keys, options", [(("gt", "flow", "flow_backward"), {}), (("gt",), DIS)])
def test_an_update_takes_what_has_changed(keys, options):
    video = make_video(keys=keys)
    write({"a": video}, **options)
    video["img"] = video["img"][::-1]
    if "flow" in keys:  # each flow now equals the stored one of the frame before its own
        video["flow_backward"] = video["flow_backward"][[0, 0, 1]]
    videos = {"a": video, "b": make_video(keys=(*keys[1:], "object_ids"))}
    write(iter(videos.items()))
    write(videos, "arrays/robot.zarr", **options)
    assert_same_samples("robot.zarr", "arrays/robot.zarr")


@pytest.mark.slow
@pytest.mark.parametrize(
    "keys, options",
    [
        (("flow", "flow_backward", "gt", "ignore"), {"size": (16, 24), "compression": "jpeg"}),
        (("object_ids", "ignore", "range:float"), {"compression": "lossless", "stride": 3}),
        (("gt",), {**DIS, "direction": "both", "occlusion": True}),
        ((), {**DIS, "stride": 2, "compression": "small"}),
        (("flow",), {"compression": "video"}),
        ((), {**DIS, "cluster": "local:1"}),
    ],
)
def test_iterators_give_the_samples_of_arrays(keys, options):
    shots = {"push": (16, 9, 12), "pull": (7, 14)}
    videos = {name: make_video(lengths, len(lengths), keys) for name, lengths in shots.items()}
    write(iterate(videos), **options)
    options = {key: value for key, value in options.items() if key != "cluster"}
    write(videos, "arrays/robot.zarr", **options)
    assert_same_samples("robot.zarr", "arrays/robot.zarr")
    assert len(vp.Store("robot.zarr").cuts(0)) == 2
    assert write(iterate(videos), "arrays/robot.zarr", **options)["kept"]
    assert write(videos, **options)["kept"]


def test_only_compressed_frames_that_the_store_lacks_wait_on_the_disk(monkeypatch):
    sizes = []
    close = chunks.ChunkFile.close
    monkeypatch.setattr(chunks.ChunkFile, "close", lambda f: (sizes.append(f.size), close(f)))
    videos = {"push": {"img": render_shot(0, 6, (192, 240))}}
    result = write(iterate(videos), size=32, compression="jpeg")
    write(iterate(videos), size=32)
    assert 0 < sizes[0] < result["bytes"] and sizes[-1] == 0


@pytest.mark.parametrize("error", [KeyboardInterrupt, ZeroDivisionError])
def test_finished_episodes_are_set_aside_and_can_be_added(error, capsys):
    videos = {name: make_video(seed=seed, keys=("gt", "flow")) for seed, name in enumerate("abc")}
    write({"a": videos["a"], "b": videos["c"]})
    before = vp.Store("robot.zarr").fingerprint

    def fail():
        yield from iterate(videos)
        raise error

    with pytest.raises(error):
        write(fail())
    assert vp.Store("robot.zarr").fingerprint == before
    eval(re.search(r"2 finished videos \(b, c\). To add them: (.*)", capsys.readouterr().err)[1])
    write(videos, "whole/robot.zarr")
    assert_same_samples("robot.zarr", "whole/robot.zarr")


@pytest.mark.slow
@pytest.mark.parametrize(
    "url, options",
    [
        ("robot.zarr", {"size": 16}),
        ("robot.zarr", {"compression": "zip"}),
        ("robot.zarr", {"remove": "nobody"}),
        ("new.zarr", {"engine": "raft_small", "weights": "mistyped.pth"}),
        ("new.zarr", {"engine": "dis", "cluster": "local:x"}),
        ("new.zarr", {"cluster": "tcp://127.0.0.1:8786"}),
        ("notes.zarr", {}),
        ("notes.zarr/notes.txt/new.zarr", {}),
    ],
)
def test_what_is_known_in_advance_costs_no_frame(url, options, monkeypatch):
    monkeypatch.setattr("dask.distributed.Client", Mock(side_effect=OSError))
    write({"a": make_video()})
    Path("notes.zarr").mkdir()
    Path("notes.zarr/notes.txt").touch()
    frames = iter(make_video()["img"])
    with pytest.raises(vp.VsodpipeError) as caught:
        write({"b": {"img": frames}}, url, **options)
    assert len(list(frames)) == 4 and " --" not in str(caught.value)


def test_progress_counts_frames_while_they_are_drawn(monkeypatch, capsys):
    monkeypatch.setenv("VSODPIPE_PROGRESS", "json")
    monkeypatch.setattr(progress, "JSON_SECONDS", 1e-9)
    shown = []

    def draw_frames():
        for frame in make_video()["img"]:
            yield frame
            shown.append(json.loads(capsys.readouterr().err.splitlines()[-1])["progress"])

    write({"a": {"img": draw_frames()}})
    assert [(line["done"], line["unit"], line["eta"]) for line in shown] == [
        (count, "frame", None) for count in (1, 2, 3, 4)
    ]


def test_without_a_manifest_only_the_store_is_written():
    write(iterate({"a": make_video()}), manifest=False)
    assert [path.name for path in Path().iterdir()] == ["robot.zarr"]
    write({"a": make_video()})
    assert Path("manifests/robot.json").is_file()


def open_aside():
    (url,) = Path(".set-aside").glob("new-*.zarr")
    return vp.Store(url)


def test_a_recording_under_a_removed_name_is_set_aside():
    write({"a": make_video(), "b": make_video()})
    write({}, remove="a")
    write(iterate({"a": make_video(seed=1), "c": make_video(seed=2)}))
    assert open_aside().videos == ["a"]
    vp.write_store("robot.zarr", open_aside())
    assert vp.Store("robot.zarr").videos == ["b", "c", "a"]


def test_a_rebuild_keeps_all_its_videos_in_spite_of_a_second_ctrl_c(monkeypatch):
    def record():
        yield from iterate({"a": make_video(), "b": make_video(seed=1)})
        raise KeyboardInterrupt

    def press_again(*arguments, pack=recorder.pack_store):
        signal.raise_signal(signal.SIGINT)
        return pack(*arguments)

    write({"a": make_video(keys=("gt",))}, size=16)
    monkeypatch.setattr(recorder, "pack_store", press_again)
    with pytest.raises(KeyboardInterrupt):
        write(record(), force=True)
    assert open_aside().videos == ["a", "b"]


@pytest.mark.slow
def test_another_writer_costs_no_new_episode():
    def record():
        yield from iterate({"a": make_video(), "new": make_video(seed=1)})
        write({"a": make_video((5,), seed=2)})
        raise ZeroDivisionError

    write({"a": make_video()})
    with pytest.raises(ZeroDivisionError):
        write(record())
    assert "new" in open_aside().videos


def test_an_iterator_may_change_the_working_folder(tmp_path):
    def record():
        os.mkdir("scenes"), os.chdir("scenes")
        yield "b", make_video()

    write({"a": make_video()})
    write(record())
    assert vp.Store(tmp_path / "robot.zarr").videos == ["a", "b"]
    assert Path.cwd().name == "scenes" and not os.listdir()


def test_stored_keys_are_not_lost_and_are_asked_for_in_time():
    write({"a": make_video(keys=("gt", "flow", "flow_backward"))})
    ((name, video),) = iterate({"b": make_video(keys=("flow",))})
    with pytest.raises(vp.VsodpipeError, match="b: has no flow_backward"):
        write(iter([(name, video)]))
    assert len(list(video["img"])) == 4
    write({"a": make_video(keys=("flow", "flow_backward"))}, "other.zarr")
    with pytest.raises(vp.VsodpipeError, match="would lose its stored gt"):
        vp.write_store("robot.zarr", vp.Store("other.zarr"))
