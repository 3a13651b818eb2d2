"""`write_store`: arrays become an ordinary store, and nothing about them is guessed."""

import errno
import pickle
import subprocess
import sys
import threading
import time
import tracemalloc
from pathlib import Path

import h5py
import numpy as np
import pytest
import torch
import zarr
from PIL import Image

import vsodpipe as vp
from helpers.stores import SIZE, have_same_files, use_small_shards
from helpers.videos import render_shot
from vsodpipe.errors import DataError, UsageError
from vsodpipe.pack.sources.decoded import decode
from vsodpipe.pack.sources.memory import columns, rows
from vsodpipe.store.reader import Store

URL = "lab_train.zarr"
DIS = {"engine": "dis", "preset": "ultrafast"}


def make_video(seed=0, count=6):
    ids = np.zeros((count, *SIZE), np.int64)
    for frame in range(count):
        ids[frame, 4:12, frame : frame + 8] = 300 + seed
    frames = np.stack(list(render_shot(seed, count)))
    return {"img": frames[:, : SIZE[0], : SIZE[1]], "object_ids": ids}


def write(videos, url=URL, **options):
    return vp.write_store(url, videos, **{"size": "native", **options})


def read(key, url=URL):
    store = Store(url)
    shape, dtype = store.frame_shape(key)
    frames = np.empty((len(store), *shape), dtype)
    store.read_into(range(len(store)), key, frames)
    return frames


class LazyFrames:
    """Returns one buffer for every frame, and fails if two threads use any instance at once."""

    busy = threading.Lock()

    def __init__(self, frames, count=None):
        self.frames = frames
        self.count = count or len(frames)
        self.buffer = np.empty_like(frames[0])

    def __len__(self):
        return self.count

    def __getitem__(self, index):
        assert type(index) is int and self.busy.acquire(blocking=False)
        time.sleep(0.0002)
        self.buffer[...] = self.frames[index % len(self.frames)]
        self.busy.release()
        return self.buffer


