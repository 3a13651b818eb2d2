"""`pack --compression video` from both sources, and flow images rendered from vectors."""

import json
import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest
import xarray
import zarr

import vsodpipe as vp
from helpers.stores import add_feature_array, have_same_files, serve_folder
from helpers.videos import SIZE, read_store, render_shot, write_file, write_masks
from vsodpipe import flows
from vsodpipe.arrays import STEPS
from vsodpipe.errors import DataError
from vsodpipe.io import images, video
from vsodpipe.manifest.source import read_manifest
from vsodpipe.pack import summary
from vsodpipe.pack.sources.decoded import decode
from vsodpipe.pack.writer import shard_writer
from vsodpipe.provenance.records import store_record
from vsodpipe.resolve.differences import (
    Difference,
    InputHashes,
    Kind,
    StoreRequirements,
    find_store_differences,
)
from vsodpipe.store import h264
from vsodpipe.store.reader import Store

ENGINE = ("--engine", "dis", "--preset", "fast")
VIDEO = ("--compression", "video")


@pytest.fixture
def run(vsodpipe):
    """Run a command; return its JSON, or what it says if it is to fail."""

    def run_command(*words, code=0):
        ended, printed, said = vsodpipe(*words, "--json")
        assert ended == code, said
        return json.loads(printed) if code == 0 else " ".join(said.split())

    return run_command


@pytest.fixture
def pack(run, tmp_path, monkeypatch):
    """Packs `a` with 11 frames and `b` with 19. Shards of 12 frames cut through `b`."""
    monkeypatch.setattr(store_record, "MAX_SHARD_FRAMES", 12)
    write_file(tmp_path / "clips/a.mp4", render_shot(0, 11))
    write_file(tmp_path / "clips/b.mp4", render_shot(3, 19))
    write_masks(tmp_path / "masks/a", range(11))
    options = (*ENGINE, "--masks", "masks", "--size", "native")
    return lambda *words, out="s.zarr", code=0: run(
        "pack", "clips/*.mp4", *options, "--out", out, *words, code=code
    )


def read_all(store, key, order=None):
    order = range(len(store)) if order is None else order
    shape, dtype = store.frame_shape(key)
    out = np.empty((len(order), *shape), dtype)
    store.read_into(order, key, out)
    return out


def measure_levels(first, second):
    return np.abs(first.astype(int) - second).mean()


@pytest.mark.slow
def test_frames_are_close_flow_is_bounded_and_masks_are_exact(pack, run, vsodpipe):
    pack(*VIDEO, "--flow-error", "0.05", "--occlusion")
    pack("--occlusion", out="raw.zarr")
    store = Store("s.zarr")
    raw = Store("raw.zarr")
    assert store.arrays == ("img", "gt", "flow", "occlusion")
    assert [s.metadata["schema"]["version"] for s in (store, raw)] == [2, 1]
    assert store.nbytes < raw.nbytes / 8
    assert cv2.PSNR(read_all(store, "img"), read_all(raw, "img")) > 33
    for key in ("gt", "occlusion"):
        np.testing.assert_array_equal(read_all(store, key), read_all(raw, key))
    frames = list(video.frames("clips/a.mp4"))
    computed = list(flows.create("dis", preset="fast").clip([*frames, frames[-2]]))
    stored = np.moveaxis(store.read_clip(0, range(11), "flow"), 1, 3) / STEPS
    assert np.linalg.norm(stored - computed, axis=3).max() <= 0.05
    assert measure_levels(read_all(store, "flow_picture"), read_all(raw, "flow_picture")) < 3
    assert run("store", "s.zarr", "--check")["flow_error"] == 0.05
    assert "at most 0.05 px" in vsodpipe("store", "s.zarr")[2]


@pytest.mark.slow
def test_every_reader_gets_the_same_frames(pack, tmp_path):
    pack(*VIDEO)
    store = Store("s.zarr")
    order = [29, 3, 12, 11, 3, 20, 19, 0, 13]
    group = zarr.open_group("s.zarr", mode="r")
    archive = shutil.make_archive("s", "zip", "s.zarr")
    with serve_folder(tmp_path) as (url, requests):
        remote = Store(f"{url}/s.zarr")
        cached = Store(f"{url}/s.zarr", cache=tmp_path / "cache")
        for key in (*store.arrays, "flow_picture"):
            expected = read_all(store, key)
            for reader in (store, remote, cached, Store(archive)):
                np.testing.assert_array_equal(read_all(reader, key, order), expected[order])
            if key in store.arrays:
                np.testing.assert_array_equal(group[key][:], expected)
        requests.clear()
        remote.read_clip(0, [7, 6, 5, 4], "img")
        assert len(requests) == 1, "two adjacent groups are one range"
    flow = xarray.open_zarr("s.zarr")["flow"][21]
    np.testing.assert_array_equal(flow, store.read(1, 10, "flow") / STEPS)
    sample = vp.VideoDataset("s.zarr", frames_per_clip=2)[0]
    rendered = store.read_clip(0, [0, 1], "flow_picture")
    np.testing.assert_allclose(sample["flow"].permute(0, 2, 3, 1) * 255, rendered, atol=1e-3)


