"""Damage is noticed, and the printed remedy repairs it, computing only what is damaged."""

import errno
import json
import os
import shutil
import zipfile
from pathlib import Path

import cv2
import fsspec
import numpy as np
import pytest
import torch

from faults.world import tree
from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe import record_files, write_store
from vsodpipe.errors import DataError, VsodpipeError, WeightsError
from vsodpipe.io.files import write_bytes
from vsodpipe.models import weights_io
from vsodpipe.pack.writer.shard_writer import ShardWriter
from vsodpipe.store import spare_metadata
from vsodpipe.store.reader import Store

FLOW = ("flow", "TINY_train", "--engine", "dis", "--preset", "ultrafast")
BALL = Path("datasets/TINY_train/ball")
PACK = ("pack", "clips", "--out", "s.zarr")
MASKED = (*PACK, "--masks", "painted", "--size", "16")


def zero_middle(file):
    data = bytearray(file.read_bytes())
    third = len(data) // 3
    data[third : 2 * third] = bytes(third)
    file.write_bytes(data)


@pytest.mark.parametrize("number", [errno.EINVAL, errno.ENOTSUP, errno.EIO])
def test_only_a_failed_write_makes_syncing_an_error(tmp_path, monkeypatch, number):
    def fail(_):
        raise OSError(number, os.strerror(number))

    (tmp_path / "a").write_bytes(b"old")
    monkeypatch.setattr(os, "fsync", fail)
    if number == errno.EIO:
        with pytest.raises(VsodpipeError, match="Input/output"):
            write_bytes(tmp_path / "a", b"new")
    else:
        write_bytes(tmp_path / "a", b"new")
    assert (tmp_path / "a").read_bytes() == (b"old" if number == errno.EIO else b"new")


@pytest.mark.parametrize("has_fingerprint", [True, False])
def test_empty_flow_is_computed_again(vsodpipe, with_flow, has_fingerprint):
    expected = tree(with_flow)
    if not has_fingerprint:
        record = json.loads((BALL / "FLOW/flow.json").read_text())
        del record["made"]["content"]
        (BALL / "FLOW/flow.json").write_text(json.dumps(record))
    (BALL / "FLOW/00001.jpg").write_bytes(b"")
    assert "vsodpipe flow command again" in vsodpipe("manifest")[2]
    assert json.loads(vsodpipe(*FLOW, "--json")[1])["computed"] == 5
    assert tree(with_flow) == expected


@pytest.mark.parametrize(
    ("form", "name"),
    [("flo", "FLOW_FLO/00001.flo"), ("vectors", "FLOW_RAW/flow.zarr/flow/c/0/0/0/0")],
)
def test_force_finds_zeros_in_vectors(vsodpipe, data_root, form, name):
    vsodpipe(*FLOW, "--format", form)
    expected = tree(data_root)
    zero_middle(BALL / name)
    assert json.loads(vsodpipe(*FLOW, "--format", form, "--force", "--json")[1])["computed"] == 5
    shutil.rmtree(BALL / ".set-aside")  # the damage could have been an edit
    assert tree(data_root) == expected


def test_edited_flow_stays_without_force(vsodpipe, with_flow):
    file = str(BALL / "FLOW/00001.jpg")
    cv2.imwrite(file, cv2.blur(cv2.imread(file), (5, 5)))
    edited = tree(with_flow)
    assert "ball: the flow was edited or damaged" in vsodpipe(*FLOW)[2]
    assert tree(with_flow) == edited


def test_zeros_in_a_checkpoint(tmp_path):
    torch.save({"weight": torch.ones(9000)}, tmp_path / "a.pt")
    zero_middle(tmp_path / "a.pt")
    with pytest.raises(WeightsError, match="checksum mismatch"):
        weights_io.load(tmp_path / "a.pt")


def test_a_checkpoint_without_checksums_loads(tmp_path):
    torch.serialization.set_crc32_options(False)
    try:
        torch.save({"weight": torch.ones(3)}, tmp_path / "a.pt")
    finally:
        torch.serialization.set_crc32_options(True)
    assert weights_io.load(tmp_path / "a.pt")["weight"].sum() == 3


@pytest.fixture
def store(vsodpipe):
    """s.zarr, of two videos of the same length with different masks."""
    for number, name in enumerate("ab"):
        write_file(f"clips/{name}.mp4", render_shot(number, 3))
        write_masks(f"painted/{name}", [0, 1 + number])
    assert vsodpipe(*MASKED)[0] == 0
    return Path("s.zarr")


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("zarr.json", PACK),
        ("sources/zarr.json", PACK),
        ("stored_crc32c/c/0/0", ("store", "s.zarr", "--check")),
    ],
)
def test_metadata_is_restored_without_computing(vsodpipe, store, monkeypatch, name, words):
    expected = tree(store)
    (store / name).write_bytes(b"")
    if not name.startswith("sources"):
        assert "Run: vsodpipe store s.zarr --check" in vsodpipe("store", store)[2]
    monkeypatch.delattr(ShardWriter, "write_files")
    code, _, err = vsodpipe(*words)
    assert code == 0 and f"restored {name}" in err and tree(store) == expected