@pytest.fixture(autouse=True)
def project(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    use_small_shards(monkeypatch)


def test_every_key_keeps_its_values():
    video = make_video()
    ids = video["object_ids"]
    flow = np.broadcast_to(np.float32([2.5, -1]), (6, *SIZE, 2))
    maps = {"ignore": ids == 0, "edge:mask": list(ids // 300), "height:float": ids / 8}
    result = write({"cat": {**video, "object_ids": {0: ids[0], 5: ids[5]}, "flow": flow, **maps}})
    assert (result["frames"], result["computed"], Store(URL).metadata["split"]) == (6, 1, "train")
    assert Store(URL).annotated(0) == [True, False, False, False, False, True]
    assert np.array_equal(read("img"), video["img"])
    assert np.array_equal(read("object_ids")[[0, 5]], ids[[0, 5]])
    assert np.array_equal(read("gt")[[0, 5]], ids[[0, 5]] > 0)
    assert np.array_equal(read("flow").transpose(0, 2, 3, 1), 64 * flow)
    for key, values in maps.items():
        assert np.array_equal(read(key.replace(":", ".")), values)


def make_binary_video():
    video = make_video(1)
    return {"img": video["img"], "gt": {1: video["object_ids"][1] > 0}}


def test_binary_masks_get_the_id_1_beside_object_ids():
    dog = make_binary_video()
    write({"cat": make_video(), "dog": dog})
    samples = vp.VideoDataset(URL, keys=("gt", "object_ids"), videos=["dog"])
    assert len(samples) == 1 and samples[0]["has_object_ids"]
    assert np.array_equal(samples[0]["object_ids"].squeeze(), dog["gt"][1])
    assert Store(URL).has("object_ids")[6:].tolist() == Store(URL).annotated(1)


@pytest.mark.slow
@pytest.mark.parametrize("url", [URL, "lab_train.h5"])
def test_the_ids_of_binary_masks_do_not_depend_on_the_order_of_calls(url):
    videos = {"dog": make_binary_video(), "cat": make_video()}
    write({"dog": videos["dog"]}, url, size=16)
    binary_fingerprint = Store(url).fingerprint
    write({"cat": videos["cat"]}, url, size=16)  # the masks of the dog are only in the store
    fresh = f"fresh/{url}"
    write(videos, fresh, size=16)
    assert Store(url).fingerprint == Store(fresh).fingerprint
    ids = Store(url).read(0, 1, "object_ids")
    assert ids.any() and np.array_equal(ids, Store(fresh).read(0, 1, "object_ids"))
    assert write({"dog": videos["dog"]}, url, size=16)["kept"]
    with pytest.raises(vp.VsodpipeError, match="video cat: would lose its stored object_ids"):
        write({"cat": videos["dog"]}, url, size=16)
    write({}, url, remove="cat", size=16)
    assert Store(url).fingerprint == binary_fingerprint


BAD_VALUES = [
    ("img", lambda v: v["img"] / 100, "key img, frame 0: expected uint8 RGB"),
    ("img", lambda v: v["img"].transpose(0, 3, 1, 2), r"shape \(H, W, 3\), got uint8 \(3, 32, 40"),
    ("img", lambda v: [*v["img"][:5], v["img"][5, 1:]], r"frame 5: .* \(32, 40, 3\)"),
    ("img", lambda v: "cat.mp4", "key img: expected all frames in .*vp.read_frames"),
    ("img", lambda v: (v["img"][n] for n in range(7)), "frame 6: cannot be read .IndexError"),
    ("img", lambda v: iter([]), "got 0. An iterator can be read only once"),
    ("caption", lambda v: "a cat", "key 'caption': .* under the key attributes"),
    ("img", lambda v: [], "key img: expected 1 to"),
    ("gt", lambda v: {3: np.full(SIZE, 255, np.uint8)}, "key gt, frame 3: expected bool.* 255"),
    ("gt", lambda v: {3: np.full(SIZE, 0.5)}, "key gt, frame 3: expected bool"),
    ("gt", lambda v: {6: np.zeros(SIZE)}, "key gt, frame 6: expected a frame 0 to 5"),
    ("gt", lambda v: {"a": np.zeros(SIZE)}, "key gt: expected distinct frame numbers"),
    ("gt", lambda v: v["object_ids"][:2] > 0, "key gt: expected 6 frames like img, got 2"),
    ("gt", lambda v: [None] * 6, "key gt, frame 0: expected .*got NoneType"),
    ("object_ids", lambda v: -v["object_ids"], "frame 0: expected integers from 0"),
    ("edge", lambda v: v["object_ids"], "key 'edge': expected one of .* 'edge:mask'"),
    ("flow", lambda v: np.zeros((6, *SIZE, 2)), "has flow, unlike other videos"),
]


def test_a_bad_value_is_named_and_changes_nothing():
    for url in (URL, "before/lab_train.zarr"):
        write({"ant": make_video(1)}, url)
    for key, make_value, message in BAD_VALUES:
        video = make_video()
        with pytest.raises(vp.VsodpipeError, match=f"video cat.*{message}"):
            write({"bee": make_video(2), "cat": {**video, key: make_value(video)}})
        assert have_same_files(Path(URL), Path("before", URL))


@pytest.mark.parametrize(
    "form", ["iterators", *(pytest.param(f, marks=pytest.mark.slow) for f in ("tensors", "pairs"))]
)
def test_tensors_and_iterators_with_the_flow_of_each_pair_give_the_same_store(form):
    rng = np.random.default_rng(0)
    video = make_video(count=4) | {"occlusion": rng.random((3, *SIZE)) < 0.5}
    video |= {key: rng.normal(size=(3, *SIZE, 2)) for key in ("flow", "flow_backward")}
    ends = {"flow": [0, 1, 2, 2], "occlusion": [0, 1, 2, 2], "flow_backward": [0, 0, 1, 2]}
    complete = video | {key: video[key][order] for key, order in ends.items()}
    sparse = {"depth": {2: video["img"][2, ..., 0]}}
    write({"cat": complete | sparse, "dog": complete}, f"expected/{URL}")

    def convert(frames):
        if form == "iterators":
            return iter(frames)
        tensor = torch.from_numpy(frames).reshape(*frames.shape[:3], -1).movedim(-1, 1)
        return (tensor / 255).requires_grad_() if frames.dtype == np.uint8 else tensor.clone()

    def yield_videos():
        for name, more in (("cat", sparse), ("dog", {})):
            values = {key: convert(frames) for key, frames in video.items()}
            yield name, values | more
            if form == "pairs":  # a simulator reuses its buffers
                values["flow"].zero_()

    write(dict(yield_videos()) if form == "tensors" else yield_videos())
    assert Store(URL).fingerprint == Store(f"expected/{URL}").fingerprint


def test_a_worker_of_a_cluster_gets_the_completed_flow():
    video = {"flow_backward": np.arange(3.0).reshape(3, 1, 1, 1) * np.ones((*SIZE, 2))}
    array = columns.parse_key("cat", "flow_backward")
    column = columns.Column({"cat": video}, "cat", "flow_backward", array).fit_length(4)
    sent = column.select_frames([1, 2, 3])
    assert [flow[0, 0, 0] for flow in sent.read_frames([1, 2, 3], SIZE)] == [0, 1, 2]


def test_two_keys_cannot_share_an_iterator():
    frames = iter(make_video()["img"])
    with pytest.raises(vp.VsodpipeError, match="key flow: .* got 0. An iterator can be read only"):
        write({"cat": {"flow": vp.optical_flow(frames, "dis"), "img": frames}})


@pytest.mark.slow
@pytest.mark.parametrize("container", [dict, iter])
def test_an_iterator_that_fails_gives_no_short_video(container):
    frames = make_video()["img"]
    videos = [("cat", {"img": (frames[n] for n in range(7))}), ("dog", {"img": iter(frames)})]
    result = write(container(videos), skip_bad=True)
    assert Store(URL).videos == ["dog"] and "frame 6: cannot be read" in str(result["skipped"])


@pytest.mark.slow
def test_iterators_are_not_held_in_memory(monkeypatch):
    use_small_shards(monkeypatch, 8)
    write({"ant": make_video()}, f"warm/{URL}")
    videos = (
        (f"v{n}", {"img": (np.full((256, 256, 3), n, np.uint8) for _ in range(400))})
        for n in range(2)
    )
    tracemalloc.start()
    try:
        assert write(videos, compression="lossless")["frames"] == 800
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 200 * 256 * 256 * 3


@pytest.mark.slow
def test_the_working_folder_may_be_read_only(monkeypatch):
    mkdir = Path.mkdir

    def refuse_manifests(folder, *arguments, **options):
        if folder.name == "manifests":
            raise OSError(errno.EROFS, "Read-only file system")
        mkdir(folder, *arguments, **options)

    monkeypatch.setattr(Path, "mkdir", refuse_manifests)
    assert write({"cat": make_video()})["manifest"] is None
    assert len(vp.VideoDataset(URL)) == 6


def test_a_store_is_read_by_names_slices_and_negative_positions():
    frames = make_video()["img"]
    write(
        [("ant", {"img": frames[:2] // 2}), ("cat", {"img": frames}), ("dog", {"img": frames[:1]})]
    )
    store = vp.Store(Path(URL))
    for video in ("cat", "lab_train/cat", 1, -2):
        for chosen in (slice(1, 99, 2), slice(None, None, -1), slice(3, 3), [-1, 0, -6]):
            assert np.array_equal(store.read_clip(video, chosen, "img"), frames[chosen])
    assert np.array_equal(store.read("ant", -1, "img"), frames[1] // 2)
    assert store.frames("ant") == ["00000", "00001"]
    for video, frame in (("cat", -7), ("ant", 2), (3, 0), (-4, 0)):
        with pytest.raises(IndexError):
            store.read(video, frame, "img")
    with pytest.raises(vp.VsodpipeError, match="Did you mean cat"):
        store.read("cats", 0, "img")
    with pytest.raises(vp.VsodpipeError, match="expected whole positions"):
        store.read_clip("cat", [True, False], "img")
    with pytest.raises(vp.VsodpipeError, match=r"dataset.read\('cat'\)"):
        vp.VideoDataset(URL)["cat"]


def test_bad_calls_leave_no_files():
    video = make_video()
    flow = np.zeros((6, *SIZE, 2))
    calls = [
        ({"cat": {**video, "flow": flow}}, DIS, "key flow: is given, but an engine"),
        ({"cat": {**video, "flow": flow}}, {"stride": 2}, "frames that are left out"),
        ({"cat": {**video, "flow": flow * np.nan}}, {}, "key flow, frame 0: expected finite"),
        ({"cat": {**video, "flow": flow[2:]}}, {}, "expected 6 frames like img, got 4"),
        ({"cat": {**video, "flow": zip(flow, flow, strict=True)}}, {}, "flow_backward apart"),
        ({"cat": {**video, "flow": np.zeros((6, 2, *SIZE), np.int16)}}, {}, r"1, -1\) / 64"),
        ({"cat": {**video, "flow": torch.zeros(6, 2, *SIZE).short()}}, {}, r"1, -1\) / 64"),
        (iter([("cat", video), ("cat", video)]), {}, "given twice"),
        (iter([("bee", video), ("cat", {"img": [0]})]), {}, "video cat, key img, frame 0"),
        ({"cat": {**video, "a:mask": flow[..., 0], "a:float": flow[..., 0]}}, {}, "the role mask"),
        ({"a/b": video}, {}, "such as 'a_b'"),
        (video, {}, "video img: expected a mapping with the key img"),
        ([video], {}, "videos: expected a mapping"),
        ({}, {}, "at least one video"),
        ({"cat": video}, {"masks": "masks"}, "unknown keyword"),
        ({"cat": video}, {"compression": "zip"}, "compression"),
    ]
    for videos, options, message in calls:
        with pytest.raises(vp.VsodpipeError, match=message):
            write(videos, **options)
        assert {path.name for path in Path().iterdir()} <= {".set-aside"}


@pytest.mark.slow
@pytest.mark.parametrize("url", [URL, "lab_train.h5", "memory://bucket/lab_train.zarr"])
def test_a_second_call_takes_only_the_changes(url, monkeypatch):
    videos = {"cat": make_video(), "dog": make_video(1)}
    write({"cat": videos["cat"]}, url, **DIS)
    assert vp.write_store(url, {"dog": videos["dog"]})["computed"] == 1  # with the stored settings
    with monkeypatch.context() as patch:
        patch.setattr(decode, "compute_shot_flows", None)
        assert write(videos, url)["kept"]
        videos["cat"]["object_ids"][3] = 7
        assert not write({"cat": videos["cat"]}, url)["kept"]
    videos["dog"]["img"][2, 0, 0] += 1
    assert write(videos, url)["computed"] == 1
    fresh = f"fresh/{Path(url).name}"
    write(videos, fresh, **DIS)
    assert Store(url).fingerprint == Store(fresh).fingerprint
    assert write({}, url, remove="cat")["removed"] == ["cat"]
    assert np.array_equal(read("img", url), videos["dog"]["img"])


@pytest.mark.slow
def test_nothing_stored_is_lost_unasked():
    write({"cat": make_video(), "dog": make_video(1)})
    with pytest.raises(vp.VsodpipeError, match="video cat: would lose its stored gt"):
        write({"cat": {"img": make_video()["img"]}})
    result = write({"cat": {"img": [0]}, "eel": make_video(2)}, skip_bad=True)
    assert result["skipped"][0]["video"] == "cat" and Store(URL).videos == ["cat", "dog", "eel"]
    write({"cat": make_video()}, size=16, force=True)
    (aside,) = Path(".set-aside").glob("*.zarr")
    assert Store(aside).videos == ["dog", "eel"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"compression": "raw", "direction": "both", "occlusion": True},
        {"compression": "lossless", "stride": 2},
        {"compression": "jpeg", "flow": "images"},
        {"compression": "small"},
        {"compression": "video"},
    ],
)
def test_the_pixels_are_those_that_pack_makes_of_files(options):
    frames = np.concatenate([make_video(0, 7)["img"], 255 - make_video(1, 6)["img"] // 2])
    masks = make_video(0, 13)["object_ids"] > 0
    for folder, values in (("RGB", frames), ("GT", masks)):
        Path("datasets/X_train/cat", folder).mkdir(parents=True)
        for number, image in enumerate(values):
            Image.fromarray(image).save(f"datasets/X_train/cat/{folder}/{number:05d}.png")
    options = {**options, **DIS, "size": (24, 32)}
    expected = vp.commands.pack("X_train", out="files.zarr", **options)
    videos = {"cat": {"img": frames, "gt": masks}}
    assert write(videos, **options, dry_run=True)["frames"] == expected["frames"]
    assert write(videos, **options).keys() == expected.keys()
    written, packed = Store(URL), Store("files.zarr")
    assert written.arrays == packed.arrays and written.frames(0) == packed.frames(0)
    assert written.cuts(0) == packed.cuts(0) != []
    assert written.metadata["flow"] == packed.metadata["flow"]
    for array in packed.arrays:
        assert np.array_equal(read(array), read(array, "files.zarr")), array


@pytest.mark.slow
def test_files_tensors_and_lazy_readers_are_values():
    video = make_video(count=20)
    write({"cat": video}, **DIS)
    with h5py.File("source.h5", "w") as file:
        file["cat/img"] = video["img"]
        for number, ids in enumerate(video["object_ids"]):
            file[f"cat/object_ids/{number}"] = ids
        assert write(file)["kept"]
        with pytest.raises(vp.VsodpipeError, match="cannot be sent to a cluster"):
            write(file, cluster="local:1")
    for wrap in (torch.from_numpy, zarr.array, LazyFrames):
        url = f"{wrap.__name__}/{URL}"
        write({"cat": {key: wrap(values) for key, values in video.items()}}, url, **DIS)
        assert have_same_files(Path(url), Path(URL))


def test_a_reader_has_to_repeat_its_frames():
    class Noise(LazyFrames):
        def __getitem__(self, index):
            self.frames += 1
            return self.frames[index]

    with pytest.raises(vp.VsodpipeError, match="key img, frame 0: has changed since"):
        write({"cat": {"img": Noise(make_video()["img"])}})


@pytest.mark.slow
def test_a_cluster_writes_the_same_store():
    videos = {"cat": make_video(count=9), "dog": make_video(1)}
    videos["dog"]["img"] = zarr.array(videos["dog"]["img"])
    write(videos, **DIS)
    write(videos, f"cluster/{URL}", cluster="local:1", **DIS)
    assert have_same_files(Path(URL), Path("cluster", URL))


@pytest.mark.slow
def test_memory_holds_few_of_the_frames():
    frames = np.zeros((1, 256, 256, 3), np.uint8)
    write({"cat": {"img": frames}}, "imports.zarr")
    tracemalloc.start()
    try:
        write({"cat": {"img": LazyFrames(frames, 2000)}}, size=8)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 500 * frames.nbytes


@pytest.mark.slow
def test_commands_take_the_store_and_advise_only_what_works(vsodpipe):
    videos = {"cat": make_video(), "dog": make_video(1), "eel": make_video(2)}
    write(videos)
    for words in (("store", URL, "--check"), ("trace", URL), ("pack", URL, "--remove", "eel")):
        code, _, err = vsodpipe(*words)
        assert code == 0 and "warning" not in err, err
    del videos["eel"]
    assert write(videos)["kept"]
    for arguments in ({"keys": ("img", "flow")}, {"keys": ("img", "edge")}, {"direction": "both"}):
        with pytest.raises(vp.VsodpipeError, match="write_store"):
            vp.VideoDataset(URL, **arguments)
    assert "write_store" in vsodpipe("train", "dbsnet", "--stage", "debug", "--manifest", URL)[2]
    shard = Path(URL, "img/c/0/0/0/0")
    shard.write_bytes(b"damaged" + shard.read_bytes()[7:])
    code, _, err = vsodpipe("store", URL, "--check")
    assert code and "write_store" in err and "vsodpipe pack" not in err
    write(videos)
    assert vsodpipe("store", URL, "--check")[0] == 0


KILLED = """
import os, sys, numpy as np, vsodpipe as vp
from vsodpipe.pack.transaction.journal import PackJournal
save_note = PackJournal.save_note
def save_and_die(*arguments):
    save_note(*arguments)
    os._exit(9)
PackJournal.save_note = save_and_die
vp.write_store(sys.argv[1], {"dog": np.load("dog.npz")})
"""


@pytest.mark.slow
def test_a_kill_loses_neither_the_store_nor_finished_shards(monkeypatch):
    videos = {"cat": make_video(), "dog": make_video(1, 10)}
    write({"cat": videos["cat"]}, **DIS)
    np.savez("dog.npz", **videos["dog"])
    assert subprocess.run([sys.executable, "-c", KILLED, URL]).returncode == 9
    assert np.array_equal(read("img"), videos["cat"]["img"])
    write(videos, f"fresh/{URL}", **DIS)
    rendered = []
    render = decode.make_flow_cells
    monkeypatch.setattr(decode, "make_flow_cells", lambda *a: rendered.append(1) or render(*a))
    write({"dog": videos["dog"]})
    assert 0 < len(rendered) < 10 and have_same_files(Path(URL), Path("fresh", URL))


@pytest.mark.parametrize(("key", "is_sent"), [("gt", False), ("object_ids", True)])
def test_ignored_pixels_are_background(key, is_sent, monkeypatch):
    if is_sent:  # as to a worker
        real = rows._slice_column
        monkeypatch.setattr(rows, "_slice_column", lambda *a: pickle.loads(pickle.dumps(real(*a))))
    video = make_video()
    labels = video["object_ids"] if key == "object_ids" else video["object_ids"] > 0
    void = {1: np.tri(*SIZE, dtype=bool), 4: ~np.tri(*SIZE, dtype=bool)}
    original = labels.copy()
    write({"cat": {"img": video["img"], key: labels}})
    write({"cat": {"img": video["img"], key: LazyFrames(labels), "ignore": void}})
    assert np.array_equal(labels, original)
    for frame, pixels in void.items():
        labels[frame][pixels] = 0
    assert np.array_equal(read(key), labels) and np.array_equal(read("gt"), labels > 0)


def test_the_id_255_needs_ignore():
    videos = {"cat": make_video(), "dog": make_video(1)}
    ids = videos["dog"]["object_ids"]
    ids[3, 0, 0] = 255
    with pytest.raises(DataError, match="dog: the ID 255 may be void"):
        write(videos)
    for ignore, expected in ((ids == 255, 0), (ids < 0, 255)):
        write({"dog": {**videos["dog"], "ignore": ignore}})
        assert read("object_ids")[3, 0, 0] == expected


def test_what_a_stride_or_a_second_call_drops_is_counted(capsys):
    video = make_video(count=7)
    mask = np.eye(*SIZE)

    def write_masks(*frames):
        arrays = {"gt": dict.fromkeys(frames, mask), "edge:mask": {0: mask, 1: mask}}
        write({"cat": {"img": video["img"], **arrays}}, stride=2)
        return capsys.readouterr().err

    said = write_masks(0, 1, 2, 3, 5)
    assert "3 masks left out" in said and "1 edge map left out" in said and "lost" not in said
    assert "lost" not in write_masks(0, 2, 4)
    said = write_masks(2, 6)
    assert "sets aside 2 masks (of cat)" in said and said.count("sets aside") == 1


@pytest.mark.parametrize(("frames_in_memory", "block"), [(100, 6), (4, 3), (0, 1)])
def test_chunked_arrays_are_read_in_bounded_blocks(frames_in_memory, block, monkeypatch):
    frames = {"cat": make_video(0, 14)["img"], "dog": make_video(1, 5)["img"]}
    videos = {name: {"img": zarr.array(frames[name], chunks=(6, *SIZE, 1))} for name in frames}
    monkeypatch.setattr(columns, "MAX_BLOCK_BYTES", frames_in_memory * frames["cat"][0].nbytes)
    real, lengths = zarr.Array.__getitem__, []

    def count_frames(array, index):
        values = real(array, index)
        lengths.append(len(values) if values.ndim == 4 else 1)
        return values

    monkeypatch.setattr(zarr.Array, "__getitem__", count_frames)
    write(videos)
    assert max(lengths) == block and sum(lengths) <= 2 * 19 + 2
    assert np.array_equal(read("img"), np.concatenate([*frames.values()]))


@pytest.mark.parametrize("options", [{}, DIS, {**DIS, "dry_run": True}])
def test_a_reader_stays_in_the_thread_of_the_caller(options):
    threads = set()

    class Reader(LazyFrames):
        def __getitem__(self, index):
            threads.add(threading.current_thread())
            return super().__getitem__(index)

    write({"cat": {key: Reader(frames) for key, frames in make_video().items()}}, **options)
    assert threads == {threading.current_thread()}


def test_an_error_names_the_type_of_a_frame():
    with pytest.raises(vp.VsodpipeError, match="frame 0: expected an array, got NDArray"):
        write({"cat": {"img": [type("NDArray", (), {})()]}})


def test_only_a_zarr_group_is_sorted(monkeypatch):
    videos = {name: {"img": make_video(count=2)["img"]} for name in ("v10", "v2", "v1")}
    group = zarr.group()
    for name, video in videos.items():
        group.create_group(name)["img"] = video["img"]
    monkeypatch.setattr(zarr.Group, "keys", lambda self: ["img"] if self.path else [*videos])
    write(group)
    write(videos, "dict.zarr")
    assert Store(URL).videos == ["v1", "v2", "v10"] and Store("dict.zarr").videos == [*videos]


def test_too_many_frames_are_refused_before_any_is_read(monkeypatch):
    write({"cat": make_video()})
    monkeypatch.setattr("vsodpipe.store.settings.MAX_STORE_FRAMES", 12)
    with pytest.raises(vp.VsodpipeError, match=r"\b12\b"):
        write({"dog": {"img": [None] * 3}, "eel": {"img": [None] * 4}})


def test_another_rule_for_cuts_needs_all_videos_that_it_may_change():
    write({"cat": make_video()}, cuts="none")
    with pytest.raises(UsageError, match="cuts and the flow of cat. Pass these videos too"):
        write({"dog": make_video(1)}, cuts="auto")
    write({"cat": make_video(), "dog": make_video(1)}, cuts="auto")
    assert Store(URL).videos == ["cat", "dog"]