@pytest.mark.slow
def test_a_damaged_byte_fails_the_frames_that_depend_on_it(pack):
    pack(*VIDEO)
    position = len(Store("s.zarr").chunk(0, "img")) + 10  # in frame 1
    shard = Path("s.zarr/img/c/0/0/0/0")
    data = bytearray(shard.read_bytes())
    data[position] ^= 1
    shard.write_bytes(data)
    store = Store("s.zarr")
    store.read_clip(0, [0, 3], "img")
    with pytest.raises(DataError, match="checksum mismatch in frame 00002"):
        store.read(0, 2, "img")


@pytest.mark.slow
def test_growth_and_removal_copy_frames_and_keep_features(pack, run, monkeypatch):
    pack(*VIDEO, "--flow-error", "0.1")
    before = read_store("s.zarr")
    frames = Store("s.zarr").read_clip(1, range(19), "img")
    features = add_feature_array("s.zarr")
    write_file("clips/c.mp4", render_shot(4, 3))
    assert pack()["computed"] == 1
    assert Path("s.zarr", features, "c").is_dir()
    pack(*VIDEO, "--flow-error", "0.1", out="once/s.zarr")
    assert Store("s.zarr").fingerprint == Store("once/s.zarr").fingerprint
    monkeypatch.delattr(decode.ComputedRows, "read_rows")
    run("pack", "s.zarr", "--remove", "a")  # now a group of `b` lies in two shards
    store = Store("s.zarr")
    assert store.flow_error == 0.1
    np.testing.assert_array_equal(store.read_clip(0, range(19), "img"), frames)
    np.testing.assert_array_equal(zarr.open_array("s.zarr/img")[12:19], frames[12:])
    assert read_store("s.zarr")["b"]["flow"] == before["b"]["flow"]