@pytest.mark.parametrize("name", ["video_offset/c/0", "height.float/zarr.json"])
def test_missing_metadata_is_restored(vsodpipe, name):
    store = Path("m.zarr")
    video = {"img": np.zeros((1, 8, 8, 3), np.uint8), "height:float": np.ones((1, 8, 8))}
    write_store(store, {"a": video}, size="native", quiet=True)
    expected = tree(store)
    (store / name).unlink()
    code, _, err = vsodpipe("store", store, "--check")
    assert code == 0 and f"restored {name}" in err and tree(store) == expected


def test_no_file_is_created_behind_a_link_or_for_another_root(packed, tmp_path):
    shutil.rmtree(packed / "has_gt/c")
    (packed / "has_gt/c").symlink_to(tmp_path)
    assert spare_metadata.find_repairs(str(packed)) == {}
    (packed / "has_gt/c").unlink()
    assert list(spare_metadata.find_repairs(str(packed))) == ["has_gt/c/0"]
    root = json.loads((packed / "zarr.json").read_text())
    root["attributes"]["fingerprint"] = "of a later update"
    (packed / "zarr.json").write_text(json.dumps(root))
    assert spare_metadata.find_repairs(str(packed)) == {}


@pytest.mark.slow
def test_an_outdated_spare_copy_restores_nothing(vsodpipe, store):
    outdated = (store / record_files.SPARE_METADATA).read_bytes()
    write_file("clips/c.mp4", render_shot(2, 3))
    vsodpipe(*PACK)
    expected = read_store(store)
    (store / record_files.SPARE_METADATA).write_bytes(outdated)
    (store / "zarr.json").write_bytes(b"")
    assert "--force" in vsodpipe("store", store)[2] and "add --force" in vsodpipe(*MASKED)[2]
    assert vsodpipe(*MASKED, "--force")[0] == 0 and read_store(store) == expected


def test_a_foreign_spare_copy_stays_inside_its_store(packed):
    packed.with_name("zarr.json").write_bytes(b"mine")
    with zipfile.ZipFile(packed / record_files.SPARE_METADATA, "w") as archive:
        archive.writestr("../zarr.json", b"{}")
    assert spare_metadata.find_repairs(str(packed)) == {}


@pytest.mark.parametrize("is_zip", [False, True])
def test_a_damaged_cache_heals_itself(packed, tmp_path, caplog, is_zip):
    url = "memory://s.zip" if is_zip else "memory://s.zarr"
    local = shutil.make_archive(str(packed), "zip", packed) if is_zip else str(packed)
    remote = fsspec.filesystem("memory")
    remote.put(local, url, recursive=True)

    def read_frames():
        return Store(url, tmp_path / "cache").read_clip(0, range(5), "img").tolist()

    expected = read_frames()
    for file in (tmp_path / "cache").iterdir():
        file.write_bytes(bytes(file.stat().st_size))
    assert read_frames() == expected and "downloading it again" in caplog.text
    shutil.rmtree(tmp_path / "cache")
    remote.pipe(url if is_zip else f"{url}/img/c/0/0/0/0", b"damaged at its source")
    with pytest.raises(DataError, match="corrupt"):
        read_frames()


def test_a_new_video_does_not_inherit_masks_with_a_name(vsodpipe, store):
    before = read_store(store)
    os.rename("clips/b.mp4", "clips/c.mp4")
    write_file("clips/b.mp4", render_shot(7, 3))
    assert vsodpipe(*MASKED)[0] == 2, "the masks have not been renamed"
    os.rename("painted/b", "painted/c")
    assert vsodpipe(*MASKED)[0] == 0
    after = read_store(store)
    assert after["b"] == before["b"] and not any(after["clips-b"]["gt"])


def test_a_replaced_video_keeps_its_masks_only_if_that_is_confirmed(vsodpipe, store):
    before = read_store(store)
    write_file("clips/b.mp4", render_shot(7, 3))
    for command in (MASKED, PACK):
        code, _, err = vsodpipe(*command)
        assert code == 2 and "b has other frames, but the same masks" in err
    assert read_store(store) == before
    assert vsodpipe(*PACK, "--confirm", "b")[0] == 0
    after = read_store(store)["b"]
    assert after["gt"] == before["b"]["gt"] and after["img"] != before["b"]["img"]


def test_videos_that_swap_names_do_not_swap_masks(vsodpipe, store):
    before = read_store(store)
    for old, new in ("ac", "ba", "cb"):
        os.rename(f"clips/{old}.mp4", f"clips/{new}.mp4")
    assert vsodpipe(*MASKED)[0] == vsodpipe(*PACK)[0] == 2
    assert read_store(store) == before
