"""Times outlast the update of a version that does not know them only if their frames do."""

import json
import shutil
from pathlib import Path

import numpy as np
import pytest
import zarr

import vsodpipe as vp
from helpers.videos import render_shot, write_file
from vsodpipe import record_files
from vsodpipe.pack.sources.decoded import decode, scan
from vsodpipe.pack.transaction import store_metadata
from vsodpipe.store import optional_tables

IMAGES = np.arange(4 * 8 * 12 * 3).astype(np.uint8).reshape(4, 8, 12, 3)
FAST = {"img": IMAGES[:3], "time": [0, 0.1, 0.2]}
SLOW = {"img": IMAGES[1:], "time": [0, 0.5, 1]}


@pytest.fixture(autouse=True)
def warn_again():
    optional_tables._warn_once.cache_clear()


def write(videos, url="s.zarr", **options):
    vp.write_store(url, videos, size="native", manifest=False, quiet=True, **options)


def update_as_earlier_version(update, monkeypatch, has_fingerprints=True):
    """Call `update`, and put back the table and the attributes that version 0.7 would leave."""
    root = Path("s.zarr/zarr.json")
    before = json.loads(root.read_text())["attributes"]
    shutil.copytree("s.zarr/time", "time")
    with monkeypatch.context() as patch:
        patch.setattr(store_metadata, "__version__", "0.7.0")
        update()
    shutil.copytree("time", "s.zarr/time", dirs_exist_ok=True)
    metadata = json.loads(root.read_text())
    metadata["attributes"] |= {
        "has_times": True,
        optional_tables.METADATA_KEY: before[optional_tables.METADATA_KEY]
        if has_fingerprints
        else None,
    }
    root.write_text(json.dumps(metadata))
    Path("s.zarr", record_files.SPARE_METADATA).unlink()


@pytest.mark.parametrize(
    ("videos", "removed", "has_fingerprints"),
    [
        ({"new": FAST}, None, True),
        ({"new": FAST}, ["fast"], True),
        ({"new": FAST}, ["fast"], False),
        ({"slow": SLOW | {"img": IMAGES[:3]}}, None, True),
    ],
)
def test_times_of_other_frames_are_ignored_until_they_are_written_again(
    vsodpipe, monkeypatch, caplog, videos, removed, has_fingerprints
):
    write({"fast": FAST, "slow": SLOW})
    update_as_earlier_version(lambda: write(videos, remove=removed), monkeypatch, has_fingerprints)
    with pytest.raises(vp.VsodpipeError, match="slow has no times"):
        vp.Store("s.zarr").read("slow", 1, "time")
    assert vp.Store("s.zarr").read("slow", 1, "img").shape == (8, 12, 3)
    (warning,) = caplog.messages
    assert "table time is ignored, since vsodpipe 0.7.0" in warning and "write_store" in warning
    assert "Leaving a video out loses" in warning
    write({"slow": SLOW})
    assert vp.Store("s.zarr").read("slow", 1, "time") == 0.5
    assert np.isnan(zarr.open_group("s.zarr")["time"][:]).sum() == len(vp.Store("s.zarr")) - 3


def test_times_stay_if_only_masks_were_updated(vsodpipe, monkeypatch, caplog):
    write({"slow": SLOW})
    labelled = {"slow": SLOW | {"gt": IMAGES[1:, ..., 0] > 99}}
    update_as_earlier_version(lambda: write(labelled), monkeypatch)
    assert vp.Store("s.zarr").read("slow", 1, "time") == 0.5 and not caplog.messages


def test_a_table_that_nothing_replaces_is_deleted(vsodpipe, monkeypatch):
    write({"fast": FAST})
    plain = {"new": {"img": IMAGES}}
    update_as_earlier_version(lambda: write(plain), monkeypatch)
    write(plain)
    assert not Path("s.zarr/time").exists()
    assert "has_times" not in zarr.open_group("s.zarr").attrs


@pytest.mark.slow
def test_the_same_pack_repairs_the_times_without_computing_flow(vsodpipe, monkeypatch):
    words = ("pack", "clips", "--size", 16, "--engine", "dis", "--out", "s.zarr")

    def add_video():
        write_file("clips/b.mp4", render_shot(2, 3))
        with monkeypatch.context() as patch:
            patch.setattr(scan, "add_times", lambda frames, *_: frames)
            assert vsodpipe(*words)[0] == 0

    write_file("clips/a.mp4", render_shot(1, 4))
    assert vsodpipe(*words)[0] == 0
    times = vp.Store("s.zarr").read_clip("a", slice(None), "time").tolist()
    update_as_earlier_version(add_video, monkeypatch)
    monkeypatch.delattr(decode, "plan_decoded_rows")
    assert vsodpipe(*words)[0] == 0
    assert zarr.open_group("s.zarr")["time"][:].tolist() == [*times, *times[:3]]
    assert "already up to date" in vsodpipe(*words)[2]


@pytest.mark.slow
def test_an_hdf5_file_opens_without_the_table_that_it_announces(vsodpipe, trusted_hdf5, caplog):
    import h5py

    write({"slow": SLOW}, "s.h5", format="hdf5")
    with h5py.File("s.h5", "r+") as file:
        del file["time"]
        attributes = json.loads(file.attrs["vsodpipe"]) | {"created_with": "vsodpipe 0.7.0"}
        file.attrs["vsodpipe"] = json.dumps(attributes)
    assert len(vp.Store("s.h5")) == 3 and "table time is ignored" in caplog.text
    write({"slow": SLOW}, "s.h5", format="hdf5")
    assert vp.Store("s.h5").read("slow", 1, "time") == 0.5


def test_only_the_status_of_flow_is_tied_to_the_flow():
    def fingerprint(flow_checksum):
        tables = dict.fromkeys(("time", "flow_status", "video_offset", "source_frame"), np.ones(1))
        tables["stored_crc32c"] = np.array([[5, flow_checksum]])
        attributes = {"videos": ["a"], "arrays": ["img", "flow"]}
        return optional_tables.fingerprint_tables(attributes, tables)

    old, new = fingerprint(1), fingerprint(2)
    assert old["time"] == new["time"] and old["flow_status"] != new["flow_status"]