@pytest.mark.slow
def test_a_store_with_longer_groups_keeps_its_frames_and_grows(pack, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(h264, "GROUP_FRAMES", h264.MAX_GROUP_FRAMES)
        pack(*VIDEO)
    before = read_all(Store("s.zarr"), "img")
    added = render_shot(4, 7)
    write_file("clips/c.mp4", added)
    assert pack()["computed"] == 1
    store = Store("s.zarr")
    assert store.chunk(7, "img").startswith(store.chunk(0, "img"))
    frames = read_all(store, "img")
    np.testing.assert_array_equal(frames[:30], before)
    assert cv2.PSNR(frames[30:], np.stack(added)) > 30


@pytest.mark.slow
def test_large_frames_are_measured_and_packed_in_groups_of_eight(pack, run, monkeypatch):
    monkeypatch.setattr(h264, "LARGE_FRAME_PIXELS", 100)
    assert run("pack", "clips/b.mp4", *VIDEO, "--dry-run")["measured"] == 8
    pack(*VIDEO)
    store = Store("s.zarr")
    chunks = [store.chunk(index, "img") for index in range(11)]
    assert [chunk.startswith(chunks[0]) for chunk in chunks] == [True] * 8 + [False] * 3
    assert cv2.PSNR(read_all(store, "img")[:11], np.stack(render_shot(0, 11))) > 30


@pytest.mark.slow
def test_a_store_of_large_frames_with_short_shards_grows(pack, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(store_record, "MAX_SHARD_FRAMES", 4)
        pack(*VIDEO)
    before = read_all(Store("s.zarr"), "img")
    monkeypatch.setattr(h264, "LARGE_FRAME_PIXELS", 100)
    added = render_shot(4, 7)
    write_file("clips/c.mp4", added)
    assert pack()["computed"] == 1
    frames = read_all(Store("s.zarr"), "img")
    np.testing.assert_array_equal(frames[:30], before)
    assert cv2.PSNR(frames[30:], np.stack(added)) > 30


@pytest.mark.slow
def test_a_resumed_pack_has_identical_bytes(pack, monkeypatch):
    pack(*VIDEO)
    Path("s.zarr").rename("once.zarr")
    write_files = shard_writer.ShardWriter.write_files

    def stop_at_the_second(self, task, rows):
        if task.number:
            raise KeyboardInterrupt
        return write_files(self, task, rows)

    with monkeypatch.context() as patch:
        patch.setattr(shard_writer.ShardWriter, "write_files", stop_at_the_second)
        pack(*VIDEO, code=130)
    pack(*VIDEO)
    assert have_same_files(Path("s.zarr"), Path("once.zarr"))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
@pytest.mark.usefixtures("s3_server")
def test_workers_write_the_same_store_to_a_bucket(pack):
    pack(*VIDEO)
    pack(*VIDEO, "--cluster", "local:2", out="s3://bucket/s.zarr")
    assert read_store("s3://bucket/s.zarr") == read_store("s.zarr")


@pytest.mark.slow
def test_a_dry_run_estimates_compressed_bytes(pack):
    estimate = pack(*VIDEO, "--dry-run")["bytes"]
    assert 0.6 < estimate / pack(*VIDEO)["bytes"] < 1.6


def test_a_large_raw_store_names_the_compression(pack, vsodpipe, monkeypatch):
    words = ("pack", "clips/a.mp4", "--size", "32", "--out", "s.zarr")
    assert "--compression video" not in vsodpipe(*words)[2]
    monkeypatch.setattr(summary, "LARGE_STORE_BYTES", 1000)
    assert "--compression video" not in vsodpipe(*words)[2], "an update gets no advice"
    assert "--compression video" in vsodpipe(*words[:-1], "new.zarr")[2]


@pytest.mark.slow
def test_options_that_do_not_fit_are_refused(pack, run):
    assert "is for --compression video" in pack("--flow-error", "0.5", code=2)
    for bound in ("0", "0.01", "nan", "inf"):
        assert "expected 0.02 px or more" in pack(*VIDEO, "--flow-error", bound, code=2)
    assert "no flow vectors" in pack(*VIDEO, "--flow-error", "1", "--flow", "images", code=2)
    assert "no flow vectors" in run("pack", "clips", *VIDEO, "--flow-error", "1", code=2)
    assert "at most 8192 px" in run("pack", "clips", *VIDEO, "--size", "8x9000", code=2)
    pack(*VIDEO)
    assert "flow_error 0.25 instead of 0.5" in pack("--flow-error", "0.5", code=2)


@pytest.mark.slow
def test_a_dataset_keeps_its_flow_images_only_without_their_vectors(run, data_root):
    def pack_dataset():
        run("pack", "TINY_train", *VIDEO, "--size", "32", "--force")
        return Store("datasets/TINY_train.zarr")

    run("flow", "TINY_train", *ENGINE)
    assert pack_dataset().codec("flow_picture") == "h264"
    run("flow", "TINY_train", "--engine", "dis", "--preset", "ultrafast", "--format", "flo")
    assert pack_dataset().arrays == ("img", "gt", "flow_picture"), "vectors of other flow"
    run("pack", "TINY_train", "--flow", "vectors", "--size", "32", "--force")
    with pytest.raises(DataError, match="another engine"):
        Store("datasets/TINY_train.zarr").read(0, 0, "flow_picture")
    run("flow", "TINY_train", *ENGINE, "--format", "flo", "--force")
    assert pack_dataset().arrays == ("img", "gt", "flow")


@pytest.mark.slow
@pytest.mark.parametrize(
    "colour", ["frame", "video", pytest.param("radius:9", marks=pytest.mark.slow)]
)
def test_rendered_flow_images_are_those_of_the_dataset(run, tmp_path, colour):
    """The motion is diagonal and speeds up, and the store stretches it."""
    folder = tmp_path / "datasets/own/a"
    (folder / "RGB").mkdir(parents=True)
    (scene,) = render_shot(1, 1, (72, 96))
    for number, shift in enumerate((0, 1, 4)):
        frame = scene[shift : shift + SIZE[0], shift : shift + SIZE[1]]
        (folder / f"RGB/{number}.png").write_bytes(images.encode_png(frame))
    run("flow", "own", *ENGINE, "--format", "png", "--format", "flo", "--colour", colour)
    options = ("--size", "24x64", "--out")
    run("pack", "own", "--flow", "images", *options, "images.zarr")
    expected = read_all(Store("images.zarr"), "flow_picture")
    for compression in ("raw", "video"):
        words = ("--flow", "vectors", "--compression", compression)
        run("pack", "own", *words, *options, f"{compression}.zarr")
        assert measure_levels(read_all(Store(f"{compression}.zarr"), "flow_picture"), expected) < 3


@pytest.mark.slow
def test_a_store_does_not_stand_in_for_other_flow_images(run, data_root):
    run("flow", "TINY_train", *ENGINE, "--format", "jpg", "--format", "flo")
    run("manifest", "TINY_train")
    run("pack", "TINY_train", "--flow", "vectors", "--size", "32")
    store = Store("datasets/TINY_train.zarr")
    split = read_manifest("manifests/tiny.json").split("TINY_train")
    assert Difference(Kind.OTHER_FLOW) not in find_store_differences(
        store, split, False, InputHashes({}, {}), StoreRequirements()
    )
    for change in ({"gap": 2}, {"colour": "video"}):
        other = split.model_copy(update={"flow": {**split.flow, **change}})
        assert Difference(Kind.OTHER_FLOW) in find_store_differences(
            store, other, False, InputHashes({}, {}), StoreRequirements()
        )


@pytest.mark.slow
def test_an_unpacked_store_has_flow_images_and_vectors(pack, run):
    pack(*VIDEO)
    run("unpack", "s.zarr", "--out", "files")
    store = Store("s.zarr")
    for key, folder in (("img", "RGB"), ("flow_picture", "FLOW")):
        image = images.read_image(f"files/s/b/{folder}/00010.png")
        np.testing.assert_array_equal(image, store.read(1, 10, key))
    run("pack", "s", "--data", "files", "--flow", "both", "--size", "native")
    np.testing.assert_array_equal(read_all(Store("files/s.zarr"), "flow"), read_all(store, "flow"))
